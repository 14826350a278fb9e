//! Decides when a group's rows are checkpointed and how much of the log is then purged.
//!
//! Checkpoints bound three things: memory (the memtables of all groups), replay after a crash
//! (entries since the last checkpoint, and blob bytes since the last checkpoint of the location
//! index), and disk space (an idle group must not pin old segments forever).
//!
//! Always true:
//! * while openraft is running, checkpoints are taken only through its snapshot trigger. Otherwise
//!   openraft's idea of the current checkpoint would be wrong;
//! * the log is purged only up to the newest durable checkpoint. Some older entries are kept for
//!   lagging replicas, unless space is low;
//! * commands wait when the memtables reach twice their budget, so that memory stays bounded on a
//!   slow disk.
//!
//! Elsewhere: how a checkpoint is written (`replica::checkpoints`, `engine`).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use minikv_base::env::task::race;
use minikv_base::env::{clock, memory};
use minikv_base::jobs::{Job, JobError, Jobs};
use minikv_base::types::KvError;
use minikv_storage::engine::budget::OverlayBudget;
use tokio::sync::Notify;

use super::Group;
use super::laggards::Laggards;
use super::leader_rounds::LeaderRounds;
use super::list::ListingTurns;
use super::registry::Registry;
use crate::raft::RaftError;
use crate::raft::handle::RaftHandle;
use crate::replica::CheckpointLimits;
use crate::replica::peers::UnresponsivePeers;
use crate::store::LocalStore;

/// An idle group is checkpointed when other groups have written this many times `log_bytes` since
/// its last checkpoint. Otherwise its few entries would pin old segments.
const MAX_PINNED_FACTOR: u64 = 4;
/// The location index is checkpointed when this many times `log_bytes` has been written to the blob
/// stream since its last checkpoint. Each costs nine fsyncs, and startup reads the later records.
const BLOB_BYTES_FACTOR: u64 = 8;
/// Delay after a failed checkpoint of the location index.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// How often a delayed purge checks whether the other replicas have caught up.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(5);
/// Delay after a round that left the memtables over budget, since writes to the disk may be
/// failing.
const STILL_OVER_DELAY: Duration = Duration::from_millis(100);
/// How many times a purge is attempted. Retries are needed because openraft learns of a checkpoint
/// only shortly after it is durable.
const PURGE_ATTEMPTS: usize = 100;
const PURGE_INTERVAL: Duration = Duration::from_millis(2);
/// How long a leader that is low on space delays a purge so that other replicas can catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// Backpressure on the writes of all groups of a node: commands wait while too many rows await a
/// checkpoint, and uploads sometimes wait for other nodes.
pub struct Backpressure {
    budget: Arc<OverlayBudget>,
    pub laggards: Laggards,
    pub(crate) listings: ListingTurns,
    pub(super) rounds: LeaderRounds,
    /// The nodes whose last fetch failed, in any group.
    pub(crate) unresponsive: UnresponsivePeers,
    pauses: AtomicUsize,
    resumed: Notify,
}

/// A guard that makes new commands on this node wait until it is dropped.
pub struct Pause(Arc<Backpressure>);

impl Drop for Pause {
    fn drop(&mut self) {
        self.0.pauses.fetch_sub(1, Ordering::Relaxed);
        self.0.resumed.notify_waiters();
    }
}

impl Backpressure {
    pub fn new(budget: Arc<OverlayBudget>) -> Backpressure {
        Backpressure {
            budget,
            laggards: Laggards::default(),
            listings: ListingTurns::default(),
            rounds: LeaderRounds::default(),
            unresponsive: UnresponsivePeers::default(),
            pauses: AtomicUsize::new(0),
            resumed: Notify::new(),
        }
    }

    pub fn pause(self: &Arc<Self>) -> Pause {
        self.pauses.fetch_add(1, Ordering::Relaxed);
        Pause(self.clone())
    }

    fn must_wait(&self) -> bool {
        self.budget.used() > 2 * self.budget.limit() || self.pauses.load(Ordering::Relaxed) > 0
    }

    pub async fn wait(&self) {
        while self.must_wait() {
            // Boxed, because every write contains this future and few of them wait.
            let freed = Box::pin(self.budget.next_release());
            let resumed = Box::pin(self.resumed.notified());
            if self.must_wait() {
                race(freed, resumed).await;
            }
        }
    }
}

/// Takes checkpoints when they are due, for all groups of a node.
pub struct Checkpoints {
    pub registry: Arc<Registry>,
    pub store: Arc<LocalStore>,
    pub budget: Arc<OverlayBudget>,
    pub limits: CheckpointLimits,
    /// Notified by a replica that has grown past the limits.
    pub grown: Arc<Notify>,
}

impl Checkpoints {
    /// Runs until dropped.
    pub async fn run(&self, jobs: Jobs) {
        let of_groups = self.bound_log_and_memory(jobs.register("checkpoint"));
        let of_places = self.bound_blob_scan(jobs.register_for("checkpoint", "location index"));
        futures::future::join(of_groups, of_places).await;
    }

    /// Checkpoints the location index as the blob stream grows. Large objects add few entries and
    /// rows, so they would reach none of the other limits.
    async fn bound_blob_scan(&self, job: Job) {
        let limit = self.limits.log_bytes.saturating_mul(BLOB_BYTES_FACTOR);
        loop {
            self.store.locations.wait_for_blob_bytes(limit).await;
            if job.report(self.make_for_places().await).is_none() {
                clock::sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn bound_log_and_memory(&self, job: Job) {
        loop {
            let (grown, over) = (self.grown.notified(), self.budget.wait_until_over());
            race(grown, over).await;
            job.report(self.round().await);
        }
    }

    /// Continues after an error, and returns the first one.
    async fn round(&self) -> Result<(), JobError> {
        let mut result = Ok(());
        let due = self.registry.all().filter(|group| self.is_due(group));
        for group in due {
            result = result.and(self.make(&group).await);
        }
        if !self.budget.is_over() {
            return result;
        }
        let largest = self
            .registry
            .all()
            .max_by_key(|group| group.replica.engine.overlay_bytes());
        let locations = self.store.overlay_bytes();
        let made = match largest {
            Some(group) if group.replica.engine.overlay_bytes() > locations => {
                self.make(&group).await
            }
            _ => self.make_for_places().await,
        };
        if self.budget.is_over() {
            // Small memtables fill up sooner.
            let percent = if made.is_ok() {
                memory::scaled(100)
            } else {
                100
            };
            clock::sleep(STILL_OVER_DELAY * percent as u32 / 100).await;
        }
        result.and(made)
    }

    fn is_due(&self, group: &Group) -> bool {
        let replica = &group.replica;
        replica.growth.is_past(self.limits)
            || (replica.is_ahead_of_checkpoint()
                && self.store.meta_written() - replica.growth.meta_written_before()
                    > MAX_PINNED_FACTOR * self.limits.log_bytes)
    }

    /// Checkpoints a group. Every failure is logged, because an idle node might not try again for a
    /// long time.
    async fn make(&self, group: &Group) -> Result<(), JobError> {
        make(group).await.map_err(|error| {
            tracing::warn!(group = %group.id, %error, "checkpoint failed");
            JobError::transient(format!("{}: {error}", group.id))
        })
    }

    async fn make_for_places(&self) -> Result<(), JobError> {
        self.store.checkpoint_places().await.map_err(|error| {
            tracing::warn!(%error, "checkpoint of the location index failed");
            JobError::transient(error)
        })
    }
}

fn unavailable(error: RaftError) -> KvError {
    KvError::Unavailable(error.to_string())
}

/// Whether `make` helps to shorten the log. It rarely does while the log is retained for other replicas.
pub fn shortens_log(group: &Group) -> bool {
    let purged = group.log.log_state(group.id).purged.map(|at| at.index);
    group.raft().is_none_or(|raft| raft.status().others == 0)
        || group.log.room().is_low()
        || group
            .replica
            .is_purge_step(group.log.appended_bytes(group.id))
        || keep_for_others(group) > purged
}

/// Checkpoints a group and purges its log.
pub async fn make(group: &Group) -> Result<(), KvError> {
    let replica = &group.replica;
    let appended = group.log.appended_bytes(group.id);
    let Some(raft) = group.raft() else {
        // Damage made the group read-only. Its rows may be written, but its log is left unchanged
        // for `minikv recover`.
        let written = replica.begin_checkpoint().await;
        replica.checkpoint_ended(written.clone());
        return written
            .map(drop)
            .map_err(minikv_storage::engine::unreadable);
    };
    if replica.is_ahead_of_checkpoint() {
        let from = replica.applied();
        let (begun, ended) = replica.checkpoints();
        loop {
            // Repeat the trigger, because openraft ignores it until it has learned that the
            // previous checkpoint ended.
            if replica.checkpoints().0 == begun {
                raft.checkpoint().await.map_err(unavailable)?;
            }
            if replica.checkpoint_after(ended).await? {
                break;
            }
        }
        if let Some(why) = replica.checkpoint_error() {
            return Err(KvError::Unavailable(why));
        }
        if replica.checkpoint_index() < from {
            // That checkpoint started before this call and lacks the newest entries. The next one
            // includes them.
            return Box::pin(make(group)).await;
        }
        replica.remember_checkpoint(appended);
    }
    let upto = match raft.status().others {
        0 => Some(replica.checkpoint_index()),
        // Space is low, so also purge the log that is kept for lagging replicas: it may be all that
        // compaction can reclaim.
        _ if group.log.room().is_low() && !is_kept_for_snapshot(group) => {
            let upto = replica.checkpoint_index();
            wait_for_members(group, &raft, upto).await;
            Some(upto)
        }
        _ => keep_for_others(group).map(|upto| {
            match group.replica.outgoing_snapshots.keeps_log_from() {
                Some(kept) if group.log.room().above_soft_mark() => upto.min(kept),
                _ => upto,
            }
        }),
    };
    match upto {
        Some(upto) if upto > 0 => purge(group, &raft, upto).await,
        _ => Ok(()),
    }
}

/// Whether the log must be kept for a replica that is receiving a snapshot and will need the
/// entries that follow it. False if the disk no longer has space for them.
fn is_kept_for_snapshot(group: &Group) -> bool {
    let kept = group.replica.outgoing_snapshots.keeps_log_from();
    kept.is_some() && group.log.room().above_soft_mark()
}

/// Waits briefly for the other replicas to receive the entries up to `index`. After the purge they
/// would need a snapshot.
async fn wait_for_members(group: &Group, raft: &RaftHandle, index: u64) {
    let purged = group.log.log_state(group.id).purged;
    if purged.map_or(0, |at| at.index) >= index {
        return;
    }
    let began = clock::now();
    while raft.has_member_behind(index) && began.elapsed() < CATCH_UP_TIMEOUT {
        clock::sleep(CATCH_UP_INTERVAL).await;
    }
}

/// Purges the log up to the damaged entry `index`. A checkpoint covers it, and lagging replicas get
/// a snapshot.
pub async fn purge_damaged(group: &Group, index: u64) -> Result<(), KvError> {
    let applied = group.replica.mark().at.map(|at| at.index);
    if applied < Some(index) {
        let applied = applied.map_or_else(|| "none".to_owned(), |last| last.to_string());
        let why = format!("entry {index} is not applied yet (last applied: {applied})");
        return Err(KvError::Unavailable(why));
    }
    make(group).await?;
    match group.raft() {
        Some(raft) if group.replica.checkpoint_index() >= index => purge(group, &raft, index).await,
        _ => Err(KvError::Unavailable("the group is not running".to_owned())),
    }
}

/// Like `purge_damaged`, for a group that is not running on this node.
pub(crate) async fn purge_damaged_while_stopped(group: &Group, index: u64) -> Result<(), KvError> {
    let replica = &group.replica;
    if replica.mark().at.is_none() {
        return Err(KvError::Unavailable(
            "no entry has been applied yet".to_owned(),
        ));
    }
    let written = replica.begin_checkpoint().await;
    replica.checkpoint_ended(written.clone());
    written.map_err(minikv_storage::engine::unreadable)?;
    let upto = group.log.entry_id(group.id, index);
    let Some(upto) = upto.filter(|_| replica.checkpoint_index() >= index) else {
        let why = format!("the checkpoint does not cover entry {index}");
        return Err(KvError::Unavailable(why));
    };
    // No need to wait: if the entries reappear after a crash, they are purged again.
    let purged = group.log.purge(group.id, upto, Box::new(drop));
    purged.map_err(|error| KvError::Unavailable(error.to_string()))
}

/// Purges the log and waits for completion, because the caller may need the space. openraft purges
/// no further than the newest checkpoint that it knows of, so this also waits for openraft to learn
/// of the checkpoint.
async fn purge(group: &Group, raft: &RaftHandle, upto: u64) -> Result<(), KvError> {
    for _ in 0..PURGE_ATTEMPTS {
        let purged = group.log.log_state(group.id).purged;
        if purged.is_some_and(|at| at.index >= upto) {
            return Ok(());
        }
        if raft.status().snapshot >= upto {
            raft.purge(upto).await.map_err(unavailable)?;
        }
        clock::sleep(PURGE_INTERVAL).await;
    }
    Ok(())
}

/// How far the log may be purged while other replicas may be lagging: to the newest checkpoint that
/// has `keep_bytes` of log after it.
fn keep_for_others(group: &Group) -> Option<u64> {
    let appended = group.log.appended_bytes(group.id);
    let before = appended.checked_sub(group.replica.limits().keep_bytes)?;
    group.replica.checkpoint_before(before)
}
