//! Independent writes that share log entries.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use bytes::Bytes;
use futures::future::join_all;
use minikv_base::types::{
    AccountId, Bucket, Conditions, KvError, Limit, NewContent, Refusal, VersionSelector, Written,
};
use minikv_cluster::kv::{Kv, WriteBatch};
use minikv_sim::run;

use super::cluster::Nodes;
use super::simulated;
use super::single_node::{get, keys, make_bucket, new};
use crate::Node;

/// Some values are empty, and some are too large to share an entry.
fn value(key: usize) -> Bytes {
    vec![key as u8; if key % 100 == 1 { 2_000 } else { key % 50 }].into()
}

async fn put_all(kv: &Kv, bucket: &Bucket, count: usize) -> Vec<Result<Written, KvError>> {
    let batch = WriteBatch::default();
    let puts = (0..count).map(|key| {
        let (new, content) = (
            new(value(key).len(), "etag"),
            NewContent::Inline(value(key)),
        );
        batch.put(
            kv,
            bucket,
            key.to_string().into(),
            new,
            content,
            Conditions::default(),
        )
    });
    futures::StreamExt::collect(puts.collect::<futures::stream::FuturesOrdered<_>>()).await
}

fn entries(nodes: &Nodes) -> u64 {
    let leaders = (1..=5).flat_map(|node| nodes.node(node).replicas());
    leaders
        .filter(|replica| replica.leads)
        .map(|replica| replica.applied)
        .sum()
}

#[test]
#[ignore = "slow"]
fn batch_takes_few_entries_and_each_value_outlives_the_others() {
    run(1, async {
        let nodes = Nodes::five_with_three_replicas(1, |_| {}).await;
        let kv = nodes.node(5).kv();
        let bucket = make_bucket(&kv, "b").await;
        let before = entries(&nodes);
        assert!(put_all(&kv, &bucket, 300).await.iter().all(Result::is_ok));
        let batch = WriteBatch::default();
        let deletes = (0..300)
            .filter(|key| key % 7 != 0)
            .map(|key| batch.delete(&kv, &bucket, key.to_string().into(), Conditions::default()));
        assert!(
            join_all(deletes)
                .await
                .into_iter()
                .all(|marker| marker.unwrap().is_none())
        );
        assert!(
            entries(&nodes) - before < 30,
            "{}",
            entries(&nodes) - before
        );

        assert_eq!(keys(&kv, &bucket).await.len(), 43);
        for node in 1..=5 {
            nodes.node(node).compact_now().await.unwrap();
            for key in (0..300).step_by(7) {
                assert_eq!(
                    get(&nodes.node(node).kv(), &bucket, &key.to_string()).await,
                    value(key)
                );
            }
        }
    });
}

#[test]
fn quota_rejects_only_the_writes_that_exceed_it() {
    run(2, async {
        let nodes = Nodes::start(2, 1, |_| {}, |_| {}).await;
        let kv = nodes.node(1).kv();
        let bucket = make_bucket(&kv, "b").await;
        kv.set_limit(
            AccountId::Bucket(bucket.id),
            Limit {
                objects: Some(12),
                ..Limit::NONE
            },
        )
        .await
        .unwrap();
        let bucket = kv.bucket("b").await.unwrap().unwrap();
        let results = put_all(&kv, &bucket, 20).await;
        let rejected = results
            .iter()
            .filter(|result| matches!(result, Err(KvError::Refused(Refusal::QuotaExceeded))));
        assert_eq!(
            (keys(&kv, &bucket).await.len(), rejected.count()),
            (12, 8),
            "{results:?}"
        );
    });
}

#[test]
fn corrupt_value_in_a_shared_entry_is_never_returned() {
    run(3, async {
        let disk = simulated::disk(3);
        let node = Node::start(disk.env(), simulated::options()).await.unwrap();
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        assert!(put_all(&kv, &bucket, 50).await.iter().all(Result::is_ok));
        let corrupt = value(40);
        for (path, _) in disk.files() {
            let bytes = disk.contents(&path).unwrap();
            if let Some(at) = bytes
                .windows(corrupt.len())
                .position(|window| window == corrupt)
            {
                disk.flip_bit(&path, at as u64 + 5, 0).unwrap();
            }
        }
        let version = kv.head(&bucket, b"40", &VersionSelector::Current).await;
        let read = kv.inline_content(&version.unwrap().unwrap()).await;
        assert!(matches!(read, Err(KvError::Damaged(_))), "{read:?}");
        for key in 41..50 {
            assert_eq!(get(&kv, &bucket, &key.to_string()).await, value(key));
        }
    });
}

#[test]
fn concurrent_puts_share_entries_and_keep_their_own_results() {
    run(4, async {
        let nodes = Nodes::start(4, 3, |_| {}, |_| {}).await;
        let kv = nodes.node(1).kv();
        let bucket = make_bucket(&kv, "b").await;
        let put = |key: usize| {
            let (new, content) = (
                new(value(key).len(), "etag"),
                NewContent::Inline(value(key)),
            );
            kv.put(
                &bucket,
                (key % 90).to_string().into(),
                new,
                content,
                Conditions::default(),
            )
        };
        let applied = || -> u64 { nodes.node(1).replicas().iter().map(|one| one.applied).sum() };
        let before = applied();
        // The first put of each group is canceled, and ten keys are written twice.
        let mut canceled = join_all((200..220).map(put));
        assert!(futures::poll!(&mut canceled).is_pending());
        let mut puts = join_all((0..100).map(put));
        assert!(futures::poll!(&mut puts).is_pending());
        drop(canceled);
        let written: Vec<_> = puts.await.into_iter().map(Result::unwrap).collect();
        assert!(applied() - before < 25, "{}", applied() - before);
        for key in (0..20).chain(40..90) {
            let writers = (key..100).step_by(90);
            let last = writers.max_by_key(|at| written[*at].revision().0).unwrap();
            assert_eq!(get(&kv, &bucket, &key.to_string()).await, value(last));
        }
    });
}
