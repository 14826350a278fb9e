//! Tracks the clocks of the other nodes to detect whether this node's clock is wrong.
//!
//! ```text
//!   node 2 reported 12:00:03 ── 5 s ago, by this node's monotonic clock ──> its clock shows 12:00:08 now, and this one 13:00:08
//!   node 3 agrees with it ──> two of three: this clock is an hour ahead
//! ```
//! A node whose clock is off by more than a minute lets other nodes lead. A clock that is not known to
//! be wrong is not necessarily right, so nothing expires on this basis (`time`).
//!
//! Always true:
//! * a clock counts as wrong only if a majority of the nodes agree with each other and disagree
//!   with that clock, so a majority never counts as wrong;
//! * a jump of this node's clock is detected immediately, before anything uses the time, because
//!   the other clocks are tracked against the monotonic clock.
//!
//! Elsewhere: polling the other nodes (`node::cluster::follow_directory`), leadership
//! (`leader::leadership_transfer`).

use std::collections::{BTreeMap, BTreeSet};

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::NodeId;
use parking_lot::RwLock;

use super::cluster_cache::ClusterCache;
use crate::time::EARLIEST_MS;

/// Clocks agree if they differ by at most this much.
const TOLERANCE_MS: i64 = crate::time::TOLERANCE_MS as i64;

/// If a clock is wrong, returns how many milliseconds it is ahead of the majority. `others` holds
/// how many milliseconds the other clocks are ahead of it. `nodes` is the number of nodes that
/// count toward a majority.
fn error(mut others: Vec<i64>, nodes: usize) -> Option<i64> {
    let majority = nodes / 2 + 1;
    others.sort_unstable();
    let is_majority = |agreeing: &&[i64]| {
        let (first, last) = (agreeing[0], agreeing[majority - 1]);
        let is_off = first > TOLERANCE_MS || last < -TOLERANCE_MS;
        last.saturating_sub(first) <= TOLERANCE_MS && is_off
    };
    let agreeing = others.windows(majority).find(is_majority)?;
    Some(agreeing[majority / 2].saturating_neg())
}

/// One reading of a node's clock.
#[derive(Clone, Copy, Debug)]
struct Reading {
    wall_ms: u64,
    /// When it was taken, on this node's monotonic clock.
    at: Instant,
}

impl Reading {
    /// How far the other node's clock is ahead of a clock that currently shows `now_ms`.
    fn ahead_of(&self, now_ms: u64) -> i64 {
        let shows = self
            .wall_ms
            .saturating_add(self.at.elapsed().as_millis() as u64);
        let signed = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
        signed(shows) - signed(now_ms)
    }
}

/// The last reading of each other node's clock.
#[derive(Default)]
pub(super) struct Clocks(RwLock<BTreeMap<NodeId, Reading>>);

impl ClusterCache {
    /// Records the time that another node reported. `asked` is when the request was sent.
    pub fn note_clock(&self, node: NodeId, wall_ms: u64, asked: Instant) {
        let at = asked + asked.elapsed() / 2;
        let mut known = self.clocks.0.write();
        known.insert(node, Reading { wall_ms, at });
    }

    /// How far the other nodes' clocks are ahead of one that shows `now_ms`, and the number of
    /// nodes.
    fn other_clocks(&self, now_ms: u64) -> (BTreeMap<NodeId, i64>, usize) {
        let nodes: BTreeSet<NodeId> = self.with(|known| known.present().collect());
        let known = self.clocks.0.read();
        let known = known.iter().filter(|(node, _)| nodes.contains(node));
        let ahead = known.map(|(node, reading)| (*node, reading.ahead_of(now_ms)));
        (ahead.collect(), nodes.len())
    }

    /// If this node's clock, which shows `now_ms`, is wrong, returns how many milliseconds it is
    /// ahead of the majority.
    pub fn clock_error(&self, now_ms: u64) -> Option<i64> {
        let is_near = |reading: &Reading| reading.ahead_of(now_ms).abs() <= TOLERANCE_MS;
        // The common case must not allocate, because this is called for every entry.
        if self.clocks.0.read().values().all(is_near) {
            return None;
        }
        let (others, nodes) = self.other_clocks(now_ms);
        let is_set = |ahead: &i64| now_ms.saturating_add_signed(*ahead) >= EARLIEST_MS;
        error(others.into_values().filter(is_set).collect(), nodes)
    }

    /// The time for signatures: this node's, or the majority's if this node's clock is wrong.
    pub fn now_ms(&self) -> u64 {
        if !self.clock().was_right()
            && let Some(now_ms) = self.clock().trusted_ms()
        {
            return now_ms;
        }
        let now_ms = clock::wall_ms();
        match self.clock_error(now_ms) {
            Some(error) => now_ms.saturating_add_signed(error.saturating_neg()),
            None => now_ms,
        }
    }

    /// The nodes whose clocks are wrong, and by how many milliseconds each is ahead of the majority, as far as this node knows.
    pub fn clock_errors(&self, this: NodeId) -> BTreeMap<NodeId, i64> {
        let (mut clocks, nodes) = self.other_clocks(clock::wall_ms());
        clocks.insert(this, 0);
        let error_of = |(node, ahead): (&NodeId, &i64)| {
            let others = clocks.iter().filter(|(other, _)| *other != node);
            let others = others.map(|(_, other)| other.saturating_sub(*ahead));
            Some((*node, error(others.collect(), nodes)?))
        };
        clocks.iter().filter_map(error_of).collect()
    }

    /// Like `clock_error`, for a machine that has not joined yet. `ahead` is how many milliseconds
    /// its clock is ahead of this node's.
    pub fn clock_error_of_stranger(&self, this: NodeId, ahead: i64) -> Option<i64> {
        let (mut clocks, nodes) = self.other_clocks(clock::wall_ms());
        clocks.insert(this, 0);
        let clocks = clocks.into_values();
        error(clocks.map(|one| one.saturating_sub(ahead)).collect(), nodes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR: i64 = 3_600_000;

    #[test]
    fn clock_is_wrong_when_a_majority_agrees_on_another_time() {
        assert_eq!(error(vec![HOUR, HOUR + 2_000], 3), Some(-HOUR - 2_000));
        assert_eq!(error(vec![-HOUR, -HOUR], 3), Some(HOUR));
        assert_eq!(error(vec![30_000, 59_000], 3), None);
        assert_eq!(
            error(vec![HOUR, 0], 3),
            None,
            "the other node's clock is the wrong one"
        );
        assert_eq!(error(vec![HOUR], 3), None, "no majority for either time");
        assert_eq!(error(vec![HOUR], 2), None, "no majority for either time");
        assert_eq!(error(vec![HOUR, -HOUR], 3), None, "no two clocks agree");
        assert_eq!(error(vec![HOUR, HOUR, 0, 0], 5), None);
        assert_eq!(error(vec![HOUR, HOUR, HOUR, 0], 5), Some(-HOUR));
        assert_eq!(
            error(vec![-HOUR], 1),
            Some(HOUR),
            "a joining machine and a single node"
        );
        assert_eq!(error(vec![i64::MIN, i64::MAX], 3), None);
    }

    proptest! {
        /// Otherwise no node would be left to lead.
        #[test]
        fn majority_of_clocks_is_never_wrong(clocks in prop::collection::vec(-4..4i64, 1..8)) {
            let wrong = |at: &usize| {
                let others = clocks.iter().enumerate().filter(|(other, _)| other != at);
                let others = others.map(|(_, other)| (other - clocks[*at]) * 40_000);
                error(others.collect(), clocks.len()).is_some()
            };
            let wrong = (0..clocks.len()).filter(wrong).count();
            prop_assert!(wrong * 2 < clocks.len(), "{wrong} of {clocks:?}");
        }
    }
}
