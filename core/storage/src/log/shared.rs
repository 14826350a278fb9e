//! The state that the log's background tasks and its callers share.
//!
//! Locks are taken in this order: group cell, queue, then the small ones (`batch_starts`, `holds`). None is held
//! across I/O.
//!
//! Always true:
//! * after the first failure, nothing more is acknowledged and every caller gets that failure;
//! * a stream's `durable_end` only advances, and only after an fsync.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::disk::Disk;
use minikv_base::ids::GroupId;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use super::admission::{LogAdmission, LogSpace};
use super::block_checksums::BLOCK;
use super::catalog::Catalog;
use super::damage::Damage;
use super::error::LogError;
use super::fsync_times::FsyncTimes;
use super::group_log::GroupLog;
use super::growth::SegmentLengths;
use super::location::{LogLocation, Position, Stream};
use super::manifest::{LogManifest, OpenManifest};
use super::metrics::Counters;
use super::options::LogOptions;
use super::queue::{Queue, Watermark};
use super::record::{Draft, RecordSubject};
use super::reserved_space::Ballast;
use super::segment::{FIRST_BATCH, Segment};
use super::spare::Spare;
use crate::recent_fsyncs::RecentFsyncs;

/// One group's log. `cached` counts the cached bytes of all groups.
pub(super) struct Cell {
    log: Mutex<GroupLog>,
    cached: Arc<AtomicUsize>,
}

impl Cell {
    pub(super) fn new(log: GroupLog, cached: Arc<AtomicUsize>) -> Cell {
        Cell {
            log: Mutex::new(log),
            cached,
        }
    }

    /// Calls `act` with the log locked.
    pub(super) fn with<T>(&self, act: impl FnOnce(&mut GroupLog) -> T) -> T {
        let mut log = self.log.lock();
        let before = log.cached_bytes();
        let out = act(&mut log);
        let after = log.cached_bytes();
        if after >= before {
            self.cached.fetch_add(after - before, Ordering::Relaxed);
        } else {
            self.cached.fetch_sub(before - after, Ordering::Relaxed);
        }
        out
    }
}

/// A sparse list of batch positions at which a later recovery can begin to read.
#[derive(Debug)]
pub(super) struct BatchStarts {
    spacing: u32,
    starts: VecDeque<Position>,
}

impl BatchStarts {
    pub(super) fn new(segment_bytes: u32) -> BatchStarts {
        BatchStarts {
            spacing: (64 << 10).min(segment_bytes / 64),
            starts: VecDeque::new(),
        }
    }

    /// Notes the start of a batch, unless it is close to the last one noted.
    pub(super) fn note(&mut self, start: Position) {
        let far = |last: &Position| {
            last.segment() != start.segment() || start.offset() - last.offset() >= self.spacing
        };
        if self.starts.back().is_none_or(far) {
            self.starts.push_back(start);
        }
    }

    /// The last noted batch that starts at or before `position`. The first batch of a segment always counts.
    pub(super) fn at_or_before(&self, position: Position) -> Position {
        let first = Position::new(position.segment(), FIRST_BATCH);
        let after = self.starts.partition_point(|start| *start <= position);
        let known = after.checked_sub(1).and_then(|at| self.starts.get(at));
        known.map_or(first, |start| (*start).max(first))
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.starts.len()
    }

    /// Forgets the batches before segment `number`. That is always safe: it only makes `at_or_before` less exact.
    pub(super) fn forget_before(&mut self, number: u32) {
        while self
            .starts
            .front()
            .is_some_and(|start| start.segment() < number)
        {
            self.starts.pop_front();
        }
    }
}

/// Batches with items whose locations are not recorded yet.
#[derive(Default)]
pub(super) struct Holds {
    last: u64,
    held: BTreeMap<u64, Position>,
}

/// Keeps the location index from being marked complete past these items. Drop it once the index has
/// their locations.
pub struct Hold {
    shared: Arc<Shared>,
    stream: Stream,
    key: u64,
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.shared
            .stream(self.stream)
            .holds
            .lock()
            .held
            .remove(&self.key);
    }
}

impl std::fmt::Debug for Hold {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Hold({} {})", self.stream, self.key)
    }
}

#[derive(Debug)]
pub struct WrittenItems {
    /// In the order of the items.
    pub locations: Vec<LogLocation>,
    /// Drop this hold once the locations are recorded. `None` if nothing was written.
    pub hold: Option<Hold>,
}

/// The shared state of one stream.
pub(super) struct StreamState {
    pub queue: Queue,
    pub settled: Watermark,
    durable_end: AtomicU64,
    /// When the current write or fsync began, in nanoseconds of the monotonic clock; 0: none is running.
    busy_since: AtomicU64,
    pub batch_starts: Mutex<BatchStarts>,
    holds: Mutex<Holds>,
    pub counters: Counters,
    pub fsync_times: FsyncTimes,
    pub recent_fsyncs: RecentFsyncs,
    /// Bytes left in the current segment.
    pub left: AtomicU32,
    pub spare: Spare<Segment>,
    /// A segment whose file `file_check` found missing or truncated while it was being written. 0: none.
    pub suspect: AtomicU32,
}

impl StreamState {
    pub(super) fn new(
        batch_starts: BatchStarts,
        durable_end: Position,
        spare: Option<Arc<Segment>>,
    ) -> StreamState {
        StreamState {
            queue: Queue::default(),
            settled: Watermark::default(),
            durable_end: AtomicU64::new(durable_end.0),
            busy_since: AtomicU64::new(0),
            batch_starts: Mutex::new(batch_starts),
            holds: Mutex::new(Holds::default()),
            counters: Counters::default(),
            fsync_times: FsyncTimes::new(clock::now()),
            recent_fsyncs: RecentFsyncs::default(),
            left: AtomicU32::new(0),
            spare: Spare::new(durable_end.segment(), spare),
            suspect: AtomicU32::new(0),
        }
    }

    pub(super) fn durable_end(&self) -> Position {
        Position(self.durable_end.load(Ordering::Acquire))
    }

    pub(super) fn set_durable_end(&self, end: Position) {
        let before = self.durable_end.swap(end.0, Ordering::AcqRel);
        assert!(
            before <= end.0,
            "durable end decreased from {} to {end}",
            Position(before)
        );
    }

    pub(super) fn begin_io(&self, now: Instant) {
        self.busy_since.store(now.nanos(), Ordering::Release);
    }

    /// Records the duration of an fsync, or of a write together with its fsync.
    pub(super) fn synced(&self, took: Duration) {
        self.counters.synced(took);
        self.fsync_times.note(took);
        self.recent_fsyncs.note(took);
    }

    pub(super) fn end_io(&self) {
        self.busy_since.store(0, Ordering::Release);
    }

    fn busy_for(&self, now: Instant) -> u64 {
        match self.busy_since.load(Ordering::Acquire) {
            0 => 0,
            since => now.nanos().saturating_sub(since),
        }
    }

    /// Returns the start of a batch before which everything is durable and every item's location is
    /// recorded.
    pub(super) fn complete_up_to(&self) -> Position {
        // Return the start of a durable batch rather than the durable end, because recovery must
        // find a batch there.
        let last_byte = Position(self.durable_end().0.saturating_sub(1));
        // Read the holds only after reading the durable end. A hold is taken before its batch
        // becomes durable, so everything before that end is either held now or already recorded.
        let held = self.holds.lock().held.values().min().copied();
        let at = held.map_or(last_byte, |held| held.min(last_byte));
        self.batch_starts.lock().at_or_before(at)
    }
}

pub(super) struct Shared {
    pub disk: Arc<dyn Disk>,
    pub dir: PathBuf,
    pub options: LogOptions,
    pub lengths: SegmentLengths,
    pub log_id: u64,
    pub manifest: OpenManifest,
    pub segments: Catalog,
    /// Blob segments that must not be deleted if they are restored, because only the next startup
    /// can index their items.
    pub unindexed: Mutex<BTreeSet<u32>>,
    /// Held during a `file_check`.
    pub checking: tokio::sync::Mutex<()>,
    /// Damage to files that `file_check` has not reported yet.
    pub unreported: Mutex<Vec<Damage>>,
    streams: [StreamState; 2],
    pub groups: RwLock<BTreeMap<GroupId, Arc<Cell>>>,
    /// Bytes of entries in memory, over all groups.
    pub cached: Arc<AtomicUsize>,
    /// Meta segments before the one that contains this position are not needed for votes,
    /// truncations or unpurged entries.
    pub floor: AtomicU64,
    pub admission: LogAdmission,
    pub room: Mutex<LogSpace>,
    /// Whether some of the reserved space could not be allocated.
    pub ballast_short: AtomicBool,
    pub ballast: Ballast,
    pub wake_keeper: Notify,
    pub writes_block_checksums: AtomicBool,
    stopping: AtomicBool,
    abandoned: AtomicBool,
    failure: OnceLock<LogError>,
    failed: Notify,
}

impl Shared {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
        options: LogOptions,
        lengths: SegmentLengths,
        manifest: LogManifest,
        segments: Catalog,
        streams: [StreamState; 2],
    ) -> Shared {
        Shared {
            admission: LogAdmission::new(&options),
            disk,
            dir,
            options,
            lengths,
            log_id: manifest.log_id,
            manifest: OpenManifest::new(manifest),
            segments,
            unindexed: Mutex::default(),
            checking: tokio::sync::Mutex::default(),
            unreported: Mutex::default(),
            streams,
            groups: RwLock::default(),
            cached: Arc::default(),
            floor: AtomicU64::new(0),
            room: Mutex::default(),
            ballast_short: AtomicBool::new(false),
            ballast: Ballast::default(),
            wake_keeper: Notify::new(),
            writes_block_checksums: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            abandoned: AtomicBool::new(false),
            failure: OnceLock::new(),
            failed: Notify::new(),
        }
    }

    pub(super) fn stream(&self, stream: Stream) -> &StreamState {
        &self.streams[stream.at()]
    }

    /// The record of a new or moved frame.
    pub(super) fn frame_draft(&self, subject: RecordSubject, bytes: Bytes) -> Draft {
        if bytes.len() > BLOCK as usize && self.writes_block_checksums.load(Ordering::Relaxed) {
            Draft::with_block_checksums(subject, bytes)
        } else {
            Draft::new(subject, Bytes::new(), bytes)
        }
    }

    /// The length of the next segment of each stream.
    pub(super) fn next_lengths(&self) -> [u32; 2] {
        self.segments.next_lengths(&self.lengths)
    }

    pub(super) fn find(&self, group: GroupId) -> Option<Arc<Cell>> {
        self.groups.read().get(&group).cloned()
    }

    /// A group's cell, created if necessary.
    pub(super) fn cell(&self, group: GroupId) -> Arc<Cell> {
        if let Some(cell) = self.find(group) {
            return cell;
        }
        let mut groups = self.groups.write();
        let new = || Arc::new(Cell::new(GroupLog::new(group), Arc::clone(&self.cached)));
        Arc::clone(groups.entry(group).or_insert_with(new))
    }

    /// See `Hold`. `batch`: start of the batch with the items.
    pub(super) fn hold(self: &Arc<Shared>, stream: Stream, batch: Position) -> Hold {
        let mut holds = self.stream(stream).holds.lock();
        holds.last += 1;
        let key = holds.last;
        holds.held.insert(key, batch);
        drop(holds);
        Hold {
            shared: Arc::clone(self),
            stream,
            key,
        }
    }

    /// Stops the log. All waiting and future callers get this error, or the error of an earlier
    /// failure.
    pub(super) fn fail(&self, error: LogError) {
        if self.failure.set(error.clone()).is_ok() {
            tracing::error!(%error, "the log stopped");
        }
        let error = self.failure().unwrap_or(error);
        for stream in &self.streams {
            stream.queue.close(error.clone());
            stream.settled.fail(&error);
            stream.spare.wake();
        }
        self.admission.close();
        self.failed.notify_waiters();
        self.wake_keeper.notify_one();
    }

    pub(super) fn failure(&self) -> Option<LogError> {
        self.failure.get().cloned()
    }

    /// Resolves when the log has failed.
    pub(super) async fn failed(&self) -> LogError {
        loop {
            let notified = self.failed.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            if let Some(error) = self.failure() {
                return error;
            }
            notified.await;
        }
    }

    /// Stops accepting jobs. Queued jobs are still written, then the writers exit.
    pub(super) fn close_queues(&self) {
        for stream in &self.streams {
            stream.queue.close(LogError::Closed);
        }
        self.admission.close();
        // A writer that is waiting for space gives up after one more attempt.
        self.wake_keeper.notify_one();
    }

    /// Stops the keeper. Call this only when no writer needs another segment.
    pub(super) fn stop_keeper(&self) {
        self.stopping.store(true, Ordering::Release);
        self.wake_keeper.notify_one();
    }

    /// Stops immediately, because the last handle was dropped. Queued jobs are not written.
    pub(super) fn abandon(&self) {
        self.abandoned.store(true, Ordering::Release);
        self.close_queues();
        self.stop_keeper();
        for stream in &self.streams {
            stream.spare.wake();
        }
    }

    pub(super) fn abandoned(&self) -> bool {
        self.abandoned.load(Ordering::Acquire)
    }

    pub(super) fn stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire) || self.failure.get().is_some()
    }

    pub(super) fn is_stalled(&self) -> bool {
        let now = clock::now();
        let limit = u64::try_from(self.options.stall_timeout.as_nanos()).unwrap_or(u64::MAX);
        self.streams
            .iter()
            .any(|stream| stream.busy_for(now) > limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_start_is_never_past_the_requested_position() {
        let mut batch_starts = BatchStarts::new(1 << 20);
        let at = |segment, offset| Position::new(segment, offset);
        for offset in (4096..200_000).step_by(1000) {
            batch_starts.note(at(1, offset));
        }
        batch_starts.note(at(2, 4096));
        assert_eq!(batch_starts.at_or_before(at(1, 5000)), at(1, 4096));
        let found = batch_starts.at_or_before(at(1, 150_000));
        assert!(found <= at(1, 150_000) && found > at(1, 100_000), "{found}");
        assert_eq!(batch_starts.at_or_before(at(2, 9999)), at(2, 4096));
        assert_eq!(
            batch_starts.at_or_before(at(9, 9999)),
            at(9, 4096),
            "no batch is known in this segment"
        );
        batch_starts.forget_before(2);
        assert_eq!(batch_starts.at_or_before(at(1, 150_000)), at(1, 4096));
    }
}
