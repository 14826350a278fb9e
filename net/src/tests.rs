//! Tests of networks on 127.0.0.1, used as a server uses them.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use http_body_util::Full;
use minikv_base::ids::NodeId;
use minikv_sim::Poller;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::body::Body;

use super::*;
use crate::wire::Frame;

const POLL: Poller = Poller::within(LIMIT).every_ms(10);
const CLUSTER: u128 = 0x0123_4567;
const LIMIT: Duration = Duration::from_secs(20);

struct Cluster {
    authority: Authority,
    keys: BTreeMap<u64, NodeKey>,
}

struct Node {
    network: Arc<ClusterNetwork>,
    address: String,
}

fn now() -> u64 {
    clock::wall_ms() / 1000
}

fn copy(key: &NodeKey) -> NodeKey {
    NodeKey::from_pem(&key.to_pem()).unwrap()
}

impl Cluster {
    fn new() -> Cluster {
        Cluster {
            authority: Authority::generate(CLUSTER),
            keys: (1..=3).map(|node| (node, NodeKey::generate())).collect(),
        }
    }

    fn membership(&self, node: u64, certified: u64) -> Membership {
        let key = copy(&self.keys[&node]);
        let certificate = self.authority.certify(node, &key.public_key(), certified);
        Membership {
            cluster: CLUSTER,
            node,
            authority_pem: self.authority.certificate_pem().to_owned(),
            certificate_pem: certificate.unwrap(),
            key,
        }
    }

    async fn start(&self, node: u64) -> Node {
        start(self.membership(node, now())).await
    }

    /// The information that a node is given about a peer.
    fn known(&self, node: u64, at: &Node) -> KnownPeer {
        KnownPeer {
            node,
            address: at.address.clone(),
            key: Bytes::copy_from_slice(&self.keys[&node].name()),
        }
    }

    /// Nodes 1 and 2. The first knows the second one's address.
    async fn pair(&self) -> (Node, Node) {
        let (one, two) = (self.start(1).await, self.start(2).await);
        one.network.know(vec![self.known(2, &two)]);
        (one, two)
    }
}

async fn start(membership: Membership) -> Node {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let admission = Arc::new(SecretAdmission(membership.cluster));
    let network = ClusterNetwork::start(membership, listener, admission).unwrap();
    Node { network, address }
}

/// Admits any machine that knows the secret.
struct SecretAdmission(u128);

impl JoinAdmission for SecretAdmission {
    fn admit(&self, asked: JoinRequest) -> BoxFuture<'_, Result<JoinReply, NotAdmitted>> {
        let reply = match asked.secret.as_str() {
            "open" => Ok(JoinReply {
                cluster: self.0,
                node: 4,
                data_groups: 8,
                // Echo the request so that the test can check it.
                certificate_pem: format!("{:?}", &asked.public_key[..]),
                peers: vec![(1, asked.address), (2, asked.zone)],
                ..JoinReply::default()
            }),
            _ => Err(NotAdmitted::Refused("the token has expired".to_owned())),
        };
        futures::future::ready(reply).boxed()
    }
}

async fn within<T>(what: &str, future: impl Future<Output = T>) -> T {
    let done = clock::timeout(LIMIT, future).await;
    done.unwrap_or_else(|_| panic!("took too long: {what}"))
}

/// Sends as the core does: waits for capacity, and retries after a failed connection attempt.
async fn send(from: &Node, to: u64, lane: TrafficClass, message: Bytes) {
    let sending = async {
        loop {
            match from.network.send(to, lane, message.clone()) {
                Ok(()) => return,
                Err(NotSent::Full) => from.network.room(to, lane).await,
                Err(_) => clock::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    within("sending", sending).await;
}

async fn received(by: &Node) -> (u64, Bytes) {
    within("receiving", by.network.receive()).await
}

/// Resends until the message arrives, since messages are lost with their connection.
async fn passes(from: &Node, (to, by): (u64, &Node), lane: TrafficClass, text: &'static str) {
    let passing = async {
        loop {
            send(from, to, lane, Bytes::from_static(text.as_bytes())).await;
            let heard = clock::timeout(Duration::from_millis(300), by.network.receive());
            if heard.await.is_ok_and(|(_, heard)| heard == text) {
                return;
            }
        }
    };
    within(&format!("passing the message {text:?}"), passing).await;
}

fn link(of: &Node, to: u64) -> PeerLink {
    let links = of.network.links().into_iter();
    links.into_iter().find(|link| link.node == to).unwrap()
}

/// The error reported when `to` is unreachable.
async fn refused(from: &Node, to: u64) -> String {
    let mut error = None;
    POLL.until("an error", || {
        let _ = from
            .network
            .send(to, TrafficClass::Log, Bytes::from_static(b"?"));
        error = link(from, to).error;
        error.is_some()
    })
    .await;
    // Each traffic class closes its own connection.
    POLL.until("no connection", || !link(from, to).connected)
        .await;
    error.unwrap()
}

fn bytes(len: usize) -> Bytes {
    (0..len).map(|at| ((at * 31) >> 3) as u8).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_of_any_length_arrive_whole_both_ways() {
    let (one, two) = Cluster::new().pair().await;
    for lane in TrafficClass::ALL {
        for len in [
            0,
            1,
            500,
            16_383,
            16_384,
            70_000,
            1 << 20,
            3 << 19,
            MAX_MESSAGE,
        ] {
            let message = bytes(len);
            send(&one, 2, lane, message.clone()).await;
            assert!(
                received(&two).await == (1, message.clone()),
                "{lane:?} {len}"
            );
            // The second node does not know where the first one listens.
            send(&two, 1, lane, message.clone()).await;
            assert!(received(&one).await == (2, message), "{lane:?} {len}");
        }
    }
    let too_long = one
        .network
        .send(2, TrafficClass::Bulk, bytes(MAX_MESSAGE + 1));
    assert_eq!(too_long, Err(NotSent::TooLong));
    POLL.until("clocks", || link(&one, 2).clock_difference_ms.is_some())
        .await;
    let difference = link(&one, 2).clock_difference_ms.unwrap();
    assert!(
        difference.abs() < 1_000,
        "one machine has one clock: {difference}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn message_in_two_parts_arrives_as_one() {
    let (one, two) = Cluster::new().pair().await;
    send(&one, 2, TrafficClass::Bulk, bytes(1)).await;
    received(&two).await;
    let wanted = Arc::new(());
    let send_parts = |message: &Bytes| {
        let parts = (message.slice(..70), message.slice(70..));
        one.network
            .send_while_wanted(2, TrafficClass::Bulk, parts, Arc::downgrade(&wanted))
    };
    for message in [70, 71, 16_384, 16_454, 1 << 20].map(bytes) {
        send_parts(&message).unwrap();
        assert!(received(&two).await == (1, message));
    }
    assert_eq!(send_parts(&bytes(MAX_MESSAGE + 1)), Err(NotSent::TooLong));
}

/// A peer that stops reading must neither miss elections nor exhaust our memory.
#[tokio::test(flavor = "multi_thread")]
async fn stalled_peer_has_a_bounded_queue_and_still_gets_votes() {
    let (one, two) = Cluster::new().pair().await;
    let frame = bytes(1 << 20);
    send(&one, 2, TrafficClass::Bulk, frame.clone()).await;
    let mut sent = 1;
    let mut full_since = clock::now();
    while full_since.elapsed() < Duration::from_millis(500) {
        match one.network.send(2, TrafficClass::Bulk, frame.clone()) {
            Ok(()) => (sent, full_since) = (sent + 1, clock::now()),
            Err(error) => assert_eq!(error, NotSent::Full),
        }
        clock::sleep(Duration::from_millis(2)).await;
    }
    assert!((8..40).contains(&sent), "{sent} MiB wait");
    send(&one, 2, TrafficClass::Urgent, Bytes::from_static(b"vote")).await;
    clock::sleep(Duration::from_millis(300)).await;
    assert_eq!(received(&two).await.1, "vote");
    let room = within("queue capacity", one.network.room(2, TrafficClass::Bulk));
    let reading = async {
        for _ in 0..sent {
            assert!(received(&two).await.1 == frame);
        }
    };
    futures::future::join(room, reading).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn full_queue_gets_extra_connections_that_end_with_the_main_one() {
    let (one, two) = Cluster::new().pair().await;
    let limit = &one.network.shared.max_extra_connections;
    limit.store(2, Ordering::Relaxed);
    let queue = |at: &Node, peer| {
        let peer = at.network.shared.peer_or_new(peer);
        peer.queue(TrafficClass::Bulk).clone()
    };
    let extra = || [queue(&one, 2), queue(&two, 1)].map(|queue| queue.extra_connections());
    passes(&one, (2, &two), TrafficClass::Bulk, "first").await;
    assert_eq!(extra(), [0, 0]);

    // Nothing is read, so the queue fills up again after each connection.
    let mut sent = Vec::new();
    POLL.until("extra connections", || {
        let frame = Bytes::from(vec![sent.len() as u8; 1 << 20]);
        match one.network.send(2, TrafficClass::Bulk, frame) {
            Ok(()) => sent.push(sent.len() as u8),
            Err(_) => drop(one.network.room(2, TrafficClass::Bulk)),
        }
        extra() == [2, 2]
    })
    .await;
    let mut arrived = Vec::new();
    for _ in &sent {
        let (_, frame) = received(&two).await;
        assert!(frame == vec![frame[0]; 1 << 20]);
        arrived.push(frame[0]);
    }
    arrived.sort_unstable();
    assert_eq!(arrived, sent);

    queue(&one, 2).connection().unwrap().kill();
    POLL.until("their end", || extra() == [0, 0]).await;
    passes(&one, (2, &two), TrafficClass::Bulk, "again").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn simultaneous_dials_keep_one_connection_and_lose_nothing() {
    let cluster = Cluster::new();
    let (one, two) = cluster.pair().await;
    two.network.know(vec![cluster.known(1, &one)]);
    let talk = async |from: &Node, to: u64| {
        for number in 0..2_000_u32 {
            let number = Bytes::copy_from_slice(&number.to_be_bytes());
            send(from, to, TrafficClass::Log, number).await;
        }
    };
    let listen = async |by: &Node| {
        let mut heard = Vec::new();
        while heard.len() < 2_000 {
            let number = received(by).await.1;
            heard.push(u32::from_be_bytes(number[..].try_into().unwrap()));
        }
        heard.sort_unstable();
        assert!(heard.into_iter().eq(0..2_000));
    };
    tokio::join!(talk(&one, 2), talk(&two, 1), listen(&one), listen(&two));
    let connections = |node: &Node, peer: u64| {
        let peers = node.network.shared.peers.read();
        TrafficClass::ALL.map(|lane| peers[&peer].queue(lane).connections())
    };
    POLL.until("one connection for each lane", || {
        connections(&one, 2) == [1; 3] && connections(&two, 1) == [1; 3]
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_node_at_a_known_address_is_not_reported_as_a_mistake() {
    let cluster = Cluster::new();
    let (one, three) = (cluster.start(1).await, cluster.start(3).await);
    one.network.know(vec![cluster.known(2, &three)]);
    let error = refused(&one, 2).await;
    assert!(error.contains("replaced by the new node 3"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn error_names_the_node_and_the_cause() {
    let cluster = Cluster::new();
    let (one, two) = cluster.pair().await;
    let absent_peer = KnownPeer {
        node: 3,
        address: two.address.clone(),
        key: Bytes::new(),
    };
    one.network.know(vec![cluster.known(2, &two), absent_peer]);
    let error = refused(&one, 3).await;
    let expected = format!("node 3 at {} identifies as node 2", two.address);
    assert!(error.starts_with(&expected), "{error}");

    let foreign = Authority::generate(99);
    let key = NodeKey::generate();
    let certificate = foreign.certify(2, &key.public_key(), now()).unwrap();
    let membership = Membership {
        cluster: 99,
        node: 2,
        authority_pem: foreign.certificate_pem().to_owned(),
        certificate_pem: certificate,
        key,
    };
    let foreign = start(membership).await;
    let at = |address: &str| KnownPeer {
        node: 2,
        address: address.to_owned(),
        key: Bytes::new(),
    };
    one.network.know(vec![at(&foreign.address)]);
    let error = refused(&one, 2).await;
    assert!(error.contains("another cluster"), "{error}");

    let closed = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = closed.local_addr().unwrap().to_string();
    drop(closed);
    one.network.know(vec![at(&address)]);
    POLL.until("another error", || {
        let _ = one.network.send(2, TrafficClass::Log, Bytes::new());
        let error = link(&one, 2).error.unwrap_or_default();
        error.contains(&address) && error.contains("cannot be reached")
    })
    .await;
}

/// A different CA is not trusted, even if it has the same cluster ID.
#[tokio::test(flavor = "multi_thread")]
async fn node_certified_by_another_ca_is_rejected_by_both_sides() {
    let (cluster, other) = (Cluster::new(), Cluster::new());
    let (one, false_two) = (cluster.start(1).await, other.start(2).await);
    for (from, to, at) in [(&one, 2, &false_two), (&false_two, 1, &one)] {
        let mut known = other.known(to, at);
        known.key = Bytes::new();
        from.network.know(vec![known]);
        let error = refused(from, to).await;
        assert!(error.contains("not issued by this cluster's CA"), "{error}");
    }
}

/// A node that was powered off for a year must be able to rejoin without an operator.
#[tokio::test(flavor = "multi_thread")]
async fn expired_certificate_is_accepted_only_for_a_known_key() {
    let cluster = Cluster::new();
    let year = 365 * 86_400;
    let (one, two) = (
        cluster.start(1).await,
        start(cluster.membership(2, now() - year)).await,
    );
    let mut known = cluster.known(2, &two);
    let key = std::mem::take(&mut known.key);
    one.network.know(vec![known.clone()]);
    let error = refused(&one, 2).await;
    assert!(error.contains("compare the clocks"), "{error}");
    known.key = key;
    one.network.know(vec![known.clone()]);
    send(&one, 2, TrafficClass::Log, Bytes::from_static(b"welcome")).await;
    assert_eq!(received(&two).await.1, "welcome");
    // A different key for this node ID is rejected, and its connection is closed.
    known.key = Bytes::from_static(&[7; 32]);
    one.network.know(vec![known]);
    POLL.until("a refusal", || {
        let _ = one
            .network
            .send(2, TrafficClass::Log, Bytes::from_static(b"?"));
        let link = link(&one, 2);
        !link.connected
            && link
                .error
                .is_some_and(|error| error.contains("another key"))
    })
    .await;
    // A renewed certificate is presented starting with the next connection.
    let renewed = cluster.membership(2, now()).certificate_pem;
    two.network.renew(&renewed).unwrap();
    let foreign = cluster.membership(3, now()).certificate_pem;
    assert!(matches!(
        two.network.renew(&foreign),
        Err(NetError::OtherNode { .. })
    ));
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_node_is_rejected_with_the_reason() {
    let cluster = Cluster::new();
    let (one, two) = cluster.pair().await;
    two.network.know(vec![cluster.known(1, &one)]);
    send(&two, 1, TrafficClass::Log, Bytes::from_static(b"here")).await;
    received(&one).await;
    one.network.know(Vec::new());
    two.network.stop().await;
    let two = cluster.start(2).await;
    two.network.know(vec![cluster.known(1, &one)]);
    let error = refused(&two, 1).await;
    let expected = "rejects this node: node 2 was removed from the cluster";
    assert!(error.ends_with(expected), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn peer_that_restarts_on_another_port_is_reachable_again() {
    let cluster = Cluster::new();
    let (one, two) = cluster.pair().await;
    send(&one, 2, TrafficClass::Log, Bytes::from_static(b"before")).await;
    received(&two).await;
    two.network.stop().await;
    POLL.until("a closed connection", || !link(&one, 2).connected)
        .await;
    let two = cluster.start(2).await;
    two.network.know(vec![cluster.known(1, &one)]);
    passes(&two, (1, &one), TrafficClass::Urgent, "I moved").await;
    passes(&one, (2, &two), TrafficClass::Urgent, "heard").await;
    // The peer restarts again. This time, its new address is supplied.
    two.network.stop().await;
    POLL.until("a closed connection", || !link(&one, 2).connected)
        .await;
    let two = cluster.start(2).await;
    one.network.know(vec![cluster.known(2, &two)]);
    passes(&one, (2, &two), TrafficClass::Bulk, "found").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clone_is_rejected_only_while_the_original_runs() {
    let cluster = Cluster::new();
    let (one, two) = cluster.pair().await;
    passes(&one, (2, &two), TrafficClass::Urgent, "before").await;
    let clone = cluster.start(2).await;
    let finds = async |from: &Node, at: &Node| {
        from.network
            .find_duplicate(vec![at.address.clone()])
            .await
            .is_some()
    };
    assert!(finds(&clone, &one).await && finds(&clone, &two).await);
    assert!(!finds(&two, &one).await && !finds(&two, &two).await);

    clone.network.know(vec![cluster.known(1, &one)]);
    let why = refused(&clone, 1).await;
    assert!(why.contains("node 2 is already running"), "{why}");
    passes(&one, (2, &two), TrafficClass::Urgent, "during").await;

    two.network.disconnect();
    passes(&clone, (1, &one), TrafficClass::Urgent, "after").await;
    assert!(!finds(&clone, &one).await && !finds(&clone, &two).await);
}

/// A firewall rule separates two of three nodes. The third relays their messages until it loses one
/// of them.
#[tokio::test]
async fn disconnected_nodes_communicate_through_a_relay() {
    let cluster = Cluster::new();
    let (one, two) = cluster.pair().await;
    let three = cluster.start(3).await;
    two.network
        .know(vec![cluster.known(1, &one), cluster.known(3, &three)]);
    let apart = |node: u64, of: &Node| KnownPeer {
        address: String::new(),
        ..cluster.known(node, of)
    };
    one.network
        .know(vec![cluster.known(2, &two), apart(3, &three)]);
    three
        .network
        .know(vec![cluster.known(2, &two), apart(1, &one)]);
    passes(&two, (1, &one), TrafficClass::Log, "to one").await;
    passes(&two, (3, &three), TrafficClass::Log, "to three").await;
    // `passes` repeats its message on a slow machine, so discard the copies.
    for (id, node) in [(1, &one), (3, &three)] {
        send(&two, id, TrafficClass::Log, Bytes::from("last")).await;
        while received(node).await.1 != "last" {}
    }
    for lane in [TrafficClass::Urgent, TrafficClass::Log] {
        for len in [0, 10, 15_000, 20_000, MAX_MESSAGE] {
            let message = bytes(len);
            send(&one, 3, lane, message.clone()).await;
            assert_eq!(received(&three).await, (1, message.clone()));
            send(&three, 1, lane, message.clone()).await;
            assert_eq!(received(&one).await, (3, message));
        }
    }
    // Bulk data is not relayed: copies come from a directly connected node.
    let bulk = one.network.send(3, TrafficClass::Bulk, bytes(1));
    assert_eq!(bulk, Err(NotSent::NotConnected));
    three.network.stop().await;
    POLL.until("relaying to the stopped node ends", || {
        one.network.send(3, TrafficClass::Log, bytes(1)) == Err(NotSent::NotConnected)
    })
    .await;
}

/// Forwards bytes until the cable is cut. After that nothing is forwarded, not even the closing of
/// one end.
async fn cable(to: String, is_cut: Arc<AtomicBool>) -> String {
    slow_cable(to, is_cut, Duration::ZERO).await
}

/// Pauses after every 64 KiB.
async fn slow_cable(to: String, is_cut: Arc<AtomicBool>, pause: Duration) -> String {
    async fn pump(
        mut from: impl AsyncReadExt + Unpin,
        mut to: impl AsyncWriteExt + Unpin,
        is_cut: Arc<AtomicBool>,
        pause: Duration,
    ) {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(len @ 1..) = from.read(&mut buffer).await {
            if is_cut.load(Ordering::Relaxed) {
                futures::future::pending::<()>().await;
            }
            if to.write_all(&buffer[..len]).await.is_err() {
                return;
            }
            if !pause.is_zero() {
                clock::sleep(pause * len as u32 / buffer.len() as u32).await;
            }
        }
        if is_cut.load(Ordering::Relaxed) {
            futures::future::pending::<()>().await;
        }
    }
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    task::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let far = TcpStream::connect(&to).await.unwrap();
            let ((near_in, near_out), (far_in, far_out)) = (near.into_split(), far.into_split());
            task::spawn(pump(near_in, far_out, is_cut.clone(), pause));
            task::spawn(pump(far_in, near_out, is_cut.clone(), pause));
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread")]
async fn both_ends_of_a_slow_link_know_that_a_message_is_arriving() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.start(1).await, cluster.start(2).await);
    let mut known = cluster.known(2, &two);
    let pause = Duration::from_millis(100);
    known.address = slow_cable(two.address.clone(), Arc::default(), pause).await;
    one.network.know(vec![known]);
    // The message takes over three seconds.
    send(&one, 2, TrafficClass::Bulk, bytes(2 << 20)).await;
    received(&two).await;
    for (node, peer) in [(&one, 2), (&two, 1)] {
        let transit = |lane| node.network.transit(peer, lane);
        let bulk = transit(TrafficClass::Bulk);
        assert!(bulk.time > Duration::from_secs(1), "{bulk:?}");
        assert!((1..=2 << 20).contains(&bulk.bytes), "{bulk:?}");
        assert_eq!(transit(TrafficClass::Log), Transit::default());
        assert_eq!(transit(TrafficClass::Urgent), Transit::default());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cut_cable_is_detected_within_seconds_on_both_sides() {
    let cluster = Cluster::new();
    let (one, two) = (cluster.start(1).await, cluster.start(2).await);
    let is_cut = Arc::new(AtomicBool::new(false));
    let mut known = cluster.known(2, &two);
    known.address = cable(two.address.clone(), is_cut.clone()).await;
    one.network.know(vec![known]);
    send(
        &one,
        2,
        TrafficClass::Bulk,
        Bytes::from_static(b"still here"),
    )
    .await;
    received(&two).await;
    POLL.until("all connections", || {
        link(&one, 2).connected && link(&two, 1).connected
    })
    .await;
    // Idle connections are not closed.
    clock::sleep(Duration::from_millis(1_500)).await;
    assert!(link(&one, 2).connected && link(&two, 1).connected);
    let start = clock::now();
    is_cut.store(true, Ordering::Relaxed);
    for (from, to) in [(&one, 2), (&two, 1)] {
        send(from, to, TrafficClass::Urgent, Bytes::from_static(b"lost")).await;
    }
    let lost_all = |from: &Node, to| from.network.shared.peer_or_new(to).missing().len() == 3;
    POLL.until("silence", || lost_all(&one, 2) && lost_all(&two, 1))
        .await;
    let noticed = start.elapsed();
    assert!(noticed < Duration::from_secs(5), "{noticed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_gateway_stays_connected_until_it_uses_a_relay() {
    let (mut cluster, id) = (Cluster::new(), NodeId::of_gateway(1, &[7; 32]).0);
    cluster.keys.insert(id, NodeKey::generate());
    let ((one, two), gateway) = (cluster.pair().await, cluster.start(id).await);
    let is_cut = Arc::new(AtomicBool::new(false));
    let mut known = cluster.known(1, &one);
    known.address = cable(one.address.clone(), is_cut.clone()).await;
    gateway.network.know(vec![known, cluster.known(2, &two)]);
    passes(&gateway, (1, &one), TrafficClass::Log, "direct").await;
    passes(&gateway, (2, &two), TrafficClass::Log, "direct").await;
    passes(&one, (2, &two), TrafficClass::Log, "between nodes").await;
    let peer = one.network.shared.peer_or_new(id);
    // The gateway finishes connecting after the node, and this cable cannot cause a TCP timeout.
    let ends = [peer.clone(), gateway.network.shared.peer_or_new(1)];
    POLL.until("all connections", || {
        ends.iter().all(|end| end.missing().is_empty())
    })
    .await;

    is_cut.store(true, Ordering::Relaxed);
    let cut_at = clock::now();
    send(&one, id, TrafficClass::Log, Bytes::from_static(b"lost")).await;
    clock::sleep(Duration::from_secs(2)).await;
    assert!(peer.missing().is_empty());
    passes(&gateway, (1, &one), TrafficClass::Log, "relayed").await;
    passes(&one, (id, &gateway), TrafficClass::Log, "response").await;
    POLL.until("the connections close", || peer.missing().len() == 3)
        .await;
    assert!(cut_at.elapsed() < Duration::from_secs(9));
}

#[tokio::test(flavor = "multi_thread")]
async fn gateway_without_a_direct_link_is_known_while_a_relay_reaches_it() {
    let (mut cluster, id) = (Cluster::new(), NodeId::of_gateway(1, &[7; 32]).0);
    cluster.keys.insert(id, NodeKey::generate());
    let ((one, two), gateway) = (cluster.pair().await, cluster.start(id).await);
    let mut apart = cluster.known(1, &one);
    apart.address.clear();
    gateway.network.know(vec![apart, cluster.known(2, &two)]);
    passes(&gateway, (2, &two), TrafficClass::Log, "direct").await;
    passes(&one, (2, &two), TrafficClass::Log, "between nodes").await;
    passes(&gateway, (1, &one), TrafficClass::Log, "relayed").await;
    clock::sleep(crate::FAREWELL + Duration::from_millis(500)).await;
    passes(&one, (id, &gateway), TrafficClass::Log, "response").await;
    gateway.network.stop().await;
    POLL.until("the gateway is forgotten", || {
        one.network.links().len() == 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_requires_the_right_token() {
    let cluster = Cluster::new();
    let one = cluster.start(1).await;
    let fingerprint = cluster.authority.fingerprint();
    let key = NodeKey::generate();
    let request = |secret: &str| JoinRequest {
        secret: secret.to_owned(),
        zone: "rack 7".to_owned(),
        address: "host:9002".to_owned(),
        ..JoinRequest::default()
    };
    let reply = ask_to_join(&one.address, &fingerprint, &key, request("open"), None);
    let reply = reply.await.unwrap();
    assert_eq!(
        (reply.cluster, reply.node, reply.data_groups),
        (CLUSTER, 4, 8)
    );
    assert_eq!(
        reply.certificate_pem,
        format!("{:?}", &key.public_key()[..])
    );
    let arrived = [(1, "host:9002".to_owned()), (2, "rack 7".to_owned())];
    assert_eq!(reply.peers, arrived);

    let wrong = ask_to_join(&one.address, &fingerprint, &key, request("wrong"), None);
    let words = wrong.await.unwrap_err().to_string();
    assert!(words.contains("the token has expired"), "{words}");
    let other = ask_to_join(&one.address, &[9; 32], &key, request("open"), None);
    let words = other.await.unwrap_err().to_string();
    assert!(
        words.contains("different cluster than the token"),
        "{words}"
    );
}

/// The next bytes of a deterministic pseudorandom sequence.
fn noise(seed: &mut u64, len: usize) -> Vec<u8> {
    let mut next = || {
        *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (*seed >> 33) as u8
    };
    (0..len).map(|_| next()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_on_the_port_does_not_affect_peers() {
    let cluster = Cluster::new();
    let (one, two) = cluster.pair().await;
    let mut seed = 7;
    let mut silent = Vec::new();
    for round in 0..60 {
        let mut stream = TcpStream::connect(&two.address).await.unwrap();
        let mut rubbish = match round % 3 {
            0 => b"GET / HTTP/1.1\r\nhost: x\r\n\r\n".to_vec(),
            // The beginning of a TLS handshake.
            1 => vec![0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3],
            _ => Vec::new(),
        };
        rubbish.extend(noise(&mut seed, round * 7));
        // The other side may have hung up.
        let _ = stream.write_all(&rubbish).await;
        silent.push(stream);
    }
    send(&one, 2, TrafficClass::Log, Bytes::from_static(b"through")).await;
    assert_eq!(received(&two).await.1, "through");
}

/// Sends `body` as a raw stream of frames.
async fn frames_of(from: &Node, to: &Node, body: Vec<u8>) -> Result<Option<Frame>, tonic::Status> {
    let tls = from.network.shared.tls.read().connector.clone();
    let mut connected = dial::connect_tls(&to.address, &tls).await.unwrap();
    let body = Body::new(Full::new(Bytes::from(body)));
    let frames = grpc::call::<Frame>(&mut connected.http, grpc::LANE, body, MAX_MESSAGE);
    let answer: Pin<Box<dyn Future<Output = _> + Send>> = Box::pin(async {
        let mut frames = frames.await?;
        frames.message().await
    });
    let answer = within("a response to garbage", answer).await;
    connected.socket.cancel();
    answer
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_frames_close_only_the_senders_connection() {
    let cluster = Cluster::new();
    let (one, two) = cluster.pair().await;
    let three = cluster.start(3).await;
    send(&one, 2, TrafficClass::Log, Bytes::from_static(b"before")).await;
    received(&two).await;
    // A frame whose declared length exceeds the maximum.
    let mut bodies = vec![vec![0, 0xff, 0xff, 0xff, 0xff, 1]];
    let hello = [0, 0, 0, 0, 13, 0x12, 11, 8, 2, 0x11, 1, 2, 3, 4, 5, 6, 7, 8];
    let mut seed = 3;
    for round in 0..40 {
        let mut body = if round % 2 == 0 {
            hello.to_vec()
        } else {
            Vec::new()
        };
        let rubbish = noise(&mut seed, 3 + round * 5);
        body.extend([0, 0, 0, 0, rubbish.len() as u8]);
        body.extend(rubbish);
        bodies.push(body);
    }
    for body in bodies {
        let has_hello = body.starts_with(&hello);
        let answer = frames_of(&three, &two, body).await;
        assert!(has_hello || answer.is_err());
    }
    send(&one, 2, TrafficClass::Log, Bytes::from_static(b"after")).await;
    // Garbage that parsed as messages from node 3 was delivered as such.
    while received(&two).await != (1, Bytes::from_static(b"after")) {}
}

/// Starts node 2 as a gateway: a process without a port that is unknown to the other nodes.
fn visitor(cluster: &Cluster, knows: Vec<KnownPeer>) -> Node {
    let visitor = Node {
        network: ClusterNetwork::without_port(cluster.membership(2, now())).unwrap(),
        address: String::new(),
    };
    visitor.network.know(knows);
    visitor
}

/// Gateways come and go, each time with a new ID. A node's state about them must not grow.
#[tokio::test(flavor = "multi_thread")]
async fn portless_peer_gets_responses_and_is_forgotten_after_it_leaves() {
    let cluster = Cluster::new();
    let one = cluster.start(1).await;
    let visitor = visitor(&cluster, vec![cluster.known(1, &one)]);
    passes(&visitor, (1, &one), TrafficClass::Log, "question").await;
    passes(&one, (2, &visitor), TrafficClass::Log, "answer").await;
    visitor.network.stop().await;
    POLL.until("the visitor is forgotten", || {
        one.network.links().is_empty()
    })
    .await;
}

/// Otherwise a gateway could vote on behalf of a node, and read traffic between nodes.
#[tokio::test(flavor = "multi_thread")]
async fn peer_not_listed_in_the_directory_cannot_relay() {
    let cluster = Cluster::new();
    let (one, three) = (cluster.start(1).await, cluster.start(3).await);
    let both = vec![cluster.known(1, &one), cluster.known(3, &three)];
    let visitor = visitor(&cluster, both);
    passes(&visitor, (3, &three), TrafficClass::Log, "to three").await;
    passes(&visitor, (1, &one), TrafficClass::Log, "to one").await;
    one.network.know(vec![KnownPeer {
        address: String::new(),
        ..cluster.known(3, &three)
    }]);
    let shared = &one.network.shared;
    POLL.until("the visitor says whom it reaches", || {
        shared.peer_or_new(2).reaches(3)
    })
    .await;
    let sent = one.network.send(3, TrafficClass::Log, bytes(1));
    assert_eq!(sent, Err(NotSent::NotConnected));
    let forged = wire::Passed {
        from: 3,
        to: 1,
        message: Bytes::from_static(b"a vote"),
    };
    shared.pass_on(2, TrafficClass::Log, forged).await;
    send(
        &visitor,
        1,
        TrafficClass::Log,
        Bytes::from_static(b"its own"),
    )
    .await;
    loop {
        let (from, message) = received(&one).await;
        assert_eq!(from, 2);
        if message == "its own" {
            return;
        }
    }
}
