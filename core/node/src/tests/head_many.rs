//! Lookups of many keys in simulated clusters.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::types::{KvError, NewContent, VersionSelector};
use minikv_cluster::kv::{TransactChange, TransactWrite};
use minikv_sim::run;

use super::cluster::Nodes;
use super::single_node::{make_bucket, new, put};

#[test]
#[ignore = "slow"]
fn many_keys_are_found_on_every_node_in_the_time_of_a_few_lookups() {
    run(1, async {
        let nodes = Nodes::five_with_three_replicas(1, |_| {}).await;
        let writer = nodes.node(1).kv();
        let buckets = [
            make_bucket(&writer, "a").await,
            make_bucket(&writer, "b").await,
        ];
        // Each key occurs twice, in each of the buckets.
        let keys = (0..200).map(|at| (&buckets[at % 2], Bytes::from((at % 100 / 2).to_string())));
        let keys: Vec<_> = keys.collect();
        for node in 1..=5 {
            for key in 0..30 {
                let value = Bytes::from(vec![0; key + node as usize]);
                put(&writer, &buckets[key % 2], &key.to_string(), value).await;
            }
            let (kv, began) = (nodes.node(node).kv(), clock::now());
            let found = kv.head_many(&keys).await;
            let together = began.elapsed();
            assert_eq!(found.iter().flatten().flatten().count(), 60);
            for ((bucket, key), found) in keys.iter().zip(found) {
                let alone = kv.head(bucket, key, &VersionSelector::Current).await;
                assert_eq!(found.unwrap(), alone.unwrap());
            }
            assert!(together * 20 < began.elapsed(), "{together:?}");
        }
    });
}

#[test]
fn isolated_leader_reports_an_error_for_each_key() {
    run(2, async {
        let nodes = Nodes::start(2, 3, |_| {}, |_| {}).await;
        let kv = nodes.node(1).kv();
        let bucket = make_bucket(&kv, "b").await;
        for group in nodes.node(1).router.groups.all() {
            nodes.lead(group.id, 1).await;
        }
        for other in [2, 3] {
            nodes.net.cut(1, other);
            nodes.net.cut(other, 1);
        }
        let keys: Vec<_> = (0..20)
            .map(|key| (&bucket, key.to_string().into()))
            .collect();
        let found = kv.head_many(&keys).await;
        assert_eq!(found.len(), keys.len());
        for found in found {
            assert!(matches!(found, Err(KvError::Unavailable(_))), "{found:?}");
        }
    });
}

/// A transaction is acknowledged before its groups have applied it.
#[test]
fn acknowledged_transaction_is_visible_in_all_its_keys() {
    run(3, async {
        let nodes = Nodes::start(3, 3, |_| {}, |_| {}).await;
        let kv = nodes.node(1).kv();
        let bucket = make_bucket(&kv, "b").await;
        let keys: Vec<_> = (0..10)
            .map(|key| (&bucket, Bytes::from(key.to_string())))
            .collect();
        for len in 1..=6 {
            let writes = keys.iter().map(|(_, key)| TransactWrite {
                bucket: bucket.clone(),
                key: key.clone(),
                change: TransactChange::Put(
                    new(len, "etag"),
                    NewContent::Inline(vec![0; len].into()),
                ),
            });
            kv.transact(Vec::new(), writes.collect()).await.unwrap();
            for found in nodes.node(1 + len as u64 % 3).kv().head_many(&keys).await {
                assert_eq!(found.unwrap().unwrap().new.size, len as u64);
            }
        }
    });
}
