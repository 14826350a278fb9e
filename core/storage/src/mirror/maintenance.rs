//! Changes an open mirror: adds and removes drives, moves legs, repairs damage, and closes it.
//!
//! Always true:
//! * members change one at a time, and each change is recorded on at least half of the old and of the new members;
//! * a healthy leg is dropped only after the requested number of legs exists without it;
//! * a step that fails delays the next attempt at its drive, so a broken drive causes little I/O.
//!
//! Elsewhere: copying a leg (`resync`).

use std::cmp::Reverse;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use minikv_base::env::clock::{self, Instant};
use minikv_base::env::random;

use super::drive::{self, Access, Contents, Drive, Leg};
use super::label::{Label, Member, MirrorDriveId, Phase};
use super::legs::{Mirror, State};
use super::{MAX_COPIES, MirrorError, keys, resync, rules, workers};

#[derive(Clone)]
pub(super) struct Goal {
    usable: Vec<PathBuf>,
    copies: usize,
}

impl Goal {
    pub(super) fn new(mut usable: Vec<PathBuf>, copies: usize) -> Result<Goal, MirrorError> {
        if !(1..=MAX_COPIES).contains(&copies) {
            return Err(MirrorError::Copies(copies));
        }
        usable.sort();
        usable.dedup();
        Ok(Goal { usable, copies })
    }

    fn is_usable(&self, drive: &Drive) -> bool {
        self.usable.contains(&drive.path)
    }

    /// The leg that the next new one replaces, if any. Each surplus leg has already replaced one.
    fn next_to_leave(&self, state: &State) -> Option<MirrorDriveId> {
        let mut leaving = state.legs.iter().filter(|leg| !self.is_usable(&leg.drive));
        leaving
            .nth(state.legs.len().saturating_sub(self.copies))
            .map(|leg| leg.drive.id)
    }

    fn usable_legs(&self, state: &State) -> usize {
        state
            .legs
            .iter()
            .filter(|leg| self.is_usable(&leg.drive))
            .count()
    }
}

enum Step {
    Record,
    Attach(PathBuf),
    /// An offline member whose path now holds another member.
    DropReplaced(MirrorDriveId),
    Repair,
    AddLeg(Vec<Arc<Drive>>),
    DropLeg(MirrorDriveId),
    Erase(Arc<Drive>),
}

fn next_step(state: &State, goal: &Goal, now: Instant) -> Option<Step> {
    let is_due = |path: &Path| {
        state
            .troubles
            .get(path)
            .and_then(|trouble| trouble.retry_at)
            .is_none_or(|at| at <= now)
    };
    // Attach first: a drive that has returned may be needed to record anything.
    if let Some(path) = goal
        .usable
        .iter()
        .find(|path| state.drive_at(path).is_none() && is_due(path))
    {
        return Some(Step::Attach(path.clone()));
    }
    if state.recorded != state.version {
        return Some(Step::Record);
    }
    let is_replaced = |member: &&Member| {
        !state.drives.contains_key(&member.id) && state.drive_at(&member.path).is_some()
    };
    if let Some(member) = state.layout.members.iter().find(is_replaced) {
        return Some(Step::DropReplaced(member.id));
    }
    if !state.damaged.is_empty() {
        return Some(Step::Repair);
    }
    let mut spares = state
        .drives
        .values()
        .filter(|drive| state.leg_on(drive.id).is_none());
    if goal.usable_legs(state) < goal.copies {
        let candidates: Vec<_> = spares
            .filter(|drive| goal.is_usable(drive) && is_due(&drive.path))
            .cloned()
            .collect();
        return (!candidates.is_empty()).then_some(Step::AddLeg(candidates));
    }
    if state.legs.len() > goal.copies {
        let leg = state
            .legs
            .iter()
            .max_by_key(|leg| !goal.is_usable(&leg.drive))?;
        return (!has_only_copy_of_open_file(state, leg)).then_some(Step::DropLeg(leg.drive.id));
    }
    spares
        .find(|drive| state.leftovers.contains(&drive.id))
        .cloned()
        .map(Step::Erase)
}

/// A file that was removed before the other legs were added is still readable through this one.
fn has_only_copy_of_open_file(state: &State, leg: &Arc<Leg>) -> bool {
    let handles: Vec<u64> = leg.files.lock().keys().copied().collect();
    let holders = |handle: u64| {
        state
            .legs
            .iter()
            .filter(|other| other.file(handle).is_some())
            .count()
    };
    handles
        .into_iter()
        .any(|handle| state.handles.contains_key(&handle) && holders(handle) == 1)
}

/// Does not access any device.
pub(super) fn has_work(mirror: &Mirror, goal: &Goal) -> Result<bool, MirrorError> {
    mirror.check_writable()?;
    let drives: Vec<_> = mirror.state.lock().drives.values().cloned().collect();
    for drive in drives.iter().filter(|drive| drive.is_wiped()) {
        mirror.detach(drive, "the drive was wiped");
    }
    let mut state = mirror.state.lock();
    // A drive that becomes usable again is tried at once.
    for (path, trouble) in &mut state.troubles {
        trouble.retry_at = trouble.retry_at.filter(|_| goal.usable.contains(path));
    }
    Ok(next_step(&state, goal, clock::now()).is_some())
}

/// Fails if the goal has not been reached.
pub(super) fn check(mirror: &Mirror, goal: &Goal) -> Result<(), MirrorError> {
    let state = mirror.state.lock();
    let (copies, wanted) = (goal.usable_legs(&state), goal.copies.min(goal.usable.len()));
    if copies >= wanted
        && goal
            .usable
            .iter()
            .all(|path| state.drive_at(path).is_some())
    {
        return Ok(());
    }
    let mut problems = state.problems();
    problems.retain(|(path, _)| goal.usable.contains(path));
    Err(MirrorError::Degraded {
        copies,
        wanted,
        problems,
    })
}

pub(super) async fn run(mirror: Arc<Mirror>, goal: Goal) -> Result<(), MirrorError> {
    let _maintenance = mirror.maintenance.lock().await;
    // With a fixed time, a drive that fails is not tried again in this call.
    let now = clock::now();
    loop {
        mirror.check_writable()?;
        let Some(step) = next_step(&mirror.state.lock(), &goal, now) else {
            return Ok(());
        };
        match step {
            Step::Record => mirror.record().await?,
            Step::Attach(path) => note_result(&mirror, &path, attach(&mirror, &path).await),
            Step::DropReplaced(id) => remove_member(&mirror, id).await?,
            Step::Repair => repair(&mirror).await?,
            Step::AddLeg(candidates) => {
                let drive = choose_drive(&mirror, candidates);
                let source = goal.next_to_leave(&mirror.state.lock());
                let added = resync::add_leg(&mirror, &drive, source).await;
                note_result(&mirror, &drive.path, added);
                if mirror.state.lock().leftovers.contains(&drive.id) {
                    erase_leftovers(&mirror, &drive).await;
                }
            }
            Step::DropLeg(id) => {
                let mut state = mirror.state.lock();
                // Another leg may have failed since the step was chosen.
                if state.legs.len() > goal.copies {
                    state.remove_leg(id);
                }
            }
            Step::Erase(drive) => erase_leftovers(&mirror, &drive).await,
        }
    }
}

fn note_result(mirror: &Mirror, path: &Path, result: Result<(), MirrorError>) {
    let mut state = mirror.state.lock();
    match result {
        Ok(()) if state.drive_at(path).is_some() => {
            if let Some(trouble) = state.troubles.get_mut(path) {
                trouble.why = trouble
                    .why
                    .take()
                    .filter(|_| trouble.retry_at > Some(clock::now()));
            }
        }
        // It failed again immediately, and that has been noted.
        Ok(()) => {}
        Err(MirrorError::Drive { cause, .. }) => {
            mirror.note_trouble(&mut state, path, &cause.to_string())
        }
        Err(error) => mirror.note_trouble(&mut state, path, &error.to_string()),
    }
}

/// Tries once. The files only take up space, and the next start finds them again.
async fn erase_leftovers(mirror: &Arc<Mirror>, drive: &Arc<Drive>) {
    if let Err(error) = resync::erase(mirror, drive).await {
        tracing::warn!(%error, "cannot remove an unused copy of the data directory");
        mirror.state.lock().leftovers.remove(&drive.id);
    }
}

/// Prefers a device that has no leg, then a drive that has not failed, then free space.
fn choose_drive(mirror: &Mirror, mut candidates: Vec<Arc<Drive>>) -> Arc<Drive> {
    let free = workers::call(
        candidates.iter().map(Drive::free_space).collect(),
        mirror.deadline(0),
    );
    let state = mirror.state.lock();
    let rank = |number: &usize| {
        let (drive, free) = (&candidates[*number], free[*number].as_ref().ok());
        let shares_device = state
            .legs
            .iter()
            .any(|leg| leg.drive.backing.shares_disk(&drive.backing));
        let failures = state
            .troubles
            .get(&drive.path)
            .map_or(0, |trouble| trouble.failures);
        (
            free.is_none(),
            shares_device,
            failures,
            Reverse(free),
            &drive.path,
        )
    };
    let best = (0..candidates.len()).min_by_key(rank).unwrap_or(0);
    candidates.swap_remove(best)
}

/// Why a drive with these contents cannot be added at `path`, if it cannot.
fn rejection(state: &State, path: &Path, contents: &Contents) -> Option<String> {
    let layout = &state.layout;
    let why = match &contents.label {
        _ if contents.obstacle().is_some() => return contents.obstacle(),
        Some(label) if label.layout.store != layout.store => "it belongs to another store",
        Some(label) if label.layout.epoch > layout.epoch => "it has a newer history of this store",
        Some(label) => {
            let other = state.drives.get(&label.drive)?.path.display();
            return Some(format!(
                "it has the same label as {other}: one is a copy or an alias of the other"
            ));
        }
        // The caller may not have noticed yet that the disk is gone.
        None if !contents.is_formatted
            && layout.members.iter().any(|member| member.path == path) =>
        {
            "it is empty, but held a drive of this store: it is not mounted, or was wiped"
        }
        None if !contents.is_formatted && contents.has_leg_files => {
            "it has a copy of a data directory, but no intact mirror label"
        }
        None => return None,
    };
    Some(why.to_owned())
}

async fn attach(mirror: &Mirror, path: &Path) -> Result<(), MirrorError> {
    let (deadline, failed) = (mirror.options.deadline, || MirrorError::drive(path));
    let workers = mirror
        .state
        .lock()
        .workers
        .entry(path.to_owned())
        .or_default()
        .clone();
    let (disk, inspected) = (mirror.disk.clone(), path.to_owned());
    let inspect = workers.job(async move { drive::inspect(&*disk, &inspected) });
    let contents = inspect.call(deadline).map_err(failed())?;
    if let Some(why) = rejection(&mirror.state.lock(), path, &contents) {
        return Err(failed()(io::Error::other(why)));
    }
    let id = contents
        .label
        .as_ref()
        .map_or_else(random::u64, |label| label.drive);
    let attach = Drive::attach(
        mirror.disk.clone(),
        workers,
        path.to_owned(),
        id,
        contents.label,
        Access::Write,
    );
    let drive = attach.run(deadline).await.map_err(failed())?;

    // Test the drive with a label before the quorum depends on it. No lock is held, because it may hang.
    let layout = mirror.state.lock().last_written.clone();
    let label = Label {
        drive: id,
        reserved: layout.epoch.start,
        layout,
    };
    // A label that still lists the drive's leg would make it look current, although the disk may be an older copy.
    if !label.layout.legs.contains(&id) {
        drive
            .write_label(&label)
            .run(deadline)
            .await
            .map_err(failed())?;
    }

    let _labels = mirror.labels.lock().await;
    let is_member = mirror.state.lock().layout.member(id).is_some();
    if !is_member {
        mirror.record_locked(rules::is_half).await?;
    }
    {
        let state = &mut *mirror.state.lock();
        let mut layout = state.layout.clone();
        layout.members.retain(|member| member.id != id);
        layout.members.push(Member {
            id,
            path: path.to_owned(),
        });
        if (Label {
            layout: layout.clone(),
            ..label
        })
        .encode()
        .is_none()
        {
            return Err(failed()(io::Error::other(
                "the drives' paths do not fit into the label",
            )));
        }
        if !is_member {
            state.previous_members = Some(state.layout.ids());
        }
        state.layout = layout;
        state.leftovers.extend(contents.has_leg_dir.then_some(id));
        state.drives.insert(id, drive);
        state.version += 1;
    }
    mirror.record_locked(rules::is_half).await
}

async fn repair(mirror: &Arc<Mirror>) -> Result<(), MirrorError> {
    let damaged = std::mem::take(&mut mirror.state.lock().damaged);
    for (number, inode) in damaged.iter().enumerate() {
        match mirror.reopen(inode) {
            Ok(Some(file)) => file.repair().await,
            Ok(None) => {}
            Err(error) => {
                mirror
                    .state
                    .lock()
                    .damaged
                    .extend_from_slice(&damaged[number + 1..]);
                return Err(error.into());
            }
        }
    }
    Ok(())
}

pub(super) async fn release_if_failed(
    mirror: Arc<Mirror>,
    drive: Arc<Drive>,
) -> Result<(), MirrorError> {
    let probed = drive.probe().call(mirror.options.deadline);
    if let (rules::Outcome::Failed, Err(error)) = (rules::Outcome::of(&probed), probed) {
        mirror.detach(&drive, &error.to_string());
    }
    Ok(())
}

/// Removes a member from the quorum. If it is online, it still gets the label that says so.
async fn remove_member(mirror: &Mirror, id: MirrorDriveId) -> Result<(), MirrorError> {
    let _labels = mirror.labels.lock().await;
    mirror.record_locked(rules::is_half).await?;
    {
        let state = &mut *mirror.state.lock();
        let Some(path) = state.layout.member(id).map(|member| member.path.clone()) else {
            return Ok(());
        };
        let (before, online) = (state.layout.ids(), state.online());
        let after: Vec<_> = before
            .iter()
            .copied()
            .filter(|other| *other != id)
            .collect();
        if state.legs.iter().all(|leg| leg.drive.id == id) {
            return Err(MirrorError::OnlyCopy(path));
        }
        if online.contains(&id) && !rules::is_majority(&after, &online) {
            return Err(MirrorError::QuorumNeedsDrive(path));
        }
        state.remove_leg(id);
        state.joining.take_if(|leg| leg.drive.id == id);
        state.layout.members.retain(|member| member.id != id);
        state.layout.outdated.retain(|other| *other != id);
        state.previous_members = Some(before);
        state.version += 1;
    }
    mirror.record_locked(rules::is_half).await
}

pub(super) async fn forget(mirror: Arc<Mirror>, path: PathBuf) -> Result<(), MirrorError> {
    mirror.check_writable()?;
    let id = {
        let mut state = mirror.state.lock();
        state.troubles.remove(&path);
        let members = state
            .layout
            .members
            .iter()
            .filter(|member| member.path == path);
        // After a replacement, the old member is the offline one.
        let member = members.min_by_key(|member| state.drives.contains_key(&member.id));
        let Some(id) = member.map(|member| member.id) else {
            return Ok(());
        };
        id
    };
    let removed = remove_member(&mirror, id).await;
    let drive = {
        let mut state = mirror.state.lock();
        let is_removed = state.layout.member(id).is_none();
        is_removed.then(|| state.drives.remove(&id)).flatten()
    };
    removed?;
    if let Some(drive) = drive
        && let Err(error) = erase_drive(&mirror, &drive).await
    {
        tracing::warn!(drive = %path.display(), %error, "cannot erase the mirror's files on a removed drive");
    }
    mirror.state.lock().troubles.remove(&path);
    Ok(())
}

async fn erase_drive(mirror: &Arc<Mirror>, drive: &Arc<Drive>) -> io::Result<()> {
    keys::save_unique(mirror, drive).await?;
    while !drive.erase_some().call(mirror.options.deadline)? {}
    drive.erase_labels().run(mirror.options.deadline).await
}

pub(super) async fn close(mirror: Arc<Mirror>) -> Result<(), MirrorError> {
    if std::mem::replace(&mut mirror.state.lock().is_closing, true) {
        return Ok(());
    }
    let _maintenance = mirror.maintenance.lock().await;
    let closed = if mirror.options.read_only {
        Ok(())
    } else {
        record_closed(&mirror).await
    };
    let _labels = mirror.labels.lock().await;
    let mut state = mirror.state.lock();
    state.legs.clear();
    std::mem::take(&mut state.drives)
        .values()
        .for_each(|drive| drive.unlock());
    closed
}

async fn record_closed(mirror: &Arc<Mirror>) -> Result<(), MirrorError> {
    let inodes: Vec<_> = mirror.names.lock().values().cloned().collect();
    for inode in inodes {
        // Wait for changes in progress. Later ones are rejected.
        drop(inode.writing.lock().await);
        drop(inode.resizing.lock());
        if inode.is_dirty()
            && let Some(file) = mirror.reopen(&inode)?
        {
            file.sync().await?;
        }
    }
    repair(mirror).await?;
    let tree = {
        let _names = mirror.names.lock();
        mirror.tree()?
    };
    for dir in drive::directories(&tree) {
        mirror.sync_dir(&dir).await?;
    }
    {
        let mut state = mirror.state.lock();
        if let Some(why) = &state.stopped {
            return Err(io::Error::other(why.clone()).into());
        }
        if !state.may_differ {
            state.layout.phase = Phase::Closed;
            state.version += 1;
        }
    }
    mirror.record().await
}
