//! The keys that have changed while a standby follows, so that its rounds need not scan the rows.
//!
//! Always true:
//! * a result lists every changed key, and possibly others;
//! * nothing is stored on disk, and a replica that no standby asks records nothing.
//!
//! Elsewhere: the few keys that the caches of group 0 reload (`recent_keys`).

use std::collections::VecDeque;

use bytes::{BufMut, Bytes};

use super::Replica;

/// Keys are discarded in blocks of about this size.
const BLOCK_BYTES: usize = 16 << 10;
const PAGE_KEYS: usize = 16 << 10;
const BLOCK_OVERHEAD: usize = 96;

#[derive(Default)]
pub(super) struct ChangedKeys {
    /// Length-prefixed keys, with the last index that they cover. Oldest first.
    blocks: VecDeque<(u64, Bytes)>,
    open: Vec<u8>,
    /// The keys are complete for the entries after `from`, up to and including `to`.
    from: u64,
    to: u64,
    bytes: usize,
    /// 0 while nothing is recorded.
    limit: usize,
    bytes_since_request: usize,
}

impl ChangedKeys {
    fn track(&mut self, limit: usize) {
        (self.limit, self.bytes_since_request) = (limit, 0);
        self.close_block();
    }

    /// Records the changes that move the applied index from `before` to `after`.
    pub fn record(&mut self, before: u64, after: u64, changes: &[(Bytes, Option<Bytes>)]) {
        if self.limit == 0 {
            return;
        }
        if before != self.to {
            // The entries in between came in a snapshot, or were not recorded.
            self.from = before;
        }
        self.to = after;
        for (key, _) in changes {
            self.open.put_u32(key.len() as u32);
            self.open.put_slice(key);
        }
        if self.open.len() >= BLOCK_BYTES {
            self.bytes_since_request += self.open.len();
            self.close_block();
        }
        if self.bytes_since_request > self.limit {
            // The standby is gone, or must scan anyway.
            *self = ChangedKeys::default();
        }
    }

    fn close_block(&mut self) {
        let block = std::mem::take(&mut self.open).into_boxed_slice();
        self.bytes += block.len() + BLOCK_OVERHEAD;
        self.blocks.push_back((self.to, block.into()));
        while self.bytes > self.limit
            && let Some((index, block)) = self.blocks.pop_front()
        {
            self.bytes -= block.len() + BLOCK_OVERHEAD;
            self.from = self.from.max(index);
        }
    }

    fn between(&self, since: u64, until: u64) -> Option<KeyBlocks> {
        (self.from <= since && since <= until && until <= self.to).then(|| {
            let newer = self.blocks.iter().filter(|(index, _)| *index > since);
            let open = Bytes::copy_from_slice(&self.open);
            KeyBlocks(
                newer
                    .map(|(_, block)| block.clone())
                    .chain([open])
                    .collect(),
            )
        })
    }
}

/// Changed keys, which can be sorted without delaying the replica.
pub struct KeyBlocks(Vec<Bytes>);

impl KeyBlocks {
    /// The first distinct keys at or after `from`, ascending, and whether more may follow.
    pub fn page(&self, from: &[u8]) -> (Vec<&[u8]>, bool) {
        let mut keys = Vec::new();
        for mut block in self.0.iter().map(|block| &block[..]) {
            while let Some((len, rest)) = block.split_first_chunk() {
                let (key, rest) = rest.split_at(u32::from_be_bytes(*len) as usize);
                keys.extend((key >= from).then_some(key));
                block = rest;
            }
        }
        let has_more = keys.len() > PAGE_KEYS;
        if has_more {
            keys.select_nth_unstable(PAGE_KEYS);
            keys.truncate(PAGE_KEYS);
        }
        keys.sort_unstable();
        keys.dedup();
        (keys, has_more)
    }
}

impl Replica {
    /// Records changed keys from now on, until `limit` bytes of them pass without another call.
    pub fn track_changed_keys(&self, limit: usize) {
        self.changed_keys
            .get_or_init(Default::default)
            .lock()
            .track(limit);
    }

    /// The keys that changed after the index `since` and up to `until`, if they are known.
    pub fn changed_keys(&self, since: u64, until: u64) -> Option<KeyBlocks> {
        self.changed_keys.get()?.lock().between(since, until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(keys: &mut ChangedKeys, index: u64) {
        keys.record(
            index - 1,
            index,
            &[(vec![index as u8; BLOCK_BYTES].into(), None)],
        );
    }

    fn count(keys: &ChangedKeys, since: u64, until: u64) -> Option<usize> {
        Some(keys.between(since, until)?.page(&[]).0.len())
    }

    #[test]
    fn page_has_the_lowest_keys() {
        let key = |n: usize| Bytes::copy_from_slice(&n.to_be_bytes());
        let changes: Vec<_> = (0..PAGE_KEYS + 2).rev().map(|n| (key(n), None)).collect();
        let mut keys = ChangedKeys::default();
        keys.track(1 << 20);
        keys.record(0, 1, &changes);
        let blocks = keys.between(0, 1).expect("the keys fit");
        for first in [0, 2] {
            let (page, has_more) = blocks.page(&key(first));
            assert!(page.into_iter().eq((first..first + PAGE_KEYS).map(key)));
            assert_eq!(has_more, first == 0);
        }
    }

    #[test]
    fn tracked_keys_are_complete_or_unknown_and_stay_within_the_limit() {
        let mut keys = ChangedKeys::default();
        for index in 1..=10 {
            keys.track(4 * BLOCK_BYTES);
            change(&mut keys, index);
        }
        assert_eq!(
            [
                count(&keys, 7, 10),
                count(&keys, 6, 10),
                count(&keys, 7, 11)
            ],
            [Some(3), None, None]
        );
        change(&mut keys, 20);
        assert_eq!(
            [count(&keys, 19, 20), count(&keys, 10, 20)],
            [Some(1), None]
        );
        (21..30).for_each(|index| change(&mut keys, index));
        assert_eq!((keys.bytes, count(&keys, 28, 29)), (0, None));
    }
}
