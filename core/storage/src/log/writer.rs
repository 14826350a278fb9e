//! The writer of one stream: takes the queued jobs, writes them as one batch, makes it durable, and acknowledges them.
//!
//! ```text
//!   queue -> lay out one batch -> one vectored write -> one fdatasync -> locations, watermark, acks -> queue ...
//! ```
//! It runs on its own thread and is the only writer of its stream. Callers have already computed
//! their records' checksums. While an fsync runs, the next batch accumulates in the queue.
//!
//! Always true:
//! * nothing is acknowledged before the fsync that covers it has returned `Ok`, unless the fsync
//!   policy allows it. The frames of a long upload share a later fsync (`deferred`);
//! * a failed write or fsync is never retried. The kernel may have dropped the unwritten pages, and
//!   a second fsync would succeed without them. The log has failed, and pending records are never
//!   acknowledged;
//! * a segment is sealed and fsynced before the next one is written to, and a meta segment begins
//!   with standing records;
//! * the manifest names a segment before anything in it is acknowledged as durable, and a segment
//!   that was deleted while in use is restored first;
//! * on a full disk, frames and moved items are rejected. Entries and votes wait for space, because
//!   an error would stop their Raft instance; they are rejected only when the log is closed;
//! * an idle stream ends with an empty batch, whose header records the durable end.

use std::collections::VecDeque;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use minikv_base::env::clock::{self, Instant};

use super::batch::{self, BatchSequence};
use super::deferred::{self, DeferredFrames};
use super::error::LogError;
use super::file_check;
use super::ledger::{Ledger, Standing};
use super::location::{Position, Stream};
use super::options::FsyncPolicy;
use super::queue::{Completion, Job, Ready};
use super::record::{Draft, RecordSubject};
use super::segment::{FIRST_BATCH, Segment, io_error};
use super::shared::{Cell, Hold, Shared, WrittenItems};

/// A job that is not fully written yet.
struct Pending {
    job: Job,
    /// The positions of the records written so far.
    positions: Vec<Position>,
    /// Set for a job whose caller receives locations.
    hold: Option<Hold>,
}

pub(super) struct Writer {
    shared: Arc<Shared>,
    stream: Stream,
    segment: Arc<Segment>,
    /// Whether the manifest already names the current segment.
    in_manifest: bool,
    /// The offset of the next batch.
    offset: u32,
    sequence: BatchSequence,
    ledger: Ledger,
    backlog: VecDeque<Pending>,
    deferred: DeferredFrames,
    /// When the first batch after the last fsync was written.
    unsynced_since: Option<Instant>,
    synced_at: Instant,
    /// The time of an fsync that no later batch header has recorded yet.
    uncovered_since: Option<Instant>,
}

enum Next {
    Jobs,
    Sync,
    EmptyBatch,
    Close,
}

impl Writer {
    /// Creates a writer that appends to `segment` at `offset`. Everything before `offset` must be
    /// durable.
    pub(super) fn new(
        shared: Arc<Shared>,
        segment: Arc<Segment>,
        offset: u32,
        sequence: BatchSequence,
        ledger: Ledger,
    ) -> Writer {
        let writer = Writer {
            stream: sequence.stream,
            shared,
            segment,
            in_manifest: true,
            offset,
            sequence,
            ledger,
            backlog: VecDeque::new(),
            deferred: DeferredFrames::default(),
            unsynced_since: None,
            synced_at: clock::now(),
            uncovered_since: None,
        };
        writer.expect_appends();
        writer.publish_room();
        writer
    }

    /// Chunk frames bypass the page cache. Meta records do not: they are small, and are read again
    /// for lagging replicas.
    fn expect_appends(&self) {
        if self.stream == Stream::Blob {
            self.segment.file.expect_appends();
        }
    }

    /// Runs until the queue is closed and empty, or a write fails.
    pub(super) async fn run(mut self) {
        let worked = AssertUnwindSafe(self.work()).catch_unwind().await;
        match &worked {
            Ok(Err(error)) if !self.shared.abandoned() => self.shared.fail(error.clone()),
            Ok(_) => {}
            // If the thread just exited, callers would wait forever on a node that looks healthy.
            Err(_) => {
                let what = format!("the {} writer panicked", self.stream);
                self.shared.fail(LogError::Failed(what.into()));
            }
        }
        // Closed or failed: the jobs that are left were not written.
        let error = self.shared.failure().unwrap_or(LogError::Closed);
        let queue = &self.shared.stream(self.stream).queue;
        queue.close(error.clone());
        let mut rest: VecDeque<Job> = self.backlog.drain(..).map(|pending| pending.job).collect();
        queue.take(usize::MAX, &mut rest);
        self.deferred.fail(&error);
        rest.into_iter().for_each(|job| job.fail(&error));
        self.shared.stream(self.stream).settled.fail(&error);
        if let Err(panic) = worked {
            std::panic::resume_unwind(panic);
        }
    }

    async fn work(&mut self) -> Result<(), LogError> {
        loop {
            let next = self.next().await;
            if self.shared.abandoned() {
                return Ok(());
            }
            match next {
                Next::Jobs => self.write_queued().await?,
                Next::Sync => self.sync().await?,
                Next::EmptyBatch => self.write_empty_batch().await?,
                Next::Close => {
                    self.sync().await?;
                    return self.write_empty_batch().await;
                }
            }
            if let Some(error) = self.shared.failure() {
                return Err(error);
            }
        }
    }

    async fn next(&mut self) -> Next {
        if !self.backlog.is_empty() {
            return Next::Jobs;
        }
        let queue = &self.shared.stream(self.stream).queue;
        let (deadline, then) = match (
            self.shared.options.fsync,
            self.unsynced_since,
            self.uncovered_since,
        ) {
            (FsyncPolicy::Always, Some(since), _) => (since + deferred::MAX_WAIT, Next::Sync),
            (FsyncPolicy::Interval(every), Some(_), _) => (self.synced_at + every, Next::Sync),
            (_, None, Some(since)) => (
                since + self.shared.options.empty_batch_delay,
                Next::EmptyBatch,
            ),
            _ => {
                return match queue.ready().await {
                    Ready::Jobs => Next::Jobs,
                    Ready::Closed => Next::Close,
                };
            }
        };
        match clock::timeout_at(deadline, queue.ready()).await {
            Ok(Ready::Jobs) => Next::Jobs,
            Ok(Ready::Closed) => Next::Close,
            Err(_) => then,
        }
    }

    /// Writes one batch of queued records.
    async fn write_queued(&mut self) -> Result<(), LogError> {
        let max_bytes = self.shared.options.batch_bytes(self.stream);
        let mut taken = VecDeque::new();
        self.shared
            .stream(self.stream)
            .queue
            .take(max_bytes, &mut taken);
        self.backlog.extend(taken.into_iter().map(|job| Pending {
            positions: Vec::with_capacity(job.drafts.len()),
            hold: None,
            job,
        }));
        if !self.first_fits() {
            // Wait for a spare before sealing, so that on a full disk this segment stays open for
            // records that still fit.
            if self.stream == Stream::Blob {
                match self.wait_for_spare().await {
                    Err(LogError::Full) => {
                        self.refuse_items();
                        return Ok(());
                    }
                    waited => waited?,
                }
            }
            self.roll().await?;
        }

        let (counts, sync) = self.choose_records(max_bytes);
        if counts.iter().all(|count| *count == 0) {
            // Only jobs without records remain; they request an fsync.
            if sync {
                self.sync().await?;
            }
            self.finish_written();
            return Ok(());
        }
        let chosen = self
            .backlog
            .iter()
            .zip(&counts)
            .flat_map(|(pending, count)| {
                let from = pending.positions.len();
                &pending.job.drafts[from..from + count]
            });
        let drafts: Vec<&Draft> = chosen.collect();
        let position = self.position();
        let durable_end = self.shared.stream(self.stream).durable_end();
        let batch = batch::lay_out(&self.sequence, 0, position, durable_end, drafts.into_iter());
        self.shared
            .stream(self.stream)
            .batch_starts
            .lock()
            .note(position);

        let mut positions = batch.positions.iter();
        let mut may_wait = true;
        for (pending, count) in self.backlog.iter_mut().zip(counts) {
            pending.positions.extend(positions.by_ref().take(count));
            may_wait &= count == 0 || matches!(pending.job.completion, Completion::Deferred(..));
            if count > 0
                && pending.hold.is_none()
                && matches!(
                    pending.job.completion,
                    Completion::Items(_) | Completion::Deferred(..)
                )
            {
                // Take the hold before the fsync, so that the location index is never marked
                // complete up to here too early.
                pending.hold = Some(Shared::hold(&self.shared, self.stream, position));
            }
        }
        let may_wait = may_wait && self.deferred.admit(batch.length as usize);
        let sync = sync || self.fsync_is_due(may_wait);
        self.write(batch, sync).await?;
        if sync {
            self.uncovered_since = Some(clock::now());
        }
        self.finish_written();
        Ok(())
    }

    fn fsync_is_due(&self, may_wait: bool) -> bool {
        match self.shared.options.fsync {
            FsyncPolicy::Always => {
                !may_wait
                    || self
                        .unsynced_since
                        .is_some_and(|since| since.elapsed() >= deferred::MAX_WAIT)
            }
            FsyncPolicy::Interval(every) => self.synced_at.elapsed() >= every,
            FsyncPolicy::Never => false,
        }
    }

    fn position(&self) -> Position {
        Position::new(self.segment.number, self.offset)
    }

    /// The maximum size of a batch here, leaving space for the sealing batch after it.
    fn room(&self) -> usize {
        ((self.segment.length - self.offset) as usize).saturating_sub(batch::EMPTY)
    }

    fn first_fits(&self) -> bool {
        let first = self
            .backlog
            .iter()
            .find_map(|pending| pending.job.drafts.get(pending.positions.len()));
        first.is_none_or(|draft| batch::HEADER + batch::ROW + draft.len() <= self.room())
    }

    /// How many records of each pending job go into the next batch, and whether one of them needs an fsync. Notes
    /// them in the ledger.
    fn choose_records(&mut self, max_bytes: usize) -> (Vec<usize>, bool) {
        let (room, position) = (self.room(), self.position());
        let mut length = batch::HEADER;
        let mut counts = Vec::with_capacity(self.backlog.len());
        let mut sync = false;
        for pending in &mut self.backlog {
            let from = pending.positions.len();
            let mut count = 0;
            for draft in &mut pending.job.drafts[from..] {
                if let RecordSubject::Standing { group } = draft.subject {
                    // This record comes from `declare_repaired` or `declare_tail_lost`. Its other
                    // fields are known only now, so fill them in.
                    let tail_lost = Standing::decode(&draft.head).is_some_and(|it| it.tail_lost);
                    *draft = standing(&self.ledger, group, Some(tail_lost));
                }
                let after = length + batch::ROW + draft.len();
                if after > room || (after > max_bytes && length > batch::HEADER) {
                    break;
                }
                length = after;
                count += 1;
                let shared = &self.shared;
                self.ledger
                    .note(&draft.subject, &draft.head, position, |group, index| {
                        let position = shared.find(group)?.with(|log| log.position(index))?;
                        let batch_starts = shared.stream(Stream::Meta).batch_starts.lock();
                        Some(batch_starts.at_or_before(position))
                    });
            }
            counts.push(count);
            sync |= pending.job.sync && (count > 0 || pending.job.drafts.is_empty());
            if from + count < pending.job.drafts.len() {
                break;
            }
        }
        (counts, sync)
    }

    /// Appends a batch, and fsyncs it if `sync` is set.
    async fn write(&mut self, batch: batch::EncodedBatch, sync: bool) -> Result<(), LogError> {
        let state = self.shared.stream(self.stream);
        let file = &self.segment.file;
        let began = clock::now();
        state.begin_io(began);
        let mut result = file.write_at(&batch.parts, u64::from(self.offset)).await;
        if result.is_ok() && sync {
            result = file.sync_data().await;
            minikv_base::planted!("failed-fsync-is-tried-again" => if result.is_err() { result = file.sync_data().await });
        }
        state.end_io();
        result.map_err(|cause| write_failed("writing", &self.segment, cause))?;
        if let Some(error) = self.shared.failure() {
            return Err(error);
        }
        state.counters.wrote(batch.positions.len(), batch.length);
        let took = began.elapsed();
        if sync {
            state.synced(took);
        }
        self.offset += batch.length;
        self.sequence.number += 1;
        self.unsynced_since.get_or_insert(began);
        if sync {
            self.secure_segment().await?;
            self.synced(took);
        }
        self.publish_room();
        Ok(())
    }

    async fn sync(&mut self) -> Result<(), LogError> {
        if self.unsynced_since.is_none() {
            return self.restore_if_lost().await;
        }
        let state = self.shared.stream(self.stream);
        let began = clock::now();
        state.begin_io(began);
        let result = self.segment.file.sync_data().await;
        state.end_io();
        let took = began.elapsed();
        state.synced(took);
        result.map_err(|cause| write_failed("fsyncing", &self.segment, cause))?;
        if let Some(error) = self.shared.failure() {
            return Err(error);
        }
        self.secure_segment().await?;
        self.synced(took);
        self.uncovered_since = Some(clock::now());
        Ok(())
    }

    /// After an fsync, makes sure that the next start finds the segment or knows that it is lost.
    async fn secure_segment(&mut self) -> Result<(), LogError> {
        self.restore_if_lost().await?;
        minikv_base::planted!("new-segment-not-in-manifest" => return Ok(()));
        if !self.in_manifest {
            let state = self.shared.stream(self.stream);
            state.begin_io(clock::now());
            let manifest = &self.shared.manifest;
            let advanced = manifest.advance(&self.shared, self.stream, self.segment.number);
            let advanced = advanced.await;
            state.end_io();
            advanced.map_err(fatal)?;
            self.in_manifest = true;
        }
        Ok(())
    }

    /// Restores the current segment's file if it was deleted or truncated. An fsync of a deleted
    /// file succeeds, but its bytes are lost when the process exits.
    async fn restore_if_lost(&mut self) -> Result<(), LogError> {
        let suspect = &self.shared.stream(self.stream).suspect;
        if suspect.swap(0, Ordering::AcqRel) == self.segment.number
            || self.segment.file.is_deleted()
        {
            self.restore().await?;
        }
        Ok(())
    }

    async fn restore(&mut self) -> Result<(), LogError> {
        let restored = file_check::restore(&self.shared, &self.segment, self.offset);
        self.segment = restored.await.map_err(fatal)?;
        self.expect_appends();
        Ok(())
    }

    /// Records that everything written so far is durable.
    fn synced(&mut self, took: Duration) {
        self.unsynced_since = None;
        self.synced_at = clock::now();
        let end = self.position();
        if self.stream == Stream::Meta {
            let here = Position::new(self.segment.number, FIRST_BATCH);
            let floor = self.ledger.floor().unwrap_or(here).min(here);
            self.shared.floor.store(floor.0, Ordering::Release);
        }
        self.shared.stream(self.stream).set_durable_end(end);
        self.deferred.synced(took);
    }

    /// Records on disk how far the last fsync reached.
    async fn write_empty_batch(&mut self) -> Result<(), LogError> {
        if self.uncovered_since.take().is_none() || self.room() < batch::EMPTY {
            return Ok(());
        }
        let batch = self.empty_batch(0);
        self.write(batch, true).await
    }

    fn empty_batch(&self, flags: u16) -> batch::EncodedBatch {
        let durable_end = self.shared.stream(self.stream).durable_end();
        batch::lay_out(
            &self.sequence,
            flags,
            self.position(),
            durable_end,
            [].iter(),
        )
    }

    /// Seals this segment and continues in the next. The fsync of the seal covers everything written before it.
    async fn roll(&mut self) -> Result<(), LogError> {
        let seal = self.empty_batch(batch::SEALED);
        self.write(seal, true).await?;
        self.segment.file.end_appends();
        let next = self.next_segment().await?;
        self.shared.segments.insert(Arc::clone(&next));
        self.segment = next;
        self.in_manifest = false;
        self.offset = FIRST_BATCH;
        let length = self.segment.file.len();
        let length = length.map_err(|cause| write_failed("opening", &self.segment, cause))?;
        if length < u64::from(self.segment.length) {
            self.restore().await?;
        }
        self.expect_appends();
        let state = self.shared.stream(self.stream);
        let position = self.position();
        // Recovery never begins before the oldest unpurged entry, and seldom before the last segment of the blob stream.
        let oldest_start = match self.stream {
            Stream::Meta => Position(self.shared.floor.load(Ordering::Acquire)).segment(),
            Stream::Blob => self.segment.number - 1,
        };
        {
            let mut batch_starts = state.batch_starts.lock();
            batch_starts.forget_before(oldest_start);
            batch_starts.note(position);
        }
        if self.stream == Stream::Meta {
            let drafts = standing_set(&self.ledger);
            let durable_end = state.durable_end();
            let batch = batch::lay_out(
                &self.sequence,
                batch::STANDING,
                position,
                durable_end,
                drafts.iter(),
            );
            self.write(batch, true).await?;
        }
        self.publish_room();
        self.shared.wake_keeper.notify_one();
        Ok(())
    }

    /// Takes the spare. Waits if the keeper has not created it yet because the disk is full or
    /// slow.
    async fn next_segment(&mut self) -> Result<Arc<Segment>, LogError> {
        loop {
            let state = self.shared.stream(self.stream);
            // Count the spare before taking it: the remaining space must not appear to be zero in
            // between, or deletes would be rejected.
            let length = state.spare.peek(|spare| spare.map_or(0, |it| it.length));
            state.left.store(length, Ordering::Release);
            if let Some(spare) = state.spare.take() {
                assert_eq!(
                    spare.number,
                    self.segment.number + 1,
                    "segment numbers must be consecutive"
                );
                return Ok(spare);
            }
            self.wait_for_spare().await?;
        }
    }

    /// Waits for a spare. Fails with `Full` if the keeper found no space for one and this stream
    /// does not wait for space.
    async fn wait_for_spare(&mut self) -> Result<(), LogError> {
        let state = self.shared.stream(self.stream);
        let is_there = || state.spare.peek(|spare| spare.is_some());
        if is_there() {
            return Ok(());
        }
        // Ignore an earlier failure: space may have been freed since.
        state.spare.take_no_room();
        self.shared.wake_keeper.notify_one();
        while !is_there() {
            if let Some(error) = self.shared.failure() {
                return Err(error);
            }
            if self.shared.abandoned() {
                return Err(LogError::Closed);
            }
            let gives_up = self.stream == Stream::Blob || state.queue.is_closed();
            if state.spare.take_no_room() && gives_up {
                return Err(LogError::Full);
            }
            state.spare.changed().await;
        }
        Ok(())
    }

    /// Fails the jobs that still have records to write. Their already written records get no
    /// location, as after a crash.
    fn refuse_items(&mut self) {
        for pending in std::mem::take(&mut self.backlog) {
            match pending.job.drafts.is_empty() {
                true => self.backlog.push_back(pending),
                false => pending.job.fail(&LogError::Full),
            }
        }
    }

    fn publish_room(&self) {
        let state = self.shared.stream(self.stream);
        state.left.store(self.room() as u32, Ordering::Release);
    }

    /// Completes the jobs whose records are all written.
    fn finish_written(&mut self) {
        let mut acks = Vec::new();
        let mut settled = 0;
        while self
            .backlog
            .front()
            .is_some_and(|p| p.positions.len() == p.job.drafts.len())
            && let Some(Pending {
                job,
                positions,
                hold,
            }) = self.backlog.pop_front()
        {
            match job.completion {
                Completion::Entries { cell, first, ack } => {
                    cell.with(|log| log.placed(first, job.ticket, &positions));
                    acks.push(ack);
                }
                Completion::Plain(ack) => acks.push(ack),
                Completion::Items(sender) => {
                    let locations = locations(self.stream, &job.drafts, &positions);
                    // If the caller has stopped waiting, this drops the hold.
                    let _ = sender.send(Ok(WrittenItems { locations, hold }));
                }
                Completion::Deferred(sender, until_written) => {
                    drop(until_written);
                    let locations = locations(self.stream, &job.drafts, &positions);
                    let items = WrittenItems { locations, hold };
                    if self.unsynced_since.is_some()
                        && self.shared.options.fsync == FsyncPolicy::Always
                    {
                        self.deferred.push(sender, items);
                        continue;
                    }
                    let _ = sender.send(Ok(items));
                }
            }
            settled = settled.max(job.ticket);
        }
        if settled > 0 {
            self.shared.stream(self.stream).settled.advance(settled);
        }
        for ack in acks {
            ack(Ok(()));
        }
        self.evict();
    }

    /// Evicts the oldest cached entries when the cache is too large.
    fn evict(&self) {
        let limit = self.shared.options.cache_bytes;
        let cached = || self.shared.cached.load(Ordering::Relaxed);
        if self.stream != Stream::Meta || cached() <= limit {
            return;
        }
        let cells: Vec<Arc<Cell>> = self.shared.groups.read().values().cloned().collect();
        // Every group drops the same share, so that one with many entries does not push out the newest ones of the
        // others.
        for cell in cells {
            cell.with(|log| {
                let keep = log.cached_bytes() / 8 * 7;
                while log.cached_bytes() > keep && log.evict_one().is_some() {}
            });
        }
    }
}

/// A group's standing record. `tail_lost` is the value that a caller declared, if any.
/// `Some(false)` means that the group is repaired.
fn standing(ledger: &Ledger, group: minikv_base::ids::GroupId, tail_lost: Option<bool>) -> Draft {
    let mut standing = ledger.groups.get(&group).cloned().unwrap_or_default();
    if let Some(tail_lost) = tail_lost {
        standing.vote_lost &= tail_lost;
        standing.tail_lost = tail_lost;
    }
    Draft::new(
        RecordSubject::Standing { group },
        standing.encode(),
        Default::default(),
    )
}

pub(super) fn standing_set(ledger: &Ledger) -> Vec<Draft> {
    ledger
        .groups
        .keys()
        .map(|group| standing(ledger, *group, None))
        .collect()
}

fn locations(stream: Stream, drafts: &[Draft], positions: &[Position]) -> Vec<super::LogLocation> {
    let drafts = drafts.iter().zip(positions);
    drafts
        .map(|(draft, position)| super::LogLocation {
            stream,
            position: *position,
            len: draft.payload.len() as u32,
        })
        .collect()
}

/// Builds the fatal error for a failed write or fsync, after which the state of the stream's tail
/// is unknown.
fn write_failed(step: &str, segment: &Segment, cause: std::io::Error) -> LogError {
    fatal(io_error(step, &segment.path, cause))
}

fn fatal(error: LogError) -> LogError {
    LogError::Failed(error.to_string().into())
}
