//! Decides which reads of a drive bypass the page cache. No I/O.
//!
//! Filling the cache and copying out of it are wasted on data that is downloaded once. A large range
//! therefore enters the cache only when it is read again, like a key behind TinyLFU's doorkeeper.
//!
//! Always true: a wrong decision costs time, and never changes what is read.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::FragmentName;
use super::layout::PAGE_BLOCK_BYTES;

/// Shorter reads have no buffer from the pool, so direct I/O would copy them too.
const MIN_UNCACHED_BYTES: u64 = 512 << 10;

/// When a read goes through the page cache.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Caching {
    Always,
    /// If it is small, or if the same range was read recently.
    IfRepeated,
}

/// A Bloom filter of the large ranges that were read.
pub(super) struct RecentReads {
    /// Cleared when an eighth of them are set.
    bits: Vec<u8>,
    count: usize,
}

impl RecentReads {
    /// Remembers as many ranges as would fit into `memory` bytes.
    pub(super) fn new(memory: u64) -> RecentReads {
        let bits = vec![0; (memory / MIN_UNCACHED_BYTES).clamp(1, 1 << 20) as usize];
        RecentReads { bits, count: 0 }
    }

    /// Records a read, and returns whether it should go through the page cache.
    pub(super) fn admit(&mut self, name: &FragmentName, range: &Range<u64>) -> bool {
        let is_aligned = (range.start | range.end).is_multiple_of(PAGE_BLOCK_BYTES.into());
        if !is_aligned || range.end.saturating_sub(range.start) < MIN_UNCACHED_BYTES {
            return true;
        }
        let key = [name.index, name.slot.into(), range.start].map(u64::to_le_bytes);
        let hash = xxh3_64_with_seed(key.as_flattened(), name.nonce);
        let (byte, bit) = ((hash / 8) as usize % self.bits.len(), 1u8 << (hash % 8));
        if self.bits[byte] & bit != 0 {
            return true;
        }
        if self.count == self.bits.len() {
            self.bits.fill(0);
            self.count = 0;
        }
        self.bits[byte] |= bit;
        self.count += 1;
        false
    }
}
