//! An empty disk becomes a node of an existing cluster.
//!
//! ```text
//!   new node ── Join (its id, zone, weight, the name of its disk) ──> any node ── group 0: joining ── active ──> Joined
//!     it knows the cluster ── leaders ask it to host members of groups (`hosting`)
//! ```
//! Always true:
//! * the disk's name is generated once and stored before it is sent, so the cluster admits the same
//!   disk again but never a different disk with the same node ID;
//! * a node repeats the request at every startup. For an admitted node, that changes nothing.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::types::{KvError, Refusal};
use minikv_cluster::group::cluster_cache::{ClusterState, node_state};
use minikv_cluster::replica::peers::Peers;
use minikv_cluster::shard::router::Router;
use minikv_proto::entry as wire;
use minikv_proto::peer::{self, peer_request, reply};
use minikv_proto::row::{self, NodeState};
use minikv_state::apply_result::{ApplyResult, Done, TryAgain};
use minikv_state::entry::Body;
use minikv_state::read;

use super::HostError;
use crate::Presence;
use crate::boot::identity::Identity;
use crate::exclusion::Exclusion;

/// The timeout for a join request. An admission takes three log entries.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The maximum number of attempts to update the node's row, which may change between the read and
/// the write.
const MAX_TRIES: usize = 8;

/// The directory row that this node requests.
fn row_of(identity: &Identity, presence: &Presence) -> row::Node {
    let disk = match identity.disk.is_empty() {
        // A founder, whose identity has no disk name.
        true => &presence.disk,
        false => &identity.disk,
    };
    row::Node {
        id: identity.node.0,
        address: presence.address.clone(),
        zone: presence.zone.clone(),
        weight: super::ROW_WEIGHT,
        join: Bytes::from(disk.clone()),
        ..row::Node::default()
    }
}

/// Registers a founder's address, zone and disk in the directory. Returns once that is committed,
/// which requires a majority.
pub(crate) async fn present(router: &Router, identity: &Identity, presence: &Presence) {
    if presence.disk.is_empty() {
        return;
    }
    while let Err(error) = admit(router, row_of(identity, presence)).await {
        tracing::debug!(%error, "the directory does not know this node's address yet");
        clock::sleep(RETRY_DELAY).await;
    }
}

/// Retries until the cluster has admitted this node and the node knows the cluster's groups.
/// Returns early if the node is rejected.
pub(crate) async fn join(
    router: Arc<Router>,
    identity: Identity,
    first: Vec<NodeId>,
    presence: Presence,
    peers: Arc<dyn Peers>,
    exclusion: Arc<Exclusion>,
) {
    let this = row_of(&identity, &presence);
    let mut turn = 0;
    loop {
        // The leader of group 0 admits itself. There may be no other node to do it, if the others
        // are lost.
        let directory = router.groups.find(GroupId::DIRECTORY);
        if directory.is_some_and(|directory| directory.leads())
            && let Ok(peer::Joined { node: Some(_), .. }) = admit(&router, this.clone()).await
        {
            break;
        }
        let present: Vec<NodeId> = router.cluster_cache.with(|known| known.present().collect());
        let seeds = first.iter().copied();
        let mut nodes: Vec<NodeId> = seeds.chain(present).collect();
        nodes.retain(|node| *node != identity.node);
        nodes.sort_unstable();
        nodes.dedup();
        if let Some(node) = nodes.get(turn % nodes.len().max(1)) {
            let question = peer_request::What::Join(peer::Join {
                node: Some(this.clone()),
            });
            match peers
                .ask(*node, GroupId::DIRECTORY, question, ANSWER_TIMEOUT)
                .await
            {
                Ok(reply::What::Joined(answer)) if !answer.refused.is_empty() => {
                    return exclusion.exclude(answer.refused);
                }
                Ok(reply::What::Joined(peer::Joined {
                    node: Some(node), ..
                })) => {
                    router.cluster_cache.learn(ClusterState {
                        nodes: [(node.id, node)].into(),
                        ..ClusterState::default()
                    });
                    break;
                }
                Ok(_) => tracing::debug!("the peer sent an unexpected response"),
                Err(error) => tracing::debug!(%error, "not admitted yet"),
            }
        }
        turn += 1;
        clock::sleep(RETRY_DELAY).await;
    }
    know_groups(&router).await;
}

/// Returns once this node knows how many groups the cluster has.
pub(crate) async fn know_groups(router: &Router) {
    while router.load_initial_map().is_none() {
        clock::sleep(RETRY_DELAY).await;
    }
}

/// Writes a node into group 0, and makes it active.
pub(crate) async fn admit(router: &Router, asked: row::Node) -> Result<peer::Joined, HostError> {
    let directory = router.directory()?;
    let id = asked.id;
    let unexpected =
        |answer: ApplyResult| HostError::from(KvError::Unavailable(format!("group 0: {answer}")));
    let join = Body::JoinNode(wire::JoinNode { node: Some(asked) });
    match directory.propose_idempotent(join).await? {
        ApplyResult::Done(Done::Number(number)) if number == id => {}
        ApplyResult::Refused(Refusal::Unsupported(why)) => {
            return Ok(peer::Joined {
                node: None,
                refused: why,
            });
        }
        other => return Err(unexpected(other)),
    }
    for _ in 0..MAX_TRIES {
        let nodes = directory.query(read::nodes).await?;
        let node = nodes.into_iter().find(|node| node.id == id);
        let node =
            node.ok_or_else(|| KvError::Unavailable(format!("node {id} is not in the directory")))?;
        if node_state(&node) != NodeState::Joining {
            return Ok(peer::Joined {
                node: Some(node),
                refused: String::new(),
            });
        }
        let active = Body::SetNodeState(wire::SetNodeState {
            node: id,
            revision: node.revision,
            state: NodeState::Active as i32,
            forced: false,
        });
        match directory.propose_idempotent(active).await? {
            ApplyResult::Done(_) | ApplyResult::TryAgain(TryAgain::StaleEpoch(_)) => {}
            other => return Err(unexpected(other)),
        }
    }
    let why = format!("the directory row of node {id} is changing too quickly");
    Err(KvError::Unavailable(why).into())
}
