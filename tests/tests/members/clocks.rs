//! Wrong clocks do no harm.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_cluster::kv::VersionSelector;
use minikv_node::Node;
use minikv_sim::Sim;

use crate::members::gateways::{Gateway, allow};
use crate::members::world::{World, key_of, until};

const DAY_MS: u64 = 24 * 3_600_000;

/// A leader's clock jumps ahead by a month. Its writes still get the correct time, no upload
/// expires, and other nodes lead until the clock is corrected.
#[test]
fn node_with_a_wrong_clock_expires_nothing_and_stops_leading() {
    Sim::new(50).run(async {
        let world = World::start(50, 3).await;
        world.fill(1).await;
        // Wait until the nodes have compared their clocks.
        clock::sleep(Duration::from_secs(10)).await;
        let (kv, scope) = world.nodes.access(1).unwrap();
        let bucket = world.bucket.clone();
        let key = key_of(1);
        let create = async move {
            let created = kv.create_upload(&bucket, key, Bytes::new(), Default::default());
            created.await
        };
        let upload = scope.enter(create).await.unwrap().unwrap().id;

        let leads = |node| (0..3).any(|group| world.nodes.leader(group) == Some(node));
        let wrong = (1..=3).find(|node| leads(*node)).unwrap();
        let before = clock::wall_ms();
        world.nodes.set_wall_offset_ms(wrong, 30 * DAY_MS as i64);
        let sweep = |running: Arc<Node>| async move { running.sweep_now().await };
        world.change(wrong, sweep).await.unwrap();
        for value in 4_020..4_030 {
            world.put(wrong, value).await.unwrap();
            let (kv, scope) = world.nodes.access(wrong).unwrap();
            let bucket = world.bucket.clone();
            let head = async move {
                let key = key_of(value);
                kv.head(&bucket, &key, &VersionSelector::Current).await
            };
            let version = scope.enter(head).await.unwrap().unwrap().unwrap();
            assert!(
                version.modified_ms.abs_diff(before) < DAY_MS,
                "value {value}"
            );
        }
        let (kv, scope) = world.nodes.access(wrong).unwrap();
        let bucket = world.bucket.clone();
        let found = async move { kv.upload(&bucket, &key_of(1), upload).await };
        assert!(scope.enter(found).await.unwrap().unwrap().is_some());

        until("others lead", || !leads(wrong)).await;
        // A node reads its own clock.
        let errors = |running: Arc<Node>| async move { running.clock_errors() };
        for node in 1..=3 {
            let errors = world.change(node, errors).await;
            assert_eq!(errors.into_keys().collect::<Vec<_>>(), [wrong]);
        }
        world.nodes.set_wall_offset_ms(wrong, 0);
        clock::sleep(Duration::from_secs(10)).await;
        assert!(world.change(wrong, errors).await.is_empty());
        let rebalance = |running: Arc<Node>| async move { running.rebalance().await };
        world.change(wrong, rebalance).await.unwrap();
        clock::sleep(Duration::from_secs(15)).await;
        assert!(leads(wrong), "it has its share again");
    });
}

#[test]
fn first_of_two_nodes_judges_its_clock_as_a_single_node_while_the_second_is_off() {
    Sim::new(51).run(async {
        let world = World::start(51, 1).await;
        world.nodes.join();
        world.until_active(2).await;
        let is_trusted = async || {
            clock::sleep(Duration::from_secs(10)).await;
            let time = |node: Arc<Node>| async move { node.kv().clock().trusted_ms() };
            world.change(1, time).await.is_some()
        };
        let restart = |node, days: i64| {
            world.nodes.crash(node, None);
            world.nodes.set_hardware_clock(node, days * DAY_MS as i64);
            world.nodes.start(node);
        };
        assert!(is_trusted().await);
        world.nodes.crash(2, None);
        restart(1, 0);
        assert!(is_trusted().await);
        restart(1, 100);
        assert!(!is_trusted().await);
        world.nodes.start(2);
        assert!(!is_trusted().await);
        restart(2, 100);
        assert!(is_trusted().await);
    });
}

#[test]
fn servers_that_join_while_all_clocks_are_ahead_take_the_floor_of_the_cluster() {
    Sim::new(53).run(async {
        let world = World::start(53, 3).await;
        let before_ms = clock::wall_ms();
        minikv_sim::set_wall_offset_ms(30 * DAY_MS as i64);
        world.nodes.join();
        world.until_active(4).await;
        (1..=4).for_each(|node| allow(&world, node, &[1]));
        let gateway = Gateway::start(&world, 1).await;
        let days_passed = async || {
            clock::sleep(Duration::from_secs(10)).await;
            let nodes = (1..=4).map(|node| world.node(node));
            let times = nodes
                .chain([gateway.node.clone()])
                .map(|node| node.kv().clock().expiry_ms());
            Vec::from_iter(times.map(|time_ms| time_ms.abs_diff(before_ms) / DAY_MS))
        };
        assert_eq!(days_passed().await, [0; 5]);
        world.node(4).confirm_time(clock::wall_ms()).await.unwrap();
        assert_eq!(days_passed().await, [30; 5]);
    });
}

/// Found by seed 850032. Each election restarted the timers, so nothing ever expired.
#[test]
#[ignore = "slow"]
fn leader_with_a_wrong_clock_stays_if_no_better_voter_is_online() {
    Sim::new(52).run(async {
        let world = World::start(52, 3).await;
        for node in 4..=7 {
            world.nodes.join();
            world.until_active(node).await;
        }
        clock::sleep(Duration::from_secs(10)).await;
        until("no change is under way", || world.nodes.is_settled()).await;
        let term = |node| {
            let mut replicas = world.node(node).replicas().into_iter();
            Some(replicas.find(|replica| replica.group.0 == 1)?.term)
        };
        let leader = world.nodes.leader(1).unwrap();
        let followers =
            Vec::from_iter((1..=7).filter(|node| *node != leader && term(*node).is_some()));
        assert_eq!(followers.len(), 2);
        world.nodes.crash(followers[0], None);
        world
            .nodes
            .set_wall_offset_ms(followers[1], -(DAY_MS as i64));
        world.nodes.set_wall_offset_ms(leader, DAY_MS as i64);
        let before = term(leader);
        clock::sleep(Duration::from_secs(30)).await;
        assert_eq!(term(leader), before);
    });
}
