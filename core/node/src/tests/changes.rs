//! Watching a node for changes, across a crash.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::{clock, task};
use minikv_base::types::{Bucket, ChangeFilter, ChangesError, ChangesPage, FeedToken};
use minikv_cluster::kv::Kv;
use minikv_sim::{Scope, SimDisk, run};

use super::simulated::{disk, options};
use super::single_node::{make_bucket, put};
use crate::Node;

async fn start(disk: &SimDisk) -> Arc<Node> {
    Node::start(disk.env(), options()).await.unwrap()
}

async fn page(kv: &Kv, after: &FeedToken) -> ChangesPage {
    let filter = ChangeFilter::default();
    kv.changes(after, &filter, 1000).await.unwrap()
}

fn write_later(kv: &Kv, bucket: &Bucket, delay: Duration) {
    let (kv, bucket) = (kv.clone(), bucket.clone());
    task::spawn(async move {
        clock::sleep(delay).await;
        put(&kv, &bucket, "late", Bytes::from_static(b"x")).await;
    });
}

/// A watcher is woken by the write, not by a timer.
#[test]
fn watcher_is_notified_of_a_write_immediately() {
    run(1, async {
        let node = start(&disk(1)).await;
        let (kv, bucket) = (node.kv(), make_bucket(&node.kv(), "b").await);
        let token = kv.feed_now().await.unwrap();
        assert_eq!(kv.feed_now().await.unwrap(), token);
        let mut changed = kv.changed();
        while page(&kv, &token).await.changes.is_empty() {
            // The first call returns immediately, because nothing has been observed yet.
            let waits = clock::timeout(Duration::from_secs(1), changed.wait()).await;
            if waits.is_err() {
                write_later(&kv, &bucket, Duration::from_millis(500));
                let began = clock::now();
                changed.wait().await;
                let waited = began.elapsed();
                assert!(waited >= Duration::from_millis(500), "{waited:?}");
                assert!(waited < Duration::from_millis(530), "{waited:?}");
            }
        }
        let found = page(&kv, &token).await;
        assert_eq!((found.changes.len(), found.more), (1, false));
        assert_eq!(found.changes[0].key, "late");
        assert!(page(&kv, &found.next).await.changes.is_empty());
    });
}

/// A token stays valid after the node restarts.
#[test]
fn feed_token_survives_a_crash() {
    run(2, async {
        let mut disk = disk(2);
        let mut token = None;
        for life in 0..4 {
            let scope = Scope::new(format!("life {life}"));
            let after = token.clone();
            let lived = scope.enter({
                let disk = disk.clone();
                async move {
                    let node = start(&disk).await;
                    let kv = node.kv();
                    let bucket = match kv.bucket("b").await.unwrap() {
                        Some(bucket) => bucket,
                        None => make_bucket(&kv, "b").await,
                    };
                    let after = match after {
                        Some(after) => after,
                        None => kv.feed_now().await.unwrap(),
                    };
                    let found = page(&kv, &after).await;
                    assert_eq!(found.changes.len(), if life == 0 { 0 } else { 30 });
                    for number in 0..30 {
                        let key = format!("k{number}");
                        put(&kv, &bucket, &key, Bytes::from_static(b"x")).await;
                    }
                    found.next
                }
            });
            token = Some(lived.await.unwrap());
            scope.kill();
            disk = disk.after_kill();
        }
    });
}

#[test]
fn feed_token_from_another_store_is_too_old() {
    run(3, async {
        let busy = start(&disk(3)).await;
        let kv = busy.kv();
        let bucket = make_bucket(&kv, "b").await;
        kv.feed_now().await.unwrap();
        for number in 0..40 {
            put(
                &kv,
                &bucket,
                &format!("k{number}"),
                Bytes::from_static(b"x"),
            )
            .await;
        }
        let token = kv.feed_now().await.unwrap();
        let other = start(&disk(4)).await;
        other.kv().feed_now().await.unwrap();
        let (kv, filter) = (other.kv(), ChangeFilter::default());
        let read = kv.changes(&token, &filter, 10).await;
        assert!(matches!(read, Err(ChangesError::TooOld)));
    });
}
