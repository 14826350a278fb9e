//! A cluster of three nodes with one bucket, for single-scenario tests.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use minikv_base::env::clock;
use minikv_base::ids::VShard;
use minikv_cluster::kv::{Bucket, CreateBucket, Kv, KvError, VersionSelector, Versioning};
use minikv_node::{Limits, Node};
use minikv_sim::{Latency, SimNet};

use crate::Poller;
use crate::client::TENANT;
use crate::cluster::nodes::{DATA_GROUPS, Nodes, fixed_limits, usual_latency};
use crate::cluster::objects::{content, put_bytes};
use crate::cluster::trace::Trace;

/// A value whose object is written in chunks.
pub const LARGE: u64 = 4_005;
/// A value whose object is stored inline.
pub const SMALL: u64 = 4_001;

pub struct ThreeNodes {
    pub nodes: Nodes,
    pub net: SimNet,
    pub bucket: Bucket,
}

impl ThreeNodes {
    /// Returns when all nodes are ready.
    pub async fn start(seed: u64) -> ThreeNodes {
        ThreeNodes::with_drives(seed, fixed_limits(), 0).await
    }

    /// Like `start`, with this many drives on each node.
    pub async fn with_drives(seed: u64, limits: Limits, drives: usize) -> ThreeNodes {
        ThreeNodes::found(seed, 3, limits, drives).await
    }

    /// Only the first node, which the other two have yet to join.
    pub async fn first_node(seed: u64) -> ThreeNodes {
        ThreeNodes::found(seed, 1, fixed_limits(), 0).await
    }

    async fn found(seed: u64, count: u64, limits: Limits, drives: usize) -> ThreeNodes {
        let net = SimNet::new(seed);
        let nodes = Nodes::with_limits(seed, count, net.clone(), Trace::default(), limits, drives);
        (1..=count).for_each(|node| nodes.start(node));
        let ready = |node| nodes.running(node).is_some_and(|node| node.ready().is_ok());
        for _ in 0..600 {
            clock::sleep(Duration::from_millis(100)).await;
            if (1..=count).all(ready) {
                break;
            }
        }
        if drives > 0 {
            assert_eq!(nodes.upgrade().await, Ok(()));
        }
        let create = CreateBucket {
            name: "bucket".to_owned(),
            tenant: TENANT,
            owner: "owner".to_owned(),
            versioning: Versioning::Off,
            lock: false,
            settings: Bytes::new(),
        };
        let (kv, scope) = match nodes.access(1) {
            Some(access) => access,
            None => panic!("node 1 is not running"),
        };
        let made = scope.enter(async move { kv.create_bucket(create).await });
        let bucket = match made.await {
            Ok(Ok(bucket)) => bucket,
            other => panic!("failed to create the bucket: {other:?}"),
        };
        ThreeNodes { nodes, net, bucket }
    }

    pub fn node(&self, node: u64) -> Arc<Node> {
        match self.nodes.running(node) {
            Some(running) => running,
            None => panic!("node {node} is not running"),
        }
    }

    /// A key that is stored in this data group.
    pub fn key_in(&self, group: u16, name: &str) -> String {
        let mut number = 0;
        loop {
            let key = format!("{name}-{number}");
            let vshard = VShard::of(self.bucket.id, key.as_bytes());
            if 1 + u16::from(vshard.0) % DATA_GROUPS == group {
                return key;
            }
            number += 1;
        }
    }

    /// The leader of a group, and its two followers.
    pub fn roles(&self, group: u16) -> (u64, [u64; 2]) {
        match self.nodes.leader(group) {
            Some(leader) => (leader, [leader % 3 + 1, (leader + 1) % 3 + 1]),
            None => panic!("group {group} has no leader"),
        }
    }

    /// Cuts a node off from the other two, in both directions.
    pub fn isolate(&self, node: u64) {
        for other in (1..=3).filter(|other| *other != node) {
            self.net.cut(node, other);
            self.net.cut(other, node);
        }
    }

    /// From now on every fsync of a node takes this long.
    pub fn slow_fsyncs(&self, node: u64, duration: Duration) {
        let latency = Latency {
            sync: (duration, duration),
            ..usual_latency()
        };
        self.nodes.set_latency(node, latency);
    }

    /// Writes the object of a value through a node.
    pub async fn try_put(&self, node: u64, key: &str, value: u64) -> Result<(), KvError> {
        let Some((kv, scope)) = self.nodes.access(node) else {
            return Err(KvError::Unavailable(format!("node {node} is not running")));
        };
        let (bucket, key) = (self.bucket.clone(), Bytes::from(key.to_owned()));
        let put = scope.enter(async move {
            put_bytes(&kv, &bucket, key, content(value), &value.to_string()).await
        });
        let put = put.await;
        put.unwrap_or_else(|_| Err(KvError::Unknown(format!("node {node} died"))))
    }

    /// Like `try_put`, but panics on failure.
    pub async fn put(&self, node: u64, key: &str, value: u64) {
        if let Err(error) = self.try_put(node, key, value).await {
            panic!("failed to write {key} through node {node}: {error}");
        }
    }

    /// Reads through a node.
    pub async fn try_get(&self, node: u64, key: &str) -> Result<Bytes, KvError> {
        let Some((kv, scope)) = self.nodes.access(node) else {
            return Err(KvError::Unavailable(format!("node {node} is not running")));
        };
        let (bucket, key) = (self.bucket.clone(), key.to_owned());
        let got = scope.enter(async move { read_key(&kv, &bucket, &key).await });
        let got = got.await;
        got.unwrap_or_else(|_| Err(KvError::Unknown(format!("node {node} died"))))
    }

    /// Like `try_get`, but panics on failure.
    pub async fn get(&self, node: u64, key: &str) -> Bytes {
        match self.try_get(node, key).await {
            Ok(bytes) => bytes,
            Err(error) => panic!("failed to read {key} through node {node}: {error}"),
        }
    }

    pub async fn until(&self, what: &str, within: Duration, is_so: impl Fn() -> bool) {
        Poller::within(within).until(what, is_so).await;
    }

    /// Waits until every disk holds exactly the data that rows refer to.
    pub async fn settle(&self, within: Duration) {
        Poller::within(within)
            .every_ms(1000)
            .until("storage has settled", || {
                let loose =
                    |node| match minikv_checks::unsettled_storage(&self.node(node).kv(), &[]) {
                        Ok(loose) => loose,
                        Err(error) => vec![error.to_string()],
                    };
                let loose: Vec<String> = (1..=3).flat_map(loose).collect();
                if loose.is_empty() {
                    return Ok(());
                }
                Err(format!("{loose:?}"))
            })
            .await;
    }

    /// Contents that fail verification on a node's disk.
    pub async fn damaged(&self, node: u64) -> Vec<String> {
        match minikv_checks::damaged_contents(&self.node(node).kv()).await {
            Ok(bad) => bad,
            Err(error) => vec![error.to_string()],
        }
    }

    /// Flips bits in this value's object wherever it appears on a node's disk. Returns the number
    /// of flips.
    pub fn damage(&self, node: u64, value: u64) -> usize {
        let disk = self.nodes.disk(node);
        let pattern = Bytes::from(format!("{value}.").repeat(20));
        let mut rotten = 0;
        for (path, _) in disk.files() {
            let bytes = disk.contents(&path).unwrap_or_default();
            let mut at = 0;
            while let Some(found) = bytes[at..]
                .windows(pattern.len())
                .position(|w| w == pattern)
            {
                if disk.flip_bit(&path, (at + found) as u64, 3).is_ok() {
                    rotten += 1;
                }
                // One flip per page is enough.
                at = (at + found + 4096).min(bytes.len());
            }
        }
        rotten
    }
}

pub(super) async fn read_key(kv: &Kv, bucket: &Bucket, key: &str) -> Result<Bytes, KvError> {
    let version = kv
        .head(bucket, key.as_bytes(), &VersionSelector::Current)
        .await?;
    let version = version.ok_or_else(|| KvError::Damaged(format!("{key} is not there")))?;
    if let Some(bytes) = kv.inline_content(&version).await? {
        return Ok(bytes);
    }
    let pieces = kv.content(&version, 0..version.new.size);
    let pieces: Vec<Bytes> = pieces.try_collect().await?;
    Ok(pieces.concat().into())
}
