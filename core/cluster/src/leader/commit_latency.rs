//! Estimates how fast each voter of a group would commit as its leader. Pure.
//!
//! A leader waits for its own fsync, and for the round trip and the fsync of the nearest majority.
//!
//! Always true:
//! * a voter that may receive a group is well below the latency at which it would lose it again;
//! * a missing measurement makes no voter slow.
//!
//! Elsewhere: the transfers that follow (`balance`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minikv_proto::control::Latencies;

/// Smaller differences are not worth an election.
const MARGIN: Duration = Duration::from_millis(16);

/// A voter's commit latency, compared with that of the group's best voter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Speed {
    /// It may receive the group.
    Fast,
    /// It may keep the group.
    Moderate,
    /// It should give the group away.
    Slow,
}

/// The reports of the nodes that respond.
#[derive(Default)]
pub struct CommitLatencies(pub BTreeMap<u64, Latencies>);

impl CommitLatencies {
    fn fsync(&self, node: u64) -> Option<Duration> {
        let micros = self.0.get(&node)?.fsync_us;
        (micros > 0).then(|| Duration::from_micros(micros))
    }

    /// The shorter of the two nodes' measurements, because a busy node measures too much.
    fn round_trip(&self, one: u64, other: u64) -> Option<Duration> {
        let measured = [(one, other), (other, one)]
            .into_iter()
            .filter_map(|(from, to)| {
                let mut trips = self.0.get(&from)?.round_trips.iter();
                Some(Duration::from_micros(
                    trips.find(|trip| trip.node == to)?.time_us,
                ))
            });
        measured.min()
    }

    fn commit(&self, leader: u64, voters: &BTreeSet<u64>) -> Option<Duration> {
        self.0.get(&leader)?;
        // A node that has just started must not look faster than the others.
        let slowest = voters.iter().filter_map(|voter| self.fsync(*voter)).max();
        let fsync = |node| self.fsync(node).or(slowest).unwrap_or_default();
        let followers = voters
            .iter()
            .filter(|voter| **voter != leader && self.0.contains_key(voter));
        let acknowledgments =
            followers.filter_map(|voter| Some(self.round_trip(leader, *voter)? + fsync(*voter)));
        let mut times: Vec<Duration> = acknowledgments.chain([Duration::ZERO]).collect();
        times.sort_unstable();
        Some(fsync(leader).max(*times.get(voters.len() / 2)?))
    }

    pub fn speed(&self, leader: u64, voters: &BTreeSet<u64>) -> Speed {
        let best = voters
            .iter()
            .filter_map(|voter| self.commit(*voter, voters))
            .min();
        match self.commit(leader, voters).zip(best) {
            Some((own, best)) if own > 2 * best + MARGIN => Speed::Slow,
            Some((own, best)) if own > best * 3 / 2 + MARGIN / 2 => Speed::Moderate,
            _ => Speed::Fast,
        }
    }
}

#[cfg(test)]
mod tests {
    use minikv_proto::control::RoundTrip;

    use super::Speed::{Fast, Moderate, Slow};
    use super::*;

    /// Times are in milliseconds. The round trips are those from 1 to 2, from 2 to 3, and from 3 to 1.
    fn reports(fsyncs: [u64; 3], round_trips: [u64; 3]) -> CommitLatencies {
        let report = |at: usize| Latencies {
            fsync_us: fsyncs[at] * 1_000,
            round_trips: vec![RoundTrip {
                node: (at as u64 + 1) % 3 + 1,
                time_us: round_trips[at] * 1_000,
            }],
        };
        CommitLatencies((1..).zip([0, 1, 2].map(report)).collect())
    }

    fn speeds(reports: &CommitLatencies) -> [Speed; 3] {
        [1, 2, 3].map(|node| reports.speed(node, &[1, 2, 3].into()))
    }

    #[test]
    fn distant_node_and_slow_disk_are_slow_only_beside_a_fast_majority() {
        assert_eq!(speeds(&reports([1; 3], [1, 150, 150])), [Fast, Fast, Slow]);
        assert_eq!(speeds(&reports([200, 1, 1], [1; 3])), [Slow, Fast, Fast]);
        assert_eq!(
            speeds(&reports([1; 3], [20, 45, 50])),
            [Fast, Fast, Moderate]
        );
        assert_eq!(speeds(&reports([1; 3], [150; 3])), [Fast; 3]);
        assert_eq!(speeds(&reports([200, 200, 1], [1; 3])), [Fast; 3]);
        assert_eq!(speeds(&reports([200, 1, 1], [1, 150, 1])), [Fast; 3]);
    }

    #[test]
    fn missing_measurements_make_no_node_slow() {
        assert_eq!(speeds(&reports([40, 0, 0], [1; 3])), [Fast; 3]);
        let mut near_node_is_down = reports([1; 3], [1, 150, 150]);
        near_node_is_down.0.remove(&2);
        assert_eq!(speeds(&near_node_is_down), [Fast; 3]);
        assert_eq!(speeds(&CommitLatencies::default()), [Fast; 3]);
    }
}
