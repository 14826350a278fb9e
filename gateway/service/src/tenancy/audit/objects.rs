//! Writes, reads and lists the trail's objects in the store.

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream;

use super::batch::Name;
use crate::store::{
    Bucket, Conditions, GatewayStore, KvError, ListItem, ListRequest, NewContent, NewVersion,
    Version,
};
use minikv_base::env::task::{Outputs, read_ahead};

/// How many objects are read at a time, and their total size.
const READ_AHEAD: u64 = 16;
const READ_AHEAD_BYTES: u64 = 1 << 20;

pub async fn put(
    store: &GatewayStore,
    bucket: &Bucket,
    key: Bytes,
    object: Bytes,
    hash: &str,
    conditions: Conditions,
) -> Result<(), KvError> {
    let kv = store.kv();
    let new = NewVersion {
        etag: hash.to_owned(),
        size: object.len() as u64,
        ..NewVersion::default()
    };
    let content = if object.len() <= kv.inline_limit() {
        NewContent::Inline(object)
    } else {
        let len = Some(object.len() as u64);
        let mut stage = kv.open_stage(bucket, key.clone(), len, &conditions).await?;
        stage.write(object).await?;
        NewContent::Staged(stage.finish().await?)
    };
    kv.put(bucket, key, new, content, conditions)
        .await
        .map(drop)
}

pub async fn read(store: &GatewayStore, version: &Version) -> Result<Bytes, KvError> {
    let content = store.fetch(version, 0..version.new.size).await?;
    content.collect().await
}

/// Passes the batches among these objects to `consume`, in order.
pub(super) fn read_batches<'a, C: Future + Send + 'a>(
    store: &'a GatewayStore,
    versions: Vec<Version>,
    consume: impl FnOnce(Outputs<(Name, Result<Bytes, KvError>)>) -> C,
) -> BoxFuture<'a, C::Output> {
    let largest = versions.iter().map(|one| one.new.size).fold(1, u64::max);
    let at_once = (READ_AHEAD_BYTES / largest).clamp(1, READ_AHEAD) as usize;
    let reads = versions.into_iter().filter_map(move |version| {
        let name = Name::parse(&version.key)?;
        Some(async move { (name, read(store, &version).await) })
    });
    Box::pin(read_ahead(stream::iter(reads), at_once, consume))
}

/// A page of the bucket's objects in key order. Empty at the end of the bucket.
pub async fn page(
    store: &GatewayStore,
    bucket: &Bucket,
    after: Bytes,
    max: u32,
) -> Result<Vec<Version>, KvError> {
    let request = ListRequest {
        after,
        max,
        ..ListRequest::default()
    };
    let scanned = store.scan(bucket, request).await?;
    let versions = scanned.items.into_iter().filter_map(|item| match item {
        ListItem::Version(version) => Some(*version),
        ListItem::Prefix(_) => None,
    });
    Ok(versions.collect())
}

/// The length of the first step backward.
const FIRST_STEP_MS: u64 = 60_000;
/// The approximate number of objects per step. A step with more is shortened, and a step with far
/// fewer makes the next one longer.
const STEP: usize = 4_000;

/// Reads the trail backward. Searches usually want recent records, and the trail may span years.
pub struct Backwards<'a> {
    store: &'a GatewayStore,
    bucket: &'a Bucket,
    now_ms: u64,
    /// Objects at or after this time have been returned.
    to_ms: u64,
    step_ms: u64,
}

impl<'a> Backwards<'a> {
    pub fn new(store: &'a GatewayStore, bucket: &'a Bucket, now_ms: u64) -> Backwards<'a> {
        Backwards {
            store,
            bucket,
            now_ms,
            // An incorrect clock may have left objects dated in the future.
            to_ms: u64::MAX,
            step_ms: FIRST_STEP_MS,
        }
    }

    /// Skips the objects after this time.
    pub(super) fn skip_after(&mut self, at_ms: u64) {
        self.to_ms = self.to_ms.min(at_ms.saturating_add(1));
    }

    /// Whether every object at or after this time has been returned.
    pub(crate) fn has_given(&self, at_ms: u64) -> bool {
        self.to_ms <= at_ms
    }

    /// Returns the next older group of objects, oldest first, or `None` if there are no older ones.
    pub async fn next(&mut self) -> Result<Option<Vec<Version>>, KvError> {
        while self.to_ms > 0 {
            let from_ms = self.to_ms.min(self.now_ms).saturating_sub(self.step_ms);
            let Some(step) = self.since(from_ms).await? else {
                self.step_ms = (self.step_ms / 8).max(1);
                continue;
            };
            self.to_ms = from_ms;
            if step.len() < STEP / 8 {
                self.step_ms = self.step_ms.saturating_mul(8);
            }
            return Ok(Some(step));
        }
        Ok(None)
    }

    /// Lists the objects from `from_ms` up to `to_ms`. Returns `None` if there are too many for one
    /// step.
    async fn since(&self, from_ms: u64) -> Result<Option<Vec<Version>>, KvError> {
        let is_older = |version: &Version| {
            Name::parse(&version.key).is_some_and(|name| name.at_ms < self.to_ms)
        };
        let mut found = Vec::new();
        let mut after = Name::first_key(from_ms);
        loop {
            let versions = page(self.store, self.bucket, after, 1_000).await?;
            let Some(last) = versions.last() else {
                return Ok(Some(found));
            };
            let is_end = !is_older(last);
            after = last.key.clone();
            found.extend(versions.into_iter().filter(is_older));
            if is_end {
                return Ok(Some(found));
            }
            if found.len() > STEP && self.step_ms > 1 {
                return Ok(None);
            }
        }
    }
}
