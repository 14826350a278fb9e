//! Snapshots in a cluster: under load, with unreachable groups, and through a gateway.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{join, join_all};
use minikv_base::env::{clock, task};
use minikv_cluster::kv::{Bucket, KvError, VersionSelector};
use minikv_node::GatewayTokens;
use minikv_proto::bucket_snapshot::SnapshotSchedule;
use minikv_proto::peer::message::Content;
use minikv_proto::peer::{self, peer_request};
use minikv_sim::{Delivery, Sim};
use minikv_state::bucket_snapshots::catalog::SnapshotError;
use minikv_tests::cluster::bucket_snapshots::{
    check_consistent, erase_history, pair, read, versioned_bucket, write_in_order, write_together,
};
use minikv_tests::cluster::objects::put_bytes;
use minikv_tests::cluster::three_nodes::ThreeNodes;
use prost::Message;

use super::{names, sleep_secs};
use crate::members::gateways::Gateway;

async fn start() -> (ThreeNodes, Bucket) {
    let cluster = ThreeNodes::start(1).await;
    cluster.nodes.upgrade().await.unwrap();
    let bucket = versioned_bucket(&cluster.node(1).kv()).await.unwrap();
    write_together(&cluster.node(1).kv(), &bucket, "0", Some(1))
        .await
        .unwrap();
    (cluster, bucket)
}

async fn gateway(cluster: &ThreeNodes) -> Gateway {
    let gateway = Gateway::join(&cluster.net, 1).await;
    for node in 1..=3 {
        cluster.node(node).set_gateway_tokens(GatewayTokens {
            valid: [1].into(),
            next: 2,
        });
    }
    cluster
        .until("the gateway is ready", Duration::from_secs(30), || {
            gateway.node.ready().is_ok()
        })
        .await;
    gateway
}

/// From now on, drops the requests to a group for which `is_lost(from, to, request)` holds.
fn lose(
    cluster: &ThreeNodes,
    group: u32,
    is_lost: impl Fn(u64, u64, &peer_request::What) -> bool + Send + 'static,
) {
    cluster.net.tap(move |sent| {
        match peer::Message::decode(sent.message.clone()).unwrap().content {
            Some(Content::Request(ask))
                if ask.group == group
                    && ask
                        .what
                        .iter()
                        .any(|what| is_lost(sent.from, sent.to, what)) =>
            {
                Delivery::Held
            }
            _ => Delivery::Normal,
        }
    });
}

#[test]
fn creation_among_transactions_is_consistent() {
    create_under_load(6);
}

#[test]
#[ignore = "slow"]
fn creation_pauses_64_transaction_clients_for_under_a_second() {
    create_under_load(64);
}

fn create_under_load(count: u64) {
    Sim::new(1).run(async {
        let (cluster, bucket) = start().await;
        let stop = Arc::new(AtomicBool::new(false));
        let clients = (0..=count).map(|client: u64| {
            let (kv, bucket, stop) = (
                cluster.node(1 + client % 3).kv(),
                bucket.clone(),
                stop.clone(),
            );
            task::spawn(async move {
                let mut longest = Duration::ZERO;
                for value in (2..).take_while(|_| !stop.load(Ordering::Relaxed)) {
                    let began = clock::now();
                    if client == count {
                        write_in_order(&kv, &bucket).await.unwrap();
                    } else {
                        write_together(&kv, &bucket, &client.to_string(), Some(value))
                            .await
                            .unwrap();
                    }
                    longest = longest.max(began.elapsed());
                }
                longest
            })
        });
        let clients: Vec<_> = clients.collect();
        for node in 1..=3 {
            clock::sleep(Duration::from_millis(60)).await;
            cluster
                .node(node)
                .kv()
                .create_snapshot(bucket.id, None)
                .await
                .unwrap();
        }
        stop.store(true, Ordering::Relaxed);
        let longest = join_all(clients)
            .await
            .into_iter()
            .map(Result::unwrap)
            .max()
            .unwrap();
        println!("longest write: {longest:?}");
        assert!(longest < Duration::from_secs(1), "{longest:?}");
        let kv = cluster.node(1).kv();
        for name in names(&kv, &bucket).await {
            let (_, objects) = read(&kv, &bucket, &name).await.unwrap();
            assert!(objects.len() as u64 > count, "{}", objects.len());
            for client in 0..count {
                check_consistent(&bucket, &client.to_string(), &objects).unwrap();
            }
        }
    });
}

/// The second key's group takes its cuts much later than the first key's.
#[test]
fn snapshot_never_shows_only_the_second_of_two_writes() {
    Sim::new(1).run(async {
        let (cluster, bucket) = start().await;
        let (gateway, kv) = (gateway(&cluster).await, cluster.node(1).kv());
        let through = gateway.node.kv();
        write_in_order(&through, &bucket).await.unwrap();
        let held = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let queue = held.clone();
        cluster.net.tap(move |sent| {
            match peer::Message::decode(sent.message.clone()).unwrap().content {
                Some(Content::Request(peer::PeerRequest {
                    group: 2,
                    what: Some(peer_request::What::Propose(_)),
                    ..
                })) if sent.from > 3 => {
                    queue
                        .lock()
                        .push((sent.from, sent.to, sent.message.clone()));
                    Delivery::Held
                }
                _ => Delivery::Normal,
            }
        });
        let write = async {
            clock::sleep(Duration::from_millis(100)).await;
            write_in_order(&kv, &bucket).await.unwrap();
        };
        let release = async {
            clock::sleep(Duration::from_millis(300)).await;
            cluster.net.tap(|_| Delivery::Normal);
            assert!(!held.lock().is_empty());
            for (from, to, message) in held.lock().drain(..) {
                cluster.net.deliver(from, to, message);
            }
        };
        join(
            through.create_snapshot(bucket.id, Some("s")),
            join(write, release),
        )
        .await
        .0
        .unwrap();
        check_consistent(&bucket, "0", &read(&kv, &bucket, "s").await.unwrap().1).unwrap();
    });
}

#[test]
fn creation_gives_up_on_a_silent_group_and_writes_resume() {
    Sim::new(1).run(async {
        let (cluster, bucket) = start().await;
        let kv = cluster.node(cluster.roles(2).1[0]).kv();
        lose(&cluster, 2, |_, _, what| {
            matches!(what, peer_request::What::Propose(_))
        });
        let began = clock::now();
        let result = kv.create_snapshot(bucket.id, None).await;
        assert!(
            matches!(result, Err(SnapshotError::Kv(KvError::Unavailable(_)))),
            "{result:?}"
        );
        let [key, _] = pair(&bucket, "0");
        put_bytes(&kv, &bucket, key, "2".into(), "2").await.unwrap();
        assert!(
            began.elapsed() < Duration::from_millis(3200),
            "{:?}",
            began.elapsed()
        );
        assert_eq!(names(&kv, &bucket).await, [""; 0]);
    });
}

#[test]
fn writes_resume_after_the_coordinator_dies() {
    Sim::new(1).run(async {
        let (cluster, bucket) = start().await;
        let (gateway, kv) = (gateway(&cluster).await, cluster.node(1).kv());
        lose(&cluster, 2, |from, _, what| {
            from > 3 && matches!(what, peer_request::What::Propose(_))
        });
        let through = gateway.node.kv();
        gateway
            .scope
            .spawn(async move { through.create_snapshot(bucket.id, None).await });
        sleep_secs(1).await;
        gateway.scope.kill();
        let began = clock::now();
        write_together(&kv, &bucket, "0", Some(2)).await.unwrap();
        assert_eq!(began.elapsed().as_secs(), 2);
        assert_eq!(names(&kv, &bucket).await, [""; 0]);
    });
}

#[test]
fn leader_with_a_stale_directory_keeps_the_cuts() {
    Sim::new(1).run(async {
        let (cluster, bucket) = start().await;
        let (leader, [other, _]) = cluster.roles(1);
        lose(&cluster, 0, move |from, to, _| {
            from == leader || to == leader
        });
        sleep_secs(8).await;
        let kv = cluster.node(other).kv();
        kv.create_snapshot(bucket.id, Some("s")).await.unwrap();
        assert!(cluster.node(leader).sweep_now().await.is_err());
        assert_eq!(cluster.roles(1).0, leader);
        read(&kv, &bucket, "s").await.unwrap();
    });
}

#[test]
fn gateway_creates_reads_schedules_and_deletes_snapshots() {
    Sim::new(1).run(async {
        let (cluster, bucket) = start().await;
        let gateway = gateway(&cluster).await;
        let kv = gateway.node.kv();
        let created = join_all((0..3).map(|_| kv.create_snapshot(bucket.id, None))).await;
        assert!(created.iter().all(Result::is_ok), "{created:?}");
        let all = names(&kv, &bucket).await;
        let [key, _] = pair(&bucket, "0");
        let showing = kv
            .snapshot_showing(bucket.id, &key, &VersionSelector::Current)
            .await;
        assert_eq!(showing.unwrap().as_ref(), all.first());
        write_together(&kv, &bucket, "0", None).await.unwrap();
        for name in &all {
            assert_eq!(erase_history(&kv, &bucket).await.unwrap(), 2);
            assert_eq!(read(&kv, &bucket, name).await.unwrap().1.len(), 2);
            kv.delete_snapshot(bucket.id, name).await.unwrap();
        }
        assert_eq!(erase_history(&kv, &bucket).await.unwrap(), 0);
        let schedule = SnapshotSchedule {
            every_seconds: 60,
            keep: 1,
        };
        kv.set_snapshot_schedule(bucket.id, Some(schedule))
            .await
            .unwrap();
        sleep_secs(8).await;
        assert_eq!(names(&kv, &bucket).await.len(), 1);
    });
}

#[test]
fn reader_notices_that_its_snapshot_was_replaced() {
    Sim::new(1).run(async {
        let (cluster, bucket) = start().await;
        let kv = cluster.node(1).kv();
        kv.create_snapshot(bucket.id, Some("s")).await.unwrap();
        let view = kv.open_snapshot(bucket.id, "s").await.unwrap();
        kv.delete_snapshot(bucket.id, "s").await.unwrap();
        kv.create_snapshot(bucket.id, Some("s")).await.unwrap();
        assert!(matches!(
            kv.confirm_snapshot(&view).await,
            Err(SnapshotError::NotFound)
        ));
    });
}
