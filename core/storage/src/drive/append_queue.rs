//! The pieces of a run that a drive has accepted but not written yet. No I/O.
//!
//! A hard disk seeks each time it turns to another file. While it writes for one upload, the pieces of
//! the others wait here, and each upload's pieces are then written together.
//!
//! Always true:
//! * a piece is accepted only if it continues the run, its space is allocated, and it is not the last;
//! * a piece stays in the queue until it is written, so that it can be read at any time.
//!
//! Elsewhere: writing the pieces, and all other checks (`append`).

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::env::memory;
use minikv_base::ids::StageId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::append::AppendPiece;

/// Limits the bytes in all queues of one drive.
pub(super) struct QueueBudget(Arc<Semaphore>);

impl Default for QueueBudget {
    fn default() -> QueueBudget {
        let bytes = (memory::budget() / 1024).clamp(2 << 20, 16 << 20);
        QueueBudget(Arc::new(Semaphore::new(bytes as usize)))
    }
}

impl QueueBudget {
    pub(super) fn try_take(&self, piece: &AppendPiece) -> Option<OwnedSemaphorePermit> {
        let len = u32::try_from(piece.bytes.len()).ok()?;
        self.0.clone().try_acquire_many_owned(len).ok()
    }
}

/// The piece that can be accepted without I/O.
#[derive(Clone, Copy)]
pub(super) struct NextPiece {
    pub stage: StageId,
    pub offset: u64,
    /// The file offset up to which space is allocated.
    pub allocated: u64,
}

#[derive(Default)]
pub(super) struct AppendQueue {
    /// `None` while a thread handles a piece, or if no run is in progress.
    pub next: Option<NextPiece>,
    /// Consecutive bytes, each with its offset. Those without a permit have a sender that waits.
    pieces: VecDeque<(u64, Bytes, Option<OwnedSemaphorePermit>)>,
    /// A thread has been asked to write the pieces, and has not taken them yet.
    pub is_scheduled: bool,
}

impl AppendQueue {
    pub(super) fn try_accept(&mut self, piece: &AppendPiece, budget: &QueueBudget) -> bool {
        let is_next = |next: &&mut NextPiece| {
            (next.stage, next.offset) == (piece.stage, piece.offset)
                && piece.end() <= next.allocated
                && !piece.is_last
        };
        let Some(next) = self.next.as_mut().filter(is_next) else {
            return false;
        };
        let Some(permit) = budget.try_take(piece) else {
            return false;
        };
        next.offset = piece.end();
        self.push(piece, Some(permit));
        true
    }

    pub(super) fn push(&mut self, piece: &AppendPiece, permit: Option<OwnedSemaphorePermit>) {
        self.pieces
            .push_back((piece.offset, piece.bytes.clone(), permit));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pieces.is_empty()
    }

    /// These bytes of the file, if they are within one piece.
    pub(super) fn read(&self, range: &Range<u64>) -> Option<Bytes> {
        self.pieces.iter().find_map(|(offset, bytes, _)| {
            let start = range.start.checked_sub(*offset)? as usize;
            let end = range.end.checked_sub(*offset)? as usize;
            (start <= end && end <= bytes.len()).then(|| bytes.slice(start..end))
        })
    }

    pub(super) fn end(&self) -> Option<u64> {
        let (offset, bytes, _) = self.pieces.back()?;
        Some(offset + bytes.len() as u64)
    }

    /// All pieces, for one write. Call `remove_written` after it.
    pub(super) fn unwritten(&mut self) -> Vec<Bytes> {
        self.is_scheduled = false;
        let pieces = self.pieces.iter();
        pieces.map(|(_, bytes, _)| bytes.clone()).collect()
    }

    pub(super) fn remove_written(&mut self, count: usize) {
        self.pieces.drain(..count);
    }
}
