//! One group's work queue for `repair::copies`: data that may be missing on this node, and data
//! that is damaged.
//!
//! Every applied claim adds its run; after a restart, so do the claims since the last checkpoint. A
//! search of the rows adds any data that it could not fetch. Readers and the scrubber add the
//! damage they find. A node without peers has no source to repair from and keeps no queue.
//!
//! Always true:
//! * the queue is bounded, and nothing is lost when it is full: all rows are searched instead, and
//!   the next reader or the scrubber finds the damage again;
//! * data queued as missing was referenced by a row after its watch began, so the watch alone tells
//!   whether it is still needed.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{PayloadId, StageId, VShard};
use minikv_base::types::content::ChunkRun;
use minikv_state::apply::Dropped;
use minikv_state::read::{self, Reference};
use minikv_storage::engine::EngineError;
use minikv_storage::log::LogItem;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::search::Search;
use super::stage_watch::{StageWatch, StageWatches};

/// Maximum length of each list: missing data, doubtful runs and damaged items.
const MAX_QUEUED: usize = 4096;
/// A claim needs only a majority, so this node's copy may still be on its way for this long. Fetching it
/// meanwhile would send it twice, just when the links are overloaded.
const LATE_WRITE_TIME: Duration = Duration::from_secs(10);

/// Data that a row references.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReferencedData {
    Run(ChunkRun),
    Payload(PayloadId),
}

impl ReferencedData {
    /// The data that a row of a shard references.
    pub fn by_row(
        vshard: VShard,
        key: &Bytes,
        row: Bytes,
    ) -> Result<Vec<ReferencedData>, EngineError> {
        let mut named = Vec::new();
        read::references_of_row(vshard, key, row, &mut |reference| match reference {
            Reference::Chunks(run) => named.push(ReferencedData::Run(run)),
            Reference::Payload(payload) => named.push(ReferencedData::Payload(payload)),
            Reference::Stage(..) | Reference::Free(_) | Reference::FreePayload(_) => {}
        })?;
        Ok(named)
    }
}

impl fmt::Display for ReferencedData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ReferencedData::Run(run) => write!(f, "chunks of {}", run.stage),
            ReferencedData::Payload(payload) => write!(f, "{}", LogItem::Payload(*payload)),
        }
    }
}

/// Data that may be wholly or partly missing on this node.
#[derive(Debug)]
pub(crate) struct Missing {
    pub what: ReferencedData,
    /// A watch that began before a row that references the data was read.
    pub watch: StageWatch,
    /// The search that found the data missing and is waiting for it.
    pub owed_to: Option<Arc<Search>>,
    /// Until when the data may arrive without a fetch.
    pub expected_until: Option<Instant>,
}

impl Missing {
    /// Call when the data has arrived or is no longer referenced.
    pub(crate) fn settle(self) {
        if let Some(search) = self.owed_to {
            search.settle();
        }
    }
}

#[derive(Debug, Default)]
pub struct RepairQueue {
    inner: Mutex<Inner>,
    added: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    enabled: bool,
    missing: VecDeque<Missing>,
    /// Runs that a reader could not read: damaged, or missing.
    doubtful: VecDeque<ChunkRun>,
    damaged: BTreeSet<LogItem>,
    /// Damaged items under repair.
    taken: BTreeSet<LogItem>,
    everything: bool,
}

impl RepairQueue {
    /// Starts queuing runs and items. Call when the group has peers.
    pub(crate) fn enable(&self) {
        self.inner.lock().enabled = true;
    }

    /// Queues newly referenced runs, some of whose frames may be missing on this node.
    pub(crate) fn push_claimed(&self, claimed: Vec<ChunkRun>, watches: &Arc<StageWatches>) {
        minikv_base::planted!("claims-not-looked-for" => return);
        if claimed.is_empty() || !self.inner.lock().enabled {
            return;
        }
        for run in claimed {
            self.return_missing(Missing {
                watch: watches.watch_claimed(&run),
                what: ReferencedData::Run(run),
                owed_to: None,
                expected_until: Some(clock::now() + LATE_WRITE_TIME),
            });
        }
        self.added.notify_one();
    }

    /// Queues a run that a reader could not read completely.
    pub(crate) fn push_damaged_run(&self, run: ChunkRun) {
        let mut inner = self.inner.lock();
        // Skip duplicates, because every reader of a damaged run reports it.
        if !inner.enabled || inner.doubtful.contains(&run) {
            return;
        }
        match inner.doubtful.len() < MAX_QUEUED {
            true => inner.doubtful.push_back(run),
            false => inner.everything = true,
        }
        drop(inner);
        self.added.notify_one();
    }

    /// Queues an item that fails verification, or a referenced payload that is missing.
    pub fn push_damaged_item(&self, item: LogItem) {
        let mut inner = self.inner.lock();
        if !inner.enabled {
            return;
        }
        let is_known = inner.taken.contains(&item) || inner.damaged.contains(&item);
        match inner.damaged.len() < MAX_QUEUED {
            true => _ = inner.damaged.insert(item),
            false => inner.everything = true,
        }
        drop(inner);
        // Notify only for a new item. Two replicas with the same damaged item request it from each
        // other, and would otherwise wake each other forever.
        if !is_known {
            self.added.notify_one();
        }
    }

    pub(crate) fn take_damaged_items(&self) -> BTreeSet<LogItem> {
        let mut inner = self.inner.lock();
        inner.taken = std::mem::take(&mut inner.damaged);
        inner.taken.clone()
    }

    /// Requeues an item that no replica could supply, unless it was dropped in the meantime. Does
    /// not wake `changed`.
    pub(crate) fn return_damaged_item(&self, item: LogItem) {
        let mut inner = self.inner.lock();
        if inner.taken.remove(&item) {
            inner.damaged.insert(item);
        }
    }

    /// Removes items that are no longer referenced and so need no repair.
    pub fn forget<'a>(&self, dropped: impl Iterator<Item = &'a Dropped>) {
        let mut inner = self.inner.lock();
        if inner.damaged.is_empty() && inner.taken.is_empty() {
            return;
        }
        for one in dropped {
            let keep = |item: &LogItem| match (item, one) {
                (LogItem::Payload(id), Dropped::Payload(dropped)) => id != dropped,
                (LogItem::Frame { chunk, .. }, Dropped::Chunks(run)) => chunk.stage != run.stage,
                (LogItem::Frame { chunk, .. }, Dropped::Stage(_, stage)) => chunk.stage != *stage,
                _ => true,
            };
            inner.damaged.retain(keep);
            inner.taken.retain(keep);
        }
    }

    /// Requeues data that could not be fetched. Does not wake `changed`.
    pub(crate) fn return_missing(&self, missing: Missing) {
        let mut inner = self.inner.lock();
        match inner.missing.len() < MAX_QUEUED {
            true => inner.missing.push_back(missing),
            false => {
                inner.everything = true;
                drop(inner);
                drop(missing);
            }
        }
    }

    /// Whether this stage is already queued as missing, in which case checking it again would find
    /// nothing new.
    pub(crate) fn knows_missing_stage(&self, stage: StageId) -> bool {
        let is_it =
            |one: &Missing| matches!(&one.what, ReferencedData::Run(run) if run.stage == stage);
        self.inner.lock().missing.iter().any(is_it)
    }

    /// The queued stages whose frames may still arrive without a fetch.
    pub(crate) fn expected_stages(&self) -> BTreeSet<StageId> {
        let now = Some(clock::now());
        let stage = |one: &Missing| match &one.what {
            ReferencedData::Run(run) if now < one.expected_until => Some(run.stage),
            _ => None,
        };
        self.inner.lock().missing.iter().filter_map(stage).collect()
    }

    /// Like `knows_missing_stage`, for a payload.
    pub(crate) fn knows_missing_payload(&self, payload: PayloadId) -> bool {
        let is_it = |one: &Missing| one.what == ReferencedData::Payload(payload);
        self.inner.lock().missing.iter().any(is_it)
    }

    /// Requests a full search: a snapshot replaced the rows or data was lost, so any referenced
    /// data may be missing.
    pub fn push_everything(&self) {
        let was_known = std::mem::replace(&mut self.inner.lock().everything, true);
        if !was_known {
            self.added.notify_one();
        }
    }

    pub(crate) fn take_missing(&self) -> VecDeque<Missing> {
        std::mem::take(&mut self.inner.lock().missing)
    }

    pub(crate) fn take_doubtful(&self) -> VecDeque<ChunkRun> {
        std::mem::take(&mut self.inner.lock().doubtful)
    }

    pub(crate) fn is_empty(&self) -> bool {
        let inner = self.inner.lock();
        !inner.everything
            && inner.missing.is_empty()
            && inner.doubtful.is_empty()
            && inner.damaged.is_empty()
    }

    /// Like `take_everything`, but does not reset the flag.
    pub fn is_search_due(&self) -> bool {
        self.inner.lock().everything
    }

    /// Whether a search of all rows was requested since the last call.
    pub(crate) fn take_everything(&self) -> bool {
        std::mem::take(&mut self.inner.lock().everything)
    }

    /// Waits until something was added since the last wait.
    pub async fn changed(&self) {
        self.added.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use minikv_base::ids::{GroupId, VShard};

    use super::*;

    /// No replica has the data of an overwritten object, so the repair would be retried forever.
    #[test]
    fn unreferenced_items_are_not_repaired() {
        let payload = |index| PayloadId {
            group: GroupId(1),
            index,
            term: 1,
        };
        let queue = RepairQueue::default();
        queue.enable();
        (1..=3).for_each(|index| queue.push_damaged_item(LogItem::Payload(payload(index))));
        queue.forget([Dropped::Payload(payload(1))].iter());
        assert_eq!(queue.take_damaged_items().len(), 2);
        // Dropped while its repair is in progress.
        queue.forget([Dropped::Payload(payload(2))].iter());
        queue.return_damaged_item(LogItem::Payload(payload(2)));
        queue.return_damaged_item(LogItem::Payload(payload(3)));
        let left: Vec<LogItem> = queue.take_damaged_items().into_iter().collect();
        assert_eq!(left, [LogItem::Payload(payload(3))]);
    }

    /// Two replicas with the same damaged item request it from each other, and each request makes
    /// the other detect its damage again.
    #[test]
    fn known_damaged_item_does_not_wake_the_repair_task_again() {
        let item = LogItem::Payload(PayloadId {
            group: GroupId(1),
            index: 1,
            term: 1,
        });
        let queue = RepairQueue::default();
        queue.enable();
        let is_woken = || queue.changed().now_or_never().is_some();
        queue.push_damaged_item(item);
        assert!(is_woken());
        queue.take_damaged_items();
        queue.push_damaged_item(item);
        queue.return_damaged_item(item);
        queue.push_damaged_item(item);
        assert!(!is_woken());
    }

    /// A node that was down while thousands of objects were written does not queue them all, and forgets none.
    #[test]
    fn full_queue_triggers_a_search_of_all_rows() {
        let run = |index| ChunkRun {
            vshard: VShard(1),
            stage: StageId {
                group: GroupId(1),
                incarnation: 1,
                index,
            },
            count: 1,
            chunk_size: 10,
            len: 10,
        };
        let (queue, watches) = (RepairQueue::default(), Arc::default());
        queue.push_claimed(vec![run(1)], &watches);
        assert!(
            queue.take_missing().is_empty(),
            "a node without peers queues nothing"
        );
        queue.enable();
        queue.push_claimed((0..MAX_QUEUED as u64).map(run).collect(), &watches);
        assert!(!queue.take_everything());
        queue.push_claimed(vec![run(9)], &watches);
        assert_eq!(queue.take_missing().len(), MAX_QUEUED);
        assert!(queue.take_everything());
        assert!(!queue.take_everything());
    }
}
