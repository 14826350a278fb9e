//! Keeps the directory's secondary indexes in memory.
//!
//! The first read that asks for an index starts building it from a view, in the background. From
//! then on, it changes together with the rows.
//!
//! Always true:
//! * a view has an index exactly as of its rows, or not at all. Its reader then scans the rows;
//! * an index is dropped if a row is unreadable, if the indexes outgrow their share of the memory, or
//!   if a snapshot replaces the rows.
//!
//! Elsewhere: what an index contains (`store::index_catalog`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::{memory, task};
use minikv_base::ids::GroupId;
use minikv_storage::engine::row::MemtableRow;
use minikv_storage::engine::tree::Tree;
use minikv_storage::engine::{Engine, EngineBatch, EngineError, RowIter, View};
use parking_lot::Mutex;

use super::Replica;
use crate::store::index_catalog::{DirectoryIndex, PREFIX_BYTES, index_of};

/// All indexes together take at most the memory budget divided by this.
const MEMORY_DIVISOR: u64 = 32;
/// How long a dropped index is not built again.
const RETRY_AFTER: Duration = Duration::from_secs(600);

#[derive(Debug, thiserror::Error)]
enum IndexError {
    #[error("it does not fit; add memory or raise limits.memory-mib")]
    TooLarge,
    #[error("a row is damaged, or a newer minikv wrote it")]
    UnreadableRow,
    #[error(transparent)]
    Engine(#[from] EngineError),
}

#[derive(Default)]
pub(super) struct Indexes {
    /// Held while the rows are written, and while a view is taken.
    state: Mutex<IndexesState>,
}

#[derive(Default)]
struct IndexesState {
    slots: BTreeMap<u8, (DirectoryIndex, IndexSlot)>,
    is_suspended: bool,
    /// Changes when the slots are cleared, which invalidates the builds in progress.
    generation: u64,
    max_bytes: usize,
}

enum IndexSlot {
    /// With the changes since the view that is being indexed.
    Building(Vec<RowChange>),
    Ready(Tree),
    Dropped(Instant),
}

struct IndexBuild {
    index: DirectoryIndex,
    view: Box<dyn View>,
    max_bytes: usize,
    generation: u64,
}

struct RowChange {
    key: Bytes,
    old: Option<Bytes>,
    new: Option<Bytes>,
}

impl RowChange {
    fn apply(
        self,
        index: DirectoryIndex,
        tree: &mut Tree,
        max_bytes: usize,
    ) -> Result<(), IndexError> {
        let keys_of = |row: Option<Bytes>| match row {
            Some(row) => index
                .keys_of(&self.key, row)
                .ok_or(IndexError::UnreadableRow),
            None => Ok(Vec::new()),
        };
        for key in keys_of(self.old)? {
            tree.remove(&key);
        }
        for key in keys_of(self.new)? {
            tree.insert(MemtableRow::new(&key, Some(&[]), &mut Vec::new()));
        }
        if tree.bytes() > max_bytes {
            return Err(IndexError::TooLarge);
        }
        Ok(())
    }
}

impl IndexSlot {
    fn dropped(index: DirectoryIndex, error: &IndexError) -> IndexSlot {
        tracing::warn!(index = index.id(), %error, "cannot keep an index of buckets or users; admin requests may be slower");
        IndexSlot::Dropped(clock::now())
    }

    /// `rows` does not have the batch yet.
    fn follow(
        &mut self,
        index: DirectoryIndex,
        rows: &dyn View,
        batch: &EngineBatch,
        spare_bytes: usize,
    ) -> Result<(), IndexError> {
        let range = index.range();
        for (key, new) in &batch.changes {
            if *key < range.from || *key >= range.to {
                continue;
            }
            let change = || {
                rows.get(key).map(|old| RowChange {
                    key: key.clone(),
                    old,
                    new: new.clone(),
                })
            };
            match self {
                IndexSlot::Building(missed) => missed.push(change()?),
                IndexSlot::Ready(tree) => {
                    change()?.apply(index, tree, tree.bytes() + spare_bytes)?
                }
                IndexSlot::Dropped(_) => break,
            }
        }
        Ok(())
    }
}

impl IndexesState {
    fn clear(&mut self) {
        self.slots.clear();
        self.generation += 1;
    }

    fn trees(&self) -> impl Iterator<Item = (u8, &Tree)> {
        self.slots.iter().filter_map(|(id, (_, slot))| match slot {
            IndexSlot::Ready(tree) => Some((*id, tree)),
            IndexSlot::Building(_) | IndexSlot::Dropped(_) => None,
        })
    }

    fn spare_bytes(&self) -> usize {
        self.max_bytes
            .saturating_sub(self.trees().map(|(_, tree)| tree.bytes()).sum())
    }
}

impl Indexes {
    /// Writes a batch that has each key at most once.
    fn write(&self, engine: &dyn Engine, batch: EngineBatch) -> Result<(), EngineError> {
        let mut state = self.state.lock();
        let spare_bytes = state.spare_bytes();
        for (index, slot) in state.slots.values_mut() {
            if let Err(error) = slot.follow(*index, engine, &batch, spare_bytes) {
                *slot = IndexSlot::dropped(*index, &error);
            }
        }
        engine.write(batch).inspect_err(|_| state.clear())
    }

    /// Drops all indexes, and builds none until `resume`.
    pub fn suspend(&self) {
        let mut state = self.state.lock();
        state.is_suspended = true;
        state.clear();
    }

    pub fn resume(&self) {
        self.state.lock().is_suspended = false;
    }

    fn build(&self, build: IndexBuild) {
        let IndexBuild {
            index,
            view,
            max_bytes,
            generation,
        } = build;
        let (range, mut tree) = (index.range(), Tree::default());
        let built = view.scan(&range.from, &range.to).try_for_each(|found| {
            let (key, row) = found?;
            RowChange {
                key,
                old: None,
                new: Some(row),
            }
            .apply(index, &mut tree, max_bytes)
        });
        let mut state = self.state.lock();
        // Another build may have finished meanwhile.
        let max_bytes = state.spare_bytes();
        if state.generation == generation
            && let Some((_, slot)) = state.slots.get_mut(&index.id())
            && let IndexSlot::Building(missed) = slot
        {
            let apply = |change: RowChange| change.apply(index, &mut tree, max_bytes);
            *slot = match built.and_then(|()| missed.drain(..).try_for_each(apply)) {
                Ok(()) if tree.bytes() > max_bytes => {
                    IndexSlot::dropped(index, &IndexError::TooLarge)
                }
                Ok(()) => IndexSlot::Ready(tree),
                Err(error) => IndexSlot::dropped(index, &error),
            };
        }
    }

    /// `None` if no build is due.
    fn begin_build(&self, engine: &dyn Engine, index: DirectoryIndex) -> Option<IndexBuild> {
        let mut state = self.state.lock();
        let is_due = state.slots.get(&index.id()).is_none_or(
            |(_, slot)| matches!(slot, IndexSlot::Dropped(at) if at.elapsed() >= RETRY_AFTER),
        );
        if state.is_suspended || !is_due {
            return None;
        }
        state.max_bytes = (memory::budget() / MEMORY_DIVISOR) as usize;
        state
            .slots
            .insert(index.id(), (index, IndexSlot::Building(Vec::new())));
        Some(IndexBuild {
            index,
            view: engine.view(),
            max_bytes: state.spare_bytes(),
            generation: state.generation,
        })
    }
}

impl Replica {
    /// Writes the changes of a round of entries.
    pub(super) fn write(&self, batch: EngineBatch) -> Result<(), EngineError> {
        if self.id == GroupId::DIRECTORY {
            self.indexes.write(&*self.engine, batch)
        } else {
            self.engine.write(batch)
        }
    }

    /// Like `view`, but in group 0 it also has the rows of the indexes.
    pub(crate) fn indexed_view(self: &Arc<Self>) -> Box<dyn View> {
        if self.id != GroupId::DIRECTORY {
            return self.view();
        }
        let state = self.indexes.state.lock();
        Box::new(IndexedView {
            rows: self.view(),
            trees: state.trees().map(|(id, tree)| (id, tree.clone())).collect(),
            replica: self.clone(),
        })
    }
}

struct IndexedView {
    rows: Box<dyn View>,
    trees: BTreeMap<u8, Tree>,
    replica: Arc<Replica>,
}

impl View for IndexedView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        let Some(id) = index_of(key) else {
            return self.rows.get(key);
        };
        if self.trees.contains_key(&id) {
            return Ok(Some(Bytes::from_static(&[1])));
        }
        // For later views.
        let replica = &self.replica;
        if let Some(index) = replica.store.index_catalog.get(id)
            && let Some(build) = replica.indexes.begin_build(&*replica.engine, index)
        {
            let replica = replica.clone();
            task::spawn(task::blocking(move || replica.indexes.build(build)));
        }
        Ok(None)
    }

    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
        let Some(tree) = index_of(from).and_then(|id| self.trees.get(&id)) else {
            return self.rows.scan(from, to);
        };
        let (mut cursor, to) = (tree.seek(from), to.to_vec());
        let keys = std::iter::from_fn(move || {
            let key = Bytes::copy_from_slice(cursor.row()?.key());
            cursor.advance();
            (to.is_empty() || key < to).then_some(key)
        });
        Box::new(keys.map(|key| match self.rows.get(&key[PREFIX_BYTES..])? {
            Some(row) => Ok((key, row)),
            None => Err(EngineError::GivenUp(
                "an index refers to a missing row".to_owned(),
            )),
        }))
    }
}
