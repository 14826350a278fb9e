//! RPCs between nodes, over `env::net`. All groups share its lanes (traffic classes).
//!
//! ```text
//!   group ── ask ──> lane, number, wait ── message ──> │net│ ──> the peer's `peer_requests` ── reply, on the same lane ──┐
//!     <── the response, or a timeout error <── number found <── │net│ <─────────────────────────────────────────────┘
//! ```
//! Always true:
//! * every request ends with a response or, after its timeout, an error. Silence is never taken as
//!   a response. The timeout includes waiting on a full lane;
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
//! Elsewhere: request handlers (`peer_requests`), boot confirmation (`boot::exchange`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::buffers;
use minikv_base::env::clock::Instant;
use minikv_base::env::net::{KnownPeer, Net, NotSent, TrafficClass};
use minikv_base::env::task::JoinHandle;
use minikv_base::env::{clock, task};
use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::group::cluster_cache::ClusterCache;
use minikv_cluster::group::registry::Registry;
use minikv_cluster::replica::peers::{PeerError, Peers};
use minikv_proto::backup;
use minikv_proto::drive::ask::What as DriveAsk;
use minikv_proto::peer::{self, ask, message::Content, reply};
use minikv_state::cluster_version::ClusterVersion;
use parking_lot::{Mutex, RwLock};
use prost::Message;
use tokio::sync::oneshot;

use super::boot::exchange::BootExchange;
use super::gateways::{self, Gateways, NotServed};
use super::peer_requests::{self, NodeService};
use super::proposal_dedup::ProposalDedup;
use super::round_trips::{self, RoundTrips};

/// The timeout for requests that do not specify one.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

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
    next_number: AtomicU64,
    /// Pending requests by number, each with its receiver.
    waiting: Mutex<BTreeMap<u64, (NodeId, oneshot::Sender<reply::What>)>>,
    round_trips: RoundTrips,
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
            next_number: AtomicU64::new(1),
            waiting: Mutex::default(),
            round_trips: RoundTrips::default(),
            heard: Mutex::default(),
            groups: RwLock::new(None),
            service: RwLock::new(None),
            cluster_cache,
            gateways,
        });
        let tasks = vec![
            task::spawn(inner.clone().listen()),
            task::spawn(inner.clone().watch_refusals()),
        ];
        let transport = Transport {
            inner,
            tasks: Mutex::new(tasks),
            introduced: Mutex::default(),
        };
        transport.tell_network();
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
                    None => task::spawn(boots.keep_asking(peer, asking)),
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
        *self.inner.groups.write() = Some(groups);
        *self.inner.service.write() = Some(service);
    }

    /// Passes the peers' addresses and keys to the network layer.
    pub(super) fn tell_network(&self) {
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
        self.inner.net.know(peers.into_values().collect());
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
            let pending: Vec<_> = self
                .waiting
                .lock()
                .extract_if(.., |_, (to, _)| *to == node)
                .collect();
            for (_, (_, waiting)) in pending {
                // The request may have just timed out.
                let _ = waiting.send(peer_requests::failed("connection refused"));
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

    fn receive(self: &Arc<Self>, from: NodeId, message: Bytes) {
        let Ok(message) = peer::Message::decode(message) else {
            tracing::warn!(from = from.0, "dropped a message that could not be decoded");
            return;
        };
        if message.cluster != self.cluster || message.from != from.0 {
            tracing::warn!(from = from.0, "dropped a message from another cluster");
            return;
        }
        match message.content {
            // Boot requests are still served: that is how an older boot learns that it is outdated.
            Some(content)
                if self.boots.is_outdated(from, message.boot) && !asks_about_boots(&content) =>
            {
                tracing::debug!(from = from.0, "dropped a message from an older boot");
            }
            Some(Content::Ask(peer::Ask {
                what: Some(ask::What::Propose(_)),
                ..
            })) if !self.heard.lock().is_new(from, message.boot, message.number) => {
                tracing::debug!(from = from.0, "dropped a duplicate proposal");
            }
            Some(Content::Ask(peer::Ask {
                group,
                what,
                within_ms,
            })) => {
                let inner = self.clone();
                let question = PeerRequest {
                    from,
                    number: message.number,
                    boot: message.boot,
                    deadline: clock::now() + time_left(within_ms),
                };
                task::spawn(inner.answer_in_time(question, group, what));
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
            Some(Content::Reply(peer::Reply { what: Some(what) })) => {
                let own = self.boots.own().number;
                let is_ours = minikv_base::planted!(
                    "reply-to-another-run",
                    true,
                    message.asked_in_boot == own
                );
                if is_ours && let Some((_, waiting)) = self.waiting.lock().remove(&message.number) {
                    // The request may have just timed out.
                    let _ = waiting.send(what);
                }
            }
            _ => tracing::warn!(from = from.0, "dropped a message without content"),
        }
    }

    /// Handles a gateway's greeting.
    pub(super) fn greeted(&self, from: NodeId, greet: peer::Greet) -> reply::What {
        let gone = self.gateways.forget_silent();
        if !gone.is_empty() {
            self.heard.lock().forget(&gone);
        }
        let needed = self.cluster_cache.version();
        let refused = match self.gateways.greeted(from, greet, needed) {
            Ok(()) => String::new(),
            Err(error @ NotServed::NotKnownYet) => return peer_requests::failed(error),
            Err(error) => error.to_string(),
        };
        reply::What::Greeted(peer::Greeted {
            gateways: self.gateways.to_wire(),
            refused,
            ..self.boots.to_gateway()
        })
    }

    /// Handles a peer's request and sends the response. If the response is late or cannot be sent,
    /// the request times out at the peer.
    async fn answer_in_time(
        self: Arc<Self>,
        question: PeerRequest,
        group: u32,
        what: Option<ask::What>,
    ) {
        let PeerRequest {
            from,
            number,
            boot,
            deadline,
        } = question;
        let lane = what.as_ref().map_or(TrafficClass::Log, lane_of);
        let is_given_up = what.as_ref().is_some_and(only_looks_up);
        let answer = async {
            match what {
                Some(what) => self.answer(from, boot, group, what).await,
                // The request comes from a newer build. Respond, so that the sender does not wait
                // for its timeout.
                None => peer_requests::not_known_here(self.node),
            }
        };
        let what = match is_given_up {
            true => match clock::timeout_at(deadline, answer).await {
                Ok(what) => what,
                Err(_) => return,
            },
            false => answer.await,
        };
        let mut message = self.message(number, boot);
        message.content = Some(Content::Reply(peer::Reply { what: Some(what) }));
        let sent = clock::timeout_at(deadline, self.send(from, lane, &mut message, deadline)).await;
        if let Ok(Err(error)) = sent {
            tracing::debug!(to = from.0, %error, "could not send a response");
        }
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

    /// Waits while the lane is full. A request carries its remaining timeout to the peer.
    async fn send(
        &self,
        to: NodeId,
        lane: TrafficClass,
        message: &mut peer::Message,
        deadline: Instant,
    ) -> Result<(), NotSent> {
        loop {
            if let Some(Content::Ask(ask)) = &mut message.content {
                let left = deadline.since(clock::now()).as_millis() as u64;
                ask.within_ms = left.max(1);
            }
            let sent = self.net.send(to.0, lane, encode(message)?);
            if sent != Err(NotSent::Full) {
                return sent;
            }
            self.net.room(to.0, lane).await;
            // Yield, so that the timeout can fire even if other senders keep filling the lane.
            task::yield_now().await;
        }
    }
}

fn encode(message: &peer::Message) -> Result<Bytes, NotSent> {
    let len = message.encoded_len();
    if len < buffers::MIN_POOLED_MESSAGE {
        return Ok(message.encode_to_vec().into());
    }
    let mut buffer = buffers::for_message(len);
    message
        .encode(&mut &mut buffer[..])
        .map_err(|_| NotSent::TooLong)?;
    Ok(buffer.into())
}

/// A request from a peer.
struct PeerRequest {
    from: NodeId,
    number: u64,
    /// The sender's boot.
    boot: u64,
    /// When the peer stops waiting.
    deadline: Instant,
}

fn time_left(within_ms: u64) -> Duration {
    match within_ms {
        0 => DEFAULT_TIMEOUT,
        within => Duration::from_millis(within),
    }
}

/// A response uses the same lane as its request.
fn lane_of(what: &ask::What) -> TrafficClass {
    use ask::What;
    match what {
        What::Vote(_) | What::PreVote(_) | What::Transfer(_) => TrafficClass::Urgent,
        What::Boot(_) | What::Greet(_) | What::Report(_) => TrafficClass::Urgent,
        What::Heartbeat(_) | What::ReadTerms(_) => TrafficClass::Urgent,
        What::Append(append) if append.entries.is_empty() => TrafficClass::Urgent,
        What::StoreFrame(_) | What::FetchFrame(_) | What::FetchPayload(_) => TrafficClass::Bulk,
        What::Piece(_) | What::Payloads(_) => TrafficClass::Bulk,
        What::Drive(asked) => match asked.what {
            Some(
                DriveAsk::Read(_)
                | DriveAsk::ReadTrailer(_)
                | DriveAsk::Write(_)
                | DriveAsk::List(_),
            ) => TrafficClass::Bulk,
            _ => TrafficClass::Log,
        },
        What::Backup(asked) if matches!(asked.what, Some(backup::ask::What::Read(_))) => {
            TrafficClass::Bulk
        }
        _ => TrafficClass::Log,
    }
}

/// Whether this request is read-only, so that its handler can be canceled at any point.
fn only_looks_up(what: &ask::What) -> bool {
    use ask::What;
    if let What::Drive(asked) = what {
        return matches!(
            asked.what,
            Some(DriveAsk::Read(_) | DriveAsk::ReadTrailer(_))
        );
    }
    matches!(
        what,
        What::ReadIndex(_)
            | What::ReadTerms(_)
            | What::FetchFrame(_)
            | What::FetchPayload(_)
            | What::Piece(_)
            | What::Payloads(_)
            | What::Rows(_)
    )
}

fn asks_about_boots(content: &Content) -> bool {
    matches!(
        content,
        Content::Ask(peer::Ask {
            what: Some(ask::What::Boot(_)),
            ..
        })
    )
}

/// The client through which groups send requests to their peers.
struct TransportPeers(Arc<Inner>);

/// An entry in the table of pending requests; removed when dropped.
struct PendingRequestGuard {
    inner: Arc<Inner>,
    number: u64,
}

impl Drop for PendingRequestGuard {
    fn drop(&mut self) {
        self.inner.waiting.lock().remove(&self.number);
    }
}

impl Peers for TransportPeers {
    fn nodes(&self) -> Vec<NodeId> {
        let mut nodes: BTreeSet<NodeId> = self.0.boots.founders().collect();
        nodes.extend(
            self.0
                .cluster_cache
                .with(|known| known.present().collect::<Vec<_>>()),
        );
        nodes.into_iter().collect()
    }

    fn may_write(&self, version: ClusterVersion) -> bool {
        self.0.cluster_cache.may_write(version)
    }

    fn is_boot_confirmed(&self, group: GroupId) -> bool {
        self.0
            .member(group)
            .is_some_and(|member| self.0.may_take_part(&member))
    }

    fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.0.round_trips.get(node)
    }

    fn ask(
        &self,
        to: NodeId,
        group: GroupId,
        what: ask::What,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<reply::What, PeerError>> {
        let inner = self.0.clone();
        let mut what = what;
        if let ask::What::Propose(propose) = &mut what {
            propose.to_boot = inner.boots.newest_known(to);
        }
        Box::pin(async move {
            let failed = |why: String| PeerError { node: to, why };
            if !inner.may_ask(group, &what) {
                return Err(failed("this boot is not confirmed yet".to_owned()));
            }
            let number = inner.next_number.fetch_add(1, Ordering::Relaxed);
            let (sender, answer) = oneshot::channel();
            inner.waiting.lock().insert(number, (to, sender));
            let waiting = PendingRequestGuard {
                inner: inner.clone(),
                number,
            };
            let (lane, is_sample) = (lane_of(&what), round_trips::is_sample(&what));
            let mut message = inner.message(number, 0);
            message.content = Some(Content::Ask(peer::Ask {
                group: u32::from(group.0),
                what: Some(what),
                within_ms: 0,
            }));
            let sent_at = clock::now();
            let deadline = sent_at + timeout;
            let answered = clock::timeout(timeout, async {
                inner.send(to, lane, &mut message, deadline).await?;
                drop(message);
                Ok::<_, NotSent>(answer.await)
            });
            let answer = answered.await;
            drop(waiting);
            match answer {
                Ok(Ok(Ok(reply::What::Failed(peer::Failed { why })))) => Err(failed(why)),
                Ok(Ok(Ok(what))) => {
                    if is_sample {
                        inner.round_trips.record(to, sent_at.elapsed());
                    }
                    Ok(what)
                }
                Ok(Ok(Err(_))) => Err(failed("this node is shutting down".to_owned())),
                Ok(Err(not_sent)) => Err(failed(not_sent.to_string())),
                Err(_) => Err(failed("no response in time".to_owned())),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::path::Path;
    use std::sync::atomic::AtomicBool;

    use minikv_sim::{SimDisk, run};
    use tokio::sync::Notify;

    use super::*;
    use crate::boot::number::BootHistory;

    /// A network with one peer that never responds, and whose send queue can be full.
    #[derive(Default)]
    struct Narrow {
        is_full: AtomicBool,
        room: Arc<Notify>,
        sent: Mutex<Vec<(TrafficClass, peer::Message)>>,
    }

    impl Net for Narrow {
        fn send(&self, _: u64, lane: TrafficClass, message: Bytes) -> Result<(), NotSent> {
            if self.is_full.load(Ordering::Relaxed) {
                return Err(NotSent::Full);
            }
            let message = peer::Message::decode(message).unwrap();
            self.sent.lock().push((lane, message));
            Ok(())
        }

        fn room(&self, _: u64, _: TrafficClass) -> BoxFuture<'static, ()> {
            let room = self.room.clone();
            Box::pin(async move { room.notified().await })
        }

        fn receive(&self) -> BoxFuture<'_, (u64, Bytes)> {
            Box::pin(futures::future::pending())
        }
    }

    fn transport(net: Arc<Narrow>) -> Transport {
        let disk = SimDisk::new(1);
        disk.plant_dir("/data").unwrap();
        let boots = BootHistory::of(1, &[1]);
        let (disk, dir) = (disk.env().disk, Path::new("/data"));
        let boots = BootExchange::open(disk, dir, NodeId(1), boots, BTreeSet::new()).unwrap();
        let (cache, gateways) = Default::default();
        Transport::start(net, 7, NodeId(1), boots, cache, gateways, [])
    }

    /// The peer must know how long a response is useful, even if the request was queued on this
    /// side.
    #[test]
    fn queued_request_carries_its_remaining_timeout() {
        run(1, async {
            let net = Arc::new(Narrow::default());
            let peers = transport(net.clone()).peers();
            let ask = || {
                let what = ask::What::ReadIndex(peer::ReadIndex {});
                let timeout = Duration::from_millis(1_000);
                task::spawn(peers.ask(NodeId(2), GroupId(1), what, timeout))
            };
            net.is_full.store(true, Ordering::Relaxed);
            let (start, asked) = (clock::now(), ask());
            clock::sleep(Duration::from_millis(400)).await;
            assert!(net.sent.lock().is_empty());
            net.is_full.store(false, Ordering::Relaxed);
            net.room.notify_one();
            assert!(asked.await.unwrap().is_err());
            assert_eq!(start.elapsed().as_millis(), 1_000);
            let (lane, message) = net.sent.lock().pop().unwrap();
            assert_eq!(lane, TrafficClass::Log);
            let Some(Content::Ask(ask)) = message.content else {
                panic!("{message:?}");
            };
            assert_eq!(ask.within_ms, 600);
        });
    }

    #[test]
    fn request_on_a_full_lane_times_out() {
        run(1, async {
            let net = Arc::new(Narrow::default());
            net.is_full.store(true, Ordering::Relaxed);
            let peers = transport(net.clone()).peers();
            let what = ask::What::Touch(peer::Touch::default());
            let start = clock::now();
            let asked = peers.ask(NodeId(2), GroupId(1), what, Duration::from_secs(3));
            assert!(asked.await.unwrap_err().why.contains("in time"));
            assert_eq!(start.elapsed().as_secs(), 3);
            assert!(net.sent.lock().is_empty());
        });
    }

    #[test]
    fn gateway_cannot_respond_on_behalf_of_a_node() {
        run(1, async {
            let net = Arc::new(Narrow::default());
            let transport = transport(net.clone());
            let what = ask::What::ReadIndex(peer::ReadIndex {});
            let timeout = Duration::from_secs(1);
            let asked = transport.peers().ask(NodeId(2), GroupId(1), what, timeout);
            let asked = task::spawn(asked);
            clock::sleep(Duration::from_millis(100)).await;
            let number = net.sent.lock()[0].1.number;
            for (from, index) in [(NodeId::of_gateway(1, &[7; 32]), 9), (NodeId(2), 5)] {
                let outcome = Some(peer::read_at::Outcome::Index(index));
                let what = Some(reply::What::ReadAt(peer::ReadAt { outcome }));
                let answer = peer::Message {
                    from: from.0,
                    content: Some(Content::Reply(peer::Reply { what })),
                    ..transport.inner.message(number, 1)
                };
                let answer = answer.encode_to_vec().into();
                transport.inner.receive(from, answer);
            }
            let Ok(reply::What::ReadAt(answer)) = asked.await.unwrap() else {
                panic!("no response");
            };
            assert_eq!(answer.outcome, Some(peer::read_at::Outcome::Index(5)));
        });
    }

    /// Every boot of a node numbers its requests from the same start.
    #[test]
    fn response_to_another_boot_is_ignored() {
        run(1, async {
            let net = Arc::new(Narrow::default());
            let transport = transport(net.clone());
            let what = ask::What::ReadIndex(peer::ReadIndex {});
            let timeout = Duration::from_secs(1);
            let asked = task::spawn(transport.peers().ask(NodeId(2), GroupId(1), what, timeout));
            clock::sleep(Duration::from_millis(100)).await;
            let number = net.sent.lock()[0].1.number;
            let this_run = transport.inner.boots.own().number;
            for (asked_in_boot, index) in [(this_run - 1, 9), (this_run, 5)] {
                let outcome = Some(peer::read_at::Outcome::Index(index));
                let what = Some(reply::What::ReadAt(peer::ReadAt { outcome }));
                let response = peer::Message {
                    from: 2,
                    content: Some(Content::Reply(peer::Reply { what })),
                    ..transport.inner.message(number, asked_in_boot)
                };
                transport
                    .inner
                    .receive(NodeId(2), response.encode_to_vec().into());
            }
            let Ok(reply::What::ReadAt(response)) = asked.await.unwrap() else {
                panic!("no response");
            };
            assert_eq!(response.outcome, Some(peer::read_at::Outcome::Index(5)));
        });
    }

    /// An election must not wait behind object data.
    #[test]
    fn votes_and_heartbeats_never_wait_behind_entries_or_frames() {
        use ask::What;
        let entry = peer::LogEntry::default();
        let entries = peer::Append {
            entries: vec![entry],
            ..Default::default()
        };
        for (what, lane) in [
            (What::Vote(Default::default()), TrafficClass::Urgent),
            (What::PreVote(Default::default()), TrafficClass::Urgent),
            (What::Append(Default::default()), TrafficClass::Urgent),
            (What::Boot(Default::default()), TrafficClass::Urgent),
            (What::Append(entries), TrafficClass::Log),
            (What::Propose(Default::default()), TrafficClass::Log),
            (What::StoreFrame(Default::default()), TrafficClass::Bulk),
            (What::FetchPayload(Default::default()), TrafficClass::Bulk),
        ] {
            assert_eq!(lane_of(&what), lane, "{what:?}");
        }
    }
}
