//! A replica's interface to the other nodes: requests that either get a response in time or fail.
//!
//! The node's transport implements `Peers`, so that groups do not depend on it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::transit::Transit;
use minikv_base::ids::{GroupId, NodeId};
use minikv_proto::control;
use minikv_proto::peer::{peer_request, reply};
use minikv_state::cluster_version::ClusterVersion;
use parking_lot::Mutex;

pub use super::peer_error::{PeerError, PeerFailure};

/// A node that did not respond is tried last for this long.
const ASK_LAST_FOR: Duration = Duration::from_secs(10);

pub trait Peers: Send + Sync + 'static {
    /// The nodes that are known without reading any group: this node's founders or seeds, and the
    /// cluster's nodes.
    fn nodes(&self) -> Vec<NodeId>;

    /// Whether entries may use the features of this cluster version.
    fn may_write(&self, version: ClusterVersion) -> bool;

    /// Whether enough voters have confirmed this boot for the local replica's vote to count.
    fn is_boot_confirmed(&self, group: GroupId) -> bool;

    /// Whether the local replica, which started as the only voter, has yet to learn if `node` has a
    /// newer log.
    fn awaits_report(&self, _node: NodeId, _group: GroupId) -> bool {
        false
    }

    /// The recently measured round trip to a node.
    fn round_trip(&self, node: NodeId) -> Option<Duration>;

    /// The time since any message arrived from a node.
    fn since_last_contact(&self, _node: NodeId) -> Option<Duration> {
        None
    }

    /// How long the link to a node has been busy, for deadlines that span several requests.
    fn transit(&self, _node: NodeId) -> Transit {
        Transit::default()
    }

    /// How long object data for a node would wait behind that of other requests.
    fn backlog(&self, _node: NodeId) -> Duration {
        Duration::ZERO
    }

    /// Sends a request to the replica of `group` on node `to`. For entries and object data, the
    /// timeout does not run while the link is busy. For object data, it also starts again
    /// whenever the node answers an earlier request of the same kind.
    fn ask(
        &self,
        to: NodeId,
        group: GroupId,
        what: peer_request::What,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<reply::What, PeerError>>;

    /// Sends a control request to node `to`. Unless it carries object data or a listing, it waits
    /// behind neither entries nor object data.
    fn control(
        &self,
        to: NodeId,
        _request: control::request::What,
        _timeout: Duration,
    ) -> BoxFuture<'static, Result<control::response::What, PeerError>> {
        Box::pin(std::future::ready(Err(PeerError::no_peers(to))))
    }
}

/// By how much the links to some nodes can have delayed a piece of work.
pub(crate) struct LinkDelay {
    peers: Option<Arc<dyn Peers>>,
    at_start: Vec<(NodeId, Transit)>,
}

impl LinkDelay {
    /// For work that begins now.
    pub(crate) fn new(
        peers: Option<Arc<dyn Peers>>,
        nodes: impl IntoIterator<Item = NodeId>,
    ) -> LinkDelay {
        let mut delay = LinkDelay {
            peers,
            at_start: Vec::new(),
        };
        nodes.into_iter().for_each(|node| delay.add(node));
        delay
    }

    /// The work depends on this node too from now on.
    pub(crate) fn add(&mut self, node: NodeId) {
        if let Some(peers) = &self.peers
            && self.at_start.iter().all(|(known, _)| *known != node)
        {
            self.at_start.push((node, peers.transit(node)));
        }
    }

    pub(crate) fn get(&self) -> Duration {
        let Some(peers) = &self.peers else {
            return Duration::ZERO;
        };
        let delays = self
            .at_start
            .iter()
            .map(|(node, at_start)| peers.transit(*node).delay_since(*at_start));
        delays.max().unwrap_or_default()
    }
}

/// The `Peers` of a standalone node.
pub(crate) struct NoPeers;

impl Peers for NoPeers {
    fn nodes(&self) -> Vec<NodeId> {
        Vec::new()
    }

    fn may_write(&self, version: ClusterVersion) -> bool {
        version <= ClusterVersion::OLDEST
    }

    fn is_boot_confirmed(&self, _: GroupId) -> bool {
        true
    }

    fn round_trip(&self, _: NodeId) -> Option<Duration> {
        None
    }

    fn ask(
        &self,
        node: NodeId,
        _: GroupId,
        _: peer_request::What,
        _: Duration,
    ) -> BoxFuture<'static, Result<reply::What, PeerError>> {
        Box::pin(std::future::ready(Err(PeerError::no_peers(node))))
    }
}

/// Nodes that have not responded recently, and since when.
#[derive(Debug, Default)]
pub(crate) struct UnresponsivePeers(Mutex<BTreeMap<NodeId, Instant>>);

impl UnresponsivePeers {
    /// Moves the unresponsive nodes to the end of `nodes`. The others keep their order.
    pub(crate) fn put_last(&self, nodes: &mut [NodeId]) {
        let mut unresponsive = self.0.lock();
        unresponsive.retain(|_, since| since.elapsed() < ASK_LAST_FOR);
        if !unresponsive.is_empty() {
            nodes.sort_by_key(|node| unresponsive.contains_key(node));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().is_empty()
    }

    pub fn note(&self, node: NodeId, has_answered: bool) {
        let mut unresponsive = self.0.lock();
        match has_answered {
            true => _ = unresponsive.remove(&node),
            false => _ = unresponsive.insert(node, clock::now()),
        }
    }
}
