//! RPCs between nodes, over `env::net`. All groups share its lanes (traffic classes).
//!
//! ```text
//!   group ── ask ──> lane, number, wait ── message ──> │net│ ──> the peer's `peer_requests` ── reply, on the same lane ──┐
//!     <── the response, or a timeout error <── number found <── │net│ <─────────────────────────────────────────────┘
//! ```
//! Always true:
//! * every request ends with a response or, after its timeout, an error. Silence is never taken as
//!   a response. For entries and object data, the timeout does not run while the link is busy (`deadline`);
//! * object data in flight is bounded in bytes by its sender (`window`) and by its receiver
//!   (`handler_budget`). A long request that is canceled while it is still queued is not sent;
//! * read-only work stops when its request times out. Work that changes this node is still
//!   completed;
//! * a response reaches only the boot that sent the request, and only once: request numbers are per
//!   boot, and the response carries the boot;
//! * a message is dropped if it cannot be decoded, comes from another cluster, or comes from an
//!   older boot of its sender than the newest known one;
//! * when a peer's port refuses connections, requests to it fail at once, and the groups that it led
//!   hold an election;
//! * a request that this build does not know gets a response that says so;
//! * a proposal that is delivered twice is handled once (`proposal_dedup`), and only by the boot that it was
//!   sent to;
//! * a removed node is told that it was removed, and its messages are otherwise ignored. The same
//!   applies to a node that was given up when the cluster lost its quorum.
//!
//! Elsewhere: request handlers (`peer_requests`, `control_requests`), boot confirmation
//! (`boot::exchange`).

mod client;
mod deadline;
mod handler;
mod handler_budget;
mod heartbeat_replies;
mod link_budget;
#[cfg(test)]
mod tests;
mod window;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock::Instant;
use minikv_base::env::net::{KnownPeer, Net, NotSent, TrafficClass};
use minikv_base::env::task::JoinHandle;
use minikv_base::env::{clock, task};
use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::group::cluster_cache::ClusterCache;
use minikv_cluster::group::registry::Registry;
use minikv_cluster::replica::peers::PeerFailure;
use minikv_cluster::replica::peers::Peers;
use minikv_proto::control;
use minikv_proto::peer::{self, message::Content, peer_request, reply};
use parking_lot::{Mutex, RwLock};
use prost::Message;
use tokio::sync::oneshot;

pub(super) use self::client::TransportPeers;
use self::deadline::Deadline;
use self::handler::PeerRequest;
use self::handler_budget::HandlerBudget;
use self::heartbeat_replies::HeartbeatReplies;
use self::window::Windows;
pub use self::wire::reencode_message;
use self::wire::{Request, Response};
use super::boot::duplicate;
use super::boot::exchange::BootExchange;
use super::boot::sole_voter::{self, ReplicationGuard};
use super::boot::vote_guard::{self, VoteGuard};
use super::gateways::{self, Gateways, NotServed};
use super::peer_requests::{self, NodeService};
use super::proposal_dedup::ProposalDedup;
use super::round_trips::RoundTrips;

/// The timeout for requests that do not specify one.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

const REFUSED: &str = "connection refused";

/// This node's end of the network.
pub(super) struct Transport {
    inner: Arc<Inner>,
    /// Tasks that receive messages and request boot confirmations, for the transport's whole
    /// lifetime.
    tasks: Mutex<Vec<JoinHandle<()>>>,
    /// Peers that are asked to confirm this boot.
    introduced: Mutex<BTreeSet<NodeId>>,
}

pub(super) struct Inner {
    net: Arc<dyn Net>,
    /// The cluster's id, as messages carry it.
    cluster: Bytes,
    pub(super) node: NodeId,
    pub(super) boots: Arc<BootExchange>,
    pub(super) vote_guard: VoteGuard,
    pub(super) replication_guard: ReplicationGuard,
    next_number: AtomicU64,
    /// Pending requests by number, each with its receiver.
    waiting: Mutex<BTreeMap<u64, (NodeId, oneshot::Sender<Response>)>>,
    windows: Windows,
    handlers: HandlerBudget,
    round_trips: RoundTrips,
    /// When each node's last message arrived, even if that was a late response.
    last_contact: Mutex<BTreeMap<NodeId, Instant>>,
    /// When each node's port last refused a connection.
    refused_at: Mutex<BTreeMap<NodeId, Instant>>,
    heartbeat_replies: HeartbeatReplies,
    heard: Mutex<ProposalDedup>,
    /// The replicas that serve requests on this node; `None` until the groups are open.
    pub(super) groups: RwLock<Option<Arc<Registry>>>,
    pub(super) service: RwLock<Option<Arc<dyn NodeService>>>,
    pub(super) cluster_cache: Arc<ClusterCache>,
    pub(super) gateways: Arc<Gateways>,
}

impl Transport {
    /// Starts receiving messages, and asks these peers to confirm this boot.
    pub(super) fn start(
        net: Arc<dyn Net>,
        cluster: u128,
        node: NodeId,
        boots: BootExchange,
        cluster_cache: Arc<ClusterCache>,
        gateways: Arc<Gateways>,
        peers: impl IntoIterator<Item = NodeId>,
    ) -> Transport {
        let inner = Arc::new(Inner {
            net,
            cluster: Bytes::copy_from_slice(&cluster.to_be_bytes()),
            node,
            boots: Arc::new(boots),
            vote_guard: VoteGuard::default(),
            replication_guard: ReplicationGuard::default(),
            next_number: AtomicU64::new(1),
            waiting: Mutex::default(),
            windows: Windows::default(),
            handlers: HandlerBudget::default(),
            round_trips: RoundTrips::default(),
            last_contact: Mutex::default(),
            refused_at: Mutex::default(),
            heartbeat_replies: HeartbeatReplies::default(),
            heard: Mutex::default(),
            groups: RwLock::new(None),
            service: RwLock::new(None),
            cluster_cache,
            gateways,
        });
        let mut tasks = vec![
            task::spawn(inner.clone().listen()),
            task::spawn(inner.clone().watch_refusals()),
        ];
        if !node.is_gateway() {
            tasks.push(task::spawn(duplicate::watch(
                inner.clone(),
                inner.net.clone(),
            )));
        }
        let transport = Transport {
            inner,
            tasks: Mutex::new(tasks),
            introduced: Mutex::default(),
        };
        transport.update_network();
        transport.introduce_to(peers);
        transport
    }

    /// Also requests boot confirmation from these peers. A gateway has no boot to confirm, and
    /// sends greetings instead.
    pub(super) fn introduce_to(&self, peers: impl IntoIterator<Item = NodeId>) {
        let mut introduced = self.introduced.lock();
        for peer in peers {
            if peer != self.inner.node && introduced.insert(peer) {
                let asking = Arc::new(TransportPeers(self.inner.clone()));
                let (boots, gateways) = (self.inner.boots.clone(), self.inner.gateways.clone());
                let exchange = match gateways.own() {
                    None => {
                        let net = self.inner.net.clone();
                        task::spawn(async move {
                            boots.keep_asking(peer, asking).await;
                            // This process is excluded. It must not make the real node look like a clone.
                            net.disconnect();
                        })
                    }
                    Some(own) => {
                        task::spawn(gateways::keep_greeting(gateways, own, boots, peer, asking))
                    }
                };
                self.tasks.lock().push(exchange);
            }
        }
    }

    pub(super) fn peers(&self) -> Arc<dyn Peers> {
        Arc::new(TransportPeers(self.inner.clone()))
    }

    /// Starts serving requests for these groups.
    pub(super) fn serve(&self, groups: Arc<Registry>, service: Arc<dyn NodeService>) {
        // The lock keeps requests out until the guard is up, and makes its task wait for the groups.
        let mut served = self.inner.groups.write();
        self.guard_votes(groups.all().map(|group| group.id).collect());
        *served = Some(groups);
        *self.inner.service.write() = Some(service);
        let guard = task::spawn(sole_voter::run(self.inner.clone(), self.peers()));
        self.tasks.lock().push(guard);
    }

    /// Call before the groups start. See `sole_voter`.
    pub(super) fn guard_replication(&self, groups: &Registry) {
        let nodes = self.inner.boots.known_nodes();
        for group in groups.all() {
            self.inner.replication_guard.hold(&group, &nodes);
        }
    }

    /// Call after the groups have started, and before anything uses them. See `sole_voter`.
    pub(super) async fn wait_if_sole_voter(&self, groups: &Arc<Registry>) {
        let heard_of = || {
            let mut nodes: BTreeSet<_> = self.inner.last_contact.lock().keys().copied().collect();
            // Their responses name the nodes that joined later.
            self.introduce_to(nodes.iter().copied());
            self.update_network();
            nodes.extend(self.inner.boots.known_nodes());
            nodes.retain(|node| self.inner.is_peer(*node));
            nodes
        };
        sole_voter::wait_for_peers(&self.inner, &*self.peers(), groups, heard_of).await;
    }

    /// Holds these replicas back until they know what they may have forgotten.
    pub(super) fn guard_votes(&self, groups: Vec<GroupId>) {
        self.inner.vote_guard.hold(&groups);
        let guard = task::spawn(vote_guard::run(self.inner.clone(), self.peers(), groups));
        self.tasks.lock().push(guard);
    }

    /// Passes the peers' addresses and keys to the network layer.
    pub(super) fn update_network(&self) {
        let known = self.inner.cluster_cache.known();
        let addresses = self.inner.boots.addresses();
        let mut peers: BTreeMap<u64, KnownPeer> = BTreeMap::new();
        let recovered = self.inner.boots.recovered();
        let is_present = |node: &NodeId| !known.is_gone(*node) && !recovered.refuses(*node);
        for (node, address) in addresses.iter().filter(|(node, _)| is_present(node)) {
            let peer = KnownPeer {
                node: node.0,
                address: address.to_owned(),
                key: Bytes::new(),
            };
            peers.insert(node.0, peer);
        }
        for node in known
            .nodes
            .values()
            .filter(|node| is_present(&NodeId(node.id)))
        {
            let peer = peers.entry(node.id).or_insert_with(|| KnownPeer {
                node: node.id,
                address: node.address.clone(),
                key: Bytes::new(),
            });
            peer.key = node.join.clone();
        }
        // A node that was given up is never dialed, but it is allowed to connect. Otherwise it
        // would not learn that it was given up, and several such nodes could continue as a separate
        // cluster.
        let given_up = known.nodes.values();
        for node in given_up.filter(|node| recovered.refuses(NodeId(node.id))) {
            let peer = KnownPeer {
                node: node.id,
                address: String::new(),
                key: node.join.clone(),
            };
            peers.insert(node.id, peer);
        }
        for peer in peers.values_mut().filter(|peer| peer.key.is_empty()) {
            let saved = self.inner.cluster_cache.saved_keys().read();
            peer.key = saved.get(&peer.node).cloned().unwrap_or_default();
        }
        self.inner.net.know(peers.into_values().collect());
    }

    pub(super) fn latencies(&self) -> control::Latencies {
        self.inner.latencies()
    }

    pub(super) fn shared_boots(&self) -> Arc<BootExchange> {
        self.inner.boots.clone()
    }

    pub(super) fn boots(&self) -> &BootExchange {
        &self.inner.boots
    }

    /// Stops serving requests, for shutdown.
    pub(super) fn close(&self) {
        *self.inner.groups.write() = None;
        *self.inner.service.write() = None;
        for task in self.tasks.lock().drain(..) {
            task.abort();
        }
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        self.close();
    }
}

impl Inner {
    async fn listen(self: Arc<Self>) {
        loop {
            let (from, message) = self.net.receive().await;
            self.receive(NodeId(from), message);
        }
    }

    async fn watch_refusals(self: Arc<Self>) {
        loop {
            let node = NodeId(self.net.refusal().await);
            self.refused_at.lock().insert(node, clock::now());
            let pending: Vec<_> = self
                .waiting
                .lock()
                .extract_if(.., |_, (to, _)| *to == node)
                .collect();
            for (_, (_, waiting)) in pending {
                // The request may have just timed out.
                let _ = waiting.send(Response::Peer(peer_requests::failed(REFUSED)));
            }
            let groups = self.groups.read().clone();
            for group in groups.iter().flat_map(|groups| groups.all()) {
                if let Some(raft) = group.raft() {
                    let id = group.id;
                    task::spawn(async move { raft.replace_leader(id, node).await });
                }
            }
        }
    }

    fn receive(self: &Arc<Self>, from: NodeId, bytes: Bytes) {
        let Ok(message) = peer::Message::decode(bytes.clone()) else {
            tracing::warn!(from = from.0, "dropped a message that could not be decoded");
            return;
        };
        if message.cluster != self.cluster || message.from != from.0 {
            tracing::warn!(from = from.0, "dropped a message from another cluster");
            return;
        }
        if !from.is_gateway() {
            self.last_contact.lock().insert(from, clock::now());
        }
        match message.content {
            // Boot requests are still served: that is how an older boot learns that it is outdated.
            Some(content)
                if self.boots.is_outdated(from, message.boot) && !asks_about_boots(&content) =>
            {
                tracing::debug!(from = from.0, "dropped a message from an older boot");
            }
            Some(Content::Request(peer::PeerRequest {
                what: Some(peer_request::What::Propose(_)),
                ..
            })) if !self.heard.lock().is_new(from, message.boot, message.number) => {
                tracing::debug!(from = from.0, "dropped a duplicate proposal");
            }
            Some(Content::Request(peer::PeerRequest {
                group,
                what,
                within_ms,
            })) => {
                let question = PeerRequest {
                    from,
                    number: message.number,
                    boot: message.boot,
                    deadline: clock::now() + time_left(within_ms),
                };
                let len = bytes.len();
                self.start_handler(question, group, Request::from_wire(what, bytes), len);
            }
            Some(Content::Reply(_))
                if self.boots.refuses(from)
                    || self.cluster_cache.with(|known| known.is_gone(from)) =>
            {
                tracing::debug!(from = from.0, "dropped a response from a removed node");
            }
            // Gateways are never sent requests. A gateway could guess the number of a request sent
            // to a node, and grant a vote on that node's behalf.
            Some(Content::Reply(_)) if from.is_gateway() => {
                tracing::warn!(from = from.0, "dropped a response from a gateway");
            }
            Some(Content::Reply(peer::Reply { what })) => {
                let Some(response) = Response::from_wire(what, bytes) else {
                    tracing::warn!(from = from.0, "dropped a response without content");
                    return;
                };
                let own = self.boots.own().number;
                let is_ours = minikv_base::planted!(
                    "reply-to-another-run",
                    true,
                    message.asked_in_boot == own
                );
                if is_ours && let Some((_, waiting)) = self.waiting.lock().remove(&message.number) {
                    // The request may have just timed out.
                    let _ = waiting.send(response);
                }
            }
            _ => tracing::warn!(from = from.0, "dropped a message without content"),
        }
    }

    pub(super) fn latencies(&self) -> control::Latencies {
        let micros = |time: Duration| (time.as_micros() as u64).max(1);
        let groups = self.groups.read().clone();
        let fsync = groups.and_then(|groups| groups.all().next()?.log.last_median_fsync());
        let nodes: Vec<NodeId> = self.cluster_cache.with(|known| known.present().collect());
        let round_trips = nodes.into_iter().filter_map(|node| {
            Some(control::RoundTrip {
                node: node.0,
                time_us: micros(self.round_trips.get(node)?),
            })
        });
        control::Latencies {
            fsync_us: fsync.map_or(0, micros),
            round_trips: round_trips.collect(),
        }
    }

    /// Handles a gateway's greeting.
    pub(super) fn greeted(&self, from: NodeId, greet: peer::Greet) -> reply::What {
        let gone = self.gateways.forget_silent();
        if !gone.is_empty() {
            self.heard.lock().forget(&gone);
        }
        let needed = self.needed_version();
        let refused = match self.gateways.greeted(from, greet, needed) {
            Ok(()) => String::new(),
            Err(NotServed::NotKnownYet) => {
                return peer_requests::failed(PeerFailure::UnknownGateway.to_wire(self.node));
            }
            Err(error) => error.to_string(),
        };
        reply::What::Greeted(peer::Greeted {
            gateways: self.gateways.to_wire(),
            refused,
            ..self.boots.to_gateway()
        })
    }

    fn message(&self, number: u64, asked_in_boot: u64) -> peer::Message {
        peer::Message {
            cluster: self.cluster.clone(),
            from: self.node.0,
            boot: self.boots.own().number,
            number,
            asked_in_boot,
            content: None,
        }
    }

    /// Waits while the lane is full. A request carries its remaining timeout to the peer. A long one is
    /// removed from the queue if the result is dropped.
    async fn send(
        &self,
        to: NodeId,
        lane: TrafficClass,
        message: &mut peer::Message,
        envelope: Option<&control::Envelope>,
        deadline: Deadline<'_>,
    ) -> Result<Option<Arc<()>>, NotSent> {
        loop {
            let mut is_request = false;
            if let Some(Content::Request(ask)) = &mut message.content {
                ask.within_ms = (deadline.left().as_millis() as u64).max(1);
                is_request = true;
            }
            let (head, tail) = match wire::encode_frame(message) {
                Some(parts) => parts,
                None => (Bytes::new(), wire::encode(message, envelope)?),
            };
            let len = head.len() + tail.len();
            let lane = wire::lane_by_length(lane, len);
            let wanted =
                (!head.is_empty() || (is_request && len >= wire::LONG_BYTES)).then(Arc::default);
            let sent = match &wanted {
                Some(wanted) => {
                    self.net
                        .send_while_wanted(to.0, lane, (head, tail), Arc::downgrade(wanted))
                }
                None => self.net.send(to.0, lane, tail),
            };
            if sent != Err(NotSent::Full) {
                return sent.map(|()| wanted);
            }
            self.net.room(to.0, lane).await;
            // Yield, so that the timeout can fire even if other senders keep filling the lane.
            task::yield_now().await;
        }
    }
}

fn time_left(within_ms: u64) -> Duration {
    match within_ms {
        0 => DEFAULT_TIMEOUT,
        within => Duration::from_millis(within),
    }
}

fn asks_about_boots(content: &Content) -> bool {
    matches!(
        content,
        Content::Request(peer::PeerRequest {
            what: Some(peer_request::What::Boot(_)),
            ..
        })
    )
}
