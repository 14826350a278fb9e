//! Listings on nodes with and without a replica, and across the upgrade that adds the key index.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::types::{Bucket, ListRequest, NewVersion};
use minikv_cluster::kv::{Kv, SmallPut};
use minikv_sim::run;
use minikv_state::key_index;

use super::cluster::Nodes;
use super::simulated;
use super::single_node::{make_bucket, new, put};
use crate::{ClusterVersion, Node};

/// Writes `count` keys to 50 folders.
async fn fill(kv: &Kv, bucket: &Bucket, count: usize, meta_len: usize) {
    let puts = (0..count).map(|number| SmallPut {
        key: format!("{}/{number}", number % 50).into(),
        new: NewVersion {
            meta: vec![b'm'; meta_len].into(),
            ..new(1, "etag")
        },
        value: Bytes::from_static(b"x"),
    });
    for puts in puts.collect::<Vec<_>>().chunks(100) {
        let results = kv.put_small(bucket, puts).await;
        assert!(results.iter().all(|result| matches!(result, Some(Ok(_)))));
    }
}

async fn count(kv: &Kv, bucket: &Bucket, delimiter: &'static str) -> (usize, bool) {
    let request = ListRequest {
        delimiter: delimiter.into(),
        max: 1000,
        ..ListRequest::default()
    };
    let page = kv.list(bucket, request).await.unwrap();
    (page.items.len(), page.truncated)
}

#[test]
fn large_metadata_shortens_pages_without_losing_keys() {
    run(3, async {
        let nodes = Nodes::five_with_three_replicas(2, |_| {}).await;
        let kv = nodes.node(1).kv();
        let bucket = make_bucket(&kv, "b").await;
        for number in 0..150 {
            let new = NewVersion {
                meta: vec![b'm'; 16_000].into(),
                ..new(1, "etag")
            };
            let (key, value) = (format!("{number:03}").into(), Bytes::from_static(b"x"));
            let results = kv.put_small(&bucket, &[SmallPut { key, new, value }]).await;
            assert!(matches!(results[..], [Some(Ok(_))]));
        }
        for versions in [false, true] {
            let mut request = ListRequest {
                max: 1000,
                versions,
                ..ListRequest::default()
            };
            let first = kv.list_bounded(&bucket, request.clone()).await.unwrap();
            request.after = first.resume.unwrap().after;
            let second = kv.list_bounded(&bucket, request).await.unwrap();
            assert_eq!(
                (first.items.len(), second.items.len(), second.truncated),
                (132, 18, false)
            );
        }
    });
}

fn has_index(node: &Node) -> bool {
    let mut groups = node.router.groups.data();
    groups.all(|group| key_index::is_complete(&*group.replica.view()).unwrap())
}

#[test]
fn existing_store_builds_its_index_while_it_takes_writes() {
    run(1, async {
        let (disk, mut options) = (simulated::disk(1), simulated::options());
        options.newest_version = ClusterVersion(14);
        let node = Node::start(disk.env(), options).await.unwrap();
        let bucket = make_bucket(&node.kv(), "b").await;
        fill(&node.kv(), &bucket, 2_500, 0).await;
        node.shutdown(Duration::from_secs(5)).await;
        drop(node);

        let node = Node::start(disk.env(), simulated::options()).await.unwrap();
        assert!(!has_index(&node));
        let mut folders = 50;
        while !has_index(&node) {
            put(&node.kv(), &bucket, &format!("{folders}/new"), "x".into()).await;
            folders += 1;
            assert!(folders < 300, "the index is not built");
            clock::sleep(Duration::from_millis(40)).await;
        }
        assert_eq!(count(&node.kv(), &bucket, "/").await, (folders, false));
    });
}

/// The metadata makes a group's page exceed one message.
#[test]
#[ignore = "slow"]
fn every_node_lists_full_pages() {
    run(2, async {
        let nodes = Nodes::five_with_three_replicas(2, |_| {}).await;
        let bucket = make_bucket(&nodes.node(1).kv(), "b").await;
        fill(&nodes.node(1).kv(), &bucket, 1_001, 1_000).await;
        for node in 1..=5 {
            let kv = nodes.node(node).kv();
            assert_eq!(count(&kv, &bucket, "").await, (1_000, true));
            assert_eq!(count(&kv, &bucket, "/").await, (50, false));
        }
    });
}
