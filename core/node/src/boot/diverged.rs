//! Stops a replica whose leader lacks entries that the replica has committed.
//!
//! That happens only if voters have forgotten entries, so this replica may hold the last copy of
//! acknowledged writes.
//!
//! Always true: a diverged replica is never repaired, restarted or deleted automatically.
//!
//! Elsewhere: remembering across a crash what is committed (`committed_file`).

use std::sync::atomic::Ordering;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::group::{Group, MemberStatus};
use minikv_cluster::replica::history::are_incompatible;
use minikv_cluster::replica::peers::{PeerError, Peers};
use minikv_cluster::replica::snapshot_receiver::last_entry_of;
use minikv_proto::control::{CheckHistory, Position, request};
use minikv_proto::peer::{self, LogId, appended, peer_request};

use super::exchange::BootExchange;
use super::markers::Markers;
use super::positions::{self, TIMEOUT};
use crate::StartError;

pub(crate) const DIVERGED: &str = "the replica has diverged and was stopped: it may have the last copy of acknowledged writes that the cluster lacks, probably because a node was restored from a snapshot. Its files are kept. Stop this node, save its objects with `minikv export --stopped`, then replace it. If most replicas of the group have stopped, see `Restored and cloned nodes` in the manual first";

fn marker(group: GroupId) -> String {
    format!("diverged-{group}")
}

/// Whether the leader of `term`, whose log has `entries`, lacks an entry that is committed here.
pub(crate) fn contradicts(
    group: &Group,
    term: u64,
    entries: impl IntoIterator<Item = LogId>,
) -> bool {
    // A deposed leader may lack committed entries, and Raft rejects it. The own term is read last, so
    // that it is at least the term in which the entry was committed.
    positions::committed(group).is_some_and(|committed| {
        term > committed.term
            && entries
                .into_iter()
                .any(|entry| are_incompatible(entry, committed))
            && term >= positions::term(group)
    })
}

/// Whether this replica leads as the only voter, although another node leads `term`. Its disk then
/// predates the other voters, and even the terms may be equal.
fn leads_alone(group: &Group, term: u64) -> bool {
    let status = group.raft().map(|raft| raft.status());
    status.is_some_and(|own| own.leads && own.voters == 1 && own.term <= term)
}

/// Whether this is an append or a snapshot that would replace committed entries.
pub(crate) fn replaces_committed(group: &Group, request: &peer_request::What) -> bool {
    match request {
        peer_request::What::Append(append) => append.vote.is_some_and(|vote| {
            if append.entries.is_empty() && leads_alone(group, vote.term) {
                return true;
            }
            let entries = append.entries.iter().filter_map(|entry| entry.id);
            contradicts(group, vote.term, entries.chain(append.committed))
        }),
        peer_request::What::Install(install) => install
            .vote
            .is_some_and(|vote| contradicts(group, vote.term, last_entry_of(&install.manifest))),
        _ => false,
    }
}

/// The response to an append whose previous entry contradicts a committed one, which Raft would take
/// for a match. It is no proof of a divergence, because a leader guesses the terms of its damaged
/// entries. A conflict makes the leader go back, and send the entries themselves or a snapshot.
pub(crate) fn conflict(group: &Group, request: &peer_request::What) -> Option<peer::Appended> {
    let peer_request::What::Append(append) = request else {
        return None;
    };
    contradicts(group, append.vote?.term, append.previous).then(|| peer::Appended {
        outcome: appended::Outcome::Conflict as i32,
        ..peer::Appended::default()
    })
}

/// On the leader: lets a replica that has requested a snapshot for its repair compare histories first.
pub(crate) async fn check_receiver(
    group: &Group,
    node: NodeId,
    offer: &peer::Install,
) -> Result<(), PeerError> {
    let (Some(peers), Some(vote), Some(last)) =
        (&group.peers, offer.vote, last_entry_of(&offer.manifest))
    else {
        let why = "the history of the snapshot is not available";
        return Err(PeerError::other(node, why));
    };
    let request = request::What::CheckHistory(CheckHistory {
        group: u32::from(group.id.0),
        term: vote.term,
        entries: positions::boundaries(group)
            .into_iter()
            .chain([last])
            .collect(),
    });
    peers.control(node, request, TIMEOUT).await.map(drop)
}

/// Before a snapshot: stops the replica if the snapshot lacks an entry that is committed here. Otherwise
/// it keeps the history, which the snapshot does not contain.
pub(crate) async fn check_history(group: &Group, history: CheckHistory, boots: &BootExchange) {
    if contradicts(group, history.term, history.entries.iter().copied()) {
        stop(group, boots).await;
    } else if history.term >= positions::term(group) {
        group.replica.history.learn(history.entries);
    }
}

/// Stops the replica if the report is from a leader that lacks an entry that is committed here.
pub(super) async fn check_report(group: &Group, report: &Position, boots: &BootExchange) {
    // A sole voter may be an old copy of the cluster's first node.
    let is_trusted = report.leads && report.voters.len() > 1;
    let entries = report.boundaries.iter().copied().chain(report.committed);
    if is_trusted && contradicts(group, report.term, entries) {
        stop(group, boots).await;
    }
}

/// Whether the replica has been compared with a leader among `nodes`, and has not diverged. A replica
/// that was rebuilt elsewhere gets no append that would reveal a divergence.
pub(crate) async fn may_delete(
    group: &Group,
    peers: &dyn Peers,
    nodes: Vec<NodeId>,
    boots: &BootExchange,
) -> bool {
    let groups = [group.id];
    let mut responses: FuturesUnordered<_> = nodes
        .into_iter()
        .map(|node| positions::request(peers, node, &groups))
        .collect();
    while let Some(response) = responses.next().await {
        let mut reports = response.into_iter().flat_map(|all| all.groups);
        if let Some(report) = reports.find(|it| it.group == u32::from(group.id.0) && it.leads) {
            drop(responses);
            check_report(group, &report, boots).await;
            return !is_stopped(group);
        }
    }
    false
}

pub(crate) fn is_stopped(group: &Group) -> bool {
    group.diverged.load(Ordering::Acquire)
}

pub(crate) fn raise_alert(group: &Group) {
    group.diverged.store(true, Ordering::Release);
    tracing::error!(group = %group.id, "{DIVERGED}");
    group.set_status(MemberStatus::Refused(DIVERGED.to_owned()));
}

pub(crate) async fn stop(group: &Group, boots: &BootExchange) {
    if is_stopped(group) {
        return;
    }
    raise_alert(group);
    let raft = group.raft();
    group.set_raft(None);
    boots.markers().set(&marker(group.id)).await;
    if let Some(raft) = raft {
        raft.stop().await;
    }
}

/// Keeps a replica stopped that diverged in an earlier run.
pub(crate) fn check_at_start(group: &Group, markers: &Markers) -> Result<(), StartError> {
    if markers.has(&marker(group.id))? {
        raise_alert(group);
    }
    Ok(())
}
