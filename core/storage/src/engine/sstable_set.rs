//! The open SSTables of a store under one manifest. A set is immutable: a switch creates a new one,
//! and existing readers keep the old one. Its files may be deleted in the meantime, because open
//! handles stay readable.

use std::sync::Arc;

use bytes::Bytes;

use super::filter::KeyHash;
use super::hot_rows::HotRows;
use super::manifest::EngineManifest;
use super::merge_iterator::{MergeIterator, MergeSource};
use super::sstable::Sstable;
use super::sstable_cursor::SstableCursor;
use super::{CheckpointInfo, EngineError, RowIter, View};

pub struct SstableSet {
    pub(super) manifest: EngineManifest,
    /// Newest first.
    pub(super) sstables: Vec<Arc<Sstable>>,
    hot_rows: HotRows,
}

impl SstableSet {
    pub(super) fn new(manifest: EngineManifest, sstables: Vec<Arc<Sstable>>) -> SstableSet {
        SstableSet {
            manifest,
            sstables,
            hot_rows: HotRows::default(),
        }
    }

    pub fn manifest(&self) -> &EngineManifest {
        &self.manifest
    }

    /// Newest first.
    pub fn sstables(&self) -> &[Arc<Sstable>] {
        &self.sstables
    }

    /// Total size of the SSTables, excluding mirror copies.
    pub fn bytes(&self) -> u64 {
        self.sstables.iter().map(|sstable| sstable.meta().len).sum()
    }

    pub fn info(&self) -> CheckpointInfo {
        CheckpointInfo {
            generation: self.manifest.generation,
            applied: self.manifest.applied.clone(),
            sstables: self.sstables.len(),
            bytes: self.bytes(),
            digest: self.manifest.digest,
        }
    }

    /// Returns `None` if no SSTable has the key, and `Some(None)` for a tombstone.
    pub fn find(&self, key: &[u8]) -> Result<Option<Option<Bytes>>, EngineError> {
        if self.sstables.is_empty() {
            return Ok(None);
        }
        let hash = KeyHash::of(key);
        self.hot_rows.find(key, hash, || {
            for sstable in &self.sstables {
                if let Some(found) = sstable.get(key, hash)? {
                    return Ok(Some(found));
                }
            }
            Ok(None)
        })
    }

    /// Adds a cursor at `from` for every SSTable that may overlap the range. For `keep`, see
    /// [`SstableCursor::new`].
    pub(crate) fn add_sources(
        &self,
        from: &[u8],
        to: &[u8],
        keep: bool,
        sources: &mut Vec<MergeSource>,
    ) -> Result<(), EngineError> {
        for sstable in &self.sstables {
            let meta = sstable.meta();
            if *meta.max < *from || (!to.is_empty() && *meta.min >= *to) {
                continue;
            }
            let mut cursor = SstableCursor::new(sstable.clone(), keep);
            cursor.seek(from)?;
            sources.push(MergeSource::Sstable(Box::new(cursor)));
        }
        Ok(())
    }
}

/// Returns a scan that yields only `error`, for a scan that failed to start.
pub(super) fn failed(error: EngineError) -> RowIter<'static> {
    Box::new(std::iter::once(Err(error)))
}

impl View for SstableSet {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.find(key)?.flatten())
    }

    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
        let mut sources = Vec::with_capacity(self.sstables.len());
        match self.add_sources(from, to, true, &mut sources) {
            Ok(()) => Box::new(MergeIterator::new(sources, to, false)),
            Err(error) => failed(error),
        }
    }
}
