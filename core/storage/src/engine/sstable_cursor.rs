//! Reads an SSTable in key order, block by block.
//!
//! Always true: the current row comes from a verified block. After an error, the cursor is not on
//! any row.

use std::sync::Arc;

use bytes::Bytes;

use super::EngineError;
use super::block::BlockKind;
use super::cached_skip::{self, SkipRecorder};
use super::row_block::RowsCursor;
use super::sstable::Sstable;

pub struct SstableCursor {
    sstable: Arc<Sstable>,
    part: usize,
    index: RowsCursor,
    data: RowsCursor,
    keep: bool,
    /// `data` is in an entry of `cached_skip`, and `index` is not positioned.
    is_on_cached_row: bool,
    /// Recording begins with the first skip that leaves its block.
    recorder: Option<SkipRecorder>,
}

impl SstableCursor {
    /// A cursor that is not on any row yet. With `keep`, the blocks it reads stay in the cache.
    /// Merges do not set `keep`, because their blocks would evict all others.
    pub fn new(sstable: Arc<Sstable>, keep: bool) -> SstableCursor {
        SstableCursor {
            sstable,
            part: 0,
            index: RowsCursor::empty(),
            data: RowsCursor::empty(),
            keep,
            is_on_cached_row: false,
            recorder: None,
        }
    }

    /// Moves to the first key not less than `key`.
    pub fn seek(&mut self, key: &[u8]) -> Result<(), EngineError> {
        self.data.enter_nothing();
        self.is_on_cached_row = false;
        if *key > *self.sstable.meta().max {
            return Ok(());
        }
        self.part = self.sstable.root()?.find(key);
        if !self.enter_part()? {
            return Ok(());
        }
        let below = self.index.seek(key).map_err(|bad| self.sstable.bad(bad))?;
        if below
            && self.enter_data()?
            && !self.data.seek(key).map_err(|bad| self.sstable.bad(bad))?
        {
            // The index entry's key may be greater than the block's last key, with `key` between
            // the two.
            return self.next_block();
        }
        Ok(())
    }

    /// Like `seek`, but the cursor must be on a row less than `key`. Usually stays within the same
    /// data block.
    pub fn skip_to(&mut self, key: &[u8]) -> Result<(), EngineError> {
        let bad = |bad| self.sstable.bad(bad);
        if self.is_on_cached_row && cached_skip::follow(&mut self.data, key).map_err(bad)? {
            return Ok(());
        }
        // An index entry's key is at least every key of its block, and less than every key of the
        // next.
        let is_in_block =
            !self.is_on_cached_row && self.index.on_row() && *key <= *self.index.key();
        if is_in_block && self.recorder.is_none() {
            return self.seek_in_block(key);
        }
        if let Some(entry) = cached_skip::find(&self.sstable, key).map_err(bad)? {
            (self.data, self.is_on_cached_row, self.recorder) = (entry, true, None);
            return Ok(());
        }
        if is_in_block {
            self.seek_in_block(key)?;
        } else {
            self.seek(key)?;
        }
        if self.keep {
            SkipRecorder::add(&mut self.recorder, &self.sstable, key, &self.data);
        }
        Ok(())
    }

    fn seek_in_block(&mut self, key: &[u8]) -> Result<(), EngineError> {
        match self.data.seek(key).map_err(|bad| self.sstable.bad(bad))? {
            true => Ok(()),
            false => self.next_block(),
        }
    }

    pub fn advance(&mut self) -> Result<(), EngineError> {
        if self.is_on_cached_row {
            let key = self.key().to_vec();
            self.seek(&key)?;
        }
        if !self.data.advance().map_err(|bad| self.sstable.bad(bad))? {
            return self.next_block();
        }
        Ok(())
    }

    fn enter_part(&mut self) -> Result<bool, EngineError> {
        let sstable = &self.sstable;
        let Some(part) = sstable.root()?.parts.get(self.part) else {
            return Ok(false);
        };
        self.index.enter(sstable.index(part, self.keep)?);
        Ok(true)
    }

    fn enter_data(&mut self) -> Result<bool, EngineError> {
        let Some(block_location) = self.index.row() else {
            return Ok(false);
        };
        let (at, len) = self.sstable.block_location(block_location)?;
        self.data
            .enter(self.sstable.rows(BlockKind::Data, at, len, self.keep)?);
        Ok(true)
    }

    fn next_block(&mut self) -> Result<(), EngineError> {
        self.data.enter_nothing();
        loop {
            if self.index.advance().map_err(|bad| self.sstable.bad(bad))? {
                self.enter_data()?;
                if self.data.advance().map_err(|bad| self.sstable.bad(bad))? {
                    return Ok(());
                }
                continue;
            }
            self.part += 1;
            if !self.enter_part()? {
                return Ok(());
            }
        }
    }

    pub(crate) fn on_row(&self) -> bool {
        self.data.on_row()
    }

    pub fn key(&self) -> &[u8] {
        self.data.key()
    }

    /// `None` for a tombstone.
    pub fn row(&self) -> Option<&[u8]> {
        self.data.row()
    }

    /// Like `row`, but shares the block's memory.
    pub fn shared_row(&self) -> Option<Bytes> {
        self.data.shared_row()
    }
}
