//! Caches buckets and the identity revision, tagged with the position of group 0.
//!
//! Every input to authorization is a row of group 0, so its commit index is a revision of all of them.
//! Confirming that index takes one message, which reads of other groups can share. A node without a
//! replica of group 0 then fetches no rows, and a request can read its key at the same time.
//!
//! Always true:
//! * an entry is returned only after a confirmation that began after the call;
//! * `CachedBucket::is_current` holds only if nothing in group 0 changed between the caching of the
//!   entry and the arrival of the request. A confirmation alone would not do: if a secret is deleted and
//!   its bucket then made public, a key read before the delete must not be authorized by the later
//!   policy.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use minikv_base::env::memory;
use minikv_base::steps::{self, WaitStep};
use minikv_base::types::{Bucket, KvError};
use minikv_state::read;
use minikv_storage::engine::{View, unreadable};
use parking_lot::Mutex;

use super::Kv;
use crate::group::Group;
use crate::group::confirm::ReadPosition;

/// The cache is emptied when its buckets exceed this size.
const MAX_BYTES: usize = 16 << 20;
/// The size of an entry without its settings.
const ENTRY_BYTES: usize = 512;

#[derive(Default)]
pub struct BucketCache(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    position: Option<ReadPosition>,
    /// Changes whenever entries are removed.
    generation: u64,
    /// Each bucket, with the identity revision from the same view.
    buckets: BTreeMap<String, (Arc<Bucket>, u64)>,
    bytes: usize,
}

impl Entries {
    fn clear(&mut self) {
        self.generation += 1;
        self.buckets.clear();
        self.bytes = 0;
    }
}

/// A bucket as it was before a request arrived. It may be outdated.
pub struct CachedBucket<'a> {
    pub bucket: Arc<Bucket>,
    cache: &'a BucketCache,
    generation: u64,
}

impl CachedBucket<'_> {
    /// Call after a successful lookup. True if group 0 has not changed since the bucket was cached.
    pub fn is_current(&self) -> bool {
        let generation = self.cache.0.lock().generation;
        minikv_base::planted!(
            "early-read-meets-a-later-policy",
            true,
            generation == self.generation
        )
    }
}

impl BucketCache {
    /// `confirmed` is `None` if the lookup could not confirm a position.
    fn get(&self, name: &str, confirmed: Option<ReadPosition>) -> Option<(Arc<Bucket>, u64)> {
        let mut entries = self.0.lock();
        let is_same = confirmed.is_some() && entries.position == confirmed;
        if !minikv_base::planted!("cached-bucket-not-confirmed", true, is_same) {
            entries.clear();
            entries.position = confirmed;
        }
        entries.buckets.get(name).cloned()
    }

    /// The rows are at least as new as `position`. If they are newer, no later lookup confirms it. An
    /// entry is never replaced, because a request may have started with it.
    fn insert(&self, position: ReadPosition, bucket: &Bucket, identity: u64) {
        let mut entries = self.0.lock();
        if entries.position != Some(position) || entries.buckets.contains_key(&bucket.name) {
            return;
        }
        if entries.bytes > memory::scaled(MAX_BYTES).max(2 << 20) {
            entries.clear();
        }
        entries.bytes += ENTRY_BYTES + bucket.settings.len();
        // A copy, because the settings may be a slice of a large block or message.
        let settings = bytes::Bytes::copy_from_slice(&bucket.settings);
        entries.buckets.insert(
            bucket.name.clone(),
            (
                Arc::new(Bucket {
                    settings,
                    ..bucket.clone()
                }),
                identity,
            ),
        );
    }
}

impl Kv {
    /// The bucket with this name, if it is cached. Sends no request.
    pub fn cached_bucket(&self, name: &str) -> Option<CachedBucket<'_>> {
        let cache = &self.inner.buckets;
        let entries = cache.0.lock();
        Some(CachedBucket {
            bucket: entries.buckets.get(name)?.0.clone(),
            cache,
            generation: entries.generation,
        })
    }

    /// `bucket_and_identity` in a cluster.
    pub(super) fn confirmed_bucket<'a>(
        &'a self,
        directory: &'a Group,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(Option<Bucket>, u64), KvError>> {
        Box::pin(async move {
            let position = steps::waits(
                WaitStep::ReadIndex,
                Some(directory.id),
                directory.read_position(),
            )
            .await;
            if let Some((bucket, identity)) = self.inner.buckets.get(name, position) {
                return Ok((Some(Bucket::clone(&bucket)), identity));
            }
            let look =
                |view: &dyn View| Ok((read::bucket_by_name(view, name)?, read::identity(view)?));
            let (bucket, identity) = match position {
                Some(position)
                    if !directory.is_remote() && directory.replica.applied() >= position.index =>
                {
                    look(&*directory.replica.view()).map_err(unreadable)?
                }
                _ => Box::pin(directory.query(look)).await?,
            };
            if let (Some(position), Some(bucket)) = (position, &bucket) {
                self.inner.buckets.insert(position, bucket, identity);
            }
            Ok((bucket, identity))
        })
    }
}
