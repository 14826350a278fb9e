//! Simulated nodes of one cluster, for tests that decide which node leads.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::{Env, clock, task};
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::types::Bucket;
use minikv_cluster::raft::handle::RaftHandle;
use minikv_sim::{Latency, LinkConditions, Scope, SimDisk, SimNet, run};
use minikv_state::{keys, read};
use minikv_storage::engine::EngineBatch;

use super::simulated;
use super::single_node::{get, make_bucket, put};
use crate::{Cluster, Founders, Joining, Node, NodeOptions};

/// Founders of a cluster, numbered from 1.
pub(crate) struct Nodes {
    running: Vec<Arc<Node>>,
    pub disks: Vec<SimDisk>,
    pub net: SimNet,
}

impl Nodes {
    pub(crate) async fn start(
        seed: u64,
        count: u64,
        disk: impl Fn(&SimDisk),
        change: impl Fn(&mut NodeOptions),
    ) -> Nodes {
        let net = SimNet::new(seed);
        let disks: Vec<SimDisk> = (1..=count)
            .map(|this| simulated::disk(seed + this))
            .collect();
        disks.iter().for_each(disk);
        let starting: Vec<_> = (1..)
            .zip(&disks)
            .map(|(this, disk)| {
                let env = Env {
                    disk: disk.env().disk,
                    net: net.of(this),
                };
                let mut options = simulated::options();
                options.cluster = Some(Cluster::Found(Founders {
                    cluster: 7,
                    this,
                    nodes: (1..=count).collect(),
                }));
                change(&mut options);
                Scope::new(format!("node {this}")).spawn(Node::start(env, options))
            })
            .collect();
        let mut running = Vec::new();
        for started in starting {
            running.push(started.await.unwrap().unwrap());
        }
        while running.iter().any(|node| node.ready().is_err()) {
            clock::sleep(Duration::from_millis(50)).await;
        }
        Nodes {
            running,
            disks,
            net,
        }
    }

    /// Three founders and two nodes that joined, after the groups have moved: no node hosts every group.
    pub(crate) async fn five_with_three_replicas(
        seed: u64,
        change: impl Fn(&mut NodeOptions),
    ) -> Nodes {
        let mut nodes = Nodes::start(seed, 3, |_| {}, &change).await;
        for this in [4, 5] {
            let disk = simulated::disk(seed + this);
            let env = Env {
                disk: disk.env().disk,
                net: nodes.net.of(this),
            };
            let mut options = simulated::options();
            options.cluster = Some(Cluster::Join(Joining {
                cluster: 7,
                this,
                seeds: vec![1, 2, 3],
            }));
            change(&mut options);
            let started = Scope::new(format!("node {this}")).spawn(Node::start(env, options));
            nodes.running.push(started.await.unwrap().unwrap());
            nodes.disks.push(disk);
        }
        clock::sleep(Duration::from_secs(30)).await;
        let hosted = nodes.running.iter().map(|node| node.replicas().len());
        assert_eq!(hosted.sum::<usize>(), 9, "three replicas of three groups");
        nodes
    }

    /// Errors of background jobs so far, by node and job.
    pub(crate) fn job_errors(&self) -> Vec<(NodeId, &'static str, u64)> {
        let by_node = self.running.iter().flat_map(|node| {
            let jobs = node.router.jobs.statuses().into_iter();
            jobs.map(|job| (node.identity.node, job.name, job.errors))
        });
        by_node.filter(|(.., errors)| *errors > 0).collect()
    }

    pub(crate) fn node(&self, node: u64) -> &Arc<Node> {
        &self.running[node as usize - 1]
    }

    pub(crate) fn raft(&self, node: u64, group: GroupId) -> RaftHandle {
        let group = self.node(node).router.groups.get(group).unwrap();
        group.raft().unwrap()
    }

    /// Makes a node the leader of a group.
    pub(crate) async fn lead(&self, group: GroupId, node: u64) {
        while !self.raft(node, group).status().leads {
            let hosts = self.running.iter();
            let mut members = hosts.filter_map(|node| node.router.groups.find(group)?.raft());
            if let Some(leader) = members.find(|raft| raft.status().leads) {
                let to = [NodeId(node).0].into();
                leader
                    .transfer_leadership(&to, Duration::from_secs(1))
                    .await;
            }
            clock::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Delays the messages between each of `distant` and all other nodes.
    pub(crate) fn set_delay(&self, distant: &[u64], delay: Duration) {
        let link = LinkConditions {
            delay,
            ..LinkConditions::default()
        };
        for node in distant {
            for other in (1..=self.running.len() as u64).filter(|other| other != node) {
                self.net.set_link(*node, other, link);
                self.net.set_link(other, *node, link);
            }
        }
    }

    /// Keys of a bucket that belong to this group.
    pub(crate) fn keys(&self, bucket: &Bucket, group: GroupId) -> impl Iterator<Item = String> {
        let map = self.node(1).router.map();
        let bucket = bucket.id;
        let keys = (0..).map(|number| format!("key-{number}"));
        keys.filter(move |key| map.home_of(bucket, key.as_bytes()).1.group == group)
    }
}

/// Clients of each node write to the group that the other node leads, several times more than fits
/// in a node's window. If a node filled its window with writes for the other node, it would have no
/// capacity for the writes that come from there.
#[test]
fn two_full_nodes_do_not_block_each_other() {
    run(1, async {
        let small_window = |options: &mut NodeOptions| options.limits.propose_window_bytes = 40_000;
        let nodes = Nodes::start(1, 2, |_| {}, small_window).await;
        let bucket = make_bucket(&nodes.node(1).kv(), "b").await;
        nodes.lead(GroupId(1), 1).await;
        nodes.lead(GroupId(2), 2).await;
        let began = clock::now();
        let mut writes = Vec::new();
        for (node, led_by_the_other) in [(1, GroupId(2)), (2, GroupId(1))] {
            for key in nodes.keys(&bucket, led_by_the_other).take(100) {
                let (kv, bucket) = (nodes.node(node).kv(), bucket.clone());
                writes.push(task::spawn(async move {
                    put(&kv, &bucket, &key, Bytes::from(vec![7; 3000])).await;
                }));
            }
        }
        for write in writes {
            write.await.unwrap();
        }
        let took = began.elapsed();
        assert!(
            took < Duration::from_secs(1),
            "{took:?} for 200 small writes"
        );
    });
}

/// Simulates hard disks, or three nodes on one disk: every fsync takes this long, from the first
/// startup on, while clients write and read through every node. Leaders are stable, writes
/// continue, and reads do not wait for other clients' writes.
fn slow_disks(seed: u64, fsync: Duration) {
    run(seed, async move {
        let slow = |disk: &SimDisk| {
            disk.set_latency(Latency {
                write: (Duration::from_micros(50), Duration::from_millis(1)),
                sync: (fsync * 8 / 10, fsync),
            });
        };
        let nodes = Nodes::start(seed, 3, slow, |_| {}).await;
        let bucket = make_bucket(&nodes.node(1).kv(), "b").await;
        clock::sleep(fsync * 20).await;
        let groups = [0, 1, 2].map(GroupId);
        let terms = || groups.map(|group| nodes.raft(1, group).status().term);
        let before = terms();
        let end = clock::now() + fsync * 250;
        let (mut writers, mut readers) = (Vec::new(), Vec::new());
        for node in 1..=3 {
            let kv = nodes.node(node).kv();
            put(&kv, &bucket, &format!("{node}"), "1".into()).await;
            for len in [900, 900, 90_000] {
                let (kv, bucket) = (kv.clone(), bucket.clone());
                writers.push(task::spawn(async move {
                    while clock::now() < end {
                        let began = clock::now();
                        let key = format!("{node}-{len}");
                        put(&kv, &bucket, &key, Bytes::from(vec![7; len])).await;
                        let took = began.elapsed();
                        // Depending on the seed, the slowest write takes 12 to 17 fsyncs.
                        assert!(took < fsync * 20, "{len} bytes in {took:?}");
                    }
                }));
            }
            let bucket = bucket.clone();
            readers.push(task::spawn(async move {
                let mut took = Vec::new();
                while clock::now() < end {
                    let began = clock::now();
                    assert_eq!(get(&kv, &bucket, &format!("{node}")).await, "1");
                    took.push(began.elapsed());
                    clock::sleep(Duration::from_millis(37)).await;
                }
                took.sort_unstable();
                took
            }));
        }
        for writer in writers {
            writer.await.unwrap();
        }
        for reader in readers {
            let took = reader.await.unwrap();
            let (median, slowest) = (took[took.len() / 2], took[took.len() - 1]);
            assert!(median < Duration::from_millis(5), "{median:?} for a read");
            // Only a replica that is missing a concurrent write waits for its disk.
            assert!(slowest < fsync * 6, "{slowest:?} for a read");
        }
        assert_eq!(terms(), before, "an election took place");
    });
}

#[test]
#[ignore = "slow"]
fn fsyncs_of_50_ms_cause_no_election() {
    slow_disks(11, Duration::from_millis(50));
}

#[test]
#[ignore = "slow"]
fn fsyncs_of_200_ms_cause_no_election() {
    slow_disks(12, Duration::from_millis(200));
}

#[test]
#[ignore = "slow"]
fn fsyncs_of_500_ms_cause_no_election() {
    slow_disks(13, Duration::from_millis(500));
}

/// The duration of some uploads through nodes 1 and 2, when node 3's disk writes `third` bytes per
/// second.
fn upload(seed: u64, third: u32) -> Duration {
    run(seed, async move {
        let usual = 20 << 20;
        let nodes = Nodes::start(seed, 3, |disk| disk.set_write_rate(usual), |_| {}).await;
        nodes.disks[2].set_write_rate(third);
        let bucket = make_bucket(&nodes.node(1).kv(), "b").await;
        let upload = |count: u64| {
            let uploads = (0..4).map(|client| {
                let (kv, bucket) = (nodes.node(1 + client % 2).kv(), bucket.clone());
                task::spawn(async move {
                    for number in 0..count {
                        let key = format!("{client}-{number}");
                        put(&kv, &bucket, &key, Bytes::from(vec![7; 500_000])).await;
                    }
                })
            });
            futures::future::try_join_all(uploads.collect::<Vec<_>>())
        };
        // The first uploads briefly wait for every replica, to see whether it keeps up.
        upload(1).await.unwrap();
        let began = clock::now();
        upload(10).await.unwrap();
        let took = began.elapsed();
        // The third replica gets its copies later.
        let lacks = || {
            let groups = [1, 2].map(|group| nodes.node(3).router.groups.get(GroupId(group)));
            let mut views = groups
                .into_iter()
                .map(|group| group.unwrap().replica.view());
            views.any(|view| !read::missing_copies_by_node(&*view).unwrap().is_empty())
        };
        let deadline = clock::now() + Duration::from_secs(120);
        while lacks() {
            assert!(clock::now() < deadline, "node 3 does not catch up");
            clock::sleep(Duration::from_millis(500)).await;
        }
        took
    })
}

/// An operator who sees that nothing is missing may take another node offline.
#[test]
fn node_with_unreadable_rows_does_not_report_copies_as_complete() {
    run(31, async {
        let nodes = Nodes::start(31, 1, |_| {}, |_| {}).await;
        let missing = || nodes.node(1).missing_copies().remove(&1).unwrap();
        assert!(missing().unwrap().is_empty());
        let group = nodes.node(1).router.groups.get(GroupId(1)).unwrap();
        let damaged = Bytes::from_static(b"\xff");
        let changes = vec![(keys::missing_count(2), Some(damaged))];
        let damage = EngineBatch {
            changes,
            applied: None,
            digest_delta: None,
        };
        group.replica.engine.write(damage).unwrap();
        missing().unwrap_err();
    });
}

/// One replica's disk is ten times slower than the others. Uploads run at the speed of the other
/// two.
#[test]
#[ignore = "slow"]
fn slow_third_disk_does_not_limit_upload_speed() {
    // The median, because a single schedule can include waits of up to a second.
    let mut times = [21, 22, 23, 24, 25].map(|seed| upload(seed, 2 << 20));
    times.sort_unstable();
    let (equal, slow) = (upload(21, 20 << 20), times[2]);
    println!("{equal:?} with three equal disks, {slow:?} with a slow one");
    assert!(slow < equal * 5 / 4, "{slow:?} instead of {equal:?}");
}
