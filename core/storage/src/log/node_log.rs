//! The log's public API: opening, items, disk space and compaction. See the header of `log`.
//!
//! Elsewhere: entries, votes and purges of a group (`groups`).

use std::future::Future;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::task::{self, JoinHandle};
use minikv_base::env::{Env, clock};
use minikv_base::ids::{ChunkId, GroupId, PayloadId};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::admission::{LogSpace, Permit};
use super::catalog::Catalog;
use super::compaction::{self, Liveness, Moved, SegmentInfo};
use super::damage::{FoundItem, Recovered};
use super::error::{LogError, ReadError};
use super::keeper;
use super::location::{LogItem, LogLocation, Position, Stream};
use super::metrics::StreamMetrics;
use super::options::{FsyncPolicy, LogOptions, MAX_RECORD};
use super::queue::{Ack, Completion, Job};
use super::reader;
use super::record::{Draft, RecordSubject};
use super::recovery;
use super::reserved_space::{self, OverlayLoan};
use super::segment::{FIRST_BATCH, io_error};
use super::shared::{Cell, Shared, StreamState, WrittenItems};
use super::writer::Writer;

/// The position in each stream up to which the location index has every item. Each position is the
/// start of a durable batch. The index's manifest stores a copy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CompleteUpTo {
    pub meta: Position,
    pub blob: Position,
}

/// A part of a chunk.
#[derive(Clone, Debug)]
pub struct Frame {
    pub chunk: ChunkId,
    /// Number of the frame within it, from 0.
    pub frame: u32,
    /// At most 1 MiB.
    pub bytes: Bytes,
}

/// A write-ahead log that all Raft groups of a node share. Unlike most, it also stores object data, which reads fetch
/// from it. Here, group 1 stores two small objects while group 2 stores one of 2 MiB:
///
/// ```text
///   meta   | g1 entry 7: put a, data | g2 entry 4: open stage |    | g1 entry 8: put b, data | g2 entry 5: claim |
///          |<-------------- one batch, one fsync ------------>|    |<---------- one batch, one fsync ----------->|
///   blob   | frame 0, 1 MiB | frame 1, 1 MiB |                     written after g2's entry 4, and before its entry 5
/// ```
///
/// Each group numbers its own entries. After group 1 purges entry 7, the data of `a` is still readable.
///
/// `close` writes what is queued and stops the background tasks. Dropping the log stops them abruptly, as a process
/// kill would.
pub struct Log {
    pub(super) shared: Arc<Shared>,
    /// `None` once the log is closed.
    tasks: Mutex<Option<Tasks>>,
}

struct Tasks {
    writers: [JoinHandle<()>; 2],
    keeper: JoinHandle<()>,
}

impl Drop for Log {
    fn drop(&mut self) {
        self.shared.abandon();
    }
}

impl Log {
    /// Recovers the log in `dir`, or creates one, and starts its tasks. Calls `found` for every
    /// payload, frame and moved item at or after `complete`, except those of truncated entries. If
    /// an item is reported twice, the later location wins.
    pub async fn open(
        env: &Env,
        dir: &Path,
        options: LogOptions,
        complete: CompleteUpTo,
        found: &mut (dyn FnMut(FoundItem) + Send),
    ) -> Result<(Arc<Log>, Recovered), LogError> {
        let disk = Arc::clone(&env.disk);
        disk.create_dir_all(dir)
            .map_err(|error| io_error("creating", dir, error))?;
        let space = disk
            .space(dir)
            .map_err(|error| io_error("checking free space in", dir, error))?;
        let lengths = options.segment_lengths(space.capacity);
        let options = LogOptions {
            overlay_budget: options.fitting_overlay(space.capacity),
            blob_queue_bytes: options.fitting_blob_queue(space.capacity),
            ..options
        };
        let complete = [complete.meta, complete.blob];
        let opened = recovery::recover(&*disk, dir, &options, lengths, complete).await?;

        let segments = Catalog::new(options.open_segments);
        for (stream, number, file) in opened.segments {
            segments.insert_closed(stream, number, file);
        }
        let [meta, blob] = opened.tails;
        for tail in [&meta, &blob] {
            segments.insert(Arc::clone(&tail.segment));
        }
        let state = |batch_starts, number, offset, spare| {
            StreamState::new(batch_starts, Position::new(number, offset), spare)
        };
        let streams = [
            state(
                meta.batch_starts,
                meta.segment.number,
                meta.offset,
                meta.spare,
            ),
            state(
                blob.batch_starts,
                blob.segment.number,
                blob.offset,
                blob.spare,
            ),
        ];
        let dir = dir.to_path_buf();
        let shared = Shared::new(
            disk,
            dir,
            options,
            lengths,
            opened.manifest,
            segments,
            streams,
        );
        let shared = Arc::new(shared);
        let cells = opened.groups.into_iter().map(|(group, mut log)| {
            log.appended = log.bytes();
            (group, Arc::new(Cell::new(log, Arc::clone(&shared.cached))))
        });
        *shared.groups.write() = cells.collect();
        *shared.unindexed.lock() = opened.unindexed;
        let here = Position::new(meta.segment.number, FIRST_BATCH);
        let floor = opened.ledger.floor().unwrap_or(here).min(here);
        shared.floor.store(floor.0, Ordering::Release);

        opened.items.into_iter().for_each(found);
        let writers = [
            (
                "log-meta",
                meta.segment,
                meta.offset,
                meta.sequence,
                opened.ledger,
            ),
            (
                "log-blob",
                blob.segment,
                blob.offset,
                blob.sequence,
                Default::default(),
            ),
        ]
        .map(|(name, segment, offset, sequence, ledger)| {
            let writer = Writer::new(Arc::clone(&shared), segment, offset, sequence, ledger);
            task::spawn_thread(name, writer.run())
        });
        // Reserve space before the first write, which would otherwise be rejected.
        let maintained = keeper::maintain(&shared).await;
        let keeper = task::spawn_thread("log-keeper", keeper::run(Arc::clone(&shared)));
        let log = Log {
            tasks: Mutex::new(Some(Tasks { writers, keeper })),
            shared,
        };
        if let Err(error) = maintained {
            // Stop all tasks, so that the caller can safely remove the log's directory.
            return Err(log.close().await.err().unwrap_or(error));
        }
        Ok((Arc::new(log), opened.recovered))
    }

    /// Writes everything queued, fsyncs, and stops the tasks. Later calls return `Closed`.
    pub async fn close(&self) -> Result<(), LogError> {
        self.shared.close_queues();
        let tasks = self.tasks.lock().take();
        if let Some(Tasks { writers, keeper }) = tasks {
            // Stop the keeper last, because queued writes may need more segments.
            for writer in writers {
                writer.await.map_err(|_| LogError::Closed)?;
            }
            self.shared.stop_keeper();
            keeper.await.map_err(|_| LogError::Closed)?;
        }
        self.shared.failure().map_or(Ok(()), Err)
    }

    pub(super) fn check_len(&self, len: usize) -> Result<(), LogError> {
        let max = MAX_RECORD.min((self.shared.lengths.first - FIRST_BATCH) as usize / 2);
        match len <= max {
            true => Ok(()),
            false => Err(LogError::TooLarge { len, max }),
        }
    }

    // ---- items

    /// Stores the frames that are written or moved from now on with the checksums that `read_part`
    /// needs.
    pub fn enable_block_checksums(&self) {
        self.shared
            .writes_block_checksums
            .store(true, Ordering::Relaxed);
    }

    /// Queues frames. The future returns their locations once they are durable. Record the
    /// locations, then drop the hold.
    pub fn append_frames(
        &self,
        frames: Vec<Frame>,
    ) -> impl Future<Output = Result<WrittenItems, LogError>> + Send + 'static {
        let queued = self.queue_frames(frames);
        async move { queued?.await.unwrap_or(Err(LogError::Closed)) }
    }

    /// Like `append_frames`, but the fsync waits for `request_frame_sync`, for another write that needs one, or
    /// for about a second. `until_written` is dropped as soon as the frame has left memory.
    pub fn append_frame_deferred(
        &self,
        Frame {
            chunk,
            frame,
            bytes,
        }: Frame,
        until_written: Box<dyn Send>,
    ) -> impl Future<Output = Result<WrittenItems, LogError>> + Send + 'static {
        let draft = self
            .shared
            .frame_draft(RecordSubject::Frame { chunk, frame }, bytes);
        let (sender, written) = oneshot::channel();
        let queued = self.check_len(draft.len()).and_then(|()| {
            self.shared.stream(Stream::Blob).queue.push(|ticket| Job {
                ticket,
                drafts: vec![draft],
                sync: false,
                completion: Completion::Deferred(sender, until_written),
            })
        });
        async move {
            queued?;
            written.await.unwrap_or(Err(LogError::Closed))
        }
    }

    /// Starts an fsync of the frames that are queued or written, if they wait for one.
    pub fn request_frame_sync(&self) {
        if self.shared.options.fsync != FsyncPolicy::Always {
            return;
        }
        // The callers of `append_frame_deferred` get any error.
        let _ = self.shared.stream(Stream::Blob).queue.push(|ticket| Job {
            ticket,
            drafts: Vec::new(),
            sync: true,
            completion: Completion::Plain(Box::new(drop)),
        });
    }

    fn queue_frames(
        &self,
        frames: Vec<Frame>,
    ) -> Result<tokio::sync::oneshot::Receiver<Result<WrittenItems, LogError>>, LogError> {
        let mut drafts = Vec::with_capacity(frames.len());
        for Frame {
            chunk,
            frame,
            bytes,
        } in frames
        {
            let draft = self
                .shared
                .frame_draft(RecordSubject::Frame { chunk, frame }, bytes);
            self.check_len(draft.len())?;
            drafts.push(draft);
        }
        compaction::append_items(&self.shared, drafts)
    }

    /// Writes the payloads of entries that are not in this node's log. Such payloads either came
    /// with another replica's checkpoint or replace damaged ones. Returns the same as
    /// `append_frames`.
    pub async fn append_payloads(
        &self,
        payloads: Vec<(PayloadId, Bytes)>,
    ) -> Result<WrittenItems, LogError> {
        let bytes = payloads.iter().map(|(_, bytes)| bytes.len()).sum();
        let _permit = self.admit(Stream::Blob, bytes).await?;
        let mut drafts = Vec::with_capacity(payloads.len());
        for (id, bytes) in payloads {
            let draft = Draft::new(RecordSubject::MovedPayload { id }, Bytes::new(), bytes);
            self.check_len(draft.len())?;
            drafts.push(draft);
        }
        let queued = compaction::append_items(&self.shared, drafts)?;
        queued.await.unwrap_or(Err(LogError::Closed))
    }

    /// Reads and verifies an item. It does not block the thread.
    pub async fn read(&self, location: LogLocation, item: &LogItem) -> Result<Bytes, ReadError> {
        reader::read(&self.shared, location, item).await
    }

    /// Reads and verifies only the blocks of a frame that hold `wanted`. Returns `None` if the frame has
    /// no block checksums, if most of it is wanted, and after any failure. Use `read` then.
    pub async fn read_part(
        &self,
        location: LogLocation,
        item: &LogItem,
        wanted: Range<u32>,
    ) -> Option<Bytes> {
        reader::read_part(&self.shared, location, item, wanted).await
    }

    /// Reads the part of an item at an offset and length, for which the caller has a checksum. Returns
    /// `None` after any failure. `read` then finds the cause, or an intact mirror copy.
    pub async fn read_slice(
        &self,
        location: LogLocation,
        part: (u32, u32),
        is_intact: impl FnOnce(&[u8]) -> bool,
    ) -> Option<Bytes> {
        reader::read_slice(&self.shared, location, part, is_intact).await
    }

    /// As `read`, but from the device instead of the page cache.
    pub async fn read_uncached(
        &self,
        location: LogLocation,
        item: &LogItem,
    ) -> Result<Bytes, ReadError> {
        reader::read_uncached(&self.shared, location, item).await
    }

    /// As `read`, for data that is not read again. It stays out of the page cache.
    pub async fn read_once(
        &self,
        location: LogLocation,
        item: &LogItem,
    ) -> Result<Bytes, ReadError> {
        reader::read_once(&self.shared, location, item).await
    }

    /// Everything before this position is durable.
    pub fn durable_end(&self, stream: Stream) -> Position {
        self.shared.stream(stream).durable_end()
    }

    /// The positions up to which the location index is complete. The index has the payloads of each
    /// group's applied entries, and all items whose holds were dropped. Call this before starting a
    /// checkpoint of the index.
    pub fn complete_up_to(&self, applied: &[(GroupId, Option<u64>)]) -> CompleteUpTo {
        let mut meta = self.shared.stream(Stream::Meta).complete_up_to();
        let cells: Vec<_> = self
            .shared
            .groups
            .read()
            .iter()
            .map(|(g, c)| (*g, c.clone()))
            .collect();
        for (group, cell) in cells {
            let applied = applied
                .iter()
                .find(|(of, _)| *of == group)
                .and_then(|(_, index)| *index);
            let unapplied = cell.with(|log| {
                let first = log.range().start;
                log.position(applied.map_or(first, |applied| first.max(applied + 1)))
            });
            if let Some(position) = unapplied {
                let batch_starts = self.shared.stream(Stream::Meta).batch_starts.lock();
                meta = meta.min(batch_starts.at_or_before(position));
            }
        }
        CompleteUpTo {
            meta,
            blob: self.shared.stream(Stream::Blob).complete_up_to(),
        }
    }

    /// Bytes of cached entries.
    #[cfg(test)]
    pub(crate) fn cached_bytes(&self) -> usize {
        self.shared.cached.load(Ordering::Relaxed)
    }

    /// Makes everything queued so far durable, regardless of the fsync policy. Call it before a
    /// checkpoint of the location index, which must not reference records that are not durable.
    pub async fn sync(&self) -> Result<(), LogError> {
        let mut waiting = Vec::new();
        for stream in Stream::ALL {
            let (sender, receiver) = oneshot::channel();
            let ack: Ack = Box::new(move |result| drop(sender.send(result)));
            self.shared.stream(stream).queue.push(|ticket| Job {
                ticket,
                drafts: Vec::new(),
                sync: true,
                completion: Completion::Plain(ack),
            })?;
            waiting.push(receiver);
        }
        for receiver in waiting {
            receiver.await.unwrap_or(Err(LogError::Closed))?;
        }
        Ok(())
    }

    // ---- disk space and health

    /// Waits until `bytes` more may be queued. Keep the permit until they are settled, or until a
    /// deferred frame is written.
    pub async fn admit(&self, stream: Stream, bytes: usize) -> Result<Permit, LogError> {
        self.shared.admission.admit(stream, bytes).await
    }

    /// Whether frames of this many bytes would have to wait for `admit`.
    pub fn is_blob_queue_full(&self, bytes: u64) -> bool {
        self.shared.admission.is_full(Stream::Blob, bytes)
    }

    /// Whether the log is in a mirrored data directory, and so shares its disks with the packs.
    pub fn is_mirrored(&self) -> bool {
        self.shared.disk.mirror_copies(&self.shared.dir).is_some()
    }

    /// Waits until a command of this size may be routed to its group's leader, on any node. This is
    /// not a permit for this node's log. Hold it until the command has a result.
    pub async fn admit_command(&self, bytes: usize) -> Result<Permit, LogError> {
        self.shared.admission.admit_command(bytes).await
    }

    /// Free disk space as of the last check, and the space left in the reserved segments right now.
    /// The latter must be current: a burst of deletes can exhaust the segments between checks, and
    /// votes would then wait for space that nothing can free.
    pub fn room(&self) -> LogSpace {
        let room = *self.shared.room.lock();
        LogSpace {
            meta_left: keeper::left_in(&self.shared, Stream::Meta),
            blob_left: keeper::left_in(&self.shared, Stream::Blob),
            ..room
        }
    }

    /// Measures free disk space now.
    pub fn measure_room(&self) -> Result<LogSpace, LogError> {
        keeper::update_room(&self.shared)?;
        Ok(self.room())
    }

    /// Call this before writing a checkpoint. On a full disk, it frees the part of the reserved
    /// space that is kept for checkpoints. Hold the loan until the checkpoint is written. `None`:
    /// the disk has enough space.
    pub fn room_for_checkpoint(&self) -> Result<Option<OverlayLoan>, LogError> {
        self.space_for_checkpoint(u64::MAX)
    }

    /// As `room_for_checkpoint`, for a checkpoint that writes at most `bytes`.
    pub fn space_for_checkpoint(&self, bytes: u64) -> Result<Option<OverlayLoan>, LogError> {
        reserved_space::lend(&self.shared, bytes)
            .map_err(|error| io_error("freeing reserved space in", &self.shared.dir, error))
    }

    /// The memtable budget in bytes: the configured value, or less on a small disk.
    pub fn overlay_budget(&self) -> u64 {
        self.shared.options.overlay_budget
    }

    /// Whether an fsync has been pending for two seconds. The node should give up leadership until
    /// it completes.
    pub fn is_stalled(&self) -> bool {
        self.shared.is_stalled()
    }

    /// The p95 fsync latency of entries and votes over the last minute, excluding stalls.
    pub fn usual_fsync(&self) -> Duration {
        let times = &self.shared.stream(Stream::Meta).fsync_times;
        times.usual(clock::now())
    }

    /// The median fsync latency of entries and votes. `None`: there were too few recently.
    pub fn median_fsync(&self) -> Option<Duration> {
        self.shared.stream(Stream::Meta).recent_fsyncs.median()
    }

    /// Like `median_fsync`, however long ago the fsyncs were.
    pub fn last_median_fsync(&self) -> Option<Duration> {
        self.shared
            .stream(Stream::Meta)
            .recent_fsyncs
            .median_within(Duration::MAX)
    }

    /// Whether a write or an fsync has failed: see `LogError::Failed`.
    pub fn has_failed(&self) -> bool {
        self.shared.failure().is_some()
    }

    /// Resolves when a write or an fsync has failed. The process must then exit and recover.
    pub fn failed(&self) -> impl Future<Output = LogError> + Send + 'static {
        let shared = Arc::clone(&self.shared);
        async move { shared.failed().await }
    }

    pub fn metrics(&self, stream: Stream) -> StreamMetrics {
        self.shared.stream(stream).counters.read()
    }

    // ---- compaction

    /// All segments, ascending.
    pub fn segments(&self) -> Vec<SegmentInfo> {
        compaction::segments(&self.shared)
    }

    /// The items that were written to a sealed segment, live or not. Damage may cut the list short.
    pub fn contents_blocking(&self, stream: Stream, number: u32) -> Vec<(LogItem, Position)> {
        super::contents::list(&self.shared, stream, number)
    }

    /// Moves a segment's live items to the end of the blob stream, and reports their new locations
    /// to `live`.
    pub async fn empty_segment(
        &self,
        stream: Stream,
        number: u32,
        live: &dyn Liveness,
    ) -> Result<Moved, LogError> {
        compaction::empty(&self.shared, stream, number, live).await
    }

    /// Deletes a segment. Call it only once a durable checkpoint of the location index references
    /// nothing in it. Current readers keep their open file. `false`: the log still needs the
    /// segment, or it no longer exists.
    pub async fn unlink(&self, stream: Stream, number: u32) -> Result<bool, LogError> {
        compaction::unlink(&self.shared, stream, number).await
    }
}

#[cfg(test)]
impl Log {
    /// Returns an open segment, like the one that a reader holds.
    pub(super) fn shared_segment(
        &self,
        stream: Stream,
        number: u32,
    ) -> Arc<super::segment::Segment> {
        let Shared { disk, dir, .. } = &*self.shared;
        let segment = self.shared.segments.open(&**disk, dir, stream, number);
        segment
            .ok()
            .flatten()
            .expect("the test names an existing segment")
    }
}
