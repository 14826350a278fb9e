//! Gateways: they serve all data, and the cluster does not depend on them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::disk::MemoryDisk;
use minikv_base::env::{Env, clock};
use minikv_base::ids::NodeId;
use minikv_cluster::kv::{
    AccountId, Conditions, KvError, Limit, ListRequest, NewContent, NewPart, Refusal,
};
use minikv_node::{Cluster, ClusterVersion, GatewayTokens, Joining, Node, NodeOptions};
use minikv_proto::peer::message::Content;
use minikv_proto::peer::{self, peer_request};
use minikv_sim::{Delivery, Latency, Scope, Sim, SimNet};
use minikv_tests::cluster::drives::small_packs;
use minikv_tests::cluster::nodes::{CLUSTER, DATA_GROUPS, usual_latency};
use minikv_tests::cluster::objects::{content, put_bytes};
use minikv_tests::cluster::three_nodes::{SMALL, ThreeNodes};

use crate::members::world::{VALUES, World, get, key_of, until};

pub struct Gateway {
    pub node: Arc<Node>,
    pub scope: Scope,
}

impl Gateway {
    pub async fn start(world: &World, token: u32) -> Gateway {
        Gateway::join(&world.net, token).await
    }

    pub async fn join(net: &SimNet, token: u32) -> Gateway {
        Gateway::join_as(net, token, ClusterVersion::NEWEST).await
    }

    async fn join_as(net: &SimNet, token: u32, build: ClusterVersion) -> Gateway {
        let this = NodeId::of_gateway(token, &[5; 32]).0;
        let env = Env {
            disk: Arc::new(MemoryDisk::default()),
            net: net.of(this),
        };
        let mut options = NodeOptions::new("/gateway");
        options.data_groups = DATA_GROUPS;
        options.newest_version = build;
        options.limits.segment_bytes = Some(4 << 20);
        // The same limits as the simulated nodes, whose segments are short.
        options.limits.inline_bytes = 8 << 10;
        options.limits.chunk_bytes = 16 << 10;
        options.limits.packs = small_packs();
        options.cluster = Some(Cluster::Join(Joining {
            cluster: CLUSTER,
            this,
            seeds: vec![1, 2, 3],
        }));
        let scope = Scope::new("gateway".to_owned());
        let node = scope.spawn(Node::start(env, options)).await;
        let node = node.unwrap().unwrap();
        Gateway { node, scope }
    }

    /// Retries the write until it is acknowledged, as clients do.
    async fn put(&self, world: &World, value: u64) {
        let mut tries = 0;
        while let Err(error) = self.put_once(world, value).await {
            tries += 1;
            assert!(tries < 5, "{value}: {error}");
        }
    }

    async fn put_once(&self, world: &World, value: u64) -> Result<(), KvError> {
        let (kv, bucket) = (self.node.kv(), world.bucket.clone());
        let put = self.scope.enter(async move {
            put_bytes(
                &kv,
                &bucket,
                key_of(value),
                content(value),
                &value.to_string(),
            )
            .await
        });
        put.await.unwrap()
    }

    async fn get(&self, world: &World, value: u64) -> Result<Bytes, KvError> {
        let (kv, bucket) = (self.node.kv(), world.bucket.clone());
        let got = self
            .scope
            .enter(async move { get(&kv, &bucket, &key_of(value)).await });
        got.await.unwrap()
    }
}

/// The server does this each time a node starts.
pub fn allow(world: &World, node: u64, valid: &[u32]) {
    let valid = valid.iter().copied().collect();
    let tokens = GatewayTokens { valid, next: 3 };
    world.node(node).set_gateway_tokens(tokens);
}

#[test]
#[ignore = "slow"]
fn new_gateway_waits_briefly_for_reachable_nodes_to_accept_it() {
    Sim::new(30).run(async {
        let world = World::start(30, 3).await;
        world.nodes.crash(3, None);
        allow(&world, 1, &[1]);
        let gateway = Gateway::start(&world, 1).await;
        until("the gateway serves", || gateway.node.ready().is_ok()).await;
        let seconds_waited = async || {
            let began = clock::now();
            gateway.node.wait_until_accepted().await;
            began.elapsed().as_secs()
        };
        assert_eq!(seconds_waited().await, 5);
        allow(&world, 2, &[1]);
        assert_eq!(seconds_waited().await, 0);
    });
}

#[test]
#[ignore = "slow"]
fn gateway_serves_all_data_while_any_one_node_is_offline() {
    Sim::new(31).run(async {
        let world = World::start(31, 3).await;
        (1..=3).for_each(|node| allow(&world, node, &[1, 2]));
        world.fill(1).await;
        let gateway = Gateway::start(&world, 1).await;
        until("the gateway serves", || gateway.node.ready().is_ok()).await;
        for away in 1..=3 {
            world.nodes.crash(away, None);
            // Until the groups have leaders again.
            clock::sleep(Duration::from_secs(10)).await;
            let new = 4_100 + 5 * away;
            for value in [new, new + 1] {
                gateway.put(&world, value).await;
            }
            for value in VALUES.chain([new, new + 1]) {
                let got = gateway.get(&world, value).await;
                let got = got.unwrap_or_else(|error| panic!("{value} without {away}: {error}"));
                assert_eq!(got, content(value), "{value} without {away}");
            }
            world.nodes.start(away);
            until("it is back", || world.nodes.running(away).is_some()).await;
            allow(&world, away, &[1, 2]);
            clock::sleep(Duration::from_secs(15)).await;
        }
        let there = world.node(2).gateways();
        assert_eq!(there.len(), 1, "{there:?}");
        let nodes = world.node(1).cluster().await.unwrap();
        assert_eq!(nodes.len(), 3, "{nodes:?}");
        assert!(gateway.node.members().is_empty());

        gateway.node.shutdown(Duration::from_secs(5)).await;
        drop(gateway);
        clock::sleep(Duration::from_secs(10)).await;
        assert!(world.node(2).gateways().is_empty());
    });
}

/// The gateway confirms the read, so a replica that lags must notice that by itself.
#[test]
#[ignore = "slow"]
fn listing_through_a_lagging_replica_has_the_acknowledged_keys() {
    Sim::new(33).run(async {
        let world = ThreeNodes::start(33).await;
        for node in 1..=3 {
            let valid = [1].into();
            world
                .node(node)
                .set_gateway_tokens(GatewayTokens { valid, next: 2 });
        }
        while world.node(1).cluster_version() < ClusterVersion::NEWEST {
            world.node(1).upgrade_cluster().await.unwrap();
            clock::sleep(Duration::from_millis(100)).await;
        }
        let gateway = Gateway::join(&world.net, 1).await;
        until("the gateway serves", || gateway.node.ready().is_ok()).await;
        for count in 1..=30 {
            let lagging = 1 + count % 3;
            world.slow_fsyncs(lagging, Duration::from_millis(200));
            world
                .put(1 + lagging % 3, &format!("key-{count}"), SMALL)
                .await;
            let (kv, bucket) = (gateway.node.kv(), world.bucket.clone());
            let request = ListRequest {
                max: 100,
                ..ListRequest::default()
            };
            let page = gateway
                .scope
                .enter(async move { kv.list(&bucket, request).await });
            assert_eq!(page.await.unwrap().unwrap().items.len() as u64, count);
            world.slow_fsyncs(lagging, Duration::from_millis(1));
            clock::sleep(Duration::from_millis(500)).await;
        }
    });
}

#[test]
fn frame_that_times_out_causes_slow_down_unless_the_nodes_are_down() {
    for are_down in [false, true] {
        Sim::new(34).run(async move {
            let world = World::start(34, 3).await;
            (1..=3).for_each(|node| allow(&world, node, &[1]));
            let gateway = Gateway::start(&world, 1).await;
            until("the gateway serves", || gateway.node.ready().is_ok()).await;
            let (kv, conditions) = (gateway.node.kv(), Conditions::default());
            let stage = kv.open_stage(&world.bucket, key_of(1), Some(12_000), &conditions);
            let mut stage = stage.await.unwrap();
            let minute = Duration::from_secs(60);
            for node in [2, 3] {
                if are_down {
                    world.nodes.crash(node, None);
                } else {
                    world.nodes.set_latency(
                        node,
                        Latency {
                            sync: (minute, minute),
                            ..usual_latency()
                        },
                    );
                }
            }
            clock::sleep(Duration::from_secs(1)).await;
            let written = async {
                stage.write(Bytes::from(vec![1; 12_000])).await?;
                stage.finish().await.map(drop)
            };
            let error = written.await.unwrap_err();
            assert_eq!(matches!(error, KvError::SlowDown(_)), !are_down, "{error}");
        });
    }
}

/// The token has leaked. Its gateways are instructed to stop, and those with another token keep
/// serving.
#[test]
fn gateways_stop_when_their_token_is_revoked() {
    Sim::new(32).run(async {
        let world = World::start(32, 3).await;
        (1..=3).for_each(|node| allow(&world, node, &[1, 2]));
        let (one, other) = (
            Gateway::start(&world, 1).await,
            Gateway::start(&world, 2).await,
        );
        let serve = || one.node.ready().is_ok() && other.node.ready().is_ok();
        until("both serve", serve).await;
        one.put(&world, 4_001).await;
        (1..=3).for_each(|node| allow(&world, node, &[2]));
        until("the first one stops", || one.node.refused().is_some()).await;
        let why = one.node.refused().unwrap();
        assert!(why.contains("revoked"), "{why}");
        assert!(one.get(&world, 4_001).await.is_err());
        assert_eq!(other.get(&world, 4_001).await.unwrap(), content(4_001));
    });
}

#[test]
fn abort_through_a_gateway_or_any_node_frees_the_quota_at_once() {
    Sim::new(33).run(async {
        let world = World::start(33, 3).await;
        let (node, (_, scope)) = (world.node(1), world.nodes.access(1).unwrap());
        let account = AccountId::Bucket(world.bucket.id);
        let limited = scope.enter(async move {
            node.upgrade_cluster().await.unwrap();
            let limit = Limit {
                bytes: Some(1_000),
                objects: None,
            };
            node.kv().set_limit(account, limit).await.unwrap();
        });
        limited.await.unwrap();
        (1..=3).for_each(|node| allow(&world, node, &[1]));
        let gateway = Gateway::start(&world, 1).await;
        until("the gateway serves", || gateway.node.ready().is_ok()).await;
        let nodes = (1..=3).map(|node| world.nodes.access(node).unwrap());
        for (kv, scope) in nodes.chain([(gateway.node.kv(), gateway.scope.clone())]) {
            let bucket = world.bucket.clone();
            let uploads = scope.enter(async move {
                // Each upload needs the whole quota: half for a stored part, half for one in flight.
                for _ in 0..2 {
                    let created =
                        kv.create_upload(&bucket, key_of(1), Bytes::new(), Default::default());
                    let upload = created.await.unwrap().id;
                    let part = NewPart {
                        etag: "etag".into(),
                        size: 500,
                        meta: Bytes::new(),
                    };
                    let data = NewContent::Inline(Bytes::from(vec![0_u8; 500]));
                    kv.put_part(&bucket, key_of(1), upload, 1, part, data)
                        .await
                        .unwrap();
                    let _stalled = kv
                        .open_part_stage(&bucket, key_of(1), upload, Some(500))
                        .await
                        .unwrap();
                    let excess = kv
                        .open_part_stage(&bucket, key_of(1), upload, Some(1))
                        .await;
                    assert!(matches!(
                        excess,
                        Err(KvError::Refused(Refusal::QuotaExceeded))
                    ));
                    let start = clock::now();
                    kv.abort_upload(&bucket, key_of(1), upload).await.unwrap();
                    assert!(
                        clock::now() - start < Duration::from_secs(2),
                        "the abort waited for a sweep"
                    );
                }
            });
            uploads.await.unwrap();
        }
    });
}

/// Like a restarted node that hosts no group, a gateway cannot serve until a peer names the groups.
#[test]
fn node_without_groups_waits_for_each_silent_peer_only_once() {
    Sim::new(30).run(async {
        let world = World::start(30, 3).await;
        (1..=3).for_each(|node| allow(&world, node, &[1]));
        let (sender, lost) = std::sync::mpsc::channel();
        // The first two peers that the gateway queries.
        let mut silent = std::collections::BTreeSet::new();
        world.net.tap(move |sent| {
            let message: peer::Message = prost::Message::decode(sent.message.clone()).unwrap();
            if let Some(Content::Request(request)) = message.content
                && matches!(request.what, Some(peer_request::What::Directory(_)))
                && NodeId(sent.from).is_gateway()
                && (silent.len() < 2 || silent.contains(&sent.to))
            {
                silent.insert(sent.to);
                sender.send(sent.to).unwrap();
                return Delivery::Held;
            }
            Delivery::Normal
        });
        let gateway = Gateway::start(&world, 1).await;
        until("the gateway serves", || gateway.node.ready().is_ok()).await;
        world.net.tap(|_| Delivery::Normal);
        let lost: Vec<u64> = lost.try_iter().collect();
        assert!(lost.len() >= 2 && lost[0] != lost[1], "{lost:?}");
    });
}

#[test]
#[ignore = "slow"]
fn version_is_not_raised_while_an_older_gateway_serves() {
    Sim::new(35).run(async {
        let old = ClusterVersion::OLDEST;
        let world = World::start(35, 3).await;
        for node in 1..=3 {
            world.restart_as(node, ClusterVersion(old.0 + 1)).await;
        }

        (1..=3).for_each(|node| allow(&world, node, &[1, 2]));
        let gateway = Gateway::join_as(&world.net, 1, old).await;
        until("the gateway serves", || gateway.node.ready().is_ok()).await;
        gateway.node.wait_until_accepted().await;
        until("the cluster has migrated", || {
            world.node(1).cluster_version() == old
        })
        .await;
        let refused = world.nodes.upgrade().await.unwrap_err();
        assert!(refused.contains("the gateway at"), "{refused}");

        gateway.scope.kill();
        until("the gateway is gone", || {
            world.node(1).gateways().is_empty()
        })
        .await;
        world.nodes.upgrade().await.unwrap();
        let is_upgraded = |node| world.node(node).cluster_version() > old;
        until("all nodes know", || (1..=3).all(is_upgraded)).await;
        let late = Gateway::join_as(&world.net, 2, old).await;
        until("it is refused", || late.node.refused().is_some()).await;
        let why = late.node.refused().unwrap();
        assert!(
            why.contains(&format!("supports cluster version {old}")),
            "{why}"
        );
    });
}

#[test]
fn gateway_of_a_release_before_0_6_is_refused() {
    Sim::new(36).run(async {
        let world = World::start(36, 1).await;
        allow(&world, 1, &[1]);
        let old = Gateway::join_as(&world.net, 1, ClusterVersion(18)).await;
        until("it is refused", || old.node.refused().is_some()).await;
        let why = old.node.refused().unwrap();
        assert!(
            why.contains("needs version 19; run the same minikv release"),
            "{why}"
        );
    });
}
