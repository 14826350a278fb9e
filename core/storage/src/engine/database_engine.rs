//! An engine that reads from sled or RocksDB. It uses minikv's memtable and checkpoints, and reads
//! the database instead of the SSTables ([why](../../../../docs/internals/decisions/sled-and-rocksdb.md)).
//!
//! ```text
//!   write ──> memtable ──checkpoint──> SSTable + manifest (durable) ──then──> table (same rows) ──> memtable frees its layers
//!   read  ──> memtable, then table; SSTables are read only to load a table
//! ```
//! The memtable applies changes and the applied mark as one batch, and the table advances from one
//! checkpoint to the next. So the database needs no snapshots (sled has none), and anything it
//! loses is still in the SSTables.
//!
//! Always true:
//! * a layer enters the table only after the manifest covers its rows, and leaves the memtable only
//!   when all of it is in the table;
//! * a reader never sees a layer in the table that is newer than the reader's view: a layer's rows
//!   stay in the memtable until every earlier view and scan has ended;
//! * a checkpoint captures a single point in time, as in `native`.
//!
//! Elsewhere: the readers' view (`database_view`), whether a table is usable at startup (`table`),
//! checkpoint files (`sstable_store`).

use std::path::PathBuf;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};

use super::budget::{BudgetShare, OverlayBudget};
use super::database_view::DatabaseView;
use super::digest::row_hash;
use super::export::Export;
use super::incoming::ReceivedCheckpoint;
use super::manifest::{EngineManifest, StoreKind};
use super::memtable::{FreezePoint, Overlay};
use super::merge::Merger;
use super::merge_iterator::{MergeIterator, MergeSource};
use super::row::MemtableRow;
use super::sstable_set::SstableSet;
use super::sstable_store::{BytesWritten, SstableStore, StoreOptions};
use super::table::{Database, DatabaseTable};
use super::table_directory;
use super::{
    BeforeDurable, CheckpointInfo, Engine, EngineBatch, EngineError, RowIter, View, on_env_thread,
};

#[derive(Clone, Debug)]
pub struct DatabaseOptions {
    /// A directory on the real disk. Nothing else is stored there, and all of it may be removed.
    pub dir: PathBuf,
    pub cache_bytes: usize,
}

/// One group's rows, in a database.
pub struct DatabaseEngine<D>(Arc<Inner<D>>);

impl<D> Clone for DatabaseEngine<D> {
    fn clone(&self) -> Self {
        DatabaseEngine(self.0.clone())
    }
}

struct Inner<D> {
    store: Arc<SstableStore>,
    database: DatabaseOptions,
    state: RwLock<State<D>>,
    budget: BudgetShare,
    merger: Arc<Merger>,
    /// Serializes batches and freezes.
    writing: Mutex<()>,
    /// Serializes checkpoints and installs. Holds the number of the newest durable freeze.
    covered: tokio::sync::Mutex<u64>,
}

struct State<D> {
    overlay: Overlay,
    /// The database table, or an error if an install could not create it. Reads return that error
    /// until the next start creates a table.
    table: Result<Arc<DatabaseTable<D>>, EngineError>,
    /// Every view and scan holds the epoch in which it began. Each freeze ends an epoch.
    read_epoch: Arc<()>,
    /// Earlier epochs that may still have readers, each with the number of the freeze that ended
    /// it.
    past_epochs: Vec<(u64, Weak<()>)>,
}

impl<D: Database> DatabaseEngine<D> {
    /// Opens the newest checkpoint and rebuilds the database if it does not match. This blocks, so
    /// call it on an env thread.
    pub async fn open(
        options: StoreOptions,
        budget: Arc<OverlayBudget>,
        merger: Arc<Merger>,
        database: DatabaseOptions,
    ) -> Result<DatabaseEngine<D>, EngineError> {
        let store = SstableStore::open(options, StoreKind::Rows).await?;
        let set = store.set();
        let table = table_directory::open::<D>(&database, &set)?;
        tracing::debug!(engine = D::NAME, dir = %database.dir.display(), rows = table.rows_loaded(), "database opened");
        Ok(DatabaseEngine(Arc::new(Inner {
            store,
            database,
            state: RwLock::new(State {
                overlay: empty_overlay(&set),
                table: Ok(Arc::new(table)),
                read_epoch: Arc::default(),
                past_epochs: Vec::new(),
            }),
            budget: BudgetShare::new(budget),
            merger,
            writing: Mutex::new(()),
            covered: tokio::sync::Mutex::new(0),
        })))
    }

    pub fn store(&self) -> &Arc<SstableStore> {
        &self.0.store
    }

    /// Rows and tombstones loaded into the database since it was opened.
    #[cfg(test)]
    pub(crate) fn rows_loaded(&self) -> u64 {
        let state = self.0.state.read();
        state.table.as_ref().map_or(0, |table| table.rows_loaded())
    }

    fn current_view(&self) -> DatabaseView<D> {
        let state = self.0.state.read();
        DatabaseView {
            overlay: state.overlay.clone(),
            table: state.table.clone(),
            read_epoch: state.read_epoch.clone(),
        }
    }
}

/// The memtable immediately after a checkpoint.
fn empty_overlay(set: &SstableSet) -> Overlay {
    Overlay {
        applied: set.manifest().applied.clone(),
        digest: set.manifest().digest,
        ..Overlay::default()
    }
}

impl<D: Database> Inner<D> {
    /// How a batch changes the digest; reads the rows that it replaces.
    fn digest_delta(&self, batch: &EngineBatch) -> Result<u128, EngineError> {
        let mut within = std::collections::BTreeMap::new();
        let mut moved = 0u128;
        for (key, new) in &batch.changes {
            let hash = |row: &[u8]| row_hash(key, row);
            let new = new.as_deref().map_or(0, hash);
            let old = match within.insert(key, new) {
                Some(before) => before,
                None => self.get(key)?.as_deref().map_or(0, hash),
            };
            moved = moved.wrapping_add(new).wrapping_sub(old);
        }
        Ok(moved)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let table = {
            let state = self.state.read();
            if let Some(row) = state.overlay.find(key) {
                return Ok(row.map(Bytes::copy_from_slice));
            }
            state.table.clone()?
        };
        table.get(key)
    }

    fn write(&self, batch: EngineBatch) -> Result<(), EngineError> {
        let _guard = self.writing.lock();
        let moved = match batch.digest_delta {
            Some(given) => given,
            None => self.digest_delta(&batch)?,
        };
        let mut scratch = Vec::new();
        let mut state = self.state.write();
        for (key, row) in &batch.changes {
            let row = MemtableRow::new(key, row.as_deref(), &mut scratch);
            state.overlay.newest.insert(row);
        }
        state.overlay.digest = state.overlay.digest.wrapping_add(moved);
        if batch.applied.is_some() {
            state.overlay.applied = batch.applied;
        }
        self.budget.set(state.overlay.bytes());
        Ok(())
    }

    fn freeze(&self) -> FreezePoint {
        let _guard = self.writing.lock();
        let mut state = self.state.write();
        let freeze = state.overlay.freeze();
        let ended = std::mem::take(&mut state.read_epoch);
        state
            .past_epochs
            .push((freeze.number, Arc::downgrade(&ended)));
        freeze
    }

    async fn checkpoint(
        &self,
        freeze: FreezePoint,
        before: Option<BeforeDurable>,
    ) -> Result<CheckpointInfo, EngineError> {
        let mut covered = self.covered.lock().await;
        if *covered >= freeze.number {
            return Ok(self.store.set().info());
        }
        if let Some(before) = before {
            before().await?;
        }
        self.follow_merges(*covered)?;
        let layers = self.state.read().overlay.layers_up_to(freeze.number);
        let fresh = layers.iter().filter(|layer| layer.freeze > *covered);
        let sources = fresh.map(|layer| MergeSource::Tree(layer.tree.seek(&[])));
        let below = !self.store.set().sstables().is_empty();
        let mut rows = MergeIterator::new(sources.collect(), &[], below);
        let sstable = self.store.write_sstable(&mut rows, None).await?;
        drop(rows);
        let set = self.store.set();
        let known = set.manifest();
        if sstable.is_some() || known.applied != freeze.applied || known.digest != freeze.digest {
            let change = |manifest: &mut EngineManifest| {
                manifest.sstables.splice(0..0, sstable);
                manifest.applied = freeze.applied;
                manifest.digest = freeze.digest;
            };
            self.store.switch(change, SstableStore::publish).await?;
        }
        *covered = freeze.number;
        drop(layers);
        self.move_to_table(freeze.number)?;
        self.merger.ask(&self.store);
        Ok(self.store.set().info())
    }

    /// If the table is up to date, records the names of the current, merged SSTables in it. This
    /// runs before a checkpoint adds an SSTable, so that after a crash only the new SSTable has to
    /// be loaded.
    fn follow_merges(&self, covered: u64) -> Result<(), EngineError> {
        let (waiting, table) = {
            let state = self.state.read();
            let waiting = !state.overlay.layers_up_to(covered).is_empty();
            (waiting, state.table.clone()?)
        };
        match waiting {
            true => Ok(()),
            false => table.adopt_merged_sstables(&self.store.set()),
        }
    }

    /// Moves durable layers into the table, unless an older reader is still active.
    fn move_to_table(&self, covered: u64) -> Result<(), EngineError> {
        let (layers, table) = {
            let mut state = self.state.write();
            state
                .past_epochs
                .retain(|(_, read_epoch)| read_epoch.strong_count() > 0);
            if state
                .past_epochs
                .iter()
                .any(|(freeze, _)| *freeze <= covered)
            {
                return Ok(());
            }
            let layers = state.overlay.layers_up_to(covered);
            (layers, state.table.clone()?)
        };
        if layers.is_empty() {
            return Ok(());
        }
        let sources = layers
            .iter()
            .map(|layer| MergeSource::Tree(layer.tree.seek(&[])));
        let mut rows = MergeIterator::new(sources.collect(), &[], true);
        table.load(&mut rows, &self.store.set())?;
        drop((rows, layers));
        let gone = {
            let mut state = self.state.write();
            let gone = state.overlay.drop_layers(covered);
            self.budget.set(state.overlay.bytes());
            gone
        };
        drop(gone);
        Ok(())
    }

    async fn install(&self, prepared: ReceivedCheckpoint) -> Result<CheckpointInfo, EngineError> {
        let mut covered = self.covered.lock().await;
        let mut replaced = None;
        let publish = |slot: &RwLock<Arc<SstableSet>>, set: Arc<SstableSet>| {
            // Readers keep the old table; the next start removes it.
            let table = table_directory::create_next(&self.database, &set).map(Arc::new);
            let _guard = self.writing.lock();
            let mut state = self.state.write();
            *covered = state.overlay.freezes;
            let overlay = Overlay {
                freezes: state.overlay.freezes,
                ..empty_overlay(&set)
            };
            let old = State {
                overlay,
                table,
                read_epoch: Arc::default(),
                past_epochs: Vec::new(),
            };
            replaced = Some(std::mem::replace(&mut *state, old));
            *slot.write() = set;
            self.budget.set(0);
        };
        self.store.install(prepared, publish).await?;
        drop(replaced);
        self.state.read().table.as_ref().map_err(Clone::clone)?;
        Ok(self.store.set().info())
    }
}

impl<D: Database> View for DatabaseEngine<D> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.0.get(key)
    }

    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
        self.current_view().into_scan(from, to)
    }
}

impl<D: Database> Engine for DatabaseEngine<D> {
    fn view(&self) -> Box<dyn View> {
        Box::new(self.current_view())
    }

    fn write(&self, batch: EngineBatch) -> Result<(), EngineError> {
        self.0.write(batch)
    }

    fn applied(&self) -> Option<Bytes> {
        self.0.state.read().overlay.applied.clone()
    }

    fn digest(&self) -> u128 {
        self.0.state.read().overlay.digest
    }

    fn overlay_bytes(&self) -> usize {
        self.0.budget.held()
    }

    fn checkpoint(
        &self,
        before: Option<BeforeDurable>,
    ) -> BoxFuture<'static, Result<CheckpointInfo, EngineError>> {
        let (inner, freeze) = (self.0.clone(), self.0.freeze());
        on_env_thread("checkpoint", async move {
            inner.checkpoint(freeze, before).await
        })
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

    fn written(&self) -> BytesWritten {
        self.0.store.written()
    }

    fn sstables(&self) -> Option<&Arc<SstableStore>> {
        Some(&self.0.store)
    }
}
