//! Repairs the contents of a lost log segment, and decides when the loss is resolved.
//!
//! ```text
//!   a pass through the location index ──> a batch of lost items ──> the repair queues (`repair::copies`) ──> the next batch
//! ```
//! Always true:
//! * one pass serves all lost segments, and holds one batch in memory;
//! * items that no replica has delay the others by at most `STALL_TIMEOUT` per batch;
//! * a segment stops being reported only when no item remains in its lost part, or the file is
//!   restored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use minikv_base::types::KvError;
use minikv_cluster::group::{MemberStatus, checkpoint};
use minikv_cluster::store::log_failed;
use minikv_storage::engine::unreadable;
use minikv_storage::log::{LogItem, LogLocation, SegmentFault, Stream};

use crate::Node;

/// The time between rounds.
pub(super) const INTERVAL: Duration = Duration::from_secs(2);
/// The maximum number of lost items in the repair queues at a time. A queue can hold twice as many.
const BATCH: usize = 2048;
/// A batch that makes no progress for this long is left to the next pass.
const STALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause between passes for the same losses, in addition to the duration of the last pass.
const PASS_INTERVAL: Duration = Duration::from_secs(60);
const NOT_NEEDED: &str = "all of its contents were repaired or deleted";

type SegmentId = (Stream, u32);
type Faults = BTreeMap<SegmentId, SegmentFault>;

#[derive(Default)]
pub(super) struct SegmentRepair {
    pass: Option<Pass>,
}

struct Pass {
    /// The losses that were known when the pass began.
    faults: Faults,
    began: Instant,
    /// The last item that the pass has listed.
    cursor: Option<LogItem>,
    batch: Vec<(LogItem, LogLocation)>,
    progress_at: Instant,
    /// Segments with items that were not repaired.
    unrepaired: BTreeSet<SegmentId>,
    /// When the next pass is due. Set once this pass has reached the end of the index.
    next_pass_at: Option<Instant>,
}

fn segment_of(location: &LogLocation) -> SegmentId {
    (location.stream, location.position.segment())
}

impl Pass {
    fn new(faults: Faults) -> Pass {
        Pass {
            faults,
            began: clock::now(),
            cursor: None,
            batch: Vec::new(),
            progress_at: clock::now(),
            unrepaired: BTreeSet::new(),
            next_pass_at: None,
        }
    }

    /// Whether this pass has ended, and another one is due for these losses.
    fn is_outdated(&self, faults: &Faults) -> bool {
        let is_new = |(id, fault)| self.faults.get(id) != Some(fault);
        (self.next_pass_at).is_some_and(|until| clock::now() >= until || faults.iter().any(is_new))
    }

    /// Whether this pass has shown that `fault` affects no remaining item.
    fn has_cleared(&self, id: SegmentId, fault: &SegmentFault) -> bool {
        self.next_pass_at.is_some()
            && self.faults.get(&id) == Some(fault)
            && !self.unrepaired.contains(&id)
    }
}

impl Node {
    /// One round.
    pub(super) async fn repair_lost_segments(&self) -> Result<(), KvError> {
        let mut repair = self.file_checks.repair.lock().await;
        let reported = self.store.damage.segments();
        if reported.is_empty() {
            repair.pass = None;
            return Ok(());
        }
        let fault_of =
            |(id, _): &(SegmentId, bool)| Some((*id, self.log.segment_fault(id.0, id.1)?.fault));
        let mut faults: Faults = reported.iter().filter_map(fault_of).collect();
        // Without peers, nothing can be fetched. A pass then only determines whether a truncation
        // lost any data.
        faults.retain(|_, fault| {
            self.transport.is_some() || matches!(fault, SegmentFault::Truncated { .. })
        });
        repair.pass.take_if(|pass| pass.is_outdated(&faults));
        let pass = repair.pass.get_or_insert_with(|| Pass::new(faults));
        self.advance(pass).await?;
        for (id, has_unindexed_items) in reported {
            if !has_unindexed_items || self.has_complete_copies() {
                self.end_loss(pass, id).await?;
            }
        }
        Ok(())
    }

    /// Queues the current batch again, or the next one if that is done.
    async fn advance(&self, pass: &mut Pass) -> Result<(), KvError> {
        if pass.next_pass_at.is_some() {
            return Ok(());
        }
        let mut left = Vec::new();
        for (item, location) in &pass.batch {
            let located = self.store.locate(item).map_err(unreadable)?;
            if matches!(located, Some((now, Some(_))) if now == *location) {
                left.push((*item, *location));
            }
        }
        if left.len() < pass.batch.len() {
            pass.progress_at = clock::now();
        }
        pass.batch = left;
        let is_stalled = self.transport.is_none() || pass.progress_at.elapsed() > STALL_TIMEOUT;
        if pass.batch.is_empty() || is_stalled {
            if self.transport.is_some() {
                self.forget_if_unreferenced(&pass.batch);
            }
            let given_up = pass
                .batch
                .drain(..)
                .map(|(_, location)| segment_of(&location));
            pass.unrepaired.extend(given_up);
            self.list_next_batch(pass).await?;
        }
        for (item, _) in &pass.batch {
            if let Some(group) = self.router.groups.find(item.group()) {
                group.replica.repair_queue.push_damaged_item(*item);
            }
        }
        Ok(())
    }

    /// Queues these items to be checked against the rows, and dropped if unreferenced. After a
    /// crash, the index may still list an item that no row needs and no other replica has. Such an
    /// item would keep the loss reported.
    fn forget_if_unreferenced(&self, items: &[(LogItem, LogLocation)]) {
        for (item, _) in items {
            self.store.locations.mark_unchecked(*item);
        }
    }

    async fn list_next_batch(&self, pass: &mut Pass) -> Result<(), KvError> {
        let (locations, faults, cursor) = (
            self.store.locations.clone(),
            pass.faults.clone(),
            pass.cursor,
        );
        if !faults.is_empty() {
            let listed = task::blocking(move || {
                let is_lost = |location: &LogLocation| {
                    let fault = faults.get(&segment_of(location));
                    fault.is_some_and(|fault| fault.affects(*location))
                };
                locations.items_where(cursor.as_ref(), is_lost, BATCH)
            });
            pass.batch = listed.await.map_err(unreadable)?;
        }
        pass.progress_at = clock::now();
        match pass.batch.last() {
            Some((last, _)) => pass.cursor = Some(*last),
            None => pass.next_pass_at = Some(clock::now() + PASS_INTERVAL + pass.began.elapsed()),
        }
        Ok(())
    }

    /// Stops reporting a segment if its loss no longer affects anything.
    async fn end_loss(&self, pass: &Pass, (stream, number): SegmentId) -> Result<(), KvError> {
        let outcome = match self
            .log
            .segment_fault(stream, number)
            .map(|lost| lost.fault)
        {
            None => "the file is back",
            Some(_) if self.store.locations.live(stream, number).items == 0 => NOT_NEEDED,
            Some(fault @ SegmentFault::Truncated { .. })
                if pass.has_cleared((stream, number), &fault)
                    && (self.log.pad_segment(stream, number).await).map_err(log_failed)? =>
            {
                NOT_NEEDED
            }
            Some(_) => return Ok(()),
        };
        (self.store.damage).note_segment_repaired(stream, number, outcome);
        Ok(())
    }

    /// Whether every group is running, and a search since startup has found everything that its
    /// rows reference. Without peers, no such search runs.
    fn has_complete_copies(&self) -> bool {
        let is_serving = |status| matches!(status, MemberStatus::Serving { .. });
        let groups = &self.router.groups;
        self.transport.is_some()
            && groups.all().all(|group| is_serving(group.status()))
            && (groups.data()).all(|group| group.replica.searches.is_settled())
    }

    /// Purges the entries that were in a lost segment from each running group's log. A running
    /// group has already applied them, and a checkpoint keeps the next startup from needing them.
    pub(super) async fn purge_lost_entries(&self) -> Result<(), KvError> {
        for group in self.router.groups.all() {
            if group.raft().is_some()
                && let Some(index) = self.log.last_entry_in_lost_segment(group.id)
            {
                checkpoint::purge_damaged(&group, index).await?;
            }
        }
        Ok(())
    }
}
