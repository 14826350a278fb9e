//! Reports how far this node's replicas have advanced, and requests that from a peer.
//!
//! Always true: a report comes from local state and needs neither a leader nor a confirmed boot, so
//! nodes that start together do not wait for each other.
//!
//! Elsewhere: what follows from the reports (`vote_rules`).

use std::collections::BTreeSet;
use std::time::Duration;

use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::group::{Group, MemberStatus};
use minikv_cluster::raft::types::{decode_vote, voters_of};
use minikv_cluster::replica::peers::{PeerError, Peers};
use minikv_proto::control::{Position, Positions, ReadPositions, request, response};
use minikv_proto::peer;
use minikv_storage::log;

use crate::transport::Inner;

pub(super) const TIMEOUT: Duration = Duration::from_millis(1_200);

fn to_wire(id: log::LogId) -> peer::LogId {
    peer::LogId {
        term: id.term,
        index: id.index,
    }
}

/// 0 if the replica has no readable vote.
pub(super) fn term(group: &Group) -> u64 {
    let vote = group.log.log_state(group.id).vote;
    vote.and_then(|vote| decode_vote(vote).ok())
        .map_or(0, |vote| vote.leader_id.term)
}

pub(super) fn last(group: &Group) -> Option<peer::LogId> {
    group.log.log_state(group.id).last.map(to_wire)
}

/// The newest entry known to be committed.
pub(super) fn committed(group: &Group) -> Option<peer::LogId> {
    let committed = group.log.committed(group.id);
    committed_up_to(group, committed.or_else(|| group.replica.mark().at))
}

/// The committed entry `known`, unless an earlier run knew of a newer one.
pub(super) fn committed_up_to(group: &Group, known: Option<log::LogId>) -> Option<peer::LogId> {
    let earlier = group.replica.history.before_start();
    let both = known.map(to_wire).into_iter().chain(earlier);
    both.max_by_key(|id| id.index)
}

/// The boundaries of recent terms, at least up to the last applied entry.
pub(super) fn boundaries(group: &Group) -> Vec<peer::LogId> {
    let history = &group.replica.history;
    if let Some(applied) = group.replica.mark().at {
        history.record(&group.log, group.id, applied);
    }
    history.boundaries()
}

/// Two sets during a joint membership change.
pub(crate) fn voters(group: &Group) -> Vec<BTreeSet<NodeId>> {
    match group.raft() {
        Some(raft) => raft.voters(),
        // Damage stopped its Raft. The applied state still names the voters.
        None => voters_of(&group.replica.mark()).unwrap_or_default(),
    }
}

fn from_replica(group: &Group) -> Position {
    let voters = voters(group);
    let is_electable = group.raft().is_some_and(|raft| raft.is_electable())
        && group.may_vote()
        && !group.has_unreadable_rows();
    let leads = group.leads();
    Position {
        group: u32::from(group.id.0),
        boundaries: if leads { boundaries(group) } else { Vec::new() },
        committed: committed(group),
        last: last(group).filter(|_| is_electable),
        term: term(group),
        leads,
        stalled: group.log.is_stalled(),
        joint: voters.len() > 1,
        voters: voters.iter().flatten().map(|node| node.0).collect(),
    }
}

pub(crate) fn report(inner: &Inner, request: &ReadPositions) -> Positions {
    let serving = inner.groups.read().clone();
    let Some(registry) = serving.or_else(|| inner.replication_guard.opened_groups()) else {
        return Positions {
            groups: Vec::new(),
            starting: true,
        };
    };
    let ids = request
        .groups
        .iter()
        .filter_map(|id| u16::try_from(*id).ok());
    let groups = ids.map(GroupId).map(|id| match registry.find(id) {
        Some(group) if !matches!(group.status(), MemberStatus::Refused(_)) => from_replica(&group),
        _ => {
            let placed = inner.cluster_cache.with(|known| known.wanted(id));
            Position {
                group: u32::from(id.0),
                voters: placed.into_iter().flatten().collect(),
                ..Position::default()
            }
        }
    });
    Positions {
        groups: groups.collect(),
        starting: false,
    }
}

pub(super) async fn request(
    peers: &dyn Peers,
    node: NodeId,
    groups: &[GroupId],
) -> Result<Positions, PeerError> {
    let groups = groups.iter().map(|id| u32::from(id.0)).collect();
    let request = request::What::ReadPositions(ReadPositions { groups });
    match peers.control(node, request, TIMEOUT).await? {
        response::What::Positions(positions) => Ok(positions),
        _ => Err(PeerError::other(node, "unexpected response")),
    }
}
