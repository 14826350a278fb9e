//! The confirmation of reads and of cached buckets.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use futures::future::join3;
use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_base::types::{Conditions, ListRequest, UploadsRequest, VersionSelector};
use minikv_proto::peer::read_at::Outcome;
use minikv_sim::{NetworkConditions, run};

use super::cluster::Nodes;
use super::single_node::{make_bucket, put};

/// A round for a peer ends at its first failure. A local read has its own deadline.
#[test]
fn read_is_retried_when_the_round_that_it_joined_fails() {
    run(1, async {
        let nodes = Nodes::start(1, 3, |_| {}, |_| {}).await;
        nodes.lead(GroupId(1), 1).await;
        let follower = nodes.node(2).router.groups.get(GroupId(1)).unwrap();
        // The first request runs a round, the second opens the next one, and the read joins that.
        let for_peer = || follower.read_index_for_peer();
        let (raft, peers) = (follower.raft().unwrap(), follower.peers.clone().unwrap());
        let read =
            follower.index_of_next_round(&raft, &peers, clock::now() + Duration::from_secs(5));
        let (_, second, read) = join3(for_peer(), for_peer(), read).await;
        assert!(matches!(second.outcome, Some(Outcome::Refused(_))));
        read.unwrap();
    });
}

/// The nodes without a member respond at once, and so respond last.
#[test]
#[ignore = "slow"]
fn failed_remote_read_reports_the_error_of_a_member() {
    run(1, async {
        let nodes = Nodes::five_with_three_replicas(1, |_| {}).await;
        let id = GroupId(1);
        let group = |node| nodes.node(node).router.groups.get(id).unwrap();
        let (others, members): (Vec<u64>, Vec<u64>) =
            (1..=5).partition(|node| group(*node).is_remote());
        for member in &members {
            nodes.net.cut(others[0], *member);
        }
        let remote = group(others[0]);
        let read = remote.query(|view| view.get(b"key")).await;
        let error = read.unwrap_err().to_string();
        let names = |node: &u64| error.contains(&format!("node {node} cannot be reached"));
        assert!(members.iter().any(names), "{error}");
    });
}

#[test]
fn bucket_and_key_are_confirmed_in_one_round_trip_on_every_replica() {
    run(2, async {
        let nodes = Nodes::start(2, 3, |_| {}, |_| {}).await;
        let bucket = make_bucket(&nodes.node(1).kv(), "b").await;
        put(&nodes.node(1).kv(), &bucket, "key", "value".into()).await;
        let one_way = Duration::from_millis(20);
        nodes.net.set_conditions(NetworkConditions {
            delay: (one_way, one_way),
            ..NetworkConditions::default()
        });
        for node in 1..=3 {
            clock::sleep(Duration::from_secs(1)).await;
            let (kv, began) = (nodes.node(node).kv(), clock::now());
            let (found, version) = futures::join!(
                kv.bucket("b"),
                kv.head(&bucket, b"key", &VersionSelector::Current)
            );
            assert!(found.unwrap().is_some() && version.unwrap().is_some());
            assert!(
                began.elapsed() < 3 * one_way,
                "node {node}: {:?}",
                began.elapsed()
            );
        }
    });
}

#[test]
fn listing_reads_all_groups_in_one_round_trip() {
    run(5, async {
        let nodes = Nodes::start(5, 3, |_| {}, |_| {}).await;
        let kv = nodes.node(2).kv();
        let bucket = make_bucket(&kv, "b").await;
        put(&kv, &bucket, "key", "value".into()).await;
        let one_way = Duration::from_millis(20);
        nodes.net.set_conditions(NetworkConditions {
            delay: (one_way, one_way),
            ..NetworkConditions::default()
        });
        clock::sleep(Duration::from_secs(1)).await;
        let began = clock::now();
        let (objects, uploads) = futures::join!(
            kv.list(&bucket, ListRequest::default()),
            kv.uploads(&bucket, UploadsRequest::default())
        );
        assert_eq!(
            (objects.unwrap().items.len(), uploads.unwrap().items.len()),
            (1, 0)
        );
        assert!(began.elapsed() < 3 * one_way, "{:?}", began.elapsed());
    });
}

#[test]
#[ignore = "slow"]
fn cached_bucket_shows_a_change_at_once_on_every_node() {
    run(3, async {
        let nodes = Nodes::five_with_three_replicas(3, |_| {}).await;
        let writer = nodes.node(1).kv();
        make_bucket(&writer, "b").await;
        for round in 0..3 {
            let changed = writer
                .change_bucket("b", |bucket| bucket.owner = round.to_string())
                .await
                .unwrap();
            for node in 1..=5 {
                let kv = nodes.node(node).kv();
                for _ in 0..3 {
                    assert_eq!(kv.bucket("b").await.unwrap().as_ref(), Some(&changed));
                }
                assert!(kv.cached_bucket("b").is_some(), "node {node}");
            }
        }
        (1..=4).for_each(|other| nodes.net.cut(other, 5));
        assert!(nodes.node(5).kv().bucket("b").await.is_err());
    });
}

/// The secret is read, then deleted, and then the bucket becomes public, all before the confirmation.
#[test]
fn early_read_is_not_used_with_a_later_policy() {
    run(4, async {
        let nodes = Nodes::start(4, 3, |_| {}, |_| {}).await;
        let (owner, reader) = (nodes.node(1).kv(), nodes.node(2).kv());
        let bucket = make_bucket(&owner, "b").await;
        put(&owner, &bucket, "secret", "value".into()).await;
        clock::sleep(Duration::from_secs(2)).await;
        reader.bucket("b").await.unwrap();
        let cached = reader.cached_bucket("b").unwrap();
        reader.bucket("b").await.unwrap();
        assert!(cached.is_current());

        let early = reader
            .head(&cached.bucket, b"secret", &VersionSelector::Current)
            .await;
        assert!(early.unwrap().is_some());
        owner
            .delete(
                &bucket,
                "secret".into(),
                VersionSelector::Current,
                Conditions::default(),
            )
            .await
            .unwrap();
        owner
            .change_bucket("b", |bucket| bucket.settings = "public".into())
            .await
            .unwrap();
        assert_eq!(
            reader.bucket("b").await.unwrap().unwrap().settings,
            "public"
        );
        assert!(!cached.is_current());
    });
}
