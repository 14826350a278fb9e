//! Storage engines for a group's rows: an ordered map of bytes with atomic batches and consistent
//! views.
//!
//! The log is the source of truth: an engine can be rebuilt from a checkpoint and the log at any
//! time. There are three engines, which share one checkpoint format:
//! * `native`, the default: immutable SSTables under a memtable (`memtable`);
//! * `memory`: all rows in memory;
//! * `database_engine`: reads go to sled or RocksDB instead of the SSTables.
//!
//! `location_index` uses the same SSTables for the location index, an unreplicated table of where data is
//! stored on this node.
//!
//! ```text
//!   write ──> memtable ──freeze──> frozen memtables ──checkpoint──> SSTables, newest first, under one manifest
//!   read  ──> memtable, frozen memtables, SSTables; the first that has the key wins (a tombstone means "absent")
//! ```
//! Always true:
//! * a batch is visible entirely or not at all, and a view never changes;
//! * unreadable rows cause an error that names the file and are never reported as absent;
//! * after a crash at any point, the newest durable checkpoint holds exactly the rows at one
//!   applied mark.
//!
//! Reads are synchronous calls that may block on the device
//! ([why](../../../../docs/internals/decisions/engine.md#reads-are-synchronous)).
//! Elsewhere: what rows mean (`state`), when a checkpoint is due (`group`).

pub mod block;
pub mod block_cache;
pub mod budget;
mod cached_skip;
#[cfg(test)]
mod conformance;
pub mod damage;
pub mod database_engine;
mod database_view;
pub mod digest;
pub mod export;
pub mod filter;
mod gaps;
#[cfg(test)]
mod golden_tests;
mod hot_rows;
pub mod incoming;
pub mod location_index;
#[cfg(test)]
mod location_index_tests;
pub mod location_key;
pub mod location_ledger;
mod location_scan;
pub mod location_unchecked;
pub mod manifest;
pub mod memory;
pub mod memtable;
pub mod merge;
pub mod merge_iterator;
mod merger;
pub mod native;
pub mod repair;
mod rewrite_lock;
#[cfg(feature = "rocksdb")]
pub mod rocksdb_table;
pub mod row;
pub mod row_block;
pub mod skip_scan;
pub mod sled_table;
pub mod sstable;
pub mod sstable_cursor;
mod sstable_index;
pub mod sstable_set;
pub mod sstable_store;
pub mod sstable_writer;
mod store_open;
pub mod table;
mod table_directory;
pub mod tree;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use damage::{DamagedFile, RepairedFile};
use export::Export;
use futures::FutureExt;
use futures::future::BoxFuture;
use incoming::ReceivedCheckpoint;
use minikv_base::types::KvError;
use repair::ScrubPosition;
use sstable_store::{BytesWritten, SstableStore};

/// An engine failure. A key that cannot be read is never reported as absent.
#[derive(Clone, Debug, thiserror::Error)]
pub enum EngineError {
    /// A block or file fails its checksum or is missing: the keys that it covers cannot be read.
    #[error("{file} is damaged: {what}")]
    Damaged { file: String, what: String },
    /// A later version of minikv wrote the file. Nothing was changed.
    #[error(
        "{file} was written in format {found}, but this version only reads formats up to {known}"
    )]
    Newer {
        file: String,
        found: u32,
        known: u32,
    },
    #[error("engine could not {step}: {cause}")]
    Io {
        /// The step that failed, including the file name.
        step: String,
        #[source]
        cause: Arc<io::Error>,
    },
    /// Nothing was done: an earlier step failed, or the node is stopping.
    #[error("operation aborted: {0}")]
    GivenUp(String),
}

impl EngineError {
    /// Whether data on disk is damaged or missing. Any other error may be transient.
    pub fn is_damage(&self) -> bool {
        matches!(self, EngineError::Damaged { .. })
    }
}

/// Converts an engine error into the error that a reader receives.
pub fn unreadable(error: EngineError) -> KvError {
    match error.is_damage() {
        true => KvError::Damaged(error.to_string()),
        false => KvError::Unavailable(error.to_string()),
    }
}

/// A sorted sequence of live rows.
pub type RowIter<'a> = Box<dyn Iterator<Item = Result<(Bytes, Bytes), EngineError>> + Send + 'a>;

/// A point-in-time view of the rows.
pub trait View: Send + Sync {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;
    /// Passes the position and row of each key that exists to `found`, in any order. It is fastest
    /// for ascending keys. `found` must not use the engine.
    fn get_many(
        &self,
        keys: &[&[u8]],
        found: &mut dyn FnMut(usize, &[u8]),
    ) -> Result<(), EngineError> {
        for (at, key) in keys.iter().enumerate() {
            if let Some(row) = self.get(key)? {
                found(at, &row);
            }
        }
        Ok(())
    }
    /// Rows with `from <= key < to`, ascending; an empty `to` means no upper bound. The iterator
    /// reads lazily and sees one point in time, even during concurrent writes. It ends after an
    /// error.
    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a>;
    /// The same rows as a merge iterator, which can skip ahead ([`skip_scan::SkipScan`]). Returns
    /// `None` if this view does not support that.
    fn merged(
        &self,
        _from: &[u8],
        _to: &[u8],
    ) -> Option<Result<merge_iterator::MergeIterator, EngineError>> {
        None
    }
}

/// Changes that become visible together, and the applied mark that goes with them.
#[derive(Clone, Default, Debug)]
pub struct EngineBatch {
    /// Key and new row; `None` deletes. Applied sequentially, so a later change of the same key
    /// wins.
    pub changes: Vec<(Bytes, Option<Bytes>)>,
    /// The applied mark (opaque to the engine) after this batch; `None` leaves it unchanged.
    pub applied: Option<Bytes>,
    /// The change of the digest (`digest::delta`), if the caller already knows the old rows. If
    /// `None`, the engine reads the old rows itself.
    pub digest_delta: Option<u128>,
}

/// A checkpoint: the whole state at one applied mark.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CheckpointInfo {
    /// The number of its manifest, which increases with every switch.
    pub generation: u64,
    pub applied: Option<Bytes>,
    pub sstables: usize,
    /// Total size of the SSTables, excluding mirror copies.
    pub bytes: u64,
    /// See the module `digest`.
    pub digest: u128,
}

/// Work that must succeed after a checkpoint's state is captured and before the checkpoint may
/// become durable.
///
/// A group passes the checkpoint of the location index here. Otherwise the state at applied index A
/// could become durable while the removal of a location that an entry up to A dropped is not.
/// Recovery's log scan would record that location again, the entry that drops it would never be
/// replayed, and the location would pin its segment forever. Locations are therefore dropped before
/// the state's next checkpoint is captured.
pub type BeforeDurable = Box<dyn FnOnce() -> BoxFuture<'static, Result<(), EngineError>> + Send>;

/// One group's rows. Reads through the engine see the newest batch; `view` returns a point-in-time
/// view.
pub trait Engine: View + 'static {
    /// A view of the current rows. Cheap, and does not block writers.
    fn view(&self) -> Box<dyn View>;
    /// Applies a batch atomically. The batch becomes durable with the next checkpoint; until then,
    /// the log holds it. Only one caller may write at a time.
    fn write(&self, batch: EngineBatch) -> Result<(), EngineError>;
    /// The mark of the newest batch that carried one.
    fn applied(&self) -> Option<Bytes>;
    fn digest(&self) -> u128;
    /// Bytes in memory that a checkpoint would free.
    fn overlay_bytes(&self) -> usize;
    /// Makes the state durable as of this call (not the first poll). Writes continue in the
    /// meantime. `before` runs once, after the state is captured and before anything becomes
    /// durable.
    fn checkpoint(
        &self,
        before: Option<BeforeDurable>,
    ) -> BoxFuture<'static, Result<CheckpointInfo, EngineError>>;
    /// The newest durable checkpoint.
    fn durable(&self) -> CheckpointInfo;
    /// A handle for reading or sending the newest durable checkpoint while the engine keeps
    /// running.
    fn export(&self) -> Export;
    /// Replaces all rows with another replica's checkpoint, which is durable on return. The caller
    /// must prevent concurrent writes and must already have the payloads and chunks that the
    /// checkpoint references.
    fn install(
        &self,
        prepared: ReceivedCheckpoint,
    ) -> BoxFuture<'static, Result<CheckpointInfo, EngineError>>;
    /// Bytes written outside the log since the engine was opened.
    fn written(&self) -> BytesWritten {
        BytesWritten::default()
    }
    /// The files of the checkpoints, unless another node has the rows.
    fn sstables(&self) -> Option<&Arc<SstableStore>>;
    /// Damaged files, found by reads and by scrubbing.
    fn damage(&self) -> Vec<DamagedFile> {
        self.sstables()
            .map_or_else(Vec::new, |files| files.damage())
    }
    /// Resolves when damage is found after this call.
    fn next_damage(&self) -> BoxFuture<'_, ()> {
        match self.sstables() {
            Some(files) => files.damage_list.next(),
            None => Box::pin(std::future::pending()),
        }
    }
    /// Files that were repaired since the engine was opened.
    fn repaired(&self) -> Vec<RepairedFile> {
        self.sstables()
            .map_or_else(Vec::new, |files| files.repaired())
    }
    /// Repairs damaged files from their mirror copies and returns the repaired files.
    fn repair(&self) -> BoxFuture<'static, Result<Vec<RepairedFile>, EngineError>> {
        match self.sstables().cloned() {
            Some(files) => on_env_thread("repair", async move { files.repair().await }),
            None => Box::pin(std::future::ready(Ok(Vec::new()))),
        }
    }
    /// Verifies the next SSTable block in every copy. Returns the bytes read, or `None` at the end.
    fn scrub_next(&self, position: &mut ScrubPosition) -> Option<u64> {
        self.sstables()?.scrub_next(position)
    }
    /// Checks for checkpoint files that were deleted or truncated, and records them as damaged.
    /// Does not read the files.
    fn check_files(&self) {
        if let Some(files) = self.sstables() {
            files.check_files();
        }
    }
}

/// Runs work that blocks on a real disk on its own thread.
fn on_env_thread<T: Send + 'static>(
    name: &'static str,
    work: impl Future<Output = Result<T, EngineError>> + Send + 'static,
) -> BoxFuture<'static, Result<T, EngineError>> {
    async move {
        let done = minikv_base::env::task::spawn_thread(name, work).await;
        done.unwrap_or_else(|error| Err(EngineError::GivenUp(error.to_string())))
    }
    .boxed()
}
