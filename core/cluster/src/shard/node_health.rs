//! Derives the inputs of the planner from the nodes' reports. Pure code, with no clock or network.
//!
//! Always true:
//! * a node is evacuated only after it has been down for the whole delay, and stays so until it
//!   responds or an operator puts it into maintenance;
//! * no evacuation begins while all nodes of a zone are down. Such an outage is rarely permanent, and
//!   rebuilding a zone would fill the others. A zone of one node is just that node;
//! * a node that is down or full has space for no further replica.
//!
//! Elsewhere: collecting the reports (`node::cluster::placement`), the placement itself (`planner`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minikv_base::ids::GroupId;
use minikv_proto::peer::{MemberReport, NodeReport};
use minikv_proto::row::{MemberRole, NodeState};
use minikv_state::placement_policy::PlacementPolicy;

use crate::group::cluster_cache::{ClusterState, node_state};

#[derive(Clone, PartialEq, Debug)]
pub enum NodeHealth {
    Reported(NodeReport),
    /// It is starting.
    Unreported,
    Down(Duration),
}

/// By node ID.
pub type ClusterHealth = BTreeMap<u64, NodeHealth>;

/// Whether two weights are within 10%. Disks of the same model differ slightly, and the size of some
/// file systems fluctuates. Neither should move data.
pub(super) fn is_similar(one: u32, other: u32) -> bool {
    u64::from(one.abs_diff(other)) * 10 <= u64::from(one.min(other))
}

/// The policy that follows from `old` and the nodes' health.
pub fn next_policy(
    old: &PlacementPolicy,
    known: &ClusterState,
    health: &ClusterHealth,
    rebuild_after: Duration,
) -> PlacementPolicy {
    let mut policy = old.clone();
    let is_present = |node: &u64| health.contains_key(node);
    policy.weights.retain(|node, _| is_present(node));
    policy.maintenance.retain(is_present);
    let may_report_soon = |health: &NodeHealth| match health {
        NodeHealth::Reported(_) => false,
        NodeHealth::Down(time) => *time < rebuild_after,
        NodeHealth::Unreported => true,
    };
    // The first plan by weight waits for all weights, so that replicas move only once.
    if !old.is_active() && health.values().any(may_report_soon) {
        policy.weights.clear();
        policy.evacuated.clear();
        return policy;
    }
    for (node, health) in health {
        // The size is 0 if the file system could not be queried.
        if let NodeHealth::Reported(report) = health
            && old
                .weights
                .get(node)
                .is_none_or(|old| report.capacity_bytes > 0 && !is_similar(*old, report.weight))
        {
            policy.weights.insert(*node, report.weight);
        }
    }
    let may_begin = zone_that_is_down(known, health).is_none();
    let evacuated = health.iter().filter(|(node, health)| {
        let NodeHealth::Down(time) = health else {
            return false;
        };
        let is_due = may_begin && *time >= rebuild_after;
        !policy.maintenance.contains(node) && (is_due || old.evacuated.contains(node))
    });
    policy.evacuated = evacuated.map(|(node, _)| *node).collect();
    policy
}

/// A zone of several nodes that are all down.
pub fn zone_that_is_down<'a>(known: &'a ClusterState, health: &ClusterHealth) -> Option<&'a str> {
    let mut zones: BTreeMap<&str, Vec<bool>> = BTreeMap::new();
    for node in known
        .nodes
        .values()
        .filter(|node| node_state(node) == NodeState::Active)
    {
        let is_down = matches!(health.get(&node.id), Some(NodeHealth::Down(_)));
        zones.entry(&node.zone).or_default().push(is_down);
    }
    zones
        .into_iter()
        .find_map(|(zone, down)| (down.len() > 1 && !down.contains(&false)).then_some(zone))
}

/// What a node that responds stores, and what it can take.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct NodeSpace {
    /// The number of data replicas that it has space for, including those that it has. `None` if it
    /// must receive nothing, not even group 0.
    pub capacity: Option<usize>,
    pub is_full: bool,
    /// The groups of which it has a complete replica.
    pub complete: BTreeSet<GroupId>,
}

fn complete_replicas(node: u64, report: &NodeReport) -> BTreeSet<GroupId> {
    let is_complete = |group: &&MemberReport| {
        let mut members = group.members.iter();
        members.any(|member| member.node == node && member.role() != MemberRole::Learner)
    };
    let complete = report.groups.iter().filter(is_complete);
    complete
        .filter_map(|group| group.group.try_into().ok().map(GroupId))
        .collect()
}

fn data_replicas(groups: &BTreeSet<GroupId>) -> usize {
    groups.range(GroupId(1)..).count()
}

/// The space of each node that is not down.
pub fn spaces(
    policy: &PlacementPolicy,
    health: &ClusterHealth,
    data_groups: u16,
) -> BTreeMap<u64, NodeSpace> {
    let all = usize::from(data_groups);
    // Keys are hashed, so groups have about the same size. The median ignores a node that still has
    // the garbage of a former replica.
    let sizes = health.iter().filter_map(|(node, health)| match health {
        NodeHealth::Reported(report) => report
            .stored_bytes
            .checked_div(data_replicas(&complete_replicas(*node, report)) as u64),
        _ => None,
    });
    let mut sizes: Vec<u64> = sizes.collect();
    sizes.sort_unstable();
    let group_bytes = sizes.get(sizes.len() / 2).copied().unwrap_or(0).max(1);
    let of_report = |node: u64, report: &NodeReport| {
        let complete = complete_replicas(node, report);
        let headroom = (report.capacity_bytes / 10).min(group_bytes);
        let more =
            (report.usable_bytes.saturating_sub(headroom) / group_bytes).min(all as u64) as usize;
        NodeSpace {
            capacity: (!report.disk_full && !report.disk_stalled)
                .then_some((data_replicas(&complete) + more).min(all)),
            is_full: report.disk_full,
            complete,
        }
    };
    let space = |(node, health): (&u64, &NodeHealth)| match health {
        NodeHealth::Down(_) => None,
        NodeHealth::Unreported => Some((
            *node,
            NodeSpace {
                capacity: (!policy.is_active()).then_some(all),
                ..NodeSpace::default()
            },
        )),
        NodeHealth::Reported(report) => Some((*node, of_report(*node, report))),
    };
    health.iter().filter_map(space).collect()
}
