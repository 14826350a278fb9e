//! A conditional write takes effect once and gets a correct response, even if it races with another
//! or its response is lost.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use minikv_base::env::clock;
use minikv_base::types::IdentityChange;
use minikv_cluster::kv::{Conditions, IdentityView, KvError, NewContent, NewVersion};
use minikv_proto::peer::message::Content;
use minikv_proto::peer::{self, peer_request};
use minikv_sim::{Delivery, Sim};
use minikv_tests::cluster::three_nodes::{SMALL, ThreeNodes};
use prost::Message;

const GROUP: u16 = 1;

/// Writes a key through a node, unless it exists.
async fn create(world: &ThreeNodes, node: u64, key: &str) -> Result<(), KvError> {
    let new = NewVersion {
        etag: node.to_string(),
        size: 1,
        ..NewVersion::default()
    };
    let conditions = Conditions {
        if_none_match: Some(vec!["*".to_owned()]),
        ..Conditions::default()
    };
    let (kv, key) = (world.node(node).kv(), Bytes::from(key.to_owned()));
    let content = NewContent::Inline(Bytes::from_static(b"x"));
    let written = kv.put(&world.bucket, key, new, content, conditions).await;
    written.map(drop)
}

/// A cluster in which a follower has a session with its leader. Returns the leader and that follower, too.
async fn start() -> (ThreeNodes, u64, u64) {
    let world = ThreeNodes::start(1).await;
    let (leader, [follower, _]) = world.roles(GROUP);
    let key = world.key_in(GROUP, "first");
    world.put(leader, &key, SMALL).await;
    world.put(follower, &key, SMALL).await;
    (world, leader, follower)
}

#[test]
fn only_one_of_two_racing_creates_succeeds() {
    Sim::new(1).run(async {
        let (world, leader, follower) = start().await;
        let key = world.key_in(GROUP, "key");
        let racing = join(create(&world, leader, &key), create(&world, follower, &key));
        let (one, other) = racing.await;
        assert!(one.is_ok() != other.is_ok(), "{one:?}, {other:?}");
    });
}

/// A retry that was executed again would fail on the object that its first attempt created.
#[test]
fn create_succeeds_although_its_first_response_is_lost() {
    Sim::new(1).run(async {
        let (world, leader, follower) = start().await;
        let key = world.key_in(GROUP, "key");
        world.net.cut(leader, follower);
        let heal = async {
            clock::sleep(Duration::from_millis(300)).await;
            world.net.clear_cuts();
        };
        let (created, ()) = join(create(&world, follower, &key), heal).await;
        created.unwrap();
    });
}

/// The first attempt cannot be applied later, because the revision only grows.
#[test]
fn identity_change_is_planned_again_if_another_overtakes_its_lost_attempt() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let (leader, [follower, _]) = world.roles(0);
        let put = |key| IdentityChange::Put(Bytes::from_static(key), Bytes::from_static(b"x"));
        let change = async |node, key: &'static [u8]| {
            let (kv, plan) = (world.node(node).kv(), |_: &IdentityView<'_>| {
                Ok(Ok::<_, KvError>((put(key), ())))
            });
            kv.change_identity(plan).await.unwrap();
        };
        change(follower, b"first").await;
        world.net.tap(
            |sent| match peer::Message::decode(sent.message.clone()).unwrap().content {
                Some(Content::Request(peer::PeerRequest {
                    what: Some(peer_request::What::Propose(_)),
                    ..
                })) => Delivery::Held,
                _ => Delivery::Normal,
            },
        );
        let overtake = async {
            clock::sleep(Duration::from_millis(300)).await;
            change(leader, b"other").await;
            world.net.tap(|_| Delivery::Normal);
        };
        join(change(follower, b"second"), overtake).await;
        let kv = world.node(leader).kv();
        let stored = kv.identities(|view| view.get(b"second")).await.unwrap();
        assert_eq!(stored.unwrap(), "x");
    });
}

#[test]
fn write_without_any_response_has_an_unknown_outcome() {
    Sim::new(1).run(async {
        let (world, leader, follower) = start().await;
        let key = world.key_in(GROUP, "key");
        (1..=3).for_each(|other| world.net.cut(other, follower));
        let created = create(&world, follower, &key).await;
        assert!(matches!(created, Err(KvError::Unknown(_))), "{created:?}");
        assert_eq!(world.get(leader, &key).await, "x");
    });
}
