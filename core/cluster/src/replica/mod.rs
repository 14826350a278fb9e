//! This node's copy of one group's state: committed entries go in, rows come out.
//!
//! ```text
//!   committed entries (raft) ──> apply ──────────────> rows (engine) ──> readers
//!   a leader's checkpoint ─────> snapshot_receiver ──────^   │
//!                                                            └──> checkpoints ──> snapshot_sender ──> another member
//! ```
//! Always true:
//! * the applied mark and the changes of its entries become visible together;
//! * a payload's location is recorded before a row that references it is visible;
//! * a location is removed a few seconds after the last row that references it is deleted, because
//!   a reader may have just read that row. It is always removed before a checkpoint that lacks the
//!   row. Otherwise the log scan after a crash would record the location again, and its segment
//!   would never be freed.
//!
//! Belongs here: everything that concerns only this node's replica, and the trait through which it
//! reaches the others (`peers`).
//!
//! Elsewhere: what an entry does (`state`); the order of entries (`raft::state_machine`); when a
//! checkpoint is due (`group::checkpoint`); tracking and fetching missing chunks and payloads
//! (`store::repair_queue`, `repair`).

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{GroupId, NodeId, PayloadId};
use minikv_base::types::{AccountId, Usage};
use minikv_proto::row;
use minikv_state::apply::Dropped;
use minikv_storage::engine::{Engine, EngineError, View};
use minikv_storage::log::{LogId, LogItem};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use tokio::sync::Notify;

use self::checkpoints::{CheckpointState, Growth};
use self::history::CommittedHistory;
use self::snapshot_receiver::{ReceivedSnapshot, SnapshotDir};
use self::snapshot_sender::{OutgoingSnapshot, OutgoingSnapshots};
use crate::store::LocalStore;
use crate::store::repair_queue::RepairQueue;
use crate::store::search::Searches;
use crate::store::stage_watch::StageWatches;

mod apply;
mod changed_keys;
mod checkpoints;
#[cfg(any(debug_assertions, feature = "count-rows"))]
mod counted_view;
pub mod history;
mod indexes;
mod payload_set;
mod peer_error;
pub mod peers;
mod pending;
mod recent_keys;
pub mod snapshot_receiver;
pub(crate) mod snapshot_sender;

pub(crate) use self::apply::{CommittedEntry, EntryError, Round};
pub use self::checkpoints::CheckpointLimits;
pub(crate) use self::pending::PendingRows;
pub use self::snapshot_sender::SnapshotError;

/// A payload's location is kept for this long after its last row is gone, because a reader looks up
/// the row first and then the data.
const FORGET_AFTER: Duration = Duration::from_secs(2);

/// The last entry whose changes are in the rows. It is stored with them.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AppliedMark {
    pub at: Option<LogId>,
    /// The newest membership up to that entry, encoded by `raft::types`. Empty if none exists.
    pub membership: Bytes,
}

impl AppliedMark {
    pub fn decode(row: Option<&Bytes>) -> io::Result<AppliedMark> {
        let Some(row) = row else {
            return Ok(AppliedMark::default());
        };
        let row = row::Applied::decode(row.clone())
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        Ok(AppliedMark {
            at: Some(LogId {
                term: row.term,
                node: row.node,
                index: row.index,
            }),
            membership: row.membership,
        })
    }

    pub fn encode(&self) -> Option<Bytes> {
        let at = self.at?;
        let row = row::Applied {
            term: at.term,
            node: at.node,
            index: at.index,
            membership: self.membership.clone(),
            // Kept by the engine.
            digest: Bytes::new(),
        };
        Some(row.encode_to_vec().into())
    }
}

/// See the file header.
pub struct Replica {
    pub id: GroupId,
    pub node: NodeId,
    pub engine: Arc<dyn Engine>,
    pub store: Arc<LocalStore>,
    pub growth: Growth,
    pub history: Arc<CommittedHistory>,
    /// Checkpoints that other members are fetching.
    pub outgoing_snapshots: OutgoingSnapshots,
    /// Where a leader's checkpoint is received.
    pub snapshot_dir: SnapshotDir,
    installs: AtomicU64,
    indexes: indexes::Indexes,
    /// The last result of `usage`, with the digest of the rows.
    usage: Mutex<Option<(u128, Usage)>>,
    mark: Mutex<AppliedMark>,
    /// The index of `mark`, readable without a lock.
    applied: AtomicU64,
    applied_entries: AtomicU64,
    /// Notified when `applied` moves.
    applied_more: Notify,
    /// Data that is no longer referenced, and since when. Oldest first.
    to_forget: Mutex<VecDeque<(Instant, Dropped)>>,
    /// Stages and payloads whose data is being written now.
    pub stage_watches: Arc<StageWatches>,
    /// Referenced chunks that this node may lack.
    pub repair_queue: RepairQueue,
    /// Tracks whether this replica has all data that its rows reference.
    pub searches: Searches,
    /// In group 0: accounts with a recent quota allocation. The groups may not have their shares
    /// yet.
    pub dealt: Mutex<BTreeSet<AccountId>>,
    /// In group 0: the rows that changed last.
    pub(crate) recent_keys: Mutex<recent_keys::RecentKeys>,
    /// Set by the first request of a standby.
    changed_keys: OnceLock<Mutex<changed_keys::ChangedKeys>>,
    /// Notified when a key's TTL starts.
    pub timer_set: Notify,
    /// Why this replica has stopped applying entries.
    stop_reason: Mutex<Option<EntryError>>,
    /// Whether `stop_reason` is set. Readable without a lock.
    is_stopped: AtomicBool,
    /// Number of the state machine that may apply entries: the newest one.
    driver: Mutex<u64>,
    checkpoint: Mutex<CheckpointState>,
    checkpoint_moved: Notify,
    limits: CheckpointLimits,
    /// Notified when a checkpoint is due.
    grown: Arc<Notify>,
    /// Rows that were read through views of this copy.
    #[cfg(any(debug_assertions, feature = "count-rows"))]
    pub rows_read: Arc<AtomicU64>,
}

impl Replica {
    pub fn new(
        id: GroupId,
        node: NodeId,
        engine: Arc<dyn Engine>,
        store: Arc<LocalStore>,
        snapshot_dir: SnapshotDir,
        limits: CheckpointLimits,
        grown: Arc<Notify>,
    ) -> io::Result<Replica> {
        let mark = AppliedMark::decode(engine.applied().as_ref())?;
        Ok(Replica {
            id,
            node,
            engine,
            store,
            growth: Growth::default(),
            history: Arc::default(),
            outgoing_snapshots: OutgoingSnapshots::default(),
            snapshot_dir,
            installs: AtomicU64::new(0),
            indexes: indexes::Indexes::default(),
            usage: Mutex::default(),
            applied: AtomicU64::new(mark.at.map_or(0, |at| at.index)),
            applied_entries: AtomicU64::new(0),
            applied_more: Notify::new(),
            mark: Mutex::new(mark),
            to_forget: Mutex::default(),
            stage_watches: Arc::default(),
            repair_queue: RepairQueue::default(),
            searches: Searches::default(),
            dealt: Mutex::default(),
            recent_keys: Mutex::default(),
            changed_keys: OnceLock::new(),
            timer_set: Notify::new(),
            stop_reason: Mutex::default(),
            is_stopped: AtomicBool::new(false),
            driver: Mutex::default(),
            checkpoint: Mutex::default(),
            checkpoint_moved: Notify::new(),
            limits,
            grown,
            #[cfg(any(debug_assertions, feature = "count-rows"))]
            rows_read: Arc::default(),
        })
    }

    pub fn mark(&self) -> AppliedMark {
        self.mark.lock().clone()
    }

    /// Index of the newest applied entry.
    pub fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    /// Waits until the applied index has moved past `index`.
    pub(crate) async fn applies_more_than(&self, index: u64) {
        loop {
            let mut moved = std::pin::pin!(self.applied_more.notified());
            // No notification is missed after this call.
            moved.as_mut().enable();
            if self.applied() != index {
                return;
            }
            moved.await;
        }
    }

    /// Index of the newest applied entry, and the digest of the rows there.
    pub fn applied_and_digest(&self) -> (u64, u128) {
        loop {
            let applied = self.engine.applied();
            let digest = self.engine.digest();
            // The mark only moves forward. If it is the same before and after reading the digest,
            // the digest belongs to that mark.
            if self.engine.applied() == applied {
                let mark = AppliedMark::decode(applied.as_ref()).unwrap_or_default();
                return (mark.at.map_or(0, |at| at.index), digest);
            }
        }
    }

    /// A consistent view of the rows as they are now.
    pub fn view(&self) -> Box<dyn View> {
        let view = self.engine.view();
        #[cfg(any(debug_assertions, feature = "count-rows"))]
        let view = Box::new(counted_view::CountedView {
            view,
            rows: self.rows_read.clone(),
        });
        view
    }

    /// The usage of all tenants in this group. It is added up again only after a change.
    pub fn usage(&self) -> Result<Usage, EngineError> {
        let before = self.applied_and_digest();
        if let Some((_, known)) = self.usage.lock().filter(|(digest, _)| *digest == before.1) {
            return Ok(known);
        }
        let mut usage = Usage::default();
        for (_, row) in minikv_state::read::tenant_usages(&*self.view())? {
            usage.add(&Usage::of_row(&row));
        }
        if self.applied_and_digest() == before {
            *self.usage.lock() = Some((before.1, usage));
        }
        Ok(usage)
    }

    pub fn limits(&self) -> CheckpointLimits {
        self.limits
    }

    /// Entries applied since the process started.
    pub fn applied_entries(&self) -> u64 {
        self.applied_entries.load(Ordering::Relaxed)
    }

    /// Why this replica has stopped applying entries.
    pub fn stop_reason(&self) -> Option<String> {
        match self.is_stopped.load(Ordering::Acquire) {
            true => self.stop_reason.lock().as_ref().map(ToString::to_string),
            false => None,
        }
    }

    /// Whether this replica would only stop again at the same entry.
    pub(crate) fn is_stopped_for_good(&self) -> bool {
        let reason = self.stop_reason.lock();
        reason.as_ref().is_some_and(|error| !error.may_pass())
    }

    /// Stops applying entries until `repair::member` resumes the replica or the process restarts.
    pub fn stop(&self, error: &EntryError) {
        tracing::error!(group = %self.id, why = %error, "a group stopped on this node");
        self.stop_reason.lock().get_or_insert_with(|| error.clone());
        self.is_stopped.store(true, Ordering::Release);
    }

    /// Resumes after the cause of a stop was repaired.
    pub(crate) fn resume(&self) {
        *self.stop_reason.lock() = None;
        self.is_stopped.store(false, Ordering::Release);
    }

    /// Returns the number of a new state machine, which is the only one allowed to apply entries
    /// from now on. This fences an earlier one that is still about to apply an entry.
    pub(crate) fn new_driver(&self) -> u64 {
        let mut driver = self.driver.lock();
        *driver += 1;
        *driver
    }

    /// Returns the guard to hold while applying a round of entries, or `None` if a newer state
    /// machine exists.
    pub(crate) fn drive(&self, number: u64) -> Option<MutexGuard<'_, u64>> {
        let driver = self.driver.lock();
        (*driver == number).then_some(driver)
    }

    // ---- dropped bytes ----

    /// Removes locations that have been unreferenced for `FORGET_AFTER`.
    pub fn forget_due(&self) -> Result<(), EngineError> {
        let due = clock::now() - FORGET_AFTER;
        self.forget_until(Some(due))
    }

    /// The time by which `forget_due` will have removed the locations of all data dropped so far.
    /// `None` if it already has.
    pub fn all_forgotten_at(&self) -> Option<Instant> {
        let queue = self.to_forget.lock();
        queue.back().map(|(at, _)| *at + FORGET_AFTER)
    }

    /// Removes all unreferenced locations, even those whose row a reader may have just read.
    pub fn forget_all(&self) -> Result<(), EngineError> {
        self.forget_until(None)
    }

    /// Removes the locations of unreferenced data.
    pub(crate) fn forget_now(&self, dropped: &Dropped) -> Result<(), EngineError> {
        let one = std::iter::once(dropped);
        match self.store.forget(one.clone()) {
            Ok(()) => {}
            // The location is unreadable, so its space cannot be reclaimed. Checkpoints and repairs
            // must continue anyway.
            Err(error) if error.is_damage() => {
                let dropped = match dropped {
                    Dropped::Payload(payload) => LogItem::Payload(*payload).to_string(),
                    Dropped::Chunks(run) => format!("chunks of {}", run.stage),
                    Dropped::Stage(_, stage) => stage.to_string(),
                };
                tracing::warn!(group = %self.id, %dropped, %error, "cannot reclaim the space of deleted data");
            }
            Err(error) => return Err(error),
        }
        self.repair_queue.forget(one);
        Ok(())
    }

    fn forget_until(&self, due: Option<Instant>) -> Result<(), EngineError> {
        // An item leaves the queue only after its locations are gone: a checkpoint that finds the
        // queue empty relies on that.
        let mut queue = self.to_forget.lock();
        let due = due.unwrap_or_else(clock::now);
        while let Some((_, dropped)) = queue.front().filter(|(at, _)| *at <= due) {
            self.forget_now(dropped)?;
            queue.pop_front();
            // Yield the lock: applying entries needs it, and must not wait until all locations of a
            // bulk release are removed.
            MutexGuard::bump(&mut queue);
        }
        Ok(())
    }

    // ---- snapshots ----

    /// The newest durable checkpoint, as a snapshot for another member.
    pub fn outgoing_snapshot(&self) -> Arc<OutgoingSnapshot> {
        let (export, store) = (self.engine.export(), self.store.clone());
        let mark = AppliedMark::decode(export.info().applied.as_ref()).unwrap_or_default();
        let index = mark.at.map_or(0, |at| at.index);
        self.outgoing_snapshots
            .register(self.id, index, export, store)
    }

    /// Snapshots installed since the process started.
    pub fn installs(&self) -> u64 {
        self.installs.load(Ordering::Relaxed)
    }

    /// Replaces all rows with those of a received snapshot; durable when this returns. An error
    /// stops the group on this node, so nothing here may fail on a full disk.
    pub async fn install(&self, received: ReceivedSnapshot) -> io::Result<()> {
        let mark = snapshot_receiver::mark_of(&received)?;
        // Entries that openraft has truncated must not reappear next to the new rows after a crash.
        self.store.log.sync().await.map_err(io::Error::other)?;
        let locations = &self.store.locations;
        locations
            .change(received.payloads)
            .map_err(io::Error::other)?;
        self.indexes.suspend();
        let installed = self.engine.install(received.prepared).await;
        installed.map_err(io::Error::other)?;
        self.indexes.resume();
        let index = mark.at.map_or(0, |at| at.index);
        *self.mark.lock() = mark;
        let before = self.applied.swap(index, Ordering::AcqRel);
        self.applied_more.notify_waiters();
        self.void_skipped(before + 1..=index)
            .map_err(io::Error::other)?;
        self.growth.reset(self.store.meta_written());
        // Stages whose frames are arriving may have ended in the new rows, and chunks that those
        // rows reference may be missing here.
        self.stage_watches.mark_all_dropped();
        // Count the installation first, so that a search that begins afterward reads the new rows.
        self.installs.fetch_add(1, Ordering::AcqRel);
        self.searches.forget();
        self.repair_queue.push_everything();
        Ok(())
    }

    /// Voids the payloads of entries that the snapshot skipped, so that startup does not record
    /// their locations when it finds them in the log. Those entries are never applied here, so
    /// nothing else would drop their payloads.
    fn void_skipped(&self, skipped: RangeInclusive<u64>) -> Result<(), EngineError> {
        let (log, locations) = (&self.store.log, &self.store.locations);
        let state = log.log_state(self.id);
        let Some(last) = state.last else {
            return Ok(());
        };
        let first = state.purged.map_or(0, |purged| purged.index + 1);
        let here = first.max(*skipped.start())..=last.index.min(*skipped.end());
        for index in here {
            let Some(id) = log.entry_id(self.id, index) else {
                continue;
            };
            let payload = PayloadId {
                group: self.id,
                index,
                term: id.term,
            };
            if let Some(location) = log.location_of(payload)
                && location.len > 0
                && locations.get(&LogItem::Payload(payload))? != Some(location)
            {
                locations.void(location);
            }
        }
        Ok(())
    }
}

impl crate::store::AppliedIndex for Replica {
    fn group(&self) -> GroupId {
        self.id
    }

    fn applied(&self) -> Option<u64> {
        self.mark.lock().at.map(|at| at.index)
    }
}
