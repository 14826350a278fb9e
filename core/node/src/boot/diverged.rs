//! Stops a replica whose leader lacks entries that the replica has committed.
//!
//! That happens only if voters have forgotten entries, so this replica may hold the last copy of
//! acknowledged writes.
//!
//! Always true: a diverged replica is never repaired, restarted or deleted automatically.

use std::sync::atomic::Ordering;

use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::group::{Group, MemberStatus};
use minikv_cluster::replica::peers::PeerError;
use minikv_cluster::replica::snapshot_receiver::last_entry_of;
use minikv_proto::control::{CheckHistory, request};
use minikv_proto::peer::{self, LogId, appended, ask};

use super::exchange::BootExchange;
use super::markers::Markers;
use super::positions::{self, TIMEOUT};
use crate::StartError;

pub(crate) const DIVERGED: &str = "the replica has diverged and was stopped: it has committed writes that its leader lacks, probably because a node was restored from a snapshot. Its files are kept. Stop this node, save its objects with `minikv export --stopped`, then replace it. If most replicas of the group have stopped, see `Restored and cloned nodes` in the manual first";

fn marker(group: GroupId) -> String {
    format!("diverged-{group}")
}

/// Whether no log can hold both entries. Terms never decrease along a log.
fn are_incompatible(one: LogId, other: LogId) -> bool {
    (one.index <= other.index && one.term > other.term)
        || (one.index >= other.index && one.term < other.term)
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
pub(crate) fn replaces_committed(group: &Group, request: &ask::What) -> bool {
    match request {
        ask::What::Append(append) => append.vote.is_some_and(|vote| {
            if append.entries.is_empty() && leads_alone(group, vote.term) {
                return true;
            }
            let entries = append.entries.iter().filter_map(|entry| entry.id);
            contradicts(group, vote.term, entries.chain(append.committed))
        }),
        ask::What::Install(install) => install
            .vote
            .is_some_and(|vote| contradicts(group, vote.term, last_entry_of(&install.manifest))),
        _ => false,
    }
}

/// The response to an append whose previous entry contradicts a committed one, which Raft would take
/// for a match. It is no proof of a divergence, because a leader guesses the terms of its damaged
/// entries. A conflict makes the leader go back, and send the entries themselves or a snapshot.
pub(crate) fn conflict(group: &Group, request: &ask::What) -> Option<peer::Appended> {
    let ask::What::Append(append) = request else {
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
    let (Some(peers), Some(raft), Some(vote), Some(last)) = (
        &group.peers,
        group.raft(),
        offer.vote,
        last_entry_of(&offer.manifest),
    ) else {
        let why = "the history of the snapshot is not available";
        return Err(PeerError::other(node, why));
    };
    let request = request::What::CheckHistory(CheckHistory {
        group: u32::from(group.id.0),
        term: vote.term,
        entries: raft.term_starts(last).into_iter().chain([last]).collect(),
    });
    match peers.control(node, request, TIMEOUT).await {
        Err(error) if !error.is_unsupported() => Err(error),
        _ => Ok(()),
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_incompatible_if_terms_and_indexes_disagree() {
        let with =
            |(term, index)| are_incompatible(LogId { term, index }, LogId { term: 5, index: 70 });
        assert_eq!(
            [(5, 1), (5, 70), (5, 99), (4, 69), (6, 71)].map(with),
            [false; 5]
        );
        assert_eq!([(6, 1), (6, 70), (4, 70), (4, 99)].map(with), [true; 4]);
    }
}
