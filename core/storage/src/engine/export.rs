//! Reads a durable checkpoint, row by row or file by file, while the engine keeps running.
//!
//! Always true: everything returned belongs to one checkpoint, and every block has been verified.
//! Merges and later checkpoints do not affect this: deleted files stay readable through open
//! handles, and their space is freed when the last handle is closed.

use std::sync::Arc;

use bytes::Bytes;

use super::sstable_set::SstableSet;
use super::{CheckpointInfo, EngineError, RowIter, View};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ExportedFile {
    pub name: String,
    pub len: u64,
    /// CRC-64/NVME of the whole file.
    pub crc64: u64,
}

/// A handle on a durable checkpoint.
#[derive(Clone)]
pub struct Export(pub(super) Arc<SstableSet>);

impl Export {
    pub fn info(&self) -> CheckpointInfo {
        self.0.info()
    }

    /// The encoded manifest, for the receiver's `IncomingCheckpoint::begin`.
    pub fn manifest(&self) -> Bytes {
        self.0.manifest().encode()
    }

    /// The files to send, in the order of the manifest.
    pub fn files(&self) -> Vec<ExportedFile> {
        let file = |sstable: &super::sstable::SstableMeta| ExportedFile {
            name: sstable.file_name(false),
            len: sstable.len,
            crc64: sstable.crc64,
        };
        self.0.manifest().sstables.iter().map(file).collect()
    }

    /// Reads whole blocks of a file starting at `at`, which must be a block boundary: about `len`
    /// bytes, but at least one block. Returns nothing at the end of the file.
    pub fn read(&self, file: usize, at: u64, len: usize) -> Result<Bytes, EngineError> {
        let Some(sstable) = self.0.sstables().get(file) else {
            return Ok(Bytes::new());
        };
        let mut gathered = Vec::new();
        while gathered.len() < len.max(1) && at + (gathered.len() as u64) < sstable.meta().len {
            gathered.extend_from_slice(&sstable.raw_block(at + gathered.len() as u64)?);
        }
        Ok(Bytes::from(gathered))
    }
}

impl View for Export {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.0.get(key)
    }

    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
        self.0.scan(from, to)
    }
}
