//! A large cluster with drives: it grows, idles, serves, loses a zone, loses a node, and drains one.
//!
//! `MINIKV_SCALE_NODES` sets the number of nodes (default 10). From 64 nodes, there are 64 groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::{Env, clock};
use minikv_cluster::kv::{Bucket, CreateBucket, Versioning};
use minikv_node::drives::DriveOptions;
use minikv_node::{Cluster, Founders, Joining, Limits, Node, NodeOptions, Overview};
use minikv_proto::peer::message::Content;
use minikv_proto::peer::{self, peer_request};
use minikv_sim::{Delivery, Scope, Sim, SimDisk, SimNet};
use minikv_tests::Poller;
use minikv_tests::client::TENANT;
use minikv_tests::cluster::drives::{NodeDrives, small_packs};
use minikv_tests::cluster::nodes::{CLUSTER, usual_latency};
use minikv_tests::cluster::objects::put_bytes;
use minikv_tests::world::small_options;
use parking_lot::Mutex;
use prost::Message;

use crate::members::world::{get, key_of};

const SECOND: Duration = Duration::from_secs(1);
const ZONES: u64 = 5;
const REBUILD_AFTER: Duration = Duration::from_secs(20);
const OBJECT_BYTES: usize = 20_000;

struct Member {
    node: Arc<Node>,
    scope: Scope,
    drives: NodeDrives,
}

struct LargeCluster {
    net: SimNet,
    members: BTreeMap<u64, Member>,
    groups: u16,
}

#[derive(Default)]
struct Traffic {
    sent_by: BTreeMap<u64, u64>,
    bytes: u64,
    /// Requests to and from each node, by kind.
    kinds: BTreeMap<u64, BTreeMap<String, u64>>,
    /// Requests that a replica of group 0 has to serve.
    for_directory: u64,
}

impl LargeCluster {
    async fn add(&mut self, this: u64) {
        let (disk, mut drives) = (SimDisk::new(this), NodeDrives::new(this, 1));
        disk.set_capacity(1 << 30);
        disk.set_latency(usual_latency());
        let env = Env {
            disk: drives.boot(&disk).unwrap().env().disk,
            net: self.net.of(this),
        };
        let small = small_options();
        let mut options = NodeOptions {
            data_groups: self.groups,
            cluster: Some(match this {
                1 => Cluster::Found(Founders {
                    cluster: CLUSTER,
                    this,
                    nodes: vec![1],
                }),
                _ => Cluster::Join(Joining {
                    cluster: CLUSTER,
                    this,
                    seeds: vec![1],
                }),
            }),
            drives: DriveOptions {
                paths: drives.paths(),
                ..DriveOptions::default()
            },
            limits: Limits {
                segment_bytes: Some(256 << 10),
                chunk_bytes: 32 << 10,
                inline_bytes: 4 << 10,
                overlay_bytes: 1 << 20,
                rebuild_nodes_after: REBUILD_AFTER,
                ..Limits::default()
            },
            ..small
        };
        let packs = small_packs();
        let limits = &mut options.limits.packs;
        (limits.pack_bytes, limits.block_bytes, limits.cell_blocks) =
            (packs.pack_bytes, packs.block_bytes, packs.cell_blocks);
        limits.pack_after = packs.pack_after;
        options.presence.zone = format!("zone-{}", this % ZONES);
        options.presence.disk = this.to_be_bytes().to_vec();
        let scope = Scope::new(format!("node {this}"));
        let node = scope
            .spawn(Node::start(env, options))
            .await
            .unwrap()
            .unwrap();
        while node.ready().is_err() {
            clock::sleep(Duration::from_millis(20)).await;
        }
        self.members.insert(
            this,
            Member {
                node,
                scope,
                drives,
            },
        );
    }

    async fn on<F: Future>(&self, node: u64, call: impl FnOnce(Arc<Node>) -> F) -> F::Output {
        let member = &self.members[&node];
        member.scope.enter(call(member.node.clone())).await.unwrap()
    }

    async fn overview(&self) -> Overview {
        self.on(1, |node| async move { node.overview().await })
            .await
            .unwrap()
    }

    /// Waits until no group is moving and `holds`, and returns how long that took.
    async fn settle(&self, holds: impl Fn(&Overview) -> bool) -> Duration {
        let began = clock::now();
        Poller::within_secs(600)
            .every_ms(2000)
            .until_async("the groups have settled", || async {
                let seen = self.overview().await;
                if seen.groups.iter().all(|group| group.settled) && holds(&seen) {
                    return Ok(began.elapsed());
                }
                Err(format!("{:#?}", seen.groups))
            })
            .await
    }

    async fn traffic(&self, during: impl Future) -> Traffic {
        let traffic = Arc::new(Mutex::new(Traffic::default()));
        let counted = traffic.clone();
        self.net.tap(move |sent| {
            let mut traffic = counted.lock();
            *traffic.sent_by.entry(sent.from).or_default() += 1;
            traffic.bytes += sent.message.len() as u64;
            if let Some(Content::Request(asked)) =
                peer::Message::decode(sent.message.clone()).unwrap().content
            {
                let what = format!("{:?}", asked.what);
                let kind = what.split('(').nth(1).unwrap_or_default();
                for node in [sent.from, sent.to] {
                    *traffic
                        .kinds
                        .entry(node)
                        .or_default()
                        .entry(kind.to_owned())
                        .or_default() += 1;
                }
                traffic.for_directory += u64::from(match asked.what {
                    Some(peer_request::What::ReadTerms(terms)) => terms.groups.contains(&0),
                    Some(peer_request::What::Rows(_) | peer_request::What::ReadIndex(_)) => {
                        asked.group == 0
                    }
                    _ => false,
                });
            }
            Delivery::Normal
        });
        during.await;
        self.net.tap(|_| Delivery::Normal);
        std::mem::take(&mut traffic.lock())
    }

    async fn assert_readable(&self, bucket: &Bucket, objects: u64) {
        for value in (0..objects).step_by(objects as usize / 20) {
            let bucket = bucket.clone();
            let read = self.on(1, |node| async move {
                get(&node.kv(), &bucket, &key_of(value)).await
            });
            assert_eq!(read.await.unwrap(), vec![value as u8; OBJECT_BYTES]);
        }
    }
}

fn groups_of(seen: &Overview, node: u64) -> &[u16] {
    &seen.nodes[node as usize - 1].groups
}

#[test]
#[ignore = "slow"]
fn large_cluster_is_quiet_and_heals_itself() {
    let count: u64 = std::env::var("MINIKV_SCALE_NODES").map_or(10, |count| count.parse().unwrap());
    Sim::new(1).run(async move {
        let groups = if count >= 64 { 64 } else { 8 };
        let mut cluster = LargeCluster {
            net: SimNet::new(1),
            members: BTreeMap::new(),
            groups,
        };
        for node in 1..=count {
            cluster.add(node).await;
        }
        let is_spread = |seen: &Overview| {
            seen.groups[0].planned.len() == 5
                && seen
                    .nodes
                    .iter()
                    .all(|node| node.groups.iter().any(|group| *group != 0))
        };
        println!(
            "settled {:?} after the last join",
            cluster.settle(is_spread).await
        );

        let create = CreateBucket {
            name: "bucket".to_owned(),
            tenant: TENANT,
            owner: "owner".to_owned(),
            versioning: Versioning::Off,
            lock: false,
            settings: Default::default(),
        };
        let bucket = cluster
            .on(
                1,
                |node| async move { node.kv().create_bucket(create).await },
            )
            .await
            .unwrap();
        let (cluster, objects) = (&cluster, count * count / 2);
        let puts = (0..objects).map(|value| {
            let bucket = bucket.clone();
            cluster.on(1 + value % count, move |node| async move {
                put_bytes(
                    &node.kv(),
                    &bucket,
                    key_of(value),
                    vec![value as u8; OBJECT_BYTES].into(),
                    "etag",
                )
                .await
            })
        });
        futures::future::try_join_all(puts).await.unwrap();
        clock::sleep(60 * SECOND).await;
        let fills: Vec<u64> = cluster
            .members
            .values()
            .map(|member| {
                member.drives.disks()[0]
                    .files()
                    .iter()
                    .map(|(_, len)| len)
                    .sum()
            })
            .collect();
        let (least, most) = (fills.iter().min().unwrap(), fills.iter().max().unwrap());
        println!(
            "bytes per drive: {least} to {most}, mean {}",
            fills.iter().sum::<u64>() / count
        );

        let idle = cluster.traffic(clock::sleep(30 * SECOND)).await;
        let (all, busiest) = (
            idle.sent_by.values().sum::<u64>(),
            idle.sent_by.values().max().unwrap() / 30,
        );
        println!(
            "idle: {} messages per node and second, {busiest} from the busiest node, {} bytes each",
            all / count / 30,
            idle.bytes / all
        );
        let (node, _) = idle.sent_by.iter().max_by_key(|(_, sent)| **sent).unwrap();
        println!(
            "requests of the busiest node in 30 s: {:?}",
            idle.kinds[node]
        );
        assert!(busiest <= 150);

        for clients in [1, 10, 100] {
            let lookups = (0..clients * count).map(|client| {
                cluster.on(1 + client % count, |node| async move {
                    for _ in 0..10 {
                        node.kv().bucket("bucket").await.unwrap().unwrap();
                    }
                })
            });
            let messages = cluster
                .traffic(futures::future::join_all(lookups))
                .await
                .for_directory;
            println!(
                "{} bucket lookups by {clients} clients per node: {messages} requests to group 0",
                10 * clients * count
            );
            assert!(messages < 100 * count);
        }

        let before = cluster.overview().await;
        let zone = || {
            cluster
                .members
                .iter()
                .filter(|(node, _)| *node % ZONES == 2)
        };
        zone().for_each(|(_, member)| member.scope.pause());
        clock::sleep(2 * REBUILD_AFTER).await;
        cluster.assert_readable(&bucket, objects).await;
        for (now, then) in cluster.overview().await.groups.iter().zip(&before.groups) {
            assert_eq!(
                now.planned, then.planned,
                "replicas moved during a zone outage"
            );
        }
        zone().for_each(|(_, member)| member.scope.resume());
        cluster
            .settle(|seen| seen.nodes.iter().all(|node| node.down.is_none()))
            .await;

        cluster
            .on(1, |node| async move { node.set_maintenance(3, true).await })
            .await
            .unwrap();
        cluster.members[&3].scope.kill();
        clock::sleep(2 * REBUILD_AFTER).await;
        assert_eq!(
            groups_of(&cluster.overview().await, 3),
            groups_of(&before, 3)
        );
        cluster
            .on(
                1,
                |node| async move { node.set_maintenance(3, false).await },
            )
            .await
            .unwrap();
        let healed = cluster.settle(|seen| groups_of(seen, 3).is_empty()).await;
        println!("the replicas of a lost node were rebuilt in {healed:?}");

        cluster
            .on(1, |node| async move { node.drain(4).await })
            .await
            .unwrap();
        println!(
            "a node was drained in {:?}",
            cluster.settle(|seen| groups_of(seen, 4).is_empty()).await
        );
        cluster.assert_readable(&bucket, objects).await;
    });
}
