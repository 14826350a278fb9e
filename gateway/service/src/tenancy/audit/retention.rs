//! Removes the trail's oldest objects: those past the age limit, and as many more as the size limit
//! requires.
//!
//! Always true: before a node's objects are removed, `begin-NODE` records the new start of its
//! chain. That start only moves forward, whichever node updates it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::jobs::{JobProgress, Schedule};
use minikv_model::object::json;
use parking_lot::Mutex;

use super::Audit;
use super::batch::{self, ChainLink, Name};
use super::objects::{page, put, read};
use crate::store::{Bucket, Conditions, GatewayStore, KvError, Refusal, Version, VersionSelector};

const INTERVAL: Duration = Duration::from_secs(600);
/// Without new records, retention runs once a day. Each removal causes a snapshot of the data
/// directory, which wakes the drives.
const IDLE_ROUNDS: u32 = 144;
const DAY_MS: u64 = 86_400_000;

/// How much of the trail is kept.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AuditRetention {
    pub days: u64,
    pub bytes: u64,
}

pub(super) fn start(audit: Audit, keep: AuditRetention) {
    if audit.inner.store.kv().is_trial() {
        return;
    }
    let jobs = audit.inner.store.kv().jobs().clone();
    // The records written before the last complete round, and the rounds that may still be skipped.
    let last = Arc::new(Mutex::new((0, 0)));
    jobs.spawn("audit-retention", Schedule::every(INTERVAL), move || {
        let (audit, last) = (audit.clone(), last.clone());
        async move {
            let (written, (before, skips)) = (audit.written(), *last.lock());
            if written == before && skips > 0 {
                *last.lock() = (before, skips - 1);
                return Ok(JobProgress::Idle);
            }
            match tidy(&audit, keep).await {
                // A rejection means that another node is doing the same work.
                Ok(())
                | Err(KvError::Refused(Refusal::PreconditionFailed | Refusal::NoSuchKey)) => {
                    *last.lock() = (written, IDLE_ROUNDS - 1);
                    Ok(JobProgress::Idle)
                }
                Err(error) => Err(error.into()),
            }
        }
    });
}

pub(super) async fn tidy(audit: &Audit, keep: AuditRetention) -> Result<(), KvError> {
    let store = &audit.inner.store;
    let Some(bucket) = audit.bucket().await? else {
        return Ok(());
    };
    let now_ms = store.kv().clock().expiry_ms();
    let oldest_ms = now_ms.saturating_sub(keep.days * DAY_MS);
    let all_bytes = store.kv().usage(&bucket).await?.bytes;
    let mut bytes = all_bytes.saturating_sub(other_bytes(store, &bucket).await?);
    loop {
        let mut leaving = Vec::new();
        for version in page(store, &bucket, Bytes::new(), 1_000).await? {
            let Some(name) = Name::parse(&version.key) else {
                continue;
            };
            if name.at_ms >= oldest_ms && bytes <= keep.bytes {
                break;
            }
            bytes = bytes.saturating_sub(version.new.size);
            leaving.push((name, version));
        }
        if leaving.is_empty() {
            return Ok(());
        }
        let mut last: BTreeMap<u64, &Version> = BTreeMap::new();
        for (name, version) in &leaving {
            last.insert(name.node, version);
        }
        for (node, version) in last {
            let object = match read(store, version).await {
                // Remove the damaged object without updating the start of the chain. `verify`
                // reports the gap.
                Err(KvError::Damaged(_)) => continue,
                object => object?,
            };
            if let Ok((_, link)) = batch::open(&object) {
                move_begin(store, &bucket, node, &link).await?;
            }
        }
        for (name, _) in leaving {
            let kv = store.kv();
            let (which, anyway) = (VersionSelector::Current, Conditions::default());
            kv.delete(&bucket, name.key(), which, anyway).await?;
        }
    }
}

/// The size of the bucket's other objects, such as usage records. Their keys sort after the trail's,
/// which begin with a digit.
async fn other_bytes(store: &GatewayStore, bucket: &Bucket) -> Result<u64, KvError> {
    let (mut bytes, mut after) = (0, Bytes::from_static(b":"));
    loop {
        let versions = page(store, bucket, after, 1_000).await?;
        let Some(last) = versions.last() else {
            return Ok(bytes);
        };
        after = last.key.clone();
        bytes += versions.iter().map(|one| one.new.size).sum::<u64>();
    }
}

fn begin_key(node: u64) -> Bytes {
    Bytes::from(format!("begin-{node:x}"))
}

/// The link that a node's oldest remaining object continues from.
pub(super) async fn begin(
    store: &GatewayStore,
    bucket: &Bucket,
    node: u64,
) -> Result<ChainLink, KvError> {
    Ok(find_begin(store, bucket, node).await?.0)
}

async fn find_begin(
    store: &GatewayStore,
    bucket: &Bucket,
    node: u64,
) -> Result<(ChainLink, Option<String>), KvError> {
    let key = begin_key(node);
    let found = store.version(bucket, &key, &VersionSelector::Current);
    let Some(version) = found.await? else {
        return Ok((ChainLink::default(), None));
    };
    let text = read(store, &version).await?;
    let link = serde_json::from_slice(&text);
    let link = link.map_err(|cause| KvError::Damaged(format!("begin-{node:x}: {cause}")))?;
    Ok((link, Some(version.new.etag)))
}

async fn move_begin(
    store: &GatewayStore,
    bucket: &Bucket,
    node: u64,
    to: &ChainLink,
) -> Result<(), KvError> {
    let (is, etag) = find_begin(store, bucket, node).await?;
    if is.sequence >= to.sequence {
        return Ok(());
    }
    let text = Bytes::from(json::encode(to));
    let unchanged = match etag {
        Some(etag) => Conditions {
            if_match: Some(vec![etag]),
            ..Conditions::default()
        },
        None => Conditions {
            if_none_match: Some(vec!["*".to_owned()]),
            ..Conditions::default()
        },
    };
    put(store, bucket, begin_key(node), text, &to.hash, unchanged).await
}
