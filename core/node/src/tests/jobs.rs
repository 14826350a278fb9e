//! Background jobs of simulated nodes: what they report, and how many entries they commit.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_sim::{Fault, OpKind, run};
use minikv_state::free_list::MAX_RELEASED;
use minikv_state::read;

use super::cluster::Nodes;
use super::simulated;
use super::single_node::{make_bucket, put};
use crate::Node;

async fn failing_jobs(node: &Node) -> Vec<&'static str> {
    let jobs = node.status().await.jobs.into_iter();
    let failing = jobs.filter(|job| !job.failing.is_empty());
    failing.map(|job| job.name).collect()
}

#[test]
#[ignore = "slow"]
fn job_is_reported_during_a_long_outage_but_not_during_leader_changes() {
    run(1, async {
        let nodes = Nodes::start(1, 3, |_| {}, super::lifecycle::with_short_days).await;
        for node in [1, 2, 3, 1] {
            for group in 0..3 {
                nodes.lead(GroupId(group), node).await;
            }
            clock::sleep(Duration::from_secs(1)).await;
        }
        for node in 1..=3 {
            assert_eq!(failing_jobs(nodes.node(node)).await, [""; 0]);
        }
        for other in [1, 2] {
            nodes.net.cut(3, other);
            nodes.net.cut(other, 3);
        }
        clock::sleep(Duration::from_secs(20)).await;
        assert_eq!(failing_jobs(nodes.node(3)).await, [""; 0]);
        // Each attempt takes 14 seconds to time out, and the errors must span 30 seconds.
        clock::sleep(Duration::from_secs(45)).await;
        assert_eq!(failing_jobs(nodes.node(3)).await, ["lifecycle"]);
        assert_eq!(failing_jobs(nodes.node(1)).await, [""; 0]);
        nodes.net.clear_cuts();
        clock::sleep(Duration::from_secs(10)).await;
        assert_eq!(failing_jobs(nodes.node(3)).await, [""; 0]);
    });
}

#[test]
fn cluster_loops_are_registered_as_jobs() {
    run(1, async {
        let nodes = Nodes::start(1, 3, |_| {}, super::lifecycle::with_short_days).await;
        let jobs = nodes.node(1).status().await.jobs;
        for name in [
            "boot-exchange",
            "keepalive",
            "leadership-transfer",
            "majority-check",
            "membership",
            "replica-removal",
            "replica-repair",
        ] {
            assert!(jobs.iter().any(|job| job.name == name), "{name}");
        }
    });
}

#[test]
fn checkpoints_that_keep_failing_are_reported() {
    run(1, async {
        let mut options = simulated::options();
        options.data_groups = 1;
        options.limits.checkpoint_entries = 4;
        let disk = simulated::disk(1);
        let node = Node::start(disk.env(), options).await.unwrap();
        let kv = node.kv();
        let bucket = make_bucket(&kv, "b").await;
        for _ in 0..1_000 {
            disk.fail_next_on(OpKind::Write, "groups/g1", Fault::Eio);
        }
        let write_for = async |seconds| {
            for _ in 0..seconds {
                put(&kv, &bucket, "key", Bytes::from_static(b"x")).await;
                clock::sleep(Duration::from_secs(1)).await;
            }
        };
        write_for(60).await;
        assert!(failing_jobs(&node).await.contains(&"checkpoint"));
        disk.clear_faults();
        write_for(10).await;
        assert!(!failing_jobs(&node).await.contains(&"checkpoint"));
    });
}

#[test]
fn long_free_list_is_released_in_full_entries() {
    const OBJECTS: usize = 2 * MAX_RELEASED + 1;
    run(1, async {
        let mut options = simulated::options();
        options.data_groups = 1;
        options.limits.checkpoint_entries = 5_000;
        options.limits.sweep_every = Duration::from_secs(3600);
        let node = Node::start(simulated::disk(1).env(), options)
            .await
            .unwrap();
        let (kv, group) = (node.kv(), node.router.groups.find(GroupId(1)).unwrap());
        let bucket = make_bucket(&kv, "b").await;
        // Stored in chunks, so that every overwrite adds an item to the free list.
        let body = Bytes::from(vec![7; kv.inline_limit() + 1]);
        join_all((0..=OBJECTS).map(|_| put(&kv, &bucket, "key", body.clone()))).await;
        let free = || read::free_list(&*group.replica.view(), 0).count();
        assert_eq!(free(), OBJECTS);
        let before = group.replica.applied();
        node.sweep_now().await.unwrap();
        assert_eq!((free(), group.replica.applied() - before), (0, 3));
    });
}
