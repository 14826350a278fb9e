//! How a cluster goes on after nodes were lost for good, and the majority with them. Plain code, without clock or network.
//!
//! ```text
//!   what each survivor has of each group ──> who takes the group over, and with whom ── or why not
//! ```
//! Always true:
//! * the survivor with the most advanced log takes a group over. It has every committed entry that any survivor has, for the same
//!   reason for which a leader that Raft elects has them;
//! * the other survivors of the group stay members. Nothing commits without a majority of the survivors, so no two of them go on
//!   alone;
//! * a group that still has a majority is left as it is;
//! * one survivor, the one with the lowest id, decides for all. Two operators cannot make two clusters.
//!
//! Elsewhere: who asks and who acts (`recover`), what the entry does (`state::giving_up`), who is refused afterwards
//! (`boot::recovered`).

use std::collections::{BTreeMap, BTreeSet};

use minikv_proto::peer;

/// Ids of later nodes begin with the next thousand: lost nodes may have admitted some that no survivor has heard of.
const IDS_LEFT_OUT: u64 = 1_000;

/// What an operator is shown before nodes are given up.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveryPlan {
    /// The incarnation that the cluster gets. Another one by the time it is carried out: somebody was faster.
    pub incarnation: u64,
    pub lost: Vec<u64>,
    /// The nodes that go on.
    pub survivors: Vec<u64>,
    pub groups: Vec<RecoveredGroup>,
    pub(crate) next_node: u64,
}

/// A group that goes on without the lost nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecoveredGroup {
    pub group: u16,
    /// The survivor that has most of it.
    pub node: u64,
    /// All survivors that have it.
    pub members: Vec<u64>,
    /// Every write up to this time is there, in milliseconds since 1970. What the lost nodes acknowledged later is lost. `None`: not
    /// known.
    pub complete_until_ms: Option<u64>,
    /// Contents that only the lost nodes had.
    pub missing_contents: u64,
}

/// Why no node is given up. Each message says what to do.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RecoveryRefused {
    #[error("there is no node {node}; the cluster has nodes {}", list(.known))]
    NoSuchNode { node: u64, known: Vec<u64> },
    #[error("node {0} is the one that you ask; name only nodes that are lost")]
    AsksItself(u64),
    #[error("this is a gateway, which keeps no data; run this command on a node that is left")]
    IsGateway,
    #[error(
        "node {node} is not lost: it answers node {by}. If it is to be given up all the same, switch it off first, for good"
    )]
    Answers { node: u64, by: u64 },
    #[error(
        "node {node} is not named as lost, and does not answer: {why}. Start it; if it is lost for good, name it, too"
    )]
    Silent { node: u64, why: String },
    #[error(
        "nodes {} are left; run this command on node {first}, which decides for all of them",
        list(.all)
    )]
    AskFirst { first: u64, all: Vec<u64> },
    #[error(
        "a majority is left, so nothing has to be given up. Put a new node in the place of a lost one: minikv server --join \
         TOKEN@HOST:9002 --replace NODE"
    )]
    HasMajority,
    #[error(
        "no node that is left has a copy of groups {}. Going on without them is not supported yet; bring back a node that has \
         them, or restore a backup",
        list(.groups)
    )]
    NoCopy { groups: Vec<u16> },
    #[error("group {group} cannot go on from its copy on node {node}: {why}")]
    Unusable { group: u16, node: u64, why: String },
    #[error("the cluster has changed since it was looked at; look again")]
    Changed,
    /// Some of it may be done.
    #[error("{0}. Run the same command again: it goes on from there")]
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

/// Plans for the survivors, by what each of them said. `this`: the one that was asked.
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
        next_node: (highest.copied().unwrap_or(0) / IDS_LEFT_OUT + 1) * IDS_LEFT_OUT + 1,
    })
}

enum Fate {
    TakenOver(RecoveredGroup),
    HasMajority,
    NoCopy,
}

fn recovered_group(
    group: u16,
    left: &BTreeSet<u64>,
    said: &BTreeMap<u64, peer::Surveyed>,
) -> Result<Fate, RecoveryRefused> {
    let copies = said.iter().filter_map(|(node, survey)| {
        let mut copies = survey.copies.iter();
        Some((*node, copies.find(|copy| copy.group == u32::from(group))?))
    });
    let copies: Vec<(u64, &peer::GroupCopy)> = copies.collect();
    let end = |copy: &peer::GroupCopy| {
        let last = copy.last.unwrap_or_default();
        (last.term, last.index)
    };
    // Of two equal ones the lower id.
    let best = copies
        .iter()
        .max_by_key(|(node, copy)| (end(copy), std::cmp::Reverse(*node)));
    let Some((node, best)) = best.copied() else {
        return Ok(Fate::NoCopy);
    };
    if is_majority(&best.voters, left) {
        return Ok(Fate::HasMajority);
    }
    // Also of the others: what a damaged log has lost may be newer than all that is left.
    if let Some((node, copy)) = copies.iter().find(|(_, copy)| !copy.trouble.is_empty()) {
        return Err(RecoveryRefused::Unusable {
            group,
            node: *node,
            why: copy.trouble.clone(),
        });
    }
    let voters = best.voters.iter().flat_map(|set| &set.nodes);
    let voters = voters.filter(|voter| copies.iter().any(|(node, _)| node == *voter));
    // A learner may have most of it.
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
    fn the_last_of_three_nodes_takes_over_everything() {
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
    fn of_two_survivors_the_one_with_the_most_advanced_log_takes_over() {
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
    fn nothing_is_given_up_as_long_as_a_majority_is_left() {
        let here = || survey(&[(0, 3, 50, THREE), (1, 4, 70, THREE)]);
        let refused = planned(1, &[3], &[(1, here()), (2, here())]);
        assert_eq!(refused, Err(RecoveryRefused::HasMajority));
    }

    #[test]
    fn a_node_that_answers_is_not_lost() {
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

    /// Whatever this cannot do yet is refused before anything changes.
    #[test]
    fn a_group_that_nobody_has_or_that_is_damaged_is_named() {
        let refused = planned(1, &[2, 3], &[(1, survey(&[(0, 3, 50, THREE)]))]);
        assert_eq!(refused, Err(RecoveryRefused::NoCopy { groups: vec![1] }));
        let mut damaged = survey(&[(0, 3, 50, THREE), (1, 4, 70, THREE)]);
        damaged.copies[1].trouble = "its vote is lost".to_owned();
        let refused = planned(1, &[2, 3], &[(1, damaged)]).unwrap_err();
        let why = "group 1 cannot go on from its copy on node 1: its vote is lost";
        assert_eq!(refused.to_string(), why);
    }

    /// The first attempt was cut off after group 0, or the lost nodes were the majority of a few groups only.
    #[test]
    fn groups_that_have_a_majority_are_left_as_they_are() {
        let partly = survey(&[(0, 3, 50, &[1]), (1, 4, 70, THREE)]);
        let plan = planned(1, &[2, 3], &[(1, partly)]).unwrap();
        let groups: Vec<_> = plan.groups.iter().map(|one| one.group).collect();
        assert_eq!(groups, [1]);
    }
}
