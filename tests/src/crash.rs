//! Enumerates every crash of a sequence of steps: at each disk operation, with each possible state of the unsynced writes. The node must
//! recover with everything that it acknowledged.
//!
//! ```text
//!   run the steps once; keep a copy of the disk before each disk operation
//!      -> for each copy: a process kill (cache kept), and power cuts (any part of the unsynced writes kept)
//!            -> recover, read everything, check
//!               -> before each disk operation of *that* recovery: power cuts -> recover, read, check
//! ```
//! Always true:
//! * a crash state is checked against exactly the responses that clients had received by that
//!   operation;
//! * data that a recovered node has returned must not change after a second crash;
//! * a crash state has a name (`Label`), and the same name gives the same state in every run.
//!
//! Elsewhere: the steps (`steps`), what a power cut keeps (`env::sim::SimDisk`), the check (`oracle`).

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use minikv_sim::{Fault, OpKind, SimDisk};
use parking_lot::Mutex;

use crate::client::SharedOracle;
use crate::oracle::Oracle;
use crate::phases::{self, PreparedStore};
use crate::steps::{CrashStep, Shape};

/// A disk as a kill would leave it right then, and the history up to then.
struct Moment {
    disk: SimDisk,
    known: Oracle,
    /// The first operation that did not happen.
    at: String,
}

type Moments = Arc<Mutex<Vec<Moment>>>;

/// Starts recording the disk and the history before each operation. Syncs of paths that contain
/// `lie` do nothing.
fn record(moments: &Moments, disk: &SimDisk, ledger: &SharedOracle, lie: Option<&'static str>) {
    let (moments, ledger) = (moments.clone(), ledger.clone());
    disk.on_op(move |disk, op| {
        if lie
            .is_some_and(|part| op.kind == OpKind::Sync && op.path.to_string_lossy().contains(part))
        {
            disk.fail_at(op.number, Fault::Lost);
        }
        let moment = Moment {
            disk: disk.after_kill(),
            known: ledger.lock().clone(),
            at: format!("op {} ({:?} {})", op.number, op.kind, op.path.display()),
        };
        moments.lock().push(moment);
    });
}

/// Names a crash state.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Label {
    pub steps: String,
    /// In chronological order.
    pub crashes: Vec<String>,
}

impl Label {
    fn and(&self, crash: String) -> Label {
        let mut label = self.clone();
        label.crashes.push(crash);
        label
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.steps)?;
        self.crashes
            .iter()
            .try_for_each(|crash| write!(f, " / {crash}"))
    }
}

/// A crash state from which the node did not recover as promised.
#[derive(Clone, Debug)]
pub struct Failure {
    pub label: Label,
    pub what: String,
}

/// The crash states that are checked.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Selection {
    /// Check one in this many single-crash states. 1 checks all.
    pub once: u64,
    /// Check one in this many states after a kill and then a power cut during recovery. 0 checks
    /// none.
    pub twice: u64,
    /// Only this state, and those that lead to it.
    pub only: Option<String>,
}

impl Selection {
    /// Decides by the state's name, so that the number of other states does not matter.
    fn takes(&self, label: &Label) -> bool {
        let stride = if label.crashes.len() > 1 {
            self.twice
        } else {
            self.once
        };
        let name = label.to_string();
        let asked = |only: &String| only.starts_with(&name) || name.starts_with(only.as_str());
        match &self.only {
            Some(only) => asked(only),
            None => stride > 0 && hash(&name).is_multiple_of(stride),
        }
    }
}

/// FNV-1a: the same in every run, on every machine.
fn hash(name: &str) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    for byte in name.bytes() {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
    // Its low bits are weak.
    hash ^ (hash >> 29)
}

#[derive(Clone, Default, Debug)]
pub struct Tally {
    /// All states, checked or not.
    pub met: u64,
    /// Checked states.
    pub judged: u64,
    /// States with the same bytes and history as one that was checked before.
    pub same: u64,
    pub failures: Vec<Failure>,
}

impl Tally {
    pub fn add(&mut self, other: Tally) {
        self.met += other.met;
        self.judged += other.judged;
        self.same += other.same;
        self.failures.extend(other.failures);
    }
}

/// Enumerates crash states and checks them.
pub struct Walk<'a> {
    selection: &'a Selection,
    /// Digests of the disks and histories that were checked.
    judged: HashSet<(u128, u64)>,
    tally: Tally,
    lie: Option<&'static str>,
    shape: Shape,
}

impl<'a> Walk<'a> {
    pub fn new(selection: &'a Selection) -> Walk<'a> {
        Walk {
            selection,
            judged: HashSet::new(),
            tally: Tally::default(),
            lie: None,
            shape: Shape::ONE_GROUP,
        }
    }

    /// Uses a disk that ignores syncs of paths containing `part` but reports success. The
    /// enumeration must detect that.
    pub fn lying_about(self, part: &'static str) -> Walk<'a> {
        Walk {
            lie: Some(part),
            ..self
        }
    }

    pub fn finish(self) -> Tally {
        self.tally
    }

    /// All crashes of these steps.
    pub fn sequence(&mut self, store: &PreparedStore, steps: &[CrashStep]) {
        let names: Vec<String> = steps.iter().map(|step| format!("{step:?}")).collect();
        let label = Label {
            steps: names.join(" "),
            crashes: Vec::new(),
        };
        let (disk, ledger) = store.copy();
        let moments = Moments::default();
        // Record from the first step. Crashes during startup are enumerated in the recoveries.
        self.shape = store.shape();
        let worked = phases::work(&disk, &ledger, steps, self.shape, || {
            record(&moments, &disk, &ledger, self.lie)
        });
        self.all(label, moments, worked, true);
    }

    /// All crashes of the first start on an empty disk, and of the creation of the first bucket.
    pub fn first_start(&mut self) {
        let label = Label {
            steps: "FirstStart".to_owned(),
            crashes: Vec::new(),
        };
        let (disk, ledger) = (SimDisk::new(1), SharedOracle::default());
        let moments = Moments::default();
        record(&moments, &disk, &ledger, self.lie);
        let begun = phases::first_start(&disk, &ledger);
        self.all(label, moments, begun, true);
    }

    fn all(&mut self, label: Label, moments: Moments, lived: Result<(), String>, again: bool) {
        if let Err(what) = lived {
            self.tally.failures.push(Failure { label, what });
            return;
        }
        let moments = std::mem::take(&mut *moments.lock());
        for moment in &moments {
            if again {
                let label = label.and(format!("kill at {}", moment.at));
                self.judge(
                    label,
                    || moment.disk.after_kill(),
                    &moment.known,
                    self.selection.twice > 0,
                );
            }
            for cut in moment.disk.power_cuts() {
                let label = label.and(format!("power cut at {} keeping {cut:?}", moment.at));
                self.judge(
                    label,
                    || moment.disk.after_power_cut(&cut),
                    &moment.known,
                    false,
                );
            }
        }
    }

    /// Recovers and checks a state, if it is selected. With `again`, also checks the crash states
    /// of that recovery.
    fn judge(&mut self, label: Label, disk: impl FnOnce() -> SimDisk, known: &Oracle, again: bool) {
        self.tally.met += 1;
        if !self.selection.takes(&label) {
            return;
        }
        let disk = disk();
        let mut known = known.clone();
        known.crash();
        if !self
            .judged
            .insert((disk.digest(), hash(&format!("{known:?}"))))
        {
            self.tally.same += 1;
            return;
        }
        self.tally.judged += 1;
        let moments = Moments::default();
        let ledger: SharedOracle = Arc::new(Mutex::new(known));
        if again {
            record(&moments, &disk, &ledger, self.lie);
        }
        let recovered = phases::recover(&disk, &ledger, self.shape);
        self.all(label, moments, recovered, false);
    }
}
