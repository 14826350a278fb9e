//! The directory's indexes follow its rows, and spare readers the rest of a table.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::{clock, random};
use minikv_base::ids::{GroupId, TenantId};
use minikv_cluster::kv::{
    AccountId, BucketSelection, DirectoryIndex, IdentityChange, IdentityView, IndexTerm, Kv,
    KvError,
};
use minikv_sim::run;

use super::cluster::Nodes;
use super::single_node::make_bucket;

/// An empty row is unreadable.
const BY_VALUE: DirectoryIndex = DirectoryIndex::Identities(b'k', |_, row| {
    Some(vec![IndexTerm::new("value", [*row.first()?])])
});
const BY_NAME: DirectoryIndex =
    DirectoryIndex::Buckets(9, |bucket| vec![IndexTerm::new("name", &bucket.name)]);

async fn set(kv: &Kv, key: u8, value: Option<Vec<u8>>) {
    let plan = |_: &IdentityView<'_>| {
        let key = Bytes::from(vec![b'k', key]);
        let change = match value.clone() {
            Some(value) => IdentityChange::Put(key, value.into()),
            None => IdentityChange::Delete(key),
        };
        Ok(Ok::<_, KvError>((change, ())))
    };
    kv.change_identity(plan).await.unwrap();
}

async fn keys_with(kv: &Kv, value: u8) -> Vec<u8> {
    let terms = [IndexTerm::new("value", [value])];
    let found = kv
        .identities(|view| view.candidates(BY_VALUE, b"k", &terms))
        .await;
    found.unwrap().iter().map(|(key, _)| key[0]).collect()
}

async fn buckets_named(kv: &Kv, name: &str) -> Vec<String> {
    let found = kv
        .bucket_candidates(BY_NAME, IndexTerm::new("name", name))
        .await;
    // Lets a build finish.
    clock::sleep(Duration::from_secs(1)).await;
    found
        .unwrap()
        .into_iter()
        .map(|bucket| bucket.name)
        .collect()
}

#[test]
fn index_follows_every_change_until_a_row_is_unreadable() {
    run(1, async {
        let nodes = Nodes::start(1, 1, |_| {}, |_| {}).await;
        let (kv, mut model) = (nodes.node(1).kv(), BTreeMap::from([(0, 1)]));
        kv.define_index(BY_VALUE);
        set(&kv, 0, Some(vec![1])).await;
        assert_eq!(keys_with(&kv, 1).await, [0]);
        for _ in 0..100 {
            // The value 0 stands for no row.
            let (key, value) = (random::below(10) as u8, random::below(3) as u8);
            set(&kv, key, (value > 0).then(|| vec![value])).await;
            model.insert(key, value);
            let expected: Vec<u8> = model
                .keys()
                .copied()
                .filter(|key| model[key] == 1)
                .collect();
            assert_eq!(keys_with(&kv, 1).await, expected);
        }
        set(&kv, 99, Some(Vec::new())).await;
        assert!(keys_with(&kv, 1).await.contains(&99));
    });
}

#[test]
fn listing_and_quota_read_no_unrelated_buckets() {
    run(2, async {
        let nodes = Nodes::start(2, 1, |_| {}, |_| {}).await;
        let (node, kv) = (nodes.node(1), nodes.node(1).kv());
        let other = kv.ensure_tenant("other").await.unwrap();
        assert!(kv.buckets(other).await.unwrap().is_empty());
        for number in 0..60 {
            make_bucket(&kv, &format!("b{number:02}")).await;
        }
        let rows_read = || -> u64 {
            node.router
                .groups
                .all()
                .map(|group| group.replica.rows_read.load(Ordering::Relaxed))
                .sum()
        };
        clock::sleep(Duration::from_millis(500)).await;
        let before = rows_read();
        assert!(kv.buckets(other).await.unwrap().is_empty());
        let selection = BucketSelection {
            prefix: "b3",
            after: "b37",
            max: 5,
            ..BucketSelection::ALL
        };
        let page = kv.select_buckets(TenantId(1), selection).await.unwrap();
        assert!(page.iter().map(|bucket| &bucket.name).eq(["b38", "b39"]));
        kv.quotas(&[AccountId::Bucket(page[0].id)]).await.unwrap();
        assert!(rows_read() - before < 30, "{}", rows_read() - before);
    });
}

#[test]
fn node_without_a_replica_uses_the_index_of_another_if_it_has_one() {
    run(3, async {
        let nodes = Nodes::five_with_three_replicas(3, |_| {}).await;
        let all = [1, 2, 3, 4, 5].map(|node| nodes.node(node).kv());
        make_bucket(&all[0], "a").await;
        make_bucket(&all[0], "b").await;
        // As with nodes of an earlier version.
        for kv in &all {
            assert_eq!(buckets_named(kv, "b").await, ["a", "b"]);
        }
        for kv in &all {
            kv.define_index(BY_NAME);
            buckets_named(kv, "b").await;
        }
        for kv in &all {
            assert_eq!(buckets_named(kv, "b").await, ["b"]);
        }
    });
}

#[test]
fn index_has_the_rows_of_an_installed_snapshot() {
    run(4, async {
        let nodes = Nodes::start(4, 3, |_| {}, |options| options.limits.keep_log_bytes = 1).await;
        nodes.lead(GroupId::DIRECTORY, 1).await;
        let (kv, behind) = (nodes.node(1).kv(), nodes.node(3).kv());
        behind.define_index(BY_NAME);
        assert!(buckets_named(&behind, "b0").await.is_empty());
        for other in [1, 2] {
            nodes.net.cut(3, other);
            nodes.net.cut(other, 3);
        }
        for number in 0..5 {
            clock::sleep(Duration::from_secs(10)).await;
            make_bucket(&kv, &format!("b{number}")).await;
            for node in [1, 2] {
                nodes.node(node).checkpoint_now().await.unwrap();
            }
        }
        nodes.net.clear_cuts();
        clock::sleep(Duration::from_secs(30)).await;
        let directory = nodes.node(3).router.groups.get(GroupId::DIRECTORY).unwrap();
        assert!(directory.replica.installs() > 0);
        assert_eq!(buckets_named(&behind, "b0").await.len(), 5);
        assert_eq!(buckets_named(&behind, "b0").await, ["b0"]);
    });
}
