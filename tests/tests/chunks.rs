//! Large objects on three simulated nodes. Every member eventually gets its copy, and damage on one
//! disk does not affect readers while another member has the data.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use minikv_base::env::clock;
use minikv_cluster::kv::VersionSelector;
use minikv_sim::Sim;
use minikv_tests::cluster::objects::content;
use minikv_tests::cluster::three_nodes::{LARGE, SMALL, ThreeNodes};

/// The upload does not wait for a member that is cut off. The member gets its copy soon after it
/// reconnects.
#[test]
fn partitioned_member_fetches_the_chunks_it_missed() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        for node in [1, 2] {
            world.net.cut(node, 3);
            world.net.cut(3, node);
        }
        world.put(1, "key", LARGE).await;
        assert_eq!(world.get(2, "key").await, content(LARGE));
        world.net.clear_cuts();
        world.settle(Duration::from_secs(20)).await;
        for node in 1..=3 {
            assert_eq!(world.damaged(node).await, [""; 0]);
        }
    });
}

/// The member restarts with an outdated log.
#[test]
fn crashed_member_fetches_the_chunks_it_missed() {
    Sim::new(2).run(async {
        let world = ThreeNodes::start(2).await;
        world.put(1, "before", LARGE).await;
        world.nodes.crash(3, None);
        world.put(2, "key", LARGE + 5).await;
        world.nodes.start(3);
        while world.nodes.running(3).is_none() {
            clock::sleep(Duration::from_millis(100)).await;
        }
        world.settle(Duration::from_secs(30)).await;
        assert_eq!(world.get(3, "key").await, content(LARGE + 5));
        assert_eq!(world.damaged(3).await, [""; 0]);
    });
}

/// All chunks of an object are damaged on one disk. A read through that node gets the right bytes and repairs them there.
#[test]
#[ignore = "slow"]
fn damaged_chunks_are_read_from_another_member_and_repaired() {
    Sim::new(3).run(async {
        let world = ThreeNodes::start(3).await;
        world.put(1, "key", LARGE).await;
        world.settle(Duration::from_secs(20)).await;
        assert!(world.damage(2, LARGE) > 3);
        assert!(!world.damaged(2).await.is_empty());
        assert_eq!(world.get(2, "key").await, content(LARGE));
        clock::sleep(Duration::from_secs(10)).await;
        assert_eq!(world.damaged(2).await, [""; 0]);
        world.settle(Duration::from_secs(20)).await;
    });
}

/// The data of a small object is stored in the log.
#[test]
fn damaged_small_object_is_read_from_another_member() {
    Sim::new(4).run(async {
        let world = ThreeNodes::start(4).await;
        world.put(1, "key", SMALL).await;
        assert_eq!(world.get(2, "key").await, content(SMALL));
        assert!(world.damage(2, SMALL) > 0);
        assert_eq!(world.get(2, "key").await, content(SMALL));
    });
}

/// If the wall clock jumps ahead by an hour, a freed chunk is not released early.
#[test]
#[ignore = "slow"]
fn clock_jump_does_not_release_chunks_being_read() {
    Sim::new(6).run(async {
        let world = ThreeNodes::start(6).await;
        world.put(1, "key", LARGE).await;
        // A leader releases chunks only after it has led for a while.
        clock::sleep(Duration::from_secs(20)).await;
        let (kv, scope) = world.nodes.access(2).unwrap();
        let bucket = world.bucket.clone();
        let nodes = world.nodes.clone();
        let read = scope.enter(async move {
            let current = VersionSelector::Current;
            let version = kv.head(&bucket, b"key", &current).await.unwrap().unwrap();
            let key = Bytes::from("key");
            let deleted = kv.delete(&bucket, key, current, Default::default());
            deleted.await.unwrap();
            (1..=3).for_each(|node| nodes.set_wall_offset_ms(node, 3_600_000));
            clock::sleep(Duration::from_secs(11)).await;
            let pieces = kv.content(&version, 0..version.new.size);
            pieces.try_collect::<Vec<Bytes>>().await
        });
        let pieces = read.await.unwrap().unwrap();
        assert_eq!(pieces.concat(), content(LARGE));
        world.settle(Duration::from_secs(60)).await;
    });
}

/// With only one of three members reachable, the upload fails and leaves nothing behind.
#[test]
#[ignore = "slow"]
fn minority_cannot_store_an_object() {
    Sim::new(5).run(async {
        let world = ThreeNodes::start(5).await;
        let (kv, scope) = world.nodes.access(1).unwrap();
        let bucket = world.bucket.clone();
        let net = world.net.clone();
        let put = scope.enter(async move {
            let key = Bytes::from("key");
            let bytes = content(LARGE);
            let len = Some(bytes.len() as u64);
            let mut stage = kv
                .open_stage(&bucket, key, len, &Default::default())
                .await?;
            for other in [2, 3] {
                net.cut(1, other);
                net.cut(other, 1);
            }
            stage.write(bytes).await?;
            stage.finish().await
        });
        assert!(put.await.unwrap().is_err());
        world.net.clear_cuts();
        world.settle(Duration::from_secs(120)).await;
    });
}
