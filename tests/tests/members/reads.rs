//! Reads are linearizable and complete, even on a node that lags or is cut off from the others.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::types::ChangeFilter;
use minikv_cluster::kv::ListRequest;
use minikv_node::ClusterVersion;
use minikv_sim::Sim;
use minikv_tests::cluster::objects::content;
use minikv_tests::cluster::three_nodes::{SMALL, ThreeNodes};

#[test]
#[ignore = "slow"]
fn isolated_leader_serves_no_read() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let key = world.key_in(1, "key");
        let (leader, _) = world.roles(1);
        world.put(leader, &key, SMALL).await;
        world.isolate(leader);
        // It cannot know whether the others have elected a new leader and overwritten the key.
        assert!(world.try_get(leader, &key).await.is_err());
    });
}

#[test]
#[ignore = "slow"]
fn isolated_node_serves_no_listing() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        world.put(1, "key", SMALL).await;
        let request = ListRequest {
            max: 10,
            ..ListRequest::default()
        };
        let kv = world.node(1).kv();
        let page = kv.list(&world.bucket, request.clone()).await.unwrap();
        assert_eq!(page.items.len(), 1);
        world.isolate(1);
        assert!(kv.list(&world.bucket, request).await.is_err());
    });
}

#[test]
fn read_on_a_lagging_follower_sees_the_acknowledged_write() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let key = world.key_in(1, "key");
        let (leader, [follower, _]) = world.roles(1);
        world.put(leader, &key, SMALL).await;
        world.get(follower, &key).await;
        world.slow_fsyncs(follower, Duration::from_millis(200));
        world.put(leader, &key, SMALL + 1).await;
        assert_eq!(world.get(follower, &key).await, content(SMALL + 1));
    });
}

#[test]
fn small_pages_of_the_change_feed_skip_no_change() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        let (node, filter) = (world.node(1), ChangeFilter::default());
        while node.cluster_version() < ClusterVersion::NEWEST {
            node.upgrade_cluster().await.unwrap();
            clock::sleep(Duration::from_millis(100)).await;
        }
        let mut token = node.kv().feed_now().await.unwrap();
        for number in 0..6 {
            world.put(1, &format!("key-{number}"), SMALL).await;
        }
        let mut seen = 0;
        for _ in 0..6 {
            let page = node.kv().changes(&token, &filter, 1).await.unwrap();
            seen += page.changes.len();
            token = page.next;
        }
        assert_eq!(seen, 6);
    });
}

#[test]
fn overwrite_wins_although_the_clocks_went_back() {
    Sim::new(1).run(async {
        let world = ThreeNodes::start(1).await;
        world.put(1, "key", SMALL).await;
        (1..=3).for_each(|node| world.nodes.set_wall_offset_ms(node, -3_600_000));
        clock::sleep(Duration::from_secs(2)).await;
        world.put(1, "key", SMALL + 1).await;
        assert_eq!(world.get(1, "key").await, content(SMALL + 1));
    });
}
