//! How far a rebuild or drain is, and how long the rest will take.
//!
//! Each leader compares the successive surveys of its groups, so fragments also count as done when
//! their pack is converted or dropped. Nothing is stored: a new leader counts from zero.

use std::collections::BTreeMap;
use std::time::Duration;

use minikv_base::env::clock::Instant;
use minikv_proto::control::RebuildProgress;
use minikv_proto::drive::GroupSurvey;

/// The rate is the mean over one to two times this.
const RATE_WINDOW: Duration = Duration::from_secs(300);

/// All sizes are bytes of fragments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RebuildEstimate {
    pub done_bytes: u64,
    pub left_bytes: u64,
    pub bytes_per_second: u64,
    /// `None` without a rate, or if a group is stalled or has not responded.
    pub seconds_left: Option<u64>,
}

/// What one node has seen of the groups that it leads.
#[derive(Clone, Default)]
pub(crate) struct RebuildHistory {
    left_by_group: BTreeMap<u32, u64>,
    latest: Option<Rebuild>,
}

#[derive(Clone, Copy)]
struct Rebuild {
    began: Instant,
    ended: Option<Instant>,
    done: u64,
    /// Two earlier values of `done`, the older one first.
    marks: [(Instant, u64); 2],
}

fn left_in(survey: &GroupSurvey) -> u64 {
    survey.drives.iter().map(|used| used.rebuild_bytes).sum()
}

fn is_rebuilding(survey: &GroupSurvey) -> bool {
    survey.rebuilding_bytes > 0
}

impl RebuildHistory {
    pub(crate) fn observe(&mut self, surveys: &[GroupSurvey], now: Instant) {
        let left = surveys.iter().map(|survey| (survey.group, left_in(survey)));
        let before = std::mem::replace(&mut self.left_by_group, left.collect());
        let is_running = surveys.iter().any(is_rebuilding);
        if let Some(rebuild) = self.latest.as_mut().filter(|one| one.ended.is_none()) {
            for (group, left) in &self.left_by_group {
                rebuild.done += before.get(group).map_or(0, |was| was.saturating_sub(*left));
            }
            if now - rebuild.marks[1].0 >= RATE_WINDOW {
                rebuild.marks = [rebuild.marks[1], (now, rebuild.done)];
            }
            rebuild.ended = (!is_running).then_some(now);
        } else if is_running {
            self.latest = Some(Rebuild {
                began: now,
                ended: None,
                done: 0,
                marks: [(now, 0); 2],
            });
        }
    }

    /// The progress as of these surveys. They are not recorded, because they may overtake a scan.
    pub(crate) fn progress(&self, surveys: &[GroupSurvey], now: Instant) -> RebuildProgress {
        let mut history = self.clone();
        history.observe(surveys, now);
        let Some(rebuild) = history.latest else {
            return RebuildProgress::default();
        };
        let ms_since = |time: Instant| (now - time).as_millis() as u64;
        let (marked, done_then) = rebuild.marks[0];
        let rate = (rebuild.done - done_then)
            .saturating_mul(1000)
            .checked_div(ms_since(marked));
        RebuildProgress {
            done_bytes: rebuild.done,
            bytes_per_second: rate.unwrap_or(0),
            began_ms_ago: ms_since(rebuild.began),
            ended_ms_ago: rebuild.ended.map(ms_since),
        }
    }
}

/// Sums up the leaders. `None` if nothing is being rebuilt or drained.
pub(crate) fn estimate(
    surveys: &[GroupSurvey],
    leaders: &[RebuildProgress],
    has_all_groups: bool,
) -> Option<RebuildEstimate> {
    if !surveys.iter().any(is_rebuilding) {
        return None;
    }
    let running = leaders.iter().filter(|one| one.ended_ms_ago.is_none());
    let age = running.clone().map(|one| one.began_ms_ago).max();
    // A leader that finished before the others began took part in an earlier rebuild.
    let current = leaders.iter().filter(|one| one.ended_ms_ago <= age);
    let bytes_per_second: u64 = running.map(|one| one.bytes_per_second).sum();
    let left_bytes: u64 = surveys.iter().map(left_in).sum();
    let is_stalled = |survey: &GroupSurvey| left_in(survey) > 0 && !is_rebuilding(survey);
    let has_end = has_all_groups && bytes_per_second > 0 && !surveys.iter().any(is_stalled);
    Some(RebuildEstimate {
        done_bytes: current.map(|one| one.done_bytes).sum(),
        left_bytes,
        bytes_per_second,
        seconds_left: has_end.then(|| left_bytes.div_ceil(bytes_per_second)),
    })
}
