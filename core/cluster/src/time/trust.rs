//! The rules that decide whether a node's time is trusted. Pure: the caller reads the clocks.
//!
//! The *carried time* is the last trusted time plus the uptime since then. While time is trusted, that
//! is the current time. Trusted time is good enough for timestamps, but not to delete by (`floor`).
//!
//! Always true:
//! * a start or a jump of the wall clock ends trust, and only evidence restores it;
//! * only a trusted time lowers the carried time;
//! * a clock that shows a date before 2020 has not been set, however many others agree with it.

use minikv_proto::control::{Floor, Time as PeerTime};

/// Clocks agree if they differ by at most this much.
pub const TOLERANCE_MS: u64 = 60_000;
/// 2020-01-01.
pub const EARLIEST_MS: u64 = 1_577_836_800_000;
const DAY_MS: u64 = 86_400_000;
/// A single node takes a gap of up to this length for downtime.
const MAX_GAP_MS: u64 = 7 * DAY_MS;

pub(super) fn agree(one_ms: u64, other_ms: u64) -> bool {
    one_ms.abs_diff(other_ms) <= TOLERANCE_MS
}

/// Whether a clock could have moved from `before_ms` to `now_ms` during an ordinary downtime.
pub(super) fn is_ordinary_gap(before_ms: u64, now_ms: u64) -> bool {
    (before_ms.saturating_sub(TOLERANCE_MS)..=before_ms.saturating_add(MAX_GAP_MS))
        .contains(&now_ms)
}

pub(super) fn is_far_behind(time_ms: u64, other_ms: u64) -> bool {
    other_ms.saturating_sub(time_ms) > DAY_MS
}

/// One reading of both clocks of this node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reading {
    pub wall_ms: u64,
    pub monotonic_ms: u64,
}

/// Whether the clock has jumped forward so soon after a start that it may have been behind ever since,
/// as on a machine that boots with the time of its shutdown.
pub(super) fn started_behind(start: Reading, now: Reading) -> bool {
    let uptime_ms = now.monotonic_ms.saturating_sub(start.monotonic_ms);
    uptime_ms <= DAY_MS && now.wall_ms.saturating_sub(start.wall_ms) > uptime_ms + TOLERANCE_MS
}

/// What a node remembers across restarts (docs/internals/formats/data-dir.md).
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct SavedTime {
    #[prost(uint64, tag = "1")]
    pub carried_ms: u64,
    /// The last reading of a wall clock that a single node does not trust.
    #[prost(uint64, optional, tag = "2")]
    pub suspect_ms: Option<u64>,
    /// The uptime that the node has spent with that clock.
    #[prost(uint64, tag = "3")]
    pub waited_ms: u64,
    /// Absent before release 0.7 and after a restore. The carried time is then the first floor.
    #[prost(message, optional, tag = "4")]
    pub floor: Option<Floor>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Trust {
    /// As of `last`.
    pub saved: SavedTime,
    last: Reading,
    /// Whether the time was trusted at `last`.
    is_trusted: bool,
    /// Whether the carried time includes no downtime, because time has been trusted since the start.
    is_continuous: bool,
    /// The monotonic time of the start, or at which time was last trusted.
    since_ms: u64,
}

impl Trust {
    pub(super) fn new(saved: SavedTime, now: Reading) -> Trust {
        Trust {
            saved,
            last: now,
            since_ms: now.monotonic_ms,
            ..Trust::default()
        }
    }

    fn elapsed_ms(&self, now: Reading) -> u64 {
        now.monotonic_ms.saturating_sub(self.last.monotonic_ms)
    }

    pub(super) fn untrusted_for_ms(&self, now: Reading) -> u64 {
        now.monotonic_ms.saturating_sub(self.since_ms)
    }

    pub(super) fn carried_ms(&self, now: Reading) -> u64 {
        self.saved.carried_ms.saturating_add(self.elapsed_ms(now))
    }

    pub(super) fn trusted_ms(&self, now: Reading) -> Option<u64> {
        let is_steady = agree(
            now.wall_ms,
            self.last.wall_ms.saturating_add(self.elapsed_ms(now)),
        );
        (self.is_trusted && is_steady).then(|| prefer_own(now, self.carried_ms(now)))
    }

    /// Moves the carried time forward, and ends trust if the wall clock has jumped.
    pub(super) fn advance(&mut self, now: Reading) {
        if let Some(time_ms) = self.trusted_ms(now) {
            return self.accept(now, time_ms);
        }
        self.saved.carried_ms = self.carried_ms(now);
        self.saved.waited_ms = self.saved.waited_ms.saturating_add(self.elapsed_ms(now));
        (self.last, self.is_trusted) = (now, false);
    }

    /// Trusts this time, unless it comes from a clock that was never set.
    pub(super) fn accept(&mut self, now: Reading, time_ms: u64) {
        if time_ms >= EARLIEST_MS {
            let saved = SavedTime {
                carried_ms: prefer_own(now, time_ms),
                ..SavedTime::default()
            };
            *self = Trust {
                is_trusted: true,
                is_continuous: true,
                ..Trust::new(saved, now)
            };
        }
    }

    /// The rule of a node that has no other clock to compare with.
    pub(super) fn judge_alone(&mut self, now: Reading) {
        self.advance(now);
        let SavedTime {
            carried_ms,
            suspect_ms,
            ..
        } = self.saved;
        let is_same_clock = suspect_ms.is_some_and(|suspect| is_ordinary_gap(suspect, now.wall_ms));
        // A restart must not turn a jump into downtime.
        let is_still_ahead = is_same_clock && suspect_ms > Some(carried_ms);
        let is_downtime =
            !self.is_continuous && !is_still_ahead && is_ordinary_gap(carried_ms, now.wall_ms);
        if !is_same_clock {
            self.saved.waited_ms = 0;
        }
        (self.is_trusted, self.saved.suspect_ms) = (false, Some(now.wall_ms));
        let has_waited = self.saved.waited_ms >= DAY_MS && !is_far_behind(now.wall_ms, carried_ms);
        if agree(carried_ms, now.wall_ms) || is_downtime || has_waited {
            self.accept(now, now.wall_ms);
        }
    }

    /// The rule of a cluster of `nodes` nodes. `clocks` are current, and include this node's unless it
    /// is a gateway.
    pub(super) fn judge_in_cluster(&mut self, now: Reading, clocks: &[PeerTime], nodes: usize) {
        self.advance(now);
        if let Some(time_ms) = majority_ms(clocks, nodes) {
            return self.accept(now, time_ms);
        }
        if self.is_trusted {
            return;
        }
        let trusted = clocks
            .iter()
            .filter(|clock| clock.trusted)
            .map(|clock| clock.carried_ms);
        match trusted.clone().min().zip(trusted.max()) {
            Some((earliest, latest)) if agree(earliest, latest) => self.accept(now, earliest),
            Some(_) => {}
            None if self.is_continuous && agree(self.saved.carried_ms, now.wall_ms) => {
                self.accept(now, now.wall_ms)
            }
            // This node may have been offline for much longer than the others.
            None => {
                let times = clocks.iter().map(|clock| clock.carried_ms);
                let times = times
                    .filter(|time| !self.is_continuous && !agree(*time, self.saved.carried_ms));
                self.saved.carried_ms = times.fold(self.saved.carried_ms, u64::max);
            }
        }
    }
}

fn prefer_own(now: Reading, time_ms: u64) -> u64 {
    if agree(now.wall_ms, time_ms) {
        now.wall_ms
    } else {
        time_ms
    }
}

/// The time on which the wall clocks of a majority of `nodes` agree.
pub fn majority_ms(clocks: &[PeerTime], nodes: usize) -> Option<u64> {
    let majority = nodes / 2 + 1;
    let mut walls: Vec<u64> = clocks
        .iter()
        // A gateway must not trust a clock that its only node distrusts.
        .filter(|clock| nodes > 1 || clock.trusted || clock.carried_ms == 0)
        .map(|clock| clock.wall_ms)
        .filter(|wall| *wall >= EARLIEST_MS)
        .collect();
    walls.sort_unstable();
    let agreeing = walls
        .windows(majority)
        .find(|some| agree(some[0], some[majority - 1]))?;
    Some(agreeing[majority / 2])
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000_000;
    const AHEAD: u64 = NOW + 3_650 * DAY_MS;

    fn at(wall_ms: u64, monotonic_ms: u64) -> Reading {
        Reading {
            wall_ms,
            monotonic_ms,
        }
    }

    fn started(carried_ms: u64) -> Trust {
        Trust::new(
            SavedTime {
                carried_ms,
                ..SavedTime::default()
            },
            at(0, 0),
        )
    }

    fn alone(trust: &mut Trust, now: Reading) -> bool {
        trust.judge_alone(now);
        trust.trusted_ms(now).is_some()
    }

    /// The first of `walls` is this node's. The nodes in `running` trust their clocks.
    fn polled(trust: &mut Trust, walls: &[u64], running: &[u64], nodes: usize) -> Option<u64> {
        let restarted = walls.iter().map(|&wall_ms| PeerTime {
            wall_ms,
            ..PeerTime::default()
        });
        let running = running.iter().map(|&wall_ms| PeerTime {
            wall_ms,
            carried_ms: wall_ms,
            trusted: true,
            floor: None,
        });
        let now = at(walls[0], 0);
        trust.judge_in_cluster(now, &restarted.chain(running).collect::<Vec<_>>(), nodes);
        trust.trusted_ms(now)
    }

    #[test]
    fn restarted_node_needs_a_majority_or_a_clock_that_kept_running() {
        let judge = |walls: &[u64], running: &[u64], nodes| {
            polled(&mut started(NOW), walls, running, nodes)
        };
        assert_eq!(judge(&[NOW], &[], 3), None);
        assert_eq!(judge(&[NOW, AHEAD], &[], 3), None);
        assert_eq!(judge(&[AHEAD, NOW, NOW], &[], 3), Some(NOW));
        assert_eq!(judge(&[AHEAD], &[NOW], 3), Some(NOW));
        assert_eq!(judge(&[AHEAD, AHEAD, NOW], &[], 5), None);
        assert_eq!(judge(&[NOW], &[NOW, AHEAD], 5), None);
        assert_eq!(judge(&[5, 5, 5], &[], 3), None);
    }

    #[test]
    fn jump_ends_trust_at_once_and_a_majority_lowers_the_carried_time() {
        let mut trust = started(AHEAD);
        assert_eq!(polled(&mut trust, &[NOW, NOW], &[], 3), Some(NOW));
        assert_eq!(polled(&mut trust, &[NOW, AHEAD], &[], 3), Some(NOW));
        assert_eq!(trust.trusted_ms(at(AHEAD, 1)), None);
        assert_eq!(trust.carried_ms(at(AHEAD, 1)), NOW + 1);
    }

    #[test]
    fn single_node_accepts_up_to_a_week_of_downtime() {
        let walls = [NOW, NOW + 7 * DAY_MS, NOW + 8 * DAY_MS, NOW - DAY_MS, 0];
        assert_eq!(
            walls.map(|wall| alone(&mut started(NOW), at(wall, 0))),
            [true, true, false, false, false]
        );
    }

    #[test]
    fn restart_neither_hides_a_jump_nor_restarts_the_wait() {
        let (mut trust, jumped, half) = (started(NOW), NOW + 2 * DAY_MS, DAY_MS / 2);
        assert!(alone(&mut trust, at(NOW, 0)));
        assert!(!alone(&mut trust, at(jumped, 0)));
        assert!(!alone(&mut trust, at(jumped + half, half)));
        let restarted = || Trust::new(trust.saved, at(0, 0));
        assert!(alone(&mut restarted(), at(NOW + DAY_MS, 0)), "corrected");
        assert!(!alone(&mut restarted(), at(jumped + half, 0)));
        assert!(alone(&mut restarted(), at(jumped + DAY_MS, half)));
        assert!(!alone(&mut restarted(), at(AHEAD, half)), "another jump");
    }

    #[test]
    fn unset_clock_is_never_trusted() {
        let mut trust = started(0);
        assert!(!alone(&mut trust, at(0, 0)));
        assert!(!alone(&mut trust, at(2 * DAY_MS, 2 * DAY_MS)));
    }

    #[test]
    fn waiting_does_not_make_a_reset_clock_trusted() {
        let mut trust = started(AHEAD);
        assert!(!alone(&mut trust, at(NOW, 0)));
        assert!(!alone(&mut trust, at(NOW + 2 * DAY_MS, 2 * DAY_MS)));
    }

    #[test]
    fn gateway_does_not_follow_a_clock_that_its_only_node_distrusts() {
        let mut trust = started(NOW);
        assert_eq!(polled(&mut trust, &[NOW], &[], 1), Some(NOW));
        let jumped = PeerTime {
            wall_ms: AHEAD,
            carried_ms: NOW,
            ..PeerTime::default()
        };
        trust.judge_in_cluster(at(NOW, 0), &[jumped], 1);
        assert_eq!(trust.trusted_ms(at(NOW, 0)), Some(NOW));
    }

    #[test]
    fn only_an_early_jump_forward_shows_that_the_start_was_behind() {
        let later = [
            at(AHEAD, 5),
            at(NOW + 9, 5),
            at(0, 5),
            at(AHEAD, 2 * DAY_MS),
        ];
        assert_eq!(
            later.map(|now| started_behind(at(NOW, 0), now)),
            [true, false, false, false]
        );
    }
}
