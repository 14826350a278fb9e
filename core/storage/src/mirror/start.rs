//! Opens or creates a mirror.
//!
//! ```text
//!   survey ─ lock ─ quorum? ─ reserve a start number ─ choose the legs ─ label: open ─ reconcile the legs
//! ```
//! Reserving the number is the first phase of Paxos. A label that an interrupted start or run left on a few drives can
//! therefore never outrank the labels of a later start.
//!
//! Always true: no label or leg is changed before the quorum is checked.
//!
//! Elsewhere: reading the labels (`survey`), reconciling the legs (`recovery`).

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

use minikv_base::env::disk::Disk;
use minikv_base::env::random;

use super::drive::{Access, Drive, Leg};
use super::label::{Label, Layout, Member, MirrorDriveId, Phase};
use super::legs::{Mirror, State, Targets};
use super::rules::{self, Tree};
use super::survey::{Store, Survey};
use super::workers::{self, Job};
use super::{MAX_COPIES, MirrorError, MirrorOptions, recovery};

type Labels = BTreeMap<MirrorDriveId, Label>;

pub(super) async fn open(
    disk: Arc<dyn Disk>,
    paths: Vec<PathBuf>,
    options: MirrorOptions,
) -> Result<Arc<Mirror>, MirrorError> {
    if !(1..=MAX_COPIES).contains(&options.copies) {
        return Err(MirrorError::Copies(options.copies));
    }
    let mut survey = Survey::of(disk.clone(), &paths, &options)?;
    let Some(store) = survey.store()? else {
        return create(disk, survey, options).await;
    };
    let access = if options.read_only {
        Access::Read
    } else {
        Access::Write
    };
    let (mirror, labels) = attach(disk, survey, &store, options, access).await?;
    if access == Access::Read {
        open_for_reading(&mirror, &labels)?;
    } else {
        open_for_writing(&mirror, &store, &labels).await?;
    }
    for (drive, why) in mirror.state.lock().problems() {
        tracing::warn!(drive = %drive.display(), why, "the mirror does not use this drive");
    }
    Ok(mirror)
}

pub(super) async fn locate(
    disk: Arc<dyn Disk>,
    paths: Vec<PathBuf>,
    options: MirrorOptions,
) -> Result<PathBuf, MirrorError> {
    let mut survey = Survey::of(disk.clone(), &paths, &options)?;
    let store = survey
        .store()?
        .ok_or_else(|| MirrorError::NoMirror(survey.obstacles()))?;
    let (mirror, labels) = attach(disk, survey, &store, options, Access::Peek).await?;
    let legs = current_legs(&mirror.state.lock(), &labels);
    let with_dir = |leg: &&Arc<Leg>| {
        store
            .present
            .iter()
            .any(|one| one.label.drive == leg.drive.id && one.has_leg_dir)
    };
    let root = legs.iter().find(with_dir).map(|leg| leg.root.clone());
    root.ok_or(MirrorError::NoCopy(store.problems))
}

async fn create(
    disk: Arc<dyn Disk>,
    survey: Survey,
    options: MirrorOptions,
) -> Result<Arc<Mirror>, MirrorError> {
    let obstacles = survey.obstacles();
    if !options.create || options.read_only {
        return Err(MirrorError::NoMirror(obstacles));
    }
    if !obstacles.is_empty() {
        return Err(MirrorError::NotEmpty(obstacles));
    }
    let mut drives: Vec<Arc<Drive>> = Vec::new();
    for (path, contents) in survey.found {
        let seen = contents.ok().and_then(|contents| contents.label);
        let workers = survey.workers.get(&path).cloned().unwrap_or_default();
        let attach = Drive::attach(
            disk.clone(),
            workers,
            path.clone(),
            random::u64(),
            seen,
            Access::Write,
        );
        match attach.run(options.deadline).await {
            Ok(drive) => drives.push(drive),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                return Err(MirrorError::InUse(path));
            }
            Err(error) => return Err(MirrorError::drive(&path)(error)),
        }
    }
    // Use each device once before using any twice.
    let earlier_on_device = |at: &usize| {
        drives[..*at]
            .iter()
            .filter(|other| other.backing.shares_disk(&drives[*at].backing))
            .count()
    };
    let mut order: Vec<usize> = (0..drives.len()).collect();
    order.sort_by_key(earlier_on_device);
    let legs: Vec<_> = order
        .iter()
        .take(options.copies)
        .map(|at| Leg::new(drives[*at].clone()))
        .collect();
    for leg in &legs {
        let created = leg.drive.create_leg().run(options.deadline).await;
        created.map_err(MirrorError::drive(&leg.drive.path))?;
    }
    let members = drives.iter().map(|drive| Member {
        id: drive.id,
        path: drive.path.clone(),
    });
    let mut state = State::new(Layout::new(members.collect()));
    state.legs = legs;
    state.drives = drives.into_iter().map(|drive| (drive.id, drive)).collect();
    state.workers = survey.workers;
    let mirror = Mirror::new(disk, options, state);
    // All drives have a label before any says that the mirror exists, so a crash never leaves it without a quorum.
    for phase in [Phase::Creating, Phase::Open] {
        enter(&mirror, phase, |members, written| {
            members.len() == written.len()
        })
        .await?;
    }
    mirror.state.lock().is_serving = true;
    Ok(mirror)
}

/// Records a phase. Nothing else uses the mirror yet.
async fn enter(
    mirror: &Mirror,
    phase: Phase,
    is_quorum: fn(&[MirrorDriveId], &[MirrorDriveId]) -> bool,
) -> Result<(), MirrorError> {
    {
        let mut state = mirror.state.lock();
        state.layout.phase = phase;
        state.version += 1;
    }
    mirror.record_locked(is_quorum).await
}

/// Locks the members that were found. Returns a mirror without legs, and each member's own label.
async fn attach(
    disk: Arc<dyn Disk>,
    survey: Survey,
    store: &Store,
    options: MirrorOptions,
    access: Access,
) -> Result<(Arc<Mirror>, Labels), MirrorError> {
    let mut state = State::new(store.layout.clone());
    state.workers = survey.workers;
    let mut jobs: Vec<Job<Arc<Drive>>> = Vec::new();
    for one in &store.present {
        let workers = state.workers.entry(one.path.clone()).or_default().clone();
        let (path, seen) = (one.path.clone(), Some(one.label.clone()));
        jobs.push(Drive::attach(
            disk.clone(),
            workers,
            path,
            one.label.drive,
            seen,
            access,
        ));
    }
    let mirror = Mirror::new(disk, options, state);
    let attached = workers::run(jobs, mirror.deadline(0)).await;
    let (mut labels, mut problems) = (Labels::new(), store.problems.clone());
    let mut state = mirror.state.lock();
    for (one, attached) in store.present.iter().zip(attached) {
        match attached {
            Ok(drive) => {
                state.leftovers.extend(one.has_leg_dir.then_some(drive.id));
                labels.insert(drive.id, one.label.clone());
                state.drives.insert(drive.id, drive);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                return Err(MirrorError::InUse(one.path.clone()));
            }
            Err(error) => problems.push((one.path.clone(), error.to_string())),
        }
    }
    for (path, why) in problems {
        state.troubles.entry(path).or_default().why = Some(why);
    }
    drop(state);
    Ok((mirror, labels))
}

/// The in-sync legs on online drives.
fn current_legs(state: &State, labels: &Labels) -> Vec<Arc<Leg>> {
    // Each start reserves its number on all legs that it keeps. A leg without it was put back from an older copy.
    let is_current = |id: &&MirrorDriveId| {
        labels
            .get(id)
            .is_some_and(|label| label.reserved >= state.layout.epoch.start)
    };
    let drives = state
        .layout
        .legs
        .iter()
        .filter(is_current)
        .filter_map(|id| state.drives.get(id));
    drives.cloned().map(Leg::new).collect()
}

/// The legs that can be listed, with their contents.
fn walk(mirror: &Mirror, legs: Vec<Arc<Leg>>) -> Vec<(Arc<Leg>, Tree)> {
    let targets = Targets {
        in_sync: legs.len(),
        legs,
    };
    let trees = mirror.call(&targets, Leg::walk);
    let mut walked = Vec::new();
    for (leg, tree) in targets.legs.into_iter().zip(trees) {
        match tree {
            Ok(tree) => walked.push((leg, tree)),
            Err(error) => mirror.note_trouble(
                &mut mirror.state.lock(),
                &leg.drive.path,
                &error.to_string(),
            ),
        }
    }
    walked
}

/// The legs that a start uses.
struct Chosen {
    /// The one to read from comes first.
    legs: Vec<Arc<Leg>>,
    trees: Vec<Tree>,
    /// Whether the mirror was closed cleanly, and the legs still have the same files.
    are_equal: bool,
    is_outdated: bool,
}

fn choose_legs(mirror: &Mirror, labels: &Labels) -> Result<Chosen, MirrorError> {
    let (layout, current) = {
        let state = mirror.state.lock();
        (state.layout.clone(), current_legs(&state, labels))
    };
    let mut walked = walk(mirror, current);
    let is_outdated = walked.is_empty();
    if is_outdated {
        let drives = mirror.state.lock().drives.clone();
        let candidates = layout
            .outdated
            .iter()
            .chain(&layout.legs)
            .filter_map(|id| drives.get(id));
        walked = walk(mirror, candidates.cloned().map(Leg::new).collect());
        walked.retain(|(_, tree)| !tree.is_empty());
        walked.truncate(1);
        let problems = mirror.state.lock().problems();
        let Some((leg, _)) = walked.first() else {
            return Err(MirrorError::NoCopy(problems));
        };
        if !mirror.options.accept_loss {
            let (outdated, hint) = (
                leg.drive.path.clone(),
                mirror.options.accept_loss_hint.clone(),
            );
            return Err(MirrorError::OnlyOutdatedCopy {
                outdated,
                problems,
                hint,
            });
        }
    }
    let own_epoch = |leg: &Leg| {
        labels
            .get(&leg.drive.id)
            .map(|label| label.layout.epoch)
            .unwrap_or_default()
    };
    // An interrupted recovery of an earlier version has left the other legs partly changed.
    let resumes =
        layout.phase == Phase::Recovering && layout.legs.first() == Some(&walked[0].0.drive.id);
    if resumes {
        walked.truncate(1);
    } else {
        if let Some((_, current)) = walked
            .iter()
            .find(|(leg, _)| own_epoch(leg) == layout.epoch)
            .cloned()
        {
            walked.retain(|(leg, tree)| {
                !rules::is_old_image(own_epoch(leg), &layout, *tree == current)
            });
        }
        let legs: Vec<_> = walked
            .iter()
            .map(|(leg, tree)| (tree, own_epoch(leg)))
            .collect();
        let source = rules::choose_source(&legs);
        walked[..=source].rotate_right(1);
    }
    let is_equal =
        |(leg, tree): &(Arc<Leg>, Tree)| own_epoch(leg) == layout.epoch && *tree == walked[0].1;
    let are_equal = layout.phase == Phase::Closed && !is_outdated && walked.iter().all(is_equal);
    let (legs, trees) = walked.into_iter().unzip();
    Ok(Chosen {
        legs,
        trees,
        are_equal,
        is_outdated,
    })
}

fn open_for_reading(mirror: &Mirror, labels: &Labels) -> Result<(), MirrorError> {
    let Chosen { legs, trees, .. } = choose_legs(mirror, labels)?;
    mirror.state.lock().legs = legs;
    let best = recovery::best_leg(mirror, &trees.into_iter().flatten().collect());
    // The other legs still serve the blocks that are damaged on this one.
    mirror.state.lock().legs[..=best].rotate_right(1);
    Ok(())
}

/// Returns whether the start has a quorum. Fails if it has none and may not continue.
fn check_quorum(mirror: &Mirror) -> Result<bool, MirrorError> {
    let state = mirror.state.lock();
    let has_quorum = rules::is_majority(&state.layout.ids(), &state.online());
    if has_quorum || mirror.options.accept_loss {
        return Ok(has_quorum);
    }
    Err(MirrorError::NoQuorum {
        found: state.drives.len(),
        total: state.layout.members.len(),
        problems: state.problems(),
        hint: mirror.options.accept_loss_hint.clone(),
    })
}

async fn open_for_writing(
    mirror: &Arc<Mirror>,
    store: &Store,
    labels: &Labels,
) -> Result<(), MirrorError> {
    check_quorum(mirror)?;
    let mut chosen = choose_legs(mirror, labels)?;
    // A leg that was put back from an older copy must not get the newest label, which would make it look current.
    let start = store.reserved + 1;
    let is_rolled_back = |id: &MirrorDriveId| {
        let is_dropped = chosen.legs.iter().all(|leg| leg.drive.id != *id);
        store.layout.legs.contains(id)
            && labels.get(id).is_some_and(|label| {
                label.reserved < store.layout.epoch.start
                    || (is_dropped && label.layout.epoch != store.layout.epoch)
            })
    };
    let held_back: Vec<_> = {
        let drives = &mut mirror.state.lock().drives;
        let ids: Vec<MirrorDriveId> = drives.keys().copied().filter(is_rolled_back).collect();
        ids.iter()
            .filter_map(|id| drives.remove_entry(id))
            .collect()
    };
    let (_, failed) = mirror.write_labels(&store.layout, start).await;
    for (drive, why) in &failed {
        mirror.detach(drive, why);
    }
    mirror.state.lock().drives.extend(held_back);
    let has_quorum = check_quorum(mirror)?;
    if !failed.is_empty() {
        chosen = choose_legs(mirror, labels)?;
    }
    adopt(mirror, &chosen, start, has_quorum);

    mirror.state.lock().recovered = !chosen.are_equal;
    enter(mirror, Phase::Open, rules::is_majority).await?;
    minikv_base::planted!("mirror-legs-not-compared" => return Ok(()));
    recovery::reconcile(mirror).await?;
    mirror.state.lock().is_serving = true;
    Ok(())
}

/// Sets the layout of this start.
fn adopt(mirror: &Mirror, chosen: &Chosen, start: u64, has_quorum: bool) {
    let State {
        layout,
        legs,
        drives,
        leftovers,
        ..
    } = &mut *mirror.state.lock();
    legs.clone_from(&chosen.legs);
    let is_leg = |id: &MirrorDriveId| legs.iter().any(|leg| leg.drive.id == *id);
    layout.outdated = [&layout.legs[..], &layout.outdated].concat();
    layout.outdated.retain(|id| !is_leg(id));
    leftovers.retain(|id| !is_leg(id));
    for member in &mut layout.members {
        if let Some(drive) = drives.get(&member.id) {
            member.path.clone_from(&drive.path);
        }
    }
    (layout.epoch.start, layout.epoch.change) = (start, 0);
    if !has_quorum || chosen.is_outdated {
        tracing::warn!(
            "starting without the missing drives, as confirmed; recent writes may be lost"
        );
        layout.epoch.incarnation += 1;
        layout
            .members
            .retain(|member| drives.contains_key(&member.id));
        layout.outdated.retain(|id| drives.contains_key(id));
    }
}
