//! Remembers which keys occur in each block of the change feed, so that a reader of one bucket or
//! prefix skips the other blocks without reading them.
//!
//! Always true:
//! * a block is skipped only if none of its changes matches. Feed rows never change, so a summary
//!   stays valid;
//! * summaries are kept in memory, and built by the first reader that passes their block.

use std::cmp;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use minikv_base::ids::GroupId;
use minikv_base::types::{ChangeFilter, FeedPosition};
use minikv_state::read;
use minikv_storage::engine::{EngineError, View};
use parking_lot::Mutex;

const BLOCK_CHANGES: usize = 256;
/// Enough for the feeds of eight groups.
const MAX_BLOCKS: usize = 4_096;
/// Keys are shortened until a summary fits, but never to less than their bucket's ID.
const SUMMARY_BYTES: usize = 1_024;
const ID_BYTES: usize = 8;
const MAX_WIDTH: usize = 128;
/// Bounds the work for one page.
const MAX_NEW_BLOCKS: usize = 16;

/// By group and first position.
#[derive(Default)]
pub struct FeedSummaries(Mutex<BTreeMap<(GroupId, FeedPosition), Block>>);

struct Block {
    end: FeedPosition,
    /// The distinct beginnings of bucket ID and key, each cut or padded to `width` bytes. Sorted.
    names: Vec<u8>,
    width: usize,
}

impl Block {
    fn new(end: FeedPosition, mut names: Vec<Vec<u8>>) -> Block {
        names.sort_unstable();
        let common = |pair: &[Vec<u8>]| {
            pair[0]
                .iter()
                .zip(&pair[1])
                .take_while(|(a, b)| a == b)
                .count()
        };
        names.dedup();
        let common: Vec<usize> = names.windows(2).map(common).collect();
        let fits = |width: &usize| {
            (1 + common.iter().filter(|len| *len < width).count()) * width <= SUMMARY_BYTES
        };
        let width = (ID_BYTES..=MAX_WIDTH)
            .take_while(fits)
            .last()
            .unwrap_or(ID_BYTES);
        names.iter_mut().for_each(|name| name.resize(width, 0));
        names.dedup();
        Block {
            end,
            names: names.concat(),
            width,
        }
    }

    fn may_have(&self, prefix: &[u8]) -> bool {
        let prefix = &prefix[..prefix.len().min(self.width)];
        let (mut low, mut high) = (0, self.names.len() / self.width);
        while low < high {
            let middle = low.midpoint(high);
            match self.names[middle * self.width..][..prefix.len()].cmp(prefix) {
                cmp::Ordering::Less => low = middle + 1,
                cmp::Ordering::Equal => return true,
                cmp::Ordering::Greater => high = middle,
            }
        }
        false
    }

    /// `None` if the view has less than a whole block from `from` on.
    fn read(view: &dyn View, from: FeedPosition) -> Result<Option<Block>, EngineError> {
        let mut keys = Vec::new();
        for found in read::changed_keys(view, from) {
            let (position, changed) = found?;
            if keys.len() == BLOCK_CHANGES {
                let names = keys
                    .iter()
                    .map(|key: &read::ChangedKey| name(key.bucket, &key.key));
                return Ok(Some(Block::new(position, names.collect())));
            }
            keys.push(changed);
        }
        Ok(None)
    }
}

fn name(bucket: u64, key: &[u8]) -> Vec<u8> {
    [&bucket.to_be_bytes(), &key[..key.len().min(MAX_WIDTH)]].concat()
}

impl FeedSummaries {
    /// Advances `from` past blocks without a match. Also returns whether it stopped only to bound its work.
    /// `new_blocks` counts that work, across the calls that a remote read makes for one page.
    pub(super) fn skip(
        &self,
        view: &dyn View,
        group: GroupId,
        mut from: FeedPosition,
        filter: &ChangeFilter,
        new_blocks: &AtomicUsize,
    ) -> Result<(FeedPosition, bool), EngineError> {
        let Some(bucket) = filter.bucket else {
            return Ok((from, false));
        };
        let prefix = name(bucket.0, &filter.prefix);
        let retained = read::retained_changes(view)?;
        while retained.contains(&from) {
            let (end, may_match) = match self.find(group, from, &prefix) {
                Some(found) => found,
                None if new_blocks.load(Ordering::Relaxed) >= MAX_NEW_BLOCKS => {
                    return Ok((from, true));
                }
                None => {
                    let Some(block) = Block::read(view, from)? else {
                        break;
                    };
                    let found = (block.end, block.may_have(&prefix));
                    self.insert(group, from, block, retained.start);
                    new_blocks.fetch_add(1, Ordering::Relaxed);
                    found
                }
            };
            // The block may come from a newer view than this one.
            if may_match || !retained.contains(&end) {
                break;
            }
            from = end;
        }
        Ok((from, false))
    }

    fn find(
        &self,
        group: GroupId,
        at: FeedPosition,
        prefix: &[u8],
    ) -> Option<(FeedPosition, bool)> {
        let blocks = self.0.lock();
        let (_, block) = blocks
            .range((group, FeedPosition::default())..=(group, at))
            .next_back()?;
        (at < block.end).then(|| (block.end, block.may_have(prefix)))
    }

    fn insert(&self, group: GroupId, from: FeedPosition, block: Block, oldest: FeedPosition) {
        let mut blocks = self.0.lock();
        let trimmed = (group, FeedPosition::default())..(group, oldest);
        blocks.extract_if(trimmed, |_, _| true).for_each(drop);
        if blocks.len() >= MAX_BLOCKS {
            blocks.pop_first();
        }
        blocks.insert((group, from), block);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_matches_every_prefix_of_its_keys_and_few_others() {
        let key = |number: usize| format!("tenants/acme/{}/{number}", ["a", "z"][number % 2]);
        let names: Vec<_> = (0..BLOCK_CHANGES)
            .map(|number| name(7, key(number).as_bytes()))
            .collect();
        let block = Block::new(FeedPosition::default(), names.clone());
        assert!(block.names.len() <= SUMMARY_BYTES);
        for name in names {
            assert!((ID_BYTES..=name.len()).all(|len| block.may_have(&name[..len])));
        }
        assert!(!block.may_have(&name(7, b"tenants/acme/m/")) && !block.may_have(&name(8, b"")));
    }
}
