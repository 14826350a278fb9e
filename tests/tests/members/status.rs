//! The overview behind `cluster status`, as seen from every node and a gateway, with nodes that are
//! unresponsive or full.

use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_node::{Node, Overview};
use minikv_sim::{Scope, Sim};

use crate::members::gateways::{Gateway, allow};
use crate::members::world::World;

/// Five nodes and a gateway, after all groups have moved.
async fn start(seed: u64) -> (World, Vec<(Arc<Node>, Scope)>) {
    let world = World::start(seed, 3).await;
    world.fill(1).await;
    world.nodes.join();
    world.nodes.join();
    clock::sleep(Duration::from_secs(20)).await;
    (1..=5).for_each(|node| allow(&world, node, &[1]));
    let gateway = Gateway::start(&world, 1).await;
    clock::sleep(Duration::from_secs(5)).await;
    let viewer = |node| (world.node(node), world.nodes.access(node).unwrap().1);
    let mut viewers: Vec<_> = (1..=5).map(viewer).collect();
    viewers.push((gateway.node, gateway.scope));
    (world, viewers)
}

/// In simulated time, so the limit does not depend on the machine.
async fn overview((node, scope): &(Arc<Node>, Scope)) -> Overview {
    let (node, began) = (node.clone(), clock::now());
    let overview = scope.enter(async move { node.overview().await }).await;
    let took = began.elapsed();
    assert!(took < Duration::from_secs(3), "{took:?}");
    overview.unwrap().unwrap()
}

fn assert_actual_groups(world: &World, seen: &Overview) {
    assert!(seen.quorum && seen.nodes.iter().all(|node| node.down.is_none()));
    assert_eq!(seen.groups.len(), world.nodes.groups());
    for group in &seen.groups {
        let leader = world.nodes.leader(group.id).unwrap();
        let members = world.node(leader).members().remove(&group.id).unwrap();
        assert_eq!(group.leader, Some(leader), "{group:?}");
        assert_eq!(Vec::from_iter(group.members.clone()), members);
        assert!(group.settled && group.quorum, "{group:?}");
    }
}

#[test]
#[ignore = "slow"]
fn every_node_sees_all_leaders_and_members() {
    Sim::new(41).run(async {
        let (world, viewers) = start(41).await;
        for viewer in &viewers {
            let seen = overview(viewer).await;
            assert_actual_groups(&world, &seen);
            assert!(seen.nodes.iter().all(|node| node.disk.is_some()));
        }
    });
}

#[test]
#[ignore = "slow"]
fn draining_node_shows_its_groups_until_it_can_be_removed() {
    Sim::new(42).run(async {
        let (world, viewers) = start(42).await;
        world.drain(1, 2).await.unwrap();
        let mut plan_was_ahead = false;
        for _ in 0..600 {
            let node = overview(&viewers[5]).await.nodes.remove(1);
            if node.groups.is_empty() {
                break;
            }
            plan_was_ahead |= node.planned.groups.is_empty();
            clock::sleep(Duration::from_millis(20)).await;
        }
        assert!(plan_was_ahead, "the plan never differed from the facts");
        world.remove(1, 2, false).await.unwrap();
    });
}

#[test]
#[ignore = "slow"]
fn full_and_silent_nodes_are_reported_promptly_even_without_a_quorum() {
    Sim::new(43).run(async {
        let (world, viewers) = start(43).await;
        world.nodes.fill(5, 1 << 20, Duration::from_secs(600));
        clock::sleep(Duration::from_secs(5)).await;
        let seen = overview(&viewers[5]).await;
        let full = seen.nodes.iter().map(|node| node.disk.unwrap().full);
        assert_eq!(Vec::from_iter(full), [false, false, false, false, true]);

        (2..=5).for_each(|node| world.nodes.crash(node, None));
        for viewer in [&viewers[0], &viewers[5]] {
            let seen = overview(viewer).await;
            let up = seen.nodes.iter().map(|node| node.down.is_none());
            assert_eq!(Vec::from_iter(up), [true, false, false, false, false]);
            assert!(!seen.quorum && seen.groups.iter().all(|group| !group.quorum));
        }
    });
}
