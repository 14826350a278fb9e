//! Simulated stores of an older build. The stores of real releases are in `tests/released`.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::path::Path;

use minikv_base::env::Env;
use minikv_base::env::disk::Open;
use minikv_base::ids::NodeId;
use minikv_base::types::{Bucket, Conditions, VersionSelector};
use minikv_proto::entry as wire;
use minikv_proto::peer::{self, message::Content, peer_request, reply};
use minikv_sim::{Delivery, Scope, SimDisk, SimNet, run};
use minikv_state::cluster_version::VersionRow;
use minikv_state::entry::Body;
use minikv_state::group_time::UntrustedPeriods;
use minikv_state::read;
use prost::Message;

use super::*;
use crate::backup::tests::{read_all, restored};
use crate::tests::simulated;
use crate::tests::single_node::{get, keys, make_bucket, put};
use crate::{Cluster, Founders, Joining, Node};

/// The version of release 0.3.
const OLD: ClusterVersion = ClusterVersion(11);
const NEW: ClusterVersion = ClusterVersion::NEWEST;
const KEYS: usize = 8;

fn build(newest_version: ClusterVersion) -> NodeOptions {
    NodeOptions {
        newest_version,
        ..simulated::options()
    }
}

async fn seconds(count: u64) {
    clock::sleep(Duration::from_secs(count)).await;
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = clock::now() + Duration::from_secs(60);
    while !holds() {
        assert!(clock::now() < deadline, "timed out: {what}");
        clock::sleep(Duration::from_millis(20)).await;
    }
}

/// Writes some objects, and starts change feeds in their old format.
async fn fill(node: &Node) -> Bucket {
    let bucket = make_bucket(&node.kv(), "b").await;
    for group in node.router.data_groups().unwrap() {
        let feed = Body::KeepChanges(wire::KeepChanges {
            limit: 1_000,
            record_uncovered: false,
            record_contents: false,
        });
        group.propose_idempotent(feed).await.unwrap();
    }
    for key in (0..KEYS).map(|key| key.to_string()) {
        put(&node.kv(), &bucket, &key, key.clone().into()).await;
    }
    bucket
}

async fn assert_whole(node: &Node, bucket: &Bucket) {
    for key in (0..KEYS).map(|key| key.to_string()) {
        assert_eq!(get(&node.kv(), bucket, &key).await, key);
    }
    assert_eq!(keys(&node.kv(), bucket).await.len(), KEYS);
}

fn version_row(node: &Node) -> VersionRow {
    VersionRow::read(&*node.router.directory().unwrap().replica.view()).unwrap()
}

/// Whether this node's replicas have each of the rows that the migration adds.
fn steps(node: &Node) -> Vec<bool> {
    let mut done = vec![version_row(node).version() >= ClusterVersion::OLDEST];
    for group in node.router.groups.data() {
        let view = group.replica.view();
        done.extend([
            UntrustedPeriods::read(&*view).unwrap().are_recorded(),
            key_index::is_complete(&*view).unwrap(),
        ]);
    }
    done
}

fn has_old_feeds(node: &Node) -> bool {
    let mut groups = node.router.groups.data();
    groups.any(|group| read::feed_needs_upgrade(&*group.replica.view()).unwrap())
}

fn has_begun(node: &Node) -> bool {
    steps(node).contains(&true)
}

async fn until_migrated(node: &Node) {
    until("the migration ends", || {
        !steps(node).contains(&false) && !has_old_feeds(node)
    })
    .await;
}

/// A killed single node.
async fn old_store(options: NodeOptions) -> (SimDisk, Bucket) {
    let (disk, scope) = (simulated::disk(1), Scope::new("old"));
    disk.set_capacity(256 << 20);
    let env = disk.env();
    let created = scope.spawn(async move {
        let node = Node::start(env, options).await.unwrap();
        let bucket = fill(&node).await;
        assert!(!has_begun(&node) && has_old_feeds(&node));
        (node, bucket)
    });
    let (_node, bucket) = created.await.unwrap();
    scope.kill();
    (disk.after_kill(), bucket)
}

#[test]
fn old_store_migrates_by_itself_and_keeps_its_initial_version() {
    for (created_with, initial) in [(ClusterVersion::FIRST, 0), (OLD, OLD.0)] {
        run(1, async move {
            let (disk, bucket) = old_store(build(created_with)).await;
            let node = Node::start(disk.env(), build(NEW)).await.unwrap();
            until_migrated(&node).await;
            let row = version_row(&node).row;
            assert_eq!((row.version, row.initial), (19, initial));
            assert_whole(&node, &bucket).await;
            node.shutdown(Duration::from_secs(5)).await;
            let refused = Node::start(disk.env(), build(ClusterVersion(18))).await;
            assert!(matches!(
                refused,
                Err(StartError::NewerFormat { found: 19, .. })
            ));
        });
    }
}

#[test]
#[ignore = "slow"]
fn migration_survives_a_kill_or_a_power_cut_at_any_disk_operation() {
    run(2, async {
        let (disk, bucket) = old_store(build(OLD)).await;
        disk.record_states(true);
        let first = disk.op_count();
        let node = Node::start(disk.env(), build(NEW)).await.unwrap();
        until_migrated(&node).await;
        let last = disk.op_count();
        node.shutdown(Duration::from_secs(5)).await;

        let (mut rolled_back, mut locked_out) = (0, 0);
        for killed in (first..=last).filter_map(|op| disk.state_before(op)) {
            let cuts = killed.power_cuts();
            let without_power = cuts.first().map(|cut| killed.after_power_cut(cut));
            for state in without_power.into_iter().chain([killed]) {
                match Node::start(state.after_kill().env(), build(OLD)).await {
                    Ok(old) => {
                        assert!(!has_begun(&old), "an old build can read new entries");
                        old.shutdown(Duration::ZERO).await;
                        rolled_back += 1;
                    }
                    Err(StartError::NewerFormat { .. }) => locked_out += 1,
                    Err(error) => panic!("{error}"),
                }
                let node = Node::start(state.env(), build(NEW)).await.unwrap();
                until_migrated(&node).await;
                assert_eq!(version_row(&node).row.initial, OLD.0);
                assert_whole(&node, &bucket).await;
                node.shutdown(Duration::ZERO).await;
            }
        }
        assert!(
            rolled_back > 10 && locked_out > 10,
            "{rolled_back}, {locked_out}"
        );
    });
}

#[test]
fn old_store_on_a_full_disk_serves_reads_and_deletes_and_migrates_later() {
    run(3, async {
        let (disk, bucket) = old_store(build(OLD)).await;
        let filler = disk.open(Path::new("/filler"), Open::CreateNew).unwrap();
        filler
            .allocate(disk.space(Path::new("/data")).unwrap().free)
            .unwrap();
        drop(filler);
        let node = Node::start(disk.env(), build(NEW)).await.unwrap();
        seconds(20).await;
        assert!(!has_begun(&node));
        assert_whole(&node, &bucket).await;
        let (kv, any) = (node.kv(), Conditions::default());
        let deleted = kv.delete(&bucket, "0".into(), VersionSelector::Current, any);
        deleted.await.unwrap();
        // An older release could not read what this node may have written.
        let backup = node.begin_backup().await.unwrap();
        assert_eq!(backup.version, ClusterVersion::OLDEST);

        disk.remove(Path::new("/filler")).unwrap();
        until_migrated(&node).await;
        assert_eq!(keys(&kv, &bucket).await.len(), KEYS - 1);
    });
}

#[test]
fn restored_backup_of_an_old_store_migrates() {
    run(4, async {
        let node = Node::start(simulated::disk(4).env(), build(OLD))
            .await
            .unwrap();
        let bucket = fill(&node).await;
        let backup = read_all(&node, node.begin_backup().await.unwrap()).await;
        assert_eq!(backup.moment.version, OLD);
        let copy = restored(backup, &simulated::disk(5)).await;
        until_migrated(&copy).await;
        assert_eq!(version_row(&copy).row.initial, OLD.0);
        assert_whole(&copy, &bucket).await;
    });
}

/// Three founders. Nodes with higher IDs join.
struct OldCluster {
    net: SimNet,
    disks: BTreeMap<u64, SimDisk>,
    running: BTreeMap<u64, (Scope, Arc<Node>)>,
}

impl OldCluster {
    async fn found(version: ClusterVersion) -> (OldCluster, Bucket) {
        let mut cluster = OldCluster {
            net: SimNet::new(1),
            disks: (1..=4).map(|node| (node, simulated::disk(node))).collect(),
            running: BTreeMap::new(),
        };
        cluster.announce_no_old_versions();
        for node in 1..=3 {
            cluster.start(node, version).await.unwrap();
        }
        cluster.until_ready(&[1, 2, 3]).await;
        let bucket = fill(cluster.node(1)).await;
        seconds(2).await;
        (cluster, bucket)
    }

    /// Like the real releases, an old build does not say what it supports unless it is asked.
    fn announce_no_old_versions(&self) {
        let net = self.net.clone();
        self.net.tap(move |sent| {
            let mut message = peer::Message::decode(sent.message.clone()).unwrap();
            let newest = match &mut message.content {
                Some(Content::Request(peer::PeerRequest {
                    what: Some(peer_request::What::Boot(it)),
                    ..
                })) => &mut it.newest,
                Some(Content::Reply(peer::Reply { what: Some(what) })) => match what {
                    reply::What::Booted(it) => &mut it.newest,
                    reply::What::Directory(it) => &mut it.newest,
                    _ => return Delivery::Normal,
                },
                _ => return Delivery::Normal,
            };
            if *newest != OLD.0 {
                return Delivery::Normal;
            }
            *newest = 0;
            net.deliver(sent.from, sent.to, message.encode_to_vec().into());
            Delivery::Held
        });
    }

    async fn start(&mut self, this: u64, version: ClusterVersion) -> Result<(), StartError> {
        let env = Env {
            disk: self.disks[&this].env().disk,
            net: self.net.of(this),
        };
        let (mut options, cluster, nodes) = (build(version), 7, vec![1, 2, 3]);
        options.cluster = Some(if nodes.contains(&this) {
            Cluster::Found(Founders {
                cluster,
                this,
                nodes,
            })
        } else {
            Cluster::Join(Joining {
                cluster,
                this,
                seeds: nodes,
            })
        });
        let scope = Scope::new(format!("node {this}"));
        let node = scope.spawn(Node::start(env, options)).await.unwrap()?;
        self.running.insert(this, (scope, node));
        Ok(())
    }

    fn kill(&mut self, node: u64) {
        self.running.remove(&node).unwrap().0.kill();
        self.disks.insert(node, self.disks[&node].after_kill());
    }

    fn node(&self, node: u64) -> &Node {
        &self.running[&node].1
    }

    async fn until_ready(&self, nodes: &[u64]) {
        let is_ready = |node: &u64| self.node(*node).ready().is_ok();
        until("the nodes are ready", || nodes.iter().all(is_ready)).await;
    }

    /// Upgrades nodes 1 and 2 together, while node 3 does not respond.
    async fn upgrade_majority(&mut self, bucket: &Bucket) {
        self.kill(1);
        self.kill(2);
        for node in [1, 2] {
            self.start(node, NEW).await.unwrap();
        }
        for node in [1, 2] {
            until_migrated(self.node(node)).await;
            assert_eq!(version_row(self.node(node)).row.initial, OLD.0);
            assert_whole(self.node(node), bucket).await;
        }
    }

    /// Checks that node 3 has received nothing, and then upgrades it.
    async fn upgrade_last_node(&mut self, bucket: &Bucket) {
        seconds(20).await;
        assert!(!has_begun(self.node(3)), "the old build got new entries");
        let (peers, request) = (self.node(3).host.peers.clone().unwrap(), peer::Report {});
        let response = peers.ask(
            NodeId(1),
            GroupId(0),
            peer_request::What::Report(request),
            INTERVAL,
        );
        let why = response.await.unwrap_err().to_string();
        assert!(why.contains("node 3 runs a release before 0.6"), "{why}");
        let jobs = self.node(1).router.jobs.statuses();
        assert!(
            format!("{jobs:?}").contains("node 3 runs a release before 0.6"),
            "{jobs:?}"
        );
        assert_whole(self.node(1), bucket).await;

        self.kill(3);
        let began = clock::now();
        self.start(3, NEW).await.unwrap();
        assert!(
            began.elapsed() < Duration::from_secs(3),
            "the migrated nodes did not respond"
        );
        until_migrated(self.node(3)).await;
        assert_whole(self.node(3), bucket).await;
    }
}

#[test]
fn cluster_migrates_without_a_node_which_rejoins_only_after_its_upgrade() {
    run(5, async {
        let (mut cluster, bucket) = OldCluster::found(OLD).await;
        cluster.kill(3);
        cluster.upgrade_majority(&bucket).await;
        cluster.start(3, OLD).await.unwrap();
        cluster.upgrade_last_node(&bucket).await;
    });
}

/// Its boot was confirmed before the upgrade, so it would accept entries.
#[test]
fn old_node_that_was_only_cut_off_gets_no_new_entries() {
    run(6, async {
        let (mut cluster, bucket) = OldCluster::found(OLD).await;
        cluster.net.tap(|_| Delivery::Normal);
        for other in [1, 2] {
            cluster.net.cut(3, other);
            cluster.net.cut(other, 3);
        }
        cluster.upgrade_majority(&bucket).await;
        cluster.net.clear_cuts();
        cluster.announce_no_old_versions();
        cluster.upgrade_last_node(&bucket).await;
    });
}

#[test]
fn rolling_upgrade_from_an_old_release_stops_before_it_changes_anything() {
    run(7, async {
        let (mut cluster, bucket) = OldCluster::found(OLD).await;
        cluster.kill(1);
        let before = cluster.disks[&1].digest();
        // An upgraded node, and a new one.
        for node in [1, 4] {
            let why = cluster.start(node, NEW).await.unwrap_err().to_string();
            assert!(why.contains("is running with version 11"), "{why}");
            assert!(
                why.contains("first upgrade every node to release 0.6"),
                "{why}"
            );
        }
        assert_eq!(cluster.disks[&1].digest(), before);
        assert_eq!(cluster.disks[&4].files(), []);

        cluster.start(1, OLD).await.unwrap();
        cluster.until_ready(&[1]).await;
        assert_whole(cluster.node(1), &bucket).await;
        assert!((1..=3).all(|node| !has_begun(cluster.node(node))));
    });
}
