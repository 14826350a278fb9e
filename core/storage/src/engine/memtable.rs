//! The memtable: rows written since the last checkpoint. One tree receives new batches. Below it
//! are frozen trees, which a checkpoint writes out.
//!
//! Always true:
//! * a frozen layer never changes, and is dropped once a durable checkpoint holds it;
//! * the mark and digest are those of the newest batch, and change together with its rows;
//! * a freeze happens between two batches, and freezes are numbered in ascending order.
//!   A layer has the number of the freeze that created it.

use std::sync::Arc;

use bytes::Bytes;

use super::merge_iterator::MergeSource;
use super::row::MemtableRow;
use super::tree::Tree;

/// Rows and tombstones that a checkpoint writes out.
pub struct Layer {
    pub freeze: u64,
    pub tree: Tree,
}

/// The memtable. Cloning it is cheap and yields a point-in-time view.
#[derive(Clone, Default)]
pub(crate) struct Overlay {
    pub newest: Tree,
    /// Newest first.
    pub frozen: Vec<Arc<Layer>>,
    /// Mark of the newest batch that carried one.
    pub applied: Option<Bytes>,
    pub digest: u128,
    /// The number of the newest freeze.
    pub freezes: u64,
}

/// The state that a checkpoint records in addition to the rows.
#[derive(Clone, Debug)]
pub struct FreezePoint {
    pub number: u64,
    pub applied: Option<Bytes>,
    pub digest: u128,
}

impl Overlay {
    /// Returns `None` if the key is not in the memtable, and `Some(None)` for a tombstone.
    pub fn find(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        self.newest
            .get(key)
            .map(MemtableRow::value)
            .or_else(|| self.find_frozen(key))
    }

    /// Like `find`, but skips the newest tree.
    pub(crate) fn find_frozen(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        self.frozen
            .iter()
            .find_map(|layer| layer.tree.get(key))
            .map(MemtableRow::value)
    }

    /// Adds a cursor at `from` for every tree that is not empty.
    pub(crate) fn add_sources(&self, from: &[u8], sources: &mut Vec<MergeSource>) {
        let trees =
            std::iter::once(&self.newest).chain(self.frozen.iter().map(|layer| &layer.tree));
        sources.extend(
            trees
                .filter(|tree| !tree.is_empty())
                .map(|tree| MergeSource::Tree(tree.seek(from))),
        );
    }

    /// Freezes everything written so far and returns the freeze point.
    pub fn freeze(&mut self) -> FreezePoint {
        self.freezes += 1;
        if !self.newest.is_empty() {
            let tree = std::mem::take(&mut self.newest);
            self.frozen.insert(
                0,
                Arc::new(Layer {
                    freeze: self.freezes,
                    tree,
                }),
            );
        }
        FreezePoint {
            number: self.freezes,
            applied: self.applied.clone(),
            digest: self.digest,
        }
    }

    /// The layers up to the given freeze, newest first.
    pub(crate) fn layers_up_to(&self, freeze: u64) -> Vec<Arc<Layer>> {
        self.frozen
            .iter()
            .filter(|layer| layer.freeze <= freeze)
            .cloned()
            .collect()
    }

    /// Removes the layers up to the given freeze. Returns them so that their memory is freed
    /// outside any lock.
    pub(crate) fn drop_layers(&mut self, freeze: u64) -> Vec<Arc<Layer>> {
        let at = self
            .frozen
            .iter()
            .position(|layer| layer.freeze <= freeze)
            .unwrap_or(self.frozen.len());
        self.frozen.split_off(at)
    }

    /// Memory of rows and nodes; 0 without rows.
    pub fn bytes(&self) -> usize {
        let newest = if self.newest.is_empty() {
            0
        } else {
            self.newest.bytes()
        };
        newest
            + self
                .frozen
                .iter()
                .map(|layer| layer.tree.bytes())
                .sum::<usize>()
    }
}
