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
//! * A node that replaces a lost one takes over its slots, and nothing else moves.
//! * A plan from outdated rows changes nothing, because each epoch is written once.

use minikv_base::ids::GroupId;
use minikv_base::types::KvError;
use minikv_proto::entry as wire;
use minikv_proto::row::{self, NodeState};
use minikv_state::apply_result::ApplyResult;
use minikv_state::entry::Body;
use minikv_storage::engine::unreadable;

use super::assignment::{Candidate, GroupReplicas, assign};
use super::router::Router;
use crate::group::cluster_cache::{ClusterState, node_state};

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

/// The new placement of each group that has to change.
pub fn plan(known: &ClusterState) -> Vec<(GroupId, row::Placement)> {
    let nodes: Vec<&row::Node> = known.nodes.values().filter(|node| may_hold(node)).collect();
    // Maps a node to the node that now holds its slots: either itself or its replacement.
    let holder = |id: &u64| {
        let seat = known.nodes.get(id).map(seat_of)?;
        let holder = nodes.iter().find(|node| seat_of(node) == seat)?;
        Some(holder.id)
    };
    let possible = known.replicas.on(nodes.len());
    let copies = |placed: &row::Placement| placed.nodes.len().max(possible);
    let placed = known.placements.iter();
    // A group stays where it is if there are too few nodes for replication or for its current
    // replica count.
    let placed = placed.filter(|(_, placed)| (2..=nodes.len()).contains(&copies(placed)));
    let (ids, groups): (Vec<GroupId>, Vec<GroupReplicas>) = placed
        .map(|(id, placed)| {
            let held = placed.nodes.iter().filter_map(holder).collect();
            let copies = copies(placed);
            (*id, GroupReplicas { copies, held })
        })
        .unzip();
    let candidates = nodes.iter().map(|node| Candidate {
        node: node.id,
        zone: node.zone.clone(),
        weight: node.weight,
    });
    let assigned = assign(&groups, &candidates.collect::<Vec<_>>());
    let is_joining = |id: &u64| node_state(&known.nodes[id]) == NodeState::Joining;
    let mut changes = Vec::new();
    for (id, nodes) in ids.into_iter().zip(assigned) {
        let placed = &known.placements[&id];
        // A placement that includes a joining node waits until that node is running.
        if nodes != placed.nodes && !nodes.iter().any(is_joining) {
            let epoch = placed.epoch + 1;
            changes.push((id, row::Placement { nodes, epoch }));
        }
    }
    changes
}

/// Plans once, and writes the changes into the directory. Called on the leader of group 0.
pub async fn update_placements(router: &Router) -> Result<(), KvError> {
    let directory = router.directory()?;
    let view = directory.read().await?;
    let known = ClusterState::read(&*view).map_err(unreadable)?;
    drop(view);
    for (group, placement) in plan(&known) {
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
    use std::collections::BTreeSet;

    use NodeState::{Active, Draining, Gone, Joining};
    use proptest::prelude::*;

    use super::*;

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
