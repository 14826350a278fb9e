//! Where a group's rows live: an ordered map of bytes with atomic batches and consistent views.
//!
//! The log is the truth: an engine can be rebuilt from checkpoint and log at any time. There are three engines, with
//! the same checkpoints:
//! * `native`, the default: immutable sorted runs under an in-memory overlay;
//! * `memory`: all rows in memory;
//! * `database_engine`: reads go to sled or RocksDB instead of the runs.
//!
//! `places` uses the same runs for a table that is not replicated: where bytes lie on this node.
//!
//! ```text
//!   write ──> overlay (newest) ──freeze──> frozen overlays ──checkpoint──> runs, newest first, under one manifest
//!   read  ──> overlay, frozen overlays, runs; the first that knows the key answers (a tombstone answers "absent")
//! ```
//! Always true:
//! * a batch is seen whole or not at all; a view never changes;
//! * rows that cannot be read are an error that names the file, never "absent";
//! * the newest durable checkpoint is exactly the rows at one applied mark, wherever a crash came.
//!
//! Reads are plain calls that may block on the device ([why](../../../docs/decisions/engine-reads-block.md)).
//! Elsewhere: what rows mean (`state`), when a checkpoint is due (`group`).

pub mod block;
pub mod block_cache;
pub mod budget;
#[cfg(test)]
mod conformance;
pub mod damage;
pub mod database_engine;
mod database_view;
pub mod digest;
pub mod export;
pub mod filter;
#[cfg(test)]
mod golden_tests;
pub mod incoming;
pub mod manifest;
pub mod memory;
pub mod merge;
pub mod merged;
mod merger;
pub mod native;
pub mod overlay;
pub mod place_key;
pub mod place_ledger;
pub mod places;
mod places_scan;
#[cfg(test)]
mod places_tests;
pub mod repair;
mod rewriting;
#[cfg(feature = "rocksdb")]
pub mod rocksdb_table;
pub mod row;
pub mod rows;
pub mod run;
pub mod run_cursor;
mod run_index;
pub mod run_set;
pub mod run_store;
pub mod run_writer;
pub mod skip_scan;
pub mod sled_table;
mod store_open;
pub mod table;
mod table_directory;
pub mod tree;

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;

use damage::{DamagedFile, RepairedFile};
use export::Export;
use incoming::ReceivedCheckpoint;
use repair::ScrubPosition;
use run_store::BytesWritten;

use crate::types::KvError;

/// Why the engine could not answer. It never guesses "absent".
#[derive(Clone, Debug, thiserror::Error)]
pub enum EngineError {
    /// A block or file fails its checksum or is missing: the keys that it covers cannot be read.
    #[error("{file} is damaged: {what}")]
    Damaged { file: String, what: String },
    /// A later version of minikv wrote the file. Nothing was changed.
    #[error("{file} was written in format {found}, this version reads up to {known}")]
    Newer {
        file: String,
        found: u32,
        known: u32,
    },
    #[error("engine could not {step}: {cause}")]
    Io {
        /// With the file's name.
        step: String,
        #[source]
        cause: Arc<io::Error>,
    },
    /// Nothing was done: an earlier step failed, or the node is stopping.
    #[error("given up: {0}")]
    GivenUp(String),
}

impl EngineError {
    /// Whether bytes on the disk are damaged or missing; any other error may pass.
    pub fn is_damage(&self) -> bool {
        matches!(self, EngineError::Damaged { .. })
    }
}

/// The error that a reader gets when the engine could not answer.
pub(crate) fn unreadable(error: EngineError) -> KvError {
    match error.is_damage() {
        true => KvError::Damaged(error.to_string()),
        false => KvError::Unavailable(error.to_string()),
    }
}

/// A sorted sequence of live rows.
pub type RowIter<'a> = Box<dyn Iterator<Item = Result<(Bytes, Bytes), EngineError>> + Send + 'a>;

/// The rows at one moment.
pub trait View: Send + Sync {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError>;
    /// Rows with `from <= key < to`, ascending; an empty `to` means "to the end". The iterator reads lazily and sees
    /// one moment, even while the engine is written to. It ends after an error.
    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a>;
    /// The same rows as a merge of sorted sources, which can skip ([`skip_scan::SkipScan`]). `None`: this view has
    /// none.
    fn merged(&self, _from: &[u8], _to: &[u8]) -> Option<Result<merged::Merged, EngineError>> {
        None
    }
}

/// Changes that become visible together, and the applied mark that goes with them.
#[derive(Clone, Default, Debug)]
pub struct Batch {
    /// Key and new row; `None` deletes. Applied in order; a later change of the same key wins.
    pub changes: Vec<(Bytes, Option<Bytes>)>,
    /// The applied mark (opaque to the engine) after this batch; `None` leaves it.
    pub applied: Option<Bytes>,
    /// The change of the digest (`digest::delta`), if the caller knows the old rows anyway. `None`: the engine reads
    /// them.
    pub digest_delta: Option<u128>,
}

/// A checkpoint: the whole state at one applied mark.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CheckpointInfo {
    /// Number of its manifest; rises with every switch.
    pub generation: u64,
    pub applied: Option<Bytes>,
    pub runs: usize,
    /// Bytes of the runs, without twins.
    pub bytes: u64,
    /// See the module `digest`.
    pub digest: u128,
}

/// Work that must succeed after a checkpoint's moment is taken and before the checkpoint may become durable.
///
/// A group passes the checkpoint of the places here. Suppose that the state at applied index A became durable first,
/// without the removal of places that entries up to A dropped. Recovery's scan of the log would record such a place
/// again, the entry that drops it would never be replayed, and the place would keep its segment for ever. So places
/// are dropped before the moment of the state's next checkpoint.
pub type BeforeDurable = Box<dyn FnOnce() -> BoxFuture<'static, Result<(), EngineError>> + Send>;

/// One group's rows. Reads through the engine itself see the newest batch; `view` keeps one moment.
pub trait Engine: View + 'static {
    /// The rows as they are now. Cheap, and does not hold up writers.
    fn view(&self) -> Box<dyn View>;
    /// Applies a batch atomically. It becomes durable with the next checkpoint; until then the log has it. One caller
    /// at a time.
    fn write(&self, batch: Batch) -> Result<(), EngineError>;
    /// The mark of the newest batch that carried one.
    fn applied(&self) -> Option<Bytes>;
    fn digest(&self) -> u128;
    /// Bytes in memory that a checkpoint would free.
    fn overlay_bytes(&self) -> usize;
    /// Makes the state durable as it is at this call (not at the first poll). Writes go on meanwhile.
    /// `before` runs once, after the moment is taken and before anything becomes durable.
    fn checkpoint(
        &self,
        before: Option<BeforeDurable>,
    ) -> BoxFuture<'static, Result<CheckpointInfo, EngineError>>;
    /// The newest durable checkpoint.
    fn durable(&self) -> CheckpointInfo;
    /// A handle on the newest durable checkpoint, to read or send it while the engine goes on.
    fn export(&self) -> Export;
    /// Replaces all rows by another member's checkpoint; durable when it returns. The caller makes sure that nothing
    /// is written meanwhile, and that the payloads and chunks that the checkpoint names are here before.
    fn install(
        &self,
        prepared: ReceivedCheckpoint,
    ) -> BoxFuture<'static, Result<CheckpointInfo, EngineError>>;
    /// Bytes written beside the log since the engine was opened.
    fn written(&self) -> BytesWritten {
        BytesWritten::default()
    }
    /// Damaged files, found by reads and by scrubbing.
    fn damage(&self) -> Vec<DamagedFile>;
    /// Files that were repaired since the engine was opened.
    fn repaired(&self) -> Vec<RepairedFile>;
    /// Repairs damaged files from their twins. Returns those that it repaired.
    fn repair(&self) -> BoxFuture<'static, Result<Vec<RepairedFile>, EngineError>>;
    /// Checks the next block of the runs in every copy. Returns the bytes read; `None` at the end.
    fn scrub_next(&self, position: &mut ScrubPosition) -> Option<u64>;
    /// Notes files of the checkpoint that were deleted or truncated. Reads none of them.
    fn check_files(&self) {}
}

/// Runs work that blocks on a real disk on a thread of its own.
fn on_env_thread<T: Send + 'static>(
    name: &'static str,
    work: impl Future<Output = Result<T, EngineError>> + Send + 'static,
) -> BoxFuture<'static, Result<T, EngineError>> {
    async move {
        let done = crate::env::task::spawn_thread(name, work).await;
        done.unwrap_or_else(|error| Err(EngineError::GivenUp(error.to_string())))
    }
    .boxed()
}
