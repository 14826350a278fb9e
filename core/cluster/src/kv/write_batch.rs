//! Commits the independent writes of one call with few entries.
//!
//! Unconditional deletes and small puts that are issued together for the same group share one
//! entry (`shard::shared_entry`). So do deletes of versions (`version_deletes`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::task;
use minikv_base::ids::{GroupId, VersionId};
use minikv_base::types::{
    Bucket, Conditions, KvError, NewContent, NewVersion, VersionSelector, Written,
};
use minikv_proto::entry as wire;
use minikv_storage::log::WriteKind;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::Kv;
use super::version_deletes::QueuedDeletes;
use crate::shard::shared_entry::{OpenEntry, SharedResult, SharedWrite, written};

/// Concurrent writes with an entry of their own. More would starve other calls.
const MAX_SEPARATE: usize = 256;

type JoinableEntry = Arc<Mutex<OpenEntry>>;

/// The writes of one call. Their futures must be polled concurrently, and dropped together. Either
/// each of them has a `Conditions::request`, or none does.
pub struct WriteBatch {
    /// For each group, the entry that collects deletes (`true`) and the one that collects puts.
    /// They are separate because deletes are accepted on a full disk.
    open: Mutex<BTreeMap<(GroupId, bool), JoinableEntry>>,
    pub(super) version_deletes: QueuedDeletes,
    pub(super) separate: Semaphore,
}

impl Default for WriteBatch {
    fn default() -> WriteBatch {
        WriteBatch {
            open: Mutex::default(),
            version_deletes: QueuedDeletes::default(),
            separate: Semaphore::new(MAX_SEPARATE),
        }
    }
}

impl WriteBatch {
    /// Like `Kv::put`.
    pub async fn put(
        &self,
        kv: &Kv,
        bucket: &Bucket,
        key: Bytes,
        new: NewVersion,
        content: NewContent,
        conditions: Conditions,
    ) -> Result<Written, KvError> {
        if let NewContent::Inline(value) = &content
            && value.len() <= kv.small_value_limit()
            && let Some(result) = written(
                self.share(kv, bucket, &key, Some((&new, value)), &conditions)
                    .await,
            )
        {
            return result;
        }
        let _permit = self.separate.acquire().await;
        kv.put_alone(bucket, key, new, content, conditions).await
    }

    /// Deletes the current version of a key. Returns the ID of the delete marker and whether it is the
    /// null version, if one was created.
    pub async fn delete(
        &self,
        kv: &Kv,
        bucket: &Bucket,
        key: Bytes,
        conditions: Conditions,
    ) -> Result<Option<(VersionId, bool)>, KvError> {
        if let Some(marker) = self.share(kv, bucket, &key, None, &conditions).await {
            return Ok(marker?.map(|marker| (marker.id, marker.is_null)));
        }
        let _permit = self.separate.acquire().await;
        let deleted =
            Box::pin(kv.delete(bucket, key, VersionSelector::Current, conditions)).await?;
        Ok(deleted.marker.map(|id| (id, deleted.marker_is_null)))
    }

    /// Like `Kv::renew`.
    pub async fn renew(
        &self,
        kv: &Kv,
        bucket: &Bucket,
        key: Bytes,
        conditions: Conditions,
        ttl: Option<Duration>,
    ) -> Result<Written, KvError> {
        let _permit = self.separate.acquire().await;
        Box::pin(kv.renew(bucket, key, None, conditions, ttl)).await
    }

    async fn share(
        &self,
        kv: &Kv,
        bucket: &Bucket,
        key: &Bytes,
        put: SharedWrite<'_>,
        conditions: &Conditions,
    ) -> SharedResult {
        if !conditions.ignore_key() {
            return None;
        }
        let route = kv.router().route(bucket.id, key).ok()?;
        let target = wire::Target {
            origin: kv.origin(),
            ..route.target(bucket, key)
        };
        let (opened, result) = {
            let mut open = self.open.lock();
            let entry = open.entry((route.group.id, put.is_none())).or_default();
            let is_first = !entry.lock().accepts(&target, put);
            if is_first {
                *entry = Arc::default();
            }
            let result = entry.lock().join(target, put);
            if let Some(request) = &conditions.request {
                entry.lock().set_request(request);
            }
            (is_first.then(|| entry.clone()), result)
        };
        if let Some(entry) = opened {
            // Let the call's other writes join.
            task::yield_now().await;
            let entry = std::mem::take(&mut *entry.lock());
            let kind = if put.is_some() {
                WriteKind::Ordinary
            } else {
                WriteKind::Releasing
            };
            Box::pin(entry.propose(&route.group, kind)).await;
        }
        result.await
    }
}
