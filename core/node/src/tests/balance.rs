//! The job that spreads leaders over the nodes of a simulated cluster.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_cluster::leader::balance;
use minikv_sim::{Latency, run};

use super::cluster::Nodes;
use super::single_node::{make_bucket, put};
use crate::NodeOptions;

const CHECK: Duration = Duration::from_secs(4);

/// Three nodes, of which the first leads all six groups.
async fn unbalanced(seed: u64) -> Nodes {
    let configure = |options: &mut NodeOptions| {
        options.data_groups = 5;
        options.limits.balance_leaders_every = Some(CHECK);
    };
    let nodes = Nodes::start(seed, 3, |_| {}, configure).await;
    for group in 0..6 {
        nodes.lead(GroupId(group), 1).await;
    }
    nodes
}

fn groups_led(nodes: &Nodes) -> [usize; 3] {
    [1, 2, 3].map(|node| {
        let groups = nodes.node(node).router.groups.all();
        groups.filter(|group| group.leads()).count()
    })
}

fn terms(nodes: &Nodes) -> Vec<u64> {
    let groups = nodes.node(1).router.groups.all();
    groups
        .map(|group| group.raft().unwrap().status().term)
        .collect()
}

#[test]
#[ignore = "slow"]
fn leaders_spread_without_failing_a_write_and_then_stay() {
    run(1, async {
        let nodes = unbalanced(1).await;
        let kv = nodes.node(2).kv();
        let bucket = make_bucket(&kv, "b").await;
        let began = clock::now();
        for number in 0.. {
            if began.elapsed() > 4 * CHECK {
                break;
            }
            let asked = clock::now();
            put(&kv, &bucket, &number.to_string(), Bytes::from_static(b"x")).await;
            assert!(asked.elapsed() < Duration::from_millis(500));
            clock::sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(groups_led(&nodes), [2, 2, 2]);
        let settled = terms(&nodes);
        clock::sleep(4 * CHECK).await;
        assert_eq!(terms(&nodes), settled);
    });
}

#[test]
#[ignore = "slow"]
fn full_node_is_given_no_group_until_it_has_space() {
    run(2, async {
        let nodes = unbalanced(2).await;
        let disk = &nodes.disks[2];
        disk.set_capacity(disk.files().iter().map(|(_, len)| len).sum());
        nodes.node(3).log.measure_room().unwrap();
        let before: u64 = terms(&nodes).iter().sum();
        clock::sleep(4 * CHECK).await;
        assert_eq!(groups_led(&nodes), [3, 3, 0]);
        assert_eq!(terms(&nodes).iter().sum::<u64>(), before + 3);

        disk.set_capacity(1 << 40);
        clock::sleep(6 * CHECK).await;
        assert_eq!(groups_led(&nodes), [2, 2, 2]);
    });
}

#[test]
#[ignore = "slow"]
fn node_that_keeps_losing_its_connections_is_given_no_group() {
    run(3, async {
        let nodes = unbalanced(3).await;
        for _ in 0..3 {
            for other in [1, 2] {
                nodes.net.cut(3, other);
                nodes.net.cut(other, 3);
            }
            clock::sleep(2 * CHECK).await;
            nodes.net.clear_cuts();
            clock::sleep(3 * CHECK / 2).await;
            assert_eq!(groups_led(&nodes)[2], 0);
        }
        assert_eq!(groups_led(&nodes), [3, 3, 0]);
    });
}

#[test]
#[ignore = "slow"]
fn node_that_is_shutting_down_is_given_no_group() {
    run(4, async {
        let nodes = unbalanced(4).await;
        nodes.node(3).router.groups.begin_shutdown();
        clock::sleep(4 * CHECK).await;
        assert_eq!(groups_led(&nodes), [3, 3, 0]);
    });
}

#[test]
fn leader_does_not_offer_a_group_to_a_voter_that_it_cannot_reach() {
    run(5, async {
        let nodes = unbalanced(5).await;
        nodes.net.cut(1, 3);
        clock::sleep(Duration::from_secs(2)).await;
        let router = &nodes.node(1).router;
        let led = balance::led(&router.groups, &router.cluster_cache).groups;
        let offered: Vec<_> = led.into_iter().map(|led| led.caught_up).collect();
        assert_eq!(offered, [[2]; 6]);
    });
}

#[test]
#[ignore = "slow"]
fn leaders_stay_while_fsyncs_are_slow() {
    run(6, async {
        let nodes = unbalanced(6).await;
        let kv = nodes.node(1).kv();
        let bucket = make_bucket(&kv, "b").await;
        for disk in &nodes.disks {
            disk.set_latency(Latency {
                write: (Duration::from_micros(50), Duration::from_millis(1)),
                sync: (Duration::from_millis(160), Duration::from_millis(200)),
            });
        }
        let (before, end) = (terms(&nodes), clock::now() + 5 * CHECK);
        while clock::now() < end {
            put(&kv, &bucket, "key", Bytes::from_static(b"x")).await;
        }
        assert_eq!(terms(&nodes), before);
    });
}

/// Node 1 loses its groups, and does not get them back.
async fn assert_first_node_stops_leading(nodes: &Nodes) {
    let kv = nodes.node(2).kv();
    let bucket = make_bucket(&kv, "b").await;
    let write_for = async |time: Duration| {
        let end = clock::now() + time;
        while clock::now() < end {
            put(&kv, &bucket, "key", Bytes::from_static(b"x")).await;
            clock::sleep(Duration::from_millis(500)).await;
        }
    };
    write_for(10 * CHECK).await;
    assert_eq!(groups_led(nodes), [0, 3, 3]);
    let settled = terms(nodes);
    write_for(10 * CHECK).await;
    assert_eq!(terms(nodes), settled);
}

#[test]
#[ignore = "slow"]
fn distant_node_leads_no_group() {
    run(7, async {
        let nodes = unbalanced(7).await;
        nodes.set_delay(&[1], Duration::from_millis(75));
        assert_first_node_stops_leading(&nodes).await;
    });
}

#[test]
fn node_with_a_slow_disk_leads_no_group() {
    run(8, async {
        let nodes = unbalanced(8).await;
        nodes.disks[0].set_latency(Latency {
            write: (Duration::ZERO, Duration::ZERO),
            sync: (Duration::from_millis(200), Duration::from_millis(200)),
        });
        assert_first_node_stops_leading(&nodes).await;
    });
}
