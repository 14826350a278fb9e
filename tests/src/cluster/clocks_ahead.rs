//! The fault `clocks-ahead`, and data that it would destroy or unlock.
//!
//! All machines share the error, including those that join later, so no vote reveals it.
//!
//! Elsewhere: uploads that must not expire (`wrong_clock`).

use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_cluster::kv::{
    Bucket, Conditions, CreateBucket, CreateBucketError, KvError, Lock, LockChange, LockMode,
    NewContent, NewVersion, Refusal, Retention, VersionId, VersionSelector, Versioning,
};
use minikv_sim::set_wall_offset_ms;

use super::Simulation;
use super::client_kinds::ClientKind;
use super::faults::Fault;
use super::storm::Storm;
use crate::client::TENANT;

const DAY_MS: u64 = 86_400_000;
const DECADE_MS: i64 = 3_650 * DAY_MS as i64;
/// Of each kind, enough to reach every group.
const KEYS: usize = 4;
/// Ends during the storm or soon after it.
const SHORT_RETENTION_MS: u64 = 5_000;
const LONG_MS: u64 = 2 * DAY_MS;
/// Crashes can set the floor back to the founding of the cluster.
const CATCH_UP: Duration = Duration::from_secs(120);

impl Storm {
    /// Moves all clocks ahead or corrects them, while the nodes run or while they are off.
    pub(super) fn set_all_clocks(&mut self) {
        let days = [6, 40, 3_650, 3_650, 0][self.rng.below(5) as usize];
        self.trace.say(format!("all clocks are {days} days ahead"));
        let mut stopped = Vec::new();
        if self.rng.percent(50) {
            stopped.extend((1..=self.nodes.count()).filter(|node| self.nodes.is_alive(*node)));
        }
        for node in &stopped {
            self.nodes.crash(*node, None);
        }
        set_wall_offset_ms(days * DAY_MS as i64);
        for node in stopped {
            self.nodes.start(node);
        }
    }
}

#[derive(Clone)]
struct Written {
    bucket: Bucket,
    key: Bytes,
    id: VersionId,
}

pub(super) struct DatedVersions {
    short_locks: Vec<Written>,
    long_locks: Vec<Written>,
    long_ttls: Vec<Written>,
}

fn locked_for(ms: u64, number: usize) -> NewVersion {
    let retention = Some(Retention {
        mode: [LockMode::Compliance, LockMode::Governance][number % 2],
        until_ms: clock::wall_ms() + ms,
    });
    NewVersion {
        lock: Lock {
            retention,
            hold: None,
        },
        ..NewVersion::default()
    }
}

/// Whether the command was carried out, rather than rejected because of a lock.
fn is_allowed<T>(result: Result<T, KvError>) -> Result<bool, KvError> {
    match result {
        Err(KvError::Refused(Refusal::Locked)) => Ok(false),
        result => result.map(|_| true),
    }
}

impl Simulation {
    pub(super) async fn write_dated_versions(&self) -> Result<Option<DatedVersions>, String> {
        if !self.plan.faults.has(Fault::ClocksAhead) {
            return Ok(None);
        }
        let bucket = self.on_any_node((), |kv, ()| async move {
            let create = CreateBucket {
                name: "retained".to_owned(),
                tenant: TENANT,
                owner: "owner".to_owned(),
                versioning: Versioning::Enabled,
                lock: true,
                settings: Bytes::new(),
            };
            match kv.create_bucket(create).await {
                Ok(bucket) => Ok(bucket),
                Err(CreateBucketError::Exists(bucket)) => Ok(*bucket),
                Err(CreateBucketError::Kv(error)) => Err(error),
            }
        });
        let bucket = bucket.await?;
        let short = |number| locked_for(SHORT_RETENTION_MS, number);
        let long = |number| locked_for(LONG_MS, number);
        let mut dated = DatedVersions {
            short_locks: self.write_versions(&bucket, "short", short).await?,
            long_locks: self.write_versions(&bucket, "long", long).await?,
            long_ttls: Vec::new(),
        };
        // These clients have raised the cluster version, which TTLs need.
        if self.plan.clients.has(ClientKind::Locks) {
            let with_ttl = |_| NewVersion {
                ttl: Some(Duration::from_millis(LONG_MS)),
                ..NewVersion::default()
            };
            dated.long_ttls = self.write_versions(&bucket, "ttl", with_ttl).await?;
        }
        Ok(Some(dated))
    }

    async fn write_versions(
        &self,
        bucket: &Bucket,
        name: &str,
        version: impl Fn(usize) -> NewVersion,
    ) -> Result<Vec<Written>, String> {
        let mut written = Vec::new();
        for number in 0..KEYS {
            let key = Bytes::from(format!("{name}-{number}"));
            let new = (bucket.clone(), key, version(number));
            let put = self.on_any_node(new, |kv, (bucket, key, version)| async move {
                let empty = NewContent::Inline(Bytes::new());
                let put = kv.put(&bucket, key.clone(), version, empty, Conditions::default());
                let id = put.await?.id;
                Ok(Written { bucket, key, id })
            });
            written.push(put.await?);
        }
        Ok(written)
    }

    /// With all clocks ten years ahead, only what is due by the floor ends. Once an operator has
    /// confirmed the time on one node, everything does.
    pub(super) async fn check_dated_versions(&self, dated: DatedVersions) -> Result<(), String> {
        set_wall_offset_ms(DECADE_MS);
        (1..=self.nodes.count()).for_each(|node| self.nodes.set_hardware_clock(node, 0));
        clock::sleep(Duration::from_secs(3)).await;
        for version in &dated.short_locks {
            let what = "a retention did not end by the floor";
            eventually(what, async || self.deletes(version).await).await?;
        }
        for version in &dated.long_locks {
            if self.deletes(version).await? || self.removes_retention(version).await? {
                return Err("a retention ended two days early".to_owned());
            }
        }
        for version in &dated.long_ttls {
            if self.has_expired(version).await? {
                return Err("a TTL ended two days early".to_owned());
            }
        }

        self.confirm_time().await?;
        for version in &dated.long_locks {
            let what = "a retention did not end by the confirmed time";
            eventually(what, async || self.deletes(version).await).await?;
        }
        Ok(())
    }

    /// A node whose clock has drifted too far rejects the confirmation.
    async fn confirm_time(&self) -> Result<(), String> {
        for node in self.nodes.intact() {
            let confirmed = self.nodes.command(node, |running| async move {
                running.confirm_time(clock::wall_ms()).await
            });
            if confirmed.await == Some(Ok(())) {
                self.trace.say(format!("node {node}'s time is confirmed"));
                return Ok(());
            }
        }
        Err("no node accepted the confirmation of its time".to_owned())
    }

    async fn deletes(&self, version: &Written) -> Result<bool, String> {
        self.on_any_node(
            version.clone(),
            |kv, Written { bucket, key, id }| async move {
                let which = VersionSelector::Id(id);
                is_allowed(kv.delete(&bucket, key, which, Conditions::default()).await)
            },
        )
        .await
    }

    async fn removes_retention(&self, version: &Written) -> Result<bool, String> {
        self.on_any_node(
            version.clone(),
            |kv, Written { bucket, key, id }| async move {
                let (which, change) = (VersionSelector::Id(id), LockChange::Retention(None));
                is_allowed(kv.set_lock(&bucket, key, which, change, false).await)
            },
        )
        .await
    }

    async fn has_expired(&self, version: &Written) -> Result<bool, String> {
        self.on_any_node(
            version.clone(),
            |kv, Written { bucket, key, id }| async move {
                let found = kv.head(&bucket, &key, &VersionSelector::Current).await?;
                Ok(found.is_none_or(|current| current.id != id))
            },
        )
        .await
    }
}

async fn eventually(
    failure: &str,
    is_so: impl AsyncFn() -> Result<bool, String>,
) -> Result<(), String> {
    let deadline = clock::now() + CATCH_UP;
    while !is_so().await? {
        if clock::now() > deadline {
            return Err(failure.to_owned());
        }
        clock::sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}
