//! The cluster used by these tests, and the states that they wait for.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use minikv_base::env::{clock, task};
use minikv_cluster::kv::{
    Bucket, Conditions, CreateBucket, Kv, KvError, NewContent, NewVersion, VersionSelector,
    Versioning,
};
use minikv_node::{ClusterError, MemberRole, Node, NodeState};
use minikv_sim::SimNet;
use minikv_tests::Poller;
use minikv_tests::client::TENANT;
use minikv_tests::cluster::nodes::Nodes;
use minikv_tests::cluster::objects::{content, put_bytes};
use minikv_tests::cluster::trace::Trace;

/// Values that are multiples of five have large objects. The others are small.
pub const VALUES: std::ops::Range<u64> = 4_000..4_012;
/// Timeout for a membership change without faults.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// By group.
pub type Members = BTreeMap<u16, Vec<(u64, MemberRole)>>;

pub struct World {
    pub nodes: Nodes,
    pub bucket: Bucket,
    pub net: SimNet,
}

impl World {
    pub async fn start(seed: u64, founders: u64) -> World {
        let net = SimNet::new(seed);
        let nodes = Nodes::new(seed, founders, net.clone(), Trace::default());
        (1..=founders).for_each(|node| nodes.start(node));
        World::from_started(nodes, net).await
    }

    pub async fn from_started(nodes: Nodes, net: SimNet) -> World {
        let founders = nodes.count();
        let ready = |node| nodes.running(node).is_some_and(|node| node.ready().is_ok());
        until("the cluster is founded", || (1..=founders).all(ready)).await;
        let create = CreateBucket {
            name: "bucket".to_owned(),
            tenant: TENANT,
            owner: "owner".to_owned(),
            versioning: Versioning::Off,
            lock: false,
            settings: Bytes::new(),
        };
        let bucket = nodes.access(1).unwrap().0.create_bucket(create).await;
        let bucket = bucket.unwrap();
        World { nodes, bucket, net }
    }

    pub async fn put(&self, node: u64, value: u64) -> Result<(), KvError> {
        let Some((kv, scope)) = self.nodes.access(node) else {
            return Err(KvError::Unavailable("it does not run".to_owned()));
        };
        let (bucket, key) = (self.bucket.clone(), key_of(value));
        let put = scope.enter(async move {
            put_bytes(&kv, &bucket, key, content(value), &value.to_string()).await
        });
        put.await
            .unwrap_or(Err(KvError::Unknown("it died".to_owned())))
    }

    /// Starts an upload through node 1. The first chunk is sent now, and the rest when the test
    /// allows it.
    pub fn slow_upload(&self, value: u64) -> SlowUpload {
        let (kv, scope) = self.nodes.access(1).unwrap();
        let (bucket, key, mut bytes) = (self.bucket.clone(), key_of(value), content(value));
        let (has_begun, may_end) = <(Arc<AtomicBool>, Arc<AtomicBool>)>::default();
        let (begun, end) = (has_begun.clone(), may_end.clone());
        let put = scope.enter(async move {
            let new = NewVersion {
                etag: value.to_string(),
                size: bytes.len() as u64,
                ..NewVersion::default()
            };
            let (declared, conditions) = (Some(new.size), Conditions::default());
            let opened = kv.open_stage(&bucket, key.clone(), declared, &conditions);
            let mut stage = opened.await?;
            let first = stage.frame_len().min(bytes.len() / 2);
            stage.write(bytes.split_to(first)).await?;
            begun.store(true, Ordering::Relaxed);
            while !end.load(Ordering::Relaxed) {
                stage.touch();
                clock::sleep(Duration::from_millis(100)).await;
            }
            stage.write(bytes).await?;
            let content = NewContent::Staged(stage.finish().await?);
            kv.put(&bucket, key, new, content, conditions).await?;
            Ok(())
        });
        let written = task::spawn(async move { put.await.unwrap() });
        SlowUpload {
            has_begun,
            may_end,
            written,
        }
    }

    pub async fn fill(&self, node: u64) {
        for value in VALUES {
            self.put(node, value).await.unwrap();
        }
    }

    pub async fn get(&self, node: u64, value: u64) -> Result<Bytes, KvError> {
        let (kv, scope) = self.nodes.access(node).unwrap();
        let bucket = self.bucket.clone();
        let got = scope.enter(async move { get(&kv, &bucket, &key_of(value)).await });
        got.await.unwrap()
    }

    /// Reads every value through each of these nodes, and checks their disks.
    pub async fn all_is_there(&self, nodes: &[u64], values: impl IntoIterator<Item = u64> + Clone) {
        self.settle(nodes).await;
        for node in nodes {
            for value in values.clone() {
                let got = self.get(*node, value).await;
                let got =
                    got.unwrap_or_else(|error| panic!("value {value} on node {node}: {error}"));
                assert_eq!(got, content(value), "value {value} on node {node}");
            }
            assert_eq!(
                minikv_checks::damaged_contents(&self.node(*node).kv())
                    .await
                    .unwrap(),
                [""; 0]
            );
        }
    }

    pub fn node(&self, node: u64) -> Arc<Node> {
        self.nodes.running(node).unwrap()
    }

    /// Waits until the disks of these nodes hold exactly the data that rows refer to.
    pub async fn settle(&self, nodes: &[u64]) {
        Poller::within_secs(180)
            .every_ms(1000)
            .until("storage has settled", || {
                let loose: Vec<_> = nodes
                    .iter()
                    .flat_map(|node| {
                        minikv_checks::unsettled_storage(&self.node(*node).kv(), &[]).unwrap()
                    })
                    .collect();
                if loose.is_empty() {
                    return Ok(());
                }
                Err(format!("{loose:?}"))
            })
            .await;
    }

    /// Whether exactly these nodes are the members of every group, according to their own replicas.
    pub fn all_lie_on(&self, nodes: &[u64]) -> bool {
        let wanted: Vec<(u64, MemberRole)> = nodes
            .iter()
            .map(|node| (*node, MemberRole::Member))
            .collect();
        nodes.iter().all(|node| {
            let Some(running) = self.nodes.running(*node) else {
                return false;
            };
            let members = running.members();
            members.len() == 3 && members.values().all(|members| *members == wanted)
        })
    }

    pub fn all_members(&self) -> Vec<(u64, Members)> {
        (1..=self.nodes.count())
            .filter_map(|node| Some((node, self.nodes.running(node)?.members())))
            .collect()
    }

    pub async fn until_all_lie_on(&self, nodes: &[u64]) {
        let settled = Poller::within(CHANGE_TIMEOUT)
            .try_until_async(|| async { self.all_lie_on(nodes) })
            .await;
        assert!(
            settled.is_ok(),
            "groups did not settle on {nodes:?}: {:?}",
            self.all_members()
        );
    }

    pub async fn change<T, F>(&self, through: u64, change: impl FnOnce(Arc<Node>) -> F) -> T
    where
        F: Future<Output = T> + Send + 'static,
        T: Send + 'static,
    {
        let (_, scope) = self.nodes.access(through).unwrap();
        scope.enter(change(self.node(through))).await.unwrap()
    }

    pub async fn drain(&self, through: u64, node: u64) -> Result<(), ClusterError> {
        self.change(
            through,
            move |running| async move { running.drain(node).await },
        )
        .await
    }

    pub async fn remove(&self, through: u64, node: u64, forced: bool) -> Result<(), ClusterError> {
        let removed = self
            .change(through, move |running| async move {
                running.remove(node, forced).await
            })
            .await;
        if removed.is_ok() {
            self.nodes.mark_removed(node);
        }
        removed
    }

    /// Waits until the node is active in the cluster.
    pub async fn until_active(&self, node: u64) {
        Poller::within(CHANGE_TIMEOUT)
            .until_async(&format!("node {node} has joined"), || {
                self.change(1, move |running| async move {
                    let nodes = running.cluster().await.unwrap_or_default();
                    let active = |one: &&minikv_node::ClusterNode| {
                        one.id == node && one.state == NodeState::Active
                    };
                    nodes.iter().any(|one| active(&one))
                })
            })
            .await;
    }
}

/// An upload whose body has been partly sent.
pub struct SlowUpload {
    pub has_begun: Arc<AtomicBool>,
    pub may_end: Arc<AtomicBool>,
    pub written: task::JoinHandle<Result<(), KvError>>,
}

impl SlowUpload {
    pub async fn until_begun(&self) {
        until("a part of the body was taken", || {
            self.has_begun.load(Ordering::Relaxed)
        })
        .await;
    }

    pub async fn end(self) -> Result<(), KvError> {
        self.may_end.store(true, Ordering::Relaxed);
        self.written.await.unwrap()
    }
}

pub fn key_of(value: u64) -> Bytes {
    Bytes::from(format!("key-{value}"))
}

pub async fn get(kv: &Kv, bucket: &Bucket, key: &[u8]) -> Result<Bytes, KvError> {
    let version = kv.head(bucket, key, &VersionSelector::Current).await?;
    let version = version.ok_or(KvError::Damaged("it is not there".to_owned()))?;
    if let Some(bytes) = kv.inline_content(&version).await? {
        return Ok(bytes);
    }
    let pieces = kv.content(&version, 0..version.new.size);
    let pieces: Vec<Bytes> = pieces.try_collect().await?;
    Ok(pieces.concat().into())
}

pub async fn until(what: &str, is_so: impl Fn() -> bool) {
    Poller::within(CHANGE_TIMEOUT)
        .every_ms(50)
        .until(what, is_so)
        .await;
}
