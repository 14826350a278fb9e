//! Reads object data as a sequence of verified frames, with read-ahead.
//!
//! Always true:
//! * a stream yields exactly the requested bytes or ends with an error. It is never silently
//!   truncated;
//! * data that is missing or corrupt on this node is fetched from another replica, and the local
//!   copy is repaired afterward. The reader gets an error only if no replica has the data;
//! * a stream holds at most `READ_AHEAD` frames in memory, in addition to the one being sent;
//! * chunks that a stream has yet to read are pinned, so they are not released.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, stream};
use minikv_base::ids::{ChunkId, PayloadId, StageId};
use minikv_base::steps::{self, WaitStep as Waits};
use minikv_base::types::KvError;
use minikv_base::types::content::ChunkRun;
use minikv_storage::log::LogItem;

use super::fetch::{self, NotFetched};
use crate::group::Group;
use crate::store::ReadItemError;
use crate::store::frames::{ChunkLayout, FramePart};

/// Number of frames read ahead of the one being sent.
const READ_AHEAD: usize = 2;

/// A contiguous part of an object's data, and the range to read from it.
#[derive(Clone, Debug)]
pub enum Extent {
    Inline {
        payload: PayloadId,
        offset: u32,
        len: u32,
        crc64: u64,
        wanted: Range<u64>,
    },
    Chunks {
        run: ChunkRun,
        wanted: Range<u64>,
    },
}

/// Keeps chunks from being released until it is dropped.
struct Pins {
    group: Arc<Group>,
    stages: Vec<StageId>,
}

impl Pins {
    fn on(group: Arc<Group>, extents: &[Extent]) -> Pins {
        let stages: Vec<StageId> = extents
            .iter()
            .filter_map(|extent| match extent {
                Extent::Chunks { run, .. } => Some(run.stage),
                Extent::Inline { .. } => None,
            })
            .collect();
        for stage in &stages {
            group.memory.pin(*stage);
        }
        Pins { group, stages }
    }
}

impl Drop for Pins {
    fn drop(&mut self) {
        for stage in &self.stages {
            self.group.memory.unpin(*stage);
        }
    }
}

/// One read.
enum Step {
    Inline(Extent),
    Frame(Arc<ChunkRun>, FramePart),
}

fn steps(extents: Vec<Extent>) -> impl Iterator<Item = Result<Step, KvError>> + Send {
    extents.into_iter().flat_map(|extent| {
        let steps: Box<dyn Iterator<Item = Result<Step, KvError>> + Send> = match extent {
            Extent::Inline { .. } => Box::new(std::iter::once(Ok(Step::Inline(extent)))),
            Extent::Chunks { run, wanted } => match ChunkLayout::of(run.chunk_size) {
                Some(cut) => {
                    let run = Arc::new(run);
                    let pieces = cut.pieces(run.len, wanted);
                    Box::new(pieces.map(move |piece| Ok(Step::Frame(run.clone(), piece))))
                }
                None => Box::new(std::iter::once(Err(KvError::Damaged(format!(
                    "chunk run has an invalid chunk size of {} bytes",
                    run.chunk_size
                ))))),
            },
        };
        steps
    })
}

async fn read(group: &Group, step: Step) -> Result<Bytes, ReadItemError> {
    match step {
        Step::Inline(Extent::Inline {
            payload,
            offset,
            len,
            crc64,
            wanted,
        }) => {
            let content = inline(group, payload, offset, len, crc64).await?;
            Ok(content.slice(wanted.start as usize..wanted.end as usize))
        }
        Step::Inline(Extent::Chunks { .. }) => Ok(Bytes::new()),
        Step::Frame(run, piece) => {
            let frame = frame(group, &run, &piece).await?;
            Ok(frame.slice(piece.wanted.start as usize..piece.wanted.end as usize))
        }
    }
}

/// Reads a frame from the local disk or from another replica.
async fn frame(group: &Group, run: &ChunkRun, piece: &FramePart) -> Result<Bytes, ReadItemError> {
    let store = &group.replica.store;
    let read = store.read_frame(run, piece.at, piece.frame_len).await;
    minikv_base::planted!("reads-ask-nobody" => return read);
    let fault = match read {
        Err(fault) if group.peers.is_some() => fault,
        read => return read,
    };
    let chunk = ChunkId {
        vshard: run.vshard,
        stage: run.stage,
        ordinal: piece.at.chunk,
    };
    // Queue the repair first, so that it happens even if no replica responds now. A remote group
    // has no local copy to repair.
    if !group.is_remote() {
        group.replica.repair_queue.push_damaged_run(run.clone());
    }
    let fetched = fetch::frame(group, &chunk, piece.at.frame, piece.frame_len as usize).await;
    fetched.map_err(|why| not_here(group, fault, why))
}

/// The error for data that could be neither read locally nor fetched. The data is not reported as
/// lost as long as an unresponsive replica might have it.
fn not_here(group: &Group, fault: ReadItemError, why: NotFetched) -> ReadItemError {
    match why {
        NotFetched::NobodyHasThem => fault,
        NotFetched::NotAnswered => ReadItemError::Other(KvError::Unavailable(format!(
            "{}: the data is not available on this node, and a replica that may have it is not responding",
            group.id
        ))),
    }
}

/// Reads inline data from the local disk or from another replica.
pub async fn inline(
    group: &Group,
    payload: PayloadId,
    offset: u32,
    len: u32,
    checksum: u64,
) -> Result<Bytes, ReadItemError> {
    let store = &group.replica.store;
    let read = store.read_inline(payload, offset, len, checksum).await;
    match read {
        // An absent payload was overwritten after its row was read. The same entry removes it from
        // the other replicas.
        Err(fault @ ReadItemError::Other(_)) if group.peers.is_some() => {
            if matches!(fault, ReadItemError::Other(KvError::Damaged(_))) {
                group
                    .replica
                    .repair_queue
                    .push_damaged_item(LogItem::Payload(payload));
            }
            let fetched = fetch::inline(group, payload, offset, len, checksum);
            Box::pin(fetched)
                .await
                .map_err(|why| not_here(group, fault, why))
        }
        // This node has no replica of the group, has just removed it, or has not received the entry
        // yet. There is nothing to repair.
        Err(fault @ ReadItemError::Absent(_))
            if group.is_older_than_answers() || group.replica.stage_watches.is_closed() =>
        {
            let fetched = fetch::inline(group, payload, offset, len, checksum);
            Box::pin(fetched)
                .await
                .map_err(|why| not_here(group, fault, why))
        }
        read => read,
    }
}

/// Queues the repair of a payload that a row references but this disk lacks. Skipped if the row
/// came from another node: the log may still deliver the payload, and its location would be
/// recorded twice.
fn note_missing(group: &Group, item: LogItem) {
    if !group.is_older_than_answers() {
        group.replica.repair_queue.push_damaged_item(item);
    }
}

/// Fetches inline data from another replica when a row references it but this disk lacks it.
pub(crate) async fn inline_from_peer(
    group: &Group,
    payload: PayloadId,
    offset: u32,
    len: u32,
    checksum: u64,
) -> Result<Bytes, ReadItemError> {
    let item = LogItem::Payload(payload);
    note_missing(group, item);
    let fetched = fetch::inline(group, payload, offset, len, checksum).await;
    fetched.map_err(|why| not_here(group, ReadItemError::Absent(item), why))
}

/// Returns the error for a payload that is missing in the middle of an object: a row references the
/// payload, but this disk lacks it.
pub(crate) async fn payload_on_peer(group: &Group, payload: PayloadId) -> ReadItemError {
    let item = LogItem::Payload(payload);
    note_missing(group, item);
    match fetch::payload(group, payload, None).await {
        Ok(_) => ReadItemError::Other(KvError::Unavailable(format!(
            "{}: {item} is missing on this node and is being fetched from another replica",
            group.id
        ))),
        Err(why) => not_here(group, ReadItemError::Absent(item), why),
    }
}

/// Streams the bytes of these extents sequentially.
pub fn content(
    group: Arc<Group>,
    extents: Vec<Extent>,
) -> impl Stream<Item = Result<Bytes, ReadItemError>> + Send {
    let pins = Pins::on(group.clone(), &extents);
    let reads = stream::iter(steps(extents)).map(move |step| {
        let group = group.clone();
        let _held = &pins;
        async move { steps::waits(Waits::ReadContent, Some(group.id), read(&group, step?)).await }
    });
    // Nothing is read after an error.
    reads
        .buffered(READ_AHEAD)
        .try_filter(|bytes| std::future::ready(!bytes.is_empty()))
}
