//! The state of an open mirror: which legs are in sync, and whether the labels say so.
//!
//! A leg is struck out in memory at once, by whichever operation sees it fail. The labels follow in `record`, which
//! every fsync awaits before it returns.
//!
//! Always true:
//! * every leg in `State::legs` has all changes that were reported as done. The last leg is never struck out;
//! * a label that reached only some drives may be the one that the next start finds. It therefore stays binding until a
//!   later one is recorded, and so does each set of members that was attempted;
//! * locks are taken in the order `maintenance`, `checksums`, `labels`, a file's `writing`, `names`, a file's
//!   `resizing`, `state`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::env::disk::Disk;
use parking_lot::Mutex;
use rustix::io::Errno;

use super::checksums::Checksums;
use super::drive::{Drive, Leg};
use super::error::Problems;
use super::file::MirroredFile;
use super::inode::Inode;
use super::label::{Label, Layout, MirrorDriveId};
use super::rules::{self, Effect, Outcome};
use super::workers::{self, Deadline, Job, Workers};
use super::{LegState, MirrorDriveStatus, MirrorError, MirrorOptions, MirrorStatus};

pub(super) struct Mirror {
    pub disk: Arc<dyn Disk>,
    pub options: MirrorOptions,
    pub state: Mutex<State>,
    /// The files that have been opened, by relative path. Held while names change, so that all legs see the same order.
    pub names: Mutex<BTreeMap<PathBuf, Arc<Inode>>>,
    /// Held while labels are written or the members change.
    pub labels: tokio::sync::Mutex<()>,
    pub maintenance: tokio::sync::Mutex<()>,
    pub checksums: tokio::sync::Mutex<Checksums>,
}

pub(super) struct State {
    /// The layout to record. Its `legs` are filled in from `State::legs`.
    pub layout: Layout,
    /// The layout of the latest label write, whether or not that succeeded.
    pub last_written: Layout,
    pub legs: Vec<Arc<Leg>>,
    /// A leg that is being copied. It gets every change, but its results do not count.
    pub joining: Option<Arc<Leg>>,
    /// The members that are online.
    pub drives: BTreeMap<MirrorDriveId, Arc<Drive>>,
    /// Counts changes to the layout. The labels are up to date if `recorded` equals it.
    pub version: u64,
    pub recorded: u64,
    /// The previous members, while a change of members is not recorded.
    pub previous_members: Option<Vec<MirrorDriveId>>,
    /// Drives that may hold the files of a former leg.
    pub leftovers: BTreeSet<MirrorDriveId>,
    pub troubles: BTreeMap<PathBuf, Trouble>,
    /// Kept when a drive goes offline, because they know whether it still hangs.
    pub workers: BTreeMap<PathBuf, Arc<Workers>>,
    pub stopped: Option<String>,
    /// Whether the start is complete.
    pub is_serving: bool,
    pub is_closing: bool,
    /// Whether the legs may differ although none was struck out.
    pub may_differ: bool,
    pub handles: BTreeMap<u64, Weak<MirroredFile>>,
    pub last_handle: u64,
    /// Counts the starts and ends of renames and removals.
    pub unlinks: u64,
    /// Small files that were renamed into place, until their directory is fsynced.
    pub renamed: BTreeSet<PathBuf>,
    pub locked: BTreeSet<PathBuf>,
    pub without_copy_on_write: BTreeSet<PathBuf>,
    /// Files with damage to repair.
    pub damaged: Vec<Arc<Inode>>,
    pub repaired: u64,
    pub recovered: bool,
    pub copying: Option<(u64, u64)>,
}

/// The failures at one path.
#[derive(Default)]
pub(super) struct Trouble {
    /// `None` once the drive works again.
    pub why: Option<String>,
    pub failures: u32,
    pub retry_at: Option<Instant>,
}

/// The legs that an operation goes to.
pub(super) struct Targets {
    pub legs: Vec<Arc<Leg>>,
    /// The number of in-sync legs. They come first.
    pub in_sync: usize,
}

impl State {
    pub(super) fn new(layout: Layout) -> State {
        State {
            last_written: layout.clone(),
            layout,
            legs: Vec::new(),
            joining: None,
            drives: BTreeMap::new(),
            version: 0,
            recorded: 0,
            previous_members: None,
            leftovers: BTreeSet::new(),
            troubles: BTreeMap::new(),
            workers: BTreeMap::new(),
            stopped: None,
            is_serving: false,
            is_closing: false,
            may_differ: false,
            handles: BTreeMap::new(),
            last_handle: 0,
            unlinks: 0,
            renamed: BTreeSet::new(),
            locked: BTreeSet::new(),
            without_copy_on_write: BTreeSet::new(),
            damaged: Vec::new(),
            repaired: 0,
            recovered: false,
            copying: None,
        }
    }

    pub(super) fn leg_on(&self, id: MirrorDriveId) -> Option<Arc<Leg>> {
        self.legs.iter().find(|leg| leg.drive.id == id).cloned()
    }

    pub(super) fn drive_at(&self, path: &Path) -> Option<&Arc<Drive>> {
        self.drives.values().find(|drive| drive.path == path)
    }

    pub(super) fn online(&self) -> Vec<MirrorDriveId> {
        self.drives.keys().copied().collect()
    }

    pub(super) fn is_joining(&self, leg: &Arc<Leg>) -> bool {
        self.joining
            .as_ref()
            .is_some_and(|joining| Arc::ptr_eq(joining, leg))
    }

    pub(super) fn problems(&self) -> Problems {
        let problem =
            |(path, trouble): (&PathBuf, &Trouble)| Some((path.clone(), trouble.why.clone()?));
        self.troubles.iter().filter_map(problem).collect()
    }

    /// Takes a leg out of the in-sync legs, unless it is the last one. Returns whether it did.
    pub(super) fn remove_leg(&mut self, id: MirrorDriveId) -> bool {
        if self.legs.len() < 2 || self.leg_on(id).is_none() {
            return false;
        }
        self.legs.retain(|leg| leg.drive.id != id);
        self.layout.outdated.insert(0, id);
        self.leftovers.insert(id);
        self.version += 1;
        true
    }
}

impl Mirror {
    pub(super) fn new(disk: Arc<dyn Disk>, options: MirrorOptions, state: State) -> Arc<Mirror> {
        Arc::new(Mirror {
            disk,
            options,
            state: Mutex::new(state),
            names: Mutex::default(),
            labels: tokio::sync::Mutex::default(),
            checksums: tokio::sync::Mutex::default(),
            maintenance: tokio::sync::Mutex::default(),
        })
    }

    pub(super) fn deadline(&self, pacers: usize) -> Deadline {
        Deadline {
            after: self.options.deadline,
            pacers,
            dispensable: 0,
        }
    }

    /// The deadline of an operation that requests wait for. It gives up early on one drive, if the labels can spare it.
    pub(super) fn urgent(&self, pacers: usize) -> Deadline {
        let state = self.state.lock();
        let spare = state
            .drives
            .len()
            .saturating_sub(state.layout.members.len().div_ceil(2));
        Deadline {
            dispensable: usize::from(spare > 0 && state.is_serving && !state.is_closing),
            ..self.deadline(pacers)
        }
    }

    pub(super) fn in_sync(&self) -> Targets {
        let legs = self.state.lock().legs.clone();
        Targets {
            in_sync: legs.len(),
            legs,
        }
    }

    /// The in-sync legs and the joining one.
    pub(super) fn targets(&self) -> Targets {
        let state = self.state.lock();
        let legs = state.legs.iter().chain(&state.joining).cloned().collect();
        Targets {
            legs,
            in_sync: state.legs.len(),
        }
    }

    pub(super) fn check_writable(&self) -> io::Result<()> {
        if self.options.read_only {
            return Err(Errno::ROFS.into());
        }
        let state = self.state.lock();
        let closed = state.is_closing.then_some("the mirror is closed");
        let why = state.stopped.as_deref().or(closed);
        why.map_or(Ok(()), |why| Err(io::Error::other(why.to_owned())))
    }

    /// Runs a job on each leg. The jobs must not await anything.
    pub(super) fn call<T: Send + 'static>(
        &self,
        targets: &Targets,
        job: impl Fn(&Arc<Leg>) -> Job<T>,
    ) -> Vec<io::Result<T>> {
        workers::call(
            targets.legs.iter().map(job).collect(),
            self.urgent(targets.in_sync),
        )
    }

    /// Like `call`, with the full deadline: for reads where the slowest leg may be the only right one.
    pub(super) fn call_patiently<T: Send + 'static>(
        &self,
        targets: &Targets,
        job: impl Fn(&Arc<Leg>) -> Job<T>,
    ) -> Vec<io::Result<T>> {
        workers::call(
            targets.legs.iter().map(job).collect(),
            self.deadline(targets.in_sync),
        )
    }

    /// Runs a job on each leg.
    pub(super) fn run<T: Send + 'static, J: Fn(&Arc<Leg>) -> Job<T>>(
        &self,
        targets: &Targets,
        job: J,
    ) -> impl Future<Output = Vec<io::Result<T>>> + use<T, J> {
        workers::run(
            targets.legs.iter().map(job).collect(),
            self.urgent(targets.in_sync),
        )
    }

    /// Strikes out the legs whose results deviate. Returns the values of the in-sync legs, or the error for the caller.
    pub(super) fn conclude<T>(
        &self,
        targets: &Targets,
        results: Vec<io::Result<T>>,
        effect: Effect,
    ) -> io::Result<Vec<T>> {
        if targets.in_sync == 0 {
            return Err(io::Error::other(
                "the mirror is closed, or no leg has this file any more",
            ));
        }
        let outcomes: Vec<Outcome> = results.iter().map(Outcome::of).collect();
        let (overall, mut struck) = rules::judge(&outcomes[..targets.in_sync], effect);
        let is_uncertain = matches!(overall, Outcome::Exhausted | Outcome::Failed);
        let joining = &outcomes[targets.in_sync..];
        struck.extend(
            joining
                .iter()
                .map(|outcome| *outcome != overall || is_uncertain),
        );

        let (mut values, mut error) = (Vec::new(), None);
        let mut lost_last_leg = false;
        for (number, result) in results.into_iter().enumerate() {
            if struck[number] {
                let why = result.err().map_or_else(
                    || "it differs from the other copies".to_owned(),
                    |error| error.to_string(),
                );
                lost_last_leg |= !self.strike(&targets.legs[number], &why);
            } else if number < targets.in_sync && outcomes[number] == overall {
                match result {
                    Ok(value) => values.push(value),
                    Err(cause) => error = error.or(Some(cause)),
                }
            }
        }
        // In both cases, it is unknown which leg is right. The next start makes them equal.
        if effect != Effect::None
            && (lost_last_leg || overall == Outcome::Failed && targets.in_sync > 1)
        {
            let cause = error.map_or_else(String::new, |error| format!(" ({error})"));
            let why = format!(
                "all copies of the data directory have failed{cause}; check the drives and restart the server"
            );
            self.state.lock().stopped.get_or_insert(why.clone());
            return Err(io::Error::other(why));
        }
        error.map_or(Ok(values), Err)
    }

    /// Stops using a leg. Returns false if it is the last one.
    pub(super) fn strike(&self, leg: &Arc<Leg>, why: &str) -> bool {
        let mut state = self.state.lock();
        if state.is_joining(leg) {
            state.joining = None;
        } else if !state.legs.iter().any(|other| Arc::ptr_eq(other, leg)) {
            return true;
        } else if !state.remove_leg(leg.drive.id) {
            return false;
        }
        let (drive, copies) = (leg.drive.path.display(), state.legs.len());
        tracing::warn!(%drive, why, copies, "a copy of the data directory has failed");
        self.note_trouble(&mut state, &leg.drive.path, why);
        true
    }

    pub(super) fn note_trouble(&self, state: &mut State, path: &Path, why: &str) {
        let trouble = state.troubles.entry(path.to_owned()).or_default();
        let now = clock::now();
        // One fault often shows in several operations.
        if trouble.retry_at.is_none_or(|at| at <= now) {
            trouble.retry_at = Some(
                now + self.options.retry_after.max(Duration::from_millis(1))
                    * (1 << trouble.failures.min(5)),
            );
            trouble.failures += 1;
            trouble.why = Some(why.to_owned());
        }
    }

    /// Takes a drive offline, unless it has the last leg.
    pub(super) fn detach(&self, drive: &Arc<Drive>, why: &str) {
        for leg in self.targets().legs {
            if leg.drive.id == drive.id && !self.strike(&leg, why) {
                return;
            }
        }
        let mut state = self.state.lock();
        if state
            .drives
            .get(&drive.id)
            .is_some_and(|attached| Arc::ptr_eq(attached, drive))
        {
            tracing::warn!(drive = %drive.path.display(), why, "a drive of the mirror is offline");
            state.drives.remove(&drive.id);
            drive.unlock();
            self.note_trouble(&mut state, &drive.path, why);
        }
    }

    /// Returns once the labels list no leg that was struck out before the call.
    pub(super) async fn record(&self) -> Result<(), MirrorError> {
        if self.is_recorded() {
            return Ok(());
        }
        let _labels = self.labels.lock().await;
        self.record_locked(rules::is_half).await
    }

    pub(super) fn is_recorded(&self) -> bool {
        let state = self.state.lock();
        state.recorded == state.version
    }

    /// Writes the labels until they are up to date. The caller holds `labels`.
    pub(super) async fn record_locked(
        &self,
        is_quorum: fn(&[MirrorDriveId], &[MirrorDriveId]) -> bool,
    ) -> Result<(), MirrorError> {
        while !self.is_recorded() {
            let (layout, version, previous) = {
                let state = &mut *self.state.lock();
                state.layout.epoch.change += 1;
                state.layout.legs = state.legs.iter().map(|leg| leg.drive.id).collect();
                state.last_written = state.layout.clone();
                (
                    state.layout.clone(),
                    state.version,
                    state.previous_members.clone(),
                )
            };
            let (written, failed) = self.write_labels(&layout, layout.epoch.start).await;
            if !previous
                .iter()
                .chain([&layout.ids()])
                .all(|members| is_quorum(members, &written))
            {
                let mut problems: BTreeMap<_, _> =
                    self.state.lock().problems().into_iter().collect();
                problems.extend(
                    failed
                        .into_iter()
                        .map(|(drive, why)| (drive.path.clone(), why)),
                );
                let (written, total) = (written.len(), layout.members.len());
                let problems = problems.into_iter().collect();
                return Err(MirrorError::LabelsNotWritten {
                    written,
                    total,
                    problems,
                });
            }
            // If this strikes out a leg, the loop runs again.
            for (drive, why) in failed {
                self.detach(&drive, &why);
            }
            let mut state = self.state.lock();
            (state.recorded, state.previous_members) = (version, None);
        }
        Ok(())
    }

    /// Writes a label to every online drive. Returns those that have it, and those that failed.
    pub(super) async fn write_labels(
        &self,
        layout: &Layout,
        reserved: u64,
    ) -> (Vec<MirrorDriveId>, Vec<(Arc<Drive>, String)>) {
        let drives: Vec<_> = self.state.lock().drives.values().cloned().collect();
        let write = |drive: &Arc<Drive>| {
            drive.write_label(&Label {
                drive: drive.id,
                reserved,
                layout: layout.clone(),
            })
        };
        let jobs = drives.iter().map(write).collect();
        // A majority is also half of the previous members.
        let majority = layout.members.len().max(drives.len()) / 2 + 1;
        let mut deadline = self.urgent(0);
        deadline.dispensable = deadline
            .dispensable
            .min(drives.len().saturating_sub(majority));
        let results = workers::run(jobs, deadline).await;
        let (mut written, mut failed) = (Vec::new(), Vec::new());
        for (drive, result) in drives.into_iter().zip(results) {
            match result {
                Ok(()) => written.push(drive.id),
                Err(error) => failed.push((drive, error.to_string())),
            }
        }
        (written, failed)
    }

    pub(super) fn status(&self) -> MirrorStatus {
        let stopped = self.check_writable().err().map(|error| error.to_string());
        let state = self.state.lock();
        let leg = |id| {
            if state.leg_on(id).is_some() {
                LegState::InSync
            } else if state.joining.as_ref().is_some_and(|leg| leg.drive.id == id) {
                LegState::Copying
            } else if state.layout.outdated.contains(&id) {
                LegState::Outdated
            } else {
                LegState::None
            }
        };
        let drives = state.layout.members.iter().map(|member| MirrorDriveStatus {
            path: member.path.clone(),
            online: state
                .drives
                .get(&member.id)
                .is_some_and(|drive| !drive.is_wiped()),
            leg: leg(member.id),
        });
        MirrorStatus {
            drives: drives.collect(),
            problems: state.problems(),
            has_quorum: rules::is_majority(&state.layout.ids(), &state.online()),
            stopped,
            recovered: state.recovered,
            copying: state.copying,
            repaired: state.repaired,
        }
    }
}
