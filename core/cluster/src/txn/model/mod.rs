//! A small model checker for transactions. All of them write the same two keys, in two groups, and run on the real state
//! machines and the real `apply`.
//!
//! It tries every delivery order. A coordinator may crash at any point, a message may be lost or
//! duplicated, and another request may abort a transaction without waiting for it. After every
//! step:
//! * Both keys show the value of the last committed transaction, or the initial value, never a
//!   mixture.
//! * A transaction reported as committed is committed, and one reported otherwise is not.
//!
//! Once no more steps are possible, no intent is left and no client is waiting for a response.
//!
//! Elsewhere: the search, and the tests (`search`).
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;

use minikv_base::ids::{BucketId, GroupId, TxnId, VShard};
use minikv_base::types::{VersionSelector, Versioning};
use minikv_proto::entry as wire;
use minikv_state::apply_result::{ApplyResult, Done};
use minikv_state::entry::{self, Body, Entry};
use minikv_state::intent::{TxnRef, TxnState, txn_name};
use minikv_state::read::{self, Decisions, Lookup};
use minikv_state::tests::world::{World, described};

use super::coordinator::{Coordinator, CoordinatorStep, Event, TxnOutcome};
use super::participant::Vote;
use super::recovery::{ObservedTxn, RecoveryStep, next_step};

mod search;

const GROUPS: [GroupId; 2] = [GroupId(1), GroupId(2)];
const KEYS: [&str; 2] = ["a", "b"];
const BUCKET: BucketId = BucketId(1);

/// The faults that may occur, and how many of each.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Faults {
    crashes: u8,
    losses: u8,
    copies: u8,
    /// Another request encounters an intent and aborts the transaction immediately.
    early_aborts: u8,
    /// Aborted transactions that try again.
    retries: u8,
}

/// One transaction in the model. `coordinator` is `None` if its driver has crashed.
#[derive(Clone)]
struct Run {
    txn: TxnRef,
    coordinator: Option<Coordinator>,
    outcome: Option<TxnOutcome>,
    /// In each group: the session of its gateway, the next sequence, and the open ones.
    sessions: [(u64, u64, BTreeSet<u64>); 2],
}

/// A message in flight.
#[derive(Clone)]
enum Message {
    /// An entry to a group, for a step of a run.
    Entry {
        run: usize,
        group: usize,
        step: CoordinatorStep,
        entry: Box<Entry>,
        payload: usize,
        counts: bool,
    },
    /// The outcome of a step, for the coordinator.
    Event { run: usize, event: Event },
}

#[derive(Clone)]
struct Model {
    groups: [World; 2],
    runs: Vec<Run>,
    messages: Vec<Message>,
    faults: Faults,
    /// The committed runs, in the order of their decisions.
    committed: Vec<usize>,
    /// Whether responses reach the coordinator immediately. The steps that follow can still be
    /// delivered at any time. Without crashes and losses, this omits only the ordering of responses
    /// to one coordinator.
    answers_at_once: bool,
}

impl Model {
    fn new(transactions: usize, faults: Faults) -> Model {
        let only = |key: &str| vec![u32::from(VShard::of(BUCKET, key.as_bytes()).0)];
        let mut groups = [0, 1].map(|n: usize| World::of(GROUPS[n], only(KEYS[n])));
        for (group, key) in groups.iter_mut().zip(KEYS) {
            group.twice = false;
            group.bucket(BUCKET.0, Versioning::Off);
            group.put(BUCKET, key, "before");
        }
        let mut model = Model {
            groups,
            runs: Vec::new(),
            messages: Vec::new(),
            faults,
            committed: Vec::new(),
            answers_at_once: faults != Faults::default(),
        };
        for n in 0..transactions {
            model.begin(n as u64 + 1, n % 2);
        }
        model
    }

    fn begin(&mut self, age_ms: u64, coordinator: usize) {
        let sessions =
            [0, 1].map(|group: usize| (self.groups[group].open_session(), 1, BTreeSet::new()));
        let id = TxnId {
            coordinator: GROUPS[coordinator],
            session: sessions[coordinator].0,
            sequence: 1,
        };
        let txn = TxnRef {
            id,
            age_ms,
            participants: GROUPS.to_vec(),
        };
        let (machine, steps) = Coordinator::begin(txn.clone());
        let run = Run {
            txn,
            coordinator: Some(machine),
            outcome: None,
            sessions,
        };
        self.runs.push(run);
        self.send(self.runs.len() - 1, steps);
    }

    // ---- the driver ----

    fn send(&mut self, run: usize, steps: Vec<CoordinatorStep>) {
        for step in steps {
            let home = at(self.runs[run].txn.id.coordinator);
            let (group, counts) = match &step {
                CoordinatorStep::Begin => (home, true),
                CoordinatorStep::Commit => (home, true),
                CoordinatorStep::Abort | CoordinatorStep::Drop => (home, false),
                CoordinatorStep::Prepare(group) => (at(*group), true),
                CoordinatorStep::Finish(group, _) => (at(*group), false),
                CoordinatorStep::Resolve(group, _) => (at(*group), false),
            };
            let (body, payload) = self.body(run, group, &step);
            let mut entry = Entry {
                now_ms: 5,
                command: None,
                payload_len: payload as u32,
                body,
            };
            if counts {
                let (session, next, open) = &mut self.runs[run].sessions[group];
                // The sequence of `pending` identifies the transaction, so it stays the same when
                // `pending` is proposed again.
                let sequence = if step == CoordinatorStep::Begin {
                    1
                } else {
                    (*next).max(2)
                };
                *next = sequence.max(*next) + 1;
                open.insert(sequence);
                let lowest = *open.first().unwrap();
                entry.command = Some(wire::Command {
                    session: *session,
                    sequence,
                    lowest,
                });
            }
            self.messages.push(Message::Entry {
                run,
                group,
                step,
                entry: Box::new(entry),
                payload,
                counts,
            });
        }
    }

    fn body(&self, run: usize, group: usize, step: &CoordinatorStep) -> (Option<Body>, usize) {
        let txn = &self.runs[run].txn;
        let name = Some(txn_name(txn.id));
        let data = format!("t{run}");
        let part = || {
            let content = entry::inline(data.as_bytes());
            let put = wire::WritePut {
                version: described(&data),
                content,
            };
            let target = self.groups[group].target(BUCKET, KEYS[group]);
            let write = wire::Write {
                target,
                kind: Some(wire::write::Kind::Put(put)),
            };
            Some(wire::TxnPart {
                writes: vec![write],
                ..wire::TxnPart::default()
            })
        };
        match step {
            CoordinatorStep::Begin => {
                let pending = wire::Pending {
                    txn: Some(txn.to_row()),
                    deadline_ms: 0,
                    own: part(),
                };
                (Some(Body::Pending(pending)), data.len())
            }
            CoordinatorStep::Prepare(_) => (
                Some(Body::Prepare(wire::Prepare {
                    txn: Some(txn.to_row()),
                    part: part(),
                })),
                data.len(),
            ),
            CoordinatorStep::Commit => (
                Some(Body::Commit(wire::Commit {
                    txn: name,
                    receipt: None,
                    prepared: None,
                })),
                0,
            ),
            CoordinatorStep::Abort => (
                Some(Body::Aborted(wire::Aborted {
                    txn: Some(txn.to_row()),
                })),
                0,
            ),
            CoordinatorStep::Finish(_, committed) => (
                Some(Body::Finish(wire::Finish {
                    txn: name,
                    committed: *committed,
                    prepared: None,
                })),
                0,
            ),
            CoordinatorStep::Drop => (
                Some(Body::DropTxn(wire::DropTxn {
                    txn: name,
                    confirmed: vec![1, 2],
                })),
                0,
            ),
            CoordinatorStep::Resolve(..) => (None, 0),
        }
    }

    fn deliver(&mut self, n: usize, keep: bool) {
        let message = if keep {
            self.messages[n].clone()
        } else {
            self.messages.remove(n)
        };
        match message {
            Message::Event { run, event } => self.event(run, event),
            Message::Entry {
                run,
                group,
                step: CoordinatorStep::Resolve(at_group, other),
                ..
            } => {
                self.recover(group, &other.0, false);
                self.send_event(run, Event::Resolved(at_group, true));
            }
            Message::Entry {
                run,
                group,
                step,
                entry,
                payload,
                ..
            } => {
                assert_eq!(entry.payload_len as usize, payload);
                let answer = self.commit(run, group, &entry);
                let event = match step {
                    CoordinatorStep::Begin | CoordinatorStep::Prepare(_) => {
                        Some(Event::Voted(GROUPS[group], Vote::of(answer.clone()).0))
                    }
                    CoordinatorStep::Commit | CoordinatorStep::Abort => {
                        Some(Event::Decided(decided(&answer)))
                    }
                    CoordinatorStep::Finish(of, _) => Some(Event::Finished(of)),
                    CoordinatorStep::Drop | CoordinatorStep::Resolve(..) => None,
                };
                // A retryable result leaves its sequence open, and the same step is redelivered
                // under it.
                if let (Some(command), ApplyResult::Done(_) | ApplyResult::Refused(_)) =
                    (entry.command, &answer)
                {
                    self.runs[run].sessions[group].2.remove(&command.sequence);
                }
                if let Some(event) = event {
                    self.send_event(run, event);
                }
            }
        }
    }

    fn send_event(&mut self, run: usize, event: Event) {
        if self.answers_at_once && self.faults.crashes == 0 && self.faults.losses == 0 {
            self.event(run, event);
        } else {
            self.messages.push(Message::Event { run, event });
        }
    }

    fn event(&mut self, run: usize, event: Event) {
        let Some(machine) = &mut self.runs[run].coordinator else {
            return;
        };
        let reaction = machine.on(event);
        if let Some(outcome) = reaction.outcome {
            assert!(self.runs[run].outcome.is_none(), "answered twice");
            let again = matches!(outcome, TxnOutcome::Retry { .. }) && self.faults.retries > 0;
            self.runs[run].outcome = Some(outcome);
            if again {
                self.faults.retries -= 1;
                let (age_ms, home) = (
                    self.runs[run].txn.age_ms,
                    at(self.runs[run].txn.id.coordinator),
                );
                self.begin(age_ms, home);
            }
        }
        self.send(run, reaction.steps);
    }

    /// Commits and applies an entry.
    fn commit(&mut self, run: usize, group: usize, entry: &Entry) -> ApplyResult {
        let name = self.runs[run].txn.id;
        let committed_before = self.record(name) == Some(TxnState::Committed);
        let answer = self.groups[group].apply(entry).answer;
        if !committed_before && self.record(name) == Some(TxnState::Committed) {
            assert!(!self.committed.contains(&run), "committed twice");
            self.committed.push(run);
        }
        answer
    }

    fn record(&self, id: TxnId) -> Option<TxnState> {
        let found = read::txn(&self.groups[at(id.coordinator)].rows, id).unwrap();
        found.map(|record| record.state)
    }

    /// Simulates another request that encounters an intent of this transaction in `group`.
    fn recover(&mut self, group: usize, txn: &TxnRef, may_wait: bool) {
        let there = read::prepared(&self.groups[group].rows, txn.id)
            .unwrap()
            .is_some();
        let known = match self.record(txn.id) {
            Some(state) => ObservedTxn::Record(state),
            None if there => ObservedTxn::NoRecordButIntent,
            None => return,
        };
        let committed = match next_step(known, may_wait) {
            RecoveryStep::Wait | RecoveryStep::CheckIntent => return,
            RecoveryStep::Finish { committed } => committed,
            RecoveryStep::Abort => {
                let body = Body::Aborted(wire::Aborted {
                    txn: Some(txn.to_row()),
                });
                let answer = self.groups[at(txn.id.coordinator)].answer(body);
                decided(&answer) == Some(TxnState::Committed)
            }
        };
        let finish = wire::Finish {
            txn: Some(txn_name(txn.id)),
            committed,
            prepared: None,
        };
        self.groups[group].done(Body::Finish(finish));
    }

    // ---- possible next steps ----

    fn choices(&self) -> Vec<Choice> {
        let mut choices = Vec::new();
        for (n, message) in self.messages.iter().enumerate() {
            choices.push(Choice::Deliver(n));
            let (copied, lost) = match message {
                Message::Entry { counts, step, .. } => {
                    (!matches!(step, CoordinatorStep::Resolve(..)), *counts)
                }
                Message::Event { event, .. } => {
                    (false, matches!(event, Event::Voted(..) | Event::Decided(_)))
                }
            };
            if self.faults.copies > 0 && copied {
                choices.push(Choice::DeliverAndKeep(n));
            }
            if self.faults.losses > 0 && lost {
                choices.push(Choice::Lose(n));
            }
        }
        for (run, who) in self.runs.iter().enumerate() {
            if self.faults.crashes > 0 && who.coordinator.is_some() {
                choices.push(Choice::Crash(run));
            }
        }
        for (group, world) in self.groups.iter().enumerate() {
            for part in read::prepareds(&world.rows).unwrap() {
                let run = self
                    .runs
                    .iter()
                    .position(|run| run.txn.id == part.txn.id)
                    .unwrap();
                let decided = matches!(
                    self.record(part.txn.id),
                    Some(TxnState::Committed | TxnState::Aborted)
                );
                // A request that waits for the decision acts only when nothing else can.
                let others_are_done = self.messages.is_empty();
                if decided || others_are_done || self.faults.early_aborts > 0 {
                    choices.push(Choice::Recover(group, run));
                }
            }
        }
        choices
    }

    fn take(&mut self, choice: Choice) {
        match choice {
            Choice::Deliver(n) => self.deliver(n, false),
            Choice::DeliverAndKeep(n) => {
                self.faults.copies -= 1;
                self.deliver(n, true);
            }
            Choice::Lose(n) => {
                self.faults.losses -= 1;
                let (run, event) = match self.messages.remove(n) {
                    Message::Entry {
                        run, group, step, ..
                    } => match step {
                        CoordinatorStep::Commit => (run, Event::Decided(None)),
                        _ => (run, Event::Voted(GROUPS[group], Vote::Unknown)),
                    },
                    Message::Event {
                        run,
                        event: Event::Voted(group, _),
                    } => (run, Event::Voted(group, Vote::Unknown)),
                    Message::Event { run, .. } => (run, Event::Decided(None)),
                };
                self.event(run, event);
            }
            Choice::Crash(run) => {
                self.faults.crashes -= 1;
                self.runs[run].coordinator = None;
                // Messages from the crashed coordinator may still arrive, but responses to it are
                // lost.
                self.messages.retain(
                    |message| !matches!(message, Message::Event { run: to, .. } if *to == run),
                );
            }
            Choice::Recover(group, run) => {
                let undecided = !matches!(
                    self.record(self.runs[run].txn.id),
                    Some(TxnState::Committed | TxnState::Aborted)
                );
                if undecided && !self.messages.is_empty() {
                    self.faults.early_aborts -= 1;
                }
                let txn = self.runs[run].txn.clone();
                self.recover(group, &txn, false);
            }
        }
    }

    // ---- invariants ----

    fn shown(&self, group: usize) -> String {
        let mut known = Decisions::new();
        let key = KEYS[group].into();
        loop {
            match read::version(
                &self.groups[group].rows,
                BUCKET,
                &key,
                &VersionSelector::Current,
                &known,
            )
            .unwrap()
            {
                Lookup::Known(version) => return version.unwrap().new.etag,
                Lookup::Undecided(txns) => {
                    for txn in txns {
                        // Without a record, a reader would record an abort and use the old value.
                        known.insert(txn.id, self.record(txn.id).unwrap_or(TxnState::Aborted));
                    }
                }
            }
        }
    }

    fn check(&self) {
        let expected = self
            .committed
            .last()
            .map_or("before".to_owned(), |run| format!("t{run}"));
        #[allow(
            clippy::needless_range_loop,
            reason = "the index also identifies the group"
        )]
        for group in 0..2 {
            assert_eq!(
                self.shown(group),
                expected,
                "key {} of {:?}",
                KEYS[group],
                self.committed
            );
        }
        for (n, run) in self.runs.iter().enumerate() {
            match &run.outcome {
                Some(TxnOutcome::Committed) => assert!(self.committed.contains(&n)),
                Some(TxnOutcome::Unknown) | None => {}
                Some(_) => assert!(
                    !self.committed.contains(&n),
                    "committed, but reported as not committed"
                ),
            }
        }
    }

    fn check_end(&self) {
        for world in &self.groups {
            assert!(
                read::prepareds(&world.rows).unwrap().is_empty(),
                "an intent is left"
            );
            world.check();
        }
        for (n, run) in self.runs.iter().enumerate() {
            assert!(
                run.coordinator.is_none() || run.outcome.is_some(),
                "transaction {n} waits forever"
            );
        }
    }

    /// A hash of the model's state. States that differ only in log indexes count as one.
    fn fingerprint(&self) -> u128 {
        let mut text = format!("{:?}{:?}", self.faults, self.committed);
        for (group, world) in self.groups.iter().enumerate() {
            let prepared = read::prepareds(&world.rows).unwrap();
            let held: Vec<TxnId> = prepared.iter().map(|part| part.txn.id).collect();
            let records: Vec<(TxnId, TxnState)> = read::txns(&world.rows)
                .unwrap()
                .iter()
                .map(|record| (record.txn.id, record.state))
                .collect();
            let value = match read::version(
                &world.rows,
                BUCKET,
                &KEYS[group].into(),
                &VersionSelector::Current,
                &held.iter().map(|id| (*id, TxnState::Pending)).collect(),
            ) {
                Ok(Lookup::Known(version)) => version.map(|version| version.new.etag),
                other => panic!("{other:?}"),
            };
            text.push_str(&format!("|{held:?}{records:?}{value:?}"));
            for (id, session) in read::sessions(&world.rows).unwrap() {
                let range = minikv_state::keys::results(id);
                let results: Vec<u8> = world
                    .rows
                    .0
                    .range(range.from..range.to)
                    .map(|(key, _)| *key.last().unwrap())
                    .collect();
                text.push_str(&format!("{id}:{}{results:?}", session.lowest));
            }
        }
        for run in &self.runs {
            text.push_str(&format!(
                "|{:?}{:?}{:?}",
                run.coordinator, run.outcome, run.sessions
            ));
        }
        let mut messages: Vec<String> = self
            .messages
            .iter()
            .map(|message| match message {
                Message::Entry {
                    run,
                    group,
                    step,
                    entry,
                    ..
                } => format!("{run}{group}{step:?}{:?}", entry.command),
                Message::Event { run, event } => format!("{run}{event:?}"),
            })
            .collect();
        messages.sort();
        text.push_str(&format!("{messages:?}"));
        xxhash_rust::xxh3::xxh3_128(text.as_bytes())
    }
}

#[derive(Clone, Copy, Debug)]
enum Choice {
    Deliver(usize),
    DeliverAndKeep(usize),
    Lose(usize),
    Crash(usize),
    Recover(usize, usize),
}

impl Choice {
    fn is_fault(&self) -> bool {
        matches!(
            self,
            Choice::DeliverAndKeep(_) | Choice::Lose(_) | Choice::Crash(_)
        )
    }
}

fn at(group: GroupId) -> usize {
    usize::from(group.0) - 1
}

fn decided(answer: &ApplyResult) -> Option<TxnState> {
    match answer {
        ApplyResult::Done(Done::Txn(state)) => Some(*state),
        ApplyResult::Refused(minikv_base::types::Refusal::Aborted) => Some(TxnState::Aborted),
        _ => None,
    }
}
