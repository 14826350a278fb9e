//! Finds the parts that hold a range of a multipart object.
//!
//! A part's row has its size but not its offset, so the first ranged read of an object reads all
//! of them. The offsets are then cached, and later reads see only the parts that they need.
//!
//! Always true:
//! * an index never becomes stale, because the sizes of a completed upload's parts never change.
//!   Whether the version exists, and where its bytes are, is read each time;
//! * the cache takes a fixed share of the memory budget.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use minikv_base::env::memory;
use minikv_base::types::content::Content;
use minikv_model::object::record::{ObjectRecord, PartRecord, RecordError};

use super::{GatewayStore, KvError, Part, UploadId, Version};

/// Reading the rows of fewer parts is cheap.
pub(crate) const MIN_INDEXED_PARTS: u32 = 16;
/// Each of the cache's two generations may take the memory budget divided by this number.
const MEMORY_DIVISOR: u64 = 256;
/// The memory of an index, apart from its parts.
const INDEX_BYTES: usize = 128;

/// Consecutive parts of an object.
pub(crate) struct PartWindow {
    /// The version, reduced to these parts and their stored size.
    pub version: Version,
    /// Where they begin in the object that clients see.
    pub offset: u64,
}

pub(crate) enum PartSelector {
    /// Counted from 1, whatever number the part was uploaded with.
    Position(u32),
    /// The parts that hold these bytes of the object that clients see.
    Bytes(Range<u64>),
}

struct IndexedPart {
    number: u32,
    stored_size: u64,
    /// Where the part ends in the object that clients see.
    end: u64,
}

#[derive(Clone)]
struct PartIndex(Arc<[IndexedPart]>);

impl PartIndex {
    fn new(version: &Version, parts: &[Part]) -> Result<PartIndex, RecordError> {
        let object = ObjectRecord::decode(&version.new.meta)?;
        let is_plain = object.encryption.is_none() && object.compression.is_none();
        let (mut indexed, mut end) = (Vec::with_capacity(parts.len()), 0_u64);
        for part in parts {
            let size = if is_plain {
                part.size
            } else {
                PartRecord::decode(&part.meta)?.size(part.size)
            };
            end = end.saturating_add(size);
            indexed.push(IndexedPart {
                number: part.number,
                stored_size: part.size,
                end,
            });
        }
        Ok(PartIndex(indexed.into()))
    }

    /// The selected parts, and the offset of the first.
    fn select(&self, selector: &PartSelector) -> Option<(&[IndexedPart], u64)> {
        let all = &self.0;
        let (first, last) = match selector {
            PartSelector::Position(position) => {
                let at = position.checked_sub(1)? as usize;
                (at, at)
            }
            PartSelector::Bytes(range) if range.is_empty() => return None,
            PartSelector::Bytes(range) => (
                all.partition_point(|part| part.end <= range.start),
                all.partition_point(|part| part.end < range.end),
            ),
        };
        let selected = all.get(first..=last)?;
        Some((selected, all[..first].last().map_or(0, |before| before.end)))
    }
}

/// The upload and the time of its version. A restored store may assign an upload's ID again.
type CacheKey = (UploadId, u64);

#[derive(Default)]
pub(super) struct PartIndexes {
    cache: parking_lot::Mutex<PartIndexCache>,
    /// Building an index holds all rows of its parts in memory, so few are built at a time. A
    /// version always uses the same lock, so that parallel reads build its index once.
    building: [tokio::sync::Mutex<()>; 3],
}

/// Recently used indexes. When the newer generation is full, it replaces the older one.
#[derive(Default)]
struct PartIndexCache {
    newer: BTreeMap<CacheKey, PartIndex>,
    newer_bytes: u64,
    older: BTreeMap<CacheKey, PartIndex>,
}

impl PartIndexCache {
    fn get(&mut self, key: CacheKey, limit: u64) -> Option<PartIndex> {
        if let Some(index) = self.older.remove(&key) {
            self.insert(key, index, limit);
        }
        self.newer.get(&key).cloned()
    }

    fn insert(&mut self, key: CacheKey, index: PartIndex, limit: u64) {
        if self.newer.contains_key(&key) {
            return;
        }
        let bytes = (INDEX_BYTES + size_of_val(&*index.0)) as u64;
        if self.newer_bytes + bytes > limit {
            (self.older, self.newer_bytes) = (std::mem::take(&mut self.newer), 0);
        }
        self.newer_bytes += bytes;
        self.newer.insert(key, index);
    }
}

impl GatewayStore {
    /// Returns `None` if the version has no such parts.
    pub(crate) fn part_window<'a>(
        &'a self,
        version: &'a Version,
        selector: PartSelector,
    ) -> BoxFuture<'a, Result<Option<Box<PartWindow>>, KvError>> {
        Box::pin(async move {
            let Content::Upload { upload, .. } = version.content else {
                return Ok(None);
            };
            let index = self.part_index(upload, version).await?;
            let Some((selected, offset)) = index.select(&selector) else {
                return Ok(None);
            };
            let runs = selected.chunk_by(|part, next| part.number + 1 == next.number);
            let parts = runs
                .map(|run| (run[0].number, run[run.len() - 1].number))
                .collect();
            let mut version = version.clone();
            version.content = Content::Upload { upload, parts };
            version.parts = selected.len() as u32;
            version.new.size = selected.iter().map(|part| part.stored_size).sum();
            Ok(Some(Box::new(PartWindow { version, offset })))
        })
    }

    async fn part_index(&self, upload: UploadId, version: &Version) -> Result<PartIndex, KvError> {
        let (key, limit) = (
            (upload, version.modified_ms),
            memory::budget() / MEMORY_DIVISOR,
        );
        let PartIndexes { cache, building } = &*self.part_indexes;
        if let Some(index) = cache.lock().get(key, limit) {
            return Ok(index);
        }
        let _building = building[version.modified_ms as usize % building.len()]
            .lock()
            .await;
        if let Some(index) = cache.lock().get(key, limit) {
            return Ok(index);
        }
        let index = PartIndex::new(version, &self.version_parts(version).await?)
            .map_err(|error| KvError::Damaged(error.to_string()))?;
        cache.lock().insert(key, index.clone(), limit);
        Ok(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index() -> PartIndex {
        let parts = [(1, 10), (2, 20), (7, 25), (9, 25)];
        PartIndex(
            parts
                .map(|(number, end)| IndexedPart {
                    number,
                    stored_size: 1,
                    end,
                })
                .into(),
        )
    }

    #[test]
    fn only_the_parts_that_hold_a_range_are_selected() {
        let index = index();
        let select = |selector| {
            let (parts, offset) = index.select(&selector)?;
            Some((
                parts.iter().map(|part| part.number).collect::<Vec<_>>(),
                offset,
            ))
        };
        assert_eq!(select(PartSelector::Bytes(9..11)), Some((vec![1, 2], 0)));
        assert_eq!(select(PartSelector::Bytes(10..20)), Some((vec![2], 10)));
        assert_eq!(select(PartSelector::Bytes(24..25)), Some((vec![7], 20)));
        assert_eq!(select(PartSelector::Bytes(24..26)), None);
        assert_eq!(select(PartSelector::Bytes(10..10)), None);
        assert_eq!(select(PartSelector::Position(4)), Some((vec![9], 25)));
        for position in [0, 5, 9] {
            assert_eq!(select(PartSelector::Position(position)), None);
        }
    }

    #[test]
    fn cache_is_bounded_and_keeps_an_index_that_is_in_use() {
        let mut cache = PartIndexCache::default();
        for upload in 0..100 {
            cache.insert((UploadId(upload), 0), index(), 1_000);
            assert!(cache.get((UploadId(0), 0), 1_000).is_some());
            assert!(cache.newer.len() + cache.older.len() <= 8);
        }
    }
}
