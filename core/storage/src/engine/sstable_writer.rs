//! Writes an SSTable: sorted rows become data blocks, an index, filters and a footer.
//!
//! ```text
//!   | data | data | ... | filter | index | data | ... | filter | index | root | footer |
//!    '------ one part --------------------'                              ^ length - FOOTER_LEN
//! ```
//! An index block has an entry for each data block: its location and a separator key (at least the
//! block's last key, and less than the next block's first). The root has the same for index blocks
//! and their filters. A reader keeps only the root in memory.
//!
//! Always true:
//! * the same rows under the same ID produce the same bytes;
//! * all copies get the same writes, and `finish` fsyncs each. The caller fsyncs the directory.
//!
//! Elsewhere: reading (`sstable`), the byte layout ([runs.md](../../../../docs/internals/formats/runs.md)).

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use crc_fast::{CrcAlgorithm, Digest};
use minikv_base::env::disk::File;

use super::block::{BlockKind, SstableId, seal};
use super::filter::{self, KeyHash};
use super::row::shared_prefix;
use super::row_block::{RowsBuilder, put_varint};
use super::sstable::{FOOTER_BODY, FORMAT, SstableMeta};

/// Data blocks are closed at this length. Longer blocks would shrink the index, but would make
/// listings read mostly rows that they do not need: a listing takes only a few rows from each of
/// 256 positions in every SSTable.
pub(crate) const BLOCK_TARGET: usize = 4 << 10;
/// Index blocks are closed at this length.
const INDEX_TARGET: usize = 8 << 10;
/// Blocks are buffered until they total this many bytes.
const WRITE_BYTES: usize = 256 << 10;
/// A large SSTable is fsynced in steps of this size, so that the log's next fsync does not wait for
/// all of it.
const SYNC_BYTES: u64 = 8 << 20;

/// Yields rows in ascending key order, one at a time, without copying.
pub trait RowSource: Send {
    /// Moves to the next row; the first call moves to the first one. Returns false at the end.
    fn advance(&mut self) -> Result<bool, super::EngineError>;
    fn key(&self) -> &[u8];
    /// `None` for a tombstone.
    fn row(&self) -> Option<&[u8]>;
}

pub struct SstableWriter {
    id: SstableId,
    copies: Vec<Arc<dyn File>>,
    block_target: usize,
    data: RowsBuilder,
    index: RowsBuilder,
    root: RowsBuilder,
    hashes: Vec<KeyHash>,
    /// Last key and location of the newest data block. Its index entry is still pending, because
    /// the entry's key must be less than the next block's first key.
    open_entry: Option<(Vec<u8>, u64, usize)>,
    pending: Vec<Bytes>,
    pending_bytes: usize,
    written: u64,
    synced: u64,
    offset: u64,
    crc: Digest,
    data_blocks: u64,
    key_bytes: u64,
    row_bytes: u64,
    rows: u64,
    tombstones: u64,
    first_key: Vec<u8>,
    last_key: Vec<u8>,
}

/// A short key that is at least `last` and less than `next`: the prefix of `next` through the first
/// differing byte, or `last`.
fn between<'a>(last: &'a [u8], next: &'a [u8]) -> &'a [u8] {
    let end = shared_prefix(last, next) + 1;
    if end < next.len() && end < last.len() {
        &next[..end]
    } else {
        last
    }
}

impl SstableWriter {
    /// Creates a writer. `copies` must be new, empty files.
    pub fn new(id: SstableId, copies: Vec<Arc<dyn File>>) -> SstableWriter {
        SstableWriter {
            id,
            copies,
            block_target: BLOCK_TARGET,
            data: RowsBuilder::default(),
            index: RowsBuilder::default(),
            root: RowsBuilder::default(),
            hashes: Vec::new(),
            open_entry: None,
            pending: Vec::new(),
            pending_bytes: 0,
            written: 0,
            synced: 0,
            offset: 0,
            crc: Digest::new(CrcAlgorithm::Crc64Nvme),
            data_blocks: 0,
            key_bytes: 0,
            row_bytes: 0,
            rows: 0,
            tombstones: 0,
            first_key: Vec::new(),
            last_key: Vec::new(),
        }
    }

    /// Overrides the data block size, to reproduce files of the first version.
    #[cfg(test)]
    pub(super) fn with_blocks_of(mut self, bytes: usize) -> SstableWriter {
        self.block_target = bytes;
        self
    }

    /// Number of rows and tombstones so far.
    pub fn len(&self) -> u64 {
        self.rows + self.tombstones
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Length of the file so far.
    pub fn bytes(&self) -> u64 {
        self.offset
    }

    /// Whether enough blocks are buffered to call `drain`.
    pub(crate) fn wants_drain(&self) -> bool {
        self.pending_bytes >= WRITE_BYTES
    }

    /// Adds a row or a tombstone; keys ascend strictly.
    pub fn add(&mut self, key: &[u8], row: Option<&[u8]>) {
        if self.is_empty() {
            self.first_key = key.to_vec();
        }
        if let Some((last, at, len)) = self.open_entry.take() {
            self.index_block(between(&last, key), at, len);
            if self.index.len() >= INDEX_TARGET {
                self.close_part();
            }
        }
        self.data.add(key, row);
        self.hashes.push(KeyHash::of(key));
        self.key_bytes += key.len() as u64;
        match row {
            Some(row) => {
                self.rows += 1;
                self.row_bytes += row.len() as u64;
            }
            None => self.tombstones += 1,
        }
        if self.data.len() >= self.block_target {
            self.close_data();
        }
    }

    fn close_data(&mut self) {
        let last = self.data.last_key().to_vec();
        let body = self.data.finish();
        let (at, len) = self.push(BlockKind::Data, &body);
        self.data_blocks += 1;
        self.last_key.clone_from(&last);
        self.open_entry = Some((last, at, len));
    }

    fn index_block(&mut self, key: &[u8], at: u64, len: usize) {
        let mut block_location = Vec::with_capacity(12);
        put_varint(&mut block_location, at);
        put_varint(&mut block_location, len as u64);
        self.index.add(key, Some(&block_location));
    }

    fn close_part(&mut self) {
        let last = self.index.last_key().to_vec();
        let body = filter::build(&self.hashes);
        self.hashes.clear();
        let (filter_at, filter_len) = self.push(BlockKind::Filter, &body);
        let body = self.index.finish();
        let (at, len) = self.push(BlockKind::Index, &body);
        let mut places = Vec::with_capacity(24);
        for number in [at, len as u64, filter_at, filter_len as u64] {
            put_varint(&mut places, number);
        }
        self.root.add(&last, Some(&places));
    }

    fn push(&mut self, kind: BlockKind, body: &[u8]) -> (u64, usize) {
        let block = seal(kind, self.id, self.offset, body);
        let (at, len) = (self.offset, block.len());
        self.crc.update(&block);
        self.offset += len as u64;
        self.pending_bytes += len;
        self.pending.push(block);
        (at, len)
    }

    /// Writes the blocks that are complete.
    pub async fn drain(&mut self) -> io::Result<()> {
        let parts = std::mem::take(&mut self.pending);
        let bytes = std::mem::take(&mut self.pending_bytes) as u64;
        let sync = self.written + bytes - self.synced >= SYNC_BYTES;
        for copy in &self.copies {
            let written = copy.write_at(&parts, self.written).await;
            minikv_base::planted!("enospc-is-success", Ok(()), written)?;
            if sync {
                copy.sync_data().await?;
            }
        }
        self.written += bytes;
        if sync {
            self.synced = self.written;
        }
        Ok(())
    }

    /// Completes the SSTable, which must not be empty, and makes every copy durable.
    pub async fn finish(mut self) -> io::Result<SstableMeta> {
        assert!(!self.is_empty(), "an empty SSTable is never written");
        if !self.data.is_empty() {
            self.close_data();
        }
        if let Some((last, at, len)) = self.open_entry.take() {
            self.index_block(&last, at, len);
        }
        if !self.index.is_empty() {
            self.close_part();
        }
        let body = self.root.finish();
        let (root_at, root_len) = self.push(BlockKind::Root, &body);
        let footer = self.footer(root_at, root_len);
        self.push(BlockKind::Footer, &footer);
        self.drain().await?;
        for copy in &self.copies {
            copy.sync_data().await?;
        }
        Ok(SstableMeta {
            id: self.id,
            len: self.offset,
            crc64: self.crc.finalize(),
            rows: self.rows,
            tombstones: self.tombstones,
            min: Bytes::from(self.first_key),
            max: Bytes::from(self.last_key),
        })
    }

    fn footer(&self, root_at: u64, root_len: usize) -> Vec<u8> {
        let mut body = Vec::with_capacity(FOOTER_BODY);
        body.extend_from_slice(&FORMAT.to_le_bytes());
        body.extend_from_slice(&(root_len as u32).to_le_bytes());
        let numbers = [
            root_at,
            self.rows,
            self.tombstones,
            self.data_blocks,
            self.key_bytes,
            self.row_bytes,
        ];
        numbers
            .iter()
            .for_each(|number| body.extend_from_slice(&number.to_le_bytes()));
        body.resize(FOOTER_BODY, 0);
        body
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn separator_is_between_two_blocks(mut keys in proptest::collection::vec(
            proptest::collection::vec(0u8..3, 0..6), 2)
        ) {
            keys.sort();
            if keys[0] < keys[1] {
                let key = between(&keys[0], &keys[1]);
                prop_assert!(*key >= *keys[0] && *key < *keys[1]);
            }
        }
    }
}
