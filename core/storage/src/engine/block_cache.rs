//! The block cache: bounded, and shared by all stores of a node.
//!
//! Every lookup needs filter and index blocks, so each SSTable pins its own in memory (`pin`) while
//! capacity allows. These blocks take about two bytes per row.
//!
//! Always true:
//! * the cache never holds more bytes than its capacity, and pinned bytes have a limit of their
//!   own. A block too large for its shard is not cached;
//! * it holds only verified blocks;
//! * eviction (CLOCK) depends only on the order of calls. Hash tables are used only for lookups,
//!   never iterated.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use minikv_base::env::memory;
use parking_lot::Mutex;

use super::row_block::RowBlock;

const SHARDS: usize = 16;
/// Memory overhead of a slot and its table entry.
const SLOT_COST: usize = 128;
/// A node may pin one part in this many of its memory budget.
const PINNED_PART: u64 = 16;

/// A verified block, ready to be searched.
#[derive(Clone)]
pub enum CachedBlock {
    /// A block of rows (data or index).
    Rows(RowBlock),
    /// The body of a filter block.
    Filter(Bytes),
}

impl CachedBlock {
    fn bytes(&self) -> usize {
        SLOT_COST
            + match self {
                CachedBlock::Rows(rows) => rows.bytes(),
                CachedBlock::Filter(body) => body.len(),
            }
    }
}

/// Identifies an open SSTable in this cache; never reused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FileId(u64);

type Key = (u64, u64);

/// A fast hash of two numbers. Users do not choose the keys, so they cannot cause collisions.
#[derive(Default)]
struct Mix(u64);

impl Hasher for Mix {
    fn finish(&self) -> u64 {
        self.0 ^ (self.0 >> 32)
    }
    fn write(&mut self, bytes: &[u8]) {
        bytes
            .iter()
            .for_each(|byte| self.write_u64(u64::from(*byte)));
    }
    fn write_u64(&mut self, value: u64) {
        self.0 = (self.0.rotate_left(23) ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

struct Slot {
    key: Key,
    block: CachedBlock,
    used: bool,
}

#[derive(Default)]
struct Shard {
    positions: HashMap<Key, usize, BuildHasherDefault<Mix>>,
    slots: Vec<Option<Slot>>,
    free: Vec<usize>,
    hand: usize,
    bytes: usize,
}

impl Shard {
    fn drop_slot(&mut self, at: usize) {
        if let Some(slot) = self.slots[at].take() {
            self.bytes -= slot.block.bytes();
            self.positions.remove(&slot.key);
            self.free.push(at);
        }
    }

    /// Evicts blocks. The clock hand spares a used slot once, and evicts it in the next round.
    fn make_room(&mut self, wanted: usize, capacity: usize) {
        while self.bytes + wanted > capacity {
            self.hand = if self.hand + 1 < self.slots.len() {
                self.hand + 1
            } else {
                0
            };
            match &mut self.slots[self.hand] {
                Some(slot) if slot.used => slot.used = false,
                Some(_) => self.drop_slot(self.hand),
                None => {}
            }
        }
    }
}

pub struct BlockCache {
    shards: Vec<Mutex<Shard>>,
    shard_capacity: usize,
    max_pinned: usize,
    pinned: AtomicUsize,
    next_file: AtomicU64,
    hits: AtomicU64,
    misses: AtomicU64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CacheStats {
    pub hits: u64,
    pub misses: u64,
    /// Bytes in the cache now.
    pub bytes: usize,
}

impl BlockCache {
    /// Creates a cache that holds up to `capacity` bytes, and lets as many be pinned.
    pub fn new(capacity: usize) -> BlockCache {
        BlockCache {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            shard_capacity: capacity / SHARDS,
            max_pinned: capacity,
            pinned: AtomicUsize::new(0),
            next_file: AtomicU64::new(1),
            hits: AtomicU64::new(0),
            misses: AtomicU64::new(0),
        }
    }

    /// Like `new`, but the limit on pinned bytes grows with the memory budget, unless that is small.
    /// The cache itself does not grow, because `forget` scans every slot.
    pub fn for_node(capacity: usize) -> BlockCache {
        let mut cache = BlockCache::new(capacity);
        if !memory::is_small() {
            cache.max_pinned = capacity.max((memory::budget() / PINNED_PART) as usize);
        }
        cache
    }

    /// Tries to reserve `bytes` for an SSTable's pinned blocks, and returns whether they fit. They
    /// count toward the limit until `unpin`.
    pub fn pin(&self, bytes: usize) -> bool {
        let fits = |pinned: usize| (pinned + bytes <= self.max_pinned).then_some(pinned + bytes);
        self.pinned
            .try_update(Ordering::Relaxed, Ordering::Relaxed, fits)
            .is_ok()
    }

    pub fn unpin(&self, bytes: usize) {
        self.pinned.fetch_sub(bytes, Ordering::Relaxed);
    }

    /// Assigns an ID to a newly opened SSTable.
    pub fn new_file(&self) -> FileId {
        FileId(self.next_file.fetch_add(1, Ordering::Relaxed))
    }

    fn shard(&self, key: Key) -> &Mutex<Shard> {
        let mut mix = Mix::default();
        mix.write_u64(key.1);
        mix.write_u64(key.0);
        &self.shards[(mix.0 >> 60) as usize % SHARDS]
    }

    pub fn get(&self, file: FileId, at: u64) -> Option<CachedBlock> {
        let key = (file.0, at);
        let mut shard = self.shard(key).lock();
        let position = shard.positions.get(&key).copied();
        let found = position
            .and_then(|position| shard.slots[position].as_mut())
            .map(|slot| {
                slot.used = true;
                slot.block.clone()
            });
        drop(shard);
        let count = if found.is_some() {
            &self.hits
        } else {
            &self.misses
        };
        count.fetch_add(1, Ordering::Relaxed);
        found
    }

    /// Caches a block if it fits.
    pub fn put(&self, file: FileId, at: u64, block: CachedBlock) {
        let (key, bytes) = ((file.0, at), block.bytes());
        if bytes > self.shard_capacity {
            return;
        }
        let mut shard = self.shard(key).lock();
        if shard.positions.contains_key(&key) {
            return;
        }
        shard.make_room(bytes, self.shard_capacity);
        shard.bytes += bytes;
        let slot = Some(Slot {
            key,
            block,
            used: false,
        });
        let position = match shard.free.pop() {
            Some(position) => {
                shard.slots[position] = slot;
                position
            }
            None => {
                shard.slots.push(slot);
                shard.slots.len() - 1
            }
        };
        shard.positions.insert(key, position);
    }

    /// Removes the blocks of an SSTable.
    pub fn forget(&self, file: FileId) {
        for shard in &self.shards {
            let mut shard = shard.lock();
            for at in 0..shard.slots.len() {
                if shard.slots[at]
                    .as_ref()
                    .is_some_and(|slot| slot.key.0 == file.0)
                {
                    shard.drop_slot(at);
                }
            }
        }
    }

    pub fn stats(&self) -> CacheStats {
        CacheStats {
            hits: self.hits.load(Ordering::Relaxed),
            misses: self.misses.load(Ordering::Relaxed),
            bytes: self.shards.iter().map(|shard| shard.lock().bytes).sum(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(len: usize) -> CachedBlock {
        CachedBlock::Filter(Bytes::from(vec![0; len]))
    }

    #[test]
    fn cache_stays_within_capacity_and_keeps_hot_blocks() {
        let cache = BlockCache::new(1 << 20);
        let (hot, cold) = (cache.new_file(), cache.new_file());
        for at in 0..20u64 {
            cache.put(hot, at, block(1000));
        }
        for at in 0..10_000u64 {
            cache.put(cold, at, block(1000));
            assert!(
                cache.get(hot, at % 20).is_some(),
                "a hot block was evicted after {at} other insertions"
            );
        }
        assert!(cache.stats().bytes <= 1 << 20);
        cache.put(hot, 99, block(1 << 20));
        assert!(cache.get(hot, 99).is_none(), "too large for a shard");
        cache.forget(cold);
        assert_eq!(cache.stats().bytes, 20 * (1000 + SLOT_COST));
    }

    #[test]
    fn pinned_bytes_do_not_exceed_capacity() {
        let cache = BlockCache::new(1000);
        assert!(cache.pin(600) && cache.pin(400) && !cache.pin(1));
        cache.unpin(600);
        assert!(cache.pin(600));
    }
}
