//! Admission control for writes, before anything is queued: back-pressure by bytes, and free disk
//! space.
//!
//! The log itself never blocks a caller, because a Raft core that waited there would miss its
//! heartbeats. Instead, a caller that proposes a command or writes chunk frames first takes a
//! permit for the bytes and holds it until they are settled, or until a deferred frame is written.
//!
//! Commands from this node's callers have a separate admission window, because another node may
//! lead their group. If they used the log's permits, two saturated nodes waiting for each other's
//! log would deadlock.
//!
//! Free space is checked before a write is proposed, because openraft shuts down a Raft instance on
//! its first I/O error. While free space is above the *soft mark*, all writes are admitted. Below
//! it, only votes and space-freeing writes are admitted. These use the reserved space (ballast):
//! one segment per stream and one memtable budget, all allocated in advance.
//!
//! Always true:
//! * ordinary writes resume only once all reserved space has been restored;
//! * votes are never rejected for lack of space.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::error::LogError;
use super::location::Stream;
use super::options::LogOptions;

/// Allows a number of bytes to be queued, until it is dropped.
#[derive(Debug)]
pub struct Permit {
    _bytes: OwnedSemaphorePermit,
}

/// A semaphore over bytes, and its capacity.
type Window = (Arc<Semaphore>, u32);

pub(super) struct LogAdmission {
    /// The window for queued bytes of each stream.
    streams: [Window; 2],
    /// The window for commands whose local callers are waiting for a result, regardless of which
    /// node leads.
    commands: Window,
}

impl LogAdmission {
    pub(super) fn new(options: &LogOptions) -> LogAdmission {
        let of = |bytes: u32| (Arc::new(Semaphore::new(bytes as usize)), bytes);
        LogAdmission {
            streams: [of(options.meta_queue_bytes), of(options.blob_queue_bytes)],
            commands: of(options.meta_queue_bytes),
        }
    }

    /// Waits until `bytes` more may be queued. First come, first served.
    pub(super) async fn admit(&self, stream: Stream, bytes: usize) -> Result<Permit, LogError> {
        LogAdmission::take(&self.streams[stream.at()], bytes).await
    }

    /// Whether `admit` would wait.
    pub(super) fn is_full(&self, stream: Stream, bytes: u64) -> bool {
        let (semaphore, all) = &self.streams[stream.at()];
        (semaphore.available_permits() as u64) < bytes.min(u64::from(*all))
    }

    /// Waits until a command of this size may be routed to its leader.
    pub(super) async fn admit_command(&self, bytes: usize) -> Result<Permit, LogError> {
        LogAdmission::take(&self.commands, bytes).await
    }

    async fn take((semaphore, all): &Window, bytes: usize) -> Result<Permit, LogError> {
        // A request larger than the limit takes the whole window.
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(*all);
        let taken = Arc::clone(semaphore).acquire_many_owned(bytes).await;
        match taken {
            Ok(permit) => Ok(Permit { _bytes: permit }),
            Err(_) => Err(LogError::Closed),
        }
    }

    pub(super) fn close(&self) {
        let windows = self.streams.iter().chain([&self.commands]);
        windows.for_each(|(semaphore, _)| semaphore.close());
    }
}

/// Determines how a write is treated when the disk is full.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteKind {
    /// Consumes space: PUT, open stage, part, copy.
    Ordinary,
    /// Frees space or helps to: deletes, aborts, releases, checkpoints, compaction.
    Releasing,
    /// Votes and heartbeats.
    Vital,
}

/// Disk space figures, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LogSpace {
    /// The size of the file system.
    pub capacity: u64,
    pub free: u64,
    /// Free space required for ordinary writes: two segments of the maximum length and two memtable
    /// budgets.
    pub soft_mark: u64,
    /// Whether all reserved space is allocated.
    pub ballast_whole: bool,
    /// Space left for meta records in reserved segments, excluding the part kept for votes.
    pub meta_left: u64,
    /// Space left for frames in reserved segments.
    pub blob_left: u64,
}

impl LogSpace {
    /// Whether ordinary writes are admitted.
    pub fn above_soft_mark(&self) -> bool {
        self.ballast_whole && self.free >= self.soft_mark
    }

    /// Free bytes beyond twice the soft mark. Compaction keeps the amount of garbage below this
    /// figure, so compaction starts before writes are rejected.
    pub fn spare(&self) -> u64 {
        if self.ballast_whole {
            self.free.saturating_sub(2 * self.soft_mark)
        } else {
            0
        }
    }

    /// Whether the disk is full or nearly full. If so, no optional data is kept.
    pub fn is_low(&self) -> bool {
        self.spare() == 0
    }

    /// Whether ordinary writes are still admitted while compaction holds a second copy of `bytes`.
    pub fn admits_writes_after_moving(&self, bytes: u64) -> bool {
        self.ballast_whole && self.free >= self.soft_mark + 2 * bytes
    }

    /// Whether there is enough space for compaction to move `bytes`, which are then stored twice.
    /// Only half of the free space counts, because blob and meta segments share it. If the disk
    /// filled up during the move, the move would wait for space that only compaction can free.
    pub fn takes_moved(&self, bytes: u64) -> bool {
        bytes <= self.blob_left + self.free / 2
    }

    pub fn admits(&self, kind: WriteKind) -> bool {
        match kind {
            WriteKind::Ordinary => self.above_soft_mark(),
            WriteKind::Releasing => self.above_soft_mark() || self.meta_left > 0,
            WriteKind::Vital => true,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures::FutureExt;

    use super::*;

    #[test]
    fn bytes_in_flight_are_bounded_and_released() {
        let options = LogOptions {
            meta_queue_bytes: 100,
            ..LogOptions::default()
        };
        let admission = LogAdmission::new(&options);
        let admit = |bytes| admission.admit(Stream::Meta, bytes).now_or_never();
        let first = admit(60).unwrap().unwrap();
        assert!(admit(60).is_none());
        drop(first);
        let all = admit(1 << 40).unwrap().unwrap();
        assert!(admit(1).is_none());
        drop(all);
        admission.close();
        assert_eq!(admit(1).unwrap().unwrap_err(), LogError::Closed);
    }

    #[test]
    fn below_the_soft_mark_only_releasing_writes_are_admitted() {
        let room = LogSpace {
            capacity: 1000,
            free: 100,
            soft_mark: 50,
            ballast_whole: true,
            meta_left: 10,
            blob_left: 10,
        };
        use WriteKind::{Ordinary, Releasing, Vital};
        let admitted = |room: LogSpace| [Ordinary, Releasing, Vital].map(|kind| room.admits(kind));
        assert_eq!(admitted(room), [true, true, true]);
        assert_eq!(admitted(LogSpace { free: 49, ..room }), [false, true, true]);
        let broken = LogSpace {
            ballast_whole: false,
            ..room
        };
        assert_eq!(
            admitted(broken),
            [false, true, true],
            "refill the ballast first"
        );
        let used_up = LogSpace {
            meta_left: 0,
            ..broken
        };
        assert_eq!(admitted(used_up), [false, false, true]);
    }
}
