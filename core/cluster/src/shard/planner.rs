//! Plans the placement of groups: the leader of group 0 decides from the list of nodes, and writes the result into the directory.
//!
//! ```text
//!   active nodes, and current placements ──assignment──> nodes of each group ── not what the row says? ── PutPlacement, epoch + 1
//! ```
//! The leader of each group then changes its members accordingly, step by step
//! (`leader::membership`).
//!
//! Always true:
//! * A group has as many replicas as the cluster's setting and node count allow
//!   (`state::replicas`): one, three or five, never two.
//! * A group's replica count never decreases. The slot of a removed node stays empty until another
//!   node takes it.
//! * A node that replaces a lost one takes over its slots. With the same weight and zone, nothing
//!   else moves.
//! * A group stays where it is unless there is space for all its replicas, in as many zones as before.
//!   Space that another move will free does not count.
//! * A plan from outdated rows changes nothing, because each epoch is written once.

use std::collections::{BTreeMap, BTreeSet};

use minikv_base::ids::GroupId;
use minikv_base::types::KvError;
use minikv_proto::entry as wire;
use minikv_proto::row::{self, NodeState};
use minikv_state::apply_result::ApplyResult;
use minikv_state::entry::Body;
use minikv_state::placement_policy::PlacementPolicy;

use super::assignment::{Candidate, GroupReplicas, assign};
use super::node_health::{NodeSpace, is_similar};
use super::router::Router;
use crate::group::cluster_cache::{ClusterState, node_state};

/// From this number of nodes, group 0 has five replicas. Every request needs group 0, and two nodes
/// of a large cluster are down at the same time more often.
const LARGE_CLUSTER: usize = 10;
const LARGE_DIRECTORY_REPLICAS: usize = 5;

#[derive(Clone, PartialEq, Debug)]
pub struct PlacementInputs {
    pub known: ClusterState,
    pub policy: PlacementPolicy,
    /// See `node_health::spaces`.
    pub spaces: BTreeMap<u64, NodeSpace>,
}

/// Whether groups may be placed on this node. A replacement for a lost node reserves that node's
/// slots as soon as it has an ID.
fn may_hold(node: &row::Node) -> bool {
    match node_state(node) {
        NodeState::Active => true,
        NodeState::Joining => node.seat != 0,
        NodeState::Draining | NodeState::Gone => false,
    }
}

fn seat_of(node: &row::Node) -> u64 {
    match node.seat {
        0 => node.id,
        seat => seat,
    }
}

/// The weight of each node, where similar weights are made equal.
fn weights(nodes: &[&row::Node], policy: &PlacementPolicy) -> BTreeMap<u64, u32> {
    if !policy.is_active() {
        return nodes.iter().map(|node| (node.id, node.weight)).collect();
    }
    let mut reported: Vec<u32> = policy.weights.values().copied().collect();
    reported.sort_unstable();
    // A replacement that has not started yet counts like a typical node.
    let weight_of = |node: &&row::Node| {
        *policy
            .weights
            .get(&node.id)
            .unwrap_or(&reported[reported.len() / 2])
    };
    let mut ascending: Vec<(u32, u64)> = nodes
        .iter()
        .map(|node| (weight_of(node), node.id))
        .collect();
    ascending.sort_unstable();
    let mut level = 0;
    let leveled = ascending.into_iter().map(|(weight, node)| {
        if !is_similar(level, weight) {
            level = weight;
        }
        (node, level)
    });
    leveled.collect()
}

/// The new placement of each group that has to change.
pub fn plan(inputs: &PlacementInputs) -> Vec<(GroupId, row::Placement)> {
    if !inputs.policy.is_active() {
        return plan_groups(inputs, &|_| true, Some(0));
    }
    // Group 0 holds no objects, so it is planned by itself and counts toward no node's share.
    let is_active =
        |node: &&u64| inputs.known.nodes.get(node).map(node_state) == Some(NodeState::Active);
    let is_large = inputs.spaces.keys().filter(is_active).count() >= LARGE_CLUSTER;
    let min_copies = if is_large {
        LARGE_DIRECTORY_REPLICAS
    } else {
        0
    };
    let mut changes = plan_groups(
        inputs,
        &|group| group == GroupId::DIRECTORY,
        Some(min_copies),
    );
    changes.extend(plan_groups(
        inputs,
        &|group| group != GroupId::DIRECTORY,
        Some(0),
    ));
    changes
}

/// `growth`: groups grow to the cluster's setting and to at least this many replicas. With `None`, they
/// keep their replica count.
fn plan_groups(
    inputs: &PlacementInputs,
    is_planned: &dyn Fn(GroupId) -> bool,
    growth: Option<usize>,
) -> Vec<(GroupId, row::Placement)> {
    let PlacementInputs {
        known,
        policy,
        spaces,
    } = inputs;
    let nodes: Vec<&row::Node> = known.nodes.values().filter(|node| may_hold(node)).collect();
    // Maps a node to the node that now holds its slots: either itself or its replacement.
    let holder = |id: &u64| {
        let seat = known.nodes.get(id).map(seat_of)?;
        let holder = nodes.iter().find(|node| seat_of(node) == seat)?;
        Some(holder.id)
    };
    let wanted = growth.map_or(0, |least| {
        known
            .replicas
            .on(nodes.len())
            .max(if least <= nodes.len() { least } else { 0 })
    });
    let copies = |placed: &row::Placement| placed.nodes.len().max(wanted);
    let placed = known.placements.iter().filter(|(id, _)| is_planned(**id));
    // A group stays where it is if there are too few nodes for replication or for its current
    // replica count.
    let placed = placed.filter(|(_, placed)| (2..=nodes.len()).contains(&copies(placed)));
    let (ids, groups): (Vec<GroupId>, Vec<GroupReplicas>) = placed
        .map(|(id, placed)| {
            // A copy that is under way on a full node would never finish.
            let is_stuck = |node: &u64| {
                spaces
                    .get(node)
                    .is_some_and(|space| space.is_full && !space.complete.contains(id))
            };
            let held = placed
                .nodes
                .iter()
                .filter_map(holder)
                .filter(|node| !is_stuck(node))
                .collect();
            let former = spaces.iter().filter(|(node, space)| {
                space.complete.contains(id) && !placed.nodes.contains(node)
            });
            let former = former.map(|(node, _)| *node).collect();
            let copies = copies(placed);
            (
                *id,
                GroupReplicas {
                    copies,
                    held,
                    former,
                },
            )
        })
        .unzip();
    let weights = weights(&nodes, policy);
    let capacity = |node: &u64| {
        let capacity = spaces.get(node).and_then(|space| space.capacity);
        capacity.map_or(0, |capacity| {
            capacity + usize::from(is_planned(GroupId::DIRECTORY))
        })
    };
    let candidates = nodes.iter().map(|node| Candidate {
        node: node.id,
        zone: node.zone.clone(),
        weight: weights[&node.id],
        capacity: capacity(&node.id),
        is_evacuated: policy.evacuated.contains(&node.id),
    });
    let assigned = assign(&groups, &candidates.collect::<Vec<_>>());
    let is_joining = |id: &u64| node_state(&known.nodes[id]) == NodeState::Joining;
    let all_zones = zone_count(known, nodes.iter().map(|node| &node.id));
    let stores = |group: &GroupReplicas, node: &u64| {
        group.held.contains(node) || group.former.contains(node)
    };
    let used = |node: &u64| groups.iter().filter(|group| stores(group, node)).count();
    let mut unused: BTreeMap<u64, usize> = nodes
        .iter()
        .map(|node| (node.id, capacity(&node.id).saturating_sub(used(&node.id))))
        .collect();
    let zones_of = |id: &GroupId| zone_count(known, &known.placements[id].nodes);
    let planned = ids.into_iter().zip(&groups).zip(assigned);
    let (possible, blocked): (Vec<_>, Vec<_>) = planned.partition(|((id, group), nodes)| {
        nodes.len() == group.copies && zone_count(known, nodes) >= zones_of(id).min(all_zones)
    });
    let mut changes = Vec::new();
    for ((id, group), nodes) in possible {
        let placed = &known.placements[&id];
        let is_needed = group.held.len() < group.copies
            || group
                .held
                .iter()
                .any(|node| policy.evacuated.contains(node))
            || zone_count(known, &nodes) > zones_of(&id);
        let added: Vec<u64> = nodes
            .iter()
            .copied()
            .filter(|node| !stores(group, node))
            .collect();
        // Moves that only improve the balance assume that all other moves take place.
        let is_due = (is_needed || blocked.is_empty())
            && added.iter().all(|node| unused[node] > 0)
            // A placement that includes a joining node waits until that node is running.
            && !nodes.iter().any(is_joining);
        if is_due && nodes != placed.nodes {
            for node in added {
                unused.entry(node).and_modify(|count| *count -= 1);
            }
            let epoch = placed.epoch + 1;
            changes.push((id, row::Placement { nodes, epoch }));
        }
    }
    // A group that has no space to grow can still be repaired or drained.
    if changes.is_empty() && !blocked.is_empty() && growth.is_some() {
        return plan_groups(inputs, is_planned, None);
    }
    changes
}

/// The number of zones of these nodes, not counting removed nodes.
fn zone_count<'a>(known: &ClusterState, nodes: impl IntoIterator<Item = &'a u64>) -> usize {
    let rows = nodes.into_iter().filter_map(|node| known.nodes.get(node));
    let present = rows.filter(|node| node_state(node) != NodeState::Gone);
    present
        .map(|node| &node.zone)
        .collect::<BTreeSet<_>>()
        .len()
}

/// Writes the changes of a plan into the directory.
pub async fn update_placements(
    router: &Router,
    changes: Vec<(GroupId, row::Placement)>,
) -> Result<(), KvError> {
    let directory = router.directory()?;
    for (group, placement) in changes {
        tracing::info!(%group, nodes = ?placement.nodes, "assigning a new placement to a group");
        let body = Body::PutPlacement(wire::PutPlacement {
            group: u32::from(group.0),
            placement: Some(placement),
        });
        match directory.propose_idempotent(body).await? {
            ApplyResult::Done(_) => {}
            other => return Err(KvError::Unavailable(format!("group 0: {other}"))),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use NodeState::{Active, Draining, Gone, Joining};
    use proptest::prelude::*;

    use super::*;

    /// Plans with the weights of the node rows, and unlimited space.
    fn plan(known: &ClusterState) -> Vec<(GroupId, row::Placement)> {
        super::plan(&PlacementInputs {
            known: known.clone(),
            policy: PlacementPolicy::default(),
            spaces: known
                .nodes
                .keys()
                .map(|node| {
                    (
                        *node,
                        NodeSpace {
                            capacity: Some(1_000),
                            ..NodeSpace::default()
                        },
                    )
                })
                .collect(),
        })
    }

    fn node(id: u64, state: NodeState) -> row::Node {
        row::Node {
            id,
            weight: 1,
            state: state as i32,
            ..row::Node::default()
        }
    }

    fn cluster(nodes: &[(u64, NodeState)], groups: u16, placed: &[u64]) -> ClusterState {
        let nodes = nodes.iter().map(|(id, state)| (*id, node(*id, *state)));
        let placement = row::Placement {
            nodes: placed.to_vec(),
            epoch: 7,
        };
        let placements = (0..groups).map(|id| (GroupId(id), placement.clone()));
        ClusterState {
            nodes: nodes.collect(),
            placements: placements.collect(),
            data_groups: groups - 1,
            ..ClusterState::default()
        }
    }

    fn planned(nodes: &[(u64, NodeState)], placed: &[u64]) -> Option<Vec<u64>> {
        let mut changes = plan(&cluster(nodes, 1, placed));
        let (_, placement) = changes.pop()?;
        assert_eq!(placement.epoch, 8);
        Some(placement.nodes)
    }

    /// With two copies, the loss of one stops the group. That is no better than one copy, and costs twice as much.
    #[test]
    fn one_node_grows_to_three_and_never_to_two() {
        assert_eq!(planned(&[(1, Active)], &[1]), None);
        assert_eq!(planned(&[(1, Active), (2, Active)], &[1]), None);
        let joining = [(1, Active), (2, Active), (3, Joining)];
        assert_eq!(planned(&joining, &[1]), None);
        let three = [(1, Active), (2, Active), (3, Active)];
        assert_eq!(planned(&three, &[1]), Some(vec![1, 2, 3]));
        assert_eq!(planned(&three, &[1, 2, 3]), None);
    }

    #[test]
    fn draining_or_removed_node_is_replaced_once_a_spare_exists() {
        for leaving in [Draining, Gone] {
            let three = [(1, Active), (2, leaving), (3, Active)];
            assert_eq!(planned(&three, &[1, 2, 3]), None);
            let four = [(1, Active), (2, leaving), (3, Active), (4, Active)];
            assert_eq!(planned(&four, &[1, 2, 3]), Some(vec![1, 3, 4]));
        }
    }

    /// The cluster is set to five replicas, and its nodes join one by one.
    #[test]
    fn five_replica_cluster_grows_through_one_and_three() {
        let mut known = cluster(&[(1, Active)], 1, &[1]);
        known.replicas.wanted = 5;
        let mut copies = Vec::new();
        for new in 2..=7 {
            known.nodes.insert(new, node(new, Active));
            carry_out(&mut known);
            copies.push(known.placements[&GroupId(0)].nodes.len());
        }
        assert_eq!(copies, [1, 3, 3, 5, 5, 5]);
    }

    #[test]
    fn five_founders_keep_five_copies() {
        let five = [1, 2, 3, 4, 5].map(|node| (node, Active));
        assert_eq!(planned(&five, &[1, 2, 3, 4, 5]), None);
        let six = [1, 2, 3, 4, 5, 6].map(|node| (node, if node == 2 { Gone } else { Active }));
        assert_eq!(planned(&six, &[1, 2, 3, 4, 5]), Some(vec![1, 3, 4, 5, 6]));
    }

    /// Carries the plan out. Returns the nodes that got a copy, once for each.
    fn carry_out(known: &mut ClusterState) -> Vec<u64> {
        let mut came = Vec::new();
        for (group, placement) in plan(known) {
            let new = placement.nodes.iter().copied();
            let before = &known.placements[&group].nodes;
            came.extend(new.filter(|node| !before.contains(node)));
            known.placements.insert(group, placement);
        }
        assert_eq!(plan(known), [], "planning again must move nothing");
        came
    }

    fn loads(known: &ClusterState) -> Vec<usize> {
        let load = |node: &u64| {
            let placed = known.placements.values();
            placed.filter(|placed| placed.nodes.contains(node)).count()
        };
        known.nodes.keys().map(load).collect()
    }

    /// Nine groups, the default. Nodes join one by one: each gets its share, and the others get
    /// nothing.
    #[test]
    fn new_node_gets_its_share_and_nothing_else_moves() {
        let mut known = cluster(&[1, 2, 3].map(|node| (node, Active)), 9, &[1]);
        assert_eq!(carry_out(&mut known).len(), 18);
        for new in 4..=14 {
            known.nodes.insert(new, node(new, Active));
            let came = carry_out(&mut known);
            assert_eq!(came, vec![new; 27 / new as usize]);
            let (least, most) = (27 / new as usize, 27usize.div_ceil(new as usize));
            let loads = loads(&known);
            assert!(loads.iter().all(|load| (least..=most).contains(load)));
        }
    }

    /// The replacement has its ID before it runs. Until it does, the lost node's slots stay
    /// reserved.
    #[test]
    fn replacement_node_takes_the_lost_slots_and_nothing_else_moves() {
        let mut known = cluster(&[1, 2, 3, 4, 5].map(|node| (node, Active)), 9, &[1]);
        carry_out(&mut known);
        let before = known.placements.clone();
        known.nodes.insert(2, node(2, Gone));
        let new = row::Node {
            seat: 2,
            ..node(9, Joining)
        };
        known.nodes.insert(9, new.clone());
        assert_eq!(plan(&known), []);
        let state = Active as i32;
        known.nodes.insert(9, row::Node { state, ..new });
        carry_out(&mut known);
        for (group, placed) in &known.placements {
            let replaced = before[group].nodes.iter().map(|node| match node {
                2 => 9,
                node => *node,
            });
            let (now, replaced): (BTreeSet<u64>, BTreeSet<u64>) =
                (placed.nodes.iter().copied().collect(), replaced.collect());
            assert_eq!(now, replaced, "{group}");
        }
    }

    /// Two servers on each of two machines, and one on a third.
    #[test]
    fn replicas_of_a_group_are_spread_over_zones() {
        let mut known = cluster(&[1, 2, 3, 4, 5].map(|node| (node, Active)), 9, &[1]);
        for (id, zone) in [(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c")] {
            let zone = zone.to_owned();
            let node = node(id, Active);
            known.nodes.insert(id, row::Node { zone, ..node });
        }
        carry_out(&mut known);
        // Node 5 has one copy of everything, which is more than its share.
        let loads = loads(&known);
        assert_eq!(
            (loads[0] + loads[1], loads[2] + loads[3], loads[4]),
            (9, 9, 9)
        );
        assert!(
            loads[..4].iter().all(|load| [4, 5].contains(load)),
            "{loads:?}"
        );
    }

    #[derive(Clone, Debug)]
    enum Change {
        Joins(u8, u32),
        Becomes(u64, NodeState),
    }

    fn any_change() -> impl Strategy<Value = Change> {
        let states = prop::sample::select(vec![Active, Draining, Gone]);
        prop_oneof![
            (0..4u8, 1..3u32).prop_map(|(zone, weight)| Change::Joins(zone, weight)),
            (1..12u64, states).prop_map(|(node, state)| Change::Becomes(node, state)),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

        /// Whatever an operator does, the next planning round half a second later changes nothing.
        /// Otherwise data would move forever. Given enough active nodes, every group is placed only
        /// on those.
        #[test]
        #[ignore = "slow"]
        fn plans_converge(changes in prop::collection::vec(any_change(), 1..20)) {
            let mut known = cluster(&[1, 2, 3].map(|node| (node, Active)), 9, &[1]);
            carry_out(&mut known);
            for change in changes {
                match change {
                    Change::Joins(zone, weight) => {
                        let id = known.nodes.len() as u64 + 1;
                        let zone = zone.to_string();
                        let node = row::Node { zone, weight, ..node(id, Active) };
                        known.nodes.insert(id, node);
                    }
                    Change::Becomes(id, state) => {
                        let node = known.nodes.get_mut(&id);
                        if let Some(node) = node.filter(|node| node_state(node) != Gone) {
                            node.state = state as i32;
                        }
                    }
                }
                carry_out(&mut known);
                let is_active = |node: &u64| node_state(&known.nodes[node]) == Active;
                let active = known.nodes.keys().filter(|node| is_active(node)).count();
                for placed in known.placements.values() {
                    let distinct: BTreeSet<&u64> = placed.nodes.iter().collect();
                    prop_assert_eq!(distinct.len(), 3);
                    prop_assert!(active < 3 || placed.nodes.iter().all(is_active));
                }
            }
        }
    }
}
