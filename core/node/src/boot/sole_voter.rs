//! Keeps a replica that starts as its group's only voter from overwriting newer replicas.
//!
//! It elects itself without a request, so `vote_guard` cannot hold it back. Its disk may predate the
//! promotion of the other nodes.
//!
//! Always true: it replicates to a node that it knew at its start only after that node has reported.
//! A silent node delays nothing else.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::group::Group;
use minikv_cluster::replica::peers::Peers;
use minikv_proto::control::Position;
use parking_lot::Mutex;

use super::vote_rules::{LogRank, rank};
use super::{diverged, positions};
use crate::transport::Inner;

const INTERVAL: Duration = Duration::from_millis(200);

/// The nodes that have yet to report on a group, with the end of its local log at the start.
#[derive(Default)]
pub(crate) struct ReplicationGuard(Mutex<BTreeMap<(NodeId, GroupId), LogRank>>);

impl ReplicationGuard {
    /// Call before Raft starts, because an election appends an entry.
    pub(crate) fn hold(&self, group: &Group, nodes: &[NodeId]) {
        let last = rank(positions::last(group));
        self.0
            .lock()
            .extend(nodes.iter().map(|node| ((*node, group.id), last)));
    }

    pub(crate) fn holds(&self, node: NodeId, group: GroupId) -> bool {
        self.0.lock().contains_key(&(node, group))
    }

    fn release(&self, node: NodeId, group: GroupId) {
        self.0.lock().remove(&(node, group));
    }
}

pub(crate) fn is_sole_voter(group: &Group) -> bool {
    let voters = group.raft().map(|raft| raft.voters()).unwrap_or_default();
    group.may_vote() && voters.into_iter().flatten().eq([group.replica.node])
}

/// Whether a report proves that a sole voter whose log ended at `own` has lost committed entries. A
/// crash can lose entries that were already sent, including the start of a membership change, but
/// not the completed promotion of the reporter.
fn is_superseded(own: LogRank, report: &Position) -> bool {
    rank(report.committed) > own || (!report.joint && rank(report.last) > own)
}

/// Returns when nothing is held.
pub(crate) async fn run(inner: Arc<Inner>, peers: Arc<dyn Peers>) {
    let mut by_node: BTreeMap<NodeId, BTreeMap<GroupId, LogRank>> = BTreeMap::new();
    let held = inner.replication_guard.0.lock().clone();
    for ((node, id), last) in held {
        by_node.entry(node).or_default().insert(id, last);
    }
    let checks = by_node
        .into_iter()
        .map(|(node, held)| check(&inner, &*peers, node, held));
    join_all(checks).await;
}

async fn check(
    inner: &Inner,
    peers: &dyn Peers,
    node: NodeId,
    mut held: BTreeMap<GroupId, LogRank>,
) {
    let mut reports: Option<Vec<Position>> = None;
    loop {
        for (id, last) in std::mem::take(&mut held) {
            let Some(group) = inner.member(id) else {
                inner.replication_guard.release(node, id);
                continue;
            };
            // Its Raft may still be shutting down, so it stays held.
            if diverged::is_stopped(&group) {
                continue;
            }
            let superseded = reports.as_ref().map(|all| {
                all.iter()
                    .any(|one| one.group == u32::from(id.0) && is_superseded(last, one))
            });
            if superseded == Some(false) || !is_sole_voter(&group) || !inner.is_peer(node) {
                inner.replication_guard.release(node, id);
            } else if superseded == Some(true) && group.leads() {
                diverged::stop(&group, &inner.boots).await;
            } else {
                held.insert(id, last);
            }
        }
        if held.is_empty() {
            return;
        }
        clock::sleep(INTERVAL).await;
        let groups: Vec<GroupId> = held.keys().copied().collect();
        let response = positions::request(peers, node, &groups).await.ok();
        reports = response.filter(|all| !all.starting).map(|all| all.groups);
    }
}

#[cfg(test)]
mod tests {
    use minikv_proto::peer::LogId;

    use super::*;

    #[test]
    fn only_a_commit_or_a_completed_promotion_supersedes_a_sole_voter() {
        let by = |committed, last: Option<u64>, joint| {
            let id = |index| LogId { term: 2, index };
            let report = Position {
                committed: Some(id(committed)),
                last: last.map(id),
                joint,
                ..Position::default()
            };
            is_superseded(Some((2, 10)), &report)
        };
        assert!(by(11, None, false) && by(5, Some(12), false));
        assert!(!by(10, None, false) && !by(10, Some(11), true) && !by(5, Some(8), false));
    }
}
