//! A full or stalled disk on one of three nodes does not stop the others.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use minikv_base::env::clock;
use minikv_cluster::kv::KvError;
use minikv_sim::{Fault, OpKind, Sim};
use minikv_tests::cluster::objects::content;
use minikv_tests::cluster::three_nodes::{LARGE, SMALL, ThreeNodes};

/// Clients continue through all nodes, even if the full member is the leader.
#[test]
#[ignore = "slow"]
fn full_member_does_not_stop_the_group() {
    for full in 1..=3 {
        Sim::new(10 + full).run(async {
            let world = ThreeNodes::start(10 + full).await;
            world.put(1, "before", LARGE).await;
            world.nodes.fill(full, 64 << 10, Duration::from_secs(30));
            clock::sleep(Duration::from_secs(5)).await;
            for (number, node) in (1..=3).enumerate() {
                let (key, value) = (format!("during {number}"), LARGE + 5 * number as u64);
                world.put(node, &key, value).await;
                assert_eq!(world.get(4 - node, &key).await, content(value));
                world.put(node, &format!("small {number}"), SMALL).await;
            }
            clock::sleep(Duration::from_secs(30)).await;
            world.settle(Duration::from_secs(60)).await;
            assert_eq!(world.damaged(full).await, [""; 0]);
        });
    }
}

#[test]
#[ignore = "slow"]
fn repair_on_a_full_member_names_the_full_disk() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        world.nodes.fill(3, 64 << 10, Duration::from_secs(120));
        clock::sleep(Duration::from_secs(5)).await;
        world.put(1, "object", LARGE).await;
        clock::sleep(Duration::from_secs(45)).await;
        let jobs = world.node(3).status().await.jobs;
        let repair = jobs.iter().find(|job| job.name == "copy-repair").unwrap();
        let error = &repair.failing[0].error;
        assert!(error.ends_with("the disk is nearly full"), "{error}");
    });
}

/// Small objects would use up the reserved space of both, and then nothing could be deleted.
#[test]
#[ignore = "slow"]
fn two_full_members_reject_writes_with_any_leader() {
    for with_room in 1..=3 {
        Sim::new(40 + with_room).run(async {
            let world = ThreeNodes::start(40 + with_room).await;
            world.put(1, "before", LARGE).await;
            for full in (1..=3).filter(|node| *node != with_room) {
                world.nodes.fill(full, 64 << 10, Duration::from_secs(20));
            }
            clock::sleep(Duration::from_secs(12)).await;
            for node in 1..=3 {
                for value in [SMALL, LARGE] {
                    let refused = world.try_put(node, "refused", value).await;
                    assert!(matches!(refused, Err(KvError::NoRoom(_))), "{refused:?}");
                }
                assert_eq!(world.get(node, "before").await, content(LARGE));
            }
            clock::sleep(Duration::from_secs(11)).await;
            world.put(with_room, "after", SMALL).await;
            world.settle(Duration::from_secs(60)).await;
        });
    }
}

/// It stores the entries that the others commit until its reserved space runs out, and acknowledges
/// none after that.
#[test]
#[ignore = "slow"]
fn member_out_of_reserved_space_catches_up_once_space_is_freed() {
    Sim::new(50).run(async {
        let world = ThreeNodes::start(50).await;
        world.nodes.fill(3, 0, Duration::from_secs(3600));
        clock::sleep(Duration::from_secs(5)).await;
        let is_long_and_inline = |value: &u64| (1400..1520).contains(&content(*value).len());
        let value = (1..).find(is_long_and_inline).unwrap();
        let applied = async |node| {
            let groups = world.node(node).status().await.groups;
            groups.iter().map(|group| group.applied).sum::<u64>()
        };
        let mut count = 0;
        while applied(1).await < applied(3).await + 100 {
            count += 1;
            assert!(count < 3000, "it keeps up");
            world.put(1, &format!("k{count}"), value).await;
        }
        assert_eq!(world.get(3, &format!("k{count}")).await, content(value));
        world.nodes.end_disk_faults();
        let written = applied(1).await;
        clock::sleep(Duration::from_secs(15)).await;
        assert!(applied(3).await >= written);
        world.settle(Duration::from_secs(60)).await;
    });
}

/// A member's fsyncs hang for half a minute. Within seconds, other members lead its groups, and
/// reads and writes continue through them, including those of its own clients. Afterwards it
/// catches up.
#[test]
#[ignore = "slow"]
fn node_with_a_stalled_disk_forwards_its_writes() {
    for hung in 1..=3 {
        Sim::new(20 + hung).run(async {
            let world = ThreeNodes::start(20 + hung).await;
            world.put(1, "before", LARGE).await;
            let hangs = [(OpKind::Sync, 1_000_000, Fault::Hang)];
            world.nodes.fail_disk(hung, &hangs, Duration::from_secs(30));
            clock::sleep(Duration::from_secs(6)).await;
            let others: Vec<u64> = (1..=3).filter(|node| *node != hung).collect();
            for (number, node) in others.iter().enumerate() {
                let began = clock::now();
                let (key, value) = (format!("during {number}"), LARGE + 5 * number as u64);
                world.put(*node, &key, value).await;
                assert_eq!(world.get(others[1 - number], &key).await, content(value));
                assert!(clock::now() - began < Duration::from_secs(3));
            }
            let began = clock::now();
            for value in [SMALL, LARGE] {
                world.put(hung, "forwarded", value).await;
                assert_eq!(world.get(others[0], "forwarded").await, content(value));
            }
            assert!(clock::now() - began < Duration::from_secs(3));
            let began = clock::now();
            assert_eq!(world.get(hung, "before").await, content(LARGE));
            assert!(clock::now() - began < Duration::from_secs(1));
            assert!(world.node(hung).ready().is_err());
            clock::sleep(Duration::from_secs(35)).await;
            assert!(world.node(hung).ready().is_ok());
            assert_eq!(world.get(hung, "during 1").await, content(LARGE + 5));
            world.settle(Duration::from_secs(60)).await;
        });
    }
}
