//! The network between the nodes of a cluster: gRPC over mutual TLS, behind `minikv_base::env::net`.
//!
//! ```text
//!   core ── send ──> peer: three queues ──> three connections, one per traffic class ──> the peer's inbox ──> receive ── core
//! ```
//! Always true:
//! * three connections per peer carry the traffic of all groups in both directions. Either side
//!   dials when it needs a connection. A node whose new address is not yet known therefore still
//!   gets responses, on the connections that it opened. Bulk data may get more (`extra`);
//! * messages are exchanged only with nodes of this cluster (`trust`);
//! * queues are bounded in bytes, per peer and traffic class, on both sides. Message length is
//!   bounded too;
//! * a message arrives whole or not at all. Messages in flight are lost when their connection is;
//! * two nodes without a direct connection communicate through a third (`relay`).
//!
//! Elsewhere: message contents (`peer.proto`), which machines may join (the server's
//! [`JoinAdmission`]), and simulated nodes (`minikv_sim`).

mod accept;
mod connection;
mod deframer;
mod dial;
mod duplicate;
mod extra;
mod grpc;
mod identity;
mod inbox;
mod join;
mod peer;
mod queue;
mod relay;
mod socket;
#[cfg(test)]
mod tests;
mod tls;
mod transit;
mod trust;

#[allow(clippy::all)]
mod wire {
    include!("generated/minikv.net.rs");
}

use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::IpAddr;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use connection::{Connection, Role};
pub use deframer::Deframer;
use futures::future::BoxFuture;
pub use identity::{Authority, CERTIFICATE_DAYS, NodeKey};
use inbox::Inbox;
pub use join::{JoinAdmission, JoinError, JoinReply, JoinRequest, NotAdmitted, ask_to_join};
use minikv_base::env::net::{KnownPeer, Net, NotSent, TrafficClass};
use minikv_base::env::task::JoinHandle;
use minikv_base::env::transit::Transit;
use minikv_base::env::{clock, random, task};
use parking_lot::{Mutex, RwLock};
use peer::{Opening, Peer};
use queue::{EnqueueError, QueuedMessage};
use rustls::pki_types::CertificateDer;
use tls::Tls;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use trust::{Trust, UntrustedPeer};

/// The maximum message length. Entries and frames are at most 1 MiB, and some messages carry two.
pub(crate) const MAX_MESSAGE: usize = 4 << 20;

/// Grace period in which a removed node can still find out that it was removed.
const FAREWELL: Duration = Duration::from_secs(5);
/// Delay before the duplicate connection is closed when both nodes dialed at the same time.
const SECOND_CONNECTION_FOR: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum NetError {
    #[error("the private key cannot be read")]
    UnreadableKey,
    #[error("the certificate cannot be read")]
    UnreadableCertificate,
    #[error("the certificate does not match the private key")]
    OtherKey,
    #[error("the certificate was not issued to node {node} of cluster {cluster:032x}")]
    OtherNode { node: u64, cluster: u128 },
    #[error("cannot create a certificate: {0}")]
    Certify(#[from] rcgen::Error),
    #[error("cannot use the key or the certificate: {0}")]
    Tls(#[source] rustls::Error),
}

/// The credentials that make this process a node of the cluster.
#[derive(Debug)]
pub struct Membership {
    pub cluster: u128,
    pub node: u64,
    /// The certificate of the cluster's CA.
    pub authority_pem: String,
    /// This node's certificate, issued by that CA.
    pub certificate_pem: String,
    pub key: NodeKey,
}

/// The current state of the link to a peer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerLink {
    pub node: u64,
    /// Empty if unknown.
    pub address: String,
    pub connected: bool,
    /// Why it is not connected.
    pub error: Option<String>,
    /// Milliseconds by which the peer's clock is ahead of this node's. `None` until they have been
    /// compared.
    pub clock_difference_ms: Option<i64>,
}

/// This node's end of the network.
pub struct ClusterNetwork {
    shared: Arc<Shared>,
    key: NodeKey,
    authority: CertificateDer<'static>,
    accepting: Mutex<Option<JoinHandle<()>>>,
}

/// The last rejected callers whose certificates name a node of this cluster, with their addresses.
#[derive(Clone, Copy, Default)]
pub struct RejectedCallers {
    /// This cluster's CA issued its certificate, which is not valid at this node's time.
    pub certified: Option<(u64, IpAddr)>,
    /// Another CA issued its certificate. Anyone can forge one.
    pub unverified: Option<(u64, IpAddr)>,
}

/// State shared by all connections.
pub(crate) struct Shared {
    node: u64,
    /// Changes each time this node starts.
    run: u64,
    trust: Trust,
    tls: RwLock<Tls>,
    peers: RwLock<BTreeMap<u64, Arc<Peer>>>,
    inbox: Inbox,
    max_extra_connections: AtomicUsize,
    rejected_callers: Mutex<RejectedCallers>,
    stopped: CancellationToken,
}

impl ClusterNetwork {
    /// Starts accepting on `listener`. Peers are dialed when something is sent to them.
    pub fn start(
        membership: Membership,
        listener: TcpListener,
        admission: Arc<dyn JoinAdmission>,
    ) -> Result<Arc<ClusterNetwork>, NetError> {
        let network = ClusterNetwork::without_port(membership)?;
        let accepting = accept::accept(network.shared.clone(), listener, admission);
        *network.accepting.lock() = Some(network.shared.spawn(accepting));
        Ok(network)
    }

    /// Creates a network that dials its peers but cannot be dialed. Peers respond on the
    /// connections that it opens.
    pub fn without_port(membership: Membership) -> Result<Arc<ClusterNetwork>, NetError> {
        let Membership {
            cluster,
            node,
            authority_pem,
            certificate_pem,
            key,
        } = membership;
        let authority = identity::certificate_in(&authority_pem)?;
        let tls = tls_of(&certificate_pem, &authority, &key, node, cluster)?;
        let shared = Arc::new(Shared {
            node,
            run: random::u64(),
            trust: Trust::new(cluster, authority.clone()),
            tls: RwLock::new(tls),
            peers: RwLock::default(),
            inbox: Inbox::default(),
            max_extra_connections: extra::max_extra_connections().into(),
            rejected_callers: Mutex::default(),
            stopped: CancellationToken::new(),
        });
        Ok(Arc::new(ClusterNetwork {
            shared,
            key,
            authority,
            accepting: Mutex::default(),
        }))
    }

    /// Switches to a new certificate for the same key. Existing connections stay open.
    pub fn renew(&self, certificate_pem: &str) -> Result<(), NetError> {
        let (node, cluster) = (self.shared.node, self.shared.trust.cluster);
        let tls = tls_of(certificate_pem, &self.authority, &self.key, node, cluster)?;
        *self.shared.tls.write() = tls;
        Ok(())
    }

    /// All known peers, sorted by node ID.
    pub fn links(&self) -> Vec<PeerLink> {
        let peers: Vec<Arc<Peer>> = self.shared.peers.read().values().cloned().collect();
        let link = |peer: &Arc<Peer>| {
            let mut link = peer.link();
            if let (Some(error), Some(between)) = (
                &mut link.error,
                self.shared.node_between(peer, TrafficClass::Urgent),
            ) {
                // Writing to a `String` cannot fail.
                let _ = write!(error, "; relaying through node {}", between.node);
            }
            link
        };
        peers.iter().map(link).collect()
    }

    /// Whether an authenticated peer rejects this node because it was removed from the cluster.
    pub fn is_removed(&self) -> bool {
        let peers: Vec<Arc<Peer>> = self.shared.peers.read().values().cloned().collect();
        peers.iter().any(|peer| peer.reports_removal())
    }

    pub fn rejected_callers(&self) -> RejectedCallers {
        *self.shared.rejected_callers.lock()
    }

    /// Closes all connections and the port.
    pub async fn stop(&self) {
        self.shared.stop();
        let accepting = self.accepting.lock().take();
        if let Some(accepting) = accepting {
            // The task was canceled.
            let _ = accepting.await;
        }
    }
}

impl Drop for ClusterNetwork {
    fn drop(&mut self) {
        self.shared.stop();
    }
}

fn tls_of(
    certificate_pem: &str,
    authority: &CertificateDer<'static>,
    key: &NodeKey,
    node: u64,
    cluster: u128,
) -> Result<Tls, NetError> {
    let certificate = identity::certificate_in(certificate_pem)?;
    if !trust::names(&certificate, node, cluster) {
        return Err(NetError::OtherNode { node, cluster });
    }
    if trust::public_key(&certificate) != Some(key.public_key()) {
        return Err(NetError::OtherKey);
    }
    // Include the CA certificate for joining machines, which only know its fingerprint.
    Tls::new(vec![certificate, authority.clone()], key).map_err(NetError::Tls)
}

impl ClusterNetwork {
    fn enqueue(
        &self,
        to: u64,
        lane: TrafficClass,
        mut letter: QueuedMessage,
    ) -> Result<(), NotSent> {
        if letter.len() > MAX_MESSAGE {
            return Err(NotSent::TooLong);
        }
        let peer = self.shared.peers.read().get(&to).cloned();
        let peer = peer.ok_or(NotSent::NotConnected)?;
        if let Some(between) = self.shared.node_between(&peer, lane) {
            self.shared.open(&peer, lane);
            letter.between = Some((self.shared.node, to));
            return match between.queue(lane).push(letter) {
                Ok(()) => Ok(()),
                Err(EnqueueError::Full) => Err(NotSent::Full),
                Err(EnqueueError::Closed(_)) => Err(NotSent::NotConnected),
            };
        }
        let queue = peer.queue(lane);
        let letter = match queue.push(letter) {
            Ok(()) => {
                // The message is waiting for a connection. Make sure that a dial attempt is
                // running, because the message would be stranded if the last one just ended.
                if !queue.is_connected() {
                    self.shared.open(&peer, lane);
                }
                return Ok(());
            }
            Err(EnqueueError::Full) => return Err(NotSent::Full),
            Err(EnqueueError::Closed(letter)) => letter,
        };
        if !self.shared.open(&peer, lane) {
            return Err(NotSent::NotConnected);
        }
        match queue.push(letter) {
            Ok(()) => Ok(()),
            Err(EnqueueError::Full) => Err(NotSent::Full),
            Err(EnqueueError::Closed(_)) => Err(NotSent::NotConnected),
        }
    }
}

impl Net for ClusterNetwork {
    fn send(&self, to: u64, lane: TrafficClass, message: Bytes) -> Result<(), NotSent> {
        self.enqueue(to, lane, message.into())
    }

    fn send_while_wanted(
        &self,
        to: u64,
        lane: TrafficClass,
        (head, tail): (Bytes, Bytes),
        wanted: Weak<()>,
    ) -> Result<(), NotSent> {
        let message = QueuedMessage {
            head,
            wanted: Some(wanted),
            ..tail.into()
        };
        self.enqueue(to, lane, message)
    }

    fn room(&self, to: u64, lane: TrafficClass) -> BoxFuture<'static, ()> {
        let peer = self.shared.peers.read().get(&to).cloned();
        let Some(peer) = peer else {
            return Box::pin(futures::future::ready(()));
        };
        if lane == TrafficClass::Bulk {
            self.shared.add_connection(&peer);
        }
        let between = self.shared.node_between(&peer, lane);
        Box::pin(between.unwrap_or(peer).queue(lane).room())
    }

    fn transit(&self, peer: u64, lane: TrafficClass) -> Transit {
        let peers = self.shared.peers.read();
        let peer = peers.get(&peer);
        peer.map_or_else(Transit::default, |peer| peer.transit.total(lane))
    }

    fn receive(&self) -> BoxFuture<'_, (u64, Bytes)> {
        Box::pin(self.shared.inbox.take())
    }

    fn refusal(&self) -> BoxFuture<'_, u64> {
        Box::pin(self.shared.inbox.take_refusal())
    }

    fn know(&self, peers: Vec<KnownPeer>) {
        self.shared.know(peers);
    }

    fn find_duplicate(&self, addresses: Vec<String>) -> BoxFuture<'_, Option<String>> {
        Box::pin(self.shared.find_duplicate(addresses))
    }

    fn disconnect(&self) {
        self.shared.stop();
    }
}

impl Shared {
    /// Spawns a task that is canceled when the network stops.
    fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        let stopped = self.stopped.clone();
        task::spawn(async move {
            stopped.run_until_cancelled(work).await;
        })
    }

    fn stop(&self) {
        self.stopped.cancel();
        for peer in self.peers.read().values() {
            peer.kill_connections();
        }
    }

    /// Identifies the node that presented these certificates.
    fn identify(&self, chain: &[CertificateDer<'_>]) -> Result<u64, UntrustedPeer> {
        let shown = chain.first().ok_or(UntrustedPeer::NoNode)?;
        self.trust.identify(shown, clock::cluster_ms() / 1000)
    }

    fn peer_or_new(&self, node: u64) -> Arc<Peer> {
        let mut peers = self.peers.write();
        let peer = peers
            .entry(node)
            .or_insert_with(|| Arc::new(Peer::new(node)));
        peer.clone()
    }

    fn know(self: &Arc<Self>, mut others: Vec<KnownPeer>) {
        others.retain(|peer| peer.node != self.node);
        for peer in &mut others {
            // Not a SHA-256 hash, so treat the key as unknown.
            if peer.key.len() != 32 {
                peer.key.clear();
            }
        }
        let keys = others.iter().map(|peer| (peer.node, peer.key.clone()));
        let removed = self.trust.know(keys.collect());
        for KnownPeer { node, address, key } in others {
            let peer = self.peer_or_new(node);
            peer.set_address(address);
            if !key.is_empty() {
                peer.kill_connections_of_others(&key);
            }
        }
        for node in removed {
            let peer = self.peer_or_new(node);
            tracing::info!(
                node,
                "a node was removed from the cluster; closing its connections"
            );
            // Stop dialing it.
            peer.set_address(String::new());
            let shared = self.clone();
            self.spawn(async move {
                clock::sleep(FAREWELL).await;
                if shared.trust.is_removed(node) {
                    shared.peers.write().remove(&node);
                    peer.kill_connections();
                }
            });
        }
    }

    /// Starts dialing the peer if necessary. Returns whether a queue without a connection accepts
    /// messages, which it does during the first dial attempt.
    fn open(self: &Arc<Self>, peer: &Arc<Peer>, lane: TrafficClass) -> bool {
        let opening = peer.open();
        if opening == Opening::No {
            return false;
        }
        peer.queue(lane).open();
        if opening == Opening::Begins {
            self.spawn(dial::dial(self.clone(), peer.clone()));
        }
        true
    }

    fn attach(
        self: &Arc<Self>,
        peer: &Arc<Peer>,
        lane: TrafficClass,
        connection: &Arc<Connection>,
        role: Role,
    ) {
        let is_second = match role {
            Role::Main => peer.queue(lane).attach(connection.clone()),
            Role::Extra => {
                peer.queue(lane).attach_extra(connection.clone());
                false
            }
        };
        // Check again, because `stop` and `know` close only the connections that exist when they
        // run.
        if self.stopped.is_cancelled() || !self.trust.is_still(peer.node, &connection.key) {
            connection.kill();
        }
        self.announce_reached();
        if peer.missing().is_empty() && peer.clear_error() {
            tracing::info!(node = peer.node, "reconnected to node");
        }
        if is_second && self.node > peer.node {
            let (node, peer) = (self.node, peer.clone());
            self.spawn(async move {
                clock::sleep(SECOND_CONNECTION_FOR).await;
                peer.queue(lane).end_second(node);
            });
        }
    }

    /// Handles the loss of the last connection of a traffic class.
    fn lost(self: &Arc<Self>, peer: &Arc<Peer>, lane: TrafficClass, error: Option<String>) {
        if self.stopped.is_cancelled() {
            return;
        }
        self.announce_reached();
        if let Some(error) = error {
            let error = format!("node {}: {error}", peer.node);
            if peer.note_error(&error) {
                tracing::warn!(node = peer.node, "{error}");
            }
        }
        if !self.open(peer, lane) {
            peer.queue(lane).give_up();
        }
        if peer.address().is_empty() {
            self.spawn(forget(self.clone(), peer.node));
        }
    }
}

/// Forgets a disconnected peer that cannot be dialed, once no relay reaches it either. Processes
/// without a port come and go, each time with a new ID.
async fn forget(shared: Arc<Shared>, node: u64) {
    loop {
        clock::sleep(FAREWELL).await;
        let mut peers = shared.peers.write();
        let Some(peer) = peers.get(&node) else { return };
        if !peer.address().is_empty() || peer.missing().len() < TrafficClass::ALL.len() {
            return;
        }
        if peers
            .values()
            .any(|other| shared.can_relay(other, node, TrafficClass::Log))
        {
            continue;
        }
        // Keep the peer while another task holds a reference, because that task might be about to
        // attach a connection.
        if Arc::strong_count(peer) == 1 {
            peers.remove(&node);
            return;
        }
    }
}
