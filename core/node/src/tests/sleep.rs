//! Idle groups, the replacement of their leaders, and distant nodes. Times are simulated.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_base::types::{Bucket, Conditions, NewContent, NewVersion};
use minikv_proto::peer::{self, message::Content, peer_request, reply};
use minikv_sim::{Delivery, NetworkConditions, Poller, run};
use parking_lot::Mutex;
use prost::Message;

use super::cluster::Nodes;
use super::single_node::{get, keys, make_bucket, new, put};

const GROUPS: [GroupId; 3] = [GroupId(0), GroupId(1), GroupId(2)];
const SECOND: Duration = Duration::from_secs(1);

/// Node 1 leads all groups, and they sleep.
async fn asleep(seed: u64) -> (Nodes, Bucket) {
    let nodes = Nodes::start(seed, 3, |_| {}, |_| {}).await;
    for group in GROUPS {
        nodes.lead(group, 1).await;
    }
    let bucket = make_bucket(&nodes.node(1).kv(), "b").await;
    put(&nodes.node(2).kv(), &bucket, "key", "value".into()).await;
    clock::sleep(4 * SECOND + Duration::from_millis(seed * 37)).await;
    assert_eq!(sleeping(&nodes), 9);
    (nodes, bucket)
}

fn sleeping(nodes: &Nodes) -> usize {
    let members = (1..=3).flat_map(|node| GROUPS.map(|group| nodes.raft(node, group)));
    members.filter(|raft| raft.is_asleep()).count()
}

#[test]
fn poll_may_skip_the_directory_only_while_it_is_known_to_be_unchanged() {
    run(1, async {
        let (nodes, _) = asleep(1).await;
        let idle_at = || nodes.node(3).kv().idle_directory();
        let first = idle_at().unwrap();
        make_bucket(&nodes.node(1).kv(), "second").await;
        clock::sleep(4 * SECOND).await;
        assert!(idle_at().unwrap() > first);
        nodes.net.cut(1, 3);
        clock::sleep(SECOND).await;
        assert_eq!(idle_at(), None);
    });
}

fn terms(nodes: &Nodes) -> [u64; 3] {
    GROUPS.map(|group| nodes.raft(2, group).status().term)
}

fn cut_from_1(nodes: &Nodes) {
    (2..=3).for_each(|other| nodes.net.cut(1, other));
}

fn cut_to_1(nodes: &Nodes) {
    (2..=3).for_each(|other| nodes.net.cut(other, 1));
}

/// The time until nodes 2 and 3 lead all groups.
async fn failover(nodes: &Nodes) -> Duration {
    let began = clock::now();
    let has_leader = |group| (2..=3).any(|node| nodes.raft(node, group).status().leads);
    Poller::within_secs(20)
        .every_ms(5)
        .until("every group has a leader", || {
            GROUPS.into_iter().all(has_leader)
        })
        .await;
    began.elapsed()
}

#[test]
fn expiring_ttl_wakes_a_sleeping_group() {
    run(2, async {
        let (nodes, bucket) = asleep(2).await;
        let kv = nodes.node(2).kv();
        let version = NewVersion {
            ttl: Some(10 * SECOND),
            ..new(1, "etag")
        };
        let content = NewContent::Inline("x".into());
        kv.put(
            &bucket,
            "lease".into(),
            version,
            content,
            Conditions::default(),
        )
        .await
        .unwrap();
        clock::sleep(9 * SECOND).await;
        assert_eq!((sleeping(&nodes), keys(&kv, &bucket).await.len()), (9, 2));
        clock::sleep(SECOND + SECOND / 5).await;
        assert_eq!(keys(&kv, &bucket).await.len(), 1);
    });
}

#[test]
#[ignore = "slow"]
fn idle_groups_sleep_through_reads_and_wake_for_a_write() {
    run(1, async {
        let (nodes, bucket) = asleep(1).await;
        let before = terms(&nodes);
        clock::sleep(60 * SECOND).await;
        for node in 1..=3 {
            assert_eq!(get(&nodes.node(node).kv(), &bucket, "key").await, "value");
        }
        assert_eq!(sleeping(&nodes), 9);

        let began = clock::now();
        put(&nodes.node(2).kv(), &bucket, "key", "new".into()).await;
        assert!(
            began.elapsed() < Duration::from_millis(45),
            "{:?}",
            began.elapsed()
        );
        assert_eq!(sleeping(&nodes), 6);
        clock::sleep(3 * SECOND).await;
        assert_eq!((sleeping(&nodes), terms(&nodes)), (9, before));
    });
}

#[test]
#[ignore = "slow"]
fn silent_leader_of_sleeping_groups_is_replaced() {
    let mut times = [1, 2, 3, 4, 5].map(|seed| {
        run(seed, async move {
            let (nodes, _) = asleep(seed).await;
            cut_from_1(&nodes);
            cut_to_1(&nodes);
            failover(&nodes).await
        })
    });
    times.sort();
    println!("{times:?}");
    assert!(times[2] < Duration::from_millis(1_500), "{times:?}");
}

#[test]
fn leader_that_hears_no_responses_is_replaced() {
    run(6, async {
        let (nodes, _) = asleep(6).await;
        cut_to_1(&nodes);
        let took = failover(&nodes).await;
        println!("{took:?}");
        assert!(took < 3 * SECOND, "{took:?}");
    });
}

#[test]
fn refused_connection_starts_an_election_at_once() {
    for seed in 1..=3 {
        run(seed, async move {
            let (nodes, _) = asleep(seed).await;
            nodes.net.refuse(1);
            cut_from_1(&nodes);
            cut_to_1(&nodes);
            let took = failover(&nodes).await;
            assert!(took < Duration::from_millis(300), "{took:?}");
        });
    }
}

/// The refusal cannot fail these requests, because they are sent after it.
#[test]
fn requests_to_a_dead_leader_continue_as_soon_as_it_is_replaced() {
    run(9, async {
        let (nodes, bucket) = asleep(9).await;
        nodes.net.refuse(1);
        cut_from_1(&nodes);
        cut_to_1(&nodes);
        clock::sleep(Duration::from_millis(1)).await;
        requests_end_with_the_election(&nodes, &bucket).await;
    });
}

#[test]
fn requests_to_a_silent_leader_continue_as_soon_as_it_is_replaced() {
    run(10, async {
        let (nodes, bucket) = asleep(10).await;
        cut_from_1(&nodes);
        cut_to_1(&nodes);
        clock::sleep(SECOND / 2).await;
        requests_end_with_the_election(&nodes, &bucket).await;
    });
}

async fn requests_end_with_the_election(nodes: &Nodes, bucket: &Bucket) {
    let (kv, began) = (nodes.node(2).kv(), clock::now());
    let write = put(&kv, bucket, "key", "new".into());
    let (election, _, read) = futures::join!(failover(nodes), write, kv.bucket("b"));
    read.unwrap();
    let late = began.elapsed() - election;
    assert!(late < Duration::from_millis(60), "{late:?}");
}

#[test]
fn response_to_a_heartbeat_is_sent_with_the_next_heartbeat() {
    run(11, async {
        let (nodes, _) = asleep(11).await;
        nodes.lead(GroupId(1), 2).await;
        clock::sleep(3 * SECOND).await;
        let times = Arc::new(Mutex::new((Vec::new(), Vec::new())));
        let recorded = times.clone();
        nodes.net.tap(move |sent| {
            match peer::Message::decode(sent.message.clone()).unwrap().content {
                _ if (sent.from, sent.to) != (2, 1) => {}
                Some(Content::Request(peer::PeerRequest {
                    what: Some(peer_request::What::Heartbeat(_)),
                    ..
                })) => recorded.lock().0.push(clock::now()),
                Some(Content::Reply(peer::Reply {
                    what: Some(reply::What::Sleeping(_)),
                })) => recorded.lock().1.push(clock::now()),
                _ => {}
            }
            Delivery::Normal
        });
        clock::sleep(5 * clock::LIVENESS_TICK).await;
        let (heartbeats, responses) = times.lock().clone();
        assert_eq!((heartbeats.len(), sleeping(&nodes)), (5, 9));
        assert_eq!(responses, heartbeats);

        // The same bound as with immediate responses: a tick and the response timeout.
        nodes.net.cut(2, 1);
        clock::sleep(Duration::from_millis(535)).await;
        assert!(!nodes.raft(1, GroupId(0)).is_asleep());
    });
}

#[test]
fn cluster_that_stays_idle_sends_half_the_heartbeats_and_still_fails_over() {
    run(12, async {
        let (nodes, _) = asleep(12).await;
        let heartbeats = Arc::new(Mutex::new(0));
        let counted = heartbeats.clone();
        nodes.net.tap(move |sent| {
            if let Some(Content::Request(asked)) =
                peer::Message::decode(sent.message.clone()).unwrap().content
            {
                *counted.lock() += u32::from(
                    sent.to == 2 && matches!(asked.what, Some(peer_request::What::Heartbeat(_))),
                );
            }
            Delivery::Normal
        });
        let before = terms(&nodes);
        for expected in [10, 5] {
            *heartbeats.lock() = 0;
            clock::sleep(10 * clock::LIVENESS_TICK).await;
            assert_eq!(*heartbeats.lock(), expected);
            clock::sleep(20 * SECOND).await;
        }
        assert_eq!((sleeping(&nodes), terms(&nodes)), (9, before));
        cut_from_1(&nodes);
        cut_to_1(&nodes);
        let took = failover(&nodes).await;
        assert!(took < 2 * SECOND, "{took:?}");
    });
}

#[test]
fn heartbeats_keep_idle_nodes_ready_only_while_they_reach_each_other() {
    run(12, async {
        let (nodes, _) = asleep(12).await;
        nodes.net.tap(|sent| {
            if let Some(Content::Request(request)) = peer::Message::decode(sent.message.clone()).unwrap().content {
                assert!(!matches!(request.what, Some(peer_request::What::ReadTerms(terms)) if sent.from != 1 && terms.groups == [0]));
            }
            Delivery::Normal
        });
        clock::sleep(7 * SECOND).await;
        assert!((1..=3).all(|node| nodes.node(node).ready().is_ok()));
        nodes.net.tap(|_| Delivery::Normal);
        // The followers still hear the leader.
        cut_to_1(&nodes);
        nodes.net.cut(2, 3);
        clock::sleep(8 * SECOND).await;
        assert!((1..=3).all(|node| nodes.node(node).ready().is_err()));
    });
}

#[test]
fn one_follower_that_is_refused_cannot_depose_the_leader() {
    run(7, async {
        let (nodes, _) = asleep(7).await;
        let before = terms(&nodes);
        nodes.net.cut(1, 2);
        nodes.net.refuse(1);
        nodes.net.clear_cuts();
        nodes.net.cut(1, 3);
        clock::sleep(5 * SECOND).await;
        assert_eq!(terms(&nodes), before);
    });
}

#[test]
#[ignore = "slow"]
fn cluster_is_stable_at_150_ms_each_way() {
    run(8, async {
        let (nodes, bucket) = asleep(8).await;
        let one_way = Duration::from_millis(150);
        nodes.net.set_conditions(NetworkConditions {
            delay: (one_way, one_way.mul_f64(1.05)),
            ..NetworkConditions::default()
        });
        clock::sleep(15 * SECOND).await;
        let (before, mut slowest) = (terms(&nodes), Duration::ZERO);
        for round in 0..30 {
            let (kv, began) = (nodes.node(1 + round % 3).kv(), clock::now());
            kv.bucket("b").await.unwrap();
            put(&kv, &bucket, "key", "far".into()).await;
            // A node's first write also opens its session.
            if round >= 3 {
                slowest = slowest.max(began.elapsed());
            }
            clock::sleep(Duration::from_millis(round * 150)).await;
        }
        println!("{slowest:?}");
        assert!(slowest < 8 * one_way, "{slowest:?}");
        assert_eq!(terms(&nodes), before);
        let overview = nodes.node(1).overview().await.unwrap();
        assert!(
            overview
                .nodes
                .iter()
                .all(|node| node.round_trip >= Some(2 * one_way))
        );
    });
}
