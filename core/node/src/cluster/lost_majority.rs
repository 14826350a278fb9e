//! Plans how a cluster continues after permanently losing a majority of its nodes. Pure code, with
//! no clock or network.
//!
//! ```text
//!   each survivor's copy of each group ──> the node that takes the group over and its new members, or the reason why not
//! ```
//! Always true:
//! * the survivor with the most advanced log takes over a group. It has every committed entry that
//!   any survivor has, for the same reason that an elected Raft leader does;
//! * the group's other survivors remain members. Nothing commits without a majority of the
//!   survivors, so no two of them can continue separately;
//! * a group that still has a majority is left unchanged;
//! * the survivor with the lowest ID decides for all, so two operators cannot create two clusters.
//!
//! Elsewhere: gathering state and executing the plan (`recover`), the effect of the entry
//! (`state::quorum_recovery`), rejecting lost nodes afterward (`boot::recovered`).

use std::collections::{BTreeMap, BTreeSet};

use minikv_proto::peer;

use super::UnreadableObjects;

/// New node IDs start at the next thousand, because lost nodes may have admitted nodes that no
/// survivor knows about.
const IDS_LEFT_OUT: u64 = 1_000;

/// The plan that is shown to an operator before nodes are declared lost.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveryPlan {
    /// The cluster's new incarnation. If it differs by the time the plan is executed, another
    /// recovery ran first.
    pub incarnation: u64,
    pub lost: Vec<u64>,
    /// The nodes that continue.
    pub survivors: Vec<u64>,
    pub groups: Vec<RecoveredGroup>,
    /// `None` if nothing is affected. Only a preview counts them.
    pub unreadable: Option<UnreadableObjects>,
    pub(crate) next_node: u64,
}

/// A group that continues without the lost nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveredGroup {
    pub group: u16,
    /// The survivor with the most advanced log.
    pub node: u64,
    /// All survivors that have a replica of the group.
    pub members: Vec<u64>,
    /// All writes up to this Unix time in milliseconds are preserved. Writes that the lost nodes
    /// acknowledged later are lost. `None`: unknown.
    pub complete_until_ms: Option<u64>,
    /// Contents that only the lost nodes had.
    pub missing_contents: u64,
}

/// Why recovery was rejected. Each message says what to do.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecoveryRefused {
    #[error("there is no node {node}; the cluster has nodes {}", list(.known))]
    NoSuchNode { node: u64, known: Vec<u64> },
    #[error("node {0} is the node that you are connected to; list only nodes that are lost")]
    AsksItself(u64),
    #[error("this is a gateway, which stores no data; run this command on a surviving node")]
    IsGateway,
    #[error(
        "node {node} is not lost: it responds to node {by}. To give it up anyway, shut it down permanently first"
    )]
    Answers { node: u64, by: u64 },
    #[error(
        "node {node} is not listed as lost but is not responding: {why}. Start it, or list it too if it is permanently lost"
    )]
    Silent { node: u64, why: String },
    #[error(
        "the surviving nodes are {}; run this command on node {first}, which decides for all of them",
        list(.all)
    )]
    AskFirst { first: u64, all: Vec<u64> },
    #[error(
        "a majority is left, so no recovery is needed. Replace a lost node with a new one: minikv server --join TOKEN@HOST:9002 --replace NODE"
    )]
    HasMajority,
    #[error(
        "no surviving node has a copy of groups {}. Recovering without them is not supported yet; bring back a node that has them, or restore a backup",
        list(.groups)
    )]
    NoCopy { groups: Vec<u16> },
    #[error("group {group} cannot be recovered from its copy on node {node}: {why}")]
    Unusable { group: u16, node: u64, why: String },
    #[error(
        "the cluster has changed since the recovery was planned; run the command again to get a new plan"
    )]
    Changed,
    /// The recovery may be partly done.
    #[error("{0}. Run the same command again to resume")]
    Failed(String),
}

pub(super) fn list<T: ToString>(all: &[T]) -> String {
    let all: Vec<String> = all.iter().map(ToString::to_string).collect();
    all.join(", ")
}

/// Whether these nodes are a majority of each set of voters.
pub(crate) fn is_majority(voters: &[peer::Voters], left: &BTreeSet<u64>) -> bool {
    let mut sets = voters.iter();
    !voters.is_empty()
        && sets.all(|set| {
            let there = set.nodes.iter().filter(|node| left.contains(node)).count();
            there * 2 > set.nodes.len()
        })
}

/// Plans the recovery from each survivor's report. `this` is the node that received the command.
pub(crate) fn plan(
    this: u64,
    lost: &BTreeSet<u64>,
    data_groups: u16,
    said: &BTreeMap<u64, peer::Surveyed>,
) -> Result<RecoveryPlan, RecoveryRefused> {
    for (by, survey) in said {
        if let Some(node) = survey.answering.first() {
            let (node, by) = (*node, *by);
            return Err(RecoveryRefused::Answers { node, by });
        }
    }
    let left: BTreeSet<u64> = said.keys().copied().collect();
    let (mut groups, mut without) = (Vec::new(), Vec::new());
    for group in 0..=data_groups {
        match recovered_group(group, &left, said)? {
            Fate::TakenOver(recovered) => groups.push(recovered),
            Fate::HasMajority => {}
            Fate::NoCopy => without.push(group),
        }
    }
    if groups.is_empty() && without.is_empty() {
        return Err(RecoveryRefused::HasMajority);
    }
    if !without.is_empty() {
        return Err(RecoveryRefused::NoCopy { groups: without });
    }
    let survivors: Vec<u64> = left.iter().copied().collect();
    if let Some(first) = left.first().filter(|first| **first != this) {
        return Err(RecoveryRefused::AskFirst {
            first: *first,
            all: survivors,
        });
    }
    let known = said.values().flat_map(|survey| &survey.nodes);
    let highest = known.chain(&left).chain(lost).max();
    let incarnation = said.values().map(|survey| survey.incarnation).max();
    Ok(RecoveryPlan {
        incarnation: incarnation.unwrap_or(0) + 1,
        lost: lost.iter().copied().collect(),
        survivors,
        groups,
        unreadable: None,
        next_node: (highest.copied().unwrap_or(0) / IDS_LEFT_OUT + 1) * IDS_LEFT_OUT + 1,
    })
}

enum Fate {
    TakenOver(RecoveredGroup),
    HasMajority,
    NoCopy,
}

type NodeCopy<'a> = (u64, &'a peer::GroupCopy);

fn copies_of(group: u16, said: &BTreeMap<u64, peer::Surveyed>) -> Vec<NodeCopy<'_>> {
    let copies = said.iter().filter_map(|(node, survey)| {
        let mut copies = survey.copies.iter();
        Some((*node, copies.find(|copy| copy.group == u32::from(group))?))
    });
    copies.collect()
}

/// The copy with the most advanced log. On a tie, the lower node ID wins.
fn most_advanced<'a>(copies: &[NodeCopy<'a>]) -> Option<NodeCopy<'a>> {
    copies.iter().copied().max_by_key(|(node, copy)| {
        let last = copy.last.unwrap_or_default();
        (last.term, last.index, std::cmp::Reverse(*node))
    })
}

/// The data groups of which each survivor has the most advanced copy. Includes the groups that keep
/// their majority, because their packs may be on any node.
pub(crate) fn best_copies(
    data_groups: u16,
    said: &BTreeMap<u64, peer::Surveyed>,
) -> BTreeMap<u64, Vec<u32>> {
    let mut by_node: BTreeMap<u64, Vec<u32>> = BTreeMap::new();
    for group in 1..=data_groups {
        if let Some((node, _)) = most_advanced(&copies_of(group, said)) {
            by_node.entry(node).or_default().push(group.into());
        }
    }
    by_node
}

fn recovered_group(
    group: u16,
    left: &BTreeSet<u64>,
    said: &BTreeMap<u64, peer::Surveyed>,
) -> Result<Fate, RecoveryRefused> {
    let copies = copies_of(group, said);
    let Some((node, best)) = most_advanced(&copies) else {
        return Ok(Fate::NoCopy);
    };
    if is_majority(&best.voters, left) {
        return Ok(Fate::HasMajority);
    }
    // Check the other copies too: entries lost from a damaged log may be newer than anything that
    // survives.
    if let Some((node, copy)) = copies.iter().find(|(_, copy)| !copy.trouble.is_empty()) {
        return Err(RecoveryRefused::Unusable {
            group,
            node: *node,
            why: copy.trouble.clone(),
        });
    }
    let voters = best.voters.iter().flat_map(|set| &set.nodes);
    let voters = voters.filter(|voter| copies.iter().any(|(node, _)| node == *voter));
    // A learner may have the most advanced log.
    let members: BTreeSet<u64> = voters.copied().chain([node]).collect();
    Ok(Fate::TakenOver(RecoveredGroup {
        group,
        node,
        members: members.into_iter().collect(),
        complete_until_ms: (best.newest_write_ms > 0).then_some(best.newest_write_ms),
        missing_contents: best.missing,
    }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// A copy of a group: its number, the term and index of its newest entry, and its voters.
    type Copy<'a> = (u32, u64, u64, &'a [u64]);

    fn survey(copies: &[Copy]) -> peer::Surveyed {
        let copy = |(group, term, index, voters): &Copy| peer::GroupCopy {
            group: *group,
            last: Some(peer::LogId {
                term: *term,
                index: *index,
            }),
            voters: vec![peer::Voters {
                nodes: voters.to_vec(),
            }],
            newest_write_ms: 1000 + index,
            ..peer::GroupCopy::default()
        };
        peer::Surveyed {
            copies: copies.iter().map(copy).collect(),
            nodes: vec![1, 2, 3, 4, 5],
            ..peer::Surveyed::default()
        }
    }

    fn planned(
        this: u64,
        lost: &[u64],
        said: &[(u64, peer::Surveyed)],
    ) -> Result<RecoveryPlan, RecoveryRefused> {
        let lost = lost.iter().copied().collect();
        plan(this, &lost, 1, &said.iter().cloned().collect())
    }

    const THREE: &[u64] = &[1, 2, 3];
    const FIVE: &[u64] = &[1, 2, 3, 4, 5];

    #[test]
    fn last_of_three_nodes_takes_over_every_group() {
        let here = survey(&[(0, 3, 50, THREE), (1, 4, 70, THREE)]);
        let plan = planned(3, &[1, 2], &[(3, here)]).unwrap();
        assert_eq!((plan.incarnation, plan.next_node), (1, 1001));
        assert_eq!(plan.survivors, [3]);
        let groups: Vec<_> = plan
            .groups
            .iter()
            .map(|one| (one.group, one.node))
            .collect();
        assert_eq!(groups, [(0, 3), (1, 3)]);
        assert!(plan.groups.iter().all(|one| one.members == [3]));
        assert_eq!(plan.groups[1].complete_until_ms, Some(1070));
    }

    /// A later term counts for more than a longer log, as in an election.
    #[test]
    fn survivor_with_the_most_advanced_log_takes_over() {
        let one = survey(&[(0, 3, 50, FIVE), (1, 4, 71, FIVE)]);
        let four = survey(&[(0, 4, 48, FIVE), (1, 4, 70, FIVE)]);
        let said = [(1, one), (4, four)];
        let plan = planned(1, &[2, 3, 5], &said).unwrap();
        let groups: Vec<_> = plan
            .groups
            .iter()
            .map(|one| (one.group, one.node))
            .collect();
        assert_eq!(groups, [(0, 4), (1, 1)]);
        assert!(plan.groups.iter().all(|one| one.members == [1, 4]));
        // On the other one the same command says where to run it.
        let refused = planned(4, &[2, 3, 5], &said).unwrap_err().to_string();
        assert!(refused.contains("on node 1"), "{refused}");
    }

    #[test]
    fn recovery_is_rejected_while_a_majority_survives() {
        let here = || survey(&[(0, 3, 50, THREE), (1, 4, 70, THREE)]);
        let refused = planned(1, &[3], &[(1, here()), (2, here())]);
        assert_eq!(refused, Err(RecoveryRefused::HasMajority));
    }

    #[test]
    fn responding_node_is_not_lost() {
        let here = peer::Surveyed {
            answering: vec![2],
            ..survey(&[(0, 3, 50, THREE), (1, 4, 70, THREE)])
        };
        let refused = planned(1, &[2, 3], &[(1, here)]).unwrap_err();
        assert!(
            refused.to_string().contains("node 2 is not lost"),
            "{refused}"
        );
    }

    /// Unsupported cases are rejected before anything changes.
    #[test]
    fn missing_or_damaged_group_is_named_in_the_error() {
        let refused = planned(1, &[2, 3], &[(1, survey(&[(0, 3, 50, THREE)]))]);
        assert_eq!(refused, Err(RecoveryRefused::NoCopy { groups: vec![1] }));
        let mut damaged = survey(&[(0, 3, 50, THREE), (1, 4, 70, THREE)]);
        damaged.copies[1].trouble = "its vote is lost".to_owned();
        let refused = planned(1, &[2, 3], &[(1, damaged)]).unwrap_err();
        let why = "group 1 cannot be recovered from its copy on node 1: its vote is lost";
        assert_eq!(refused.to_string(), why);
    }

    /// The first attempt was interrupted after group 0, or the lost nodes formed a majority in only
    /// some groups.
    #[test]
    fn groups_with_a_majority_are_left_unchanged() {
        let partly = survey(&[(0, 3, 50, &[1]), (1, 4, 70, THREE)]);
        let plan = planned(1, &[2, 3], &[(1, partly)]).unwrap();
        let groups: Vec<_> = plan.groups.iter().map(|one| one.group).collect();
        assert_eq!(groups, [1]);
    }
}
