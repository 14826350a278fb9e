//! Placement by capacity and health: the nodes' reports go in, and the planned replicas come out.

use std::time::Duration;

use minikv_base::ids::GroupId;
use minikv_proto::peer::{MemberReport, NodeReport};
use minikv_proto::row::{self, MemberRole, NodeState};
use minikv_state::placement_policy::PlacementPolicy;

use super::node_health::{ClusterHealth, NodeHealth, next_policy, spaces};
use super::planner::{PlacementInputs, plan};
use crate::group::cluster_cache::ClusterState;

const DELAY: Duration = Duration::from_secs(1800);
const GIB: u64 = 1 << 30;

/// Eight data groups, founded on nodes 1 to 3.
struct Cluster {
    known: ClusterState,
    policy: PlacementPolicy,
    sizes_gib: Vec<u32>,
    group_bytes: u64,
    overrides: ClusterHealth,
}

impl Cluster {
    /// The zone and disk size of each node.
    fn new(nodes: &[(&str, u32)]) -> Cluster {
        let rows = (1..).zip(nodes).map(|(id, (zone, _))| {
            let (zone, state) = ((*zone).to_owned(), NodeState::Active as i32);
            (
                id,
                row::Node {
                    id,
                    zone,
                    state,
                    weight: 1,
                    ..row::Node::default()
                },
            )
        });
        let placement = row::Placement {
            nodes: vec![1, 2, 3],
            epoch: 1,
        };
        Cluster {
            known: ClusterState {
                nodes: rows.collect(),
                placements: (0..=8).map(|id| (GroupId(id), placement.clone())).collect(),
                data_groups: 8,
                ..ClusterState::default()
            },
            policy: PlacementPolicy::default(),
            sizes_gib: nodes.iter().map(|(_, size)| *size).collect(),
            group_bytes: 1 << 20,
            overrides: ClusterHealth::new(),
        }
    }

    fn data_groups_of(&self, node: u64) -> Vec<u16> {
        let data = self.known.placements.iter().skip(1);
        data.filter(|(_, placed)| placed.nodes.contains(&node))
            .map(|(id, _)| id.0)
            .collect()
    }

    fn report(&self, node: u64) -> NodeReport {
        let weight = self.sizes_gib[node as usize - 1];
        let members = vec![row::Member {
            node,
            role: MemberRole::Member as i32,
            since_index: 1,
        }];
        let mut groups = self.data_groups_of(node);
        let stored_bytes = self.group_bytes * groups.len() as u64;
        groups.extend(
            self.known.placements[&GroupId(0)]
                .nodes
                .contains(&node)
                .then_some(0),
        );
        let capacity_bytes = u64::from(weight) * GIB;
        let groups = groups.into_iter().map(|group| MemberReport {
            group: group.into(),
            members: members.clone(),
            ..MemberReport::default()
        });
        NodeReport {
            weight,
            capacity_bytes,
            stored_bytes,
            usable_bytes: capacity_bytes.saturating_sub(stored_bytes),
            groups: groups.collect(),
            ..NodeReport::default()
        }
    }

    fn down(&mut self, node: u64, time: Duration) {
        self.overrides.insert(node, NodeHealth::Down(time));
    }

    fn step(&mut self) -> usize {
        let nodes = self.known.nodes.keys();
        let mut health: ClusterHealth = nodes
            .map(|node| (*node, NodeHealth::Reported(self.report(*node))))
            .collect();
        health.extend(self.overrides.clone());
        self.policy = next_policy(&self.policy, &self.known, &health, DELAY);
        let changes = plan(&PlacementInputs {
            known: self.known.clone(),
            policy: self.policy.clone(),
            spaces: spaces(&self.policy, &health, 8),
        });
        let count = changes.len();
        self.known.placements.extend(changes);
        count
    }

    /// The data replicas of each node after one plan, which must be final.
    fn settle(&mut self) -> Vec<usize> {
        self.step();
        assert_eq!(self.step(), 0, "the plan keeps changing");
        self.known
            .nodes
            .keys()
            .map(|node| self.data_groups_of(*node).len())
            .collect()
    }
}

#[test]
fn replicas_follow_the_size_of_the_disks() {
    let mut cluster = Cluster::new(&[("", 10), ("", 10), ("", 10), ("", 10), ("", 1)]);
    let counts = cluster.settle();
    assert_eq!(
        (counts[4], counts.iter().sum::<usize>()),
        (1, 24),
        "{counts:?}"
    );
}

#[test]
fn small_differences_in_size_move_nothing() {
    let mut cluster = Cluster::new(&[("", 100); 5]);
    cluster.settle();
    let before = cluster.known.placements.clone();
    for larger in 0..5 {
        (cluster.sizes_gib, cluster.policy) = (vec![100; 5], PlacementPolicy::default());
        cluster.sizes_gib[larger] = 105;
        cluster.settle();
        assert_eq!(cluster.known.placements, before);
    }
}

#[test]
fn node_gets_no_more_replicas_than_fit() {
    let mut cluster = Cluster::new(&[("", 100); 4]);
    cluster.group_bytes = 10 * GIB;
    // Other files fill most of the disk.
    let crowded = NodeReport {
        usable_bytes: 15 * GIB,
        ..cluster.report(4)
    };
    cluster
        .overrides
        .insert(4, NodeHealth::Reported(crowded.clone()));
    assert_eq!(cluster.settle(), [8, 8, 8, 0]);
    cluster.overrides.insert(
        4,
        NodeHealth::Reported(NodeReport {
            usable_bytes: 35 * GIB,
            ..crowded
        }),
    );
    assert_eq!(cluster.settle()[3], 2);
}

#[test]
fn node_is_evacuated_after_the_delay_and_refilled_when_it_returns() {
    let mut cluster = Cluster::new(&[("a", 9), ("b", 9), ("c", 9), ("d", 9)]);
    assert_eq!(cluster.settle(), [6; 4]);
    cluster.down(2, DELAY - Duration::from_secs(1));
    assert_eq!(cluster.settle(), [6; 4]);
    cluster.down(2, DELAY);
    assert_eq!(cluster.settle(), [8, 0, 8, 8]);
    assert_eq!(cluster.known.placements[&GroupId(0)].nodes, [1, 3, 4]);
    // A new leader of group 0 has only just noticed that the node is down.
    cluster.down(2, Duration::ZERO);
    assert_eq!(cluster.settle(), [8, 0, 8, 8]);
    assert!(cluster.policy.evacuated.contains(&2));
    cluster.overrides.clear();
    assert_eq!(cluster.settle(), [6; 4]);
}

#[test]
fn evacuation_waits_for_the_end_of_maintenance() {
    let mut cluster = Cluster::new(&[("", 9); 4]);
    cluster.settle();
    cluster.policy.maintenance.insert(2);
    cluster.down(2, 100 * DELAY);
    assert_eq!(cluster.settle(), [6; 4]);
    cluster.policy.maintenance.clear();
    assert_eq!(cluster.settle(), [8, 0, 8, 8]);
}

#[test]
fn evacuation_does_not_reduce_the_spread_over_zones() {
    let mut cluster = Cluster::new(&[("a", 9), ("b", 9), ("c", 9), ("a", 9)]);
    assert_eq!(cluster.settle(), [4, 8, 8, 4]);
    cluster.down(2, DELAY);
    assert_eq!(cluster.settle(), [4, 8, 8, 4]);
}

#[test]
fn evacuation_pauses_while_a_zone_is_down() {
    let zones = ["a", "b", "c", "d", "a", "b", "c", "d"];
    let mut cluster = Cluster::new(&zones.map(|zone| (zone, 9)));
    assert_eq!(cluster.settle(), [3; 8]);
    cluster.down(1, DELAY);
    cluster.down(5, DELAY);
    assert_eq!(cluster.settle(), [3; 8]);
    cluster.overrides.remove(&5);
    assert_eq!(cluster.settle()[0], 0);
}

#[test]
fn evacuation_stops_when_the_other_nodes_run_out_of_space() {
    let mut cluster = Cluster::new(&[("", 80); 4]);
    assert_eq!(cluster.settle(), [6; 4]);
    cluster.group_bytes = 10 * GIB;
    cluster.down(2, DELAY);
    assert_eq!(cluster.settle(), [7, 3, 7, 7]);
}

#[test]
fn policy_stays_inactive_until_every_node_has_reported() {
    let mut cluster = Cluster::new(&[("", 100), ("", 100), ("", 100), ("", 1)]);
    cluster.overrides.insert(3, NodeHealth::Unreported);
    cluster.settle();
    assert!(!cluster.policy.is_active() && cluster.data_groups_of(4).len() >= 5);
    cluster.overrides.clear();
    assert_eq!(cluster.settle()[3], 1);
}

#[test]
fn group_0_has_five_replicas_from_ten_nodes() {
    for (nodes, replicas) in [(9, 3), (10, 5)] {
        let mut cluster = Cluster::new(&vec![("", 9); nodes]);
        assert_eq!(cluster.settle().iter().sum::<usize>(), 24);
        assert_eq!(cluster.known.placements[&GroupId(0)].nodes.len(), replicas);
    }
}

#[test]
fn drain_waits_for_a_node_in_the_same_zone() {
    let mut cluster = Cluster::new(&["a", "b", "c", "a", "b", "c"].map(|zone| (zone, 9)));
    assert_eq!(cluster.settle(), [4; 6]);
    cluster.known.nodes.get_mut(&3).unwrap().state = NodeState::Draining as i32;
    cluster.down(6, Duration::ZERO);
    assert_eq!(cluster.settle(), [4; 6]);
    cluster.overrides.clear();
    assert_eq!(cluster.settle(), [4, 4, 0, 4, 4, 8]);
}

#[test]
fn unfinished_copies_leave_a_node_that_fills_up() {
    let mut cluster = Cluster::new(&[("", 9); 5]);
    let full = NodeReport {
        disk_full: true,
        ..cluster.report(5)
    };
    assert!(cluster.settle()[4] > 0);
    cluster.overrides.insert(5, NodeHealth::Reported(full));
    assert_eq!(cluster.settle(), [6, 6, 6, 6, 0]);
}

#[test]
fn returning_node_gets_the_groups_that_it_still_stores() {
    let mut cluster = Cluster::new(&[("", 9); 6]);
    cluster.settle();
    let (groups, report) = (cluster.data_groups_of(2), cluster.report(2));
    cluster.down(2, DELAY);
    assert_eq!(cluster.settle()[1], 0);
    cluster.overrides.insert(2, NodeHealth::Reported(report));
    cluster.settle();
    assert_eq!(cluster.data_groups_of(2), groups);
}

#[test]
fn group_that_cannot_grow_is_still_rebuilt() {
    let mut cluster = Cluster::new(&[("", 9); 5]);
    cluster.known.replicas = minikv_state::replicas::Replicas {
        wanted: 5,
        ..Default::default()
    };
    let full = NodeReport {
        disk_full: true,
        ..cluster.report(5)
    };
    cluster.overrides.insert(5, NodeHealth::Reported(full));
    assert_eq!(cluster.settle(), [6, 6, 6, 6, 0]);
    cluster.down(3, DELAY);
    assert_eq!(cluster.settle(), [8, 8, 0, 8, 0]);
}
