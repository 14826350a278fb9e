//! Crashes at every disk operation, in every sequence of one and two steps (`minikv_tests::crash`).
//!
//! Each run checks a fixed sample of the crash states. `crash-states --full` and
//! `MINIKV_CRASH_STRIDE=1` check all of them, and `MINIKV_CRASH_ONLY="<name of a state>"` checks
//! one.

#![allow(clippy::unwrap_used)]

use minikv_tests::crash::{Selection, Tally, Walk};
use minikv_tests::phases::PreparedStore;
use minikv_tests::steps::{CrashStep, Shape};

fn selection(once: u64, twice: u64) -> Selection {
    let factor = std::env::var("MINIKV_CRASH_STRIDE")
        .ok()
        .map(|stride| stride.parse().unwrap());
    Selection {
        once: factor.unwrap_or(once),
        twice: factor.unwrap_or(twice),
        only: std::env::var("MINIKV_CRASH_ONLY").ok(),
    }
}

fn assert_clean(tally: &Tally) {
    println!(
        "{} states found, {} checked, {} duplicates",
        tally.met, tally.judged, tally.same
    );
    let told: Vec<String> = tally
        .failures
        .iter()
        .take(20)
        .map(|f| format!("{}\n    {}", f.label, f.what))
        .collect();
    assert!(
        told.is_empty(),
        "{} states failed:\n{}",
        tally.failures.len(),
        told.join("\n")
    );
    assert!(tally.judged > 0, "the sample is empty");
}

/// Tests the enumeration itself: it must find data loss on a disk that ignores fsyncs for one kind
/// of file.
#[test]
#[ignore = "slow"]
fn ignored_fsyncs_are_detected_for_every_kind_of_file() {
    let store = PreparedStore::new().unwrap();
    let selection = selection(2, 0);
    let lies: [(&str, &[CrashStep]); 5] = [
        ("meta-", &[CrashStep::PutInline]),
        ("blob-", &[CrashStep::PutChunked]),
        ("/groups/", &[CrashStep::Overwrite, CrashStep::Checkpoint]),
        ("/places/", &[CrashStep::Delete, CrashStep::Checkpoint]),
        ("CURRENT", &[CrashStep::Overwrite, CrashStep::Checkpoint]),
    ];
    for (lie, steps) in lies {
        let mut walk = Walk::new(&selection).lying_about(lie);
        walk.sequence(&store, steps);
        let tally = walk.finish();
        println!(
            "{lie}: {} of {} states failed",
            tally.failures.len(),
            tally.judged
        );
        assert!(
            !tally.failures.is_empty(),
            "missing fsyncs of {lie} were not detected"
        );
    }
}

/// After a power cut at any moment of its first start, a node starts again.
#[test]
#[ignore = "slow"]
fn node_restarts_after_a_crash_during_its_first_start() {
    let selection = selection(7, 400);
    let mut walk = Walk::new(&selection);
    walk.first_start();
    assert_clean(&walk.finish());
}

/// A crash at any moment of one or two steps, followed by another at any moment of the recovery,
/// loses nothing that was acknowledged and resurrects nothing that was deleted.
#[test]
#[ignore = "slow"]
fn crash_anywhere_loses_nothing_acknowledged() {
    let store = PreparedStore::new().unwrap();
    let selection = selection(97, 997);
    let mut tally = Tally::default();
    for steps in CrashStep::sequences() {
        let mut walk = Walk::new(&selection);
        walk.sequence(&store, &steps);
        tally.add(walk.finish());
    }
    assert_clean(&tally);
}

/// A crash at any moment of prepare, commit, abort, finish or drop leaves all of a transaction or
/// none of it, and the transaction finishes.
#[test]
#[ignore = "slow"]
fn crash_anywhere_leaves_no_partial_transaction() {
    let store = PreparedStore::shaped(Shape::TWO_GROUPS).unwrap();
    let selection = selection(397, 4001);
    let mut tally = Tally::default();
    for steps in CrashStep::sequences_of_two_groups() {
        let mut walk = Walk::new(&selection);
        walk.sequence(&store, &steps);
        tally.add(walk.finish());
    }
    assert_clean(&tally);
}
