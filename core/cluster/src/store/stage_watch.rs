//! Detects that a stage ended, or a payload was dropped, while its data was being written to this
//! node.
//!
//! Data is accepted after a check of the state. Entries continue to be applied while the data
//! becomes durable, and one of them may abandon the stage or release its run. The stage's locations
//! are then removed, but only once. A location recorded after that would never be removed, and its
//! segment would never be deleted.
//!
//! ```text
//!   watch ── state: is the stage open? ── write, fsync ── record the location, unless the stage was dropped
//!                              apply: rows change ── mark_dropped ── locations are removed
//! ```
//! Always true:
//! * a location is either recorded before its stage or payload is marked as dropped, and then
//!   removed with the others, or never recorded;
//! * installing a snapshot ends the watches that began before it, and no others. Data that the
//!   snapshot's rows reference must be fetched, even if an earlier attempt to fetch it still holds
//!   a watch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use minikv_base::ids::{ChunkId, PayloadId, StageId};
use minikv_base::types::content::ChunkRun;
use minikv_state::apply::Dropped;
use parking_lot::Mutex;

/// The watched stages and payloads of one group.
#[derive(Debug, Default)]
pub struct StageWatches {
    watched: Mutex<BTreeMap<Watched, Watch>>,
    /// Number of snapshots that have replaced all rows. Modified under the `watched` lock.
    installs: AtomicU64,
    is_closed: AtomicBool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Watched {
    Stage(StageId),
    Payload(PayloadId),
}

#[derive(Debug, Default)]
struct Watch {
    watchers: usize,
    dropped: bool,
    /// The run that was claimed from the stage, and the snapshot count at that time.
    claimed: Option<(ChunkRun, u64)>,
}

impl StageWatches {
    /// Call when a snapshot replaces all rows, since it is unknown which data is no longer
    /// referenced.
    pub(crate) fn mark_all_dropped(&self) {
        let _watched = self.watched.lock();
        self.installs.fetch_add(1, Ordering::AcqRel);
    }

    /// Call when this node leaves the group. All current and future writes are dropped.
    pub fn close(&self) {
        let _watched = self.watched.lock();
        self.is_closed.store(true, Ordering::Release);
    }

    /// Whether this node has left the group.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// Call before checking the state for whether the stage's data may be written.
    pub fn watch(self: &Arc<Self>, stage: StageId) -> StageWatch {
        self.begin(Watched::Stage(stage))
    }

    /// Call while applying the claim of a run.
    pub(crate) fn watch_claimed(self: &Arc<Self>, run: &ChunkRun) -> StageWatch {
        let watch = self.watch(run.stage);
        self.watched.lock().entry(watch.what).or_default().claimed =
            Some((run.clone(), watch.installs));
        watch
    }

    /// Call before checking the state for whether a row references the payload.
    pub fn watch_payload(self: &Arc<Self>, payload: PayloadId) -> StageWatch {
        self.begin(Watched::Payload(payload))
    }

    fn begin(self: &Arc<Self>, what: Watched) -> StageWatch {
        let mut watched = self.watched.lock();
        watched.entry(what).or_default().watchers += 1;
        StageWatch {
            watches: self.clone(),
            what,
            installs: self.installs.load(Ordering::Acquire),
        }
    }

    /// Marks data as no longer referenced. Call before its locations are removed.
    pub(crate) fn mark_dropped(&self, dropped: &[Dropped]) {
        let mut watched = self.watched.lock();
        if watched.is_empty() {
            return;
        }
        for one in dropped {
            let what = match one {
                Dropped::Stage(_, stage) => Watched::Stage(*stage),
                Dropped::Chunks(run) => Watched::Stage(run.stage),
                Dropped::Payload(payload) => Watched::Payload(*payload),
            };
            if let Some(watch) = watched.get_mut(&what) {
                watch.dropped = true;
            }
        }
    }
}

/// A watched stage or payload. Dropping this ends the watch.
#[derive(Debug)]
pub struct StageWatch {
    watches: Arc<StageWatches>,
    what: Watched,
    /// The snapshot count when the watch began.
    installs: u64,
}

impl StageWatch {
    /// Whether the chunk belongs to a run that has been watched ever since its claim.
    pub(crate) fn is_claimed(&self, chunk: &ChunkId) -> bool {
        let watched = self.watches.watched.lock();
        let claimed = watched.get(&self.what).filter(|watch| !watch.dropped);
        claimed
            .and_then(|watch| watch.claimed.as_ref())
            .is_some_and(|(run, installs)| {
                *installs == self.installs
                    && run.vshard == chunk.vshard
                    && chunk.ordinal < run.count
            })
    }

    /// Calls `record`, unless the bytes were dropped since the watch began.
    pub(crate) fn unless_dropped<T>(&self, record: impl FnOnce() -> T) -> Option<T> {
        let watched = self.watches.watched.lock();
        minikv_base::planted!("no-second-look-at-the-stage" => return Some(record()));
        let dropped = watched.get(&self.what).is_some_and(|watch| watch.dropped)
            || self.watches.installs.load(Ordering::Acquire) != self.installs
            || self.watches.is_closed.load(Ordering::Acquire);
        if dropped {
            return None;
        }
        // Record under the lock, so that a later drop also removes this location.
        Some(record())
    }

    /// Whether the bytes were dropped since the watch began.
    pub(crate) fn is_dropped(&self) -> bool {
        self.unless_dropped(|| ()).is_none()
    }
}

impl Drop for StageWatch {
    fn drop(&mut self) {
        let mut watched = self.watches.watched.lock();
        if let Some(watch) = watched.get_mut(&self.what) {
            watch.watchers -= 1;
            if watch.watchers == 0 {
                watched.remove(&self.what);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use minikv_base::ids::{GroupId, VShard};

    use super::*;

    /// The bytes of a stage that was abandoned while they were written are not recorded; those of another stage are.
    #[test]
    fn data_of_a_stage_that_ended_mid_write_is_not_recorded() {
        let incoming = Arc::new(StageWatches::default());
        let stage = |index| StageId {
            group: GroupId(1),
            incarnation: 1,
            index,
        };
        let first = incoming.watch(stage(7));
        let second = incoming.watch(stage(7));
        let other = incoming.watch(stage(8));
        assert_eq!(first.unless_dropped(|| 1), Some(1));
        incoming.mark_dropped(&[Dropped::Stage(VShard(3), stage(7))]);
        assert_eq!(first.unless_dropped(|| 1), None);
        assert_eq!(second.unless_dropped(|| 1), None);
        assert_eq!(other.unless_dropped(|| 1), Some(1));
        drop((first, second, other));
        let payload = |index| PayloadId {
            group: GroupId(1),
            index,
            term: 1,
        };
        let (first, other) = (
            incoming.watch_payload(payload(7)),
            incoming.watch_payload(payload(8)),
        );
        incoming.mark_dropped(&[Dropped::Payload(payload(7))]);
        assert!(first.is_dropped() && !other.is_dropped());
        drop((first, other));
        assert!(incoming.watched.lock().is_empty());
    }

    /// A search after the snapshot finds the same missing data as before it. If that data counted
    /// as dropped, the replica would be reported complete without it.
    #[test]
    fn snapshot_ends_only_the_watches_that_began_before_it() {
        let watches = Arc::new(StageWatches::default());
        let stage = StageId {
            group: GroupId(1),
            incarnation: 1,
            index: 7,
        };
        let before = watches.watch(stage);
        watches.mark_all_dropped();
        let after = watches.watch(stage);
        assert!(before.is_dropped() && !after.is_dropped());
        watches.mark_dropped(&[Dropped::Stage(VShard(3), stage)]);
        assert!(after.is_dropped());
    }
}
