//! The Raft rules that depend on our adapter: what is durable before it is acknowledged, and which
//! nodes may be elected.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_node::ReplicaStatus;
use minikv_proto::peer;
use minikv_proto::peer::message::Content;
use minikv_proto::peer::peer_request::What;
use minikv_sim::{Delivery, Fault, OpKind, PowerCut, Sim};
use minikv_tests::cluster::objects::content;
use minikv_tests::cluster::raft_events::{RaftEvent, RaftEvents};
use minikv_tests::cluster::three_nodes::{LARGE, SMALL, ThreeNodes};
use prost::Message;

const GROUP: u16 = 1;
const ELECTION: Duration = Duration::from_secs(10);

fn replica(world: &ThreeNodes, node: u64) -> ReplicaStatus {
    let mut replicas = world.node(node).replicas().into_iter();
    replicas.find(|replica| replica.group.0 == GROUP).unwrap()
}

fn watch(world: &ThreeNodes) -> RaftEvents {
    let events = RaftEvents::default();
    let watching = events.clone();
    world.net.tap(move |message| {
        watching.watch(message);
        Delivery::Normal
    });
    events
}

async fn until_ready(world: &ThreeNodes, node: u64) {
    let is_ready = || {
        let running = world.nodes.running(node);
        running.is_some_and(|running| running.ready().is_ok())
    };
    world.until("the node is ready", ELECTION, is_ready).await;
}

#[test]
fn isolated_leader_acknowledges_no_write() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let key = world.key_in(GROUP, "key");
        let (leader, _) = world.roles(GROUP);
        world.put(leader, &key, SMALL).await;
        world.isolate(leader);
        assert!(world.try_put(leader, &key, SMALL + 1).await.is_err());
    });
}

#[test]
fn write_waits_for_the_fsync_of_a_follower() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let key = world.key_in(GROUP, "key");
        let (leader, followers) = world.roles(GROUP);
        world.put(leader, &key, SMALL).await;
        let fsync = Duration::from_millis(200);
        for follower in followers {
            world.slow_fsyncs(follower, fsync);
        }
        let began = clock::now();
        world.put(leader, &key, SMALL + 1).await;
        assert!(began.elapsed() >= fsync, "{:?}", began.elapsed());
    });
}

/// Frames are sent outside Raft and have their own fsyncs.
#[test]
fn upload_waits_for_the_fsync_of_its_frames() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let key = world.key_in(GROUP, "key");
        let (leader, followers) = world.roles(GROUP);
        world.put(leader, &key, LARGE).await;
        world.settle(Duration::from_secs(20)).await;
        let fsync = Duration::from_millis(800);
        for follower in followers {
            let disk = world.nodes.disk(follower);
            disk.fail_next_on(OpKind::Sync, "blob-", Fault::Delay(fsync));
        }
        let began = clock::now();
        world.put(leader, &key, LARGE).await;
        assert!(began.elapsed() >= fsync, "{:?}", began.elapsed());
    });
}

#[test]
fn vote_is_granted_only_after_its_fsync() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let events = watch(&world);
        let (leader, followers) = world.roles(GROUP);
        let stall = Duration::from_secs(4);
        for follower in followers {
            let hangs = [(OpKind::Sync, 1_000_000, Fault::Hang)];
            world.nodes.fail_disk(follower, &hangs, stall);
        }
        world.nodes.crash(leader, None);
        let almost = stall - Duration::from_millis(1);
        assert_eq!(events.next(RaftEvent::Vote, almost).await, None);
        assert!(events.next(RaftEvent::Vote, ELECTION).await.is_some());
    });
}

#[test]
fn isolated_follower_keeps_its_term() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let (_, [follower, _]) = world.roles(GROUP);
        let before = replica(&world, follower).term;
        world.isolate(follower);
        clock::sleep(Duration::from_secs(5)).await;
        assert_eq!(replica(&world, follower).term, before);
    });
}

/// Slow disks stretch the leader's quiet period to 9 s. The followers cannot campaign, as after a restart.
#[test]
fn leader_resumes_as_soon_as_its_quorum_returns() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let key = world.key_in(GROUP, "key");
        for node in 1..=3 {
            world.slow_fsyncs(node, Duration::from_millis(500));
        }
        for _ in 0..20 {
            world.put(1, &key, SMALL).await;
        }
        clock::sleep(Duration::from_secs(3)).await;
        let (leader, _) = world.roles(GROUP);
        world.net.tap(move |sent| {
            let message = peer::Message::decode(sent.message.clone()).unwrap();
            let Some(Content::Request(ask)) = message.content else {
                return Delivery::Normal;
            };
            if message.from != leader && matches!(ask.what, Some(What::PreVote(_))) {
                return Delivery::Held;
            }
            Delivery::Normal
        });
        world.isolate(leader);
        clock::sleep(Duration::from_secs(6)).await;
        world.net.clear_cuts();
        let began = clock::now();
        world.put(leader, &key, SMALL + 1).await;
        let took = began.elapsed();
        assert!(took < Duration::from_secs(4), "{took:?}");
    });
}

#[test]
fn restarted_leader_does_not_continue_its_term() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let (leader, _) = world.roles(GROUP);
        let before = replica(&world, leader).term;
        world.nodes.crash(leader, Some(&PowerCut::None));
        world.nodes.start(leader);
        until_ready(&world, leader).await;
        world.put(leader, &world.key_in(GROUP, "key"), SMALL).await;
        assert!(replica(&world, leader).term > before);
    });
}

/// Its disk could be an old copy, on which a vote is missing.
#[test]
fn restarted_leader_does_not_campaign_before_its_boot_is_confirmed() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let (leader, _) = world.roles(GROUP);
        let before = replica(&world, leader).term;
        world.nodes.crash(leader, Some(&PowerCut::None));
        world.isolate(leader);
        world.nodes.start(leader);
        clock::sleep(Duration::from_secs(5)).await;
        assert_eq!(replica(&world, leader).term, before);
    });
}

#[test]
fn follower_that_missed_a_write_is_not_elected() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let key = world.key_in(GROUP, "key");
        let (leader, [behind, current]) = world.roles(GROUP);
        world.put(leader, &key, SMALL).await;
        world.isolate(behind);
        world.put(leader, &key, SMALL + 1).await;
        world.nodes.crash(leader, None);
        // At first, only the follower that is behind can campaign.
        world.net.tap(move |sent| {
            let message = peer::Message::decode(sent.message.clone()).unwrap();
            match message.content {
                Some(Content::Request(peer::PeerRequest {
                    what: Some(What::PreVote(_) | What::Vote(_)),
                    ..
                })) if sent.from == current => Delivery::Held,
                _ => Delivery::Normal,
            }
        });
        world.net.clear_cuts();
        clock::sleep(ELECTION).await;
        assert_eq!(world.nodes.leader(GROUP), None);
        world.net.tap(|_| Delivery::Normal);
        let is_elected = || world.nodes.leader(GROUP).is_some();
        world.until("a new leader", ELECTION, is_elected).await;
        assert_eq!(world.nodes.leader(GROUP), Some(current));
        assert_eq!(world.get(behind, &key).await, content(SMALL + 1));
    });
}

/// The other two commit the entry without it.
#[test]
fn follower_applies_an_entry_only_after_its_own_fsync() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let key = world.key_in(GROUP, "key");
        let (leader, [follower, _]) = world.roles(GROUP);
        world.put(leader, &key, SMALL).await;
        clock::sleep(Duration::from_secs(1)).await;
        let before = replica(&world, follower).applied;
        world.slow_fsyncs(follower, Duration::from_millis(1_500));
        world.put(leader, &key, SMALL + 1).await;
        clock::sleep(Duration::from_secs(1)).await;
        assert_eq!(replica(&world, follower).applied, before);
        let has_applied = || replica(&world, follower).applied > before;
        world.until("it is applied", ELECTION, has_applied).await;
    });
}
