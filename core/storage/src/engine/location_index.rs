//! The location index: where each item (an inline payload or a frame of a chunk) is stored in this
//! node's log.
//!
//! It uses the same SSTables as the engines, under its own memtable of fixed-size rows.
//!
//! ```text
//!   checkpoint(complete) -> SSTable + manifest { complete point, live bytes of each segment }
//!   open -> manifest; recovery scans the log from the complete point on -> insert_recovered
//! ```
//! Always true:
//! * a segment's live bytes and items match the rows that reference it, even if something is
//!   inserted or removed twice;
//! * a checkpoint includes every change made before its call, and marks the index as complete only
//!   up to a position that a caller has declared complete;
//! * a location changes only from the expected value (`replace_if`), so a dropped item stays
//!   dropped;
//! * an item dropped before a checkpoint stays dropped when recovery finds it in the log
//!   (`location_ledger`);
//! * a recovered item stays on the list of unchecked items in every checkpoint until `mark_checked`
//!   (`location_unchecked`).
//!
//! Elsewhere: when to remove (`replica`), what to compact (`log`), the order of checkpoints
//! (`BeforeDurable`).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};
use std::sync::Arc;

use futures::future::BoxFuture;
use minikv_base::ids::{StageId, VShard};
use parking_lot::RwLock;
use tokio::sync::Notify;

use super::budget::{BudgetShare, OverlayBudget};
use super::damage::{DamagedFile, RepairedFile, damaged};
use super::location_key::LocationKey;
use super::location_ledger::{LiveBytes, LocationLedger};
use super::location_unchecked::UncheckedItems;
use super::manifest::{CURRENT, StoreKind};
use super::merge::Merger;
use super::repair::ScrubPosition;
use super::sstable_set::SstableSet;
use super::sstable_store::{SstableStore, StoreOptions};
use super::sstable_writer::RowSource;
use super::{EngineError, on_env_thread};
use crate::log::{Cause, CompleteUpTo, Liveness, LogItem, LogLocation, Stream};

/// Memory per memtable row: 24 bytes of key, 24 of location, and unused B-tree space.
const ROW_COST: usize = 72;
/// Memory per void location.
const VOID_COST: usize = 24;
/// A large stage is removed in steps of this many frames. The value is small in tests, so that their
/// removals take several steps.
const FRAMES_PER_STEP: usize = if cfg!(test) { 5 } else { 256 };
/// The minimum size that a record counts as, because recovery's work also grows with the number of
/// records.
const MIN_RECORD_COST: u64 = 4 << 10;
/// `wait_for_blob_bytes` wakes up once per this many bytes instead of for every frame.
const BLOB_BYTES_STEP: u64 = 1 << 20;

/// The rows of one memtable; `None` means dropped.
pub(super) type LocationRows = BTreeMap<LocationKey, Option<LogLocation>>;

pub type ItemsOfSegments = BTreeMap<(Stream, u32), Vec<(LogItem, LogLocation)>>;

/// A map from an item's identity to its position in the log, like Bitcask's key directory. It is not replicated: rows
/// reference items, and each node looks them up here. For a small object that entry 7 writes:
///
/// | Event                        | Call         | Location of entry 7's payload |
/// |------------------------------|--------------|-------------------------------|
/// | entry 7 is applied           | `insert`     | meta segment 3, offset 8192   |
/// | compaction moves the payload | `replace_if` | blob segment 9, offset 4096   |
/// | an entry deletes the version | `remove`     | none                          |
///
/// The object's row says only "the payload of entry 7". A node can therefore compact its log without changing a row
/// or involving other replicas.
#[derive(Clone)]
pub struct LocationIndex(Arc<Inner>);

pub(super) struct Inner {
    pub(super) store: Arc<SstableStore>,
    pub(super) table: RwLock<LocationIndexState>,
    budget: BudgetShare,
    merger: Arc<Merger>,
    /// Serializes checkpoints. Holds the number of changes that are durable.
    covered: tokio::sync::Mutex<u64>,
    /// Notified when `LocationIndexState::new_blob_bytes` passes a multiple of `BLOB_BYTES_STEP`.
    blob_grown: Notify,
}

#[derive(Default)]
pub(super) struct LocationIndexState {
    pub(super) newest: LocationRows,
    /// Newest first.
    pub(super) frozen: Vec<Arc<LocationRows>>,
    ledger: LocationLedger,
    /// The ledger of the durable checkpoint.
    durable: LocationLedger,
    unchecked: UncheckedItems,
    /// Items dropped from each segment since the index was opened.
    dropped: BTreeMap<(Stream, u32), LiveBytes>,
    /// Bytes of the blob records that were recorded since the durable checkpoint began. Recovery would scan them.
    new_blob_bytes: u64,
    /// The number of changes so far.
    changes: u64,
    /// The number of checkpoints that have moved rows to the SSTables.
    checkpoints: u64,
}

impl LocationIndexState {
    fn find(&self, key: &LocationKey) -> Option<Option<LogLocation>> {
        let frozen = || self.frozen.iter().find_map(|rows| rows.get(key));
        self.newest.get(key).or_else(frozen).copied()
    }

    fn remove_location(&mut self, location: LogLocation) {
        self.ledger.remove(location);
        let segment = (location.stream, location.position.segment());
        let dropped = self.dropped.entry(segment).or_default();
        dropped.bytes += u64::from(location.len);
        dropped.items += 1;
    }

    fn bytes(&self) -> usize {
        let rows = self.newest.len() + self.frozen.iter().map(|rows| rows.len()).sum::<usize>();
        rows * ROW_COST + self.ledger.voids() * VOID_COST
    }
}

impl LocationIndex {
    /// Opens the newest checkpoint. This blocks on a real disk, so call it on an env thread.
    pub async fn open(
        options: StoreOptions,
        budget: Arc<OverlayBudget>,
        merger: Arc<Merger>,
    ) -> Result<LocationIndex, EngineError> {
        let store = SstableStore::open(options, StoreKind::Places).await?;
        let set = store.set();
        let ledger = match set.manifest().extra.is_empty() {
            true => LocationLedger::default(),
            false => LocationLedger::decode(&set.manifest().extra).ok_or_else(|| {
                damaged(
                    CURRENT,
                    "the location index summary in its manifest is invalid",
                )
            })?,
        };
        let unchecked = set.manifest().applied.as_deref().unwrap_or_default();
        let unchecked = UncheckedItems::decode(unchecked).ok_or_else(|| {
            damaged(
                CURRENT,
                "the list of unchecked items in its manifest is invalid",
            )
        })?;
        let table = LocationIndexState {
            durable: ledger.clone(),
            ledger,
            unchecked,
            ..LocationIndexState::default()
        };
        Ok(LocationIndex(Arc::new(Inner {
            store,
            table: RwLock::new(table),
            budget: BudgetShare::new(budget),
            merger,
            covered: tokio::sync::Mutex::new(0),
            blob_grown: Notify::new(),
        })))
    }

    /// Returns `None` if the item was never stored here or was dropped.
    pub fn get(&self, item: &LogItem) -> Result<Option<LogLocation>, EngineError> {
        self.0.find(&LocationKey::of(item))
    }

    /// A view of the current index. Copies the changes since the last checkpoint.
    pub fn view(&self) -> LocationIndexView {
        let table = self.0.table.read();
        let newest = Arc::new(table.newest.clone());
        LocationIndexView {
            overlays: [newest].into_iter().chain(table.frozen.clone()).collect(),
            sstables: self.0.store.set(),
        }
    }

    /// Sets an item's location, and returns its previous one.
    pub fn insert(
        &self,
        item: &LogItem,
        location: LogLocation,
    ) -> Result<Option<LogLocation>, EngineError> {
        self.0
            .set_if(LocationKey::of(item), Some(location), |_| true)
    }

    /// Like `insert`, for an item that recovery found in the log. An item dropped before the
    /// index's checkpoint stays dropped. One that may have been dropped since is marked as unchecked.
    pub fn insert_recovered(
        &self,
        item: &LogItem,
        location: LogLocation,
    ) -> Result<(), EngineError> {
        let is_void = self.0.table.read().ledger.is_void(location);
        let is_new = !is_void && self.insert(item, location)?.is_none();
        // A payload in the meta stream is part of an entry, and replay drops it again.
        if matches!(item, LogItem::Frame { .. }) || (is_new && location.stream == Stream::Blob) {
            self.mark_unchecked(*item);
        }
        Ok(())
    }

    /// Asks the item's group to check whether a row references it.
    pub fn mark_unchecked(&self, item: LogItem) {
        let mut table = self.0.table.write();
        table.unchecked.insert(item);
        table.changes += 1;
    }

    /// The unchecked items that `wanted` accepts. A frame stands for its whole stage.
    pub fn unchecked(&self, wanted: impl FnMut(&LogItem) -> bool) -> BTreeSet<LogItem> {
        let table = self.0.table.read();
        table.unchecked.iter().copied().filter(wanted).collect()
    }

    /// Takes items off the list. Remove the unreferenced ones first, so that no checkpoint keeps them unlisted.
    pub fn mark_checked(&self, is_checked: impl Fn(&LogItem) -> bool) {
        let mut table = self.0.table.write();
        if table.unchecked.remove_where(is_checked) {
            table.changes += 1;
        }
    }

    /// Removes an item, and returns its previous location.
    pub fn remove(&self, item: &LogItem) -> Result<Option<LogLocation>, EngineError> {
        self.0.set_if(LocationKey::of(item), None, |_| true)
    }

    /// Removes an item if its location is `location`. Otherwise returns false and changes nothing.
    pub fn remove_if(&self, item: &LogItem, location: LogLocation) -> Result<bool, EngineError> {
        let is_there = |old| old == Some(location);
        let old = self.0.set_if(LocationKey::of(item), None, is_there);
        old.map(is_there)
    }

    /// Inserts (`Some`) and removes (`None`) several items sequentially. On error, the earlier
    /// changes remain.
    pub fn change(
        &self,
        changes: impl IntoIterator<Item = (LogItem, Option<LogLocation>)>,
    ) -> Result<(), EngineError> {
        for (item, location) in changes {
            self.0.set_if(LocationKey::of(&item), location, |_| true)?;
        }
        Ok(())
    }

    /// Changes a location from `from` to `to`. If it is no longer `from`, returns false and changes
    /// nothing.
    pub fn replace_if(
        &self,
        item: &LogItem,
        from: LogLocation,
        to: LogLocation,
    ) -> Result<bool, EngineError> {
        self.insert_if(item, Some(from), to)
    }

    /// Sets a location if it is still `before` (`None` if the item has none). Otherwise returns
    /// false and changes nothing.
    pub fn insert_if(
        &self,
        item: &LogItem,
        before: Option<LogLocation>,
        location: LogLocation,
    ) -> Result<bool, EngineError> {
        let is_there = |old| old == before;
        let old = self
            .0
            .set_if(LocationKey::of(item), Some(location), is_there);
        old.map(is_there)
    }

    /// Marks a location that was written but will not enter the index, so that recovery does not
    /// record it.
    pub fn void(&self, location: LogLocation) {
        let mut table = self.0.table.write();
        self.0.add_location(&mut table, location);
        table.remove_location(location);
        table.changes += 1;
    }

    /// The frames of a stage's chunks with these ordinals, ascending.
    #[cfg(test)]
    pub(crate) fn stage_frames(
        &self,
        vshard: VShard,
        stage: StageId,
        ordinals: Range<u32>,
    ) -> Result<Vec<(LogItem, LogLocation)>, EngineError> {
        self.0
            .stage_rows(vshard, stage, ordinals, None, usize::MAX)?
            .into_iter()
            .map(|(key, location)| Ok((key.item()?, location)))
            .collect()
    }

    /// Removes the frames of a stage's chunks with these ordinals. Returns how many there were.
    pub fn remove_stage(
        &self,
        vshard: VShard,
        stage: StageId,
        ordinals: Range<u32>,
    ) -> Result<u64, EngineError> {
        let (mut removed, mut after) = (0, None);
        loop {
            let rows =
                self.0
                    .stage_rows(vshard, stage, ordinals.clone(), after, FRAMES_PER_STEP)?;
            for (key, _) in &rows {
                removed += u64::from(self.0.set_if(*key, None, |_| true)?.is_some());
            }
            after = rows.last().map(|(key, _)| *key);
            if rows.len() < FRAMES_PER_STEP {
                return Ok(removed);
            }
        }
    }

    pub fn live(&self, stream: Stream, segment: u32) -> LiveBytes {
        self.0.table.read().ledger.live(stream, segment)
    }

    /// Items dropped from a segment since the index was opened.
    pub fn dropped(&self, stream: Stream, segment: u32) -> LiveBytes {
        let table = self.0.table.read();
        let dropped = table.dropped.get(&(stream, segment));
        dropped.copied().unwrap_or_default()
    }

    /// Forgets a deleted segment.
    pub fn forget_segment(&self, stream: Stream, segment: u32) {
        self.0.table.write().dropped.remove(&(stream, segment));
    }

    /// All segments with live items, ascending.
    pub fn segments(&self) -> Vec<(Stream, u32, LiveBytes)> {
        self.0.table.read().ledger.segments()
    }

    /// Whether the current index or its durable checkpoint has a location in a segment. An
    /// unreferenced segment before `complete` may be deleted.
    pub fn references(&self, stream: Stream, segment: u32) -> bool {
        let table = self.0.table.read();
        table.ledger.live(stream, segment).items > 0
            || table.durable.live(stream, segment).items > 0
    }

    /// The items in these segments. Reads the whole index once, for any number of segments.
    pub fn items_in(&self, segments: &[(Stream, u32)]) -> Result<ItemsOfSegments, EngineError> {
        let segment_of = |location: &LogLocation| (location.stream, location.position.segment());
        let inside = |location: &LogLocation| segments.contains(&segment_of(location));
        let mut found: ItemsOfSegments = segments.iter().map(|of| (*of, Vec::new())).collect();
        for (key, location) in self.0.collect(Bound::Unbounded, &[], inside, usize::MAX)? {
            let items = found.entry(segment_of(&location)).or_default();
            items.push((key.item()?, location));
        }
        Ok(found)
    }

    /// Items after `after` in key order, for paging through the whole index.
    pub fn items(
        &self,
        after: Option<&LogItem>,
        limit: usize,
    ) -> Result<Vec<LogItem>, EngineError> {
        let found = self.items_where(after, |_| true, limit)?;
        Ok(found.into_iter().map(|(item, _)| item).collect())
    }

    /// Like `items`, but only those whose location `wanted` accepts. May read the whole index.
    pub fn items_where(
        &self,
        after: Option<&LogItem>,
        wanted: impl Fn(&LogLocation) -> bool,
        limit: usize,
    ) -> Result<Vec<(LogItem, LogLocation)>, EngineError> {
        let from = after.map_or(Bound::Unbounded, |after| {
            Bound::Excluded(LocationKey::of(after))
        });
        let rows = self.0.collect(from, &[], wanted, limit)?.into_iter();
        rows.map(|(key, location)| Ok((key.item()?, location)))
            .collect()
    }

    /// The positions up to which the durable checkpoint has every item. Recovery scans the log from
    /// there.
    pub fn complete(&self) -> CompleteUpTo {
        self.0.table.read().durable.complete()
    }

    /// Moves the complete point back after damage has truncated the log before that point. New
    /// records will be written in the truncated range, and every later recovery would skip them if
    /// the index still claimed to be complete there. The change is durable on return. Call this
    /// before anything is appended.
    pub fn rewind(&self, ends: CompleteUpTo) -> BoxFuture<'static, Result<(), EngineError>> {
        let mut table = self.0.table.write();
        if !table.ledger.knows_behind(ends) && !table.durable.knows_behind(ends) {
            return Box::pin(std::future::ready(Ok(())));
        }
        table.ledger.rewind(ends);
        table.durable.rewind(ends);
        // Count it as a change, so that the next checkpoint writes it.
        table.changes += 1;
        drop(table);
        self.checkpoint(CompleteUpTo::default())
    }

    /// Makes every change before this call durable and records that the index is complete up to
    /// `complete`, which the caller must guarantee. Concurrent calls share one checkpoint.
    pub fn checkpoint(
        &self,
        complete: CompleteUpTo,
    ) -> BoxFuture<'static, Result<(), EngineError>> {
        let inner = self.0.clone();
        let mut table = inner.table.write();
        table.ledger.advance(complete);
        let (wanted, at_least) = (table.changes, table.ledger.complete());
        drop(table);
        on_env_thread(
            "places",
            async move { inner.checkpoint(wanted, at_least).await },
        )
    }

    /// Waits until a recovery would have to scan about `bytes` of the blob stream. Only one caller
    /// may wait at a time.
    pub async fn wait_for_blob_bytes(&self, bytes: u64) {
        while self.0.table.read().new_blob_bytes < bytes.max(1) {
            self.0.blob_grown.notified().await;
        }
    }

    /// The budget that the index shares with the memtables of all groups.
    pub fn overlay_budget(&self) -> &OverlayBudget {
        self.0.budget.budget()
    }

    /// Bytes in memory that a checkpoint would free.
    pub fn overlay_bytes(&self) -> usize {
        self.0.budget.held()
    }

    /// An upper estimate of the size of the SSTable and manifest that a checkpoint writes.
    pub fn checkpoint_bytes(&self) -> u64 {
        let table = self.0.table.read();
        (table.bytes() + table.ledger.encoded_len() + table.unchecked.encoded_len()) as u64
    }

    pub fn store(&self) -> &Arc<SstableStore> {
        &self.0.store
    }

    pub fn damage(&self) -> Vec<DamagedFile> {
        self.0.store.damage()
    }

    /// Files that were repaired since the index was opened.
    pub fn repaired(&self) -> Vec<RepairedFile> {
        self.0.store.repaired()
    }

    /// Repairs damaged files from their mirror copies.
    pub fn repair(&self) -> BoxFuture<'static, Result<Vec<RepairedFile>, EngineError>> {
        let inner = self.0.clone();
        on_env_thread("repair", async move { inner.store.repair().await })
    }

    /// Verifies the next SSTable block. Returns the bytes read, or `None` at the end.
    pub fn scrub_next(&self, position: &mut ScrubPosition) -> Option<u64> {
        self.0.store.scrub_next(position)
    }
}

/// A point-in-time view of the location index.
pub struct LocationIndexView {
    /// Newest first.
    overlays: Vec<Arc<LocationRows>>,
    sstables: Arc<SstableSet>,
}

impl LocationIndexView {
    pub fn get(&self, item: &LogItem) -> Result<Option<LogLocation>, EngineError> {
        let key = LocationKey::of(item);
        match self.overlays.iter().find_map(|rows| rows.get(&key)) {
            Some(location) => Ok(*location),
            None => find_in(&self.sstables, &key),
        }
    }
}

fn find_in(sstables: &SstableSet, key: &LocationKey) -> Result<Option<LogLocation>, EngineError> {
    sstables
        .find(key.bytes())?
        .flatten()
        .map(decode)
        .transpose()
}

impl Inner {
    fn find(&self, key: &LocationKey) -> Result<Option<LogLocation>, EngineError> {
        let known = self.table.read().find(key);
        match known {
            Some(location) => Ok(location),
            None => find_in(&self.store.set(), key),
        }
    }

    fn add_location(&self, table: &mut LocationIndexState, location: LogLocation) {
        table.ledger.add(location);
        if location.stream == Stream::Blob {
            let before = table.new_blob_bytes;
            table.new_blob_bytes += u64::from(location.len).max(MIN_RECORD_COST);
            if table.new_blob_bytes / BLOB_BYTES_STEP > before / BLOB_BYTES_STEP {
                self.blob_grown.notify_one();
            }
        }
    }

    /// Sets or removes a location if the old one satisfies `condition`, and returns the old one. It holds no
    /// lock while it reads the SSTables.
    fn set_if(
        &self,
        key: LocationKey,
        location: Option<LogLocation>,
        condition: impl Fn(Option<LogLocation>) -> bool,
    ) -> Result<Option<LogLocation>, EngineError> {
        let (old, mut table) = loop {
            let table = self.table.read();
            let (known, changes, checkpoints) =
                (table.find(&key), table.changes, table.checkpoints);
            drop(table);
            let old = known.map_or_else(|| find_in(&self.store.set(), &key), Ok)?;
            let table = self.table.write();
            if table.changes == changes {
                break (old, table);
            }
            match table.find(&key) {
                Some(newer) => break (newer, table),
                // Only a checkpoint takes a change out of the memtables.
                None if table.checkpoints == checkpoints => break (old, table),
                None => {}
            }
        };
        if old == location || !condition(old) {
            return Ok(old);
        }
        if let Some(old) = old {
            table.remove_location(old);
        }
        if let Some(new) = location {
            self.add_location(&mut table, new);
        }
        table.newest.insert(key, location);
        table.changes += 1;
        self.budget.set(table.bytes());
        Ok(old)
    }

    async fn checkpoint(&self, wanted: u64, at_least: CompleteUpTo) -> Result<(), EngineError> {
        let mut covered = self.covered.lock().await;
        let durable = self.table.read().durable.complete();
        if *covered >= wanted && durable.meta >= at_least.meta && durable.blob >= at_least.blob {
            return Ok(());
        }
        // Freeze only now, so that this checkpoint covers all callers that waited for the previous
        // one.
        let (layers, ledger, unchecked, changes, blob_bytes) = {
            let mut table = self.table.write();
            if !table.newest.is_empty() {
                let rows = std::mem::take(&mut table.newest);
                table.frozen.insert(0, Arc::new(rows));
            }
            (
                table.frozen.clone(),
                table.ledger.clone(),
                table.unchecked.encode(),
                table.changes,
                table.new_blob_bytes,
            )
        };
        let merged: Arc<LocationRows> = match &layers[..] {
            [] => Arc::default(),
            [only] => only.clone(),
            // There are several frozen layers, because the previous checkpoint failed.
            several => Arc::new(
                several
                    .iter()
                    .rev()
                    .flat_map(|rows| rows.iter().map(|(key, location)| (*key, *location)))
                    .collect(),
            ),
        };
        let below = !self.store.set().sstables().is_empty();
        let sstable = self
            .store
            .write_sstable(&mut RowsOf::new(&merged, below), None)
            .await?;
        let extra = ledger.encode();
        let change = |manifest: &mut super::manifest::EngineManifest| {
            manifest.sstables.splice(0..0, sstable);
            manifest.extra = extra;
            manifest.applied = unchecked;
        };
        self.store.switch(change, SstableStore::publish).await?;
        *covered = changes;
        let mut table = self.table.write();
        let left = table.frozen.len() - layers.len();
        let gone = table.frozen.split_off(left);
        table.checkpoints += 1;
        table.durable = ledger;
        table.new_blob_bytes -= blob_bytes;
        self.budget.set(table.bytes());
        drop(table);
        drop((gone, layers, merged));
        self.merger.ask(&self.store);
        Ok(())
    }
}

pub(super) fn decode(row: impl AsRef<[u8]>) -> Result<LogLocation, EngineError> {
    LogLocation::decode(row.as_ref()).ok_or_else(|| {
        damaged(
            "an SSTable of the location index",
            "a row is not a valid location",
        )
    })
}

/// The rows of a memtable, as input for a `SstableWriter`.
struct RowsOf<'a> {
    rows: std::collections::btree_map::Iter<'a, LocationKey, Option<LogLocation>>,
    tombstones: bool,
    key: LocationKey,
    location: Option<[u8; LogLocation::ENCODED]>,
}

impl<'a> RowsOf<'a> {
    fn new(rows: &'a LocationRows, tombstones: bool) -> RowsOf<'a> {
        RowsOf {
            rows: rows.iter(),
            tombstones,
            key: LocationKey::FIRST,
            location: None,
        }
    }
}

impl RowSource for RowsOf<'_> {
    fn advance(&mut self) -> Result<bool, EngineError> {
        for (key, location) in self.rows.by_ref() {
            if location.is_some() || self.tombstones {
                self.key = *key;
                self.location = location.map(LogLocation::encode);
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn key(&self) -> &[u8] {
        self.key.bytes()
    }

    fn row(&self) -> Option<&[u8]> {
        self.location.as_ref().map(|location| &location[..])
    }
}

impl LocationIndex {
    /// Bytes and number of the live items in a segment.
    pub fn live_in(&self, stream: Stream, segment: u32) -> (u64, u64) {
        let live = self.live(stream, segment);
        (live.bytes, live.items)
    }
}

impl Liveness for LocationIndex {
    fn live_items(
        &self,
        stream: Stream,
        segment: u32,
    ) -> Result<Vec<(LogItem, LogLocation)>, Cause> {
        let found = self.items_in(&[(stream, segment)]);
        let found = found.map_err(Cause::new)?;
        Ok(found.into_values().flatten().collect())
    }

    fn relocate(&self, item: &LogItem, from: LogLocation, to: LogLocation) -> Result<bool, Cause> {
        let moved = self.replace_if(item, from, to);
        let moved = moved.map_err(Cause::new)?;
        if !moved {
            // The item was dropped in the meantime. Recovery must not record the copy.
            self.void(to);
        }
        Ok(moved)
    }
}
