//! Quotas on three simulated nodes, during a reallocation and right after an upgrade.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use minikv_base::env::clock;
use minikv_cluster::kv::{AccountId, Conditions, KvError, Limit, Refusal, VersionSelector};
use minikv_sim::Sim;
use minikv_tests::cluster::request_steps::{Hold, ProtocolStep, RequestSteps};
use minikv_tests::cluster::three_nodes::{SMALL, ThreeNodes};

/// Starts a cluster at the newest version, with an observer of its messages.
async fn start(seed: u64) -> (ThreeNodes, RequestSteps) {
    let world = ThreeNodes::start(seed).await;
    let steps = RequestSteps::default();
    let watching = steps.clone();
    world.net.tap(move |flight| watching.watch(flight));
    upgrade(&world).await;
    (world, steps)
}

async fn upgrade(world: &ThreeNodes) {
    let (node, (_, scope)) = (world.node(1), world.nodes.access(1).unwrap());
    let upgraded = scope.enter(async move { node.upgrade_cluster().await });
    upgraded.await.unwrap().unwrap();
}

fn objects(count: u64) -> Limit {
    Limit {
        bytes: None,
        objects: Some(count),
    }
}

async fn set_limit(world: &ThreeNodes, node: u64, limit: Limit) {
    let (kv, scope) = world.nodes.access(node).unwrap();
    let account = AccountId::Bucket(world.bucket.id);
    let set = scope.enter(async move { kv.set_limit(account, limit).await });
    set.await.unwrap().unwrap();
}

async fn delete(world: &ThreeNodes, node: u64, key: &str) {
    let (kv, scope) = world.nodes.access(node).unwrap();
    let (bucket, key) = (world.bucket.clone(), Bytes::from(key.to_owned()));
    let deleted = scope.enter(async move {
        let (current, any) = (VersionSelector::Current, Conditions::default());
        kv.delete(&bucket, key, current, any).await
    });
    deleted.await.unwrap().unwrap();
}

async fn is_full(world: &ThreeNodes, node: u64, key: &str) {
    let full = world.try_put(node, key, SMALL).await;
    let is_full = matches!(full, Err(KvError::Refused(Refusal::QuotaExceeded)));
    assert!(is_full, "{full:?}");
}

/// Runs `work`, which reallocates the bucket's quota through a node that does not lead the first
/// data group. That group is notified only after `meanwhile` has finished, and the other group on
/// time.
async fn while_one_group_hears_late<T>(
    (world, steps): (&ThreeNodes, &RequestSteps),
    work: impl Future<Output = T>,
    meanwhile: impl Future<Output = ()>,
) -> T {
    let hold = steps.hold(Hold::Next(ProtocolStep::CloseQuota));
    let meanwhile = async {
        let is_held = || steps.kept(hold) > 0;
        let soon = Duration::from_secs(5);
        world
            .until("the message to one group is held", soon, is_held)
            .await;
        meanwhile.await;
        for (from, to, message) in steps.release(hold) {
            world.net.deliver(from, to, message);
        }
    };
    join(work, meanwhile).await.0
}

/// During a quota allocation, an object is deleted in one group and another is written in the
/// other. They never existed at the same time, so their combined usage is no reason to reject the
/// waiting write.
#[test]
fn write_fits_although_an_object_moves_during_allocation() {
    Sim::new(1).run(async {
        let (world, steps) = start(1).await;
        let [old, new, waiting] =
            [(2, "old"), (1, "new"), (2, "waiting")].map(|(group, name)| world.key_in(group, name));
        world.put(1, &old, SMALL).await;
        // One more object fits. Its quota is allocated to the first group.
        set_limit(&world, 1, objects(2)).await;
        let leader = world.nodes.leader(1).unwrap();
        let other = 1 + leader % 3;
        let write = world.try_put(other, &waiting, SMALL);
        let moves = async {
            delete(&world, leader, &old).await;
            let put = world.try_put(leader, &new, SMALL);
            let put = clock::timeout(Duration::from_millis(300), put).await;
            put.expect("the first group is still open").unwrap();
        };
        let written = while_one_group_hears_late((&world, &steps), write, moves);
        written.await.unwrap();
        is_full(&world, other, "more").await;
    });
}

/// An object is deleted in a group that is waiting for its share. The freed quota can be used once,
/// not twice.
#[test]
fn quota_freed_during_allocation_is_allocated_once() {
    Sim::new(2).run(async {
        let (world, steps) = start(2).await;
        let [old, new, more] =
            [(2, "old"), (1, "new"), (2, "more")].map(|(group, name)| world.key_in(group, name));
        world.put(1, &old, SMALL).await;
        set_limit(&world, 1, objects(1)).await;
        let leader = world.nodes.leader(1).unwrap();
        let limit = Limit {
            bytes: Some(1 << 30),
            ..objects(1)
        };
        let change = set_limit(&world, 1 + leader % 3, limit);
        let deleted = delete(&world, leader, &old);
        while_one_group_hears_late((&world, &steps), change, deleted).await;
        world.put(leader, &new, SMALL).await;
        is_full(&world, leader, &more).await;
    });
}
