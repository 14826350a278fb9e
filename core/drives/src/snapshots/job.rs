//! Takes, keeps and removes the snapshots of one drive.
//!
//! Each drive has its own job, so a slow or new one delays no other.
//!
//! Always true:
//! * an idle store's drives are not accessed, except to verify the copies once per scrub period,
//!   when the scrub has woken the drive;
//! * a drive gives up its last snapshot only if the operator has turned snapshots off or excluded keys
//!   that the rows contain, the store has replicas, or other drives have newer ones;
//! * a damaged data directory, or one whose key ring lacks a key that data may need, replaces no snapshot.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::env::disk::Open;
use minikv_base::env::task;
use minikv_base::ids::DriveId;
use minikv_base::jobs::JobError;
use minikv_base::types::SharedSecret;
use minikv_cluster::group::damaged_log;
use minikv_proto::snapshot::{Manifest, SmallFile};
use minikv_state::read;
use minikv_storage::drive::{Drive, working_space};

use super::capture::{self, Capture, KEY_RING, LargeFile};
use super::copies::{Copies, SnapshotError, missing_bytes};
use super::format::SnapshotPoint;
use super::rules::{self, DriveSnapshots, SnapshotSummary};
use crate::node::DriveNode;

/// A round does no I/O unless a snapshot is due.
const ROUND: Duration = Duration::from_secs(5);
/// While deletions wait, the next snapshot follows after this many times as long as the last one took.
const REST_PER_SNAPSHOT: u32 = 10;
const MIN_REST: Duration = Duration::from_secs(1);
const CAPTURE_ATTEMPTS: usize = 50;
const CAPTURE_PAUSE: Duration = Duration::from_millis(20);
const RETRY_AFTER: Duration = Duration::from_secs(30);
const MAX_WAIT_FOR_PACKING: Duration = Duration::from_secs(30);

struct SnapshotJob {
    node: Arc<DriveNode>,
    drive: Arc<Drive>,
    id: DriveId,
    copies: Copies,
    /// When the last attempt began, and when another one may begin at the earliest.
    last: Option<(Instant, Instant)>,
    /// Since when a snapshot that is due has waited for packing.
    waiting_since: Option<Instant>,
    failure: Option<SnapshotError>,
}

/// Runs until its task is aborted.
pub(crate) async fn run(node: Arc<DriveNode>, drive: Arc<Drive>) {
    let jobs = &node.router.jobs;
    let report = jobs.register_for("snapshot", drive.path().display());
    let mut job: Option<SnapshotJob> = None;
    loop {
        let woken = node.snapshots.wake.notified();
        let id = drive.online_id();
        let id = id.filter(|id| node.drives().local(*id).is_some());
        // Its files may have changed while it was offline.
        if let Some(old) = job.take_if(|job| Some(job.id) != id) {
            node.snapshots.drives.lock().remove(&old.id);
        }
        let stepped = async {
            match (&mut job, id) {
                (Some(job), _) => job.step().await,
                (None, Some(id)) => {
                    job = Some(SnapshotJob::load(node.clone(), drive.clone(), id).await?);
                    Ok(Duration::ZERO)
                }
                (None, None) => Ok(MIN_REST),
            }
        };
        let stepped = stepped.await.map_err(|error| error.to_string());
        let failure = job.as_ref().and_then(|job| job.failure.as_ref());
        let rest = stepped.clone().ok();
        let outcome = failure.map_or(stepped, |error| Err(error.to_string()));
        report.report(outcome.map_err(JobError::persistent));
        _ = clock::timeout(rest.unwrap_or(ROUND), woken).await;
    }
}

fn summary(manifest: &Manifest) -> SnapshotSummary {
    SnapshotSummary {
        point: SnapshotPoint::of_manifest(manifest),
        time_ms: manifest.time_ms,
        has_keys: manifest.keys,
        has_key_ring: manifest.small.iter().any(|file| file.path == KEY_RING),
    }
}

impl SnapshotJob {
    async fn load(
        node: Arc<DriveNode>,
        drive: Arc<Drive>,
        id: DriveId,
    ) -> Result<SnapshotJob, SnapshotError> {
        let loaded = Copies::load(&node, drive.clone()).await;
        let copies = loaded.inspect_err(|error| {
            let failed = DriveSnapshots {
                failure: Some(format!("{}: {error}", drive.path().display())),
                is_excused: true,
                ..DriveSnapshots::default()
            };
            node.snapshots.drives.lock().insert(id, failed);
        })?;
        let job = SnapshotJob {
            node,
            drive,
            id,
            copies,
            last: None,
            waiting_since: None,
            failure: None,
        };
        job.share(None);
        // No drive takes its first snapshot until those of all drives are read.
        job.node.snapshots.wake.notify_waiters();
        Ok(job)
    }

    fn retained(&self) -> Vec<SnapshotSummary> {
        self.copies.manifests.iter().map(summary).collect()
    }

    /// Tells the other jobs, and the deletions, what this drive has.
    fn share(&self, running: Option<SnapshotPoint>) {
        let (path, health) = (self.drive.path().display(), self.drive.health());
        let is_short = health.free < 2 * working_space(health.free, health.fragment_bytes);
        // A data directory that fails is about to need its last snapshot.
        let excuses =
            |error: &SnapshotError| is_short || !matches!(error, SnapshotError::DataDir(_));
        let state = DriveSnapshots {
            retained: self.retained(),
            bytes: self.copies.bytes(),
            running,
            failure: self
                .failure
                .as_ref()
                .map(|error| format!("{path}: {error}")),
            is_excused: self.failure.as_ref().is_some_and(excuses),
        };
        self.node.snapshots.drives.lock().insert(self.id, state);
    }

    /// Returns the time until the next step.
    async fn step(&mut self) -> Result<Duration, SnapshotError> {
        let (node, newest) = (self.node.clone(), self.copies.manifests.last().map(summary));
        let waiting_since = self.waiting_since.take();
        if node.snapshots.interval().is_zero() || !node.has_one_data_dir() {
            return self.remove_all().await.map(|()| ROUND);
        }
        if !node.can_take_snapshots() {
            // Another node is joining.
            return Ok(ROUND);
        }
        if node.rows_have_keys() && !self.wants_keys() {
            return self.remove_all().await.map(|()| ROUND);
        }
        let (is_holder, is_replaced) = self.role(newest.map(|newest| newest.point));
        if !is_holder && is_replaced {
            return self.remove_all().await.map(|()| ROUND);
        }
        if !is_holder && newest.is_none() {
            self.share(None);
            return Ok(ROUND);
        }
        let due_in = self.due_in(newest);
        if due_in != Some(Duration::ZERO) {
            self.share(None);
            self.remove_obsolete().await?;
            return Ok(due_in.map_or(ROUND, |due_in| due_in.min(ROUND)));
        }
        let began = clock::now();
        if self.waits_for_packing(waiting_since) {
            self.waiting_since = waiting_since.or(Some(began));
            node.snapshots.needs_packing.store(true, Ordering::Relaxed);
            return Ok(MIN_REST);
        }
        self.failure = self.take().await.err();
        let rest = match self.failure {
            None => (began.elapsed() * REST_PER_SNAPSHOT).clamp(MIN_REST, RETRY_AFTER),
            Some(_) => RETRY_AFTER,
        };
        self.last = Some((began, clock::now() + rest));
        self.share(None);
        // Loose data counts twice: once in the snapshot, and once for its packs.
        if matches!(self.failure, Some(SnapshotError::NoSpace(missing)) if missing <= 2 * self.loose_bytes())
        {
            node.snapshots.needs_packing.store(true, Ordering::Relaxed);
        }
        if let Some(SnapshotError::NoSpace(_) | SnapshotError::Drive(_)) = self.failure {
            if !self.copies.is_damaged {
                // The next attempt may fit without the older snapshot.
                let older = self.copies.manifests.len().saturating_sub(1);
                self.copies.manifests.drain(..older);
            }
            self.copies.abandon_new_copies();
            self.remove_unused().await?;
        }
        Ok(MIN_REST)
    }

    /// Never while packing lacks space, which may have to come from the deletions that wait.
    fn waits_for_packing(&self, since: Option<Instant>) -> bool {
        let node = &self.node;
        let limit = MAX_WAIT_FOR_PACKING.min(node.snapshots.interval() / 10);
        let waited = since.map_or(Duration::ZERO, |since| since.elapsed());
        let backlog = node.log_backlog(self.loose_bytes());
        let can_pack = || {
            let topology = node.topology_of(&node.drives().map(), &node.latest_reports());
            let len = node.reclaim.lock().longest_run();
            node.space_of(topology).can_pack(len, true)
        };
        waited + MIN_REST <= limit
            && rules::is_worth_waiting(backlog, self.drive.health().capacity, since.is_some())
            && can_pack()
    }

    /// Without a decision, the newest snapshot's stands. The settings may be unreadable.
    fn wants_keys(&self) -> bool {
        let newest = self.copies.manifests.last();
        let decided = self.node.snapshots_have_keys();
        decided.unwrap_or(newest.is_some_and(|newest| newest.keys))
    }

    /// Whether this drive should hold snapshots, and whether others have replaced its own.
    fn role(&self, own: Option<SnapshotPoint>) -> (bool, bool) {
        let node = &self.node;
        let topology = node.topology_of(&node.drives().map(), &node.latest_reports());
        let online = node.drives().local_ids();
        let mut beside_data_dir = online.clone();
        beside_data_dir.retain(|id| {
            let drive = node.drives().local(*id);
            drive.is_some_and(|drive| node.is_beside_data_dir(&drive))
        });
        let mut drives = node.snapshots.drives.lock();
        // A drive whose snapshots are not read yet may be a holder.
        let is_known = online.iter().all(|drive| drives.contains_key(drive));
        let holders = rules::holders(&topology, &beside_data_dir, &drives);
        let is_holder = is_known && holders.contains(&self.id);
        if let Some(shared) = drives
            .get_mut(&self.id)
            .filter(|_| is_holder && own.is_none())
        {
            // The choice must not change once a job has acted on it.
            shared.running = Some(SnapshotPoint::MAX);
        }
        let own = own.unwrap_or_default();
        (
            is_holder,
            is_known && rules::is_replaced(own, &holders, &drives),
        )
    }

    /// The time before which a copy must have been verified.
    fn verified_after_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.node.scrub_every.as_millis() as u64)
    }

    /// `None` if the newest snapshot will do.
    fn due_in(&self, newest: Option<SnapshotSummary>) -> Option<Duration> {
        let (node, now) = (&self.node, clock::now());
        // The rest of the interval is for writing it.
        let regular = self
            .last
            .map(|(began, _)| began + node.snapshots.interval() * 4 / 5);
        let earliest = self.last.map(|(_, earliest)| earliest);
        let due = match newest {
            Some(newest) if !self.is_urgent(newest) => {
                let slice_ms = node.snapshots.scrub_slices.lock().get(&self.id).copied();
                // A scrub that is stuck delays this by at most two of its 32 slices.
                let now_ms = clock::wall_ms();
                let overdue_ms = now_ms.saturating_sub((node.scrub_every / 16).as_millis() as u64);
                let due_ms =
                    self.verified_after_ms(slice_ms.unwrap_or(0).clamp(overdue_ms, now_ms));
                let is_worth_it = newest.point < node.snapshot_point()
                    || self
                        .copies
                        .reusable
                        .values()
                        .any(|copy| copy.verified_ms < due_ms);
                is_worth_it.then_some(regular)?
            }
            _ if self.failure.is_some() => earliest,
            _ => earliest.min(regular),
        };
        Some(due.map_or(Duration::ZERO, |due| due.since(now)))
    }

    fn is_urgent(&self, newest: SnapshotSummary) -> bool {
        let node = &self.node;
        let stored = self.copies.reusable.values().map(|copy| copy.stored);
        self.failure.is_some()
            || self.copies.is_damaged
            || newest.point < *node.snapshots.wanted.lock()
            || newest.has_keys != self.wants_keys()
            // Packing has emptied the log.
            || stored.sum::<u64>() / 2 > node.data_dir_bytes()
    }

    async fn take(&mut self) -> Result<(), SnapshotError> {
        self.copies.has_files = true;
        self.copies
            .check(self.verified_after_ms(clock::wall_ms()))
            .await?;
        let (mut manifest, capture) = loop {
            self.copies.remove_unused().await?;
            if self.node.snapshots.interval().is_zero() {
                return Ok(());
            }
            let (manifest, mut capture) = self.capture().await?;
            if !capture.is_complete {
                self.share(Some(SnapshotPoint::MAX));
            }
            if self.copy(&mut capture).await? && capture.is_complete {
                break (manifest, capture);
            }
        };
        manifest.small = capture.small;
        manifest.copied = self.copies.reusable.values().cloned().collect();
        self.copies.publish(manifest).await?;
        self.drop_obsolete();
        Ok(self.copies.remove_unused().await?)
    }

    /// Returns the manifest without its files.
    async fn capture(&self) -> io::Result<(Manifest, Capture)> {
        let mut error = io::Error::other("its files change too quickly");
        for _ in 0..CAPTURE_ATTEMPTS {
            match self.try_capture().await {
                Ok(Some(captured)) => return Ok(captured),
                Ok(None) => {}
                // A checkpoint or a merge may have replaced the file.
                Err(cause) if cause.kind() == io::ErrorKind::NotFound => error = cause,
                Err(cause) => return Err(cause),
            }
            clock::sleep(CAPTURE_PAUSE).await;
        }
        Err(error)
    }

    async fn try_capture(&self) -> io::Result<Option<(Manifest, Capture)>> {
        let node = self.node.clone();
        for group in node.router.groups.all() {
            if group.has_unreadable_rows() || damaged_log::reason_not_to_vote(&group).is_some() {
                return Err(io::Error::other(format!("{} is damaged", group.id)));
            }
        }
        let point = node.snapshot_point();
        self.share(Some(point));
        let manifest = Manifest {
            incarnations: point.incarnations,
            entries: point.entries,
            highest_incarnation: node.incarnations().max().unwrap_or(0),
            time_ms: clock::wall_ms(),
            keys: self.wants_keys(),
            ..Manifest::default()
        };
        // Before the key ring is read, because a new key is written to the file first.
        let needed_keys = self.needed_keys()?;
        node.sync_log().await.map_err(io::Error::other)?;
        let (keys, copies) = (manifest.keys, self.copies.reusable.clone());
        let captured = task::blocking(move || {
            let key_ring = node.disk.open(&node.data_dir.join(KEY_RING), Open::Read);
            let has_key_ring = &node.snapshots.has_key_ring;
            has_key_ring.store(key_ring.is_ok(), Ordering::Relaxed);
            let is_copied =
                |file: &LargeFile| missing_bytes(copies.get(&file.path), file).is_none();
            capture::capture(&node, keys, &is_copied)
        });
        let Some(capture) = captured.await? else {
            return Ok(None);
        };
        let had_key_ring = self
            .copies
            .manifests
            .last()
            .is_some_and(|one| summary(one).has_key_ring);
        if keys && had_key_ring && !capture.small.iter().any(|file| file.path == KEY_RING) {
            let what = "keyring.toml is missing. Put it back or, if it is kept elsewhere now, run `minikv drive snapshot set --keys no`";
            return Err(io::Error::other(what));
        }
        if let Some(ids) = self.key_ids(&capture.small)
            && let Some(id) = needed_keys.difference(&ids).next()
        {
            return Err(io::Error::other(format!(
                "keyring.toml lacks the master key {id}, which this store has had. Put the newest key ring back"
            )));
        }
        Ok(Some((manifest, capture)))
    }

    /// `None` unless the store's key ring is among these files.
    fn key_ids(&self, files: &[SmallFile]) -> Option<BTreeSet<String>> {
        let ring = files.iter().find(|file| file.path == KEY_RING)?;
        Some(self.node.options.key_ids?(&ring.content))
    }

    /// The master keys that data may need. Until group 0 lists them, those of the newest snapshot.
    fn needed_keys(&self) -> io::Result<BTreeSet<String>> {
        let directory = self.node.router.directory().map_err(io::Error::other)?;
        let (table, name) = (SharedSecret::TABLE, SharedSecret::KEY_IDS.as_bytes());
        let row = read::opaque(&*directory.replica.view(), table, name);
        let Some(row) = row.map_err(io::Error::other)? else {
            let newest = self.copies.manifests.last();
            let ids = newest.and_then(|newest| self.key_ids(&newest.small));
            return Ok(ids.unwrap_or_default());
        };
        let text = String::from_utf8_lossy(&row.value);
        Ok(text.lines().map(str::to_owned).collect())
    }

    /// Copies the files that `capture` has opened, and forgets those that no longer exist. Returns
    /// `false` if it stopped because the data directory needs the space of deleted ones.
    async fn copy(&mut self, capture: &mut Capture) -> Result<bool, SnapshotError> {
        let mut reusable = std::mem::take(&mut self.copies.reusable);
        let still_used = capture
            .large
            .iter()
            .map(|file| reusable.remove_entry(&file.path));
        self.copies.reusable = still_used.flatten().collect();

        let copies = &self.copies.reusable;
        let missing = |file: &LargeFile| missing_bytes(copies.get(&file.path), file);
        let needed: u64 = capture.large.iter().filter_map(missing).sum();
        let (health, kept) = (self.drive.health(), self.space_for_packing());
        if health.free < needed + kept {
            return Err(SnapshotError::NoSpace(needed + kept - health.free));
        }
        for file in &capture.large {
            let Some(sources) = capture.opened.remove(&file.path) else {
                continue;
            };
            self.copies.update(file, &sources, kept).await?;
            let mut open = capture.opened.values().flatten();
            if !self.node.log.room().above_soft_mark() && open.any(|file| file.is_deleted()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Packing stops at the working space, so half of that is reserved for snapshots. They must also
    /// leave the space for packing the loose data that they copy.
    fn space_for_packing(&self) -> u64 {
        let (node, health) = (&self.node, self.drive.health());
        let share = 2 * self.loose_bytes() / node.drives().local_ids().len().max(1) as u64;
        working_space(health.free, health.fragment_bytes) / 2 + share
    }

    fn loose_bytes(&self) -> u64 {
        let data_dirs = self.node.data_dirs.lock();
        data_dirs
            .get(&self.node.id)
            .map_or(0, |dir| dir.loose_bytes)
    }

    /// Returns whether any was obsolete.
    fn drop_obsolete(&mut self) -> bool {
        let wanted = *self.node.snapshots.wanted.lock();
        let obsolete = rules::obsolete(&self.retained(), wanted);
        self.copies.manifests.drain(..obsolete);
        obsolete > 0
    }

    async fn remove_obsolete(&mut self) -> Result<(), SnapshotError> {
        if self.drop_obsolete() {
            self.remove_unused().await?;
        }
        Ok(())
    }

    async fn remove_all(&mut self) -> Result<(), SnapshotError> {
        self.failure = None;
        self.copies.manifests.clear();
        self.copies.reusable.clear();
        if self.copies.has_files {
            self.remove_unused().await?;
            self.copies.has_files = false;
        }
        self.share(None);
        Ok(())
    }

    async fn remove_unused(&mut self) -> Result<(), SnapshotError> {
        let removed = self.copies.remove_unused().await;
        self.share(None);
        Ok(removed?)
    }
}
