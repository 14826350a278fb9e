//! Compaction of the log: segments with garbage are emptied, and segments without live items are deleted.
//!
//! ```text
//!   pass:  survey all segments ─ delete the dead ─ plan ─ empty victims, for ten seconds at most ─ checkpoint the locations ─ delete them
//! ```
//! Always true:
//! * a segment is deleted only after a durable checkpoint of the location index references nothing
//!   in it. Otherwise a crash would restore locations in a deleted file;
//! * the victims of a pass share one survey and one checkpoint. The exception is when space is
//!   short: then each victim is deleted before the next is emptied, so that a full disk can still
//!   be compacted. A victim whose live items do not fit elsewhere waits until others are deleted;
//! * segments that packing is about to empty are left to it, unless their space is needed now;
//! * nothing is deleted while a group's rows or the location index are damaged, because they may
//!   reference data that looks like garbage;
//! * nothing is deleted or moved while a backup reads an earlier state of the location index. A
//!   full disk aborts the backup.
//!
//! Elsewhere: choosing segments (`plan`), listing their contents (`listing`), moving items
//! (`log::compaction`), the log of a standby (`offline`).

mod listing;
mod offline;
mod plan;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::types::KvError;
use minikv_cluster::group::checkpoint;
use minikv_cluster::store::{LocalStore, log_failed};
use minikv_storage::engine::unreadable;
use minikv_storage::log::{Log, LogError, SegmentInfo, Stream};

use self::listing::SegmentListing;
pub(crate) use self::plan::Goal;
use self::plan::{SegmentId, SegmentUsage};
use crate::Node;

/// How long a pass follows one plan. After that, deletes may have made other segments better
/// victims.
const PASS_TIME: Duration = Duration::from_secs(10);
/// Delay before retrying a segment with unreadable items, unless it loses items sooner.
const STUCK_RETRY_DELAY: Duration = Duration::from_secs(600);

/// Compaction state that is kept between passes.
pub(crate) struct Compaction {
    /// The first blob segment that only this process has written to.
    first_tracked: u32,
    /// Held during a pass.
    stuck: tokio::sync::Mutex<StuckSegments>,
}

/// Segments that could not be emptied: when, and how many items were left.
type StuckSegments = BTreeMap<SegmentId, (Instant, u64)>;

impl Compaction {
    pub(crate) fn new(log: &Log) -> Compaction {
        Compaction {
            first_tracked: log.durable_end(Stream::Blob).segment() + 1,
            stuck: tokio::sync::Mutex::default(),
        }
    }

    fn survey(&self, store: &LocalStore) -> Survey {
        let mut survey = Survey::default();
        for segment in store.log.segments().into_iter().filter(|it| !it.open) {
            let (stream, number) = (segment.stream, segment.number);
            let usage = SegmentUsage {
                id: (stream, number),
                length: u64::from(segment.length),
                live: store.locations.live(stream, number),
                dropped: store.locations.dropped(stream, number),
                is_tracked: stream == Stream::Blob && number >= self.first_tracked,
            };
            if segment.needed {
                survey.unpurged.push(usage);
            } else if usage.live.items == 0 {
                survey.dead.push(usage.id);
            } else if store.log.segment_fault(stream, number).is_none() {
                // A lost segment stays as it is until it is repaired (`segment_repair`).
                survey.movable.push(usage);
            }
        }
        survey
    }
}

/// The sealed segments at one moment.
#[derive(Default)]
struct Survey {
    /// Segments without live items.
    dead: Vec<SegmentId>,
    /// Segments with live items.
    movable: Vec<SegmentUsage>,
    /// Meta segments with entries that a group has not purged yet.
    unpurged: Vec<SegmentUsage>,
}

impl Survey {
    fn in_use(&self) -> Vec<SegmentUsage> {
        [&self.movable[..], &self.unpurged].concat()
    }
}

impl Node {
    /// One background round: reclaims as much garbage as the free space requires.
    pub(crate) async fn compact(&self) -> Result<(), KvError> {
        while self.compaction_pass(Goal::Balanced, |_| true).await? {}
        Ok(())
    }

    /// One on-demand round. It retries segments with unreadable items, and skips segments sealed
    /// while it runs, so that it also terminates on a busy node.
    pub(crate) async fn compact_on_request(&self, goal: Goal) -> Result<(), KvError> {
        self.compaction.stuck.lock().await.clear();
        let [meta, blob] = [Stream::Meta, Stream::Blob].map(|it| self.log.durable_end(it));
        let is_older = |(stream, number): SegmentId| match stream {
            Stream::Meta => number <= meta.segment(),
            Stream::Blob => number <= blob.segment(),
        };
        while self.compaction_pass(goal, is_older).await? {}
        Ok(())
    }

    /// Returns whether another pass would reclaim more.
    async fn compaction_pass(
        &self,
        goal: Goal,
        is_eligible: impl Fn(SegmentId) -> bool,
    ) -> Result<bool, KvError> {
        let mut stuck = self.compaction.stuck.lock().await;
        if self.has_unreadable_rows() || self.waits_for_backup() {
            return Ok(false);
        }
        let mut segments = self.delete_unneeded(goal).await?;
        stuck.retain(|(stream, number), (since, items)| {
            since.elapsed() < STUCK_RETRY_DELAY
                && self.store.locations.live(*stream, *number).items == *items
        });
        segments.retain(|segment| is_eligible(segment.id) && !stuck.contains_key(&segment.id));
        let spare = self.log.measure_room().map_err(log_failed)?.spare();
        if goal == Goal::Balanced && plan::can_wait(&segments, spare) {
            let emptied = Stream::ALL.map(|stream| (stream, self.drives.is_emptying(stream)));
            segments.retain(|segment| !emptied.contains(&(segment.id.0, true)));
        }
        let victims = plan::victims(&segments, spare, goal);
        self.empty_and_delete(&victims, &mut stuck).await
    }

    /// Deletes segments without live items, and purges the log if that helps to reach the goal.
    /// Returns the segments that can be emptied.
    async fn delete_unneeded(&self, goal: Goal) -> Result<Vec<SegmentUsage>, KvError> {
        let survey = self.survey();
        self.delete_dead(&survey.dead).await?;
        let spare = self.log.measure_room().map_err(log_failed)?.spare();
        if survey.unpurged.is_empty() || plan::victims(&survey.in_use(), spare, goal).is_empty() {
            return Ok(survey.movable);
        }
        self.purge_log(goal).await;
        let survey = self.survey();
        self.delete_dead(&survey.dead).await?;
        Ok(survey.movable)
    }

    /// Empties and deletes `victims`. Returns whether it made progress and left victims for another
    /// pass.
    async fn empty_and_delete(
        &self,
        victims: &[SegmentUsage],
        stuck: &mut StuckSegments,
    ) -> Result<bool, KvError> {
        let began = clock::now();
        let (mut emptied, mut tried, mut deleted) = (Vec::new(), 0, 0);
        let mut room = self.log.measure_room().map_err(log_failed)?;
        for victim in victims {
            if (tried > 0 && began.elapsed() >= PASS_TIME) || self.waits_for_backup() {
                break;
            }
            if !emptied.is_empty() && !room.admits_writes_after_moving(victim.length) {
                deleted += self.delete_dead(&std::mem::take(&mut emptied)).await?;
                room = self.log.measure_room().map_err(log_failed)?;
            }
            if !room.takes_moved(victim.space_to_move()) {
                continue;
            }
            tried += 1;
            if self.empty(victim).await? {
                emptied.push(victim.id);
            } else {
                let left = self.store.locations.live(victim.id.0, victim.id.1).items;
                stuck.insert(victim.id, (clock::now(), left));
            }
            room = self.log.measure_room().map_err(log_failed)?;
        }
        deleted += self.delete_dead(&emptied).await?;
        Ok(deleted > 0 && tried < victims.len())
    }

    /// Moves the live items out of a segment. Returns `false` if some cannot be read; those stay
    /// until they are repaired or dropped.
    async fn empty(&self, victim: &SegmentUsage) -> Result<bool, KvError> {
        let (stream, number) = victim.id;
        tracing::debug!(%stream, segment = number, live = victim.live.bytes, "emptying a segment");
        let listing = SegmentListing::of(&self.store, victim.id).await;
        let listing = listing.map_err(unreadable)?;
        match self.log.empty_segment(stream, number, &listing).await {
            Ok(moved) => {
                self.compaction_moved
                    .fetch_add(moved.bytes, Ordering::Relaxed);
                for (item, what) in &moved.damaged {
                    self.store.damage.note_item(*item, what.clone());
                    if let Ok(group) = self.router.groups.get(item.group()) {
                        group.replica.repair_queue.push_damaged_item(*item);
                    }
                }
                Ok(moved.damaged.is_empty())
            }
            Err(error @ LogError::Io { .. }) => {
                self.store.damage.note_spot(error.to_string());
                Ok(false)
            }
            Err(error) => Err(log_failed(error)),
        }
    }

    fn survey(&self) -> Survey {
        self.compaction.survey(&self.store)
    }

    pub(crate) fn waits_for_backup(&self) -> bool {
        let holds = &self.host.holds;
        if !holds.any() {
            return false;
        }
        // Abort a backup only if compaction would free space, so that a disk full of live data can
        // still be backed up.
        let would_gain = || {
            let survey = self.survey();
            !survey.dead.is_empty() || !plan::victims(&survey.movable, 0, Goal::Balanced).is_empty()
                // Entries in unpurged segments always look like garbage, so only a large amount counts.
                || !plan::victims(&survey.in_use(), u64::MAX, Goal::Balanced).is_empty()
        };
        if self.log.room().above_soft_mark() || !would_gain() {
            return true;
        }
        tracing::warn!("aborting a backup because the disk is full and needs compaction");
        holds.end_all();
        false
    }

    pub(crate) fn live_in(&self, segment: &SegmentInfo) -> u64 {
        self.store
            .locations
            .live(segment.stream, segment.number)
            .bytes
    }

    /// Makes checkpoints, so that no meta segment is kept only for entries that no checkpoint covers yet.
    async fn purge_log(&self, goal: Goal) {
        for group in self.router.groups.all() {
            if goal == Goal::Balanced && !checkpoint::shortens_log(&group) {
                continue;
            }
            // A stopped group must not prevent the other groups' segments from being freed.
            if let Err(error) = checkpoint::make(&group).await {
                tracing::debug!(group = %group.id, %error, "failed to checkpoint before compaction");
            }
        }
        // A purge is a record in the log: the writer notes it within a batch or two.
        clock::sleep(Duration::from_millis(50)).await;
    }

    /// Deletes those of these sealed segments that have no live items. Returns how many.
    async fn delete_dead(&self, dead: &[SegmentId]) -> Result<usize, KvError> {
        // Check for a backup only after the segments were found dead: a backup that starts later
        // does not need them.
        if dead.is_empty() || self.waits_for_backup() {
            return Ok(0);
        }
        minikv_base::planted!("segment-unlinked-too-early" => return self.unlink_too_early(dead).await);
        unlink_dead(&self.store, dead).await
    }
}

/// Deletes those of these segments that a checkpoint of the location index shows to be unused.
async fn unlink_dead(store: &LocalStore, dead: &[SegmentId]) -> Result<usize, KvError> {
    if dead.iter().any(|id| !is_recorded(store, *id)) {
        store.checkpoint_places().await.map_err(unreadable)?;
    }
    let mut deleted = 0;
    for &(stream, number) in dead {
        if is_recorded(store, (stream, number))
            && store.log.unlink(stream, number).await.map_err(log_failed)?
        {
            store.locations.forget_segment(stream, number);
            deleted += 1;
        }
    }
    Ok(deleted)
}

/// Whether the durable checkpoint of the location index covers the whole segment, and the index
/// references nothing in it.
fn is_recorded(store: &LocalStore, (stream, number): SegmentId) -> bool {
    let complete = store.locations.complete();
    let upto = match stream {
        Stream::Meta => complete.meta,
        Stream::Blob => complete.blob,
    };
    upto.segment() > number && !store.locations.references(stream, number)
}

#[cfg(feature = "planted")]
impl Node {
    /// The planted bug: deletes without a checkpoint of the location index.
    async fn unlink_too_early(&self, dead: &[SegmentId]) -> Result<usize, KvError> {
        for &(stream, number) in dead {
            self.log.unlink(stream, number).await.map_err(log_failed)?;
        }
        Ok(dead.len())
    }
}
