//! Releases the previous locations of packed runs, and tracks whether that keeps the data directory
//! from filling up.
//!
//! Readers follow a run that moves, so the delay before a release is only a margin. It is skipped
//! for frames when their space is needed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::try_join_all;
use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::GroupId;
use minikv_base::jobs::JobProgress;
use minikv_base::types::KvError;
use minikv_cluster::group::Group;
use minikv_cluster::pack::SpaceGate;
use minikv_cluster::store::log_failed;
use minikv_proto::entry::{FreeItem, ReleaseSuperseded};
use minikv_state::entry::Body;
use minikv_state::packs::MAX_RELEASED_PACKED;
use minikv_state::read;
use minikv_storage::engine::unreadable;

use super::pack_loose::loose_shards;
use super::{FRESH, Packer, RECENT};
use crate::node::commit;
use crate::plan::placement::{self, Purpose};
use crate::plan::scheme;

const MAX_DELAY: Duration = Duration::from_secs(60);
const RELEASE_PAGE: usize = 8 * MAX_RELEASED_PACKED;
/// Without progress for this long, a full data directory is reported as full.
const STUCK_AFTER: Duration = Duration::from_secs(30);
/// Frames are released without delay for this long after a data directory was filling.
const URGENT_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct SpaceHistory {
    /// Each group's applied index at some recent times, oldest first.
    applied_at: BTreeMap<GroupId, VecDeque<(Instant, u64)>>,
    /// Each group's loose bytes, and the applied index at which they were counted.
    loose: BTreeMap<GroupId, (u64, u64)>,
    progress_at: Option<Instant>,
    filling_at: Option<Instant>,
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
        let delay = self.node.release_after.min(MAX_DELAY);
        let rested = self.space.lock().applied_before(group, delay);
        let mut due = Vec::new();
        for old in read::superseded(&*group.replica.view(), 0) {
            let old = old.map_err(unreadable)?;
            if old.index <= rested || (is_urgent && old.pack.is_none()) {
                let (index, ordinal) = (old.index, old.ordinal);
                due.push(FreeItem { index, ordinal });
            }
            if due.len() == RELEASE_PAGE || (old.index > rested && !is_urgent) {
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
        Ok(due.len() == RELEASE_PAGE)
    }

    /// Updates what this node reports about its data directory, and what it tells writers that lack
    /// space. Returns whether any data directory needs space.
    async fn track_space(&self) -> Result<bool, KvError> {
        let node = &self.node;
        let space = node.log.measure_room().map_err(log_failed)?;
        let (mut loose, mut has_progress) = (0, !SpaceGate::is_tight(&space));
        for group in node.router.groups.data() {
            let (applied, view) = (group.replica.applied(), group.replica.view());
            let counted = self
                .space
                .lock()
                .loose
                .get(&group.id)
                .copied()
                .unwrap_or_default();
            let mut bytes = counted.1;
            // A group with damaged rows reports that itself.
            if counted.0 != applied
                && let Ok(shards) = loose_shards(&*view)
            {
                bytes = shards.iter().map(|(_, packing)| packing.loose_bytes).sum();
                has_progress |= bytes < counted.1 || read::superseded(&*view, 0).next().is_some();
                self.space.lock().loose.insert(group.id, (applied, bytes));
            }
            loose += bytes;
        }
        let is_filling = loose > space.spare() / 2;
        let is_freeing = {
            let progress_at = &mut self.space.lock().progress_at;
            if has_progress || progress_at.is_none() {
                *progress_at = Some(clock::now());
            }
            progress_at.is_some_and(|at| at.elapsed() < STUCK_AFTER)
        };
        node.is_filling.store(is_filling, Ordering::Relaxed);
        node.is_freeing.store(is_freeing, Ordering::Relaxed);

        let max_age = if is_filling || space.is_low() {
            FRESH
        } else {
            RECENT
        };
        let reports = node.reports(max_age).await;
        let topology = node.topology_of(&*node.drives().refresh_map().await?, &reports);
        let candidates = placement::candidates(&topology, 1, Purpose::NewData);
        let target = scheme::target(&topology)
            .filter(|scheme| scheme::fits(*scheme, &candidates, topology.needed));
        let can_pack = target.is_some() || scheme::fallback(&topology, &candidates).is_some();
        node.drives()
            .space
            .set_freeing(can_pack && reports.values().all(|report| report.freeing));

        let filling_at = &mut self.space.lock().filling_at;
        if reports.values().any(|report| report.filling) {
            *filling_at = Some(clock::now());
            if can_pack {
                self.wake.pack.notify_one();
            }
        }
        Ok(space.is_low() || filling_at.is_some_and(|at| at.elapsed() < URGENT_FOR))
    }

    /// Whether a data directory was recently filling up.
    pub(crate) fn is_short_of_space(&self) -> bool {
        self.space
            .lock()
            .filling_at
            .is_some_and(|at| at.elapsed() < URGENT_FOR)
    }
}
