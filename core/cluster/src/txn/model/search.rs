//! Explores runs of the model: exhaustively for short ones, by random walks for long ones.

use std::collections::{BTreeMap, HashSet};

use minikv_state::tests::world::Dice;

use super::{Choice, Faults, Model};
use crate::txn::coordinator::TxnOutcome;

/// Tries every order. Returns the number of distinct states, and how many runs ended with each
/// combination of outcomes.
fn explore(transactions: usize, faults: Faults) -> (usize, BTreeMap<String, usize>) {
    let mut seen = HashSet::new();
    let mut ends = BTreeMap::new();
    let mut stack = vec![Model::new(transactions, faults)];
    while let Some(model) = stack.pop() {
        if !seen.insert(model.fingerprint()) {
            continue;
        }
        model.check();
        let choices = model.choices();
        if choices.is_empty() {
            model.check_end();
            let end: Vec<&str> = model
                .runs
                .iter()
                .map(|run| name_of(run.outcome.as_ref()))
                .collect();
            *ends.entry(end.join(" ")).or_default() += 1;
        }
        for choice in choices {
            let mut next = model.clone();
            next.take(choice);
            if !seen.contains(&next.fingerprint()) {
                stack.push(next);
            }
        }
    }
    (seen.len(), ends)
}

fn name_of(outcome: Option<&TxnOutcome>) -> &'static str {
    match outcome {
        None => "dead",
        Some(TxnOutcome::Committed) => "committed",
        Some(TxnOutcome::Refused(..)) => "refused",
        Some(TxnOutcome::Retry { .. }) => "retry",
        Some(TxnOutcome::NoRoom(_)) => "no space",
        Some(TxnOutcome::Unreachable(_)) => "unreachable",
        Some(TxnOutcome::Unknown) => "unknown",
    }
}

#[test]
#[ignore = "slow"]
fn one_transaction_survives_every_single_fault() {
    let faults = Faults {
        crashes: 1,
        losses: 1,
        copies: 1,
        early_aborts: 1,
        retries: 0,
    };
    let (states, ends) = explore(1, faults);
    println!("{states} states, ends: {ends:?}");
    assert!(
        ends.contains_key("committed") && ends.contains_key("dead") && ends.contains_key("unknown")
    );
}

#[test]
#[ignore = "slow"]
fn two_conflicting_transactions_are_atomic_in_every_order() {
    let (states, ends) = explore(2, Faults::default());
    println!("{states} states, ends: {ends:?}");
    assert!(ends.contains_key("committed committed"));
    assert!(
        ends.keys().all(|end| end.starts_with("committed")),
        "the older transaction must always commit: {ends:?}"
    );
}

#[test]
fn two_transactions_survive_an_early_abort() {
    let early_aborts = Faults {
        early_aborts: 1,
        ..Faults::default()
    };
    let (states, ends) = explore(2, early_aborts);
    println!("{states} states, ends: {ends:?}");
    assert!(ends.contains_key("committed committed"));
}

/// One fault, and two at once, in every order. Takes minutes: run it with `MINIKV_MODEL_THOROUGH` set after changes to
/// transactions.
#[test]
fn two_transactions_survive_every_fault_when_searched_thoroughly() {
    if std::env::var_os("MINIKV_MODEL_THOROUGH").is_none() {
        minikv_base::skipped::report("MINIKV_MODEL_THOROUGH is not set");
        return;
    }
    let none = Faults::default();
    for faults in [
        Faults { crashes: 1, ..none },
        Faults { losses: 1, ..none },
        Faults { copies: 1, ..none },
        Faults { copies: 2, ..none },
        Faults {
            copies: 1,
            early_aborts: 1,
            ..none
        },
        Faults {
            crashes: 1,
            early_aborts: 1,
            ..none
        },
        Faults {
            crashes: 1,
            copies: 1,
            ..none
        },
    ] {
        let (states, ends) = explore(2, faults);
        println!("{faults:?}: {states} states, ends: {ends:?}");
        assert!(ends.contains_key("committed committed"));
    }
}

/// Longer runs with more faults than an exhaustive search allows: three transactions that try again.
#[test]
fn random_walks_with_many_faults_stay_atomic() {
    let mut committed = 0;
    let walks = if std::env::var_os("MINIKV_MODEL_THOROUGH").is_some() {
        400
    } else {
        100
    };
    for seed in 0..walks {
        let mut dice = Dice::new(seed);
        let faults = Faults {
            crashes: 1,
            losses: 2,
            copies: 6,
            early_aborts: 2,
            retries: 6,
        };
        let mut model = Model::new(3, faults);
        let mut steps = 0;
        loop {
            model.check();
            let choices = model.choices();
            let Some(mut choice) = (!choices.is_empty()).then(|| *dice.pick(&choices)) else {
                break;
            };
            // Faults are rare, otherwise no transaction would ever end.
            while choice.is_fault() && dice.below(10) != 0 {
                choice = *dice.pick(&choices);
                if choices.iter().all(Choice::is_fault) {
                    break;
                }
            }
            model.take(choice);
            steps += 1;
            assert!(steps < 5_000, "the walk does not terminate");
        }
        model.check_end();
        committed += model.committed.len();
    }
    println!("{committed} committed");
    assert!(
        committed > walks as usize / 2,
        "{committed} of about {} committed",
        3 * walks
    );
}
