//! Assigns groups to nodes. The goals, by priority:
//!
//! 1. a group's replicas are spread over as many zones as possible;
//! 2. evacuated nodes hold as few replicas as possible;
//! 3. each node's share of the replicas follows its weight. It exceeds that share, rounded up, only
//!    if zones or too few nodes require it;
//! 4. as few replicas as possible move.
//!
//! ```text
//!           the second copy in a zone costs more       a copy that moves costs       each further copy on a node costs more
//!   group ────────────────────────────────────> zone ─────────────────────────> node ─────────────────────────> (sink)
//! ```
//! Each replica is one unit of a minimum-cost flow, so the assignment is optimal under these
//! priorities.
//!
//! Always true:
//! * no node gains more replicas than it has space for;
//! * repeating the assignment on its own result moves nothing.
//!
//! Elsewhere: which nodes may host groups, and the replica count (`planner`).

use std::collections::BTreeMap;

use super::min_cost_flow::Flow;

/// A node that may hold groups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Candidate {
    pub node: u64,
    /// The node's zone. Nodes in the same zone can fail together.
    pub zone: String,
    /// Its share of the copies, relative to the others. 0 counts as 1.
    pub weight: u32,
    /// The number of replicas that it has space for. It may keep more.
    pub capacity: usize,
    pub is_evacuated: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct GroupReplicas {
    /// The replica count, which is at most the number of candidates.
    pub copies: usize,
    /// The nodes that currently have a replica.
    pub held: Vec<u64>,
    /// Other nodes that still store a complete copy, to which it is cheaper to move.
    pub former: Vec<u64>,
}

/// The cost of a node's `nth` replica, from 0. The next replica goes where this is lowest. This is
/// Adams' apportionment method, which gives no node more than its share, rounded up.
fn load(nth: usize, weight: u32) -> i64 {
    ((nth as i64) << 32) / i64::from(weight.max(1))
}

/// The nodes of each group, ascending. A group gets fewer than it needs if space is short.
pub(super) fn assign(groups: &[GroupReplicas], candidates: &[Candidate]) -> Vec<Vec<u64>> {
    let mut flow = Flow::default();
    let (source, sink) = (flow.vertex(), flow.vertex());
    let mut zones: BTreeMap<&str, Vec<(u64, usize, bool)>> = BTreeMap::new();
    for one in candidates {
        let node = flow.vertex();
        let held = groups
            .iter()
            .filter(|group| group.held.contains(&one.node))
            .count();
        for nth in 0..one.capacity.clamp(held, groups.len()) {
            flow.edge(
                node,
                sink,
                [0, i64::from(one.is_evacuated), load(nth, one.weight), 0],
            );
        }
        zones
            .entry(&one.zone)
            .or_default()
            .push((one.node, node, one.capacity > held));
    }
    let mut edges = Vec::new();
    for group in groups {
        let this = flow.vertex();
        for _ in 0..group.copies {
            flow.edge(source, this, [0; 4]);
        }
        let mut of_group = Vec::new();
        for nodes in zones.values() {
            let zone = flow.vertex();
            for nth in 0..nodes.len().min(group.copies) {
                flow.edge(this, zone, [nth as i64, 0, 0, 0]);
            }
            for (id, node, has_space) in nodes {
                let moves = !group.held.contains(id);
                let cost = i64::from(moves) * if group.former.contains(id) { 1 } else { 2 };
                if *has_space || !moves {
                    of_group.push((*id, flow.edge(zone, *node, [0, 0, 0, cost])));
                }
            }
        }
        edges.push(of_group);
    }
    while flow.send(source, sink) {}
    let nodes_of = |of_group: Vec<(u64, usize)>| {
        let taken = of_group
            .into_iter()
            .filter(|(_, edge)| flow.is_taken(*edge));
        let mut nodes: Vec<u64> = taken.map(|(node, _)| node).collect();
        nodes.sort_unstable();
        nodes
    };
    edges.into_iter().map(nodes_of).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn candidates(nodes: &[(u32, u8)]) -> Vec<Candidate> {
        let candidate = |(node, (weight, zone)): (u64, &(u32, u8))| Candidate {
            node,
            zone: zone.to_string(),
            weight: *weight,
            capacity: usize::MAX,
            is_evacuated: false,
        };
        (1..).zip(nodes).map(candidate).collect()
    }

    /// The cost under the priorities in the file header.
    fn cost(groups: &[GroupReplicas], nodes: &[Candidate], assigned: &[Vec<u64>]) -> [i64; 3] {
        let mut cost = [0; 3];
        let mut loads: BTreeMap<u64, usize> = BTreeMap::new();
        for (group, assigned) in groups.iter().zip(assigned) {
            let mut in_zone: BTreeMap<&str, i64> = BTreeMap::new();
            for one in nodes.iter().filter(|one| assigned.contains(&one.node)) {
                let (copies, load_of_node) = (
                    in_zone.entry(&one.zone).or_default(),
                    loads.entry(one.node).or_default(),
                );
                cost[0] += *copies;
                cost[1] += load(*load_of_node, one.weight);
                cost[2] += i64::from(!group.held.contains(&one.node));
                (*copies, *load_of_node) = (*copies + 1, *load_of_node + 1);
            }
        }
        cost
    }

    /// All ways to choose three of these nodes.
    fn threes(nodes: &[Candidate]) -> Vec<Vec<u64>> {
        let all = 0..(1u32 << nodes.len());
        let three = all.filter(|chosen| chosen.count_ones() == 3);
        three
            .map(|chosen| {
                let nodes = nodes.iter().enumerate();
                let chosen = nodes.filter(|(at, _)| chosen & (1 << at) != 0);
                chosen.map(|(_, one)| one.node).collect()
            })
            .collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

        /// Compared with every other assignment of three groups.
        #[test]
        fn no_assignment_is_better(
            nodes in prop::collection::vec((1..4u32, 0..4u8), 3..6),
            held in prop::collection::vec(prop::collection::vec(1..8u64, 1..4), 3),
        ) {
            let nodes = candidates(&nodes);
            let groups: Vec<GroupReplicas> = held.into_iter().map(|held| GroupReplicas { copies: 3, held, former: Vec::new() }).collect();
            let assigned = assign(&groups, &nodes);
            let threes = threes(&nodes);
            prop_assert!(assigned.iter().all(|nodes| threes.contains(nodes)), "{assigned:?}");
            let (given, all) = ((&groups, &nodes), &threes);
            let costs = all.iter().flat_map(move |first| all.iter().flat_map(move |second| {
                let assigned = move |third: &Vec<u64>| [first.clone(), second.clone(), third.clone()];
                all.iter().map(move |third| cost(given.0, given.1, &assigned(third)))
            }));
            prop_assert_eq!(Some(cost(&groups, &nodes, &assigned)), costs.min());
        }

        /// A new cluster of any size, with nodes of any weight, in one zone.
        #[test]
        fn no_node_has_more_than_its_share(weights in prop::collection::vec(1..5u32, 3..16)) {
            let nodes: Vec<(u32, u8)> = weights.iter().map(|weight| (*weight, 0)).collect();
            let groups = vec![GroupReplicas { copies: 3, held: vec![1], former: Vec::new() }; 9];
            let assigned = assign(&groups, &candidates(&nodes));
            let all: u32 = weights.iter().sum();
            let share = |weight: &u32| (27 * weight).div_ceil(all) as usize;
            // No node can hold two replicas of a group.
            let is_possible = weights.iter().all(|weight| share(weight) <= 9);
            for (node, weight) in (1..).zip(&weights) {
                let held = assigned.iter().filter(|nodes| nodes.contains(&node)).count();
                prop_assert!(held <= share(weight) || !is_possible, "node {node} of {weights:?} has {held}");
            }
        }
    }
}
