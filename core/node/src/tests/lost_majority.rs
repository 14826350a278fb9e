//! Simulated clusters that permanently lose their quorum, and the operator's recovery of the
//! surviving nodes.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::{Env, clock, task};
use minikv_base::types::Bucket;
use minikv_sim::{Poller, PowerCut, Scope, SimDisk, SimNet, run};

use super::simulated;
use super::single_node::{get, make_bucket, put};
use crate::{Cluster, Founders, Joining, Node, RecoveryPlan, RecoveryRefused, StartError};

struct Running {
    node: Arc<Node>,
    scope: Scope,
}

pub(super) struct World {
    net: SimNet,
    founders: u64,
    disks: BTreeMap<u64, SimDisk>,
    running: BTreeMap<u64, Running>,
}

const TIMEOUT: Duration = Duration::from_secs(60);

impl World {
    pub(super) async fn start(seed: u64, founders: u64) -> World {
        let disks = (1..=founders).map(|node| (node, simulated::disk(seed * 100 + node)));
        let mut world = World {
            net: SimNet::new(seed),
            founders,
            disks: disks.collect(),
            running: BTreeMap::new(),
        };
        for node in 1..=founders {
            world.run(node).await.unwrap();
        }
        for node in 1..=founders {
            world.until_ready(node).await;
        }
        world
    }

    pub(super) async fn run(&mut self, this: u64) -> Result<(), StartError> {
        let disk = self
            .disks
            .entry(this)
            .or_insert_with(|| simulated::disk(this));
        let env = Env {
            disk: disk.env().disk,
            net: self.net.of(this),
        };
        let mut options = simulated::options();
        let nodes: Vec<u64> = (1..=self.founders).collect();
        options.cluster = Some(match nodes.contains(&this) {
            true => Cluster::Found(Founders {
                cluster: 7,
                this,
                nodes,
            }),
            false => Cluster::Join(Joining {
                cluster: 7,
                this,
                seeds: nodes,
            }),
        });
        let scope = Scope::new(format!("node {this}"));
        let node = scope.spawn(Node::start(env, options)).await.unwrap()?;
        self.running.insert(this, Running { node, scope });
        Ok(())
    }

    pub(super) fn kill(&mut self, node: u64) {
        let dead = self.running.remove(&node).unwrap();
        dead.scope.kill();
        let disk = self.disks.get_mut(&node).unwrap();
        *disk = disk.after_kill();
    }

    pub(super) fn node(&self, node: u64) -> &Arc<Node> {
        &self.running[&node].node
    }

    async fn until_ready(&self, node: u64) {
        Poller::within(TIMEOUT)
            .every_ms(50)
            .until("the node is ready", || {
                self.node(node)
                    .ready()
                    .map_err(|why| format!("node {node}: {why}"))
            })
            .await;
    }

    /// Acts as an operator who reviews the recovery plan and confirms it.
    async fn give_up(&self, on: u64, lost: &[u64]) -> Result<RecoveryPlan, RecoveryRefused> {
        let Running { node, scope } = &self.running[&on];
        let (node, lost) = (node.clone(), lost.to_vec());
        let done = scope.enter(async move {
            let plan = node.plan_recovery(&lost).await?;
            node.give_up_nodes(&lost, plan.incarnation).await
        });
        let killed = Err(RecoveryRefused::Failed("killed".to_owned()));
        done.await.unwrap_or(killed)
    }

    async fn fill(&self, through: u64, bucket: &Bucket, keys: std::ops::Range<u64>) {
        for key in keys {
            let kv = self.node(through).kv();
            put(&kv, bucket, &format!("key-{key}"), value(key)).await;
        }
    }

    async fn check(&self, through: u64, bucket: &Bucket, keys: std::ops::Range<u64>) {
        for key in keys {
            let got = get(&self.node(through).kv(), bucket, &format!("key-{key}")).await;
            assert_eq!(got, value(key), "key {key} through node {through}");
        }
    }

    async fn until_refused(&self, node: u64) {
        let why = Poller::within(TIMEOUT)
            .every_ms(50)
            .until("the node is rejected", || {
                self.node(node)
                    .refused()
                    .ok_or_else(|| format!("node {node} was not rejected"))
            })
            .await;
        assert!(
            why.contains("was given up") && why.contains("--join"),
            "{why}"
        );
    }

    /// Waits until exactly these nodes are the members of every group.
    async fn until_all_lie_on(&self, nodes: &[u64]) {
        Poller::within(TIMEOUT)
            .until("the groups have moved", || {
                let voters = self.node(nodes[0]).settled_voters();
                if voters.len() == 3 && voters.values().all(|voters| voters == nodes) {
                    return Ok(());
                }
                let waiting = self.node(nodes[0]).waiting_changes();
                Err(format!("{voters:?} {waiting:?}"))
            })
            .await;
    }
}

/// Every third one is large.
fn value(key: u64) -> Bytes {
    let len = [100, 3_000, 90_000][key as usize % 3];
    Bytes::from(vec![key as u8; len])
}

/// Two of three nodes are destroyed. The third continues with every write that was acknowledged
/// while all were online. The lost nodes reappear and are rejected. New nodes join, and every group
/// has three replicas again.
#[test]
#[ignore = "slow"]
fn last_of_three_nodes_recovers_the_cluster() {
    run(1, async {
        let mut world = World::start(31, 3).await;
        let bucket = make_bucket(&world.node(1).kv(), "b").await;
        world.fill(1, &bucket, 0..12).await;
        // The third copy of a large object may be written after the response.
        clock::sleep(Duration::from_secs(5)).await;
        world.kill(1);
        let refused = world.give_up(3, &[1]).await;
        assert_eq!(refused, Err(RecoveryRefused::HasMajority));
        let refused = world.give_up(3, &[1, 2]).await;
        assert_eq!(refused, Err(RecoveryRefused::Answers { node: 2, by: 3 }));
        world.kill(2);
        let refused = world.give_up(3, &[1]).await;
        assert!(matches!(
            refused,
            Err(RecoveryRefused::Silent { node: 2, .. })
        ));

        let began = clock::now();
        let plan = world.give_up(3, &[1, 2]).await.unwrap();
        assert_eq!((plan.incarnation, plan.survivors), (1, vec![3]));
        let lost = [1, 2, 3].map(|node| world.node(3).was_declared_lost(node));
        assert_eq!(lost, [true, true, false]);
        world.check(3, &bucket, 0..12).await;
        world.fill(3, &bucket, 12..24).await;
        let took = began.elapsed();
        assert!(took < Duration::from_secs(8), "{took:?}");

        // The two lost nodes would be a quorum of the old cluster.
        world.run(1).await.unwrap();
        world.run(2).await.unwrap();
        world.until_refused(1).await;
        world.until_refused(2).await;
        world.kill(3);
        for node in [1, 2] {
            world.kill(node);
            world.run(node).await.unwrap();
            world.until_refused(node).await;
        }
        world.run(3).await.unwrap();
        world.until_ready(3).await;
        world.check(3, &bucket, 0..24).await;

        for new in [1001, 1002] {
            world.run(new).await.unwrap();
        }
        world.until_all_lie_on(&[3, 1001, 1002]).await;
        world.kill(3);
        clock::sleep(Duration::from_secs(6)).await;
        world.until_ready(1001).await;
        world.check(1001, &bucket, 0..24).await;
    });
}

/// Runs recovery on node 2, which loses power at the given disk operation, and then repeats the
/// command. Returns the number of disk operations of the first attempt.
fn recover_cut_off_at(operation: Option<u64>) -> u64 {
    run(2, async move {
        let mut world = World::start(32, 3).await;
        let bucket = make_bucket(&world.node(1).kv(), "b").await;
        world.fill(1, &bucket, 0..6).await;
        clock::sleep(Duration::from_secs(5)).await;
        world.kill(1);
        world.kill(3);
        let disk = world.disks[&2].clone();
        let before = disk.op_count();
        if let Some(operation) = operation {
            disk.hang_after_crash();
            disk.crash_at(before + operation);
        }
        let first = clock::timeout(Duration::from_secs(10), world.give_up(2, &[1, 3])).await;
        let operations = disk.op_count() - before;
        if operation.is_none() {
            first.unwrap().unwrap();
        }
        world.running.remove(&2).unwrap().scope.kill();
        let after = world.disks.get_mut(&2).unwrap();
        *after = after.after_power_cut(&PowerCut::None);
        world.run(2).await.unwrap();
        clock::sleep(Duration::from_secs(3)).await;
        match world.give_up(2, &[1, 3]).await {
            Ok(_) | Err(RecoveryRefused::HasMajority) => {}
            Err(error) => panic!("cut off at {operation:?}: {error}"),
        }
        world.until_ready(2).await;
        world.check(2, &bucket, 0..6).await;
        world.fill(2, &bucket, 6..9).await;
        world.run(1).await.unwrap();
        world.until_refused(1).await;
        operations
    })
}

/// The survivor loses power at any point during recovery. Repeating the command either resumes it
/// or finds it complete.
#[test]
#[ignore = "slow"]
fn recovery_interrupted_at_any_point_can_be_repeated() {
    let operations = recover_cut_off_at(None);
    for part in 0..12 {
        recover_cut_off_at(Some(operations * part / 12));
    }
}

/// Three of five nodes are lost. One survivor was partitioned earlier, so only the other has the
/// newest writes. They recover together.
#[test]
fn two_of_five_nodes_recover_with_the_data_of_both() {
    run(3, async {
        let mut world = World::start(33, 5).await;
        let bucket = make_bucket(&world.node(1).kv(), "b").await;
        world.fill(1, &bucket, 0..6).await;
        for other in [2, 3, 4, 5] {
            world.net.cut(1, other);
            world.net.cut(other, 1);
        }
        clock::sleep(Duration::from_secs(5)).await;
        world.fill(4, &bucket, 6..12).await;
        clock::sleep(Duration::from_secs(5)).await;
        [2, 3, 5].into_iter().for_each(|node| world.kill(node));
        let refused = world.give_up(1, &[2, 3, 5]).await;
        assert!(matches!(
            refused,
            Err(RecoveryRefused::Silent { node: 4, .. })
        ));
        world.net.clear_cuts();
        clock::sleep(Duration::from_secs(3)).await;
        let refused = world.give_up(4, &[2, 3, 5]).await;
        assert!(
            matches!(refused, Err(RecoveryRefused::AskFirst { first: 1, .. })),
            "{refused:?}"
        );
        let plan = world.give_up(1, &[2, 3, 5]).await.unwrap();
        assert_eq!(plan.survivors, [1, 4]);
        for node in [1, 4] {
            world.until_ready(node).await;
            world.check(node, &bucket, 0..12).await;
        }
        world.fill(1, &bucket, 12..15).await;
        world.run(2).await.unwrap();
        world.until_refused(2).await;
        world.run(1001).await.unwrap();
        world.until_all_lie_on(&[1, 4, 1001]).await;
        world.check(4, &bucket, 0..15).await;
    });
}

/// The earlier read waits for the lost leader, through the Raft instance that the takeover stops.
#[test]
fn read_after_a_takeover_does_not_wait_for_an_earlier_one() {
    for seed in 0..6 {
        run(seed, async move {
            let mut world = World::start(seed, 3).await;
            make_bucket(&world.node(1).kv(), "b").await;
            clock::sleep(Duration::from_secs(3)).await;
            (1..=3).for_each(|node| world.kill(node));
            let last = 1 + seed % 3;
            world.run(last).await.unwrap();
            let (node, kv) = (world.node(last), world.node(last).kv());
            let earlier = task::spawn(async move { kv.bucket("b").await });
            clock::sleep(Duration::from_millis(300 * (seed / 3))).await;

            assert_eq!(node.take_over_own_groups().await.unwrap(), []);
            let began = clock::now();
            assert!(node.kv().bucket("b").await.unwrap().is_some());
            assert!(began.elapsed() < Duration::from_secs(2), "seed {seed}");
            earlier.abort();
        });
    }
}
