//! Reads object data as a sequence of verified frames, with read-ahead.
//!
//! Always true:
//! * a stream yields exactly the requested bytes or ends with an error. It is never silently
//!   truncated;
//! * data that is missing or corrupt on this node is fetched from another replica, and the local
//!   copy is repaired afterward. The reader gets an error only if no replica has the data;
//! * a stream holds at most `READ_AHEAD` frames in memory, in addition to the one being sent. It reads
//!   further ahead in a pack, to use all of its drives, but only within a budget that all streams share;
//! * a read that waits has a task of its own. Nothing polls a stream while its client is stalled, so the
//!   read would otherwise keep locks and places in queues, and miss its deadlines;
//! * chunks that a stream has yet to read are pinned, so they are not released. If they are packed
//!   meanwhile, the stream continues from their pack.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::future::{BoxFuture, poll_immediate};
use futures::{FutureExt, Stream, StreamExt, TryStreamExt, stream};
use minikv_base::env::task::{self, AbortOnDrop};
use minikv_base::ids::{ChunkId, PayloadId, StageId};
use minikv_base::steps::{self, WaitStep as Waits};
use minikv_base::types::KvError;
use minikv_base::types::content::ChunkRun;
use minikv_state::read::PackedRun;
use minikv_storage::drive::FragmentRange;
use minikv_storage::log::LogItem;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::fetch::{self, NotFetched};
use crate::group::Group;
use crate::pack::{Drives, RunReader, Stripe, in_stripes};
use crate::store::frames::{ChunkLayout, FramePart};
use crate::store::{ReadItemError, ReadSource};

/// Number of frames read ahead of the one being sent.
const READ_AHEAD: usize = 2;
/// The same for a run in a pack, while the shared budget lasts.
const MAX_READ_AHEAD: usize = 32;

/// Tells whether a bandwidth limit makes a transfer slow at the moment.
pub type ThrottleCheck = Arc<dyn Fn() -> bool + Send + Sync>;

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
    Frame(Arc<RunReader>, FramePart),
    /// A range of a run that was found in this pack.
    Packed(Arc<RunReader>, Arc<PackedRun>, Range<u64>),
    /// The same for a cell of a stripe that may be read as a whole.
    Cell(
        Arc<RunReader>,
        Arc<PackedRun>,
        Range<u64>,
        Box<(Arc<Stripe>, FragmentRange)>,
    ),
}

type Steps = Box<dyn Iterator<Item = Step> + Send>;

/// Finds out where an extent is stored, and splits it into reads.
async fn steps(
    drives: Arc<Drives>,
    group: Arc<Group>,
    extent: Extent,
) -> Result<Steps, ReadItemError> {
    let Extent::Chunks { run, wanted } = extent else {
        return Ok(Box::new(std::iter::once(Step::Inline(extent))));
    };
    let reader = Arc::new(RunReader::new(drives, run));
    if let Some(at) = reader.locate(&group).await? {
        let (parts, mut next) = (at.locate(wanted.clone()), wanted.start);
        if !at.fits() {
            return Err(KvError::Damaged(format!("an extent exceeds {}", at.pack.id)).into());
        }
        reader.check_available(&group, &at, &wanted).await?;
        let decodes = reader.drives.prefers_whole_stripes(&at.pack);
        let parts = in_stripes(parts, at.pack.layout.scheme.data());
        return Ok(Box::new(parts.map(move |(part, stripe)| {
            let start = next;
            next += part.wanted.len() as u64;
            let now = reader.packed().unwrap_or_else(|| at.clone());
            // After a move, the parts no longer describe the run's location.
            match stripe.filter(|_| decodes && Arc::ptr_eq(&now, &at)) {
                Some(stripe) => {
                    Step::Cell(reader.clone(), now, start..next, Box::new((stripe, part)))
                }
                None => Step::Packed(reader.clone(), now, start..next),
            }
        })));
    }
    let ChunkRun {
        chunk_size, len, ..
    } = reader.run;
    let layout = ChunkLayout::of(chunk_size).ok_or_else(|| {
        KvError::Damaged(format!(
            "chunk run has an invalid chunk size of {chunk_size} bytes"
        ))
    })?;
    let pieces = layout.pieces(len, wanted);
    Ok(Box::new(
        pieces.map(move |piece| Step::Frame(reader.clone(), piece)),
    ))
}

async fn read(group: &Group, step: Step, source: ReadSource) -> Result<Bytes, ReadItemError> {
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
        Step::Frame(reader, piece) => frame_or_packed(group, &reader, &piece, source).await,
        Step::Packed(reader, at, wanted) => Box::pin(reader.read(group, at, wanted)).await,
        Step::Cell(reader, at, wanted, cell) => {
            let (stripe, part) = &*cell;
            let bytes = Box::pin(stripe.read(&reader.drives, &at.pack, part)).await;
            match bytes {
                Some(bytes) => Ok(bytes),
                None => Box::pin(reader.read(group, at, wanted)).await,
            }
        }
    }
}

/// Reads part of a frame of a run that was loose when the stream reached it.
async fn frame_or_packed(
    group: &Group,
    reader: &RunReader,
    piece: &FramePart,
    source: ReadSource,
) -> Result<Bytes, ReadItemError> {
    let at = match reader.packed() {
        Some(at) => at,
        None => match frame(group, &reader.run, piece, source).await {
            Ok(bytes) => return Ok(bytes),
            Err(fault) => match reader.relocate(group).await {
                Ok(Some(at)) => at,
                Ok(None) => return Err(fault),
                // Without the rows, a missing frame does not prove a loss.
                Err(error) if matches!(fault, ReadItemError::Absent(_)) => return Err(error.into()),
                Err(_) => return Err(fault),
            },
        },
    };
    Box::pin(reader.read(group, at, piece.range_in(&reader.run))).await
}

/// Reads the wanted bytes of a frame from the local disk or from another replica.
async fn frame(
    group: &Group,
    run: &ChunkRun,
    piece: &FramePart,
    source: ReadSource,
) -> Result<Bytes, ReadItemError> {
    let store = &group.replica.store;
    let chunk = ChunkId {
        vshard: run.vshard,
        stage: run.stage,
        ordinal: piece.at.chunk,
    };
    if !piece.is_whole() && matches!(source, ReadSource::Cache) {
        let item = LogItem::Frame {
            chunk,
            frame: piece.at.frame,
        };
        if let Some(bytes) = store
            .read_part(item, piece.frame_len, piece.wanted.clone())
            .await
        {
            return Ok(bytes);
        }
    }
    let read = store
        .read_frame_from(run, piece.at, piece.frame_len, source)
        .await
        .map(|frame| piece.slice(&frame));
    minikv_base::planted!("reads-ask-nobody" => return read);
    let fault = match read {
        Err(fault) if group.peers.is_some() => fault,
        read => return read,
    };
    // Queue the repair first, so that it happens even if no replica responds now. A remote group
    // has no local copy to repair.
    if !group.is_remote() {
        group.replica.repair_queue.push_damaged_run(run.clone());
    }
    let fetched = fetch::frame_part(group, &chunk, piece).await;
    fetched.map_err(|why| not_here(group, fault, why))
}

/// The error for data that could be neither read locally nor fetched. The data is not reported as
/// lost as long as an unresponsive replica might have it.
fn not_here(group: &Group, fault: ReadItemError, why: NotFetched) -> ReadItemError {
    match why {
        NotFetched::NobodyHasThem => fault,
        NotFetched::NotAnswered if group.unresponsive.is_empty() => {
            let why = format!("{}: the replicas that may have the data are busy", group.id);
            ReadItemError::Other(KvError::SlowDown(why))
        }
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

/// Permission to hold the result of one read.
async fn read_permit(
    own: Arc<Semaphore>,
    shared: Option<Arc<Semaphore>>,
) -> Option<OwnedSemaphorePermit> {
    let spare = || shared?.try_acquire_owned().ok();
    match own.clone().try_acquire_owned().ok().or_else(spare) {
        Some(permit) => Some(permit),
        // The semaphore is never closed.
        None => own.acquire_owned().await.ok(),
    }
}

/// Waits until a step may run. `shared` is `None` if the stream must not use that budget.
async fn admit(
    step: &Step,
    own: Arc<Semaphore>,
    shared: Option<Arc<Semaphore>>,
) -> Option<OwnedSemaphorePermit> {
    let (at, (stripe, _)) = match step {
        Step::Cell(_, at, _, cell) => (at, &**cell),
        Step::Packed(..) => return read_permit(own, shared).await,
        Step::Inline(_) | Step::Frame(..) => return read_permit(own, None).await,
    };
    if stripe.is_admitted() == Some(true) {
        return None;
    }
    let permit = read_permit(own, None).await;
    if stripe.is_admitted().is_none() {
        let cells = at.pack.layout.scheme.data() as u32;
        stripe.admit(shared.and_then(|shared| shared.try_acquire_many_owned(cells).ok()));
    }
    permit
}

type ReadFuture<T> = BoxFuture<'static, Result<T, ReadItemError>>;

fn in_task<T: Send + 'static>(read: ReadFuture<T>) -> ReadFuture<T> {
    let reading = AbortOnDrop(task::spawn(read));
    Box::pin(async move {
        let failed = |error| KvError::Unavailable(format!("could not read an object: {error}"));
        reading.await.map_err(failed)?
    })
}

async fn in_task_unless_ready<T: Send + 'static>(
    mut read: ReadFuture<T>,
) -> Result<T, ReadItemError> {
    let ready = poll_immediate(&mut read).await;
    match ready {
        Some(result) => result,
        None => in_task(read).await,
    }
}

/// Like `in_task_unless_ready`, but starts the read now if the stream's latest one had to wait.
///
/// A stream polls a new read only after it has yielded the finished ones, so the drives would idle while
/// the client receives those. A cached read is left until then, which keeps its bytes in the CPU's cache.
fn start_if_uncached(
    mut read: ReadFuture<Bytes>,
    has_waited: Arc<AtomicBool>,
) -> ReadFuture<Bytes> {
    let starts_now = has_waited.load(Ordering::Relaxed);
    let read: ReadFuture<Bytes> = Box::pin(async move {
        let cached = poll_immediate(&mut read).await;
        has_waited.store(cached.is_none(), Ordering::Relaxed);
        match cached {
            Some(result) => result,
            None if starts_now => read.await,
            None => in_task(read).await,
        }
    });
    if starts_now { in_task(read) } else { read }
}

/// Streams the bytes of these extents sequentially. `source` applies to loose frames on this node.
pub fn content(
    drives: Arc<Drives>,
    group: Arc<Group>,
    extents: Vec<Extent>,
    source: ReadSource,
) -> impl Stream<Item = Result<Bytes, ReadItemError>> + Send {
    throttled_content(drives, group, extents, source, None)
}

/// Like `content`. A throttled stream does not use the shared budget for reading ahead.
pub(crate) fn throttled_content(
    drives: Arc<Drives>,
    group: Arc<Group>,
    extents: Vec<Extent>,
    source: ReadSource,
    is_throttled: Option<ThrottleCheck>,
) -> impl Stream<Item = Result<Bytes, ReadItemError>> + Send {
    let pins = Pins::on(group.clone(), &extents);
    let (own, shared) = (
        Arc::new(Semaphore::new(READ_AHEAD)),
        drives.reads_ahead.clone(),
    );
    let of_group = group.clone();
    let steps = stream::iter(extents)
        .then(move |extent| {
            in_task_unless_ready(steps(drives.clone(), of_group.clone(), extent).boxed())
        })
        .map_ok(|steps| stream::iter(steps.map(Ok::<Step, ReadItemError>)))
        .try_flatten()
        .then(move |step| {
            let may_share = matches!(step, Ok(Step::Packed(..) | Step::Cell(..)))
                && !is_throttled.as_ref().is_some_and(|check| check());
            let (own, shared) = (own.clone(), may_share.then(|| shared.clone()));
            async move {
                let permit = match &step {
                    Ok(step) => admit(step, own, shared).await,
                    Err(_) => None,
                };
                (step, permit)
            }
        });
    let has_waited = Arc::new(AtomicBool::new(false));
    let reads = steps.map(move |(step, permit)| {
        let (group, id) = (group.clone(), group.id);
        let _held = &pins;
        // A stripe's memory is counted until its last cell has left the stream.
        let stripe = match &step {
            Ok(Step::Cell(.., cell)) => Some(cell.0.clone()),
            _ => None,
        };
        let is_packed = matches!(step, Ok(Step::Packed(..) | Step::Cell(..)));
        let read = async move { read(&group, step?, source).await }.boxed();
        let read = if is_packed {
            start_if_uncached(read, has_waited.clone()).left_future()
        } else {
            in_task_unless_ready(read).right_future()
        };
        async move {
            let bytes = steps::waits(Waits::ReadContent, Some(id), read).await?;
            Ok((bytes, (permit, stripe)))
        }
    });
    // Nothing is read after an error.
    #[allow(
        clippy::disallowed_methods,
        reason = "a read that has to wait runs in a task"
    )]
    reads
        .buffered(MAX_READ_AHEAD)
        .try_filter_map(|(bytes, _memory)| {
            std::future::ready(Ok((!bytes.is_empty()).then_some(bytes)))
        })
}
