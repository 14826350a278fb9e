//! Balances group leaders evenly across the nodes that commit quickly.
//!
//! Raft never replaces a working leader, so a node that has joined or returned leads no groups until
//! some are handed over to it.
//!
//! Always true:
//! * a group is led only by one of its voters;
//! * as few groups as possible change their leader;
//! * a group with a membership change in progress keeps its leader.
//!
//! Elsewhere: the caller (`node::cluster::rebalance`), which nodes are slow (`commit_latency`), leaders with
//! a stalled or full disk (`leadership_transfer`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::{GroupId, NodeId};
use minikv_proto::peer;

use crate::group::cluster_cache::ClusterCache;
use crate::group::registry::Registry;
use crate::group::{Group, MemberStatus};

/// Time allowed for another voter to win an election.
pub const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(3);

/// A group's current leader and its candidates.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leadership {
    pub leader: u64,
    /// The voters that could take over. If this is empty, the group keeps its leader.
    pub voters: BTreeSet<u64>,
    /// Whether the group should move even if the nodes are balanced.
    pub is_slow: bool,
}

/// A planned transfer of a group's leadership from one node to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Handover {
    pub group: u16,
    pub from: u64,
    pub to: u64,
}

/// Plans transfers away from slow leaders, and then until, in every group, the leader leads at most one
/// more group than any of that group's voters does. `nodes` are the nodes eligible to lead. The plan is
/// in the order of the groups.
pub fn plan(mut groups: BTreeMap<GroupId, Leadership>, nodes: &BTreeSet<u64>) -> Vec<Handover> {
    let mut load: BTreeMap<u64, usize> = nodes.iter().map(|node| (*node, 0)).collect();
    for group in groups.values() {
        *load.entry(group.leader).or_default() += 1;
    }
    let first: BTreeMap<GroupId, u64> = groups.iter().map(|(id, one)| (*id, one.leader)).collect();
    for group in groups.values_mut().filter(|group| group.is_slow) {
        if let Some(to) = group
            .voters
            .intersection(nodes)
            .copied()
            .min_by_key(|to| load[to])
        {
            *load.entry(group.leader).or_default() -= 1;
            *load.entry(to).or_default() += 1;
            group.leader = to;
        }
    }
    loop {
        let now = &load;
        let changes = groups.iter().flat_map(|(id, group)| {
            let others = group.voters.iter().filter(|voter| nodes.contains(voter));
            others.map(move |to| (now[&group.leader].saturating_sub(now[to]), *id, *to))
        });
        // Pick the largest difference, and the last group on a tie: every request waits for group 0.
        let best = changes.max_by_key(|(less, id, to)| (*less, *id, std::cmp::Reverse(*to)));
        let Some((2.., id, to)) = best else { break };
        if let Some(group) = groups.get_mut(&id) {
            *load.entry(group.leader).or_default() -= 1;
            *load.entry(to).or_default() += 1;
            group.leader = to;
        }
    }
    let moved = groups
        .iter()
        .filter(|(id, group)| first[id] != group.leader);
    moved
        .map(|(id, group)| Handover {
            group: id.0,
            from: first[id],
            to: group.leader,
        })
        .collect()
}

fn may_lead(group: &Group) -> bool {
    matches!(group.status(), MemberStatus::Serving { .. })
        && group.may_vote()
        && group.log.room().above_soft_mark()
        && !group.log.is_stalled()
        && !group.has_unreadable_rows()
        && group.raft().is_some_and(|raft| {
            !raft.is_slowed_down() && !raft.has_lost_entries() && raft.stop_reason().is_none()
        })
}

/// The groups that this node leads, and whether it may lead more.
pub fn led(groups: &Registry, cluster_cache: &ClusterCache) -> peer::LeadingResponse {
    let led = groups.all().filter(|group| group.leads());
    let led = led.filter_map(|group| {
        let raft = group.raft()?;
        let members = raft.recent_members();
        let voters = match &members.voters[..] {
            [voters] if members.is_committed => voters.iter().copied().collect(),
            _ => Vec::new(),
        };
        Some(peer::Led {
            group: u32::from(group.id.0),
            voters,
            caught_up: raft.caught_up(),
        })
    });
    let clock_is_correct = cluster_cache.clock_error(clock::wall_ms()).is_none();
    peer::LeadingResponse {
        groups: led.collect(),
        may_lead: clock_is_correct
            && !groups.is_stopping()
            && groups.all().all(|group| may_lead(&group)),
        started_ms: groups.started_ms,
    }
}

/// Transfers this group's leadership to another voter. Returns true if this node is no longer the
/// leader.
pub async fn hand_over(group: &Group, to: NodeId) -> bool {
    let Some(raft) = group.raft().filter(|_| group.leads()) else {
        return true;
    };
    let deadline = clock::now() + HAND_OVER_TIMEOUT;
    let mut is_done = raft
        .transfer_leadership(&[to.0].into(), HAND_OVER_TIMEOUT)
        .await;
    // With a slow disk, this node learns of its successor only after several fsyncs.
    while !is_done && clock::now() < deadline {
        clock::sleep(HAND_OVER_TIMEOUT / 30).await;
        is_done = raft.has_stepped_down();
    }
    is_done
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(leader: u64, voters: &[u64]) -> Leadership {
        let voters = voters.iter().copied().collect();
        Leadership {
            leader,
            voters,
            is_slow: false,
        }
    }

    fn planned(groups: &[Leadership], nodes: &[u64]) -> Vec<(u16, u64, u64)> {
        let groups = (0..).map(GroupId).zip(groups.iter().cloned()).collect();
        let moves = plan(groups, &nodes.iter().copied().collect());
        moves
            .iter()
            .map(|one| (one.group, one.from, one.to))
            .collect()
    }

    /// Two nodes were offline in turn, so the third leads every group.
    #[test]
    fn leaderships_are_spread_with_as_few_changes_as_possible() {
        let groups = vec![group(1, &[1, 2, 3]); 9];
        let moves = planned(&groups, &[1, 2, 3]);
        let to = |node| moves.iter().filter(|(_, _, to)| *to == node).count();
        assert_eq!((moves.len(), to(2), to(3)), (6, 3, 3), "{moves:?}");
        assert!(planned(&groups[..1], &[1, 2, 3]).is_empty());
    }

    #[test]
    fn slow_leader_gives_its_groups_to_the_least_loaded_voters() {
        let slow = Leadership {
            is_slow: true,
            ..group(3, &[1, 2])
        };
        let groups = [slow.clone(), group(1, &[1, 2]), slow];
        assert_eq!(planned(&groups, &[1, 2, 3]), [(0, 3, 2), (2, 3, 1)]);
        assert!(planned(&groups, &[3]).is_empty());
    }

    #[test]
    fn only_running_voters_become_leaders() {
        let groups = vec![group(1, &[1, 2, 3]); 4];
        assert_eq!(planned(&groups, &[1, 3]), [(2, 1, 3), (3, 1, 3)]);
        let fixed = vec![group(1, &[]); 4];
        assert!(planned(&fixed, &[1, 2, 3]).is_empty());
    }
}
