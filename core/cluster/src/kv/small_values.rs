//! Writes and reads small values, several per entry.
//!
//! Always true: a value that `put_small` or `read_small` does not handle has no result, and nothing has
//! been done for it. The caller then uses `put` or `content`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use futures::{StreamExt, stream};
use minikv_base::env::task::read_ahead_unordered;
use minikv_base::ids::PayloadId;
use minikv_base::steps::{self, WaitStep};
use minikv_base::types::content::Content;
use minikv_base::types::{Bucket, Conditions, KvError, NewContent, NewVersion, Version, Written};
use minikv_proto::entry as wire;
use minikv_state::entry::crc64;
use minikv_storage::log::{LogItem, WriteKind};

use super::Kv;
use crate::chunk::{fetch, get};
use crate::group::Group;
use crate::shard::put_queue::QueuedPut;
use crate::shard::shared_entry::{MAX_SHARED_VALUE_BYTES, SharedEntry, written};

const CONCURRENT_READS: usize = 16;
/// Values in a shared entry cannot move to drives. Up to this size, an entry of their own would cost
/// a batch more than their bytes do.
const MAX_BATCHED_WITH_DRIVES: usize = 2 << 10;

/// An unconditional put.
pub struct SmallPut {
    pub key: Bytes,
    pub new: NewVersion,
    pub value: Bytes,
}

/// The position, offset, length and checksum of a value in a payload.
type Piece = (usize, u32, u32, u64);

impl Kv {
    /// The longest value that shares an entry with others.
    pub fn small_value_limit(&self) -> usize {
        let limit = if self.router().drives.exist() {
            MAX_BATCHED_WITH_DRIVES
        } else {
            MAX_SHARED_VALUE_BYTES
        };
        limit.min(self.inner.inline_bytes)
    }

    /// Shares a round with concurrent puts, if there are any.
    pub(super) async fn put_queued(
        &self,
        bucket: &Bucket,
        put: SmallPut,
    ) -> Result<Written, KvError> {
        let SmallPut { key, new, value } = put;
        let route = self.router().route(bucket.id, &key)?;
        let target = wire::Target {
            origin: self.origin(),
            ..route.target(bucket, &key)
        };
        let (queues, has_drives) = (&self.router().put_queues, self.router().drives.exist());
        let (_active, queued) = queues.join(&route.group, target, (&new, &value), has_drives);
        let _round = match queued {
            QueuedPut::Alone => None,
            QueuedPut::InRound(guard) => {
                steps::waits(WaitStep::Commit, Some(route.group.id), guard)
                    .await
                    .ok()
            }
            QueuedPut::Shared(result) => {
                let result = steps::waits(WaitStep::Commit, Some(route.group.id), result);
                match written(result.await) {
                    Some(result) => return result,
                    None => None,
                }
            }
        };
        let content = NewContent::Inline(value);
        self.put_alone(bucket, key, new, content, Conditions::default())
            .await
    }

    /// Commits the puts with one entry per group, unless they exceed its limits. Their keys must
    /// differ.
    pub async fn put_small(
        &self,
        bucket: &Bucket,
        puts: &[SmallPut],
    ) -> Vec<Option<Result<Written, KvError>>> {
        let mut routed = Vec::with_capacity(puts.len());
        let limit = self.small_value_limit();
        for (at, put) in puts.iter().enumerate() {
            if put.value.len() <= limit
                && put.new.ttl.is_none()
                && let Ok(route) = self.router().route(bucket.id, &put.key)
            {
                routed.push((at, route));
            }
        }
        // Apply is fastest if the keys of a shard are adjacent.
        routed.sort_by_key(|(_, route)| (route.group.id, route.vshard));
        let origin = self.origin();
        let mut entries: Vec<(Arc<Group>, SharedEntry, Vec<usize>)> = Vec::new();
        for (at, route) in routed {
            let SmallPut { key, new, value } = &puts[at];
            let target = wire::Target {
                origin: origin.clone(),
                ..route.target(bucket, key)
            };
            let fits = |(group, entry, _): &(Arc<Group>, SharedEntry, _)| {
                group.id == route.group.id && entry.has_room(value, true)
            };
            if !entries.last().is_some_and(fits) {
                entries.push((route.group, SharedEntry::default(), Vec::new()));
            }
            if let Some((_, entry, positions)) = entries.last_mut() {
                entry.push(target, Some((new, value)));
                positions.push(at);
            }
        }
        let mut proposals = Vec::with_capacity(entries.len());
        for (group, entry, positions) in entries {
            proposals.push(async move {
                let results = entry.propose(&group, WriteKind::Ordinary).await;
                positions.into_iter().zip(results)
            });
        }
        let mut results = vec![None; puts.len()];
        for (at, result) in join_all(proposals).await.into_iter().flatten() {
            results[at] = written(result);
        }
        results
    }

    /// The verified contents of small inline versions. Values that were written together are read
    /// together. `None` unless all of them are available this way.
    pub async fn read_small(&self, versions: &[&Version]) -> Option<Vec<Bytes>> {
        let mut payloads: BTreeMap<PayloadId, Vec<Piece>> = BTreeMap::new();
        for (at, version) in versions.iter().enumerate() {
            match version.content {
                Content::Empty => {}
                Content::Inline {
                    payload,
                    offset,
                    len,
                    crc64,
                } if len as usize <= MAX_SHARED_VALUE_BYTES => {
                    let pieces = payloads.entry(payload).or_default();
                    pieces.push((at, offset, len, crc64));
                }
                _ => return None,
            }
        }
        let reads: Vec<_> = payloads
            .iter()
            .map(|(id, pieces)| self.read_pieces(*id, pieces))
            .collect();

        let mut contents = vec![Bytes::new(); versions.len()];
        read_ahead_unordered(
            stream::iter(reads),
            CONCURRENT_READS,
            |mut reads| async move {
                while let Some(read) = steps::waits(WaitStep::ReadContent, None, reads.next()).await
                {
                    for (at, content) in read? {
                        contents[at] = content;
                    }
                }
                Some(contents)
            },
        )
        .await
    }

    fn read_pieces<'a>(
        &'a self,
        id: PayloadId,
        pieces: &'a [Piece],
    ) -> BoxFuture<'a, Option<Vec<(usize, Bytes)>>> {
        Box::pin(async move {
            let group = self.router().groups.get(id.group).ok()?;
            if let [(at, offset, len, checksum)] = *pieces {
                let content = get::inline(&group, id, offset, len, checksum);
                return Some(vec![(at, content.await.ok()?)]);
            }
            let payload = if group.is_remote() {
                fetch::payload(&group, id, None).await.ok()?
            } else {
                group
                    .replica
                    .store
                    .read_item(LogItem::Payload(id))
                    .await
                    .ok()?
            };
            let piece = |&(at, offset, len, checksum): &Piece| {
                let content = payload.get(offset as usize..)?.get(..len as usize)?;
                // A copy, so that a value does not keep the rest of its payload in memory.
                (crc64(content) == checksum).then(|| (at, Bytes::copy_from_slice(content)))
            };
            pieces.iter().map(piece).collect()
        })
    }
}
