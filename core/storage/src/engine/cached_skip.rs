//! Caches where a skip in an SSTable lands.
//!
//! A listing of large folders needs one row from each of many blocks. Caching only that row saves
//! the search, and takes a small fraction of the block's memory. An entry is a block of two rows:
//! the key that was sought, and the first row after it.
//!
//! Always true: an entry never becomes stale, because SSTables are immutable.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::block::BadBlock;
use super::block_cache::CachedBlock;
use super::row_block::{RowBlock, RowsBuilder, RowsCursor};
use super::run::Run;

/// Longer rows are not cached. Those of the key index are much shorter.
const MAX_ROW_LEN: usize = 16;

/// The entry's key in the cache. No block has such an offset, and users do not know the seed.
fn cache_key(run: &Run, key: &[u8]) -> u64 {
    xxh3_64_with_seed(key, run.meta().crc64) | 1 << 63
}

/// Moves `cursor` to the first row after `key`, if that is cached. Otherwise returns false, and the
/// cursor's position is unspecified.
pub(super) fn find(run: &Run, key: &[u8], cursor: &mut RowsCursor) -> Result<bool, BadBlock> {
    let Some(CachedBlock::Rows(rows)) = run.cache.get(run.file, cache_key(run, key)) else {
        return Ok(false);
    };
    cursor.enter(rows);
    Ok(cursor.advance()? && cursor.key() == key && cursor.advance()?)
}

/// Records that a seek of `key` has moved `cursor` to its current row.
pub(super) fn insert(run: &Run, key: &[u8], cursor: &RowsCursor) -> Result<(), BadBlock> {
    let is_short = || cursor.row().is_none_or(|row| row.len() <= MAX_ROW_LEN);
    if cursor.on_row() && cursor.key() != key && is_short() {
        let mut rows = RowsBuilder::default();
        rows.add(key, None);
        rows.add(cursor.key(), cursor.row());
        // A copy, because the builder's buffer has spare capacity that the cache would not count.
        let rows = RowBlock::parse(Bytes::copy_from_slice(&rows.finish()))?;
        let entry = CachedBlock::Rows(rows);
        run.cache.put(run.file, cache_key(run, key), entry);
    }
    Ok(())
}
