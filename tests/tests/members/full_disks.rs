//! Disks that are nearly full.

use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_node::Node;
use minikv_sim::Sim;
use minikv_tests::cluster::downloads::Downloads;
use minikv_tests::cluster::trace::Trace;

use crate::members::world::World;

/// A leader that is out of space releases data immediately. It only learns of readers on other
/// nodes periodically, and must not release what they have just started to read. Found by seed
/// 5002513.
#[test]
#[ignore = "slow"]
fn full_disk_does_not_cut_off_a_download_through_another_node() {
    Sim::new(60).run(async {
        let world = World::start(60, 3).await;
        let all = [1, 2, 3];
        let downloads = Downloads::begin(&world.nodes, &all, &world.bucket, &Trace::default());
        // By now, the objects being read have been overwritten or deleted.
        clock::sleep(Duration::from_millis(200)).await;
        for node in all {
            world.nodes.fill(node, 1 << 20, Duration::from_secs(20));
        }
        clock::sleep(Duration::from_millis(1_100)).await;
        for node in all {
            let status = |running: Arc<Node>| async move { running.status().await.room };
            assert!(
                !world.change(node, status).await,
                "node {node} still has free space"
            );
            for _ in 0..2 {
                let sweep = |running: Arc<Node>| async move { running.sweep_now().await };
                world.change(node, sweep).await.unwrap();
            }
        }
        assert_eq!(downloads.end().await, [""; 0]);
    });
}
