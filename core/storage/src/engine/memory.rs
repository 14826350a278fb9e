//! The engine that keeps all rows in memory. A checkpoint is one full SSTable in the native format,
//! so `native` and `memory` can open each other's files.
//!
//! The invariants of `native` also hold here, but a checkpoint writes all rows and opening reads
//! them all.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::RwLock;

use super::digest::delta;
use super::export::Export;
use super::incoming::ReceivedCheckpoint;
use super::manifest::{EngineManifest, StoreKind};
use super::merge::merged;
use super::merge_iterator::{MergeIterator, MergeSource};
use super::row::MemtableRow;
use super::sstable_set::SstableSet;
use super::sstable_store::{SstableStore, StoreOptions};
use super::sstable_writer::RowSource;
use super::tree::Tree;
use super::{
    BeforeDurable, CheckpointInfo, Engine, EngineBatch, EngineError, RowIter, View, on_env_thread,
};

/// One group's rows.
#[derive(Clone)]
pub struct Memory(Arc<Inner>);

struct Inner {
    store: Arc<SstableStore>,
    state: RwLock<State>,
    /// Serializes checkpoints and installs. Holds the number of the newest durable checkpoint.
    covered: tokio::sync::Mutex<u64>,
}

#[derive(Clone, Default)]
struct State {
    rows: Tree,
    applied: Option<Bytes>,
    digest: u128,
    freezes: u64,
    /// Bytes changed since the last checkpoint began.
    changed: usize,
}

/// Loads all rows of a set. Unlike `native`, this engine cannot serve the remaining rows when an
/// SSTable is damaged.
fn load(set: &SstableSet) -> Result<State, EngineError> {
    let manifest = set.manifest();
    let mut state = State {
        applied: manifest.applied.clone(),
        digest: manifest.digest,
        ..State::default()
    };
    let (mut source, mut scratch) = (merged(set.sstables(), false)?, Vec::new());
    while source.advance()? {
        state
            .rows
            .insert(MemtableRow::new(source.key(), source.row(), &mut scratch));
    }
    Ok(state)
}

impl Memory {
    /// Loads the newest checkpoint. This blocks on a real disk, so call it on an env thread.
    pub async fn open(options: StoreOptions) -> Result<Memory, EngineError> {
        let store = SstableStore::open(options, StoreKind::Rows).await?;
        let state = RwLock::new(load(&store.set())?);
        Ok(Memory(Arc::new(Inner {
            store,
            state,
            covered: tokio::sync::Mutex::new(0),
        })))
    }
}

impl Memory {
    pub fn store(&self) -> &Arc<SstableStore> {
        &self.0.store
    }
}

impl Inner {
    async fn checkpoint(
        &self,
        at: State,
        before: Option<BeforeDurable>,
    ) -> Result<CheckpointInfo, EngineError> {
        let mut covered = self.covered.lock().await;
        if *covered >= at.freezes {
            return Ok(self.store.set().info());
        }
        if let Some(before) = before {
            before().await?;
        }
        let set = self.store.set();
        if set.manifest().applied != at.applied || set.manifest().digest != at.digest {
            let _guard = self.store.rewriting.lock().await;
            let sstable = self
                .store
                .write_sstable(
                    &mut MergeIterator::new(vec![MergeSource::Tree(at.rows.seek(&[]))], &[], false),
                    None,
                )
                .await?;
            let change = |manifest: &mut EngineManifest| {
                manifest.sstables = sstable.into_iter().collect();
                manifest.applied = at.applied;
                manifest.digest = at.digest;
            };
            self.store.switch(change, SstableStore::publish).await?;
        }
        *covered = at.freezes;
        Ok(self.store.set().info())
    }

    async fn install(&self, prepared: ReceivedCheckpoint) -> Result<CheckpointInfo, EngineError> {
        let mut covered = self.covered.lock().await;
        self.store.install(prepared, SstableStore::publish).await?;
        let loaded = load(&self.store.set())?;
        let mut state = self.state.write();
        *covered = state.freezes;
        *state = State {
            freezes: state.freezes,
            ..loaded
        };
        drop(state);
        Ok(self.store.set().info())
    }
}

struct MemoryView(Tree);

impl View for MemoryView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self
            .0
            .get(key)
            .and_then(MemtableRow::value)
            .map(Bytes::copy_from_slice))
    }

    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
        Box::new(MergeIterator::new(
            vec![MergeSource::Tree(self.0.seek(from))],
            to,
            false,
        ))
    }

    fn merged(&self, from: &[u8], to: &[u8]) -> Option<Result<MergeIterator, EngineError>> {
        let rows = vec![MergeSource::Tree(self.0.seek(from))];
        Some(Ok(MergeIterator::new(rows, to, false)))
    }
}

impl View for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self
            .0
            .state
            .read()
            .rows
            .get(key)
            .and_then(MemtableRow::value)
            .map(Bytes::copy_from_slice))
    }

    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
        let rows = self.0.state.read().rows.clone();
        Box::new(MergeIterator::new(
            vec![MergeSource::Tree(rows.seek(from))],
            to,
            false,
        ))
    }
}

impl Engine for Memory {
    fn view(&self) -> Box<dyn View> {
        Box::new(MemoryView(self.0.state.read().rows.clone()))
    }

    fn write(&self, batch: EngineBatch) -> Result<(), EngineError> {
        let (mut state, mut scratch) = (self.0.state.write(), Vec::new());
        let mut moved = 0u128;
        for (key, new) in &batch.changes {
            let old = match new {
                Some(new) => state
                    .rows
                    .insert(MemtableRow::new(key, Some(new), &mut scratch)),
                None => state.rows.remove(key),
            };
            moved = moved.wrapping_add(delta(
                key,
                old.as_ref().and_then(MemtableRow::value),
                new.as_deref(),
            ));
            state.changed += key.len() + new.as_ref().map_or(0, Bytes::len);
        }
        state.digest = state
            .digest
            .wrapping_add(batch.digest_delta.unwrap_or(moved));
        if batch.applied.is_some() {
            state.applied = batch.applied;
        }
        Ok(())
    }

    fn applied(&self) -> Option<Bytes> {
        self.0.state.read().applied.clone()
    }

    fn digest(&self) -> u128 {
        self.0.state.read().digest
    }

    /// Returns the bytes changed since the last checkpoint, which determine when the next one is
    /// due. In this engine, a checkpoint frees no memory.
    fn overlay_bytes(&self) -> usize {
        self.0.state.read().changed
    }

    fn checkpoint(
        &self,
        before: Option<BeforeDurable>,
    ) -> BoxFuture<'static, Result<CheckpointInfo, EngineError>> {
        let mut state = self.0.state.write();
        state.freezes += 1;
        state.changed = 0;
        let (inner, at) = (self.0.clone(), state.clone());
        drop(state);
        on_env_thread(
            "checkpoint",
            async move { inner.checkpoint(at, before).await },
        )
    }

    fn durable(&self) -> CheckpointInfo {
        self.0.store.set().info()
    }

    fn export(&self) -> Export {
        Export(self.0.store.set())
    }

    fn install(
        &self,
        prepared: ReceivedCheckpoint,
    ) -> BoxFuture<'static, Result<CheckpointInfo, EngineError>> {
        let inner = self.0.clone();
        on_env_thread("install", async move { inner.install(prepared).await })
    }

    fn sstables(&self) -> Option<&Arc<SstableStore>> {
        Some(&self.0.store)
    }
}
