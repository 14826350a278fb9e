//! Caches where the skips of a scan land in an SSTable.
//!
//! A listing of large folders needs one row from each of many blocks. Caching only those rows saves
//! the searches, and takes a small fraction of the blocks' memory. An entry is a block of consecutive
//! skips, and is found by its first key:
//!
//! ```text
//!   sought key, the first row after it, next sought key, the first row after it, ...
//! ```
//! Always true: an entry never becomes stale, because SSTables are immutable.

use std::sync::Arc;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::block::BadBlock;
use super::block_cache::CachedBlock;
use super::row_block::{RowBlock, RowsBuilder, RowsCursor};
use super::sstable::Sstable;

/// Longer rows are not cached. Those of the key index are much shorter.
const MAX_ROW_LEN: usize = 16;
const ENTRY_BYTES: usize = 1024;

/// The entry's key in the cache. No block has such an offset, and users do not know the seed.
fn cache_key(sstable: &Sstable, key: &[u8]) -> u64 {
    xxh3_64_with_seed(key, sstable.meta().crc64) | 1 << 63
}

/// A cursor on the first row after `key`, if an entry begins with that skip.
pub(super) fn find(sstable: &Sstable, key: &[u8]) -> Result<Option<RowsCursor>, BadBlock> {
    let Some(CachedBlock::Rows(rows)) = sstable.cache.get(sstable.file, cache_key(sstable, key))
    else {
        return Ok(None);
    };
    let mut entry = rows.cursor();
    Ok(follow(&mut entry, key)?.then_some(entry))
}

/// Moves to the row of the entry's next skip, if that sought `key`. Otherwise returns false, and the
/// cursor must not be used again.
pub(super) fn follow(entry: &mut RowsCursor, key: &[u8]) -> Result<bool, BadBlock> {
    Ok(entry.advance()? && entry.key() == key && entry.advance()?)
}

/// Builds an entry, and caches it when dropped.
pub(super) struct SkipRecorder {
    sstable: Arc<Sstable>,
    cache_key: u64,
    rows: RowsBuilder,
}

impl SkipRecorder {
    /// Records that a seek of `key` has moved `cursor` to its current row.
    pub(super) fn add(
        open: &mut Option<Self>,
        sstable: &Arc<Sstable>,
        key: &[u8],
        cursor: &RowsCursor,
    ) {
        let is_long = || cursor.row().is_some_and(|row| row.len() > MAX_ROW_LEN);
        if !cursor.on_row() || cursor.key() == key || is_long() {
            *open = None;
            return;
        }
        open.take_if(|recorder| {
            recorder.rows.len() >= ENTRY_BYTES || key <= recorder.rows.last_key()
        });
        let recorder = open.get_or_insert_with(|| SkipRecorder {
            sstable: sstable.clone(),
            cache_key: cache_key(sstable, key),
            rows: RowsBuilder::default(),
        });
        recorder.rows.add(key, None);
        recorder.rows.add(cursor.key(), cursor.row());
    }
}

impl Drop for SkipRecorder {
    fn drop(&mut self) {
        // A copy, because the builder's buffer has spare capacity that the cache would not count.
        match RowBlock::parse(Bytes::copy_from_slice(&self.rows.finish())) {
            Ok(rows) => {
                self.sstable
                    .cache
                    .put(self.sstable.file, self.cache_key, CachedBlock::Rows(rows))
            }
            Err(BadBlock(cause)) => tracing::error!(cause, "cannot cache the skips of a scan"),
        }
    }
}
