//! Controls which tasks may replace a store's SSTables: either several merges on disjoint SSTables,
//! or one install or repair.
//!
//! Always true: a merge stops at its next row as soon as an install or a repair is waiting, because
//! the merge may have hours left.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::EngineError;
use super::block::SstableId;
use super::merge_iterator::MergeIterator;
use super::sstable::Sstable;
use super::sstable_set::SstableSet;
use super::sstable_writer::RowSource;

#[derive(Default)]
pub(super) struct RewriteLock {
    lock: RwLock<()>,
    /// Counts the callers waiting in `lock`: each holds a clone of this `Arc`.
    waiting: Arc<()>,
    /// The newest input SSTable of each merge in progress.
    claimed: Mutex<BTreeSet<SstableId>>,
}

impl RewriteLock {
    /// Exclusive access to all SSTables.
    pub(super) async fn lock(&self) -> RwLockWriteGuard<'_, ()> {
        let _waiting = self.waiting.clone();
        self.lock.write().await
    }

    pub(super) async fn for_merge(&self) -> MergeClaim<'_> {
        MergeClaim {
            _shared: self.lock.read().await,
            of: self,
            newest: None,
        }
    }
}

/// Excludes installs and repairs, and keeps other merges from using the SSTables that it has
/// claimed.
pub(super) struct MergeClaim<'a> {
    _shared: RwLockReadGuard<'a, ()>,
    of: &'a RewriteLock,
    newest: Option<SstableId>,
}

impl MergeClaim<'_> {
    /// Claims the SSTables that `choose` picks. `choose` receives all SSTables, and the number of
    /// available ones: those newer than the inputs of all other merges.
    pub(super) fn take(
        &mut self,
        current: impl FnOnce() -> Arc<SstableSet>,
        choose: impl FnOnce(&[Arc<Sstable>], usize) -> Option<Range<usize>>,
    ) -> Option<(Arc<SstableSet>, Range<usize>)> {
        let mut claimed = self.of.claimed.lock();
        // An earlier set might list the inputs of a merge that has ended on another thread since.
        let set = current();
        let is_idle = |sstable: &&Arc<Sstable>| !claimed.contains(&sstable.meta().id);
        let range = choose(
            set.sstables(),
            set.sstables().iter().take_while(is_idle).count(),
        )?;
        self.newest = Some(set.sstables()[range.start].meta().id);
        claimed.extend(self.newest);
        Some((set, range))
    }

    pub(super) fn interruptible(&self, rows: MergeIterator) -> InterruptibleRows<'_> {
        InterruptibleRows {
            rows,
            waiting: &self.of.waiting,
            was_interrupted: false,
        }
    }
}

impl Drop for MergeClaim<'_> {
    fn drop(&mut self) {
        if let Some(newest) = &self.newest {
            self.of.claimed.lock().remove(newest);
        }
    }
}

/// A row source that fails as soon as an install or a repair is waiting.
pub(super) struct InterruptibleRows<'a> {
    rows: MergeIterator,
    waiting: &'a Arc<()>,
    was_interrupted: bool,
}

impl InterruptibleRows<'_> {
    pub(super) fn was_interrupted(&self) -> bool {
        self.was_interrupted
    }
}

impl RowSource for InterruptibleRows<'_> {
    fn advance(&mut self) -> Result<bool, EngineError> {
        if Arc::strong_count(self.waiting) > 1 {
            self.was_interrupted = true;
            return Err(EngineError::GivenUp("the merge was interrupted".to_owned()));
        }
        RowSource::advance(&mut self.rows)
    }

    fn key(&self) -> &[u8] {
        RowSource::key(&self.rows)
    }

    fn row(&self) -> Option<&[u8]> {
        RowSource::row(&self.rows)
    }
}
