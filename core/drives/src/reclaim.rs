//! Tracks whether the drives need the space of deleted objects, and whether it is returning.
//!
//! ```text
//!   deleted ── released ── pack rewritten ── old pack released and dropped ── files deleted
//! ```
//! While the drives are nearly full, these steps skip most of their delays, and an upload that finds
//! no space gets SlowDown instead of 507.
//!
//! Always true: uploads get 507 again if none of these steps is seen for a while, or if the steps have
//! not made space for one within `GIVE_UP_AFTER`.
//!
//! Elsewhere: the rules (`plan::garbage`), the uploads (`cluster::pack::space`).

use std::collections::BTreeMap;
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::PackId;
use minikv_base::types::KvError;
use minikv_base::types::content::Content;
use minikv_cluster::group::Group;
use minikv_cluster::pack::all_packed_runs;
use minikv_proto::control::DataDirSpace;
use minikv_proto::drive::GroupSurvey;
use minikv_state::read::{self, StoredPack};
use minikv_storage::engine::{EngineError, unreadable};

use crate::node::DriveNode;
use crate::plan::garbage::{self, GarbagePolicy, RewriteBudget};
use crate::plan::space::DriveSpace;

/// Longer than a writer avoids a drive that was full, and than a deletion waits for a snapshot.
const REMEMBERED_FOR: Duration = Duration::from_secs(60);
/// About how long the space of an empty pack takes to show in the reports of its drives.
const RETURNS_WITHIN: Duration = Duration::from_secs(3);
/// Well above the time that an early release takes in a cluster.
const GIVE_UP_AFTER: Duration = Duration::from_secs(300);
/// A longer free list is assumed to have packed runs.
const MAX_FREE_ITEMS: usize = 1024;

#[derive(Default)]
pub(crate) struct ReclaimState {
    longest_run: Option<(Instant, u64)>,
    nearly_full_at: Option<Instant>,
    /// When a run last found no drives, or was about to.
    short_at: Option<Instant>,
    /// Since when the longest run has not fit, although space seemed to be returning.
    full_since: Option<Instant>,
    active_at: Option<Instant>,
    lowest_threshold: Option<(Instant, u64)>,
    /// The packs that were recently seen to be empty, with their lengths.
    emptied: BTreeMap<PackId, (Instant, u64)>,
    pub budget: RewriteBudget,
}

fn is_recent(time: Instant) -> bool {
    time.elapsed() < REMEMBERED_FOR
}

impl ReclaimState {
    /// Records that a run of this length needs space on the drives.
    pub(crate) fn note_run(&mut self, len: u64) {
        if len >= self.longest_run() {
            self.longest_run = Some((clock::now(), len));
        }
    }

    pub(crate) fn longest_run(&self) -> u64 {
        let recent = self.longest_run.filter(|(at, _)| is_recent(*at));
        recent.map_or(0, |(_, len)| len)
    }

    pub(crate) fn note_short(&mut self) {
        self.short_at = Some(clock::now());
    }

    /// The lowest of the recent thresholds, so that the packs of one deletion are treated alike.
    fn steady_threshold(&mut self, now: u64) -> u64 {
        self.lowest_threshold
            .take_if(|(at, lowest)| !is_recent(*at) || now <= *lowest);
        self.lowest_threshold.get_or_insert((clock::now(), now)).1
    }

    /// Returns whether uploads that find no space should be retried.
    fn expects_space(&mut self, is_full: bool, is_active: bool) -> bool {
        if !(is_full && is_active) {
            self.full_since = None;
        }
        let waited = self.full_since.get_or_insert_with(clock::now).elapsed();
        is_active
            && self.is_nearly_full()
            && self.short_at.is_some_and(is_recent)
            && waited < GIVE_UP_AFTER
    }

    pub(crate) fn note_active(&mut self) {
        self.active_at = Some(clock::now());
    }

    pub(crate) fn is_active(&self) -> bool {
        self.active_at.is_some_and(is_recent)
    }

    pub(crate) fn is_nearly_full(&self) -> bool {
        self.nearly_full_at.is_some_and(is_recent)
    }

    pub(crate) fn note_emptied(&mut self, pack: &StoredPack) {
        self.emptied
            .insert(pack.id, (clock::now(), pack.layout.len));
    }

    fn returning_bytes(&mut self) -> u64 {
        self.emptied
            .retain(|_, (at, _)| at.elapsed() < RETURNS_WITHIN);
        self.emptied.values().map(|(_, len)| len).sum()
    }
}

/// Whether deleted objects wait for their release, and may be in packs.
fn has_unreleased_runs(group: &Group) -> Result<bool, EngineError> {
    if group.memory.is_pinned(all_packed_runs(group.id)) {
        // A backup holds them, possibly for hours.
        return Ok(false);
    }
    let view = &*group.replica.view();
    for (seen, item) in read::free_list(view, 0).enumerate() {
        let is_packed = match item?.content {
            Content::Chunks(run) => read::is_packed(view, &run)?,
            _ => false,
        };
        if is_packed || seen == MAX_FREE_ITEMS {
            return Ok(true);
        }
    }
    read::has_free_uploads(view)
}

impl DriveNode {
    /// What the other nodes that respond have last reported.
    fn others<'a>(&self, space: &'a DriveSpace) -> impl Iterator<Item = &'a DataDirSpace> {
        let (this, reports) = (self.id, self.latest_reports());
        let others = space.data_dirs.iter();
        let others = others.filter(move |(node, _)| **node != this && reports.contains_key(node));
        others.map(|(_, report)| report)
    }

    fn longest_run(&self, space: &DriveSpace) -> u64 {
        let own = self.reclaim.lock().longest_run();
        self.others(space)
            .map(|report| report.longest_run)
            .fold(own, u64::max)
    }

    /// Tells the sweeper and the uploads whether space is needed and returning.
    pub(crate) fn track_reclaiming(&self, space: &DriveSpace) -> Result<(), KvError> {
        let (capacity, longest_run) = (space.capacity(), self.longest_run(space));
        if garbage::is_nearly_full(capacity, longest_run) {
            self.reclaim.lock().nearly_full_at = Some(clock::now());
            for group in self.led_groups() {
                if has_unreleased_runs(&group).map_err(unreadable)? {
                    self.reclaim.lock().note_active();
                    break;
                }
            }
        }
        let is_active_elsewhere = self.others(space).any(|report| report.reclaiming);
        let mut own = self.reclaim.lock();
        if garbage::shortage(capacity, longest_run, false) > 0 {
            own.note_short();
        }
        let is_active = own.is_active() || is_active_elsewhere;
        let is_reclaiming = own.expects_space(capacity.free <= longest_run, is_active);
        self.drives().space.set_reclaiming(is_reclaiming);
        Ok(())
    }

    /// `surveys` are those of the groups that this node leads.
    pub(crate) fn garbage_policy(
        &self,
        space: &DriveSpace,
        surveys: &[GroupSurvey],
    ) -> GarbagePolicy {
        let live_bytes = surveys.iter().map(|survey| survey.packed_bytes).sum();
        let is_moving = surveys.iter().any(|survey| {
            survey.converting_bytes > 0 || survey.drives.iter().any(|used| used.rebuild_bytes > 0)
        });
        let shortage = garbage::shortage(space.capacity(), self.longest_run(space), is_moving);
        let groups = self.router.map().groups().count().max(1) as u64;
        let own_share = shortage.div_ceil(groups) * self.led_groups().len() as u64;
        let optional_threshold = garbage::optional_threshold(&space.topology);
        let mut state = self.reclaim.lock();
        GarbagePolicy {
            optional_threshold: state.steady_threshold(optional_threshold),
            budget: state.budget.remaining(live_bytes),
            shortage: own_share.saturating_sub(state.returning_bytes()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletions_that_never_make_enough_space_end_in_507() {
        minikv_sim::run(1, async {
            let mut state = ReclaimState::default();
            let mut expects_space = |is_full, is_active| {
                state.nearly_full_at = Some(clock::now());
                state.note_short();
                state.expects_space(is_full, is_active)
            };
            assert!(!expects_space(true, false) && expects_space(true, true));
            clock::sleep(GIVE_UP_AFTER).await;
            assert!(!expects_space(true, true));
            assert!(expects_space(false, true) && expects_space(true, true));
        });
    }
}
