//! The job that spreads leaders evenly over the nodes that commit quickly. It runs on the leader of group 0.
//!
//! Always true:
//! * a group moves only to a voter that has caught up, because a leader accepts no writes until its
//!   successor has taken over;
//! * a node that fails after it was given groups waits longer each time. Every change of leader
//!   restarts the group's TTLs, which a node that keeps restarting would otherwise extend forever;
//! * a leader loses a group only after it was slow in several consecutive checks. That counts as a
//!   failure, so a node whose speed keeps changing does not keep causing elections;
//! * a group whose replicas are moving keeps its leader.
//!
//! Elsewhere: which nodes are eligible, and which groups move (`leader::balance`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::jobs::{Job, JobError};
use minikv_cluster::group::cluster_cache::{ClusterState, node_state};
use minikv_cluster::leader::balance::{self, Handover, Leadership};
use minikv_cluster::leader::commit_latency::{CommitLatencies, Speed};
use minikv_proto::peer::{LeadingResponse, Led};
use minikv_proto::row::NodeState;

use crate::Node;

/// A node receives groups after it has been eligible in this many consecutive checks, and loses one after
/// it has been slow in as many.
const MIN_CHECKS: u32 = 3;
/// The longest wait, a day at the default interval. After as many checks without a failure, earlier
/// failures no longer count.
const MAX_CHECKS: u32 = 5_760;
const BACKOFF_FACTOR: u32 = 4;

/// What the checks have seen of one node.
#[derive(Default)]
struct NodeHistory {
    started_ms: u64,
    /// Consecutive checks in which the same process was eligible.
    checks: u32,
    failures: u32,
    /// Whether it has gained a group since its last failure.
    has_received: bool,
    /// For each group that it leads slowly, the consecutive checks in which it did.
    slow_checks: BTreeMap<GroupId, u32>,
}

impl NodeHistory {
    /// `started_ms` is `None` if the node is not eligible.
    fn record(&mut self, started_ms: Option<u64>) {
        if started_ms != Some(self.started_ms) {
            self.checks = 0;
            self.failures += u32::from(std::mem::take(&mut self.has_received));
        }
        if let Some(started_ms) = started_ms {
            self.started_ms = started_ms;
            self.checks = self.checks.saturating_add(1);
        }
        if self.checks > MAX_CHECKS {
            (self.failures, self.has_received) = (0, false);
        }
    }

    /// Leaves `is_slow` set only for the groups that have been slow for long enough.
    fn record_speed(&mut self, groups: &mut BTreeMap<GroupId, Leadership>) {
        let earlier = std::mem::take(&mut self.slow_checks);
        for (id, group) in groups.iter_mut().filter(|(_, group)| group.is_slow) {
            let checks = earlier.get(id).map_or(1, |checks| checks.saturating_add(1));
            self.slow_checks.insert(*id, checks);
            group.is_slow = checks >= MIN_CHECKS;
        }
    }

    fn is_stable(&self) -> bool {
        let needed = MIN_CHECKS.saturating_mul(BACKOFF_FACTOR.saturating_pow(self.failures));
        self.checks >= needed.min(MAX_CHECKS)
    }
}

/// Runs until the node is dropped.
pub(crate) async fn run(node: Weak<Node>, interval: Duration, job: Job) {
    let mut histories = BTreeMap::new();
    loop {
        clock::sleep(interval).await;
        let Some(node) = node.upgrade() else {
            return;
        };
        job.report(check(&node, &mut histories).await);
    }
}

async fn check(node: &Node, histories: &mut BTreeMap<u64, NodeHistory>) -> Result<(), JobError> {
    let directory = node.router.groups.find(GroupId::DIRECTORY);
    if !directory.is_some_and(|group| group.leads()) {
        for history in histories.values_mut() {
            history.checks = 0;
            history.slow_checks.clear();
        }
        return Ok(());
    }
    let known = node.directory_now().await?;
    let (reports, latencies) = node.leader_reports(&known).await;
    histories.retain(|id, _| reports.iter().any(|(present, _)| present.0 == *id));
    let mut groups = BTreeMap::new();
    for (NodeId(id), report) in reports {
        let LeadingResponse {
            groups: led,
            may_lead,
            started_ms,
        } = report.unwrap_or_default();
        let is_active = known.nodes.get(&id).map(node_state) == Some(NodeState::Active);
        let history = histories.entry(id).or_default();
        history.record((may_lead && is_active).then_some(started_ms));
        let mut led = led
            .iter()
            .filter_map(|led| leadership(&known, &latencies, id, led))
            .collect();
        history.record_speed(&mut led);
        groups.append(&mut led);
    }
    let stable = histories.iter().filter(|(_, history)| history.is_stable());
    let stable = stable.map(|(id, _)| *id).collect();
    let is_slow = |handover: &Handover| groups[&GroupId(handover.group)].is_slow;
    let mut plan = balance::plan(groups.clone(), &stable);
    // Every request waits for group 0, so it leaves a slow leader first. Otherwise it comes last, because its
    // next leader continues the job.
    if !plan.first().is_some_and(is_slow) {
        plan.reverse();
    }
    for handover in &plan {
        let Handover { group, from, to } = *handover;
        let history = histories.entry(to).or_default();
        history.has_received = true;
        if !node.hand_over(handover).await {
            history.record(None);
            return Err(JobError::transient(format!(
                "node {to} did not take over group {group} from node {from}"
            )));
        }
        if is_slow(handover) {
            let loser = histories.entry(from).or_default();
            loser.has_received = true;
            loser.record(None);
            tracing::info!(
                group,
                from,
                to,
                "transferred leadership to a node that commits faster"
            );
        } else {
            tracing::info!(
                group,
                from,
                to,
                "transferred leadership to balance the nodes"
            );
        }
    }
    Ok(())
}

fn leadership(
    known: &ClusterState,
    latencies: &CommitLatencies,
    leader: u64,
    led: &Led,
) -> Option<(GroupId, Leadership)> {
    let id = GroupId(u16::try_from(led.group).ok()?);
    let all: BTreeSet<u64> = led.voters.iter().copied().collect();
    let planned = known.placements.get(&id);
    let is_moving = planned.is_some_and(|it| all != it.nodes.iter().copied().collect());
    let mut voters = all.clone();
    voters.retain(|voter| {
        !is_moving && led.caught_up.contains(voter) && latencies.speed(*voter, &all) == Speed::Fast
    });
    let is_slow = latencies.speed(leader, &all) == Speed::Slow;
    Some((
        id,
        Leadership {
            leader,
            voters,
            is_slow,
        },
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The checks that a newly started process needs to become stable. It then receives groups.
    fn checks_after_start(history: &mut NodeHistory, started_ms: u64) -> u32 {
        history.record(Some(started_ms));
        while !history.is_stable() {
            history.record(Some(started_ms));
        }
        history.has_received = true;
        history.checks
    }

    #[test]
    fn node_that_keeps_restarting_waits_longer_until_it_has_run_for_a_day() {
        let mut history = NodeHistory::default();
        let waits: Vec<_> = (1..=8)
            .map(|start| checks_after_start(&mut history, start))
            .collect();
        assert_eq!(waits, [3, 12, 48, 192, 768, 3_072, 5_760, 5_760]);
        history.record(Some(8));
        assert_eq!(checks_after_start(&mut history, 9), 3);
    }

    #[test]
    fn outage_counts_once_however_long_it_lasts() {
        let mut history = NodeHistory::default();
        checks_after_start(&mut history, 1);
        (0..100).for_each(|_| history.record(None));
        assert!(!history.is_stable());
        assert_eq!(checks_after_start(&mut history, 1), 12);
    }
}
