//! Small ranges of large objects: when frames get block checksums, and ranges from other replicas.
#![allow(clippy::unwrap_used)]

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use minikv_base::env::clock;
use minikv_base::types::{Bucket, KvError, VersionSelector};
use minikv_proto::peer::message::Content;
use minikv_proto::peer::{self, peer_request, reply};
use minikv_sim::{Delivery, OpKind, SimDisk, run};
use prost::Message;

use super::cluster::Nodes;
use super::simulated;
use super::single_node::{make_bucket, put};
use crate::{ClusterVersion, Node, NodeOptions};

const FRAME: usize = 128 << 10;
const WANTED: Range<usize> = FRAME + 20_000..FRAME + 21_000;

/// No line occurs twice.
fn content() -> Bytes {
    let lines = (0..2 * FRAME / 8).map(|line| format!("{line:07}\n"));
    lines.collect::<String>().into()
}

async fn read(node: &Node, bucket: &Bucket, key: &str, range: Range<usize>) -> Result<(), KvError> {
    let kv = node.kv();
    let version = kv.head(bucket, key.as_bytes(), &VersionSelector::Current);
    let version = version.await?.unwrap();
    let pieces = kv.content(&version, range.start as u64..range.end as u64);
    let pieces: Vec<Bytes> = pieces.try_collect().await?;
    assert!(pieces.concat() == content()[range], "wrong bytes");
    Ok(())
}

async fn reads_whole_frame(disk: &SimDisk, node: &Node, bucket: &Bucket, key: &str) -> bool {
    disk.count_reads(true);
    let before = disk.op_count();
    read(node, bucket, key, WANTED).await.unwrap();
    let mut ops = disk.history().into_iter();
    ops.any(|op| op.number >= before && op.kind == OpKind::Read && op.len >= FRAME as u64)
}

/// Flips a bit in the first wanted line.
fn damage(disk: &SimDisk) {
    let line = content().slice(WANTED.start..WANTED.start + 8);
    let mut flips = 0;
    for (path, _) in disk.files() {
        let bytes = disk.contents(&path).unwrap();
        if let Some(at) = bytes.windows(8).position(|found| *found == line) {
            disk.flip_bit(&path, at as u64, 0).unwrap();
            flips += 1;
        }
    }
    assert_eq!(flips, 1);
}

async fn start(disk: &SimDisk, newest_version: ClusterVersion) -> Arc<Node> {
    let mut options = NodeOptions {
        newest_version,
        ..simulated::options()
    };
    options.limits.chunk_bytes = FRAME as u32;
    Node::start(disk.env(), options).await.unwrap()
}

#[test]
fn frames_get_block_checksums_once_the_version_is_raised() {
    run(1, async {
        let disk = simulated::disk(1);
        let node = start(&disk, ClusterVersion::OLDEST).await;
        let bucket = make_bucket(&node.kv(), "files").await;
        node.shutdown(Duration::from_secs(5)).await;

        let node = start(&disk, ClusterVersion::NEWEST).await;
        put(&node.kv(), &bucket, "before", content()).await;
        node.upgrade_cluster().await.unwrap();
        put(&node.kv(), &bucket, "after", content()).await;
        node.shutdown(Duration::from_secs(5)).await;

        let node = start(&disk, ClusterVersion::NEWEST).await;
        put(&node.kv(), &bucket, "restarted", content()).await;
        for (key, is_whole) in [("before", true), ("after", false), ("restarted", false)] {
            let was_whole = reads_whole_frame(&disk, &node, &bucket, key).await;
            assert_eq!(was_whole, is_whole, "{key}");
        }
    });
}

#[test]
fn damaged_block_fails_only_the_ranges_that_need_it() {
    run(2, async {
        let disk = simulated::disk(2);
        let node = start(&disk, ClusterVersion::NEWEST).await;
        let bucket = make_bucket(&node.kv(), "files").await;
        put(&node.kv(), &bucket, "key", content()).await;
        damage(&disk);
        let failed = read(&node, &bucket, "key", WANTED).await;
        assert!(matches!(failed, Err(KvError::Damaged(_))), "{failed:?}");
        assert_ne!(node.kv().local_store().damage.lines(), [""; 0]);
        let beside = read(&node, &bucket, "key", FRAME - 100..FRAME + 100).await;
        assert!(beside.is_ok(), "{beside:?}");
    });
}

/// Three nodes at this version, with an object that is damaged on node 1.
async fn damaged_cluster(version: ClusterVersion) -> (Nodes, Bucket) {
    let change = |options: &mut NodeOptions| {
        options.limits.chunk_bytes = FRAME as u32;
        options.max_initial_version = Some(version);
    };
    let nodes = Nodes::start(3, 3, |_| {}, change).await;
    let bucket = make_bucket(&nodes.node(1).kv(), "files").await;
    put(&nodes.node(1).kv(), &bucket, "key", content()).await;
    clock::sleep(Duration::from_secs(2)).await;
    damage(&nodes.disks[0]);
    (nodes, bucket)
}

#[test]
fn replica_never_sends_a_damaged_block() {
    for second in [1, 2] {
        run(4, async {
            let (nodes, bucket) = damaged_cluster(ClusterVersion::NEWEST).await;
            damage(&nodes.disks[second]);
            read(nodes.node(1), &bucket, "key", WANTED).await.unwrap();
        });
    }
}

#[test]
fn range_of_a_frame_with_the_wrong_length_is_rejected() {
    run(5, async {
        let (nodes, bucket) = damaged_cluster(ClusterVersion::NEWEST).await;
        let kv = nodes.node(2).kv();
        let version = kv.head(&bucket, b"key", &VersionSelector::Current).await;
        let mut version = version.unwrap().unwrap();
        let minikv_base::types::content::Content::Chunks(chunks) = &mut version.content else {
            panic!("the object is not stored in chunks");
        };
        chunks.len -= 1;
        let pieces = kv.content(&version, WANTED.start as u64..WANTED.end as u64);
        let read = pieces.try_collect::<Vec<Bytes>>().await;
        assert!(matches!(read, Err(KvError::Damaged(_))), "it was served");
    });
}

/// Reads the damaged range. Returns the length of the shortest data that a peer sent.
async fn fetched_len(version: ClusterVersion, do_peers_know_ranges: bool) -> usize {
    let (nodes, bucket) = damaged_cluster(version).await;
    let shortest = Arc::new(AtomicUsize::new(usize::MAX));
    let (seen, net) = (shortest.clone(), nodes.net.clone());
    nodes.net.tap(move |sent| {
        let mut message = peer::Message::decode(sent.message.clone()).unwrap();
        match &mut message.content {
            Some(Content::Request(peer::PeerRequest {
                what: Some(peer_request::What::FetchFrame(fetch)),
                ..
            })) if !do_peers_know_ranges && fetch.len > 0 => {
                (fetch.offset, fetch.len) = (0, 0);
                net.deliver(sent.from, sent.to, message.encode_to_vec().into());
                return Delivery::Held;
            }
            Some(Content::Reply(peer::Reply {
                what:
                    Some(reply::What::Fetched(peer::Fetched {
                        bytes: Some(bytes), ..
                    })),
            })) => _ = seen.fetch_min(bytes.len(), Ordering::Relaxed),
            _ => {}
        }
        Delivery::Normal
    });
    read(nodes.node(1), &bucket, "key", WANTED).await.unwrap();
    shortest.load(Ordering::Relaxed)
}

#[test]
fn replica_sends_only_the_range_with_or_without_block_checksums() {
    for version in [ClusterVersion::OLDEST, ClusterVersion::NEWEST] {
        assert_eq!(run(3, fetched_len(version, true)), WANTED.len());
    }
}

/// Release 0.6 ignores the range in a request.
#[test]
fn whole_frame_from_an_older_replica_is_cut_to_the_range() {
    assert_eq!(run(3, fetched_len(ClusterVersion::OLDEST, false)), FRAME);
}
