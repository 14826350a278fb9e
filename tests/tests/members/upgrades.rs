//! Clusters that mix builds, and proposals that the network delivers twice.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use minikv_base::env::clock;
use minikv_cluster::kv::KvError;
use minikv_node::{ClusterError, ClusterVersion};
use minikv_proto::entry::entry::Body;
use minikv_proto::entry::{Entry, FreezeVshard};
use minikv_proto::peer::message::Content;
use minikv_proto::peer::{self, peer_request, proposed, reply};
use minikv_sim::{Delivery, SentMessage, Sim};
use parking_lot::Mutex;
use prost::Message;

use crate::members::world::{VALUES, World, until};

/// Field 2000, a number, which no build knows yet.
const UNKNOWN_FIELD: [u8; 3] = [0x80, 0x7d, 1];

/// A message as the network carries it.
#[derive(Clone)]
struct WireMessage {
    from: u64,
    to: u64,
    bytes: Bytes,
}

impl WireMessage {
    fn of(sent: SentMessage<'_>) -> WireMessage {
        WireMessage {
            from: sent.from,
            to: sent.to,
            bytes: sent.message.clone(),
        }
    }

    fn read(&self) -> peer::Message {
        peer::Message::decode(self.bytes.clone()).unwrap()
    }

    /// The entry, if this proposes a new version of a key.
    fn put(&self) -> Option<(peer::Propose, Entry, Bytes)> {
        let Some(Content::Request(peer::PeerRequest {
            what: Some(peer_request::What::Propose(propose)),
            ..
        })) = self.read().content
        else {
            return None;
        };
        let mut payload = propose.entry.clone();
        let entry = Entry::decode_length_delimited(&mut payload).unwrap();
        matches!(entry.body, Some(Body::Put(_))).then_some((propose, entry, payload))
    }

    fn answers(&self, question: &WireMessage) -> Option<reply::What> {
        let message = self.read();
        let is_answer = (self.from, self.to) == (question.to, question.from)
            && message.number == question.read().number;
        match message.content {
            Some(Content::Reply(reply)) if is_answer => reply.what,
            _ => None,
        }
    }
}

/// A node proposes a write to a leader that is out of space, and its client gets a rejection. The
/// network delivers the proposal again once space is available.
async fn refused_write_comes_twice(seed: u64, restart: bool) {
    let world = World::start(seed, 1).await;
    // Two nodes are too few for copies: node 1 keeps all groups.
    world.nodes.join();
    let ready = || {
        world
            .nodes
            .running(2)
            .is_some_and(|node| node.ready().is_ok())
    };
    until("node 2 knows the cluster", ready).await;
    for value in [4_001, 4_002, 4_003, 4_004, 4_006, 4_007] {
        world.put(2, value).await.unwrap();
    }
    let last = Arc::new(Mutex::new(None));
    let heard = last.clone();
    world.net.tap(move |sent| {
        let carried = WireMessage::of(sent);
        if (sent.from, sent.to) == (2, 1) && carried.put().is_some() {
            *heard.lock() = Some(carried);
        }
        Delivery::Normal
    });
    world.nodes.fill(1, 1 << 20, Duration::from_secs(10));
    let mut refused = 5_001;
    loop {
        match world.put(2, refused).await {
            Err(KvError::NoRoom(_)) => break,
            other => other.unwrap(),
        }
        refused += 5;
        clock::sleep(Duration::from_millis(100)).await;
    }
    let double: WireMessage = last.lock().take().unwrap();
    clock::sleep(Duration::from_secs(10)).await;
    if restart {
        world.nodes.crash(1, None);
        world.nodes.start(1);
    }
    let has_room = || async {
        world.nodes.running(1).is_some() && {
            let status = |node: Arc<minikv_node::Node>| async move { node.status().await };
            let status = world.change(1, status).await;
            status.room && world.nodes.leader(1) == Some(1) && world.nodes.leader(2) == Some(1)
        }
    };
    while !has_room().await {
        clock::sleep(Duration::from_millis(100)).await;
    }
    world.net.deliver(double.from, double.to, double.bytes);
    clock::sleep(Duration::from_secs(2)).await;
    let found = world.get(2, refused).await.map(|bytes| bytes.len());
    assert!(
        matches!(&found, Err(KvError::Damaged(why)) if why == "it is not there"),
        "the rejected write was applied: {found:?}"
    );
    world.put(2, refused).await.unwrap();
}

#[test]
fn rejected_write_is_not_applied_later() {
    Sim::new(11).run(refused_write_comes_twice(11, false));
}

#[test]
fn rejected_write_is_not_applied_after_a_restart() {
    Sim::new(12).run(refused_write_comes_twice(12, true));
}

/// Otherwise the requester would wait for its timeout every time, for as long as the cluster has
/// two builds.
#[test]
fn unknown_request_from_a_newer_build_fails_immediately() {
    Sim::new(13).run(async {
        let world = World::start(13, 3).await;
        let question = Arc::new(Mutex::new(None::<WireMessage>));
        let answer = Arc::new(Mutex::new(None));
        let (asked, answered) = (question.clone(), answer.clone());
        world.net.tap(move |sent| {
            let carried = WireMessage::of(sent);
            let mut asked = asked.lock();
            if let Some(asked) = &*asked {
                if let Some(what) = carried.answers(asked) {
                    *answered.lock() = Some(what);
                }
                return Delivery::Normal;
            }
            match carried.read().content {
                Some(Content::Request(peer::PeerRequest {
                    what: Some(peer_request::What::Directory(_)),
                    ..
                })) => {
                    *asked = Some(carried);
                    Delivery::Held
                }
                _ => Delivery::Normal,
            }
        });
        until("a node asks something", || question.lock().is_some()).await;
        let asked = question.lock().clone().unwrap();
        let without = peer::Message {
            content: None,
            ..asked.read()
        };
        // Field 8, `ask`, with a request kind that no build knows.
        let unknown = [&without.encode_to_vec()[..], &[0x42, 3], &UNKNOWN_FIELD].concat();
        world.net.deliver(asked.from, asked.to, unknown.into());
        clock::sleep(Duration::from_millis(100)).await;
        let answer = answer.lock().take();
        assert!(
            matches!(&answer, Some(reply::What::Failed(peer::Failed { why })) if why.contains("not known here")),
            "{answer:?}"
        );
    });
}

/// Puts a value through a follower, and alters the entry on its way to the leader. Returns the
/// leader's response to the altered entry, and the client's final result.
async fn put_changed(
    world: &World,
    value: u64,
    change: fn(Entry, &[u8]) -> Bytes,
) -> (proposed::Outcome, Result<(), KvError>) {
    let leaders = [1, 2].map(|group| world.nodes.leader(group).unwrap());
    let follower = (1..=3).find(|node| !leaders.contains(node)).unwrap();
    let question = Mutex::new(None::<WireMessage>);
    let answer = Arc::new(Mutex::new(None));
    let (answered, net) = (answer.clone(), world.net.clone());
    world.net.tap(move |sent| {
        let carried = WireMessage::of(sent);
        let mut asked = question.lock();
        if let Some(asked) = &*asked {
            if let Some(what) = carried.answers(asked) {
                *answered.lock() = Some(what);
            }
            return Delivery::Normal;
        }
        let Some((propose, entry, payload)) = carried.put() else {
            return Delivery::Normal;
        };
        let changed = peer::Propose {
            entry: change(entry, &payload),
            ..propose
        };
        let mut message = carried.read();
        if let Some(Content::Request(ask)) = &mut message.content {
            ask.what = Some(peer_request::What::Propose(changed));
        }
        net.deliver(sent.from, sent.to, message.encode_to_vec().into());
        *asked = Some(carried);
        Delivery::Held
    });
    let put = world.put(follower, value).await;
    world.net.tap(|_| Delivery::Normal);
    match answer.lock().take() {
        Some(reply::What::Proposed(proposed)) => (proposed.outcome.unwrap(), put),
        other => panic!("{other:?}"),
    }
}

/// The same command with a body of a kind that no build knows.
fn of_unknown_kind(entry: Entry, payload: &[u8]) -> Bytes {
    let without = Entry {
        body: None,
        ..entry
    };
    let message = [&without.encode_to_vec()[..], &UNKNOWN_FIELD].concat();
    let mut bytes = BytesMut::new();
    prost::encode_length_delimiter(message.len(), &mut bytes).unwrap();
    bytes.extend_from_slice(&message);
    bytes.extend_from_slice(payload);
    bytes.freeze()
}

/// A command of the next cluster version.
fn of_next_version(entry: Entry, _: &[u8]) -> Bytes {
    let newer = Entry {
        body: Some(Body::FreezeVshard(FreezeVshard::default())),
        payload_len: 0,
        ..entry
    };
    newer.encode_length_delimited_to_vec().into()
}

/// A leader running an older build gets an entry of an unknown kind. If it proposed the part that
/// it understood, every member would be stuck at that entry forever.
#[test]
fn leader_rejects_an_entry_that_it_cannot_read() {
    Sim::new(14).run(async {
        let world = World::start(14, 3).await;
        world.fill(1).await;
        let (outcome, put) = put_changed(&world, 5_001, of_unknown_kind).await;
        assert!(
            matches!(&outcome, proposed::Outcome::Refused(why) if why.contains("not known here")),
            "{outcome:?}"
        );
        // The node resent the original entry.
        put.unwrap();
        world.all_is_there(&[1, 2, 3], VALUES.chain([5_001])).await;
    });
}

const OLD: ClusterVersion = ClusterVersion::NEWEST;
const NEW: ClusterVersion = ClusterVersion(OLD.0 + 1);

impl World {
    /// Stops a node, and starts it with another build.
    pub(super) async fn restart_as(&self, node: u64, build: ClusterVersion) {
        self.nodes.crash(node, None);
        self.nodes.set_newest_version(node, build);
        self.nodes.start(node);
        let ready = || {
            self.nodes
                .running(node)
                .is_some_and(|node| node.ready().is_ok())
        };
        until("the node is ready", ready).await;
        let led = || (0..=2).all(|group| self.nodes.leader(group).is_some());
        until("all groups have leaders", led).await;
    }

    async fn upgrade(&self, through: u64) -> Result<ClusterVersion, ClusterError> {
        self.change(through, |node| async move { node.upgrade_cluster().await })
            .await
    }
}

/// Nodes are upgraded one by one, and one is rolled back. Nothing that the older build cannot read
/// is written until the operator upgrades the cluster. After that, the older build is rejected with
/// the reason.
#[test]
#[ignore = "slow"]
fn cluster_is_upgraded_node_by_node() {
    Sim::new(15).run(async {
        let world = World::start(15, 3).await;
        world.fill(1).await;
        assert_eq!(world.upgrade(1).await.unwrap(), OLD);
        for (node, build) in [(1, NEW), (2, NEW), (1, OLD), (1, NEW)] {
            world.restart_as(node, build).await;
            for through in 1..=3 {
                world.put(through, 5_001 + through).await.unwrap();
            }
            let refused = world.upgrade(2).await.unwrap_err();
            assert!(
                matches!(refused, ClusterError::OldBuild { reads: OLD, newest: NEW, .. }),
                "{refused}"
            );
        }
        let (outcome, put) = put_changed(&world, 6_001, of_next_version).await;
        assert!(
            matches!(&outcome, proposed::Outcome::Refused(why) if why.contains(&format!("needs cluster version {NEW}"))),
            "{outcome:?}"
        );
        put.unwrap();

        world.restart_as(3, NEW).await;
        assert_eq!(world.node(3).cluster_version(), OLD);
        assert_eq!(world.upgrade(2).await.unwrap(), NEW);
        let know = || (1..=3).all(|node| world.node(node).cluster_version() == NEW);
        until("all nodes know the new version", know).await;
        let (outcome, _) = put_changed(&world, 6_002, of_next_version).await;
        assert!(matches!(&outcome, proposed::Outcome::Answer(_)), "{outcome:?}");

        world.nodes.crash(3, None);
        world.nodes.set_newest_version(3, OLD);
        world.nodes.start(3);
        let refused = || world.nodes.failed().pop().unwrap_or_default();
        until("the older build does not start", || !refused().is_empty()).await;
        let why = format!("has format {NEW}, but this minikv supports formats up to {OLD}; run the newer minikv that wrote it");
        assert!(refused().ends_with(&why), "{}", refused());
        world.restart_as(3, NEW).await;

        // A new node of the older build.
        let joined = world.nodes.join();
        until("it is refused", || world.nodes.is_refused(joined)).await;
        let why = world.node(joined).refused().unwrap();
        assert!(why.contains(&format!("reads cluster version {OLD}, and the cluster has {NEW}")), "{why}");
        let values = VALUES.chain([5_002, 5_003, 5_004, 6_001]);
        world.all_is_there(&[1, 2, 3], values).await;
    });
}
