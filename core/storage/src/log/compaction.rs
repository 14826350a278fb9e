//! Compaction: moves live items out of sparsely used segments and deletes segments that are no
//! longer needed.
//!
//! Only payloads and chunk frames move, as `moved` records, into the blob stream. A meta segment is
//! kept as long as a group needs a vote, a truncation, a purge or an unpurged entry in it.
//!
//! ```text
//!   victim (sealed, mostly garbage) -> read and verify each live item -> append it as `moved` -> durable
//!     -> compare-and-set its location -> ... no durable location checkpoint references the victim ... -> unlink
//! ```
//! Always true:
//! * an item's old location stays readable until a durable checkpoint of the location index has the
//!   new one;
//! * a location is updated only if it is still the one that was read, so a concurrent drop or move
//!   is not undone;
//! * damaged data is never copied, because a new checksum would make it look intact. Its segment is
//!   kept until the item is dropped;
//! * a meta segment is deleted only if no group needs a record in it and a later segment begins
//!   with standing records.
//!
//! Elsewhere: which items are live (`engine::location_index`), when to compact and to checkpoint locations
//! (the node's housekeeping).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::sync::oneshot;

use super::batch;
use super::error::{Cause, LogError, ReadError};
use super::location::{LogItem, LogLocation, Position, Stream};
use super::queue::{Completion, Job};
use super::reader;
use super::record::{self, Draft, RecordSubject};
use super::segment::{Segment, io_error, usable_length};
use super::shared::{Shared, WrittenItems};

/// Reports which items are live. Implemented by the location index.
pub trait Liveness: Send + Sync {
    fn live_items(
        &self,
        stream: Stream,
        segment: u32,
    ) -> Result<Vec<(LogItem, LogLocation)>, Cause>;
    /// Changes the location of `item` from `from` to `to`. Returns `false` if it is no longer at
    /// `from`.
    fn relocate(&self, item: &LogItem, from: LogLocation, to: LogLocation) -> Result<bool, Cause>;
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SegmentInfo {
    pub stream: Stream,
    pub number: u32,
    /// The length of the segment file.
    pub length: u32,
    /// Whether this is its stream's current segment or a spare.
    pub open: bool,
    /// Whether a group still needs records in this segment.
    pub needed: bool,
}

impl SegmentInfo {
    pub fn file_name(&self) -> String {
        Segment::name(self.stream, self.number)
    }
}

/// The size of `items` items that total `bytes`, including record overhead. Block checksums, about
/// 0.025% of a frame, are not counted.
pub fn packed_len(bytes: u64, items: u64) -> u64 {
    bytes + items * (record::padded(0, 0) + batch::ROW + 7) as u64
}

/// Bytes for records in a segment of this length.
pub fn usable_len(segment: u64) -> u64 {
    segment.saturating_sub(u64::from(super::segment::FIRST_BATCH))
}

/// The longest record in a segment of this length. Up to this many bytes can remain unused at its
/// end.
pub fn longest_record(segment: u64) -> u64 {
    (super::options::MAX_RECORD as u64).min(segment / 2)
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Moved {
    /// Number of items that were relocated.
    pub items: u64,
    /// Bytes of these items.
    pub bytes: u64,
    /// Items that could not be read, each with the reason. They stay where they are.
    pub damaged: Vec<(LogItem, String)>,
}

/// Items are moved in steps of about this many bytes, so that other writes do not wait long.
const BYTES_PER_STEP: usize = 1 << 20;

/// All segments, ascending.
pub(super) fn segments(shared: &Shared) -> Vec<SegmentInfo> {
    let of_stream = |stream| {
        let files = shared.segments.files(stream).into_iter();
        files.map(move |(number, file)| info(shared, stream, number, usable_length(file.length)))
    };
    Stream::ALL.into_iter().flat_map(of_stream).collect()
}

fn info(shared: &Shared, stream: Stream, number: u32, length: u32) -> SegmentInfo {
    let floor = Position(shared.floor.load(Ordering::Acquire));
    SegmentInfo {
        stream,
        number,
        length,
        open: number >= shared.stream(stream).spare.current(),
        needed: match stream {
            Stream::Meta => number >= floor.segment(),
            Stream::Blob => shared.unindexed.lock().contains(&number),
        },
    }
}

/// Whether a segment is sealed, and no group needs records in it.
fn is_deletable(shared: &Shared, stream: Stream, number: u32) -> bool {
    let info = info(shared, stream, number, 0);
    !info.open && !info.needed
}

/// See `Log::empty_segment`.
pub(super) async fn empty(
    shared: &Arc<Shared>,
    stream: Stream,
    number: u32,
    live: &dyn Liveness,
) -> Result<Moved, LogError> {
    let places_failed = |cause: Cause| {
        LogError::io(
            format!("listing live items in {stream} segment {number}"),
            cause,
        )
    };
    let mut items = live.live_items(stream, number).map_err(places_failed)?;
    items.sort_by_key(|(_, location)| *location);
    let mut moved = Moved::default();
    let mut items = items.into_iter().peekable();
    while items.peek().is_some() {
        let mut step = Vec::new();
        let mut bytes = 0;
        while bytes < BYTES_PER_STEP
            && let Some((item, location)) = items.next()
        {
            match reader::read(shared, location, &item).await {
                Ok(payload) => {
                    bytes += payload.len();
                    step.push((item, location, payload));
                }
                // The item was moved or dropped in the meantime.
                Err(ReadError::Gone) => {}
                Err(ReadError::Unavailable(why)) => {
                    return Err(LogError::io(format!("reading {location}"), &*why));
                }
                // One bad sector must not keep the rest of the segment from moving.
                Err(ReadError::Damaged(what) | ReadError::Io(what)) => {
                    moved.damaged.push((item, what.to_string()));
                }
            }
        }
        let _permit = shared.admission.admit(Stream::Blob, bytes).await?;
        let drafts = step.iter().map(|(item, _, payload)| match *item {
            LogItem::Payload(id) => Draft::new(
                RecordSubject::MovedPayload { id },
                Default::default(),
                payload.clone(),
            ),
            LogItem::Frame { chunk, frame } => {
                shared.frame_draft(RecordSubject::MovedFrame { chunk, frame }, payload.clone())
            }
        });
        let written = append_items(shared, drafts.collect())?.await;
        let written = written.unwrap_or(Err(LogError::Closed))?;
        for ((item, from, payload), to) in step.iter().zip(&written.locations) {
            if live.relocate(item, *from, *to).map_err(places_failed)? {
                moved.items += 1;
                moved.bytes += payload.len() as u64;
            }
        }
        // The location index has the new locations, so its completeness marker may now advance past
        // them.
        drop(written.hold);
    }
    Ok(moved)
}

/// Queues frames or moved items. The receiver gets their locations once they are settled.
pub(super) fn append_items(
    shared: &Arc<Shared>,
    drafts: Vec<Draft>,
) -> Result<oneshot::Receiver<Result<WrittenItems, LogError>>, LogError> {
    let (sender, receiver) = oneshot::channel();
    if drafts.is_empty() {
        // The receiver cannot have been dropped yet.
        let _ = sender.send(Ok(WrittenItems {
            locations: Vec::new(),
            hold: None,
        }));
        return Ok(receiver);
    }
    shared.stream(Stream::Blob).queue.push(|ticket| Job {
        ticket,
        drafts,
        sync: false,
        completion: Completion::Items(sender),
    })?;
    Ok(receiver)
}

/// See `Log::unlink`.
pub(super) async fn unlink(shared: &Shared, stream: Stream, number: u32) -> Result<bool, LogError> {
    if !is_deletable(shared, stream, number) || !shared.segments.remove(stream, number) {
        return Ok(false);
    }
    // Current readers keep the file open, and can still read it.
    let path = shared.dir.join(Segment::name(stream, number));
    let io = |error: std::io::Error| io_error("deleting", &path, error);
    match shared.disk.remove(&path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(io(error)),
        _ => {}
    }
    shared.disk.sync_dir(&shared.dir).await.map_err(io)?;
    shared.wake_keeper.notify_one();
    Ok(true)
}
