//! Checks whether the history of requests and responses explains what a store shows.
//!
//! A client records every operation before it is sent (`begin`), and then its outcome (`end`). From
//! these, the oracle tracks the set of possible states of each key. An acknowledged operation
//! changes each of these states. One without a response splits each state in two, because it may or
//! may not have happened.
//!
//! ```text
//!   put A: acked    put B: no reply     delete: acked    put C: no reply    |  crash  | what may be seen
//!       {A}             {A, B}              {-}               {-, C}                      "-" or "C", never A or B
//! ```
//! Always true:
//! * operations on one key are recorded in execution order, because a client sends only one at a
//!   time per key;
//! * a response that matches no state is reported when it arrives, not only after a crash;
//! * an observed state must not change without another operation (`settle`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::model::{ModelKeyState, Name, Op};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OperationOutcome {
    /// Acknowledged.
    Done,
    /// Rejected because of the key's state (412, NoSuchUpload, …). Nothing was changed.
    Refused,
    /// 503 or 507: nothing was changed.
    NotDone,
    /// No response, or "outcome unknown".
    Unknown,
}

/// A violated guarantee.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum OracleViolation {
    /// A key has a state that its history does not explain.
    #[error("{name:?} shows {seen:?}, expected one of {possible:?}; history: {history}")]
    Unexplained {
        name: Name,
        seen: Box<ModelKeyState>,
        possible: Vec<ModelKeyState>,
        history: String,
    },
    /// A response matches none of the key's possible states.
    #[error(
        "{name:?}: {op:?} returned {outcome:?}, but the possible states were {possible:?}; history: {history}"
    )]
    WrongAnswer {
        name: Name,
        op: Op,
        outcome: OperationOutcome,
        possible: Vec<ModelKeyState>,
        history: String,
    },
    /// A listing, a count or a status line contradicts the objects.
    #[error("{0}")]
    Contradiction(String),
}

/// The contents of a store as seen through its API.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub struct ObservedStore {
    /// Buckets and their keys. Keys with no versions or uploads are omitted.
    pub buckets: BTreeMap<String, BTreeMap<String, ModelKeyState>>,
}

impl ObservedStore {
    pub fn key(&self, name: &Name) -> ModelKeyState {
        let keys = self.buckets.get(&name.bucket);
        keys.and_then(|keys| keys.get(&name.key))
            .cloned()
            .unwrap_or_default()
    }

    /// Bytes of all versions and parts.
    pub fn bytes(&self) -> u64 {
        self.buckets
            .values()
            .flat_map(|keys| keys.values())
            .map(ModelKeyState::bytes)
            .sum()
    }
}

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Oracle {
    buckets: BTreeMap<String, BucketRecord>,
    keys: BTreeMap<Name, KeyRecord>,
    /// A transaction that is in flight or never got a response. Either all of it happened, or none.
    transaction: Vec<(Name, Op)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct BucketRecord {
    versioned: bool,
    may_exist: bool,
    may_lack: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct KeyRecord {
    possible: BTreeSet<ModelKeyState>,
    /// The operation in flight.
    open: Option<Op>,
    history: Vec<(Op, Option<OperationOutcome>)>,
}

impl Default for KeyRecord {
    fn default() -> Self {
        KeyRecord {
            possible: BTreeSet::from([ModelKeyState::default()]),
            open: None,
            history: Vec::new(),
        }
    }
}

impl Oracle {
    /// An oracle for an empty store.
    pub fn new() -> Oracle {
        Oracle::default()
    }

    pub fn begin_bucket(&mut self, bucket: &str, versioned: bool) {
        let lacking = BucketRecord {
            versioned,
            may_exist: false,
            may_lack: true,
        };
        let record = self.buckets.entry(bucket.to_owned()).or_insert(lacking);
        record.may_exist = true;
    }

    pub fn bucket_made(&mut self, bucket: &str) {
        if let Some(record) = self.buckets.get_mut(bucket) {
            record.may_lack = false;
        }
    }

    pub fn begin_bucket_deletion(&mut self, bucket: &str) {
        if let Some(record) = self.buckets.get_mut(bucket) {
            record.may_lack = true;
        }
    }

    /// `done` means that the deletion was acknowledged. Otherwise it definitely did not happen.
    pub fn end_bucket_deletion(&mut self, bucket: &str, done: bool) {
        if let Some(record) = self.buckets.get_mut(bucket) {
            record.may_exist = !done;
            record.may_lack = done;
        }
    }

    /// Only one transaction may be in flight, on keys with no other operation in flight.
    pub fn begin_transaction(&mut self, ops: &[(Name, Op)]) {
        assert!(self.transaction.is_empty(), "two transactions at a time");
        for (name, op) in ops {
            let record = self.keys.entry(name.clone()).or_default();
            assert!(
                record.open.is_none(),
                "two operations at a time on {name:?}"
            );
            record.history.push((op.clone(), None));
        }
        self.transaction = ops.to_vec();
    }

    /// If the outcome is unknown, the transaction stays in doubt until `settle`.
    pub fn end_transaction(&mut self, outcome: OperationOutcome) -> Result<(), OracleViolation> {
        if outcome == OperationOutcome::Unknown {
            return Ok(());
        }
        for (name, op) in std::mem::take(&mut self.transaction) {
            let record = self.keys.entry(name.clone()).or_default();
            record.open = Some(op);
            self.end(&name, outcome)?;
        }
        Ok(())
    }

    /// A transaction in doubt must be visible either completely or not at all.
    fn check_transaction(&self, seen: &ObservedStore) -> Result<(), OracleViolation> {
        let shows = |outcome: OperationOutcome| {
            self.transaction.iter().all(|(name, op)| {
                let versioned = self.is_versioned(&name.bucket);
                let record = self.keys.get(name).cloned().unwrap_or_default();
                let after = record.after(op, outcome, versioned);
                after.contains(&seen.key(name))
            })
        };
        if shows(OperationOutcome::Done) || shows(OperationOutcome::NotDone) {
            return Ok(());
        }
        let shown: Vec<(&Name, ModelKeyState)> = self
            .transaction
            .iter()
            .map(|(name, _)| (name, seen.key(name)))
            .collect();
        Err(OracleViolation::Contradiction(format!(
            "transaction {:?} is partially applied: {shown:?}",
            self.transaction
        )))
    }

    fn is_versioned(&self, bucket: &str) -> bool {
        self.buckets
            .get(bucket)
            .is_some_and(|bucket| bucket.versioned)
    }

    pub fn begin(&mut self, name: &Name, op: Op) {
        let record = self.keys.entry(name.clone()).or_default();
        assert!(
            record.open.is_none(),
            "two operations at a time on {name:?}"
        );
        record.history.push((op.clone(), None));
        record.open = Some(op);
    }

    /// Records an outcome. Returns an error if the response cannot be correct.
    pub fn end(&mut self, name: &Name, outcome: OperationOutcome) -> Result<(), OracleViolation> {
        let versioned = self.is_versioned(&name.bucket);
        let record = self.keys.entry(name.clone()).or_default();
        let Some(op) = record.open.take() else {
            panic!("{name:?}: an outcome without an operation");
        };
        if let Some(last) = record.history.last_mut() {
            last.1 = Some(outcome);
        }
        let after = record.after(&op, outcome, versioned);
        if after.is_empty() {
            return Err(OracleViolation::WrongAnswer {
                name: name.clone(),
                op,
                outcome,
                possible: record.possible.iter().cloned().collect(),
                history: record.describe(),
            });
        }
        record.possible = after;
        Ok(())
    }

    /// Records a crash of the store. Operations in flight will never get a response.
    pub fn crash(&mut self) {
        let open: Vec<Name> = self
            .keys
            .iter()
            .filter(|(_, record)| record.open.is_some())
            .map(|(name, _)| name.clone())
            .collect();
        for name in open {
            let unexplained = self.end(&name, OperationOutcome::Unknown);
            assert!(
                unexplained.is_ok(),
                "an unknown outcome leaves every state possible"
            );
        }
    }

    /// Whether the history explains everything that was seen.
    pub fn check(&self, seen: &ObservedStore) -> Result<(), OracleViolation> {
        for (bucket, record) in &self.buckets {
            if !record.may_lack && !seen.buckets.contains_key(bucket) {
                return Err(OracleViolation::Contradiction(format!(
                    "bucket {bucket} was acknowledged and is gone"
                )));
            }
        }
        for bucket in seen.buckets.keys() {
            if !self
                .buckets
                .get(bucket)
                .is_some_and(|record| record.may_exist)
            {
                return Err(OracleViolation::Contradiction(format!(
                    "bucket {bucket} was never created"
                )));
            }
        }
        self.check_transaction(seen)?;
        for (name, record) in &self.keys {
            // Open uploads end with their bucket.
            let may_lack = self.buckets.get(&name.bucket).is_some_and(|b| b.may_lack);
            if may_lack && !seen.buckets.contains_key(&name.bucket) && record.has_no_versions() {
                continue;
            }
            if !self
                .transaction
                .iter()
                .any(|(together, _)| together == name)
            {
                self.check_key(name, record, seen.key(name))?;
            }
        }
        for (bucket, keys) in &seen.buckets {
            for (key, state) in keys {
                let name = Name::new(bucket.clone(), key.clone());
                if !self.keys.contains_key(&name) && !state.is_nothing() {
                    self.check_key(&name, &KeyRecord::default(), state.clone())?;
                }
            }
        }
        Ok(())
    }

    /// Whether the history explains this state of one key.
    pub fn check_one(&self, name: &Name, seen: ModelKeyState) -> Result<(), OracleViolation> {
        let nothing = KeyRecord::default();
        self.check_key(name, self.keys.get(name).unwrap_or(&nothing), seen)
    }

    fn check_key(
        &self,
        name: &Name,
        record: &KeyRecord,
        seen: ModelKeyState,
    ) -> Result<(), OracleViolation> {
        let versioned = self.is_versioned(&name.bucket);
        let possible = match &record.open {
            Some(op) => record.after(op, OperationOutcome::Unknown, versioned),
            None => record.possible.clone(),
        };
        if possible.contains(&seen) {
            return Ok(());
        }
        Err(OracleViolation::Unexplained {
            name: name.clone(),
            seen: Box::new(seen),
            possible: possible.into_iter().collect(),
            history: record.describe(),
        })
    }

    /// Narrows the possible states to those that were seen and checked.
    pub fn settle(&mut self, seen: &ObservedStore) {
        for (bucket, record) in &mut self.buckets {
            record.may_exist = seen.buckets.contains_key(bucket);
            record.may_lack = !record.may_exist;
        }
        self.transaction.clear();
        for (name, record) in &mut self.keys {
            record.settle(seen.key(name));
        }
    }

    /// `settle` for one key.
    pub fn settle_one(&mut self, name: &Name, seen: ModelKeyState) {
        self.keys.entry(name.clone()).or_default().settle(seen);
    }

    /// All keys that were ever written.
    pub fn names(&self) -> impl Iterator<Item = &Name> {
        self.keys.keys()
    }

    /// The states that a key may have.
    pub fn possible(&self, name: &Name) -> Vec<ModelKeyState> {
        let record = self.keys.get(name);
        record.map_or_else(
            || vec![ModelKeyState::default()],
            |record| record.possible.iter().cloned().collect(),
        )
    }
}

impl KeyRecord {
    fn has_no_versions(&self) -> bool {
        self.possible.iter().all(|state| state.versions.is_empty())
    }

    fn after(
        &self,
        op: &Op,
        outcome: OperationOutcome,
        versioned: bool,
    ) -> BTreeSet<ModelKeyState> {
        let mut after = BTreeSet::new();
        for state in &self.possible {
            let applied = op.apply(state, versioned);
            match outcome {
                OperationOutcome::Done => after.extend(applied),
                OperationOutcome::Refused => after.extend(applied.is_none().then(|| state.clone())),
                OperationOutcome::NotDone => after.extend([state.clone()]),
                OperationOutcome::Unknown => {
                    after.extend([Some(state.clone()), applied].into_iter().flatten())
                }
            }
        }
        after
    }

    fn settle(&mut self, seen: ModelKeyState) {
        assert!(self.open.is_none(), "settled with an operation in flight");
        self.possible = BTreeSet::from([seen]);
    }

    /// The last operations, in one line.
    fn describe(&self) -> String {
        let from = self.history.len().saturating_sub(12);
        let mut line = String::new();
        for (op, outcome) in &self.history[from..] {
            use fmt::Write as _;
            let outcome = outcome.map_or("in flight".to_owned(), |outcome| format!("{outcome:?}"));
            let _ = write!(
                line,
                "{}{op:?}: {outcome}",
                if line.is_empty() { "" } else { ", " }
            );
        }
        line
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::content::{Piece, TestContent};

    fn content(seed: u64) -> TestContent {
        Piece::new(seed, 20).into()
    }

    fn shows(content: Option<TestContent>) -> ObservedStore {
        let state = ModelKeyState {
            versions: content.map(Some).into_iter().collect(),
            ..ModelKeyState::default()
        };
        let keys = BTreeMap::from([("k".to_owned(), state)]);
        ObservedStore {
            buckets: BTreeMap::from([("b".to_owned(), keys)]),
        }
    }

    fn oracle(steps: &[(Op, Option<OperationOutcome>)]) -> Oracle {
        let mut oracle = Oracle::new();
        oracle.begin_bucket("b", false);
        oracle.bucket_made("b");
        let name = Name::new("b", "k");
        for (op, outcome) in steps {
            oracle.begin(&name, op.clone());
            if let Some(outcome) = outcome {
                oracle.end(&name, *outcome).unwrap();
            }
        }
        oracle
    }

    #[test]
    fn lost_acknowledged_write_is_reported() {
        let done = Some(OperationOutcome::Done);
        let oracle = oracle(&[(Op::Put(content(1)), done), (Op::Put(content(2)), done)]);
        assert!(oracle.check(&shows(Some(content(2)))).is_ok());
        assert!(
            oracle.check(&shows(Some(content(1)))).is_err(),
            "an older state came back"
        );
        assert!(oracle.check(&shows(None)).is_err(), "the object is gone");
        assert!(
            oracle.check(&ObservedStore::default()).is_err(),
            "the bucket is gone"
        );
    }

    /// A write without a response may or may not be visible, but only as a whole, and the first
    /// read settles it.
    #[test]
    fn write_without_a_response_may_or_may_not_be_visible() {
        let mut oracle = oracle(&[
            (Op::Put(content(1)), Some(OperationOutcome::Done)),
            (Op::Put(content(2)), Some(OperationOutcome::Unknown)),
            (Op::Delete, None),
        ]);
        for seen in [Some(content(1)), Some(content(2)), None] {
            assert!(oracle.check(&shows(seen)).is_ok());
        }
        assert!(
            oracle.check(&shows(Some(content(3)))).is_err(),
            "never written"
        );
        oracle.crash();
        oracle.settle(&shows(Some(content(1))));
        assert!(
            oracle.check(&shows(Some(content(2)))).is_err(),
            "it changed after it was seen"
        );
    }

    /// A deleted object that comes back is as bad as a lost one.
    #[test]
    fn deleted_object_that_reappears_is_reported() {
        let done = Some(OperationOutcome::Done);
        let oracle = oracle(&[(Op::Put(content(1)), done), (Op::Delete, done)]);
        assert!(oracle.check(&shows(Some(content(1)))).is_err());
        assert!(oracle.check(&shows(None)).is_ok());
    }

    /// "Precondition failed" for a key that cannot exist is wrong in itself.
    #[test]
    fn impossible_response_is_reported_immediately() {
        let name = Name::new("b", "k");
        let mut oracle = oracle(&[]);
        oracle.begin(&name, Op::PutIfAbsent(content(1)));
        assert!(oracle.end(&name, OperationOutcome::Refused).is_err());
    }

    /// An interrupted transaction is visible with all of its writes or none.
    #[test]
    fn half_a_transaction_is_reported() {
        let mut oracle = oracle(&[(Op::Put(content(1)), Some(OperationOutcome::Done))]);
        let other = Name::new("b", "other");
        let both = [
            (Name::new("b", "k"), Op::Put(content(2))),
            (other.clone(), Op::Put(content(3))),
        ];
        oracle.begin_transaction(&both);
        oracle.crash();
        let with = |k: u64, other: Option<u64>| {
            let mut seen = shows(Some(content(k)));
            if let Some(seed) = other {
                let state = ModelKeyState {
                    versions: vec![Some(content(seed))],
                    ..ModelKeyState::default()
                };
                let keys = seen.buckets.entry("b".to_owned()).or_default();
                keys.insert("other".to_owned(), state);
            }
            seen
        };
        assert!(oracle.check(&with(1, None)).is_ok());
        assert!(oracle.check(&with(2, Some(3))).is_ok());
        assert!(oracle.check(&with(1, Some(3))).is_err());
        assert!(oracle.check(&with(2, None)).is_err());
        oracle.settle(&with(2, Some(3)));
        assert!(oracle.check(&with(1, None)).is_err(), "it was there");
    }

    /// An upload is invisible until it completes, then it is its listed parts and nothing else.
    #[test]
    fn completed_upload_is_exactly_its_listed_parts() {
        let (one, two) = (Piece::new(1, 20), Piece::new(2, 20));
        let up = || "u".to_owned();
        let oracle = oracle(&[
            (Op::CreateUpload(up()), Some(OperationOutcome::Done)),
            (Op::Part(up(), 1, one), Some(OperationOutcome::Done)),
            (Op::Part(up(), 2, two), Some(OperationOutcome::Done)),
            (Op::Complete(up(), vec![2]), Some(OperationOutcome::Done)),
        ]);
        assert!(oracle.check(&shows(Some(two.into()))).is_ok());
        assert!(
            oracle
                .check(&shows(Some(TestContent(vec![one, two]))))
                .is_err()
        );
        assert!(oracle.check(&shows(None)).is_err());
    }
}
