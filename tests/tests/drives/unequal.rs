//! Two properties of stores of one, two and three nodes with drives of unequal sizes:
//!
//! * every readable object regains full redundancy once enough drives and space exist;
//! * while live data is below 75% of the usable space, a retried upload succeeds.
//!
//! `MINIKV_UNEQUAL_SEEDS=FROM..TO` selects the seeds of the slow tests.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::ids::VShard;
use minikv_cluster::kv::{Conditions, KvError, VersionSelector};
use minikv_node::Limits;
use minikv_node::drives::ErasureStatus;
use minikv_sim::{Poller, SimDisk, SimNet, run};
use minikv_tests::cluster::drive_audit::flush;
use minikv_tests::cluster::drives::{empty_drive, leave_free, path};
use minikv_tests::cluster::nodes::{Nodes, fixed_limits};
use minikv_tests::cluster::objects::{put_bytes, put_direct};
use minikv_tests::cluster::three_nodes::ThreeNodes;
use minikv_tests::cluster::trace::Trace;
use minikv_tests::invariants::packs::fragment_files;
use minikv_tests::rng::Rng;

use super::machine::{bucket_of, content};

const SMALLEST_DRIVE: u64 = 2 << 20;

fn seeds() -> Range<u64> {
    let text = std::env::var("MINIKV_UNEQUAL_SEEDS").unwrap_or("0..6".to_owned());
    let (from, to) = text.split_once("..").unwrap();
    from.parse().unwrap()..to.parse().unwrap()
}

struct Store {
    cluster: ThreeNodes,
    rng: Rng,
    objects: BTreeMap<u64, Bytes>,
    next_key: u64,
}

impl Store {
    /// The seed selects the number of nodes. Every pack needs the first drive, which is the smallest.
    async fn start(seed: u64) -> Store {
        let (count, mut rng, net) = (1 + seed % 3, Rng::new(seed), SimNet::new(seed));
        let (founders, drives) = if count == 3 {
            (3, 1 + rng.below(2))
        } else {
            (1, 3 + rng.below(4))
        };
        let (mut limits, default) = (fixed_limits(), Limits::default());
        (limits.release_after, limits.sweep_every) = (default.release_after, default.sweep_every);
        (limits.scrub_every, limits.packs.check_every) = (default.scrub_every, default.scrub_every);
        (limits.checkpoint_entries, limits.packs.pack_bytes) = (500, 300_000);
        let nodes = Nodes::with_limits(
            seed,
            founders,
            net.clone(),
            Trace::default(),
            limits,
            drives as usize,
        );
        let disks = (1..=founders).flat_map(|node| nodes.drives(node, |drives| drives.disks()));
        for (at, disk) in disks.enumerate() {
            let factor = if at == 0 { 1 } else { 1 + rng.below(8) };
            disk.set_capacity(factor * SMALLEST_DRIVE);
        }
        (1..=founders).for_each(|node| nodes.start(node));
        let is_ready = |node| nodes.running(node).is_some_and(|node| node.ready().is_ok());
        Poller::within_secs(60)
            .until("the nodes are ready", || (1..=founders).all(is_ready))
            .await;
        nodes.upgrade().await.unwrap();
        let bucket = nodes.command(1, |node| async move { bucket_of(&node).await });
        let bucket = bucket.await.unwrap();
        if count == 2 {
            nodes.join();
        }
        clock::sleep(Duration::from_secs(12)).await;
        Store {
            cluster: ThreeNodes { nodes, net, bucket },
            rng,
            objects: BTreeMap::new(),
            next_key: 0,
        }
    }

    async fn status(&self) -> ErasureStatus {
        let status = self
            .cluster
            .nodes
            .command(1, |node| async move { node.drives().status().await });
        status.await.unwrap().unwrap()
    }

    fn live_bytes(&self) -> u64 {
        self.objects.values().map(|bytes| bytes.len() as u64).sum()
    }

    /// Retries after SlowDown. The keys are in a few shards, so that they share packs.
    async fn upload(&mut self, len: u64) {
        let (nodes, bucket) = (&self.cluster.nodes, &self.cluster.bucket);
        let shard = |key: &u64| VShard::of(bucket.id, key.to_string().as_bytes());
        let key = (self.next_key..).find(|key| shard(key).0 < 4).unwrap();
        let (bytes, is_direct, began) = (content(key, len), self.rng.below(4) > 0, clock::now());
        loop {
            let (bucket, bytes) = (bucket.clone(), bytes.clone());
            let put = nodes.command(1 + self.rng.below(nodes.count()), move |node| async move {
                let (kv, key) = (node.kv(), key.to_string().into());
                if is_direct {
                    put_direct(&kv, &bucket, key, bytes, "etag").await
                } else {
                    put_bytes(&kv, &bucket, key, bytes, "etag").await
                }
            });
            match put.await.unwrap() {
                Ok(()) => break,
                Err(KvError::SlowDown(_)) if began.elapsed() < Duration::from_secs(300) => {}
                Err(error) => panic!(
                    "{error:?} with {} live bytes: {:#?}",
                    self.live_bytes(),
                    self.status().await
                ),
            }
            clock::sleep(Duration::from_secs(2)).await;
        }
        self.objects.insert(key, bytes);
        self.next_key = key + 1;
    }

    async fn delete_any(&mut self) {
        let at = self.rng.below(self.objects.len() as u64) as usize;
        let (key, bucket) = (
            *self.objects.keys().nth(at).unwrap(),
            self.cluster.bucket.clone(),
        );
        let deleted = self.cluster.nodes.command(1, move |node| async move {
            let (kv, key) = (node.kv(), key.to_string().into());
            kv.delete(
                &bucket,
                key,
                VersionSelector::Current,
                Conditions::default(),
            )
            .await
        });
        deleted.await.unwrap().unwrap();
        self.objects.remove(&key);
    }

    async fn unreadable_bytes(&self) -> u64 {
        let mut bytes = 0;
        for (key, expected) in &self.objects {
            match self.cluster.try_get(1, &key.to_string()).await {
                Ok(found) => assert!(found == expected, "object {key}"),
                Err(_) => bytes += expected.len() as u64,
            }
        }
        bytes
    }

    /// Each drive that has fragments, with its node and its place there.
    fn used_drives(&self) -> Vec<(u64, usize, SimDisk)> {
        let nodes = &self.cluster.nodes;
        let all = (1..=nodes.count()).flat_map(|node| {
            let disks = nodes.drives(node, |drives| drives.disks()).into_iter();
            disks.enumerate().map(move |(at, disk)| (node, at, disk))
        });
        all.filter(|(.., disk)| !fragment_files(disk).is_empty())
            .collect()
    }
}

/// Replaces as many drives as may fail, while a remaining one has bad sectors.
async fn readable_objects_regain_redundancy(seed: u64) {
    let mut store = Store::start(seed).await;
    for _ in 0..20 {
        let len = 10_000 + store.rng.below(60_000);
        store.upload(len).await;
    }
    let nodes = store.cluster.nodes.clone();
    flush(&nodes, 1).await.unwrap();
    let (before, mut drives) = (store.status().await, store.used_drives());
    let first = store.rng.below(drives.len() as u64);
    drives.rotate_left(first as usize);
    let (.., rotting) = drives.remove(0);
    for (file, len) in fragment_files(&rotting) {
        rotting.flip_bit(file, store.rng.below(len), 1).unwrap();
    }
    drives.truncate(before.scheme.unwrap().parity());
    for (node, at, _) in &drives {
        nodes.drives(*node, |drives| drives.swap(*at, empty_drive(*at as u64)));
    }
    for (node, at, _) in drives {
        let mut listed = before.drives.iter();
        let dead = listed.find(|one| (one.node, PathBuf::from(&one.path)) == (node, path(at)));
        let number = dead.unwrap().number.unwrap();
        let replaced = nodes.command(1, move |node| async move {
            node.drives().replace(number, &path(at), true).await
        });
        replaced.await.unwrap().unwrap();
    }
    let lost = store.unreadable_bytes().await;
    assert!(lost < store.live_bytes());
    let is_healed = || async {
        let status = store.status().await;
        let found = (status.degraded_bytes, status.unreadable_bytes);
        (found == (0, lost))
            .then_some(())
            .ok_or_else(|| format!("{lost} bytes are lost: {status:#?}"))
    };
    Poller::within_secs(180)
        .every_ms(5000)
        .until_async("the other objects have healed", is_healed)
        .await;
    assert_eq!(store.unreadable_bytes().await, lost);
}

/// Replaces random objects, with the default release delay and data directories that hold little.
async fn retried_uploads_succeed(seed: u64) {
    let mut store = Store::start(seed).await;
    let data_fragments = store.status().await.scheme.unwrap().data() as u64;
    let usable = SMALLEST_DRIVE / 32 * 31 * data_fragments;
    for node in 1..=store.cluster.nodes.count() {
        leave_free(&store.cluster.nodes.disk(node), 5 << 20);
    }
    let mut written = 0;
    while written < 3 * usable {
        let len = (20_000 + store.rng.below(20_000)) * data_fragments;
        while store.live_bytes() + len > usable / 4 * 3 {
            store.delete_any().await;
        }
        store.upload(len).await;
        written += len;
    }
    assert_eq!(store.unreadable_bytes().await, 0);
}

#[test]
#[ignore = "slow"]
fn deleted_objects_make_space_for_uploads_before_their_release_delay() {
    run(9, retried_uploads_succeed(9));
}

#[test]
#[ignore = "slow"]
fn readable_objects_regain_full_redundancy() {
    seeds().for_each(|seed| run(seed, readable_objects_regain_redundancy(seed)));
}

#[test]
#[ignore = "slow"]
fn retried_upload_succeeds_below_three_quarters_of_the_usable_space() {
    seeds().for_each(|seed| run(seed, retried_uploads_succeed(seed)));
}
