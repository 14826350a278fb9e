//! Raft terms grow slowly, except where a restart skips some on purpose.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_sim::Sim;
use minikv_tests::Poller;

use crate::members::world::World;

/// The highest term of any replica, once the cluster has had time for elections.
async fn highest_term(world: &World) -> u64 {
    clock::sleep(Duration::from_secs(20)).await;
    let replicas = world.nodes.replicas().into_iter().flat_map(|(_, all)| all);
    replicas.map(|replica| replica.term).max().unwrap()
}

#[test]
fn terms_jump_only_when_nodes_restart_without_a_voter() {
    Sim::new(60).run(async {
        let world = World::start(60, 1).await;
        for _ in 2..=5 {
            world.until_active(world.nodes.join()).await;
            clock::sleep(Duration::from_secs(10)).await;
        }
        for node in [5, 4] {
            world.drain(1, node).await.unwrap();
            Poller::within_secs(120)
                .every_ms(1000)
                .until_async("the node is removed", || async {
                    world.remove(1, node, false).await.is_ok()
                })
                .await;
            world.nodes.crash(node, None);
            world.nodes.start(node);
        }
        world.until_all_lie_on(&[1, 2, 3]).await;
        world.nodes.crash(3, None);
        world.nodes.wipe(3);
        let before = highest_term(&world).await;
        assert!(before < 20, "{before}");

        for node in [1, 2] {
            world.nodes.crash(node, None);
            world.nodes.start(node);
        }
        let skipped = highest_term(&world).await;
        assert!((1_000..270_000).contains(&skipped), "{skipped}");
        world.nodes.start(3);
        assert!(highest_term(&world).await < skipped + 5);
        world.put(1, 4_001).await.unwrap();
    });
}
