//! Concurrent puts in a cluster, which are committed in rounds. Times are simulated.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join, join_all};
use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_base::types::Bucket;
use minikv_proto::peer::{self, message::Content, peer_request};
use minikv_sim::{Delivery, Latency, OpKind, Poller, run};
use prost::Message;

use super::cluster::Nodes;
use super::drives::with_drives;
use super::single_node::{get, make_bucket, put};

async fn start(seed: u64) -> (Nodes, Bucket) {
    let nodes = Nodes::start(seed, 3, |_| {}, |_| {}).await;
    let bucket = lead_all(&nodes).await;
    (nodes, bucket)
}

/// Makes node 1 the leader of all groups, and creates a bucket.
async fn lead_all(nodes: &Nodes) -> Bucket {
    for group in 0..3 {
        nodes.lead(GroupId(group), 1).await;
    }
    make_bucket(&nodes.node(1).kv(), "b").await
}

/// Each client writes its key `count` times. Returns the number of entries that this took.
async fn write(nodes: &Nodes, bucket: &Bucket, clients: u8, count: u8, len: usize) -> u64 {
    let kv = &nodes.node(1).kv();
    let applied = || -> u64 { nodes.node(1).replicas().iter().map(|one| one.applied).sum() };
    let before = applied();
    join_all((0..clients).map(|client| async move {
        for turn in 1..=count {
            put(
                kv,
                bucket,
                &client.to_string(),
                vec![client + turn; len].into(),
            )
            .await;
        }
    }))
    .await;
    applied() - before
}

fn append_in(message: &Bytes) -> Option<peer::Append> {
    match peer::Message::decode(message.clone()).unwrap().content? {
        Content::Request(peer::PeerRequest {
            what: Some(peer_request::What::Append(append)),
            ..
        }) => Some(append),
        _ => None,
    }
}

#[test]
fn clients_that_wait_for_their_responses_form_one_round() {
    run(1, async {
        let (nodes, bucket) = start(1).await;
        // With two data groups, ten rounds take 20 entries. The first puts are not in a round.
        let entries = write(&nodes, &bucket, 16, 10, 10).await;
        assert!(entries < 40, "{entries}");
    });
}

#[test]
fn busy_nodes_share_appends_instead_of_taking_turns() {
    run(6, async {
        let (nodes, bucket) = &start(6).await;
        write(nodes, bucket, 16, 1, 10).await;
        let latency = Latency {
            sync: (Duration::from_micros(2_000), Duration::from_micros(2_666)),
            ..Latency::default()
        };
        nodes
            .disks
            .iter()
            .for_each(|disk| disk.set_latency(latency));
        let appends = Arc::new(AtomicUsize::new(0));
        let counted = appends.clone();
        nodes.net.tap(move |sent| {
            if append_in(sent.message).is_some_and(|append| !append.entries.is_empty()) {
                counted.fetch_add(1, Ordering::Relaxed);
            }
            Delivery::Normal
        });
        join_all((0..48).map(|client| async move {
            let (node, key) = (1 + client % 3, client.to_string());
            clock::sleep(Duration::from_millis(3 * node)).await;
            for _ in 0..30 {
                put(&nodes.node(node).kv(), bucket, &key, "value".into()).await;
                clock::sleep(Duration::from_micros(1_650)).await;
            }
        }))
        .await;
        // Thirty rounds of two groups with two followers take 120 appends, or twice that in turns.
        let appends = appends.load(Ordering::Relaxed);
        assert!(appends < 180, "{appends}");
    });
}

#[test]
fn values_that_may_move_to_drives_keep_their_own_entries() {
    run(2, async {
        let nodes = Nodes::start(
            2,
            3,
            |disk| disk.plant_dir("/mnt/d1").unwrap(),
            |options| with_drives(options, 1),
        )
        .await;
        Poller::within_secs(20)
            .until("the drives are registered", || {
                nodes.node(1).router.drives.exist()
            })
            .await;
        let bucket = lead_all(&nodes).await;
        clock::sleep(Duration::from_secs(3)).await;
        // Opens the sessions.
        write(&nodes, &bucket, 16, 1, 10).await;
        assert_eq!(write(&nodes, &bucket, 16, 2, 1_025).await, 32);
        let value = get(&nodes.node(3).kv(), &bucket, "15").await;
        assert_eq!(value, Bytes::from(vec![17; 1_025]));
    });
}

#[test]
fn values_of_a_few_kib_share_entries_without_drives() {
    run(4, async {
        let (nodes, bucket) = start(4).await;
        let entries = write(&nodes, &bucket, 16, 4, 4_096).await;
        assert!((32..48).contains(&entries), "{entries}");
        for client in 0..16 {
            let value = get(&nodes.node(3).kv(), &bucket, &client.to_string()).await;
            assert!(value == vec![client + 4; 4_096]);
        }
    });
}

#[test]
fn follower_serves_a_read_without_a_message_that_carries_the_commit_index() {
    run(3, async {
        let (nodes, bucket) = start(3).await;
        write(&nodes, &bucket, 1, 1, 1).await;
        clock::sleep(Duration::from_millis(100)).await;
        nodes.net.tap(|sent| match append_in(sent.message) {
            Some(append) if append.entries.is_empty() => Delivery::Held,
            _ => Delivery::Normal,
        });
        put(&nodes.node(1).kv(), &bucket, "0", "new".into()).await;
        let (second, third, began) = (nodes.node(2).kv(), nodes.node(3).kv(), clock::now());
        let values = join(get(&second, &bucket, "0"), get(&third, &bucket, "0")).await;
        assert_eq!(values, ("new".into(), "new".into()));
        assert!(began.elapsed() < Duration::from_millis(50));
    });
}

#[test]
fn frames_without_other_replicas_share_fsyncs_and_are_durable_before_the_claim() {
    run(5, async {
        let large_segments =
            |options: &mut crate::NodeOptions| options.limits.segment_bytes = Some(16 << 20);
        let nodes = Nodes::start(5, 1, |_| {}, large_segments).await;
        let (kv, disk) = (nodes.node(1).kv(), &nodes.disks[0]);
        let bucket = make_bucket(&kv, "b").await;
        let before = disk.op_count();
        super::single_node::stage(&kv, &bucket, &"key".into(), vec![7; 4 << 20].into()).await;
        let mut operations = disk.history();
        operations.retain(|op| op.number >= before && op.path.ends_with("blob-0000000001.seg"));
        let fsyncs = operations
            .iter()
            .filter(|op| op.kind == OpKind::Sync)
            .count();
        assert!((1..=2).contains(&fsyncs), "{fsyncs} for 128 frames");
        assert_eq!(operations.last().unwrap().kind, OpKind::Sync);
    });
}
