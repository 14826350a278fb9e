//! Another store appears at the primary's address. The standby stops, and keeps everything.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_node::backup::Restore;
use minikv_node::standby::Primary;
use minikv_sim::run;
use minikv_tests::cluster::three_nodes::ThreeNodes;

use super::*;

async fn expect_stop(standby: &mut Standby, node: &Arc<Node>, why: &str) {
    let rounds = standby.status().rounds;
    // Attempts must not bring the counter back to the saved value.
    for _ in 0..3 {
        let error = standby.round(&link_to(node)).await.unwrap_err();
        assert!(
            error.is_fatal() && error.to_string().contains(why),
            "{error}"
        );
    }
    assert_eq!(standby.status().rounds, rounds);
    assert!(standby.status().stopped.is_some());
}

#[test]
fn empty_or_restored_store_is_not_followed() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        let (point, restored) = (sites.primary.hold().await.unwrap(), SimDisk::new(3));
        let held = sites.primary.link.lock().holds.pop().unwrap();
        let mut restore = Restore::begin(restored.env(), options(0), point.version, point.groups)
            .await
            .unwrap();
        for (group, rows) in (0..).zip(held) {
            restore.add_rows(group, rows).await.unwrap();
        }
        restore.finish().await.unwrap();
        for disk in [SimDisk::new(4), restored] {
            let other = Node::start(disk.env(), options(0)).await.unwrap();
            let mut mistyped = link_to(&other);
            mistyped.address = "other";
            assert!(sites.standby.round(&mistyped).await.is_err());
            assert!(sites.standby.status().stopped.is_none());
            assert_eq!(sites.standby.status().attempted.as_deref(), Some("other"));
            expect_stop(&mut sites.standby, &other, "different cluster ID").await;
            sites.take_over().await.read_all(0..2).await;
            // The real primary is back.
            sites.round().await;
            assert_eq!(sites.standby.status().attempted, None);
        }
    });
}

#[test]
fn recovered_cluster_is_not_followed() {
    run(1, async {
        let cluster = ThreeNodes::start(1).await;
        cluster.nodes.upgrade().await.unwrap();
        let (node, mut standby) = (cluster.node(1), open(&SimDisk::new(2)).await);
        standby.round(&link_to(&node)).await.unwrap();
        clock::sleep(Duration::from_secs(1)).await;
        cluster.nodes.crash(2, None);
        cluster.nodes.crash(3, None);
        clock::sleep(Duration::from_secs(5)).await;
        let plan = node.plan_recovery(&[2, 3]).await.unwrap();
        node.give_up_nodes(&[2, 3], plan.incarnation).await.unwrap();
        expect_stop(&mut standby, &node, "was recovered").await;
    });
}

#[test]
fn old_data_directory_with_many_new_writes_is_not_followed() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        let old = sites.store.disks.after_kill();
        sites.store.put_all(2..3).await;
        sites.round().await;
        let old = Machine::start(old, options(0)).await.unwrap();
        for key in 0..20 {
            old.put(key, "other".into()).await.unwrap();
            old.node
                .kv()
                .ensure_tenant(&format!("tenant-{key}"))
                .await
                .unwrap();
        }
        sites.disk = sites.disk.after_kill();
        expect_stop(&mut open(&sites.disk).await, &old.node, "older copy").await;
        sites.take_over().await.read_all(0..3).await;
    });
}

#[test]
fn group_that_lost_entries_stops_the_follower_permanently() {
    run(1, async {
        let mut sites = Sites::following(0).await;
        let old = sites.store.disks.after_kill();
        sites.store.put_all(2..12).await;
        let before = sites.standby.status();
        sites.round().await;
        let old = Machine::start(old, options(0)).await.unwrap();
        link_to(&old.node).advance_counter(&before).await.unwrap();
        expect_stop(&mut sites.standby, &old.node, "lost writes").await;
        expect_stop(&mut sites.standby, &sites.store.node, "lost writes").await;
    });
}
