//! The default engine: its reads, writes and checkpoints.
//!
//! Always true:
//! * readers check the memtable before the SSTables, and a checkpoint publishes its SSTable before
//!   it frees the layer, so a row is always in one of the two;
//! * a checkpoint holds the rows, mark and digest as of its call;
//! * checkpoints become durable in the order in which they were captured. A checkpoint is not
//!   written if a later one already covers it.
//!
//! Elsewhere: files (`sstable_store`), when a checkpoint is due (`group`), merging (`merge::Merger`).

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};

use super::budget::{BudgetShare, OverlayBudget};
use super::digest::{delta, row_hash};
use super::export::Export;
use super::gaps::{Gap, GapSink, Gaps, ViewGaps};
use super::incoming::ReceivedCheckpoint;
use super::manifest::StoreKind;
use super::memtable::{FreezePoint, Overlay};
use super::merge::Merger;
use super::merge_iterator::{MergeIterator, MergeSource};
use super::row::MemtableRow;
use super::sstable_set::{SstableSet, failed};
use super::sstable_store::{BytesWritten, SstableStore, StoreOptions};
use super::{
    BeforeDurable, CheckpointInfo, Engine, EngineBatch, EngineError, RowIter, View, on_env_thread,
};

/// A reported gap with more new rows is dropped, because excluding them blocks reads and writes.
const MAX_WRITTEN_INTO_GAP: usize = 256;

/// A log-structured merge tree (LSM tree) of one group's rows: immutable SSTables under a memtable. A read returns the
/// first row that it finds, from the top:
///
/// | Layer         | Entries  | `a` | `b`       | `c` |
/// |---------------|----------|-----|-----------|-----|
/// | memtable      | 21 to 25 |     | tombstone |     |
/// | newer SSTable | 11 to 20 | 2   |           |     |
/// | older SSTable | 1 to 10  | 1   | 1         | 1   |
/// | `get` returns |          | 2   | `None`    | 1   |
///
/// A checkpoint would write the memtable as a third SSTable. A crash before that loses the memtable, and entries 21 to
/// 25 are applied again from the node's log. So, unlike RocksDB, the engine needs no write-ahead log of its own.
#[derive(Clone)]
pub struct Native(Arc<Inner>);

struct Inner {
    store: Arc<SstableStore>,
    recent: RwLock<Recent>,
    budget: BudgetShare,
    merger: Arc<Merger>,
    /// Serializes batches and freezes, so that a batch can read old rows before it locks out
    /// readers.
    writing: Mutex<()>,
    /// Serializes checkpoints and installs. Holds the number of the newest durable freeze.
    covered: tokio::sync::Mutex<u64>,
}

/// The memtable and its gaps, which change under one lock.
struct Recent {
    overlay: Overlay,
    gaps: Gaps,
    /// The memtable holds every change since the freeze with this number.
    complete_since: u64,
}

impl Recent {
    fn new(overlay: Overlay) -> Recent {
        Recent {
            complete_since: overlay.freezes,
            overlay,
            gaps: Gaps::default(),
        }
    }

    fn view_gaps(&self, sink: Weak<Inner>) -> ViewGaps {
        ViewGaps {
            known: self.gaps.clone(),
            sink,
            freeze: self.overlay.freezes,
        }
    }
}

impl GapSink for Inner {
    /// Rows may have been written into the gap since the view was taken. The gap is kept only if
    /// all of those are still in the memtable, and can thus be excluded.
    fn report(&self, gap: Gap<'_>, freeze: u64) {
        let mut recent = self.recent.write();
        if freeze < recent.complete_since {
            return;
        }
        let mut sources = Vec::new();
        recent.overlay.add_sources(gap.from, &mut sources);
        // This scan must not report, because the lock is held.
        let written = MergeIterator::with_gaps(sources, gap.to, recent.view_gaps(Weak::new()));
        let written: Result<Vec<_>, _> = written.take(MAX_WRITTEN_INTO_GAP + 1).collect();
        let written = written.expect("reading the memtable cannot fail");
        if written.len() > MAX_WRITTEN_INTO_GAP {
            return;
        }
        recent.gaps.add(gap);
        for (key, _) in written {
            recent.gaps.exclude(&key);
        }
    }
}

impl Native {
    /// Opens the newest checkpoint. This blocks on a real disk, so call it on an env thread.
    pub async fn open(
        options: StoreOptions,
        budget: Arc<OverlayBudget>,
        merger: Arc<Merger>,
    ) -> Result<Native, EngineError> {
        let store = SstableStore::open(options, StoreKind::Rows).await?;
        let set = store.set();
        let overlay = Overlay {
            applied: set.manifest().applied.clone(),
            digest: set.manifest().digest,
            ..Overlay::default()
        };
        Ok(Native(Arc::new(Inner {
            store,
            recent: RwLock::new(Recent::new(overlay)),
            budget: BudgetShare::new(budget),
            merger,
            writing: Mutex::new(()),
            covered: tokio::sync::Mutex::new(0),
        })))
    }

    pub fn store(&self) -> &Arc<SstableStore> {
        &self.0.store
    }
}

impl Inner {
    /// The hashes of the rows that the batch replaces, in the order of its changes. The hash is 0
    /// for keys in the newest tree, because inserting there returns the old row.
    fn old_hashes(&self, batch: &EngineBatch) -> Result<Vec<u128>, EngineError> {
        let mut hashes = vec![0; batch.changes.len()];
        let mut unknown = Vec::new();
        let recent = self.recent.read();
        let overlay = &recent.overlay;
        for (at, (key, _)) in batch.changes.iter().enumerate() {
            match (overlay.newest.get(key), overlay.find_frozen(key)) {
                (Some(_), _) => {}
                (None, Some(row)) => hashes[at] = row.map_or(0, |row| row_hash(key, row)),
                (None, None) => unknown.push(at),
            }
        }
        drop(recent);
        if unknown.is_empty() {
            return Ok(hashes);
        }
        let set = self.store.set();
        for at in unknown {
            let key = &batch.changes[at].0;
            if let Some(Some(row)) = set.find(key)? {
                hashes[at] = row_hash(key, &row);
            }
        }
        Ok(hashes)
    }

    fn write(&self, batch: EngineBatch) -> Result<(), EngineError> {
        let _guard = self.writing.lock();
        // Debug builds verify the digest delta that the caller supplied.
        let compute = batch.digest_delta.is_none() || cfg!(debug_assertions);
        let old = if compute {
            self.old_hashes(&batch)?
        } else {
            Vec::new()
        };
        let Recent { overlay, gaps, .. } = &mut *self.recent.write();
        let mut moved = 0u128;
        overlay.newest.write_many(&batch.changes, |at, replaced| {
            let (key, new) = &batch.changes[at];
            if new.is_some() {
                gaps.exclude(key);
            }
            if !compute {
                return;
            }
            moved = moved.wrapping_add(match replaced {
                Some(replaced) => delta(key, replaced.value(), new.as_deref()),
                None => delta(key, None, new.as_deref()).wrapping_sub(old[at]),
            });
        });
        if let Some(given) = batch.digest_delta {
            assert!(
                !compute || given == moved,
                "a batch has the wrong digest delta"
            );
            moved = given;
        }
        overlay.digest = overlay.digest.wrapping_add(moved);
        if batch.applied.is_some() {
            overlay.applied = batch.applied;
        }
        self.budget.set(overlay.bytes());
        Ok(())
    }

    fn freeze(&self) -> FreezePoint {
        let _guard = self.writing.lock();
        self.recent.write().overlay.freeze()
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
        let layers = self.recent.read().overlay.layers_up_to(freeze.number);
        let sources = layers
            .iter()
            .map(|layer| MergeSource::Tree(layer.tree.seek(&[])))
            .collect();
        // There are no rows below the first SSTable, so it needs no tombstones.
        let below = !self.store.set().sstables().is_empty();
        let sstable = self
            .store
            .write_sstable(&mut MergeIterator::new(sources, &[], below), None)
            .await?;
        let set = self.store.set();
        let known = set.manifest();
        if sstable.is_some() || known.applied != freeze.applied || known.digest != freeze.digest {
            let change = |manifest: &mut super::manifest::EngineManifest| {
                manifest.sstables.splice(0..0, sstable);
                manifest.applied = freeze.applied;
                manifest.digest = freeze.digest;
            };
            self.store.switch(change, SstableStore::publish).await?;
        }
        *covered = freeze.number;
        let gone = self.drop_layers(freeze.number);
        drop(gone);
        self.merger.ask(&self.store);
        Ok(self.store.set().info())
    }

    fn drop_layers(&self, freeze: u64) -> Vec<Arc<super::memtable::Layer>> {
        let mut recent = self.recent.write();
        recent.complete_since = freeze;
        let gone = recent.overlay.drop_layers(freeze);
        self.budget.set(recent.overlay.bytes());
        gone
    }

    async fn install(&self, prepared: ReceivedCheckpoint) -> Result<CheckpointInfo, EngineError> {
        let mut covered = self.covered.lock().await;
        let mut replaced = None;
        let publish = |slot: &RwLock<Arc<SstableSet>>, set: Arc<SstableSet>| {
            let _guard = self.writing.lock();
            let mut recent = self.recent.write();
            // A checkpoint that was captured before the install must not overwrite the installed
            // rows' mark with its older mark.
            *covered = recent.overlay.freezes;
            minikv_base::planted!("install-keeps-old-overlay" => return keep_old_overlay(&mut recent.overlay, slot, set));
            let new = Overlay {
                applied: set.manifest().applied.clone(),
                digest: set.manifest().digest,
                // Counts as a freeze, so that earlier views cannot report gaps.
                freezes: recent.overlay.freezes + 1,
                ..Overlay::default()
            };
            replaced = Some(std::mem::replace(&mut *recent, Recent::new(new)));
            *slot.write() = set;
            self.budget.set(0);
        };
        self.store.install(prepared, publish).await?;
        drop(replaced);
        Ok(self.store.set().info())
    }
}

fn find(overlay: &Overlay, key: &[u8]) -> Option<Option<Bytes>> {
    overlay.find(key).map(|row| row.map(Bytes::copy_from_slice))
}

impl View for Native {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if let Some(known) = find(&self.0.recent.read().overlay, key) {
            return Ok(known);
        }
        Ok(self.0.store.set().find(key)?.flatten())
    }

    fn get_many(
        &self,
        keys: &[&[u8]],
        found: &mut dyn FnMut(usize, &[u8]),
    ) -> Result<(), EngineError> {
        let mut unknown = Vec::new();
        let recent = self.0.recent.read();
        for (at, newest) in recent.overlay.newest.get_many(keys).enumerate() {
            let newest = newest.map(MemtableRow::value);
            match newest.or_else(|| recent.overlay.find_frozen(keys[at])) {
                Some(Some(row)) => found(at, row),
                Some(None) => {}
                None => unknown.push(at),
            }
        }
        drop(recent);
        let set = self.0.store.set();
        for at in unknown {
            if let Some(Some(row)) = set.find(keys[at])? {
                found(at, &row);
            }
        }
        Ok(())
    }

    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
        self.consistent_view().rows(from, to)
    }

    fn merged(&self, from: &[u8], to: &[u8]) -> Option<Result<MergeIterator, EngineError>> {
        self.consistent_view().merged(from, to)
    }
}

impl Native {
    /// The memtable, gaps and SSTables are consistent: an install changes all under one lock.
    fn consistent_view(&self) -> NativeView {
        let recent = self.0.recent.read();
        NativeView {
            overlay: recent.overlay.clone(),
            set: self.0.store.set(),
            gaps: recent.view_gaps(Arc::downgrade(&self.0)),
        }
    }
}

struct NativeView {
    overlay: Overlay,
    set: Arc<SstableSet>,
    gaps: ViewGaps,
}

impl NativeView {
    fn iterator(&self, from: &[u8], to: &[u8]) -> Result<MergeIterator, EngineError> {
        let mut sources = Vec::with_capacity(2 + self.set.sstables().len());
        self.overlay.add_sources(from, &mut sources);
        self.set.add_sources(from, to, true, &mut sources)?;
        Ok(MergeIterator::with_gaps(sources, to, self.gaps.clone()))
    }

    fn rows(&self, from: &[u8], to: &[u8]) -> RowIter<'static> {
        match self.iterator(from, to) {
            Ok(merged) => Box::new(merged),
            Err(error) => failed(error),
        }
    }
}

impl View for NativeView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match find(&self.overlay, key) {
            Some(known) => Ok(known),
            None => Ok(self.set.find(key)?.flatten()),
        }
    }

    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
        self.rows(from, to)
    }

    fn merged(&self, from: &[u8], to: &[u8]) -> Option<Result<MergeIterator, EngineError>> {
        Some(self.iterator(from, to))
    }
}

impl Engine for Native {
    fn view(&self) -> Box<dyn View> {
        Box::new(self.consistent_view())
    }

    fn write(&self, batch: EngineBatch) -> Result<(), EngineError> {
        self.0.write(batch)
    }

    fn applied(&self) -> Option<Bytes> {
        self.0.recent.read().overlay.applied.clone()
    }

    fn digest(&self) -> u128 {
        self.0.recent.read().overlay.digest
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

/// Planted bug: the rows that were written before an install shadow the installed ones.
#[cfg(feature = "planted")]
fn keep_old_overlay(overlay: &mut Overlay, slot: &RwLock<Arc<SstableSet>>, set: Arc<SstableSet>) {
    overlay.applied = set.manifest().applied.clone();
    overlay.digest = set.manifest().digest;
    *slot.write() = set;
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::env::{clock, task};
    use minikv_sim::{self as sim, Machine, OpKind, SimDisk};

    use super::super::block_cache::BlockCache;
    use super::super::sstable_store::IfMissing;
    use super::*;

    /// As on a node: checkpoints when the budget is used up, background merges, reads in between.
    #[test]
    fn memtable_stays_within_budget_and_sstables_stay_few() {
        sim::run(1, async {
            let disk = SimDisk::new(1);
            disk.plant_dir("/data").unwrap();
            let (budget, merger) = (OverlayBudget::new(200 << 10), Merger::new(50 << 20));
            let merging = task::spawn_thread("merge", merger.clone().run(Default::default()));
            let options = StoreOptions {
                disk: disk.env().disk,
                dir: "/data/g1".into(),
                twins: false,
                if_missing: IfMissing::Create,
                cache: Arc::new(BlockCache::new(64 << 10)),
            };
            let engine = Native::open(options, budget.clone(), merger.clone())
                .await
                .unwrap();
            let key = |n: u32| Bytes::from(n.wrapping_mul(2_654_435_761).to_be_bytes().to_vec());
            for n in 0..20_000u32 {
                let changes = vec![(key(n), Some(Bytes::from(vec![n as u8; 100])))];
                engine
                    .write(EngineBatch {
                        changes,
                        ..EngineBatch::default()
                    })
                    .unwrap();
                if budget.is_over() {
                    engine.checkpoint(None).await.unwrap();
                    assert_eq!(budget.used(), 0);
                    assert_eq!(engine.get(&key(n / 2)).unwrap().unwrap()[0], (n / 2) as u8);
                }
            }
            clock::sleep(std::time::Duration::from_secs(60)).await;
            let sstables = engine.durable().sstables;
            assert!(
                engine.durable().generation > 10 && sstables < 8,
                "{sstables} runs"
            );
            assert!((0..20_000).all(|n| engine.get(&key(n)).unwrap().unwrap()[0] == n as u8));
            assert_eq!(
                super::super::digest::recompute(&engine).unwrap(),
                engine.digest()
            );
            drop(engine);
            assert_eq!(budget.used(), 0, "its share is released");
            merger.close();
            merging.await.unwrap();
        });
    }

    /// The bytes that a lookup of a new key reads. The cache and the rows are a sixteenth of 1 MiB and
    /// two million, so the filters are more than twice as large as the cache.
    fn bytes_per_new_key(memory_mib: u64) -> u64 {
        const ROWS: u32 = 125_000;
        const LOOKUPS: u32 = 1000;
        sim::run(1, async move {
            sim::set_machine(Machine {
                memory_mib,
                cores: 2,
            });
            let disk = SimDisk::new(1);
            disk.plant_dir("/data").unwrap();
            let options = StoreOptions {
                disk: disk.env().disk,
                dir: "/data/g1".into(),
                twins: false,
                if_missing: IfMissing::Create,
                cache: Arc::new(BlockCache::for_node(64 << 10)),
            };
            let (budget, merger) = (OverlayBudget::new(64 << 20), Merger::new(50 << 20));
            let engine = Native::open(options, budget, merger).await.unwrap();
            let key = |n: u32| Bytes::from(n.wrapping_mul(2_654_435_761).to_be_bytes().to_vec());
            let rows = (0..ROWS).map(|n| (key(n), Some(Bytes::from_static(&[7; 100]))));
            let batch = EngineBatch {
                changes: rows.collect(),
                ..EngineBatch::default()
            };
            engine.write(batch).unwrap();
            engine.checkpoint(None).await.unwrap();
            for n in 0..2 * LOOKUPS {
                // The first half loads the filters.
                disk.count_reads(n >= LOOKUPS);
                assert_eq!(engine.get(&key(ROWS + n)).unwrap(), None);
            }
            let history = disk.history();
            let reads = history.iter().filter(|op| op.kind == OpKind::Read);
            reads.map(|op| op.len).sum::<u64>() / u64::from(LOOKUPS)
        })
    }

    #[test]
    fn filters_outgrow_the_cache_unless_the_machine_is_small() {
        let [small, large] = [256, 16 << 10].map(bytes_per_new_key);
        assert!(small > 1000 && large < 1000, "{small} and {large} bytes");
    }
}
