//! Where bytes lie on this node: the log that holds them and the table of their places, used together.
//!
//! Always true:
//! * a reader gets what it asked for: the record names its item and verifies, and so does an inline content's own
//!   checksum;
//! * when compaction has moved the bytes under a reader, their place is looked up once more, and no more than once;
//! * bytes that do not verify are read a second time before they count as damaged: a device may also misread;
//! * damaged bytes are replaced only by bytes that verify. These go elsewhere, and the place changes only if it is
//!   still the damaged one;
//! * a checkpoint of the places never claims to be complete further than it is: the claim is taken before the table
//!   is frozen, and entries that are not applied yet hold it back.
//!
//! Elsewhere: what is damaged (`damage`, `lost_segments`), what has to be fetched (`repair_queue`), whether a copy is complete (`search`),
//! stages that end while bytes arrive (`stage_watch`), how a body becomes frames (`frames`).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::FutureExt;
use parking_lot::{Mutex, RwLock};

use self::damage::DamageNotes;
use self::frames::{ChunkLayout, FrameIndex, FramePart};
use self::stage_watch::StageWatch;
use crate::engine::places::Places;
use crate::engine::{EngineError, unreadable};
use crate::ids::{ChunkId, GroupId, PayloadId, StageId, VShard};
use crate::log::{Frame, Hold, Item, Log, LogError, OverlayLoan, Place, ReadError, Stream};
use crate::state::apply::Dropped;
use crate::state::entry::crc64;
use crate::types::KvError;
use crate::types::content::ChunkRun;

pub(crate) mod damage;
pub(crate) mod frames;
mod lost_segments;
pub(crate) mod repair_queue;
pub(crate) mod search;
pub(crate) mod stage_watch;

/// How far a group has applied its log.
pub(crate) trait AppliedIndex: Send + Sync {
    fn group(&self) -> GroupId;
    fn applied(&self) -> Option<u64>;
}

pub(crate) struct Store {
    pub log: Arc<Log>,
    pub places: Places,
    pub damage: DamageNotes,
    /// All groups of the node: the places of entries that they have not applied are not recorded.
    /// Weak, because the groups hold this store: a stopped node would never be freed.
    groups: RwLock<Vec<Weak<dyn AppliedIndex>>>,
    /// Items that recovery found in the log, until their group's state was asked whether it names them.
    recovered: Mutex<UncheckedItems>,
    /// Bodies of large objects that arrive now.
    pub(super) arriving: AtomicUsize,
}

/// Items that recovery found in the log and that perhaps no row names: a crash may have come after they were written
/// and before they were forgotten.
#[derive(Default)]
pub(crate) struct UncheckedItems {
    /// Stages with frames.
    pub stages: BTreeSet<(VShard, StageId)>,
    /// Payloads that were repaired or moved, and that the table of places did not know.
    pub payloads: BTreeSet<PayloadId>,
}

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ReadItemError {
    /// It has no place on this node: it was dropped meanwhile, or lost.
    #[error("{0} is not here")]
    Absent(Item),
    #[error(transparent)]
    Other(#[from] KvError),
}

#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum WriteFrameError {
    /// The stage or the version that the frame belongs to has ended.
    #[error("what the frame belongs to has ended")]
    Closed,
    /// Other bytes lie here under the frame's name.
    #[error("{0}: other bytes lie under this name")]
    OtherBytes(String),
    #[error(transparent)]
    Failed(#[from] KvError),
}

#[derive(Clone, Copy)]
enum Source {
    Cache,
    Device,
}

/// Whether an item lies here, intact.
enum Presence {
    Intact,
    /// Absent or damaged; with its place, if it has one.
    Lacking(Option<Place>),
}

impl Store {
    pub(crate) fn new(log: Arc<Log>, places: Places) -> Store {
        Store {
            log,
            places,
            damage: DamageNotes::default(),
            groups: RwLock::default(),
            recovered: Mutex::default(),
            arriving: AtomicUsize::new(0),
        }
    }

    /// How many bodies of large objects arrive now.
    pub(crate) fn arriving(&self) -> usize {
        self.arriving.load(Ordering::Relaxed)
    }

    pub(crate) fn add_group(&self, group: &Arc<impl AppliedIndex + 'static>) {
        let group: Weak<dyn AppliedIndex> = Arc::downgrade(group) as _;
        self.groups.write().push(group);
    }

    // ---- recording and forgetting ----

    /// Records the place of an entry's payload; the entry is durable.
    pub(crate) fn record_payload(&self, payload: PayloadId) -> Result<(), EngineError> {
        match self.log.place_of(payload) {
            Some(place) => self.places.insert(&Item::Payload(payload), place).map(drop),
            None => Err(EngineError::GivenUp(format!(
                "{} has no place although it is durable",
                Item::Payload(payload)
            ))),
        }
    }

    /// Forgets the places of bytes that no row names any more.
    pub(crate) fn forget<'a>(
        &self,
        dropped: impl Iterator<Item = &'a Dropped>,
    ) -> Result<(), EngineError> {
        for one in dropped {
            match one {
                Dropped::Payload(payload) => {
                    self.places.remove(&Item::Payload(*payload))?;
                }
                Dropped::Chunks(run) => {
                    self.places
                        .remove_stage(run.vshard, run.stage, 0..run.count)?;
                }
                Dropped::Stage(vshard, stage) => {
                    self.places.remove_stage(*vshard, *stage, 0..u32::MAX)?;
                }
            }
            self.damage.forget(one);
        }
        Ok(())
    }

    /// Keeps what recovery found in the log, until `take_recovered`.
    pub(crate) fn note_recovered(&self, mut found: UncheckedItems) {
        let mut recovered = self.recovered.lock();
        recovered.stages.append(&mut found.stages);
        recovered.payloads.append(&mut found.payloads);
    }

    /// Takes what recovery found of a group, as far as a state that has applied up to `applied` can know it.
    pub(crate) fn take_recovered(&self, group: GroupId, applied: u64) -> UncheckedItems {
        let mut recovered = self.recovered.lock();
        let stages = recovered.stages.extract_if(.., |(_, stage)| {
            stage.group == group && stage.index <= applied
        });
        let stages = stages.collect();
        let payloads = recovered
            .payloads
            .extract_if(.., |id| id.group == group && id.index <= applied);
        let payloads = payloads.collect();
        UncheckedItems { stages, payloads }
    }

    // ---- writing ----

    /// Writes a frame unless it lies here already; durable and recorded when this returns. `watch`: on its stage,
    /// from before the state was asked whether the frame may be written.
    pub(crate) async fn write_frame(
        &self,
        frame: Frame,
        watch: &StageWatch,
    ) -> Result<(), WriteFrameError> {
        let item = Item::Frame {
            chunk: frame.chunk,
            frame: frame.frame,
        };
        let mut before = match self.presence(&item, &frame.bytes).await? {
            Presence::Intact => return Ok(()),
            Presence::Lacking(before) => before,
        };
        let bytes = frame.bytes.clone();
        let written = self.log.append_frames(vec![frame]).await;
        let written = written.map_err(log_failed)?;
        // Until the place is recorded the table must not call itself complete up to here.
        let _hold = written.hold;
        let Some(place) = written.places.first().copied() else {
            return Err(KvError::Unknown(format!("{item} was written nowhere")).into());
        };
        loop {
            let recorded = watch.unless_dropped(|| self.places.insert_if(&item, before, place));
            match recorded.transpose().map_err(unreadable)? {
                Some(true) => return Ok(()),
                // No row names it any more.
                None => {
                    self.places.void(place);
                    return Err(WriteFrameError::Closed);
                }
                // The same frame came twice at the same time, or compaction moved the one that was here.
                Some(false) => match self.presence(&item, &bytes).await {
                    Ok(Presence::Lacking(now)) => before = now,
                    here => {
                        self.places.void(place);
                        return here.map(drop);
                    }
                },
            }
        }
    }

    /// Writes an item again that is damaged at `before`. Durable and recorded when this returns, unless it was dropped
    /// or moved meanwhile. For a frame, the caller holds a permit of the blob stream.
    pub(crate) async fn rewrite(
        &self,
        item: Item,
        before: Place,
        bytes: Bytes,
    ) -> Result<(), WriteFrameError> {
        let (place, _hold) = self.write_item(item, bytes).await?;
        let recorded = self.places.replace_if(&item, before, place);
        if !recorded.map_err(unreadable)? {
            self.places.void(place);
        }
        Ok(())
    }

    /// Writes a payload that has no place here. Durable and recorded when this returns. `watch`: on the payload, from
    /// before a row was seen that names it.
    pub(crate) async fn write_payload(
        &self,
        payload: PayloadId,
        bytes: Bytes,
        watch: &StageWatch,
    ) -> Result<(), WriteFrameError> {
        let item = Item::Payload(payload);
        let (place, _hold) = self.write_item(item, bytes).await?;
        let recorded = watch.unless_dropped(|| self.places.insert_if(&item, None, place));
        let recorded = recorded.transpose().map_err(unreadable)?;
        if recorded != Some(true) {
            self.places.void(place);
        }
        match recorded {
            Some(_) => Ok(()),
            None => Err(WriteFrameError::Closed),
        }
    }

    /// Until the place is recorded, the table must not call itself complete up to there: hence the hold.
    async fn write_item(
        &self,
        item: Item,
        bytes: Bytes,
    ) -> Result<(Place, Option<Hold>), WriteFrameError> {
        let written = match item {
            Item::Payload(payload) => self.log.append_payloads(vec![(payload, bytes)]).await,
            Item::Frame { chunk, frame } => {
                let frame = Frame {
                    chunk,
                    frame,
                    bytes,
                };
                self.log.append_frames(vec![frame]).await
            }
        };
        let written = written.map_err(log_failed)?;
        match written.places.first() {
            Some(place) => Ok((*place, written.hold)),
            None => Err(KvError::Unknown(format!("{item} was written nowhere")).into()),
        }
    }

    /// Whether these very bytes lie here under this name.
    async fn presence(&self, item: &Item, bytes: &Bytes) -> Result<Presence, WriteFrameError> {
        let place = self.places.get(item).map_err(unreadable)?;
        if place.is_none() {
            return Ok(Presence::Lacking(None));
        }
        match self.read_item(*item).await {
            Ok(there) if there == *bytes => Ok(Presence::Intact),
            Ok(_) => Err(WriteFrameError::OtherBytes(item.to_string())),
            Err(ReadItemError::Absent(_)) => Ok(Presence::Lacking(None)),
            Err(ReadItemError::Other(KvError::Damaged(_))) => Ok(Presence::Lacking(place)),
            Err(ReadItemError::Other(error)) => Err(error.into()),
        }
    }

    // ---- reading ----

    pub(crate) async fn read_item(&self, item: Item) -> Result<Bytes, ReadItemError> {
        self.read_item_from(item, Source::Cache).await
    }

    /// As `read_item`, but bypasses the page cache.
    pub(crate) async fn scrub_item(&self, item: Item) -> Result<Bytes, ReadItemError> {
        self.read_item_from(item, Source::Device).await
    }

    async fn read_item_from(&self, item: Item, source: Source) -> Result<Bytes, ReadItemError> {
        let (mut moved_from, mut may_misread) = (None, true);
        loop {
            let place = self.places.get(&item).map_err(unreadable)?;
            let Some(place) = place else {
                return Err(ReadItemError::Absent(item));
            };
            let read = match source {
                Source::Cache => self.log.read(place, &item).await,
                Source::Device => self.log.read_uncached(place, &item).boxed().await,
            };
            match read {
                Ok(bytes) => return Ok(bytes),
                // Compaction moved it after its place was looked up: the table has the new place. Once.
                Err(ReadError::Gone) if moved_from.replace(place).is_none() => {}
                Err(ReadError::Gone) => {
                    let what = format!("{item} at {place}: its segment is missing");
                    return Err(self.damaged(item, what));
                }
                Err(error @ ReadError::Unavailable(_)) => {
                    return Err(KvError::Unavailable(format!("{item}: {error}")).into());
                }
                Err(ReadError::Damaged(_) | ReadError::Io(_))
                    if std::mem::take(&mut may_misread) => {}
                // Bytes that the device does not return are as good as damaged.
                Err(ReadError::Damaged(what) | ReadError::Io(what)) => {
                    return Err(self.damaged(item, what.to_string()));
                }
            }
        }
    }

    fn damaged(&self, item: Item, what: String) -> ReadItemError {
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
        let item = Item::Payload(payload);
        let bytes = self.read_item(item).await?;
        let end = offset as usize + len as usize;
        if bytes.len() < end {
            return Err(self.damaged(item, format!("{item} is shorter than its object")));
        }
        let content = bytes.slice(offset as usize..end);
        if crc64(&content) != checksum {
            let what = format!("{item}: the object's checksum does not match");
            return Err(self.damaged(item, what));
        }
        Ok(content)
    }

    /// Reads a whole frame of a run.
    pub(crate) async fn read_frame(
        &self,
        run: &ChunkRun,
        at: FrameIndex,
        len: u32,
    ) -> Result<Bytes, ReadItemError> {
        let item = item_of(run, at);
        let bytes = self.read_item(item).await?;
        if bytes.len() != len as usize {
            let found = bytes.len();
            let what = format!("{item} has {found} bytes instead of {len}");
            return Err(self.damaged(item, what));
        }
        Ok(bytes)
    }

    /// Whether a frame of a run is stored here; with `read` also whether it verifies.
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
    pub(crate) fn missing(&self, run: &ChunkRun) -> Result<Vec<Item>, EngineError> {
        let mut missing = Vec::new();
        for item in items_of(run) {
            if !self.is_stored(&item)? {
                missing.push(item);
            }
        }
        Ok(missing)
    }

    /// Everything that rows name was read and found intact.
    pub(crate) fn note_all_intact(&self) {
        self.damage
            .note_all_intact(|item| self.places.get(item).is_ok_and(|place| place.is_none()));
    }

    // ---- checkpoints of the places ----

    pub(crate) fn overlay_bytes(&self) -> usize {
        self.places.overlay_bytes()
    }

    /// Bytes written to the meta stream since the process started.
    pub(crate) fn meta_written(&self) -> u64 {
        self.log.metrics(Stream::Meta).bytes
    }

    /// Makes the places durable, with every change made before this call.
    pub(crate) async fn checkpoint_places(&self) -> Result<(), EngineError> {
        // First how far the streams are recorded, then the table: never the other way round.
        let applied: Vec<(GroupId, Option<u64>)> = {
            let groups = self.groups.read();
            groups
                .iter()
                .filter_map(Weak::upgrade)
                .map(|group| (group.group(), group.applied()))
                .collect()
        };
        // With a relaxed fsync policy the table would become durable before the records that it names; and a segment is
        // deleted because this table says that its bytes lie elsewhere.
        let synced = self.log.sync().await;
        synced.map_err(|error| EngineError::GivenUp(error.to_string()))?;
        let complete = self.log.complete_up_to(&applied);
        let _loan = self.space_for_checkpoint(self.places.checkpoint_bytes())?;
        self.places.checkpoint(complete).await
    }

    /// As `room_for_checkpoint`, for one whose run and manifest have at most `bytes`.
    pub(crate) fn space_for_checkpoint(
        &self,
        bytes: u64,
    ) -> Result<Option<OverlayLoan>, EngineError> {
        // Each file has a twin, and the small ones take whole blocks.
        let on_disk = bytes.saturating_add(64 << 10).saturating_mul(2);
        let loan = self.log.space_for_checkpoint(on_disk);
        loan.map_err(|error| EngineError::GivenUp(error.to_string()))
    }

    /// Room for a checkpoint, out of the ballast when the disk has none; to be kept until it is written.
    pub(crate) fn room_for_checkpoint(&self) -> Result<Option<OverlayLoan>, EngineError> {
        let room = self.log.room_for_checkpoint();
        room.map_err(|error| EngineError::GivenUp(error.to_string()))
    }
}

fn item_of(run: &ChunkRun, at: FrameIndex) -> Item {
    Item::Frame {
        chunk: ChunkId {
            vshard: run.vshard,
            stage: run.stage,
            ordinal: at.chunk,
        },
        frame: at.frame,
    }
}

/// All frames of a run.
pub(crate) fn items_of(run: &ChunkRun) -> impl Iterator<Item = Item> + '_ {
    let layout = ChunkLayout::of(run.chunk_size);
    let frames = layout.into_iter().flat_map(|layout| layout.frames(run.len));
    frames.map(|at| item_of(run, at))
}

pub(crate) fn log_failed(error: LogError) -> KvError {
    match error {
        LogError::Closed => KvError::Unavailable("the node is stopping".to_owned()),
        LogError::Full => KvError::NoRoom(error.to_string()),
        error => KvError::Unknown(error.to_string()),
    }
}
