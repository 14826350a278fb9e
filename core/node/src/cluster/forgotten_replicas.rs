//! Recreates the replicas that this node gained after the snapshot from which its disk was restored.
//!
//! The leader counts the node as a voter, and so never repeats the requests that create a replica and
//! let it vote. The node asks for them instead.
//!
//! Always true: the request comes from a leader that a majority has just confirmed, so its floor
//! covers every committed entry that this node has forgotten.
//!
//! Elsewhere: creating a replica, and the floor (`hosting`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::jobs::JobError;
use minikv_cluster::group::Group;
use minikv_proto::control::{Rehost, request, response};
use minikv_proto::peer;
use parking_lot::Mutex;

use super::HostError;
use super::hosting::GroupHost;
use crate::peer_requests::NodeService;
use crate::transport::Transport;

const INTERVAL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(2);

/// Runs until dropped.
pub(crate) async fn run(host: Arc<GroupHost>, transport: Arc<Transport>) {
    let job = host.router.jobs.register("replica-restore");
    // The first floor of this run for each group. A busy group's latest one might never be reached.
    let floors = Mutex::new(BTreeMap::new());
    while transport.boots().exclusion().is_none() {
        clock::next_poll(INTERVAL).await;
        let restored = incomplete(&host)
            .into_iter()
            .map(|(id, nodes)| restore(&host, &transport, &floors, id, nodes));
        let restored: Result<(), HostError> = join_all(restored).await.into_iter().collect();
        job.report(restored.map_err(JobError::transient));
    }
}

/// The groups that are placed on this node but have no voting replica here, each with its nodes.
fn incomplete(host: &GroupHost) -> Vec<(GroupId, Vec<u64>)> {
    let mut placed: Vec<_> = host.router.cluster_cache.with(|known| {
        let here = known
            .placements
            .iter()
            .filter(|(_, placed)| placed.nodes.contains(&host.identity.node.0));
        here.map(|(id, placed)| (*id, placed.nodes.clone()))
            .collect()
    });
    placed.retain(|(id, _)| {
        host.router
            .groups
            .find(*id)
            .is_none_or(|group| group.floor() > 0)
    });
    placed
}

async fn restore(
    host: &Arc<GroupHost>,
    transport: &Transport,
    floors: &Mutex<BTreeMap<GroupId, u64>>,
    id: GroupId,
    nodes: Vec<u64>,
) -> Result<(), HostError> {
    let (peers, group) = (transport.peers(), u32::from(id.0));
    let others = nodes
        .into_iter()
        .map(NodeId)
        .filter(|node| *node != host.identity.node);
    let requests =
        others.map(|node| peers.control(node, request::What::Rehost(Rehost { group }), TIMEOUT));
    // Every node declines while this one is being added in the usual way.
    let Some(response::What::Host(request)) =
        join_all(requests).await.into_iter().find_map(Result::ok)
    else {
        return Ok(());
    };
    let (service, is_new) = (Arc::downgrade(host), host.router.groups.find(id).is_none());
    let floor = *floors.lock().entry(id).or_insert(request.floor);
    // A replica that was restored to when it was a learner has an obsolete floor.
    if let Some(existing) = host.router.groups.find(id)
        && (1..floor).contains(&existing.floor())
    {
        existing.set_floor(floor);
    }
    service.host(id, request).await?;
    if is_new {
        transport.guard_votes(vec![id]);
    }
    service.note_caught_up(id).await
}

/// The leader's side. `None` unless this node is the confirmed leader and `node` is a voter.
pub(crate) async fn host_request(group: &Group, node: NodeId) -> Option<peer::Host> {
    let raft = group.raft().filter(|_| group.leads())?;
    let term = raft.status().term;
    let voters: Vec<u64> = raft.recent_members().voters.into_iter().flatten().collect();
    let is_confirmed =
        voters.contains(&node.0) && group.read().await.is_ok() && raft.status().term == term;
    is_confirmed.then(|| peer::Host {
        floor: group.replica.applied(),
        term,
        voters,
    })
}
