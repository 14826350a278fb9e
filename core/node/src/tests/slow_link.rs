//! Three nodes on links that need seconds for one frame or one append.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_base::types::{Bucket, Conditions, KvError};
use minikv_sim::LinkConditions;
use minikv_sim::{Latency, Poller, run};

use super::cluster::Nodes;
use super::single_node::{get, make_bucket, put};

const GROUP: GroupId = GroupId(1);
const MIB: usize = 1 << 20;
const INLINE: usize = 60 << 10;

/// Node 1 leads. Frames and entries have their usual sizes.
async fn start(seed: u64) -> (Nodes, Bucket) {
    let nodes = Nodes::start(
        seed,
        3,
        |_| {},
        |options| {
            options.data_groups = 1;
            let limits = &mut options.limits;
            limits.segment_bytes = Some(8 << 20);
            (limits.chunk_bytes, limits.inline_bytes) = (1 << 20, 64 << 10);
            limits.checkpoint_entries = 10_000;
            limits.abandon_after = Duration::from_secs(600);
        },
    );
    let nodes = nodes.await;
    nodes.lead(GroupId::DIRECTORY, 1).await;
    nodes.lead(GROUP, 1).await;
    let bucket = make_bucket(&nodes.node(1).kv(), "b").await;
    (nodes, bucket)
}

fn set_rate(nodes: &Nodes, node: u64, mbit_per_second: u64) {
    let link = LinkConditions {
        mbit_per_second,
        ..LinkConditions::default()
    };
    for other in (1..=3).filter(|other| *other != node) {
        nodes.net.set_link(node, other, link);
        nodes.net.set_link(other, node, link);
    }
}

fn assert_no_waste(nodes: &Nodes, needed: usize) {
    let share = nodes.net.carried() as f64 / needed as f64;
    assert!(
        (1.0..1.3).contains(&share),
        "the links carried {share:.2} times the data"
    );
}

/// Stores objects of this size while node 3 is cut off, and reconnects it over 2 Mbit/s.
async fn fall_behind(nodes: &Nodes, bucket: &Bucket, count: usize, len: usize) {
    for other in [1, 2] {
        nodes.net.cut(other, 3);
        nodes.net.cut(3, other);
    }
    for key in 0..count {
        put(
            &nodes.node(1).kv(),
            bucket,
            &key.to_string(),
            vec![7; len].into(),
        )
        .await;
    }
    // Until the copies for node 3 have been given up.
    clock::sleep(Duration::from_secs(10)).await;
    set_rate(nodes, 3, 2);
    nodes.net.clear_cuts();
}

fn applied(nodes: &Nodes, node: u64) -> u64 {
    let group = nodes.node(node).router.groups.get(GROUP).unwrap();
    group.replica.applied()
}

#[test]
fn concurrent_uploads_succeed_and_send_each_frame_once() {
    run(1, async {
        let (nodes, bucket) = start(1).await;
        (1..=3).for_each(|node| set_rate(&nodes, node, 1));
        let (kv, body) = (nodes.node(1).kv(), Bytes::from(vec![7; 2 * MIB]));
        join_all(["a", "b"].map(|key| put(&kv, &bucket, key, body.clone()))).await;
        assert!(get(&nodes.node(2).kv(), &bucket, "b").await == body);
        assert_no_waste(&nodes, 2 * 2 * body.len());
    });
}

#[test]
fn returning_node_receives_its_backlog_once() {
    run(2, async {
        let (nodes, bucket) = start(2).await;
        fall_behind(&nodes, &bucket, 50, INLINE).await;
        let goal = applied(&nodes, 1);
        Poller::within_secs(20)
            .until("node 3 has caught up", || applied(&nodes, 3) >= goal)
            .await;
        assert_no_waste(&nodes, 50 * INLINE);
    });
}

#[test]
fn returning_node_fetches_each_frame_once() {
    run(3, async {
        let (nodes, bucket) = start(3).await;
        fall_behind(&nodes, &bucket, 2, 2 * MIB).await;
        let has_all = || async {
            let groups = nodes.node(1).overview().await.unwrap().groups;
            groups.iter().all(|group| group.missing_copies.is_empty())
        };
        let poller = Poller::within_secs(40).every_ms(500);
        poller.until_async("no copy is missing", has_all).await;
        assert_no_waste(&nodes, 4 * MIB);
    });
}

#[test]
fn replica_counts_toward_the_tolerance_only_once_it_has_caught_up() {
    run(4, async {
        let (nodes, bucket) = start(4).await;
        fall_behind(&nodes, &bucket, 50, INLINE).await;
        clock::sleep(Duration::from_secs(2)).await;
        for asked in 1..=2 {
            let checked = nodes.node(asked).checked_overview().await.unwrap();
            assert!(checked.lag.contains_key(&(GROUP.0, 3)));
            assert!(checked.lag.keys().all(|(_, node)| *node == 3));
            assert_eq!((checked.node_tolerance(), checked.zone_tolerance()), (0, 0));
        }
        clock::sleep(Duration::from_secs(15)).await;
        let checked = nodes.node(3).checked_overview().await.unwrap();
        assert_eq!((checked.lag.len(), checked.node_tolerance()), (0, 1));
    });
}

#[test]
fn replica_that_only_trails_a_stream_of_writes_is_not_behind() {
    run(5, async {
        let (nodes, bucket) = start(5).await;
        let fsync = Duration::from_millis(200);
        nodes.disks[2].set_latency(Latency {
            write: (Duration::ZERO, Duration::ZERO),
            sync: (fsync, fsync),
        });
        let writes = async {
            for key in 0..100 {
                put(
                    &nodes.node(1).kv(),
                    &bucket,
                    &key.to_string(),
                    "value".into(),
                )
                .await;
                clock::sleep(fsync / 10).await;
            }
        };
        let check = async {
            clock::sleep(5 * fsync).await;
            assert!(applied(&nodes, 3) < applied(&nodes, 1));
            nodes.node(2).checked_overview().await.unwrap()
        };
        let ((), checked) = futures::join!(writes, check);
        assert_eq!((checked.lag.len(), checked.node_tolerance()), (0, 1));
    });
}

#[test]
fn upload_is_rejected_before_its_body_while_the_links_are_occupied_for_minutes() {
    run(6, async {
        let (nodes, bucket) = start(6).await;
        (1..=3).for_each(|node| set_rate(&nodes, node, 1));
        let (kv, body) = (nodes.node(1).kv(), Bytes::from(vec![7; 2 * MIB]));
        let any = Conditions::default();
        let open = || kv.open_stage(&bucket, "late".into(), Some(MIB as u64), &any);
        let admitted = ["a", "b", "c", "d", "e", "f", "g", "h"]
            .map(|key| put(&kv, &bucket, key, body.clone()));
        let late = async {
            clock::sleep(Duration::from_secs(20)).await;
            assert!(matches!(open().await, Err(KvError::SlowDown(_))));
        };
        futures::join!(join_all(admitted), late);
        assert!(open().await.is_ok());
    });
}

#[test]
fn rising_round_trip_causes_no_election() {
    run(7, async {
        let (nodes, bucket) = start(7).await;
        let terms = || [GroupId::DIRECTORY, GROUP].map(|group| nodes.raft(2, group).status().term);
        let (kv, before) = (nodes.node(2).kv(), terms());
        for one_way_ms in [5, 100] {
            nodes.set_delay(&[1, 2, 3], Duration::from_millis(one_way_ms));
            for _ in 0..30 {
                let began = clock::now();
                put(&kv, &bucket, "key", "value".into()).await;
                assert!(began.elapsed() < Duration::from_secs(1));
            }
        }
        assert_eq!(terms(), before);
    });
}
