//! Opens the log after a crash.
//!
//! ```text
//!   list segments -> find where to begin -> scan and replay -> look for lost segments
//!     -> rewrite the intact records after D, fsync -> rename the unused segments, fsync
//!     -> append an opening batch (a new incarnation; meta: with standing records), fsync -> write the manifest -> return
//! ```
//! D is the durable end: everything before it was fsynced (see `scan`). After a process kill, the
//! bytes after D may exist only in the page cache, and a later power failure would lose them. They
//! are therefore rewritten and fsynced before they are used, returned or applied.
//!
//! The opening batch marks the truncation point. A reader that expects a record and finds a batch
//! with a higher incarnation knows that recovery ended there. Old bytes after it have an older
//! stamp and never become valid again.
//!
//! Always true:
//! * recovery may crash at any operation and run again: it writes the same bytes to the same
//!   positions, or one batch after the last intact record;
//! * it never writes before D;
//! * it changes nothing until both streams are scanned, so a log that it rejects is left untouched;
//! * the manifest accounts for a loss only after the standing records that mark the affected groups
//!   are durable.
//!
//! Elsewhere: the segments (`discover`), the scan (`scan`, `replay`), lost segments (`loss`),
//! resuming appends (`resume`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use minikv_base::env::disk::{Disk, Open};
use minikv_base::ids::GroupId;

use super::catalog::SegmentFile;
use super::damage::{Damage, DamageScope, FoundItem, Recovered};
use super::discover::{self, InspectedSegment, LogDirListing, first_batch_from, meta_start};
use super::error::LogError;
use super::group_log::GroupLog;
use super::growth::SegmentLengths;
use super::ledger::Ledger;
use super::location::{Position, Stream};
use super::loss::{self, Evidence, Losses, SegmentFault};
use super::manifest::LogManifest;
use super::options::{IfRecordsLost, LogOptions};
use super::replay::{Replay, ReplayResult};
use super::resume::{Tail, resume};
use super::scan::{Scan, ScanEnd};
use super::segment::{FIRST_BATCH, Segment, io_error, usable_length};
use super::shared::BatchStarts;
use super::writer::standing_set;

pub(super) struct RecoveredLog {
    /// The manifest, which is already durable.
    pub manifest: LogManifest,
    /// The segments, excluding the spares.
    pub segments: Vec<(Stream, u32, SegmentFile)>,
    /// Blob segments that are still lost, and whose items only a later start can index.
    pub unindexed: BTreeSet<u32>,
    pub tails: [Tail; 2],
    pub groups: BTreeMap<GroupId, GroupLog>,
    pub ledger: Ledger,
    pub recovered: Recovered,
    pub items: Vec<FoundItem>,
}

/// The log directory being recovered.
pub(super) struct LogDir<'a> {
    pub disk: &'a dyn Disk,
    pub dir: &'a Path,
    pub log_id: u64,
    pub lengths: SegmentLengths,
    /// The length of the next segment of each stream.
    pub next_lengths: [u32; 2],
}

impl LogDir<'_> {
    pub(super) fn open(&self, stream: Stream, number: u32) -> Result<InspectedSegment, LogError> {
        let LogDir {
            disk, dir, log_id, ..
        } = *self;
        Ok(discover::open_segment(
            disk,
            dir,
            log_id,
            stream,
            number,
            Open::ReadWrite,
        )?)
    }
}

/// The length of each segment file of one stream, by number.
pub(super) type FileLengths = BTreeMap<u32, u64>;

/// One stream after its scan.
pub(super) struct ScannedStream {
    pub stream: Stream,
    pub end: ScanEnd,
    pub batch_starts: BatchStarts,
    /// The newest segment that is known to have been used.
    pub newest: u32,
    pub losses: Losses,
}

/// Recovers the log in `dir`, or creates one. The location index already has the items before
/// `complete`.
pub(super) async fn recover(
    disk: &dyn Disk,
    dir: &Path,
    options: &LogOptions,
    lengths: SegmentLengths,
    complete: [Position; 2],
) -> Result<RecoveredLog, LogError> {
    if let Some(parent) = dir.parent() {
        let synced = disk.sync_dir(parent).await;
        synced.map_err(|error| io_error("fsyncing", parent, error))?;
    }
    let listing = discover::list(disk, dir)?;
    let stored = LogManifest::read(disk, dir)?;
    let mut manifest = match stored.manifest {
        Some(manifest) => manifest,
        None => infer_manifest(dir, &listing, discover::log_id(disk, dir, &listing)?),
    };
    let LogDirListing {
        segments: [mut meta_files, mut blob_files],
        drafts,
    } = listing;
    let all_lengths = [(Stream::Meta, &meta_files), (Stream::Blob, &blob_files)]
        .into_iter()
        .flat_map(|(stream, files)| {
            files
                .values()
                .map(move |length| (stream, usable_length(*length)))
        });
    let log_dir = LogDir {
        disk,
        dir,
        log_id: manifest.log_id,
        lengths,
        next_lengths: lengths.next(all_lengths),
    };

    let (meta, mut replayed) = scan(&log_dir, &manifest, Stream::Meta, &meta_files, complete[0])?;
    let (blob, replayed_blob) = scan(&log_dir, &manifest, Stream::Blob, &blob_files, complete[1])?;
    let affected = mark_affected_groups(&meta, &mut replayed, complete[0], &options.groups);
    let has_lost_segments = !meta.losses.segments.is_empty();
    if has_lost_segments && !affected.is_empty() && options.if_records_lost == IfRecordsLost::Fail {
        return Err(LogError::SegmentsLost {
            segments: meta.losses.segments.into(),
            groups: affected.into(),
        });
    }

    if let (Some(first), Some(last)) = (blob.losses.segments.first(), blob.losses.segments.last()) {
        manifest.unindexed = manifest.unindexed.max([first.number, last.number]);
    }
    let (mut items, unindexed) = scan_unindexed(&log_dir, &manifest, &blob_files, complete[1])?;

    let groups = replayed.groups.iter();
    let faults = stored.faults.iter();
    let mut recovered = Recovered {
        groups: groups.map(|(group, log)| (*group, log.state())).collect(),
        damage: [replayed.damage, replayed_blob.damage].concat(),
        lost: [&meta.losses.segments[..], &blob.losses.segments[..]].concat(),
        repaired: faults
            .map(|fault| format!("{fault} and has been rewritten"))
            .collect(),
        ends: Vec::new(),
        truncated: replayed.truncated,
        scanned: meta.end.scanned + blob.end.scanned,
    };
    if stored.manifest.is_none() && !meta_files.is_empty() {
        // Write the manifest now: from here on, a crash may leave gaps between segments, and the
        // manifest could no longer be inferred from the files.
        manifest.write(disk, dir).await?;
    }
    for draft in drafts {
        let removed = disk.remove(&draft);
        removed.map_err(|error| io_error("removing", &draft, error))?;
    }
    let last_lost = meta.losses.segments.last().map(|lost| lost.number);
    let standing = standing_set(&replayed.ledger);
    let tails = [
        resume(&log_dir, &mut meta_files, meta, &standing, &mut recovered).await?,
        resume(&log_dir, &mut blob_files, blob, &[], &mut recovered).await?,
    ];
    manifest.newest = tails.each_ref().map(|tail| tail.segment.number);
    manifest.accounted = last_lost.unwrap_or(manifest.accounted);
    // Write the manifest even if it is unchanged, because after a process kill it may exist only in
    // the page cache.
    manifest.write(disk, dir).await?;

    items.extend(replayed.items);
    items.extend(replayed_blob.items);
    Ok(RecoveredLog {
        manifest,
        segments: segment_files(&log_dir, [meta_files, blob_files], &recovered),
        unindexed,
        tails,
        groups: replayed.groups,
        ledger: replayed.ledger,
        recovered,
        items,
    })
}

/// Infers the manifest of a log that has none. A stream's highest segment is normally its spare,
/// which is created only after its predecessor. If the predecessor is absent and was not being
/// renamed, it is therefore lost.
fn infer_manifest(dir: &Path, listing: &LogDirListing, log_id: u64) -> LogManifest {
    let lost_before_spare = |stream: Stream| {
        let files = &listing.segments[stream.at()];
        let before = files.keys().next_back()?.checked_sub(1)?;
        let draft = Segment::draft(&dir.join(Segment::name(stream, before)));
        (!files.contains_key(&before) && !listing.drafts.contains(&draft)).then_some(before)
    };
    LogManifest {
        newest: Stream::ALL.map(|stream| lost_before_spare(stream).unwrap_or(0)),
        ..LogManifest::empty(log_id)
    }
}

/// Scans and replays a stream, and looks for lost segments.
fn scan(
    log_dir: &LogDir<'_>,
    manifest: &LogManifest,
    stream: Stream,
    files: &FileLengths,
    complete: Position,
) -> Result<(ScannedStream, ReplayResult), LogError> {
    let (start, accounted) = match stream {
        Stream::Meta => (meta_start(log_dir, files, complete)?, manifest.accounted),
        Stream::Blob => (first_batch_from(files, complete), 0),
    };
    let (end, mut replayed) = replay(log_dir, stream, files, start, complete)?;
    // The writer continues both counters.
    if end.incarnation > u32::MAX / 2 || end.number > u64::MAX / 2 {
        let step = format!("reading the {stream} stream before {}", end.position);
        let what = "the number or incarnation of a batch is out of range";
        return Err(LogError::impossible(step, what));
    }
    let newest = manifest.newest[stream.at()].max(complete.segment());
    let for_entries = oldest_segment_with_entries(&replayed, files, end.position);
    let losses = loss::find(&Evidence {
        stream,
        scanned: &end.segments,
        end: end.position,
        torn: end.torn,
        needed_from: for_entries.min(complete.segment()).max(1),
        newest,
        accounted,
    });
    // A lost segment is reported once, not for every group that had entries in it.
    replayed.damage.retain(|damage| match damage.scope {
        DamageScope::Entry { term: None, .. } => losses.segments.is_empty(),
        DamageScope::AllGroups | DamageScope::SomeItems => {
            let segment = end.segments.get(&damage.position.segment());
            segment.is_none_or(|segment| segment.truncated_to.is_none())
        }
        _ => true,
    });
    if losses.tail.is_none() && ends_before(&end, complete) {
        replayed.damage.push(Damage {
            stream,
            position: end.position,
            scope: match stream {
                Stream::Meta => DamageScope::AllGroups,
                Stream::Blob => DamageScope::SomeItems,
            },
            what: format!("the stream ends before {complete}, which was durable"),
        });
    }
    let spacing = BatchStarts::new(log_dir.next_lengths[Stream::Meta.at()]);
    let scanned = ScannedStream {
        stream,
        end,
        batch_starts: std::mem::replace(&mut replayed.batch_starts, spacing),
        newest,
        losses,
    };
    Ok((scanned, replayed))
}

/// Scans blob segments that were lost before being indexed and were restored after the index moved
/// past them. Returns their items, and the segments that are still lost.
fn scan_unindexed(
    log_dir: &LogDir<'_>,
    manifest: &LogManifest,
    files: &FileLengths,
    complete: Position,
) -> Result<(Vec<FoundItem>, BTreeSet<u32>), LogError> {
    let (mut items, mut still_lost) = (Vec::new(), BTreeSet::new());
    let [first, last] = manifest.unindexed;
    for number in first.max(1)..=last {
        let Some(length) = files.get(&number) else {
            still_lost.insert(number);
            continue;
        };
        let (only, start) = (
            [(number, *length)].into(),
            Position::new(number, FIRST_BATCH),
        );
        let (end, replayed) = replay(log_dir, Stream::Blob, &only, start, Position::ZERO)?;
        // The main scan finds the items after the complete point.
        items.extend(
            replayed
                .items
                .into_iter()
                .filter(|found| found.location.position < complete),
        );
        if !end.sealed {
            still_lost.insert(number);
        }
    }
    Ok((items, still_lost))
}

/// Whether the stream ends too early: a durable batch began at `complete` when the location index
/// was written, so the stream must extend past it.
fn ends_before(end: &ScanEnd, complete: Position) -> bool {
    complete > Position::ZERO && end.position <= complete
}

/// Scans and replays a stream from `start`, or from an earlier position if no valid batch follows
/// `start`.
fn replay(
    log_dir: &LogDir<'_>,
    stream: Stream,
    files: &FileLengths,
    start: Position,
    complete: Position,
) -> Result<(ScanEnd, ReplayResult), LogError> {
    let mut earlier: Vec<u32> = match stream {
        // Fall back to the oldest segment, because group state requires a full replay.
        Stream::Meta => files.keys().take(1).copied().collect(),
        // Go back one segment at a time, because any batch gives the incarnation and the whole
        // stream may be terabytes.
        Stream::Blob => files
            .range(..start.segment())
            .map(|(number, _)| *number)
            .collect(),
    };
    earlier.push(start.segment());
    let earlier = earlier.into_iter().rev();
    let mut tries = vec![start];
    tries.extend(earlier.map(|number| Position::new(number, FIRST_BATCH)));
    tries.dedup();
    let mut outcome = None;
    for start in tries {
        let batch_starts = BatchStarts::new(log_dir.next_lengths[Stream::Meta.at()]);
        let mut replay = Replay::new(stream, start, complete, batch_starts);
        let mut report = |found| replay.take(found);
        let end = Scan::new(log_dir, files, stream, &mut report).run(start)?;
        let found_batches = end.any;
        outcome = Some((end, replay.finish()));
        if found_batches {
            break;
        }
    }
    outcome.ok_or(LogError::Closed)
}

/// The oldest meta segment that is known to have held an unpurged entry. Compaction deletes none from there on.
fn oldest_segment_with_entries(replayed: &ReplayResult, files: &FileLengths, end: Position) -> u32 {
    let has_unknown_records = |damage: &Damage| damage.scope == DamageScope::AllGroups;
    let has_unknown_records = replayed.damage.iter().any(has_unknown_records);
    let of_group = |log: &GroupLog| {
        let first = log.range().next()?;
        let found = log.range().find_map(|index| log.position(index));
        let found = found.unwrap_or(end).segment();
        if log.position(first).is_some() || has_unknown_records {
            return Some(found);
        }
        // The group's first entries were not found, so they were in missing segments: the last one
        // before the entries that were found, or earlier ones.
        let gap = (1..found).rfind(|number| !files.contains_key(number));
        Some(gap.unwrap_or(found))
    };
    let oldest = replayed.groups.values().filter_map(of_group).min();
    oldest.unwrap_or(u32::MAX)
}

/// Marks the groups whose votes or entries were lost with a segment or with the end of the meta stream, and returns them.
/// `expected`: groups that may have written to the log.
fn mark_affected_groups(
    meta: &ScannedStream,
    replayed: &mut ReplayResult,
    complete: Position,
    expected: &[GroupId],
) -> Vec<GroupId> {
    let end_is_lost = meta.losses.tail.is_some() || ends_before(&meta.end, complete);
    minikv_base::planted!("lost-segment-not-noticed" => return Vec::new());
    if end_is_lost {
        for group in expected {
            let log = || GroupLog::new(*group);
            replayed.groups.entry(*group).or_insert_with(log);
        }
    } else if meta.losses.segments.is_empty() {
        return Vec::new();
    }
    let mut affected = Vec::new();
    for (group, log) in &mut replayed.groups {
        // After a gap, the standing records of the next segment have the vote and the last entry.
        if end_is_lost || log.range().any(|index| log.position(index).is_none()) {
            log.tail_lost = true;
            log.vote_lost |= end_is_lost;
            let standing = replayed.ledger.groups.entry(*group).or_default();
            (standing.tail_lost, standing.vote_lost) = (log.tail_lost, log.vote_lost);
            affected.push(*group);
        }
    }
    affected
}

/// The open log's metadata for each file. Most headers are left for `file_check` to verify.
fn segment_files(
    log_dir: &LogDir<'_>,
    files: [FileLengths; 2],
    recovered: &Recovered,
) -> Vec<(Stream, u32, SegmentFile)> {
    let lost = recovered.lost.iter();
    let faults: BTreeMap<(Stream, u32), &SegmentFault> = lost
        .map(|lost| ((lost.stream, lost.number), &lost.fault))
        .collect();
    let mut all = Vec::new();
    for (stream, files) in Stream::ALL.into_iter().zip(files) {
        let mut previous = u64::MAX;
        for (number, length) in files {
            // Segments get longer as the log grows, so one that is shorter than the one before may be truncated.
            let is_suspect =
                length < previous || length <= u64::from(FIRST_BATCH) || length % 4096 != 0;
            previous = length;
            let fault = faults.get(&(stream, number)).copied().cloned().or_else(|| {
                // If it cannot be opened now, `file_check` reports that.
                let inspected = is_suspect.then(|| log_dir.open(stream, number).ok())??;
                inspected
                    .truncated_to
                    .map(|length| SegmentFault::Truncated { length })
            });
            let file = SegmentFile {
                length,
                checked: fault.is_some(),
                fault,
            };
            all.push((stream, number, file));
        }
    }
    all
}
