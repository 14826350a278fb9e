//! Compares the files of an open log with the segments that it should have.
//!
//! Recovery opens only the segments that it scans. This check reads each remaining segment's header
//! once, and detects files that are deleted, truncated or restored while the log is open. A deleted
//! file that is still open has lost no data yet, so it is recreated from its descriptor.
//!
//! Always true:
//! * only the writer of a stream replaces its current segment;
//! * a segment that compaction deletes during a check is not reported.
//!
//! Elsewhere: whether anything needs a lost segment (`store::lost_segments`), how often this runs (`node::background::file_check`).

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use minikv_base::env::disk::Open;
use minikv_base::env::task;
use minikv_base::ids::GroupId;

use super::catalog::SegmentFile;
use super::damage::Damage;
use super::discover::{self, OpenError};
use super::error::LogError;
use super::location::{Position, Stream};
use super::loss::{LostSegment, SegmentFault};
use super::node_log::Log;
use super::segment::{Segment, io_error, is_out_of_resources};
use super::shared::Shared;

/// The result of `Log::check_files`.
#[derive(Clone, Debug, Default)]
pub struct FileCheck {
    /// Segments and segment headers that were damaged and have been rewritten.
    pub damage: Vec<Damage>,
    /// Other files that were rewritten, one message each.
    pub repaired: Vec<String>,
    /// The total number of segments.
    pub segments: usize,
}

impl Log {
    /// Lists the log directory, and reads the headers of at most `max_headers` segments that were not checked before.
    /// Afterwards `segment_fault` reports what is lost.
    pub async fn check_files(&self, max_headers: usize) -> Result<FileCheck, LogError> {
        let shared = Arc::clone(&self.shared);
        let checked = task::spawn_thread("log-check", check(shared, max_headers)).await;
        let mut checked = checked.map_err(|_| LogError::Closed)??;
        let is_suspect = |stream| self.shared.stream(stream).suspect.load(Ordering::Acquire) > 0;
        if Stream::ALL.into_iter().any(is_suspect) {
            // Request an fsync, which makes each writer check its segment file.
            self.sync().await?;
        }
        checked.damage.append(&mut self.shared.unreported.lock());
        Ok(checked)
    }

    /// A segment's known fault, if any. A segment that compaction has deleted counts as missing.
    /// Does not access the disk.
    pub fn segment_fault(&self, stream: Stream, number: u32) -> Option<LostSegment> {
        let fault = self.shared.segments.fault(stream, number)?;
        Some(LostSegment {
            stream,
            number,
            fault,
        })
    }

    /// The newest unpurged entry of a group that was stored in a segment that is now lost.
    pub fn last_entry_in_lost_segment(&self, group: GroupId) -> Option<u64> {
        let shared = &self.shared;
        let floor = Position(shared.floor.load(Ordering::Acquire)).segment();
        let current = shared.stream(Stream::Meta).spare.current();
        let is_lost = |number: &u32| shared.segments.fault(Stream::Meta, *number).is_some();
        let lost = (floor..current).rfind(is_lost)?;
        shared.find(group)?.with(|log| {
            let is_affected = |at: Position| at.segment() <= lost;
            log.range()
                .rfind(|index| log.position(*index).is_some_and(is_affected))
        })
    }

    /// Pads a truncated segment to its full length, so that it is no longer reported. Call it only when nothing needs the bytes
    /// that were cut off. Returns `false` if the log itself still needs the segment.
    pub async fn pad_segment(&self, stream: Stream, number: u32) -> Result<bool, LogError> {
        let shared = Arc::clone(&self.shared);
        let is_sealed = number < shared.stream(stream).spare.current();
        let floor = Position(shared.floor.load(Ordering::Acquire)).segment();
        if !is_sealed || (stream == Stream::Meta && number >= floor) {
            return Ok(false);
        }
        let padded = task::spawn_thread("log-check", async move {
            let _alone = shared.checking.lock().await;
            let path = shared.dir.join(Segment::name(stream, number));
            let opened = open_and_inspect(&shared, stream, number, Open::ReadWrite);
            let length = u64::from(opened?.segment.length);
            let failed = |error| io_error("padding", &path, error);
            let file = shared.disk.open(&path, Open::ReadWrite).map_err(failed)?;
            file.set_len(length).map_err(failed)?;
            file.sync_data().await.map_err(failed)?;
            let padded = SegmentFile {
                checked: true,
                ..SegmentFile::unchecked(length)
            };
            shared.segments.insert_closed(stream, number, padded);
            Ok(true)
        });
        padded.await.map_err(|_| LogError::Closed)?
    }
}

fn open_and_inspect(
    shared: &Shared,
    stream: Stream,
    number: u32,
    how: Open,
) -> Result<discover::InspectedSegment, OpenError> {
    discover::open_segment(
        &*shared.disk,
        &shared.dir,
        shared.log_id,
        stream,
        number,
        how,
    )
}

async fn check(shared: Arc<Shared>, max_headers: usize) -> Result<FileCheck, LogError> {
    let _alone = shared.checking.lock().await;
    if shared.stopping() {
        return Err(LogError::Closed);
    }
    // Read the catalog before listing the directory, so that a segment created during the check
    // does not look deleted.
    let known = Stream::ALL.map(|stream| shared.segments.files(stream));
    let listed = discover::list(&*shared.disk, &shared.dir)?.segments;
    let mut result = FileCheck::default();
    for (stream, (known, listed)) in Stream::ALL.into_iter().zip(known.into_iter().zip(listed)) {
        result.segments += known.len();
        compare(&shared, stream, known, listed).await;
    }
    let unchecked = Stream::ALL.into_iter().flat_map(|stream| {
        let files = shared.segments.files(stream).into_iter();
        files.filter_map(move |(number, file)| (!file.checked).then_some((stream, number)))
    });
    for (stream, number) in unchecked.take(max_headers).collect::<Vec<_>>() {
        let damage = check_header(&shared, stream, number).await;
        result.damage.extend(damage);
    }
    for name in shared.manifest.restore(&*shared.disk, &shared.dir).await? {
        let line = format!("{name} was deleted or truncated and has been rewritten");
        result.repaired.push(line);
    }
    Ok(result)
}

/// Brings the catalog in line with the directory.
async fn compare(
    shared: &Shared,
    stream: Stream,
    known: Vec<(u32, SegmentFile)>,
    mut listed: BTreeMap<u32, u64>,
) {
    let newest = known.last().map_or(0, |(number, _)| *number);
    for (number, file) in known {
        let length = listed.remove(&number);
        // A read may detect a truncation before a listing does.
        let last_seen = match file.fault {
            Some(SegmentFault::Truncated { length }) => length,
            _ => file.length,
        };
        if length == Some(last_seen) {
            continue;
        }
        let state = shared.stream(stream);
        match length {
            _ if number == newest => state.suspect.store(number, Ordering::Release),
            Some(length) => {
                let changed = SegmentFile {
                    fault: file.fault,
                    ..SegmentFile::unchecked(length)
                };
                shared.segments.insert_closed(stream, number, changed);
                let damage = check_header(shared, stream, number).await;
                shared.unreported.lock().extend(damage);
            }
            None => restore_or_forget(shared, stream, number).await,
        }
    }
    // An operator has restored these files.
    for (number, length) in listed.range(..newest) {
        let file = SegmentFile::unchecked(*length);
        shared.segments.insert_closed(stream, *number, file);
    }
}

async fn restore_or_forget(shared: &Shared, stream: Stream, number: u32) {
    let is_intact = shared.segments.fault(stream, number).is_none();
    let Some(open) = shared.segments.cached(stream, number).filter(|_| is_intact) else {
        shared.segments.remove(stream, number);
        return;
    };
    // After a failure the descriptor still serves reads, and the next check tries again.
    if let Err(error) = restore(shared, &open, open.length).await {
        let damage = Damage::of_file(stream, number, error.to_string());
        shared.unreported.lock().push(damage);
    }
}

/// Recreates a segment's file from the first `used` bytes of its open descriptor.
pub(super) async fn restore(
    shared: &Shared,
    open: &Segment,
    used: u32,
) -> Result<Arc<Segment>, LogError> {
    let copy = open.copy(&*shared.disk, &shared.dir, shared.log_id, used);
    let failed = |cause| io_error("restoring the deleted or truncated", &open.path, cause);
    let copy = Arc::new(copy.await.map_err(|error| failed(error.into_cause()))?);
    shared.segments.insert(Arc::clone(&copy));
    let what = format!(
        "log/{} was deleted or truncated while in use, and was restored from the open file; check it with `minikv verify --deep`",
        Segment::name(open.stream, open.number)
    );
    let damage = Damage::of_file(open.stream, open.number, what);
    shared.unreported.lock().push(damage);
    Ok(copy)
}

/// Checks a segment's header. Returns damage only if it does not make the segment count as lost.
async fn check_header(shared: &Shared, stream: Stream, number: u32) -> Option<Damage> {
    let (fault, damage) = match open_and_inspect(shared, stream, number, Open::ReadWrite) {
        Ok(inspected) => match inspected.truncated_to {
            Some(length) => (Some(SegmentFault::Truncated { length }), None),
            None if inspected.header_damaged => {
                let repaired = discover::repair_header(&inspected.segment, shared.log_id).await;
                (None, Some(repaired))
            }
            None => (None, None),
        },
        Err(OpenError::Io { cause, .. }) if cause.kind() == io::ErrorKind::NotFound => {
            shared.segments.remove(stream, number);
            return None;
        }
        Err(OpenError::Io { cause, .. }) if is_out_of_resources(&cause) => return None,
        Err(OpenError::Foreign { what, .. }) => {
            // Close the segment and leave it unchecked, because the correct file has the same
            // length and only its header would show that it was restored.
            let mut file = shared.segments.file(stream, number)?;
            file.fault = Some(SegmentFault::Overwritten(what.into()));
            shared.segments.insert_closed(stream, number, file);
            return None;
        }
        // The records may still be readable. Those that are not are reported when they are read.
        Err(error) => (None, Some(Err(error.into()))),
    };
    shared.segments.update(stream, number, |file| {
        (file.checked, file.fault) = (true, fault);
    });
    let failed = |error: LogError| Damage::of_file(stream, number, error.to_string());
    damage.map(|damage| damage.unwrap_or_else(failed))
}
