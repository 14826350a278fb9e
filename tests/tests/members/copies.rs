//! A member's copies of chunks: missing ones are listed, late ones are dropped, and damaged ones are never served or spread.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_cluster::kv::{Conditions, KvError, VersionSelector};
use minikv_sim::{Fault, OpKind, Sim};
use minikv_tests::cluster::objects::content;
use minikv_tests::cluster::request_steps::{Hold, RequestSteps};
use minikv_tests::cluster::three_nodes::{LARGE, SMALL, ThreeNodes};
use minikv_tests::on_disk::{Record, SpotKind, spots};

const SETTLED: Duration = Duration::from_secs(60);

/// A cluster in which every node has a copy of the large object `key`.
async fn with_large_object() -> ThreeNodes {
    let world = ThreeNodes::start(1).await;
    world.put(1, "key", LARGE).await;
    world.settle(SETTLED).await;
    world
}

fn watch(world: &ThreeNodes) -> RequestSteps {
    let steps = RequestSteps::default();
    let watching = steps.clone();
    world.net.tap(move |message| watching.watch(message));
    steps
}

#[test]
fn missing_copy_stays_listed_until_it_is_fetched() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let steps = watch(&world);
        let hold = steps.hold(Hold::Frames(3));
        world.put(1, &world.key_in(1, "key"), LARGE).await;
        // Longer than an attempt to fetch it takes.
        for second in 0..25 {
            let missing = world.node(1).missing_copies().remove(&1).unwrap();
            assert!(missing.unwrap().contains_key(&3), "after {second} s");
            clock::sleep(Duration::from_secs(1)).await;
        }
        steps.release(hold);
        world.settle(SETTLED).await;
    });
}

#[test]
#[ignore = "slow"]
fn frame_that_arrives_after_its_object_was_released_is_not_kept() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let steps = watch(&world);
        let hold = steps.hold(Hold::Frames(3));
        world.put(1, "key", LARGE).await;
        let late = steps.release(hold);
        assert!(!late.is_empty());
        let (kv, current) = (world.node(1).kv(), VersionSelector::Current);
        let deleted = kv.delete(&world.bucket, "key".into(), current, Conditions::default());
        deleted.await.unwrap();
        world.settle(SETTLED).await;
        for (from, to, message) in late {
            world.net.deliver(from, to, message);
        }
        clock::sleep(Duration::from_secs(1)).await;
        assert_eq!(
            minikv_checks::unsettled_storage(&world.node(3).kv(), &[]).unwrap(),
            [""; 0]
        );
    });
}

/// Damaged bytes under a new checksum would pass every later scrub.
#[test]
fn repaired_copy_has_the_original_bytes() {
    Sim::new(1).run(async {
        let world = with_large_object().await;
        assert!(world.damage(2, LARGE) > 0);
        // The read finds the damage, and starts the repair.
        world.get(2, "key").await;
        clock::sleep(Duration::from_secs(3)).await;
        assert_eq!(world.damaged(2).await, [""; 0]);
        assert!(world.get(2, "key").await == content(LARGE));
    });
}

/// A cluster and the key of a small object in group 1. The leader's copy is damaged, and the followers do not learn of the commit.
async fn with_unapplied_object() -> (ThreeNodes, String) {
    let world = ThreeNodes::start(1).await;
    let (key, (leader, _)) = (world.key_in(1, "key"), world.roles(1));
    // The first write also opens a session. Holding that commit would keep the next entry from a follower.
    world.put(leader, &key, LARGE).await;
    clock::sleep(Duration::from_secs(1)).await;
    watch(&world).hold(Hold::Commits(1));
    world.put(leader, &key, SMALL).await;
    assert!(world.damage(leader, SMALL) > 0);
    (world, key)
}

fn applied(world: &ThreeNodes, node: u64) -> u64 {
    let replicas = world.node(node).replicas();
    let replica = replicas.iter().find(|replica| replica.group.0 == 1);
    replica.unwrap().applied
}

#[test]
fn small_object_is_fetched_from_followers_that_have_not_applied_it() {
    Sim::new(1).run(async {
        let (world, key) = with_unapplied_object().await;
        let (leader, followers) = world.roles(1);
        assert!(world.get(leader, &key).await == content(SMALL));
        for follower in followers {
            assert!(applied(&world, follower) < applied(&world, leader));
        }
    });
}

#[test]
fn read_error_on_an_unapplied_entry_is_not_reported_as_damage() {
    Sim::new(1).run(async {
        let (world, key) = with_unapplied_object().await;
        let (leader, followers) = world.roles(1);
        // A restart empties the cache of entries.
        for follower in followers {
            world.nodes.crash(follower, None);
            world.nodes.start(follower);
            let is_running = || world.nodes.running(follower).is_some();
            world.until("it has started", SETTLED, is_running).await;
            let disk = world.nodes.disk(follower);
            disk.fail_rate(OpKind::Read, 1_000_000, Fault::Eio);
        }
        let read = world.try_get(leader, &key).await.map(drop);
        assert!(matches!(read, Err(KvError::Unavailable(_))), "{read:?}");
        for follower in followers {
            assert!(applied(&world, follower) < applied(&world, leader));
        }
    });
}

#[test]
fn object_that_is_damaged_on_every_member_is_not_served() {
    Sim::new(1).run(async {
        let world = with_large_object().await;
        for node in 1..=3 {
            assert!(world.damage(node, LARGE) > 0);
        }
        assert!(world.try_get(2, "key").await.is_err());
    });
}

/// The disk returns an intact record of the same length, from another position.
#[test]
fn misdirected_read_does_not_return_another_chunk() {
    Sim::new(1).run(async {
        let world = with_large_object().await;
        let disk = world.nodes.disk(2);
        let mut frames = spots(&disk);
        frames.retain(|spot| spot.kind == SpotKind::RecordPayload(Record::Frame));
        assert_eq!(frames[0].len, frames[1].len);
        let distance = frames[1].at as i64 - frames[0].at as i64;
        disk.fail_rate(OpKind::Read, 1_000_000, Fault::Misdirect(distance));
        assert!(world.get(2, "key").await == content(LARGE));
    });
}
