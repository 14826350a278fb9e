//! Opens the log after a crash.
//!
//! ```text
//!   find segments -> find where to begin -> scan and replay -> write the intact records behind D again, fsync
//!     -> name the unused segments again, fsync
//!     -> append an opening batch (a new incarnation; meta: with standing records), fsync -> return
//! ```
//! D is the durable end: everything before it was fsynced (see `scan`). After a process kill the bytes behind D may
//! only be in the page cache, and a later power cut would lose them. So they are written again and fsynced before
//! they are used, returned or applied.
//!
//! The opening batch marks the cut. A reader that expects a record and finds a batch of a higher incarnation knows
//! that recovery ended there. Old bytes behind it have an older stamp and are never valid again.
//!
//! Always true:
//! * recovery may crash at any operation and run again: it writes the same bytes to the same places, or one batch
//!   behind the last intact record;
//! * it never writes before D;
//! * it does not change a log that a newer program has written to.
//!
//! Elsewhere: the segments (`discover`), the scan (`scan`, `replay`), appending again (`resume`).

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::damage::{Damage, DamageScope, FoundItem, Recovered};
use super::discover::{find_segments, first_batch_from, meta_start};
use super::error::LogError;
use super::group_log::GroupLog;
use super::growth::SegmentLengths;
use super::ledger::Ledger;
use super::place::{Position, Stream};
use super::replay::{Replay, ReplayResult};
use super::resume::{Tail, resume};
use super::scan::{Scan, ScanEnd};
use super::segment::{FIRST_BATCH, Segment, io_error};
use super::shared::BatchStarts;
use super::writer::standing_set;
use crate::env::disk::Disk;
use crate::ids::GroupId;

pub(super) struct RecoveredLog {
    pub log_id: u64,
    pub segments: Vec<Arc<Segment>>,
    pub tails: [Tail; 2],
    pub groups: BTreeMap<GroupId, GroupLog>,
    pub ledger: Ledger,
    pub recovered: Recovered,
    pub items: Vec<FoundItem>,
}

/// Where recovery works.
pub(super) struct LogDir<'a> {
    pub disk: &'a dyn Disk,
    pub dir: &'a Path,
    pub log_id: u64,
    pub lengths: SegmentLengths,
    /// Of the next segment.
    pub segment_bytes: u32,
}

/// The segments of one stream.
pub(super) type SegmentsByNumber = BTreeMap<u32, Arc<Segment>>;

/// Recovers the log in `dir`, or creates one. The table of places has the items before `complete`.
pub(super) async fn recover(
    disk: &dyn Disk,
    dir: &Path,
    lengths: SegmentLengths,
    complete: [Position; 2],
) -> Result<RecoveredLog, LogError> {
    disk.create_dir_all(dir)
        .map_err(|error| io_error("making", dir, error))?;
    if let Some(parent) = dir.parent() {
        let synced = disk.sync_dir(parent).await;
        synced.map_err(|error| io_error("fsyncing", parent, error))?;
    }
    let mut recovered = Recovered::default();
    let (log_id, [mut meta, mut blob]) = find_segments(disk, dir, &mut recovered).await?;
    let log_dir = LogDir {
        disk,
        dir,
        log_id,
        lengths,
        segment_bytes: lengths.next(meta.values().chain(blob.values()).map(|it| it.length)),
    };

    let start = meta_start(&log_dir, &meta, complete[0])?;
    let (meta_end, replayed) = replay(&log_dir, Stream::Meta, &meta, start, complete[0])?;
    let start = first_batch_from(&blob, complete[1]);
    let (blob_end, replayed_blob) = replay(&log_dir, Stream::Blob, &blob, start, complete[1])?;

    recovered.scanned = meta_end.scanned + blob_end.scanned;
    recovered.damage.extend(replayed.damage);
    recovered.damage.extend(replayed_blob.damage);
    recovered.truncated = replayed.truncated;
    let groups = replayed.groups.iter();
    recovered.groups = groups.map(|(group, log)| (*group, log.state())).collect();

    let standing = standing_set(&replayed.ledger);
    let mut ends = Vec::new();
    let meta_tail = resume(
        &log_dir,
        Stream::Meta,
        &mut meta,
        meta_end,
        replayed.batch_starts,
        &standing,
        &mut ends,
    )
    .await?;
    let blob_tail = resume(
        &log_dir,
        Stream::Blob,
        &mut blob,
        blob_end,
        replayed_blob.batch_starts,
        &[],
        &mut ends,
    )
    .await?;
    recovered.ends = ends;

    let mut items = replayed.items;
    items.extend(replayed_blob.items);
    Ok(RecoveredLog {
        log_id,
        segments: meta.into_values().chain(blob.into_values()).collect(),
        tails: [meta_tail, blob_tail],
        groups: replayed.groups,
        ledger: replayed.ledger,
        recovered,
        items,
    })
}

/// Scans and replays a stream from `start`, or from an earlier position if there is no valid batch behind `start`.
fn replay(
    log_dir: &LogDir<'_>,
    stream: Stream,
    segments: &SegmentsByNumber,
    start: Position,
    complete: Position,
) -> Result<(ScanEnd, ReplayResult), LogError> {
    let first = segments
        .keys()
        .next()
        .map_or(start, |first| Position::new(*first, FIRST_BATCH));
    let mut tries = vec![start, Position::new(start.segment(), FIRST_BATCH), first];
    tries.dedup();
    let mut outcome = None;
    for start in tries {
        let batch_starts = BatchStarts::new(log_dir.segment_bytes);
        let mut replay = Replay::new(stream, start, complete, batch_starts);
        let mut report = |found| replay.take(found);
        let end = Scan::new(segments, stream, log_dir.log_id, &mut report).run(start)?;
        let found_batches = end.any;
        outcome = Some((end, replay.finish()));
        if found_batches {
            break;
        }
    }
    let (end, mut out) = outcome.ok_or(LogError::Closed)?;
    // When the table of places was written, a durable batch began at `complete`.
    if complete > Position::ZERO && end.position <= complete {
        out.damage.push(Damage {
            stream,
            position: end.position,
            scope: match stream {
                Stream::Meta => DamageScope::AllGroups,
                Stream::Blob => DamageScope::SomeItems,
            },
            what: format!("the stream ends before {complete}, which was durable"),
        });
        for (group, log) in &mut out.groups {
            log.tail_lost = true;
            log.vote_lost = true;
            if let Some(standing) = out.ledger.groups.get_mut(group) {
                standing.tail_lost = true;
                standing.vote_lost = true;
            }
        }
    }
    Ok((end, out))
}
