//! When a drained node may delete its copy of a group.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_node::MemberRole;
use minikv_sim::{Latency, Sim};
use minikv_tests::cluster::nodes::usual_latency;

use crate::members::world::{World, until};

/// The plan names the replacement long before the replacement has the data.
#[test]
fn drained_node_keeps_its_copy_while_the_group_counts_on_it() {
    Sim::new(1).run(async {
        let (world, leader, drained) = slow_drain().await;
        let members = || world.node(leader).members().remove(&1).unwrap();
        let is_member = |node| members().contains(&(node, MemberRole::Member));
        until("the node has deleted its copy", || {
            !world.node(drained).members().contains_key(&1)
        })
        .await;
        assert!(!is_member(drained), "{:?}", members());
    });
}

/// Starts to drain a follower of group 1. Returns the leader and that follower.
async fn slow_drain() -> (World, u64, u64) {
    let world = World::start(1, 3).await;
    world.nodes.join();
    world.until_active(4).await;
    clock::sleep(Duration::from_secs(10)).await;
    until("no change is in progress", || world.nodes.is_settled()).await;
    let leader = world.nodes.leader(1).unwrap();
    let members = || world.node(leader).members().remove(&1).unwrap();
    let is_member = |node| members().contains(&(node, MemberRole::Member));
    let drained = (1..=4).find(|node| *node != leader && is_member(*node));
    let drained = drained.unwrap();
    let replacement = (1..=4).find(|node| !is_member(*node)).unwrap();
    let fsync = Duration::from_millis(500);
    let slow = Latency {
        sync: (fsync, fsync),
        ..usual_latency()
    };
    world.nodes.set_latency(replacement, slow);
    world.drain(leader, drained).await.unwrap();
    (world, leader, drained)
}

#[test]
#[ignore = "slow"]
fn drained_node_keeps_its_copy_while_no_leader_responds() {
    Sim::new(1).run(async {
        let (world, _, drained) = slow_drain().await;
        // Long enough to learn of the plan, but not to carry it out.
        clock::sleep(Duration::from_secs(3)).await;
        for other in (1..=4).filter(|node| *node != drained) {
            world.nodes.crash(other, None);
        }
        clock::sleep(Duration::from_secs(30)).await;
        assert!(world.node(drained).members().contains_key(&1));
    });
}
