//! Clients that take snapshots of a bucket, while others write to it and delete all that they can.
//!
//! Always true:
//! * every read of a snapshot returns the same versions, and it exists until it is deleted;
//! * it shows both keys of a transaction or neither, and no write without the one that preceded it;
//! * in the end, exactly the existing snapshots have cuts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use minikv_base::env::{clock, task};
use minikv_base::ids::VShard;
use minikv_cluster::kv::{
    Bucket, Conditions, CreateBucket, Kv, KvError, ListItem, ListRequest, NewContent, NewVersion,
    Refusal, TransactChange, TransactWrite, Version, VersionId, VersionSelector, Versioning,
};
use minikv_proto::bucket_snapshot::{BucketSnapshot, SnapshotSchedule};
use minikv_state::bucket_snapshots::catalog::SnapshotError;
use parking_lot::Mutex;

use super::Simulation;
use super::clients::{Clients, REQUEST_TIMEOUT, RequestResult};
use super::nodes::DATA_GROUPS;
use super::rare_states::RareState;
use crate::client::TENANT;
use crate::rng::Rng;

/// The version and the value of each object. A value is a number: the ETag, and the content.
pub type Objects = BTreeMap<Bytes, (VersionId, u64)>;

const SCRATCH: Bytes = Bytes::from_static(b"scratch");
const TTL: Duration = Duration::from_secs(1);

/// Whether a seed has these clients. Seeds that tests pin must keep their histories.
pub fn are_in_seed(seed: u64, is_swarm: bool) -> bool {
    seed >= 760_000 || (is_swarm && seed.is_multiple_of(5))
}

pub async fn versioned_bucket(kv: &Kv) -> Result<Bucket, String> {
    let create = CreateBucket {
        name: "snapshots".to_owned(),
        tenant: TENANT,
        owner: "owner".to_owned(),
        versioning: Versioning::Enabled,
        lock: false,
        settings: Bytes::new(),
    };
    kv.create_bucket(create)
        .await
        .map_err(|error| error.to_string())
}

/// Two keys in different groups.
pub fn pair(bucket: &Bucket, name: &str) -> [Bytes; 2] {
    [0, 1].map(|half| {
        let mut keys = (0..u32::MAX).map(|number| Bytes::from(format!("{name}-{number}")));
        keys.find(|key| u16::from(VShard::of(bucket.id, key).0) % DATA_GROUPS == half)
            .unwrap_or_default()
    })
}

fn object(value: u64) -> (NewVersion, NewContent) {
    let text = value.to_string();
    let new = NewVersion {
        etag: text.clone(),
        size: text.len() as u64,
        ..NewVersion::default()
    };
    (new, NewContent::Inline(text.into()))
}

/// Writes both keys of a pair in one transaction. `None` deletes them.
pub async fn write_together(
    kv: &Kv,
    bucket: &Bucket,
    name: &str,
    value: Option<u64>,
) -> Result<(), KvError> {
    let writes = pair(bucket, name).map(|key| TransactWrite {
        bucket: bucket.clone(),
        key,
        change: value
            .map(object)
            .map_or(TransactChange::Delete, |(new, content)| {
                TransactChange::Put(new, content)
            }),
    });
    kv.transact(Vec::new(), writes.into()).await.map(drop)
}

/// Writes one key, and then its sequence to a key in the other group.
pub async fn write_in_order(kv: &Kv, bucket: &Bucket) -> Result<(), KvError> {
    let mut value = 0;
    for key in pair(bucket, "ordered") {
        let (new, content) = object(value);
        value = kv
            .put(bucket, key, new, content, Conditions::default())
            .await?
            .id
            .seq();
    }
    Ok(())
}

/// Checks the keys of `write_in_order`, and those of `write_together` with this name.
pub fn check_consistent(bucket: &Bucket, name: &str, objects: &Objects) -> Result<(), String> {
    let [one, other] = pair(bucket, name).map(|key| objects.get(&key).map(|(_, value)| value));
    if one != other {
        return Err(format!("half a transaction: {one:?} and {other:?}"));
    }
    let [first, second] = pair(bucket, "ordered").map(|key| objects.get(&key));
    if first.map(|(id, _)| id.seq()) < second.map(|(_, seq)| *seq) {
        return Err(format!("{second:?} without the write before it: {first:?}"));
    }
    Ok(())
}

pub async fn versions(kv: &Kv, bucket: &Bucket) -> Result<Vec<Version>, KvError> {
    let mut request = ListRequest {
        max: 1000,
        versions: true,
        ..ListRequest::default()
    };
    let mut all = Vec::new();
    loop {
        let page = kv.list(bucket, request.clone()).await?;
        for item in page.items {
            if let ListItem::Version(version) = item {
                all.push(*version);
            }
        }
        let Some(next) = page.resume.filter(|_| page.truncated) else {
            return Ok(all);
        };
        (request.after, request.after_version) = (next.after, next.after_version);
    }
}

/// Reads a snapshot as a rewind does. Also returns its ID.
pub async fn read(kv: &Kv, bucket: &Bucket, name: &str) -> Result<(u64, Objects), SnapshotError> {
    let view = kv.open_snapshot(bucket.id, name).await?;
    let mut shown = versions(kv, bucket).await?;
    kv.confirm_snapshot(&view).await?;
    shown.retain(|version| view.includes(version));
    shown.dedup_by_key(|version| version.key.clone());
    shown.retain(|version| !version.is_delete_marker);
    let objects = shown.into_iter().map(|version| {
        (
            version.key,
            (version.id, version.new.etag.parse().unwrap_or(0)),
        )
    });
    Ok((view.snapshot.id, objects.collect()))
}

/// Reads the content of every version, and compares it with its ETag.
pub async fn check_contents(kv: &Kv, bucket: &Bucket) -> Result<(), KvError> {
    for version in versions(kv, bucket).await? {
        if version.is_delete_marker {
            continue;
        }
        let pieces: Vec<Bytes> = kv
            .content(&version, 0..version.new.size)
            .try_collect()
            .await?;
        if !pieces.concat().starts_with(version.new.etag.as_bytes()) {
            return Err(KvError::Damaged(format!("wrong content: {version:?}")));
        }
    }
    Ok(())
}

/// Tries to delete every noncurrent version, and all of `SCRATCH`. Returns how many were protected.
pub async fn erase_history(kv: &Kv, bucket: &Bucket) -> Result<usize, KvError> {
    let mut protected = 0;
    for version in versions(kv, bucket).await? {
        if version.is_latest && version.key != SCRATCH {
            continue;
        }
        match kv
            .delete(
                bucket,
                version.key,
                VersionSelector::Id(version.id),
                Conditions::default(),
            )
            .await
        {
            Err(KvError::Refused(Refusal::Locked)) => protected += 1,
            result => _ = result?,
        }
    }
    Ok(protected)
}

#[derive(Clone, Copy, Debug)]
enum Role {
    Writer,
    Eraser,
    Owner,
}

#[derive(Default)]
struct Model {
    /// The first read of each snapshot.
    contents: BTreeMap<u64, Objects>,
    /// Acknowledged snapshots that no client has tried to delete.
    kept: BTreeSet<u64>,
}

#[derive(Clone)]
pub(super) struct SnapshotClients {
    clients: Clients,
    bucket: Bucket,
    model: Arc<Mutex<Model>>,
}

impl SnapshotClients {
    pub(super) fn start(&self, seed: u64, stop: &Arc<AtomicBool>) -> [task::JoinHandle<()>; 3] {
        [
            (Role::Writer, 500),
            (Role::Eraser, 6000),
            (Role::Owner, 2500),
        ]
        .map(|(role, max_pause_ms)| {
            let rng = Rng::named(seed, &format!("snapshots: {role:?}"));
            task::spawn(self.clone().run(role, max_pause_ms, rng, stop.clone()))
        })
    }

    async fn run(self, role: Role, max_pause_ms: u64, mut rng: Rng, stop: Arc<AtomicBool>) {
        while !stop.load(Ordering::Relaxed) {
            let node = 1 + rng.below(self.clients.nodes.count());
            let (this, choices) = (&self, rng.fork());
            let request = |kv| async move { Ok(this.step(&kv, role, choices).await) };
            if let RequestResult::Answered(Ok(Err(error))) =
                self.clients.ask_node(node, REQUEST_TIMEOUT, request).await
            {
                let what = format!("snapshots: {role:?} at node {node}: {error}");
                if matches!(
                    error,
                    SnapshotError::Incomplete | SnapshotError::Kv(KvError::Refused(_))
                ) {
                    self.clients.wrong.lock().push(what.clone());
                }
                self.clients.trace.say(what);
            }
            clock::sleep(Duration::from_millis(rng.below(max_pause_ms))).await;
        }
    }

    async fn step(&self, kv: &Kv, role: Role, mut rng: Rng) -> Result<(), SnapshotError> {
        let bucket = &self.bucket;
        match role {
            Role::Writer => self.write(kv, &mut rng).await?,
            Role::Eraser => {
                if erase_history(kv, bucket).await? > 0 {
                    self.clients
                        .trace
                        .reach(RareState::BucketSnapshotKeptVersion);
                }
            }
            Role::Owner => {
                let name = rng.next_u64().to_string();
                // So that it often meets a write in progress.
                let delay = Duration::from_millis(rng.below(15));
                let write = async {
                    clock::sleep(delay).await;
                    self.write(kv, &mut rng).await
                };
                let (new, written) =
                    futures::future::join(kv.create_snapshot(bucket.id, Some(&name)), write).await;
                let new = new?;
                self.clients
                    .trace
                    .say(format!("snapshots: created {new:?}"));
                self.model.lock().kept.insert(new.id);
                self.check(kv, &new).await?;
                let all = kv.bucket_snapshots(bucket.id).await?.snapshots;
                let old = &all[rng.below(all.len() as u64) as usize];
                self.check(kv, old).await?;
                if all.len() > 3 {
                    self.model.lock().kept.remove(&old.id);
                    kv.delete_snapshot(bucket.id, &old.name).await?;
                }
                written?;
            }
        }
        Ok(())
    }

    async fn write(&self, kv: &Kv, rng: &mut Rng) -> Result<(), KvError> {
        let value = rng.next_u64();
        match rng.below(8) {
            0 => {
                let (mut new, content) = object(value);
                new.ttl = Some(TTL);
                kv.put(&self.bucket, SCRATCH, new, content, Conditions::default())
                    .await
                    .map(drop)
            }
            1 | 2 => write_in_order(kv, &self.bucket).await,
            choice => write_together(kv, &self.bucket, "pair", (choice > 3).then_some(value)).await,
        }
    }

    async fn check(&self, kv: &Kv, snapshot: &BucketSnapshot) -> Result<(), SnapshotError> {
        let (id, objects) = read(kv, &self.bucket, &snapshot.name).await?;
        let mut result = check_consistent(&self.bucket, "pair", &objects);
        match self.model.lock().contents.insert(id, objects.clone()) {
            Some(before) if before != objects => {
                result = Err(format!("{objects:?}, but earlier {before:?}"))
            }
            Some(_) if !objects.is_empty() => {
                self.clients.trace.reach(RareState::BucketSnapshotReread)
            }
            _ => {}
        }
        self.clients.wrong.lock().extend(
            result
                .err()
                .map(|what| format!("snapshot {} shows {what}", snapshot.name)),
        );
        Ok(())
    }

    /// Checks all snapshots once nothing else protects their versions, and returns their IDs.
    async fn audit(&self, kv: &Kv) -> Result<BTreeSet<u64>, SnapshotError> {
        kv.set_snapshot_schedule(self.bucket.id, None).await?;
        clock::sleep(2 * TTL).await;
        erase_history(kv, &self.bucket).await?;
        check_contents(kv, &self.bucket).await?;
        let all = kv.bucket_snapshots(self.bucket.id).await?.snapshots;
        for snapshot in &all {
            self.check(kv, snapshot).await?;
        }
        Ok(all.iter().map(|snapshot| snapshot.id).collect())
    }
}

impl Simulation {
    /// `None` if the plan has no snapshots.
    pub(super) async fn prepare_snapshots(&self) -> Result<Option<SnapshotClients>, String> {
        if !self.plan.bucket_snapshots {
            return Ok(None);
        }
        self.nodes.upgrade().await?;
        let prepared = self.nodes.command(1, |node| async move {
            let bucket = versioned_bucket(&node.kv()).await?;
            let schedule = SnapshotSchedule {
                every_seconds: 4,
                keep: 2,
            };
            let set = node
                .kv()
                .set_snapshot_schedule(bucket.id, Some(schedule))
                .await;
            set.map(|()| bucket).map_err(|error| error.to_string())
        });
        let bucket = prepared.await.ok_or("node 1 is not running")??;
        Ok(Some(SnapshotClients {
            clients: self.clients.clone(),
            bucket,
            model: Arc::default(),
        }))
    }

    pub(super) async fn audit_snapshots(&self, snapshots: &SnapshotClients) -> Result<(), String> {
        // Replicas may still be under repair.
        let deadline = clock::now() + super::SETTLE_TIMEOUT;
        let existing = loop {
            let node = self.nodes.intact().first().copied().unwrap_or(1);
            match self
                .nodes
                .command(
                    node,
                    |node| async move { snapshots.audit(&node.kv()).await },
                )
                .await
            {
                Some(Ok(existing)) => break existing,
                None | Some(Err(SnapshotError::Kv(_))) if clock::now() < deadline => {
                    clock::sleep(Duration::from_secs(1)).await
                }
                other => return Err(format!("audit of snapshots: {other:?}")),
            }
        };
        if let Some(id) = snapshots.model.lock().kept.difference(&existing).next() {
            return Err(format!("snapshot {id} was lost"));
        }
        self.until("no cut is orphaned", || {
            self.running().iter().all(|node| {
                minikv_checks::snapshots_with_cuts(&node.kv())
                    .is_ok_and(|ids| ids.is_subset(&existing))
            })
        })
        .await
    }
}
