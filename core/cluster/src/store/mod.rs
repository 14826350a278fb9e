//! Local data storage: the log that holds the data, combined with the location index.
//!
//! Always true:
//! * a reader gets the data it requested: the record identifies its item and passes verification,
//!   as does the checksum of inline content;
//! * if compaction moves data during a read, the location is looked up again, but only once;
//! * data that fails verification is read a second time before it counts as damaged, because a
//!   device can misread;
//! * damaged data is replaced only by verified data, which is written to a new location. The index
//!   is updated only if it still points to the damaged one;
//! * a checkpoint of the index never overstates how complete it is: the completeness mark is taken
//!   before the index is frozen, and unapplied entries hold it back.
//!
//! Elsewhere: tracking damage (`damage`, `lost_segments`), data to fetch (`repair_queue`), whether
//! a replica is complete (`search`), stages that end while data is arriving (`stage_watch`),
//! splitting a body into frames (`frames`).

use std::ops::Range;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use minikv_base::ids::{ChunkId, GroupId, PayloadId};
use minikv_base::types::KvError;
use minikv_base::types::content::ChunkRun;
use minikv_state::apply::Dropped;
use minikv_state::entry::crc64;
use minikv_storage::engine::location_index::LocationIndex;
use minikv_storage::engine::{EngineError, unreadable};
use minikv_storage::log::{
    Frame, Hold, Log, LogError, LogItem, LogLocation, OverlayLoan, ReadError, Stream, WrittenItems,
};
use parking_lot::RwLock;

use self::damage::DamageNotes;
use self::frames::{ChunkLayout, FrameIndex, FramePart};
use self::repair_budget::RepairBudget;
use self::stage_watch::StageWatch;

pub mod damage;
pub mod frames;
pub(crate) mod index_catalog;
mod lost_segments;
pub mod repair_budget;
pub mod repair_queue;
pub mod search;
pub mod stage_watch;

/// How far a group has applied its log.
pub trait AppliedIndex: Send + Sync {
    fn group(&self) -> GroupId;
    fn applied(&self) -> Option<u64>;
}

pub struct LocalStore {
    pub log: Arc<Log>,
    pub locations: LocationIndex,
    pub damage: DamageNotes,
    pub repair_budget: RepairBudget,
    /// Held while a group creates and fsyncs the directory into which it receives a snapshot.
    pub(crate) creating_snapshot_dir: tokio::sync::Mutex<()>,
    pub(crate) index_catalog: index_catalog::IndexCatalog,
    /// All groups on this node, tracked because the locations of their unapplied entries are not
    /// recorded yet. The references are weak: the groups hold this store, and a cycle would keep a
    /// stopped node from being freed.
    groups: RwLock<Vec<Weak<dyn AppliedIndex>>>,
    /// Number of large object bodies being received.
    pub(super) arriving: AtomicUsize,
    /// The free space that uploads of large objects must leave.
    pub(super) kept_from_frames: AtomicU64,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum ReadItemError {
    /// The item has no location on this node: it was dropped in the meantime, or lost.
    #[error("{0} is not stored on this node")]
    Absent(LogItem),
    #[error(transparent)]
    Other(#[from] KvError),
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum WriteFrameError {
    /// The stage or the version that the frame belongs to has ended.
    #[error("the stage or version that the frame belongs to has ended")]
    Closed,
    /// Different data is already stored under the frame's ID.
    #[error("{0}: different data is already stored under this ID")]
    OtherBytes(String),
    #[error(transparent)]
    Failed(#[from] KvError),
}

#[derive(Clone, Copy, Debug)]
pub enum ReadSource {
    Cache,
    /// Bypasses the page cache, and checks every copy of a mirrored file.
    Device,
    /// Bypasses the page cache, for data that is not read again.
    Once,
}

/// Whether an item is stored intact on this node.
enum Presence {
    Intact,
    /// Absent or damaged. Carries the item's location, if it has one.
    Lacking(Option<LogLocation>),
}

impl LocalStore {
    pub fn new(log: Arc<Log>, locations: LocationIndex) -> LocalStore {
        LocalStore {
            log,
            locations,
            damage: DamageNotes::default(),
            repair_budget: RepairBudget::default(),
            creating_snapshot_dir: tokio::sync::Mutex::new(()),
            index_catalog: index_catalog::IndexCatalog::new(),
            groups: RwLock::default(),
            arriving: AtomicUsize::new(0),
            kept_from_frames: AtomicU64::new(0),
        }
    }

    /// Number of large object bodies being received.
    pub(crate) fn arriving(&self) -> usize {
        self.arriving.load(Ordering::Relaxed)
    }

    /// Makes uploads of large objects leave this much space free. The highest figure stands until
    /// `None` ends the limit, because an unfinished upload lowers the later ones.
    pub fn keep_from_frames(&self, bytes: Option<u64>) {
        match bytes {
            Some(bytes) => _ = self.kept_from_frames.fetch_max(bytes, Ordering::Relaxed),
            None => self.kept_from_frames.store(0, Ordering::Relaxed),
        }
    }

    pub fn add_group(&self, group: &Arc<impl AppliedIndex + 'static>) {
        let group: Weak<dyn AppliedIndex> = Arc::downgrade(group) as _;
        self.groups.write().push(group);
    }

    // ---- recording and forgetting ----

    /// Records the location of a durable entry's payload.
    pub(crate) fn record_payload(&self, payload: PayloadId) -> Result<(), EngineError> {
        match self.log.location_of(payload) {
            Some(location) => self
                .locations
                .insert(&LogItem::Payload(payload), location)
                .map(drop),
            None => Err(EngineError::GivenUp(format!(
                "{} is durable but has no location",
                LogItem::Payload(payload)
            ))),
        }
    }

    /// Removes the locations of data that is no longer referenced.
    pub fn forget<'a>(
        &self,
        dropped: impl Iterator<Item = &'a Dropped>,
    ) -> Result<(), EngineError> {
        for one in dropped {
            match one {
                Dropped::Payload(payload) => {
                    self.locations.remove(&LogItem::Payload(*payload))?;
                }
                Dropped::Chunks(run) => {
                    self.locations
                        .remove_stage(run.vshard, run.stage, 0..run.count)?;
                }
                Dropped::Stage(vshard, stage) => {
                    self.locations.remove_stage(*vshard, *stage, 0..u32::MAX)?;
                }
            }
            self.damage.forget(one);
        }
        Ok(())
    }

    // ---- writing ----

    /// Writes a frame unless it is already stored. It is durable and indexed when this returns.
    /// `watch` must be on the frame's stage, and must have begun before the state was checked for
    /// whether the frame may be written.
    pub(crate) async fn write_frame(
        &self,
        frame: Frame,
        watch: &StageWatch,
    ) -> Result<(), WriteFrameError> {
        let item = LogItem::Frame {
            chunk: frame.chunk,
            frame: frame.frame,
        };
        let mut before = match self.presence(&item, &frame.bytes).await? {
            Presence::Intact => return Ok(()),
            Presence::Lacking(before) => before,
        };
        let bytes = frame.bytes.clone();
        let written = self.log.append_frames(vec![frame]).await;
        let (location, _hold) = only_item(item, written.map_err(log_failed)?)?;
        loop {
            let recorded =
                watch.unless_dropped(|| self.locations.insert_if(&item, before, location));
            match recorded.transpose().map_err(unreadable)? {
                Some(true) => return Ok(()),
                // The frame is no longer referenced.
                None => {
                    self.locations.void(location);
                    return Err(WriteFrameError::Closed);
                }
                // The same frame arrived twice concurrently, or compaction moved the existing copy.
                Some(false) => match self.presence(&item, &bytes).await {
                    Ok(Presence::Lacking(now)) => before = now,
                    here => {
                        self.locations.void(location);
                        return here.map(drop);
                    }
                },
            }
        }
    }

    /// Like `write_frame`, for a frame that no other task writes. See `Log::append_frame_deferred`.
    pub(crate) async fn write_frame_deferred(
        &self,
        frame: Frame,
        watch: &StageWatch,
        until_written: Box<dyn Send>,
    ) -> Result<(), WriteFrameError> {
        let item = LogItem::Frame {
            chunk: frame.chunk,
            frame: frame.frame,
        };
        let before = match self.presence(&item, &frame.bytes).await? {
            Presence::Intact => return Ok(()),
            Presence::Lacking(before) => before,
        };
        let written = self.log.append_frame_deferred(frame, until_written).await;
        let (location, _hold) = only_item(item, written.map_err(log_failed)?)?;
        let recorded = watch.unless_dropped(|| self.locations.insert_if(&item, before, location));
        let error = match recorded.transpose().map_err(unreadable)? {
            Some(true) => return Ok(()),
            Some(false) => {
                KvError::Unavailable(format!("{item} was written twice at the same time")).into()
            }
            None => WriteFrameError::Closed,
        };
        self.locations.void(location);
        Err(error)
    }

    /// Rewrites an item that is damaged at `before`. It is durable and indexed when this returns,
    /// unless it was dropped or moved in the meantime. For a frame, the caller holds a permit for
    /// the blob stream.
    pub(crate) async fn rewrite(
        &self,
        item: LogItem,
        before: LogLocation,
        bytes: Bytes,
    ) -> Result<(), WriteFrameError> {
        let (location, _hold) = self.write_item(item, bytes).await?;
        let recorded = self.locations.replace_if(&item, before, location);
        if !recorded.map_err(unreadable)? {
            self.locations.void(location);
        }
        Ok(())
    }

    /// Writes a payload that has no location on this node. It is durable and indexed when this
    /// returns. `watch` must be on the payload, and must have begun before a row that references it
    /// was read.
    pub async fn write_payload(
        &self,
        payload: PayloadId,
        bytes: Bytes,
        watch: &StageWatch,
    ) -> Result<(), WriteFrameError> {
        let item = LogItem::Payload(payload);
        let (location, _hold) = self.write_item(item, bytes).await?;
        let recorded = watch.unless_dropped(|| self.locations.insert_if(&item, None, location));
        let recorded = recorded.transpose().map_err(unreadable)?;
        if recorded != Some(true) {
            self.locations.void(location);
        }
        match recorded {
            Some(_) => Ok(()),
            None => Err(WriteFrameError::Closed),
        }
    }

    /// Writes an item to the log and returns its location. The returned hold keeps the index from
    /// claiming to be complete up to this position until the location is recorded.
    async fn write_item(
        &self,
        item: LogItem,
        bytes: Bytes,
    ) -> Result<(LogLocation, Option<Hold>), WriteFrameError> {
        let written = match item {
            LogItem::Payload(payload) => self.log.append_payloads(vec![(payload, bytes)]).await,
            LogItem::Frame { chunk, frame } => {
                let frame = Frame {
                    chunk,
                    frame,
                    bytes,
                };
                self.log.append_frames(vec![frame]).await
            }
        };
        only_item(item, written.map_err(log_failed)?)
    }

    /// Whether exactly these bytes are stored for this item.
    async fn presence(&self, item: &LogItem, bytes: &Bytes) -> Result<Presence, WriteFrameError> {
        let location = self.locations.get(item).map_err(unreadable)?;
        if location.is_none() {
            return Ok(Presence::Lacking(None));
        }
        match self.read_item(*item).await {
            Ok(there) if there == *bytes => Ok(Presence::Intact),
            Ok(_) => Err(WriteFrameError::OtherBytes(item.to_string())),
            Err(ReadItemError::Absent(_)) => Ok(Presence::Lacking(None)),
            Err(ReadItemError::Other(KvError::Damaged(_))) => Ok(Presence::Lacking(location)),
            Err(ReadItemError::Other(error)) => Err(error.into()),
        }
    }

    // ---- reading ----

    pub async fn read_item(&self, item: LogItem) -> Result<Bytes, ReadItemError> {
        self.read_item_from(item, ReadSource::Cache).await
    }

    /// Like `read_item`, but bypasses the page cache.
    pub async fn scrub_item(&self, item: LogItem) -> Result<Bytes, ReadItemError> {
        self.read_item_from(item, ReadSource::Device).await
    }

    async fn read_item_from(
        &self,
        item: LogItem,
        source: ReadSource,
    ) -> Result<Bytes, ReadItemError> {
        let (mut moved_from, mut may_misread) = (None, true);
        loop {
            let location = self.locations.get(&item).map_err(unreadable)?;
            let Some(location) = location else {
                return Err(ReadItemError::Absent(item));
            };
            let read = match source {
                ReadSource::Cache => self.log.read(location, &item).await,
                ReadSource::Device => self.log.read_uncached(location, &item).boxed().await,
                ReadSource::Once => self.log.read_once(location, &item).boxed().await,
            };
            match read {
                Ok(bytes) => return Ok(bytes),
                // Compaction moved the item after the lookup, so the index has its new location.
                // Retry once.
                Err(ReadError::Gone) if moved_from.replace(location).is_none() => {}
                Err(ReadError::Gone) => {
                    let what = format!("{item} at {location}: its segment is missing");
                    return Err(self.damaged(item, what));
                }
                Err(error @ ReadError::Unavailable(_)) => {
                    return Err(KvError::Unavailable(format!("{item}: {error}")).into());
                }
                Err(ReadError::Damaged(_) | ReadError::Io(_))
                    if std::mem::take(&mut may_misread) => {}
                // Data that the device cannot read is treated as damaged.
                Err(ReadError::Damaged(what) | ReadError::Io(what)) => {
                    return Err(self.damaged(item, what.to_string()));
                }
            }
        }
    }

    fn damaged(&self, item: LogItem, what: String) -> ReadItemError {
        if let Ok(Some((_, Some(lost)))) = self.locate(&item) {
            self.damage.note_segment(&lost, false);
            return ReadItemError::Other(KvError::Damaged(format!("{item}: {lost}")));
        }
        self.damage.note_item(item, what.clone());
        ReadItemError::Other(KvError::Damaged(what))
    }

    /// Reads an inline content and checks it against the object's own checksum.
    pub(crate) async fn read_inline(
        &self,
        payload: PayloadId,
        offset: u32,
        len: u32,
        checksum: u64,
    ) -> Result<Bytes, ReadItemError> {
        let item = LogItem::Payload(payload);
        // Only a payload that several objects share has offsets. Avoid reading the other objects.
        if offset > 0
            && let Some(location) = self.locations.get(&item).map_err(unreadable)?
        {
            let is_intact = |content: &[u8]| crc64(content) == checksum;
            if let Some(content) = self
                .log
                .read_slice(location, (offset, len), is_intact)
                .await
            {
                return Ok(content);
            }
        }
        let bytes = self.read_item(item).await?;
        let end = offset as usize + len as usize;
        if bytes.len() < end {
            return Err(self.damaged(
                item,
                format!("{item} is shorter than the object it contains"),
            ));
        }
        let content = bytes.slice(offset as usize..end);
        if crc64(&content) != checksum {
            let what = format!("{item}: the object's checksum does not match");
            return Err(self.damaged(item, what));
        }
        Ok(content)
    }

    /// Reads a small part of a frame without the rest, if it can (`Log::read_part`). If not, the caller
    /// reads the whole frame, which also finds and reports any damage.
    pub(crate) fn read_part(
        &self,
        item: LogItem,
        frame_len: u32,
        wanted: Range<u32>,
    ) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let location = self.locations.get(&item).ok()?;
            let location = location.filter(|location| location.len == frame_len)?;
            self.log.read_part(location, &item, wanted).await
        })
    }

    /// Reads a whole frame of a run.
    pub async fn read_frame(
        &self,
        run: &ChunkRun,
        at: FrameIndex,
        len: u32,
    ) -> Result<Bytes, ReadItemError> {
        self.read_frame_from(run, at, len, ReadSource::Cache).await
    }

    pub(crate) async fn read_frame_from(
        &self,
        run: &ChunkRun,
        at: FrameIndex,
        len: u32,
        source: ReadSource,
    ) -> Result<Bytes, ReadItemError> {
        let item = item_of(run, at);
        let bytes = self.read_item_from(item, source).await?;
        if bytes.len() != len as usize {
            let found = bytes.len();
            let what = format!("{item} has {found} bytes instead of {len}");
            return Err(self.damaged(item, what));
        }
        Ok(bytes)
    }

    /// Whether a frame of a run is stored on this node and, if `read` is set, passes verification.
    pub(crate) async fn has_frame(
        &self,
        run: &ChunkRun,
        part: &FramePart,
        read: bool,
    ) -> Result<bool, KvError> {
        if !read {
            return self.is_stored(&item_of(run, part.at)).map_err(unreadable);
        }
        match self.read_frame(run, part.at, part.frame_len).await {
            Ok(_) => Ok(true),
            Err(ReadItemError::Absent(_) | ReadItemError::Other(KvError::Damaged(_))) => Ok(false),
            Err(ReadItemError::Other(error)) => Err(error),
        }
    }

    /// Frames of a run that are not stored here.
    pub fn missing(&self, run: &ChunkRun) -> Result<Vec<LogItem>, EngineError> {
        let mut missing = Vec::new();
        for item in items_of(run) {
            if !self.is_stored(&item)? {
                missing.push(item);
            }
        }
        Ok(missing)
    }

    /// Records that all referenced data was read and found intact.
    pub fn note_all_intact(&self) {
        self.damage.note_all_intact(|item| {
            self.locations
                .get(item)
                .is_ok_and(|location| location.is_none())
        });
    }

    // ---- checkpoints of the location index ----

    pub fn overlay_bytes(&self) -> usize {
        self.locations.overlay_bytes()
    }

    /// Bytes written to the meta stream since the process started.
    pub(crate) fn meta_written(&self) -> u64 {
        self.log.metrics(Stream::Meta).bytes
    }

    /// Makes the location index durable, including every change made before this call.
    pub async fn checkpoint_places(&self) -> Result<(), EngineError> {
        // Determine how far the streams are indexed before freezing the index, never after.
        let applied: Vec<(GroupId, Option<u64>)> = {
            let groups = self.groups.read();
            groups
                .iter()
                .filter_map(Weak::upgrade)
                .map(|group| (group.group(), group.applied()))
                .collect()
        };
        // With a relaxed fsync policy, the index could become durable before the records it points
        // to. That is unsafe, because a segment is deleted once the index says that its data is
        // stored elsewhere.
        let synced = self.log.sync().await;
        synced.map_err(|error| EngineError::GivenUp(error.to_string()))?;
        let complete = self.log.complete_up_to(&applied);
        let _loan = self.space_for_checkpoint(self.locations.checkpoint_bytes())?;
        self.locations.checkpoint(complete).await
    }

    /// Like `room_for_checkpoint`, for a checkpoint whose SSTable and manifest total at most
    /// `bytes`.
    pub(crate) fn space_for_checkpoint(
        &self,
        bytes: u64,
    ) -> Result<Option<OverlayLoan>, EngineError> {
        // Each file has a mirror copy, and small files occupy whole blocks.
        let on_disk = bytes.saturating_add(64 << 10).saturating_mul(2);
        let loan = self.log.space_for_checkpoint(on_disk);
        loan.map_err(|error| EngineError::GivenUp(error.to_string()))
    }

    /// Obtains space for a checkpoint, from the reserved space if the disk is full. Hold the loan
    /// until the checkpoint is written.
    pub(crate) fn room_for_checkpoint(&self) -> Result<Option<OverlayLoan>, EngineError> {
        let room = self.log.room_for_checkpoint();
        room.map_err(|error| EngineError::GivenUp(error.to_string()))
    }
}

fn item_of(run: &ChunkRun, at: FrameIndex) -> LogItem {
    LogItem::Frame {
        chunk: ChunkId {
            vshard: run.vshard,
            stage: run.stage,
            ordinal: at.chunk,
        },
        frame: at.frame,
    }
}

/// All frames of a run.
pub fn items_of(run: &ChunkRun) -> impl Iterator<Item = LogItem> + '_ {
    let layout = ChunkLayout::of(run.chunk_size);
    let frames = layout.into_iter().flat_map(|layout| layout.frames(run.len));
    frames.map(|at| item_of(run, at))
}

/// The location of the one item that was written. Keep the hold until the location is recorded, so that
/// the index does not claim to be complete up to there.
fn only_item(
    item: LogItem,
    written: WrittenItems,
) -> Result<(LogLocation, Option<Hold>), WriteFrameError> {
    match written.locations.first() {
        Some(location) => Ok((*location, written.hold)),
        None => Err(KvError::Unknown(format!("writing {item} returned no location")).into()),
    }
}

pub fn log_failed(error: LogError) -> KvError {
    match error {
        LogError::Closed => KvError::Unavailable("the node is stopping".to_owned()),
        LogError::Full => KvError::NoRoom(error.to_string()),
        error => KvError::Unknown(error.to_string()),
    }
}
