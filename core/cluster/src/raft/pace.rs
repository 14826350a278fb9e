//! Sets the speed of openraft's clock for one member of a group. It runs slower when disks are
//! slow or nodes are far apart, which lengthens its timeouts.
//!
//! An election takes about five sequential fsyncs: the candidate and the voters save the vote
//! before sending it, each behind its disk's pending writes, and the new leader saves it again.
//! With timeouts for fast disks and 200 ms fsyncs, the next candidate would start before the
//! previous one could win. openraft's timeouts are fixed at startup, so its clock (`runtime`) is
//! slowed instead, which scales all of them together.
//!
//! ```text
//!   leader    ── append, "the majority's fsyncs take 200 ms" ──> followers      election timeout 1 s instead of 400 ms
//!       └────<── appended, "mine take 210 ms" ─────────────────────┘
//! ```
//! Always true:
//! * as long as a majority's fsyncs take at most 80 ms, the timeouts are those set in `handle`. At
//!   500 ms per fsync they reach their maximum, six times as long;
//! * a leader uses the majority's fsync time, and each follower the slower of that and its own. So
//!   no follower times out between two heartbeats, and one slow disk does not delay the election of
//!   another leader;
//! * the heartbeat interval is at least 1.5 times the longest round trip to a voter, up to the same
//!   maximum. If the routes to a majority become longer, it follows with their first heartbeat.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::NodeId;
use minikv_storage::log::Log;
use parking_lot::Mutex;

use super::runtime::Slowdown;
use super::timeouts::{ELECTION_TIMEOUT, HEARTBEAT_INTERVAL};

/// Sequential fsyncs per election.
const ELECTION_FSYNCS: u32 = 5;
const MOST: f64 = 6.25;
/// The fsync time at which `MOST` is reached. A disk that hung for a minute must not make the
/// leader wait that long for a lost response.
const SLOWEST_FSYNC: Duration = Duration::from_millis(500);
/// How long a member's reported fsync time stays valid.
const BELIEVED_FOR: Duration = Duration::from_secs(10);

/// How long the duration of a member's last heartbeat counts.
const HEARTBEAT_VALID_FOR: Duration = Duration::from_secs(1);

/// See the file header.
pub(crate) struct Pace {
    log: Arc<Log>,
    pub slowdown: Arc<Slowdown>,
    known: Mutex<FsyncReports>,
}

#[derive(Default)]
struct FsyncReports {
    /// The fsync times of other members, and when they were reported.
    others: BTreeMap<NodeId, (Duration, Instant)>,
    /// Fsyncs of a majority take at most this long.
    majority: Duration,
    leads: bool,
    /// When a leader was last heard from. `None`: not yet.
    led_at: Option<Instant>,
    /// The longest round trip from this member to a voter.
    round_trip: Duration,
    /// The same for the leader.
    leader_round_trip: Duration,
    /// How long each member took for its last heartbeat, and when that ended.
    heartbeats: BTreeMap<NodeId, (Duration, Instant)>,
}

impl FsyncReports {
    /// On the leader: `round_trip`, or more if a majority has just taken longer.
    fn current_round_trip(&self) -> Duration {
        let is_long = |(took, _): &(Duration, Instant)| {
            *took > self.round_trip && distance_factor(*took) > 1.0
        };
        if !self.heartbeats.values().any(is_long) {
            return self.round_trip;
        }
        let recent = self
            .heartbeats
            .values()
            .filter(|(_, at)| at.elapsed() < HEARTBEAT_VALID_FOR);
        let times = recent.map(|(took, _)| *took).chain([Duration::ZERO]);
        majority(times.collect())
            .unwrap_or_default()
            .max(self.round_trip)
    }
}

/// The latencies that a leader sends with each append.
#[derive(Clone, Copy)]
pub(crate) struct LeaderLatency {
    /// The majority's fsync time.
    pub fsync_ms: u32,
    pub round_trip_ms: u32,
}

/// How many times longer than usual the timeouts must be.
fn factor(fsync: Duration) -> f64 {
    let election = fsync * ELECTION_FSYNCS;
    (election.as_secs_f64() / ELECTION_TIMEOUT.as_secs_f64()).clamp(1.0, MOST)
}

fn distance_factor(round_trip: Duration) -> f64 {
    (1.5 * round_trip.as_secs_f64() / HEARTBEAT_INTERVAL.as_secs_f64()).clamp(1.0, MOST)
}

/// The longest fsync time within the fastest majority, from the members' reports. `None` if there
/// are too few reports.
fn majority(mut members: Vec<Duration>) -> Option<Duration> {
    members.sort_unstable();
    let known = members.len();
    members.get(known / 2).copied().filter(|_| known > 1)
}

fn timeout(fsync: Duration, usual: Duration) -> Duration {
    usual.max(fsync.min(SLOWEST_FSYNC) * 4)
}

fn millis(time: Duration) -> u32 {
    u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
}

impl Pace {
    pub fn new(log: Arc<Log>) -> Arc<Pace> {
        let pace = Pace {
            log,
            slowdown: Arc::default(),
            known: Mutex::default(),
        };
        pace.change(|_| {});
        Arc::new(pace)
    }

    fn change<T>(&self, change: impl FnOnce(&mut FsyncReports) -> T) -> T {
        let own = self.log.usual_fsync();
        let mut known = self.known.lock();
        let changed = change(&mut known);
        let (fsync, round_trip) = if known.leads {
            (known.majority, known.current_round_trip())
        } else {
            (
                known.majority.max(own),
                known.round_trip.max(known.leader_round_trip),
            )
        };
        self.slowdown
            .set(factor(fsync).max(distance_factor(round_trip)));
        changed
    }

    /// This node's fsync time in milliseconds, as reported to other members.
    pub(crate) fn own_ms(&self) -> u32 {
        millis(self.log.usual_fsync())
    }

    /// Whether fsyncs here or on the majority are slow enough to lengthen the timeouts.
    pub(super) fn has_slow_disks(&self) -> bool {
        let own = self.log.usual_fsync();
        factor(self.known.lock().majority.max(own)) > 1.0
    }

    pub(super) fn round_trip(&self) -> Duration {
        self.known.lock().round_trip
    }

    pub(super) fn set_round_trip(&self, longest: Duration) {
        self.change(|known| known.round_trip = longest);
    }

    pub(super) fn note_heartbeat(&self, member: NodeId, took: Duration) {
        self.change(|known| known.heartbeats.insert(member, (took, clock::now())));
    }

    /// Records that this member leads.
    pub fn lead(&self) -> LeaderLatency {
        self.change(|known| {
            known.leads = true;
            LeaderLatency {
                fsync_ms: millis(known.majority),
                round_trip_ms: millis(known.current_round_trip()),
            }
        })
    }

    /// Records an append from a leader.
    pub fn follow(&self, leader: LeaderLatency) {
        self.change(|known| {
            known.leads = false;
            known.led_at = Some(clock::now());
            known.majority = Duration::from_millis(leader.fsync_ms.into());
            known.leader_round_trip = Duration::from_millis(leader.round_trip_ms.into());
        });
    }

    /// Records a heartbeat from the leader of a sleeping group.
    pub(super) fn note_leader_alive(&self) {
        self.known.lock().led_at = Some(clock::now());
    }

    /// When a leader was last heard from. `None`: not yet.
    pub(super) fn led_at(&self) -> Option<Instant> {
        self.known.lock().led_at
    }

    /// Records another member's fsync time.
    pub fn heard(&self, from: NodeId, fsync_ms: u32) {
        let own = self.log.usual_fsync();
        self.change(|known| {
            let now = clock::now();
            let fsync = Duration::from_millis(fsync_ms.into());
            known.others.insert(from, (fsync, now));
            known
                .others
                .retain(|_, (_, said_at)| now.since(*said_at) < BELIEVED_FOR);
            let others = known.others.values().map(|(fsync, _)| *fsync);
            if let Some(majority) = majority(others.chain([own]).collect()) {
                known.majority = majority;
            }
        });
    }

    /// The time that a member gets to fsync an append, behind its pending writes, and to respond.
    /// At least `usual`.
    pub(crate) fn fsync_timeout(&self, member: NodeId, usual: Duration) -> Duration {
        let known = self.known.lock();
        let fsync = known.others.get(&member).map(|(fsync, _)| *fsync);
        timeout(fsync.unwrap_or(known.majority), usual) + known.round_trip
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// The documented recovery times hold for fsyncs of up to 80 ms. On slower disks, an election
    /// has time to finish.
    #[test]
    fn timeouts_grow_only_on_slow_disks() {
        for fast in [0, 1, 20, 80] {
            assert_eq!(factor(fast * MS), 1.0);
        }
        assert_eq!(factor(200 * MS), 2.5);
        assert_eq!(factor(500 * MS), 6.25);
        assert_eq!(factor(30_000 * MS), MOST);
    }

    #[test]
    fn heartbeat_interval_exceeds_the_round_trip() {
        assert_eq!(distance_factor(90 * MS), 1.0);
        for round_trip in [160 * MS, 300 * MS, 600 * MS] {
            let timeout = HEARTBEAT_INTERVAL.mul_f64(distance_factor(round_trip));
            assert!(timeout > round_trip.mul_f64(1.4), "{round_trip:?}");
        }
        assert_eq!(distance_factor(60_000 * MS), MOST);
    }

    /// A node hangs for a minute, resumes and is killed. The leader must soon notice that its last
    /// message was lost.
    #[test]
    fn timeout_is_capped_after_a_disk_hang() {
        assert_eq!(timeout(5 * MS, 1_000 * MS), 1_000 * MS);
        assert_eq!(timeout(500 * MS, 1_000 * MS), 2_000 * MS);
        assert_eq!(timeout(60_000 * MS, 1_000 * MS), 2_000 * MS);
        assert_eq!(factor(SLOWEST_FSYNC), MOST);
    }

    /// Two members can elect a leader without the third.
    #[test]
    fn one_slow_disk_of_three_does_not_count() {
        let majority = |ms: &[u32]| majority(ms.iter().map(|ms| *ms * MS).collect());
        assert_eq!(majority(&[500, 1, 2]), Some(2 * MS));
        assert_eq!(majority(&[500, 1, 400]), Some(400 * MS));
        assert_eq!(majority(&[500, 1, 2, 400, 3]), Some(3 * MS));
        assert_eq!(majority(&[500, 1]), Some(500 * MS), "the third is dead");
        assert_eq!(majority(&[500]), None, "no other member has reported yet");
    }
}
