//! The root of an SSTable: for each part, the last key and the locations of its index and filter
//! blocks. This is all that a reader must keep in memory, about 50 bytes per 10,000 rows. Index and
//! filter blocks stay here once read, as long as capacity allows (`BlockCache::pin`).

use std::sync::OnceLock;

use bytes::Bytes;

use super::block::BadBlock;
use super::row_block::{RowBlock, take_varint};

/// The rows below one index block.
#[derive(Default)]
pub(super) struct IndexPartition {
    /// Offset and length of the index block.
    pub(super) index: (u64, usize),
    /// Offset and length of the filter block; length 0 means no filter.
    pub(super) filter: (u64, usize),
    pub(super) held_index: OnceLock<RowBlock>,
    pub(super) held_filter: OnceLock<Bytes>,
}

impl IndexPartition {
    /// Bytes of the pinned blocks.
    pub(super) fn held(&self) -> usize {
        let index = self.held_index.get().map_or(0, RowBlock::bytes);
        index + self.held_filter.get().map_or(0, Bytes::len)
    }
}

#[derive(Default)]
pub(super) struct Root {
    keys: Vec<u8>,
    ends: Vec<u32>,
    pub(super) parts: Vec<IndexPartition>,
}

impl Root {
    pub(super) fn parse(body: Bytes) -> Result<Root, BadBlock> {
        let mut root = Root::default();
        let mut cursor = RowBlock::parse(body)?.cursor();
        while cursor.advance()? {
            let mut at = 0;
            let mut number = || take_varint(cursor.row().unwrap_or_default(), &mut at);
            let numbers = [number(), number(), number(), number()];
            let [
                Some(index_at),
                Some(index_len),
                Some(filter_at),
                Some(filter_len),
            ] = numbers
            else {
                return Err(BadBlock("a block location in the root is truncated".into()));
            };
            root.keys.extend_from_slice(cursor.key());
            root.ends.push(root.keys.len() as u32);
            root.parts.push(IndexPartition {
                index: (index_at, index_len as usize),
                filter: (filter_at, filter_len as usize),
                ..IndexPartition::default()
            });
        }
        Ok(root)
    }

    fn key(&self, number: usize) -> &[u8] {
        let from = if number == 0 {
            0
        } else {
            self.ends[number - 1]
        };
        &self.keys[from as usize..self.ends[number] as usize]
    }

    /// The first part that may hold `key` or greater keys.
    pub(super) fn find(&self, key: &[u8]) -> usize {
        let (mut low, mut high) = (0, self.parts.len());
        while low < high {
            let middle = (low + high) / 2;
            if self.key(middle) < key {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }
}
