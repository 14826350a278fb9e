//! Releases the previous locations of packed runs, and tracks whether that keeps the data directory
//! from filling up.
//!
//! Readers follow a run that moves, so the delay before a release is only a margin. It is skipped
//! when the space is needed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::try_join_all;
use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::GroupId;
use minikv_base::jobs::JobProgress;
use minikv_base::types::KvError;
use minikv_cluster::group::Group;
use minikv_cluster::store::log_failed;
use minikv_proto::entry::{FreeItem, ReleaseSuperseded};
use minikv_proto::row::NodeState;
use minikv_state::entry::Body;
use minikv_state::packs::MAX_RELEASED_PACKED;
use minikv_state::read;
use minikv_storage::engine::unreadable;
use minikv_storage::log::Stream;

use super::pack_loose::loose_shards;
use super::{FRESH, Packer, RECENT};
use crate::data_dir::LogContents;
use crate::node::commit;
use crate::plan::scheme;

const MAX_DELAY: Duration = Duration::from_secs(60);
/// A draining node cannot be removed before its old packs are released.
const DRAIN_DELAY: Duration = Duration::from_secs(15);
const RELEASE_PAGE: usize = 8 * MAX_RELEASED_PACKED;
/// Without progress for this long, a full data directory is reported as full.
const STUCK_AFTER: Duration = Duration::from_secs(30);
/// Data that was just packed is no longer loose, but takes up space for about this long.
pub(super) const COMPACTED_WITHIN: Duration = Duration::from_secs(10);
/// Frames are released without delay for this long after a data directory was filling.
const URGENT_FOR: Duration = Duration::from_secs(60);
/// The largest object or part in S3. It is packed whole, even if it exceeds the size of a pack.
const LARGEST_RUN: u64 = 5 << 30;

/// A group's loose bytes at an applied index.
#[derive(Clone, Copy, Default)]
struct LooseCount {
    applied: u64,
    bytes: u64,
    largest_shard: u64,
}

#[derive(Default)]
pub(super) struct SpaceHistory {
    /// Each group's applied index at some recent times, oldest first.
    applied_at: BTreeMap<GroupId, VecDeque<(Instant, u64)>>,
    loose: BTreeMap<GroupId, LooseCount>,
    could_pack_at: Option<Instant>,
    progress_at: Option<Instant>,
    filling_at: Option<Instant>,
    pub contents: LogContents,
    /// The data fragments of new packs, as of the last round.
    data_fragments: usize,
}

impl SpaceHistory {
    /// The index up to which everything was applied at least `delay` ago.
    fn applied_before(&mut self, group: &Group, delay: Duration) -> u64 {
        let (samples, now) = (self.applied_at.entry(group.id).or_default(), clock::now());
        if samples
            .back()
            .is_none_or(|(at, _)| now.since(*at) >= delay / 16)
        {
            samples.push_back((now, group.replica.applied()));
        }
        let is_due = |(at, _): &&(Instant, u64)| now.since(*at) >= delay;
        while samples.get(1).filter(is_due).is_some() {
            samples.pop_front();
        }
        samples
            .front()
            .filter(is_due)
            .map_or(0, |(_, applied)| *applied)
    }
}

impl Packer {
    pub(crate) async fn release(&self) -> Result<JobProgress, KvError> {
        let is_urgent = self.track_space().await?;
        let (mut progress, mut result) = (JobProgress::Idle, Ok(()));
        for group in self.node.led_groups() {
            match self
                .release_in(&group, is_urgent || self.flush_mark(group.id).is_some())
                .await
            {
                Ok(true) => progress = JobProgress::Busy,
                Ok(false) => {}
                Err(error) => result = Err(error),
            }
        }
        result.map(|()| progress)
    }

    /// Returns whether more items are due.
    pub(super) async fn release_in(&self, group: &Group, is_urgent: bool) -> Result<bool, KvError> {
        let is_draining = self.node.router.cluster_cache.with(|known| {
            known
                .nodes
                .values()
                .any(|node| node.state() == NodeState::Draining)
        });
        let max_delay = if is_draining { DRAIN_DELAY } else { MAX_DELAY };
        let delay = self.node.release_after.min(max_delay);
        let rested = self.space.lock().applied_before(group, delay);
        let are_drives_full = self.node.reclaim.lock().is_nearly_full();
        let (mut due, mut empties_packs) = (Vec::new(), false);
        for old in read::superseded(&*group.replica.view(), 0) {
            let old = old.map_err(unreadable)?;
            let is_needed = are_drives_full || (is_urgent && old.pack.is_none());
            if old.index <= rested || is_needed {
                empties_packs |= old.pack.is_some();
                let (index, ordinal) = (old.index, old.ordinal);
                due.push(FreeItem { index, ordinal });
            }
            if due.len() == RELEASE_PAGE || (old.index > rested && !is_urgent && !are_drives_full) {
                break;
            }
        }
        let entries = due.chunks(MAX_RELEASED_PACKED).map(|items| {
            commit(
                group,
                Body::ReleaseSuperseded(ReleaseSuperseded {
                    items: items.to_vec(),
                }),
            )
        });
        try_join_all(entries).await?;
        if empties_packs && are_drives_full {
            self.wake.maintain.notify_one();
        }
        Ok(due.len() == RELEASE_PAGE)
    }

    /// Updates what this node reports about its data directory, and what it tells writers that lack
    /// space. Returns whether any data directory needs space.
    async fn track_space(&self) -> Result<bool, KvError> {
        let node = &self.node;
        let space = node.log.measure_room().map_err(log_failed)?;
        let (mut loose, mut largest_shard, mut has_progress) = (0, 0, false);
        for group in node.router.groups.data() {
            let (applied, view) = (group.replica.applied(), group.replica.view());
            let mut counted = self
                .space
                .lock()
                .loose
                .get(&group.id)
                .copied()
                .unwrap_or_default();
            // A group with damaged rows reports that itself.
            if counted.applied != applied
                && let Ok(shards) = loose_shards(&*view)
            {
                let sizes = shards.iter().map(|(_, packing)| packing.loose_bytes);
                let bytes = sizes.clone().sum();
                has_progress |=
                    bytes < counted.bytes || read::superseded(&*view, 0).next().is_some();
                counted = LooseCount {
                    applied,
                    bytes,
                    largest_shard: sizes.max().unwrap_or(0),
                };
                self.space.lock().loose.insert(group.id, counted);
            }
            loose += counted.bytes;
            largest_shard = counted.largest_shard.max(largest_shard);
        }
        let contents = node.log_contents(loose);
        let (before, data_fragments) = {
            let mut history = self.space.lock();
            let before = std::mem::replace(&mut history.contents, contents);
            (before, history.data_fragments)
        };
        let gate = &node.drives().space;
        let own = node.protect_data_dir(&space, contents, data_fragments);
        let own = own.await;
        let is_shared = !own.drives.is_empty();
        if own.crowded {
            has_progress |= contents.small < before.small;
            self.wake.small_objects.notify_one();
        }
        let next_pack = LARGEST_RUN.max(node.limits.pack_bytes).min(largest_shard);
        gate.set_packing_space(if is_shared { next_pack } else { 0 });
        has_progress |= !gate.holds_back(&space) || gate.is_reclaiming();
        let is_filling = loose > space.spare() / 2 || (own.crowded && space.is_low());
        let is_freeing = {
            let progress_at = &mut self.space.lock().progress_at;
            if has_progress || progress_at.is_none() {
                *progress_at = Some(clock::now());
            }
            progress_at.is_some_and(|at| at.elapsed() < STUCK_AFTER)
        };
        node.is_filling.store(is_filling, Ordering::Relaxed);
        node.is_freeing.store(is_freeing, Ordering::Relaxed);

        let max_age = if is_filling || space.is_low() || gate.is_reclaiming() {
            FRESH
        } else {
            RECENT
        };
        let reports = node.reports(max_age).await;
        let topology = node.topology_of(&*node.drives().refresh_map().await?, &reports);
        let drives = node.space_of(topology);
        node.track_reclaiming(&drives)?;
        let can_pack = drives.can_pack(1, true);
        node.limit_loose_data(&drives.topology, &space, loose);
        let can_move_small =
            !node.crowded_nodes(&reports).is_empty() && drives.can_pack_small(1, true);
        let SpaceHistory {
            could_pack_at,
            filling_at,
            data_fragments,
            ..
        } = &mut *self.space.lock();
        *data_fragments = scheme::target(&drives.topology).map_or(0, |scheme| scheme.data());
        if can_pack || can_move_small {
            *could_pack_at = Some(clock::now());
        }
        let may_pack = could_pack_at.is_some_and(|at| at.elapsed() < COMPACTED_WITHIN);
        gate.set_freeing(may_pack && reports.values().all(|report| report.freeing));

        if reports.values().any(|report| report.filling) {
            *filling_at = Some(clock::now());
            if can_pack {
                self.wake.pack.notify_one();
            }
        }
        Ok(space.is_low() || filling_at.is_some_and(|at| at.elapsed() < URGENT_FOR))
    }

    pub(super) fn note_short_of_space(&self) {
        self.space.lock().filling_at = Some(clock::now());
    }

    /// Whether packing will soon empty most of this stream's segments.
    pub(crate) fn is_emptying(&self, stream: Stream) -> bool {
        let contents = self.space.lock().contents;
        self.is_moving_small_objects() || (stream == Stream::Blob && contents.is_mostly_loose())
    }

    /// Whether a data directory was recently filling up.
    pub(crate) fn is_short_of_space(&self) -> bool {
        self.space
            .lock()
            .filling_at
            .is_some_and(|at| at.elapsed() < URGENT_FOR)
    }
}
