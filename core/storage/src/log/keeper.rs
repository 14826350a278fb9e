//! A background task that creates segments ahead of time, maintains the reserved space, and
//! monitors free space.
//!
//! The reserved space (*ballast*) lets essential work continue when the disk is full. It consists
//! of the two spare segments and a file that reserves one memtable budget for a checkpoint.
//! Creating a segment blocks (its space is allocated and its header fsynced), so writers do not do
//! it.
//!
//! Always true:
//! * a full disk is not an error: ordinary writes are no longer admitted, and the keeper retries;
//! * the spares grow with the log, because a larger store needs more space to process deletes on a
//!   full disk;
//! * any other disk failure stops the log, as it does in a writer.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt;
use minikv_base::env::clock;

use super::admission::LogSpace;
use super::error::LogError;
use super::location::Stream;
use super::reserved_space::{self, BALLAST};
use super::segment::{CreateError, Segment, SegmentHeader, io_error};
use super::shared::Shared;

/// Runs until the log stops or fails.
pub(super) async fn run(shared: Arc<Shared>) {
    let worked = AssertUnwindSafe(work(&shared)).catch_unwind().await;
    if let Err(panic) = worked {
        // Without a keeper, the writers would wait for segments forever.
        shared.fail(LogError::Failed(
            "the segment preallocation task panicked".into(),
        ));
        std::panic::resume_unwind(panic);
    }
}

async fn work(shared: &Shared) {
    while !shared.stopping() {
        if let Err(error) = maintain(shared).await {
            shared.fail(error);
            return;
        }
        // A notification that arrived before this wait is not lost.
        let _ = clock::timeout(
            shared.options.space_check_interval,
            shared.wake_keeper.notified(),
        )
        .await;
    }
    // Reserve the unused part of any checkpoint loan again, so that it does not stay free while the
    // server is stopped.
    if shared.failure().is_none()
        && !shared.abandoned()
        && let Err(error) = reserve_overlay(shared)
    {
        shared.fail(error);
    }
}

/// One round: creates what is missing, then updates the free space.
pub(super) async fn maintain(shared: &Shared) -> Result<(), LogError> {
    let mut short = false;
    for (stream, length) in Stream::ALL.into_iter().zip(shared.next_lengths()) {
        short |= !create_spare(shared, stream, length).await?;
        short |= !lengthen_spare(shared, stream, length).await?;
    }
    short |= !reserve_overlay(shared)?;
    shared.ballast_short.store(short, Ordering::Release);
    update_room(shared)
}

/// Creates a stream's spare if it is missing. `false`: the disk is too full.
async fn create_spare(shared: &Shared, stream: Stream, length: u32) -> Result<bool, LogError> {
    let state = shared.stream(stream);
    let Some(number) = state.spare.missing() else {
        return Ok(true);
    };
    // A short spare is better than none: it lets deletes continue, and they free the space for a
    // longer one.
    for length in [length, shared.lengths.first] {
        let header = SegmentHeader {
            stream,
            number,
            length,
            log_id: shared.log_id,
        };
        match Segment::create(&*shared.disk, &shared.dir, header).await {
            Ok(segment) => {
                state.spare.put(Arc::new(segment));
                return Ok(true);
            }
            Err(CreateError::Full(_)) => {}
            Err(CreateError::Failed(error)) => return Err(not_made(shared, header, error)),
        }
    }
    state.spare.note_no_room();
    Ok(false)
}

/// Replaces the spare of a stream if the log has outgrown it. `false`: the disk is too full.
async fn lengthen_spare(shared: &Shared, stream: Stream, length: u32) -> Result<bool, LogError> {
    let state = shared.stream(stream);
    let is_short = |spare: &Segment| spare.length < length;
    if !state.spare.peek(|spare| spare.is_some_and(is_short)) {
        return Ok(true);
    }
    let space = shared.disk.space(&shared.dir);
    let space = space.map_err(|error| io_error("checking free space in", &shared.dir, error))?;
    if space.free < u64::from(length) {
        return Ok(false);
    }
    let Some(short) = state.spare.withdraw(is_short) else {
        return Ok(true);
    };
    let header = SegmentHeader {
        stream,
        number: short.number,
        length,
        log_id: shared.log_id,
    };
    match Segment::create_or_replace(&*shared.disk, &shared.dir, header).await {
        Ok(longer) => {
            state.spare.put(Arc::new(longer));
            Ok(true)
        }
        Err(CreateError::Full(_)) => {
            state.spare.put(short);
            Ok(false)
        }
        Err(CreateError::Failed(error)) => Err(not_made(shared, header, error)),
    }
}

/// Builds the error for a failed segment creation. The segment's state is then unknown, so the
/// error stops the log.
fn not_made(shared: &Shared, header: SegmentHeader, error: io::Error) -> LogError {
    let path = shared.dir.join(Segment::name(header.stream, header.number));
    LogError::Failed(io_error("creating", &path, error).to_string().into())
}

/// Reserves the memtable budget. Returns `false` if the disk is too full for all of it, or if a
/// checkpoint is using it.
fn reserve_overlay(shared: &Shared) -> Result<bool, LogError> {
    reserved_space::reserve(shared).map_err(|error| {
        let error = io_error("reserving", &shared.dir.join(BALLAST), error);
        LogError::Failed(error.to_string().into())
    })
}

/// Bytes left in the reserved segments of a stream: the current one and the spare.
pub(super) fn left_in(shared: &Shared, stream: Stream) -> u64 {
    let state = shared.stream(stream);
    // Read the spare before `left`, because the writer adds the spare to `left` before taking it.
    let spare = state.spare.peek(|spare| spare.map(|spare| spare.length));
    let left = u64::from(state.left.load(Ordering::Acquire)) + u64::from(spare.unwrap_or(0));
    match stream {
        Stream::Meta => left.saturating_sub(kept_for_votes(spare.unwrap_or(shared.lengths.first))),
        Stream::Blob => left,
    }
}

/// The part of the meta stream's space that is kept for votes, for the purges that free segments,
/// and for writes that were just admitted but are not written yet.
fn kept_for_votes(segment: u32) -> u64 {
    u64::from((segment / 16).max(1 << 20).min(segment / 4))
}

pub(super) fn update_room(shared: &Shared) -> Result<(), LogError> {
    let space = shared
        .disk
        .space(&shared.dir)
        .map_err(|error| io_error("checking free space in", &shared.dir, error))?;
    let room = LogSpace {
        capacity: space.capacity,
        free: space.free,
        soft_mark: 2 * u64::from(shared.lengths.longest) + 2 * shared.options.overlay_budget,
        ballast_whole: !shared.ballast_short.load(Ordering::Acquire),
        meta_left: left_in(shared, Stream::Meta),
        blob_left: left_in(shared, Stream::Blob),
    };
    let before = std::mem::replace(&mut *shared.room.lock(), room);
    if before.above_soft_mark() != room.above_soft_mark() && before != LogSpace::default() {
        tracing::warn!(
            free = room.free,
            mark = room.soft_mark,
            ballast_whole = room.ballast_whole,
            admits_writes = room.above_soft_mark(),
            "free disk space crossed the threshold for accepting writes"
        );
    }
    Ok(())
}
