//! Compaction on simulated nodes: what it reclaims, and what that costs.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::types::{Bucket, Conditions, KvError, NewContent, VersionSelector};
use minikv_cluster::kv::Kv;
use minikv_sim::{SimDisk, run};
use minikv_storage::log::Stream;

use super::Goal;
use crate::tests::cluster::Nodes;
use crate::tests::simulated;
use crate::tests::single_node::{get, make_bucket, new, put};
use crate::{Node, NodeOptions, Upkeep, UpkeepReport};

const SEGMENT: usize = 256 << 10;
const CAPACITY: u64 = 6 << 20;
const INLINE: usize = 16 << 10;
const CHUNKED: usize = 20 << 10;

fn configure(options: &mut NodeOptions) {
    options.limits.segment_bytes = Some(SEGMENT as u32);
    options.limits.inline_bytes = INLINE;
    options.limits.checkpoint_entries = 5000;
    options.limits.abandon_after = Duration::from_secs(600);
    options.limits.release_after = Duration::from_secs(900);
}

async fn start(disk: &SimDisk) -> Arc<Node> {
    let mut options = simulated::options();
    configure(&mut options);
    Node::start(disk.env(), options).await.unwrap()
}

fn body(number: usize, size: usize) -> Bytes {
    vec![number as u8; size].into()
}

async fn try_put(kv: &Kv, bucket: &Bucket, number: usize, size: usize) -> Result<(), KvError> {
    let (key, any) = (Bytes::from(number.to_string()), Conditions::default());
    let content = if size <= INLINE {
        NewContent::Inline(body(number, size))
    } else {
        let mut stage = kv.open_stage(bucket, key.clone(), None, &any).await?;
        stage.write(body(number, size)).await?;
        NewContent::Staged(stage.finish().await?)
    };
    let stored = kv.put(bucket, key, new(size, "etag"), content, any);
    stored.await.map(drop)
}

/// Writes objects from `next` on until the disk has stayed full for ten seconds. Returns the next number.
async fn fill(kv: &Kv, bucket: &Bucket, mut next: usize, size: usize) -> usize {
    let mut stored_at = clock::now();
    while stored_at.elapsed() < Duration::from_secs(10) {
        match try_put(kv, bucket, next, size).await {
            Ok(()) => (next, stored_at) = (next + 1, clock::now()),
            Err(KvError::NoRoom(_) | KvError::Unavailable(_)) => {
                clock::sleep(Duration::from_secs(1)).await;
            }
            Err(error) => panic!("{error}"),
        }
    }
    next
}

async fn delete_every(kv: &Kv, bucket: &Bucket, nth: usize, count: usize) -> usize {
    for number in (0..count).step_by(nth) {
        let (key, any) = (number.to_string().into(), Conditions::default());
        let deleted = kv.delete(bucket, key, VersionSelector::Current, any);
        deleted.await.unwrap();
    }
    count.div_ceil(nth)
}

async fn check_survivors(kv: &Kv, bucket: &Bucket, nth: usize, count: usize, size: usize) {
    for number in (0..count).filter(|number| number % nth != 0) {
        assert!(get(kv, bucket, &number.to_string()).await == body(number, size));
    }
}

async fn refills_after_deletes(node: &Node, nth: usize, size: usize) {
    let kv = node.kv();
    let bucket = make_bucket(&kv, "b").await;
    let count = fill(&kv, &bucket, 0, size).await;
    let deleted = delete_every(&kv, &bucket, nth, count).await;
    let again = fill(&kv, &bucket, count, size).await - count;
    assert!(
        2 * again >= deleted,
        "{deleted} of {count} objects of {size} bytes were deleted, and {again} fit"
    );
    // Garbage that was released during the last seconds of the fill may still be reclaimed.
    clock::sleep(Duration::from_secs(10)).await;
    let moved = node.metrics().compaction_moved;
    clock::sleep(Duration::from_secs(20)).await;
    assert_eq!(node.metrics().compaction_moved, moved, "moved for no gain");
    check_survivors(&kv, &bucket, nth, count, size).await;
}

#[test]
fn full_disk_accepts_objects_again_after_scattered_deletes() {
    for (nth, size) in [(7, CHUNKED), (50, CHUNKED), (7, INLINE)] {
        run(1, async move {
            let disk = simulated::disk(1);
            disk.set_capacity(CAPACITY);
            let node = start(&disk).await;
            refills_after_deletes(&node, nth, size).await;
        });
    }
}

/// Inline objects are stored in the Raft log, which replicas otherwise retain for each other.
#[test]
#[ignore = "slow"]
fn full_cluster_accepts_small_objects_again_after_scattered_deletes() {
    run(1, async {
        let nodes = Nodes::start(1, 3, |disk| disk.set_capacity(CAPACITY), configure).await;
        refills_after_deletes(nodes.node(1), 7, INLINE).await;
    });
}

/// Only the leader releases deleted objects, and its own disk has space.
#[test]
#[ignore = "slow"]
fn full_replica_does_not_wait_for_the_release_delay() {
    run(1, async {
        let is_first = std::cell::Cell::new(true);
        let all_but_one_small = |disk: &SimDisk| {
            if !is_first.replace(false) {
                disk.set_capacity(CAPACITY);
            }
        };
        let readers_report_often = |options: &mut NodeOptions| {
            configure(options);
            options.limits.abandon_after = Duration::from_secs(4);
        };
        let nodes = Nodes::start(1, 3, all_but_one_small, readers_report_often).await;
        refills_after_deletes(nodes.node(1), 2, 5 * CHUNKED).await;
    });
}

async fn compact(node: &Arc<Node>) -> UpkeepReport {
    node.begin_upkeep(Upkeep::Compact);
    loop {
        clock::sleep(Duration::from_millis(50)).await;
        let report = node.upkeep(Upkeep::Compact).unwrap();
        if !report.running {
            assert_eq!(report.error, None);
            return report;
        }
    }
}

#[test]
fn compact_reports_unreleased_bytes_and_reclaims_them_after_the_delay() {
    run(1, async {
        let disk = simulated::disk(1);
        let mut options = simulated::options();
        configure(&mut options);
        options.limits.release_after = Duration::from_secs(30);
        let node = Node::start(disk.env(), options).await.unwrap();
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        for number in 0..140 {
            try_put(&kv, &bucket, number, CHUNKED).await.unwrap();
        }
        let deleted = (delete_every(&kv, &bucket, 20, 140).await * CHUNKED) as u64;
        assert_eq!(compact(&node).await.unreleased_bytes, deleted);
        clock::sleep(Duration::from_secs(40)).await;
        assert_eq!(node.metrics().compaction_moved, 0, "the disk has space");
        let report = compact(&node).await;
        assert_eq!(report.unreleased_bytes, 0);
        assert!(report.freed_bytes >= deleted, "{report:?}");
        assert_eq!(compact(&node).await.freed_bytes, 0);
        check_survivors(&kv, &bucket, 20, 140, CHUNKED).await;
    });
}

/// A node with 20 sealed blob segments, in which every second object is garbage. Nothing compacts it.
async fn half_garbage(disk: &SimDisk) -> (Arc<Node>, Bucket) {
    let mut options = simulated::options();
    configure(&mut options);
    options.limits.release_after = Duration::ZERO;
    options.limits.compact_every = Duration::from_secs(3600);
    let node = Node::start(disk.env(), options).await.unwrap();
    let kv = node.kv();
    let bucket = make_bucket(&kv, "b").await;
    for number in 0..165 {
        put(&kv, &bucket, &number.to_string(), body(number, 30 << 10)).await;
    }
    delete_every(&kv, &bucket, 2, 165).await;
    clock::sleep(Duration::from_secs(5)).await;
    (node, bucket)
}

#[test]
fn victims_share_one_checkpoint_of_the_location_index() {
    run(1, async {
        let (node, bucket) = half_garbage(&simulated::disk(1)).await;
        node.checkpoint_now().await.unwrap();
        let generation = || node.store.locations.store().set().manifest().generation;
        let (before, segments) = (generation(), node.log.segments().len());
        node.compact_on_request(Goal::Everything).await.unwrap();
        assert!(node.log.segments().len() <= segments - 9);
        // A merge may add one.
        assert!(generation() - before <= 3, "{}", generation() - before);
        check_survivors(&node.kv(), &bucket, 2, 165, 30 << 10).await;
    });
}

/// Otherwise compaction would scan the whole location index for each victim.
#[test]
fn batch_tables_name_every_live_item() {
    run(1, async {
        let (node, bucket) = half_garbage(&simulated::disk(1)).await;
        for number in 200..240 {
            try_put(&node.kv(), &bucket, number, INLINE).await.unwrap();
        }
        let check = || {
            for (stream, number, _) in node.store.locations.segments() {
                let listed = node.log.contents_blocking(stream, number);
                let live = node.store.locations.items_in(&[(stream, number)]).unwrap();
                for (item, location) in live.into_values().flatten() {
                    assert!(listed.contains(&(item, location.position)), "{item}");
                }
            }
        };
        check();
        node.compact_on_request(Goal::Everything).await.unwrap();
        check();
    });
}

#[test]
fn segment_with_a_damaged_batch_header_is_still_compacted() {
    run(1, async {
        let disk = simulated::disk(1);
        let (node, bucket) = half_garbage(&disk).await;
        let path = "/data/log/blob-0000000002.seg";
        disk.flip_bit(path, 4096 + 20, 1).unwrap();
        assert_eq!(node.log.contents_blocking(Stream::Blob, 2), []);
        node.compact_on_request(Goal::Everything).await.unwrap();
        assert!(disk.contents(path).is_err(), "it was not deleted");
        check_survivors(&node.kv(), &bucket, 2, 165, 30 << 10).await;
    });
}
