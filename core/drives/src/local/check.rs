//! Compares the files of one drive with the rows, and scrubs them.
//!
//! | when | which files | how |
//! |---|---|---|
//! | a read failed, or a leader has given a file up | that file | by its verdict; read completely if it is still needed |
//! | the drive comes online, and about daily, with a slice of the scrub | all | by name and length |
//! | spread over the scrub period (`scrub_pace`) | all | read completely, bypassing the page cache |
//!
//! Always true:
//! * a file is deleted or truncated only on a linearizable verdict of its group, from undamaged rows, that was
//!   taken after the file was seen. An orphan stays, unless it was replaced (`recovery`);
//! * a file is deleted only once the snapshots of the data directory no longer refer to it;
//! * a fragment is reported as damaged only if the drive itself works;
//! * between these checks the drive is not accessed, so a hard disk can sleep.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{DriveId, VShard};
use minikv_base::jobs::JobError;
use minikv_base::types::KvError;
use minikv_proto::drive::KnownDrive;
use minikv_proto::entry::{SlotPlacement, change_packs::Change};
use minikv_state::read::{self, FileVerdict};
use minikv_storage::drive::{DriveError, FragmentName};
use minikv_storage::engine::View;

use super::scrub_pace::{SHARDS_PER_SLICE, ScrubPace};
use super::{DrivePath, LocalDrives, rollback};
use crate::node::{DriveNode, change_packs, drive_failed};

const INTERVAL: Duration = Duration::from_secs(10);
/// The same while deletions wait for a snapshot.
const DEFERRED_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// A scrub's progress is saved at most this often.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// What a comparison of one shard found.
#[derive(Default)]
struct ShardFiles {
    bytes: u64,
    /// The files that the rows refer to.
    current: Vec<FragmentName>,
    /// Those of them that are missing or truncated, each with a description.
    damaged: BTreeMap<FragmentName, String>,
    /// Whether garbage was kept until the rollback check passes.
    kept_garbage: bool,
}

struct DriveChecker<'a> {
    node: &'a DriveNode,
    path: &'a DrivePath,
    id: DriveId,
}

/// The progress of the checks of one drive.
#[derive(Default)]
struct CheckProgress {
    compared_at: Option<Instant>,
    /// The shards that are left of the current comparison.
    to_compare: BTreeSet<VShard>,
    bytes: BTreeMap<VShard, u64>,
    scrub: Option<ScrubProgress>,
}

struct ScrubProgress {
    drive: DriveId,
    next_shard: u32,
    saved_at: Instant,
    /// The earliest start of the next slice.
    not_before: Instant,
    /// The time until it is due, as of the last step.
    due_in: Duration,
}

/// Checks a drive until it is dropped.
pub(super) async fn run(local: Weak<LocalDrives>, path: Weak<DrivePath>) {
    let Some((node, drive)) = local
        .upgrade()
        .zip(path.upgrade())
        .map(|(local, path)| (local.node.clone(), path.drive.clone()))
    else {
        return;
    };
    let job = node
        .router
        .jobs
        .register_for("drive-check", drive.path().display());
    let mut progress = CheckProgress::default();
    while let Some((local, path)) = local.upgrade().zip(path.upgrade()) {
        let id = drive
            .online_id()
            .filter(|id| node.drives().local(*id).is_some());
        let stepped = match id {
            Some(id) => {
                DriveChecker {
                    node: &node,
                    path: &path,
                    id,
                }
                .step(&local, &mut progress)
                .await
            }
            None => Ok(false),
        };
        let has_deferred = !path.deferred.lock().is_empty();
        drop((local, path));
        let interval = if has_deferred {
            DEFERRED_INTERVAL
        } else {
            INTERVAL
        };
        let scrub = progress.scrub.as_ref();
        let rest = scrub.map_or(interval, |scrub| scrub.due_in.min(interval));
        match (job.report(stepped), id) {
            (Some(true), _) => minikv_base::env::task::yield_now().await,
            (Some(false), Some(_)) => _ = clock::timeout(rest, drive.has_suspects()).await,
            _ => clock::sleep(RETRY_DELAY).await,
        }
    }
}

/// Compares one shard's files on a drive with the rows, and reports the damaged ones to their group.
/// With `deep`, it reads every file and passes its length to `on_read`. Returns the damaged files,
/// each with a description.
pub(crate) async fn check_now(
    node: &DriveNode,
    (path, id): (&DrivePath, DriveId),
    vshard: VShard,
    deep: bool,
    on_read: &(dyn Fn(u64) + Sync),
) -> Result<BTreeMap<FragmentName, String>, KvError> {
    let checker = DriveChecker { node, path, id };
    let ShardFiles {
        current,
        mut damaged,
        ..
    } = checker.compare(vshard).await?;
    let to_read = if deep || current.is_empty() {
        current
    } else {
        let known_damage = checker.query(vshard, |view| {
            let mut names = Vec::new();
            for name in &current {
                if read::file_verdict(view, id, name)? == (FileVerdict::Current { damaged: true }) {
                    names.push(*name);
                }
            }
            Ok(names)
        });
        known_damage.await?
    };
    for name in to_read {
        match checker.verify(name).await? {
            Ok(len) => on_read(len),
            Err(what) => _ = damaged.insert(name, what),
        }
    }
    Ok(damaged)
}

impl DriveChecker<'_> {
    /// Returns whether more work is ready.
    async fn step(
        &self,
        local: &Arc<LocalDrives>,
        progress: &mut CheckProgress,
    ) -> Result<bool, JobError> {
        let drive = &self.path.drive;
        let (mut suspects, everything) = drive.take_suspects();
        let released = self.released_by_snapshots();
        suspects.extend(&released);
        let is_due = progress
            .compared_at
            .is_none_or(|at| at.elapsed() >= self.node.limits.check_every);
        if everything || is_due {
            self.path.rollback.reset().await;
            progress.compared_at = Some(clock::now());
            progress.to_compare = (0..=u8::MAX).map(VShard).collect();
        }
        // An error in one group must not keep the others from being checked.
        let mut result = if self.node.options.read_only.is_none() {
            self.path.rollback.run(drive, self.node).await
        } else {
            Ok(())
        };
        let mut failed = BTreeSet::new();
        let group_of = |vshard| self.node.router.map().home(vshard).group;
        for name in suspects {
            if !self.may_delete(name.vshard).await {
                progress.to_compare.insert(name.vshard);
            }
            if !failed.contains(&group_of(name.vshard)) {
                let Err(error) = self.check(name).await else {
                    continue;
                };
                failed.insert(group_of(name.vshard));
                result = Err(error);
            }
            progress.to_compare.insert(name.vshard);
        }
        // Those that were not deleted get a new verdict later.
        self.path
            .deferred
            .lock()
            .retain(|name, _| !released.contains(name));
        for vshard in progress.to_compare.clone() {
            if failed.contains(&group_of(vshard)) {
                continue;
            }
            match self.compare(vshard).await {
                Ok(files) => {
                    progress.bytes.insert(vshard, files.bytes);
                    if !files.kept_garbage {
                        progress.to_compare.remove(&vshard);
                    }
                }
                Err(error) => {
                    failed.insert(group_of(vshard));
                    result = Err(error);
                }
            }
        }
        if everything || is_due || !failed.is_empty() {
            drive.set_fragment_bytes(progress.bytes.values().sum());
        }
        result?;
        drive.remove_abandoned().await.map_err(drive_failed)?;
        self.scrub_step(local, progress).await
    }

    /// Reads rows about a shard's files.
    async fn query<T>(
        &self,
        vshard: VShard,
        look: impl Fn(&dyn View) -> Result<T, minikv_storage::engine::EngineError>,
    ) -> Result<T, KvError> {
        let group = self.node.group_of(vshard)?;
        if group.has_unreadable_rows() {
            return Err(KvError::Unavailable(format!(
                "{} has damaged rows",
                group.id
            )));
        }
        minikv_base::planted!("verdict-from-a-lagging-replica" => if !group.is_remote() {
            return look(&*group.replica.view()).map_err(minikv_storage::engine::unreadable);
        });
        group.query(look).await
    }

    /// Call before reading a verdict, because the rollback check turns garbage into orphans.
    async fn may_delete(&self, vshard: VShard) -> bool {
        let group = self.node.router.map().home(vshard).group;
        self.path.rollback.has_passed(group).await
    }

    /// The deferred garbage that no snapshot refers to any more.
    fn released_by_snapshots(&self) -> BTreeSet<FragmentName> {
        let deferred = self.path.deferred.lock().clone();
        let points: BTreeSet<_> = deferred.values().copied().collect();
        let permitted = points.into_iter();
        let permitted = permitted.take_while(|point| self.node.snapshots_permit_deletion(*point));
        let last = permitted.last();
        let released = deferred.into_iter().filter(|(_, at)| Some(*at) <= last);
        released.map(|(name, _)| name).collect()
    }

    /// Whether a snapshot may refer to this file, which is garbage. It is then checked again later.
    fn is_deferred(&self, name: FragmentName) -> bool {
        let known = self.path.deferred.lock().get(&name).copied();
        let point = known.unwrap_or_else(|| self.node.snapshot_point());
        let is_deferred = !self.node.snapshots_permit_deletion(point);
        if is_deferred {
            self.path.deferred.lock().insert(name, point);
        }
        is_deferred
    }

    /// Deletes a file, or only the bytes after `keep`. Returns `false` if that has to wait.
    async fn discard(&self, name: FragmentName, keep: Option<u64>) -> Result<bool, KvError> {
        let health = self.path.drive.health();
        // The drive is compared again once it is writable. One that is merely full needs the space now.
        let is_failing = health.read_only.is_some() && health.free > 0;
        if is_failing {
            return Ok(false);
        }
        if keep.is_none() {
            // No snapshot refers to an unfinished file.
            self.path.drive.abandon(name).await.map_err(drive_failed)?;
            if self.is_deferred(name) {
                return Ok(false);
            }
        }
        self.node.sync_log().await?;
        let discarded = match keep {
            Some(len) => self.path.drive.trim(name, len).await,
            None => self.path.drive.remove(name).await,
        };
        discarded.map_err(drive_failed)?;
        self.node.recovered.forget((self.id, name));
        Ok(true)
    }

    async fn check(&self, name: FragmentName) -> Result<(), KvError> {
        let may_delete = self.may_delete(name.vshard).await;
        match self
            .query(name.vshard, |view| read::file_verdict(view, self.id, &name))
            .await?
        {
            FileVerdict::Garbage if may_delete => self.discard(name, None).await.map(drop),
            FileVerdict::Current { damaged: false } => self.check_current(name, may_delete).await,
            FileVerdict::Orphan => self.compare(name.vshard).await.map(drop),
            FileVerdict::Current { damaged: true }
            | FileVerdict::Pending
            | FileVerdict::Garbage => Ok(()),
        }
    }

    /// Every failed upload makes the files of its pack suspect, so those are not read without cause.
    async fn check_current(&self, name: FragmentName, may_delete: bool) -> Result<(), KvError> {
        let drive = &self.path.drive;
        let mut must_read = drive.take_failed_read(&name);
        let tail = self.query(name.vshard, |view| read::tail_verdict(view, self.id, &name));
        let Some((committed, verdict)) = tail.await? else {
            return self.verify(name).await.map(drop);
        };
        let len = match drive.file_len(name).await {
            Err(DriveError::Damaged(_)) => None,
            len => len.map_err(drive_failed)?,
        };
        match len {
            Some(len) if len > committed && verdict == FileVerdict::Garbage && may_delete => {
                self.discard(name, Some(committed)).await?;
            }
            Some(len) if len > committed && verdict == FileVerdict::Orphan => {
                self.compare(name.vshard).await?;
            }
            len => must_read |= len.is_none_or(|len| len < committed),
        }
        if must_read {
            // The damage has been logged and reported.
            _ = self.verify(name).await?;
        }
        Ok(())
    }

    /// Reads a whole file, and returns its length. If it is damaged, tells its group, and returns a
    /// description.
    async fn verify(&self, name: FragmentName) -> Result<Result<u64, String>, KvError> {
        let pack = self.query(name.vshard, |view| read::pack(view, name.vshard, name.pack));
        let Some(pack) = pack.await? else {
            // The pack has been dropped in the meantime.
            return Ok(Ok(0));
        };
        let committed = pack.is_appended().then_some(pack.layout);
        let what = match self.path.drive.verify_file(name, committed).await {
            Ok(len) => return Ok(Ok(len)),
            Err(DriveError::Damaged(what)) => what,
            Err(error) => return Err(drive_failed(error)),
        };
        match self
            .query(name.vshard, |view| read::file_verdict(view, self.id, &name))
            .await?
        {
            FileVerdict::Current { damaged: false } => {}
            FileVerdict::Current { damaged: true } => return Ok(Err(what)),
            // The fragment has moved in the meantime.
            _ => return Ok(Ok(0)),
        }
        tracing::error!(%what, "a fragment is damaged and will be rebuilt");
        let damaged = SlotPlacement {
            slot: u32::from(name.slot),
            placement: Some(name.placement(self.id.0)),
            crc64: 0,
        };
        let group = self.node.group_of(name.vshard)?;
        change_packs(
            &group,
            name.vshard,
            Some(name.pack),
            Change::Damaged(damaged),
        )
        .await?;
        Ok(Err(what))
    }

    /// Deletes a shard's garbage, and reports its missing and truncated files.
    async fn compare(&self, vshard: VShard) -> Result<ShardFiles, KvError> {
        let listed = self.path.drive.list(vshard).await.map_err(drive_failed)?;
        let listed: BTreeMap<FragmentName, u64> = listed.into_iter().collect();
        let may_delete = self.may_delete(vshard).await;
        let judged = self.query(vshard, |view| {
            let expected: BTreeMap<_, _> =
                read::fragments_on(view, vshard, self.id).collect::<Result<_, _>>()?;
            let verdicts = listed.iter().map(|(name, len)| {
                let excess = match expected.get(name) {
                    None => Some((None, read::file_verdict(view, self.id, name)?)),
                    Some(committed) if committed < len => {
                        let tail = read::tail_verdict(view, self.id, name)?;
                        tail.map(|(committed, verdict)| (Some(committed), verdict))
                    }
                    Some(_) => None,
                };
                Ok(excess.map(|excess| (*name, excess)))
            });
            let verdicts: Vec<Result<_, minikv_storage::engine::EngineError>> = verdicts.collect();
            let verdicts = verdicts.into_iter().filter_map(Result::transpose);
            Ok((verdicts.collect::<Result<BTreeMap<_, _>, _>>()?, expected))
        });
        // For each file with bytes that no row refers to: the length to keep, and their verdict.
        let (mut verdicts, expected) = judged.await?;
        for (name, excess) in &mut verdicts {
            let is_replaced = |len: &u64| self.node.recovered.is_replaced((self.id, *name), *len);
            if *excess == (None, FileVerdict::Orphan) && listed.get(name).is_some_and(is_replaced) {
                excess.1 = FileVerdict::Garbage;
            }
        }
        let mut files = ShardFiles {
            bytes: listed.values().sum(),
            current: expected.keys().copied().collect(),
            damaged: BTreeMap::new(),
            kept_garbage: false,
        };
        let mut orphans = (0, 0);
        for (&name, &(keep, verdict)) in &verdicts {
            let len = listed.get(&name).map_or(0, |len| len - keep.unwrap_or(0));
            if verdict == FileVerdict::Garbage && !may_delete {
                files.kept_garbage = true;
            } else if verdict == FileVerdict::Garbage {
                if self.discard(name, keep).await? {
                    files.bytes -= len;
                }
            } else if verdict == FileVerdict::Orphan {
                orphans = (orphans.0 + 1, orphans.1 + len);
            }
        }
        self.path.orphans.lock().insert(vshard, orphans);
        let orphans = verdicts
            .iter()
            .filter(|(_, one)| one.1 == FileVerdict::Orphan);
        self.report_lost_entries(vshard, orphans.map(|(name, _)| *name).collect())
            .await?;
        for (name, len) in expected {
            if listed.get(&name) != Some(&len) && !verdicts.contains_key(&name) {
                // The file may be newer than the listing.
                let what = self.verify(name).await?.err();
                files.damaged.extend(what.map(|what| (name, what)));
            }
        }
        Ok(files)
    }

    /// Raises the group's incarnation if one of these orphans proves that it has lost entries.
    async fn report_lost_entries(
        &self,
        vshard: VShard,
        orphans: Vec<FragmentName>,
    ) -> Result<(), KvError> {
        if orphans.is_empty() || self.node.options.read_only.is_some() {
            return Ok(());
        }
        let lost = self.query(vshard, |view| {
            let incarnation = read::incarnation(view)?;
            for name in orphans
                .iter()
                .filter(|name| Some(name.incarnation) == incarnation)
            {
                if read::is_of_lost_entry(view, name)? {
                    return Ok(incarnation);
                }
            }
            Ok(None)
        });
        let Some(incarnation) = lost.await? else {
            return Ok(());
        };
        let group = self.node.group_of(vshard)?;
        rollback::keep_newer_files(&group, incarnation.saturating_add(1)).await
    }

    /// Scrubs one shard, if it is due. Returns whether it was.
    async fn scrub_step(
        &self,
        local: &Arc<LocalDrives>,
        progress: &mut CheckProgress,
    ) -> Result<bool, JobError> {
        let is_own = |one: &&mut KnownDrive| one.drive == self.id.0;
        let map = self.node.drives().map();
        let number = map.drives.get(&self.id).map_or(0, |row| row.number);
        let pace = ScrubPace::new(self.node.scrub_every.max(INTERVAL), number);
        let scrub = match &mut progress.scrub {
            Some(scrub) if scrub.drive == self.id => scrub,
            other => {
                let mut known = local.known.lock().await;
                let saved = known.drives.iter_mut().find(is_own);
                other.insert(ScrubProgress {
                    drive: self.id,
                    next_shard: saved.map_or(0, |one| one.scrub_from),
                    saved_at: clock::now(),
                    not_before: clock::now() + pace.start_delay(),
                    due_in: Duration::ZERO,
                })
            }
        };
        let (next, now) = (scrub.next_shard, clock::now());
        if next.is_multiple_of(SHARDS_PER_SLICE) {
            let scrubbed_ms = self.path.scrubbed_ms.load(Ordering::Relaxed);
            let scheduled = pace.due_in(next, scrubbed_ms, clock::wall_ms());
            scrub.due_in = scheduled.max(scrub.not_before.since(now));
            if scrub.due_in >= Duration::from_millis(1) {
                return Ok(false);
            }
        }
        // Missing files are left to the regular comparison.
        if let Ok(vshard) = u8::try_from(next).map(VShard)
            && !self
                .path
                .drive
                .list(vshard)
                .await
                .map_err(drive_failed)?
                .is_empty()
        {
            for name in self.compare(vshard).await?.current {
                minikv_base::planted!("fragments-not-scrubbed" => continue);
                // The damage has been logged and reported.
                _ = self.verify(name).await?;
            }
        }
        if next.is_multiple_of(SHARDS_PER_SLICE) {
            scrub.not_before = now + pace.min_interval();
            let every = self.node.limits.check_every;
            progress
                .compared_at
                .take_if(|at| pace.should_include(every, at.elapsed()));
            self.node
                .snapshots
                .scrub_slices
                .lock()
                .insert(self.id, clock::wall_ms());
        }
        let rests =
            (next + 1).is_multiple_of(SHARDS_PER_SLICE) && pace.min_interval() >= SAVE_INTERVAL;
        let is_over = next >= u32::from(u8::MAX);
        if is_over || rests || scrub.saved_at.elapsed() >= SAVE_INTERVAL {
            let mut known = local.known.lock().await;
            let saved = local.update_known(&mut known, |known| {
                for one in known.drives.iter_mut().filter(is_own) {
                    one.scrub_from = if is_over { 0 } else { next + 1 };
                    if is_over {
                        one.scrubbed_ms = clock::wall_ms();
                    }
                }
            });
            saved.await.map_err(JobError::persistent)?;
            scrub.saved_at = clock::now();
        }
        scrub.next_shard = if is_over { 0 } else { next + 1 };
        Ok(true)
    }
}
