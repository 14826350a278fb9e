//! Looks up many keys with a few linearizable reads of each group.
//!
//! Elsewhere: combining those reads (`atomic_read`).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use minikv_base::ids::{BucketId, GroupId, VShard};
use minikv_base::types::{Bucket, KvError, Version, VersionSelector};
use minikv_proto::listing::TxnStamp;
use minikv_state::read::Candidates;
use minikv_state::txn_order;
use minikv_storage::engine::unreadable;

use super::Kv;
use super::atomic_read::{AtomicRead, Views};
use super::read_fence::needs_fence;
use crate::group::Group;

/// With the longest keys, a request to a remote group stays within 1 MiB.
const KEYS_PER_READ: usize = 256;

type HeadResult = Result<Option<Version>, KvError>;
type Found = Result<Candidates, KvError>;

/// The keys of one group.
struct GroupKeys {
    group: Arc<Group>,
    /// For each key, its shard and its position in the call.
    positions: Vec<(VShard, usize)>,
    buckets: Vec<BucketId>,
}

impl Kv {
    /// The result of `head` for the current version of each key, in order. Together they never show
    /// part of a transaction.
    pub async fn head_many(&self, keys: &[(&Bucket, Bytes)]) -> Vec<HeadResult> {
        let found = self.head_atomically(keys).await;
        found.unwrap_or_else(|error| vec![Err(error); keys.len()])
    }

    /// Like `head_many`, but ignores transactions that a key's group has not applied yet. This suits
    /// a reader of the change feed, which has not received them either.
    pub async fn head_applied(&self, keys: &[(&Bucket, Bytes)]) -> Vec<HeadResult> {
        match self.by_group(keys) {
            Ok(groups) => {
                let found = self.read_groups(&groups, keys, &mut Views::default()).await;
                found.into_iter().map(|found| Ok(found?.old)).collect()
            }
            Err(error) => vec![Err(error); keys.len()],
        }
    }

    async fn head_atomically(&self, keys: &[(&Bucket, Bytes)]) -> Result<Vec<HeadResult>, KvError> {
        let (groups, mut read) = (self.by_group(keys)?, AtomicRead::new(self.router()));
        loop {
            let mut views = Views::default();
            let found = self.read_groups(&groups, keys, &mut views).await;
            if let Some(shown) = read.combine(&views).await {
                return Ok(found
                    .into_iter()
                    .map(|found| shown.choose(found?))
                    .collect());
            }
            if !self.router().confirm_orders_transactions().await? {
                // No reservation could make another attempt succeed.
                let mut each = Vec::with_capacity(keys.len());
                for (key, found) in keys.iter().zip(found) {
                    each.push(self.head_if_undecided(key, found));
                }
                return Ok(join_all(each).await);
            }
            let buckets = groups
                .iter()
                .map(|keys| (keys.group.id, &keys.buckets[..]))
                .collect();
            read.prepare_retry(views, buckets).await?;
        }
    }

    fn head_if_undecided<'a>(
        &'a self,
        (bucket, key): &'a (&Bucket, Bytes),
        found: Found,
    ) -> BoxFuture<'a, HeadResult> {
        Box::pin(async move {
            match found? {
                Candidates { old, new: None } => Ok(old),
                _ => self.head(bucket, key, &VersionSelector::Current).await,
            }
        })
    }

    fn by_group(&self, keys: &[(&Bucket, Bytes)]) -> Result<Vec<GroupKeys>, KvError> {
        let mut groups: BTreeMap<GroupId, GroupKeys> = BTreeMap::new();
        for (at, (bucket, key)) in keys.iter().enumerate() {
            let route = self.router().route(bucket.id, key)?;
            let keys = groups.entry(route.group.id).or_insert(GroupKeys {
                group: route.group,
                positions: Vec::new(),
                buckets: Vec::new(),
            });
            keys.positions.push((route.vshard, at));
            if !keys.buckets.contains(&bucket.id) {
                keys.buckets.push(bucket.id);
            }
        }
        // The rows of a shard are adjacent, so their lookups share cache lines.
        groups
            .values_mut()
            .for_each(|keys| keys.positions.sort_unstable());
        Ok(groups.into_values().collect())
    }

    async fn read_groups(
        &self,
        groups: &[GroupKeys],
        keys: &[(&Bucket, Bytes)],
        views: &mut Views,
    ) -> Vec<Found> {
        let mut chunks = Vec::with_capacity(groups.len());
        for of_group in groups {
            chunks.extend(
                of_group
                    .positions
                    .chunks(KEYS_PER_READ)
                    .map(|chunk| (of_group, chunk)),
            );
        }
        let mut reads = Vec::with_capacity(chunks.len());
        for (of_group, chunk) in &chunks {
            reads.push(self.read_chunk(of_group, chunk, keys, chunks.len() > 1));
        }
        let mut results = vec![Ok(Candidates::default()); keys.len()];
        for (read, (of_group, chunk)) in join_all(reads).await.into_iter().zip(chunks) {
            let group = of_group.group.id;
            let read = read.and_then(|(found, stamp)| {
                stamp.map_or(Ok(()), |stamp| views.add(group, &stamp))?;
                Ok(found)
            });
            let found = read.unwrap_or_else(|error| vec![Err(error); chunk.len()]);
            for ((_, at), found) in chunk.iter().zip(found) {
                if let Ok(candidates) = &found {
                    views.add_intent(group, candidates);
                }
                results[*at] = found;
            }
        }
        results
    }

    /// A view that is combined with no other needs no stamp.
    async fn read_chunk(
        &self,
        GroupKeys { group, buckets, .. }: &GroupKeys,
        chunk: &[(VShard, usize)],
        keys: &[(&Bucket, Bytes)],
        needs_stamp: bool,
    ) -> Result<(Vec<Found>, Option<TxnStamp>), KvError> {
        for (_, at) in chunk {
            if needs_fence(keys[*at].0, group) {
                self.fence_older_writes(keys[*at].0, group).await?;
            }
        }
        // An error does not end the iteration, so that all remote rows are fetched in one request.
        let read = group.query(|view| {
            let found = chunk.iter().map(|(vshard, at)| {
                let (bucket, key) = &keys[*at];
                Candidates::read(view, *vshard, bucket.id, key)
            });
            let found: Vec<_> = found.collect();
            let stamp = needs_stamp.then(|| txn_order::stamp(view, buckets));
            Ok((found, stamp.transpose()?))
        });
        let (found, stamp) = read.await?;
        Ok((
            found
                .into_iter()
                .map(|found| found.map_err(unreadable))
                .collect(),
            stamp,
        ))
    }
}
