//! One node with drives, and a bucket of large objects.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use minikv_base::env::clock;
use minikv_base::ids::VShard;
use minikv_checks::PackRows;
use minikv_cluster::kv::{Bucket, Conditions, CreateBucket, KvError, VersionSelector, Versioning};
use minikv_node::drives::{ErasureStatus, FlushMark};
use minikv_node::{Node, NodeOptions, StartError};
use minikv_sim::{MountHealth, Scope, SimDisk, SimMounts};
use minikv_tests::client::TENANT;
use minikv_tests::cluster::drives::{empty_drive, path, small_packs};
use minikv_tests::cluster::objects::{put_bytes, put_direct};
use minikv_tests::invariants::packs::{self, PackDemands, fragment_files};
use minikv_tests::world::small_options;

pub const COMPLETE: PackDemands = PackDemands::Complete { node_failures: 0 };

/// Nothing is packed, rebuilt or compared unless a test asks for it.
pub fn options(drives: usize) -> NodeOptions {
    let (mut options, hour) = (small_options(), Duration::from_secs(3600));
    options.drives.paths = (0..drives).map(path).collect();
    let packs = &mut options.limits.packs;
    *packs = small_packs();
    (packs.pack_after, packs.rebuild_after, packs.check_every) = (hour, hour, hour);
    packs.pack_bytes = 16 << 20;
    options
}

pub fn empty_disks(drives: usize) -> SimMounts {
    let disks = SimMounts::new(SimDisk::new(100));
    for drive in 0..drives {
        disks.mount(path(drive), empty_drive(drive as u64)).unwrap();
    }
    disks
}

pub fn content(n: u64, len: u64) -> Bytes {
    let words = (0..len / 4).map(|at| (at ^ n << 20).wrapping_mul(0x9e37_79b9) as u32);
    words.flat_map(u32::to_le_bytes).collect()
}

fn object(n: u64) -> Bytes {
    content(n, 40_000 + n % 16 * 1_000)
}

pub async fn bucket_of(node: &Node) -> Bucket {
    let create = CreateBucket {
        name: "bucket".to_owned(),
        tenant: TENANT,
        owner: "owner".to_owned(),
        versioning: Versioning::Off,
        lock: false,
        settings: Bytes::new(),
    };
    match node.kv().bucket("bucket").await.unwrap() {
        Some(bucket) => bucket,
        None => node.kv().create_bucket(create).await.unwrap(),
    }
}

pub struct Machine {
    pub disks: SimMounts,
    pub node: Arc<Node>,
    pub bucket: Bucket,
    scope: Scope,
}

impl Machine {
    pub async fn start(disks: SimMounts, options: NodeOptions) -> Result<Machine, StartError> {
        let (scope, is_member) = (Scope::new("node"), options.cluster.is_some());
        let node = scope
            .enter(Node::start(disks.env(), options))
            .await
            .unwrap()?;
        if is_member {
            node.kv().ensure_tenant("tenant").await.unwrap();
        }
        let bucket = bucket_of(&node).await;
        Ok(Machine {
            disks,
            node,
            bucket,
            scope,
        })
    }

    /// A new node whose objects are packed.
    pub async fn packed(options: NodeOptions, objects: Range<u64>) -> Machine {
        let disks = empty_disks(options.drives.paths.len());
        let machine = Machine::start(disks, options).await.unwrap();
        machine.put_all(objects).await;
        machine.flush().await;
        machine
    }

    /// A node whose drives are registered.
    pub async fn ready(options: NodeOptions) -> Machine {
        Machine::packed(options, 0..0).await
    }

    pub fn keys_of_one_shard(&self, count: usize) -> Vec<u64> {
        let keys = (0..).filter(|n| self.shard(*n) == self.shard(0));
        keys.take(count).collect()
    }

    pub fn bytes_on_drives(&self) -> u64 {
        let disks = self.disks.mounts().into_iter();
        let files = disks.flat_map(|(_, disk)| fragment_files(&disk));
        files.map(|(_, len)| len).sum()
    }

    pub fn set_health(&self, drives: &[usize], health: MountHealth) {
        for drive in drives {
            self.disks.set_health(path(*drive), health).unwrap();
        }
    }

    /// These drives beside another data directory.
    pub fn with_data_directory(self, old: SimMounts) -> SimMounts {
        for (path, drive) in self.kill().mounts() {
            old.mount(path, drive).unwrap();
        }
        old
    }

    pub fn kill(self) -> SimMounts {
        self.scope.kill();
        self.disks.after_kill()
    }

    pub fn shard(&self, n: u64) -> VShard {
        VShard::of(self.bucket.id, n.to_string().as_bytes())
    }

    pub async fn put(&self, n: u64, bytes: Bytes) -> Result<(), KvError> {
        put_bytes(
            &self.node.kv(),
            &self.bucket,
            n.to_string().into(),
            bytes,
            "etag",
        )
        .await
    }

    pub async fn put_direct(&self, n: u64, bytes: Bytes) -> Result<(), KvError> {
        let (kv, key) = (self.node.kv(), n.to_string().into());
        put_direct(&kv, &self.bucket, key, bytes, "etag").await
    }

    pub async fn put_all(&self, objects: Range<u64>) {
        for n in objects {
            self.put(n, object(n)).await.unwrap();
        }
    }

    pub async fn delete(&self, n: u64) {
        let (kv, key) = (self.node.kv(), n.to_string().into());
        let deleted = kv.delete(
            &self.bucket,
            key,
            VersionSelector::Current,
            Conditions::default(),
        );
        deleted.await.unwrap();
    }

    pub async fn get(&self, n: u64) -> Result<Bytes, KvError> {
        let (kv, key) = (self.node.kv(), n.to_string());
        let version = kv.head(&self.bucket, key.as_bytes(), &VersionSelector::Current);
        let version = version.await?.unwrap();
        let pieces: Vec<Bytes> = kv
            .content(&version, 0..version.new.size)
            .try_collect()
            .await?;
        Ok(pieces.concat().into())
    }

    pub async fn read_all(&self, objects: Range<u64>) {
        for n in objects {
            assert!(self.get(n).await.unwrap() == object(n), "object {n}");
        }
    }

    pub async fn flush(&self) {
        let mut mark = FlushMark::default();
        for _ in 0..300 {
            let progress = self.node.drives().flush(mark).await.unwrap();
            if progress.is_done {
                return;
            }
            mark = progress.mark;
            clock::sleep(Duration::from_millis(300)).await;
        }
        panic!(
            "the flush did not finish: {:?}",
            self.node.status().await.jobs
        );
    }

    pub async fn status(&self) -> ErasureStatus {
        self.node.drives().status().await.unwrap()
    }

    /// What is wrong with a drive, once the node has had time to notice it.
    pub async fn problem(&self, drive: usize) -> String {
        self.status().await;
        clock::sleep(Duration::from_secs(6)).await;
        let mut drives = self.status().await.drives.into_iter();
        let found = drives.find(|status| path(drive) == *status.path && status.problem.is_some());
        found.and_then(|status| status.problem).unwrap_or_default()
    }

    /// Compares the drives with the rows.
    pub fn violations(&self, demands: PackDemands) -> Vec<String> {
        let mut rows = PackRows::default();
        rows.collect(&self.node.kv()).unwrap();
        let disks = self.disks.mounts().into_iter().map(|(_, disk)| (1, disk));
        packs::check(&rows, &disks.collect::<Vec<_>>(), demands)
    }

    /// Waits until every pack is complete and no other file is left.
    pub async fn settle(&self) {
        let deadline = clock::now() + Duration::from_secs(200);
        while !self.violations(COMPLETE).is_empty() {
            let jobs = self.node.status().await.jobs;
            assert!(
                clock::now() < deadline,
                "{:#?}\n{jobs:?}\n{:#?}",
                self.violations(COMPLETE),
                self.status().await
            );
            clock::sleep(Duration::from_secs(1)).await;
        }
    }
}
