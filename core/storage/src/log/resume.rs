//! Makes the recovered end of a stream durable, and prepares the stream for new batches.
//!
//! Always true:
//! * the bytes from D to the truncation point are rewritten in place, unchanged, and fsynced before
//!   anything is appended. This also makes the copies of a mirrored log equal;
//! * nothing is written to a segment before its directory entry is durable;
//! * after a lost tail, the stream continues in a new segment, so no position is reused and the
//!   evidence of the loss remains;
//! * the opening batch is the first with its incarnation, and is durable before the next batch is
//!   written.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::batch::{self, BatchSequence};
use super::checksum::Stamp;
use super::damage::{Recovered, StreamEnd};
use super::discover::repair_header;
use super::error::LogError;
use super::location::{Position, Stream};
use super::record::Draft;
use super::recovery::{FileLengths, LogDir, ScannedStream};
use super::reserved_space::BALLAST;
use super::scan::ScanEnd;
use super::segment::{CreateError, FIRST_BATCH, Segment, SegmentHeader, copy_range, io_error};
use super::shared::BatchStarts;

/// How far the incarnation jumps after a lost tail. The lost segments may be restored later, and
/// their batches must then still sort before the new ones.
const LOST_INCARNATIONS: u32 = 1 << 10;
/// The corresponding jump in the batch number.
const LOST_BATCHES: u64 = 1 << 40;

/// The open segments at the end of one stream.
type SegmentsByNumber = BTreeMap<u32, Arc<Segment>>;

/// The end of a recovered stream, for its writer.
pub(super) struct Tail {
    pub segment: Arc<Segment>,
    pub offset: u32,
    pub sequence: BatchSequence,
    pub batch_starts: BatchStarts,
    pub spare: Option<Arc<Segment>>,
}

/// Prepares a scanned stream for new batches. Updates `files` with the segments that it creates and
/// removes. Afterward, `files` does not include the spare.
pub(super) async fn resume(
    log_dir: &LogDir<'_>,
    files: &mut FileLengths,
    scanned: ScannedStream,
    standing: &[Draft],
    recovered: &mut Recovered,
) -> Result<Tail, LogError> {
    repair_files(log_dir, files, &scanned, recovered).await?;
    let ScannedStream {
        stream,
        end,
        mut batch_starts,
        newest,
        losses,
    } = scanned;
    let mut segments = SegmentsByNumber::new();
    for (number, _) in files.split_off(&end.durable_end.segment()) {
        segments.insert(number, Arc::new(log_dir.open(stream, number)?.segment));
    }
    let segments = &mut segments;
    let rewritten = rewrite(segments, &end).await?;
    let after_loss = losses.tail.map(|lost| Position::new(lost + 1, FIRST_BATCH));
    let position = after_loss.unwrap_or(end.position);
    let unused = position.segment() + u32::from(position.offset() > FIRST_BATCH);
    name_unused_again(log_dir, segments, unused.max(newest + 1)).await?;
    recovered.ends.push(StreamEnd {
        stream,
        position,
        rewritten,
        torn: end.torn,
    });

    let incarnation = end.incarnation + after_loss.map_or(1, |_| LOST_INCARNATIONS);
    let mut sequence = BatchSequence {
        stream,
        stamp: Stamp::of(log_dir.log_id, incarnation),
        incarnation,
        number: end.number + after_loss.map_or(1, |_| LOST_BATCHES),
    };
    let flags = batch::OPENING
        | if stream == Stream::Meta {
            batch::STANDING
        } else {
            0
        };
    let mut at = position;
    let mut durable_end = position;
    let length = |at| batch::lay_out(&sequence, flags, at, at, standing.iter()).length as usize;
    let room = |at: Position, segments: &SegmentsByNumber| {
        segments
            .get(&at.segment())
            .map_or(0, |s| s.length.saturating_sub(at.offset()) as usize)
    };
    if after_loss.is_some() || (!end.any && room(at, segments) == 0) {
        // The segment after the lost ones, or the first one of a new stream.
        at = Position::new(at.segment(), FIRST_BATCH);
        next_segment(log_dir, stream, segments, at.segment()).await?;
    } else if end.sealed || room(at, segments) < length(at) + batch::EMPTY {
        if !end.sealed && room(at, segments) >= batch::EMPTY {
            let seal = batch::lay_out(&sequence, batch::OPENING | batch::SEALED, at, at, [].iter());
            write(segments, at, &seal).await?;
            sequence.number += 1;
            durable_end = at.plus(seal.length);
        }
        at = Position::new(at.segment() + 1, FIRST_BATCH);
        next_segment(log_dir, stream, segments, at.segment()).await?;
    }
    let opening = batch::lay_out(&sequence, flags, at, durable_end, standing.iter());
    if room(at, segments) < opening.length as usize {
        let step = format!("opening log/{}", Segment::name(stream, at.segment()));
        let what = "it is too short for its first batch";
        return Err(LogError::impossible(step, what));
    }
    write(segments, at, &opening).await?;
    batch_starts.note(at);
    sequence.number += 1;

    let spare = take_spare(log_dir, segments, at.segment())?;
    for (number, segment) in segments.iter() {
        let io = |error: std::io::Error| io_error("opening", &segment.path, error);
        files.insert(*number, segment.file.len().map_err(io)?);
    }
    let segment = segments.get(&at.segment()).cloned();
    Ok(Tail {
        segment: segment.ok_or(LogError::Closed)?,
        offset: at.offset() + opening.length,
        sequence,
        batch_starts,
        spare,
    })
}

/// Repairs file damage that lost no records: damaged headers, and truncations that removed only
/// unused bytes.
async fn repair_files(
    log_dir: &LogDir<'_>,
    files: &mut FileLengths,
    scanned: &ScannedStream,
    recovered: &mut Recovered,
) -> Result<(), LogError> {
    let (stream, tail) = (scanned.stream, scanned.losses.tail);
    let last_used = tail.unwrap_or(scanned.end.position.segment());
    for (number, file) in &scanned.end.segments {
        let is_current = tail.is_none() && *number == last_used;
        let path = log_dir.dir.join(Segment::name(stream, *number));
        let io = |error: std::io::Error| io_error("repairing", &path, error);
        match file.truncated_to {
            None if file.header_damaged => {
                let segment = log_dir.open(stream, *number)?.segment;
                let damage = repair_header(&segment, log_dir.log_id).await?;
                recovered.damage.push(damage);
                continue;
            }
            Some(_) if *number > last_used => {
                log_dir.disk.remove(&path).map_err(io)?;
                files.remove(number);
            }
            Some(_) if file.sealed || is_current => {
                let segment = log_dir.open(stream, *number)?.segment;
                let length = u64::from(segment.length);
                segment.file.allocate(length).map_err(io)?;
                segment.file.sync_data().await.map_err(io)?;
                files.insert(*number, length);
            }
            _ => continue,
        }
        let name = Segment::name(stream, *number);
        let what = format!("log/{name} was truncated, but lost no records; it was repaired");
        recovered.repaired.push(what);
    }
    Ok(())
}

/// Rewrites and fsyncs the bytes from D to the truncation point. Returns their count.
async fn rewrite(segments: &SegmentsByNumber, end: &ScanEnd) -> Result<u64, LogError> {
    minikv_base::planted!("recovered-tail-not-fsynced" => return Ok(0));
    let mut rewritten = 0;
    for stop in &end.ends {
        let Some(segment) = segments.get(&stop.segment()) else {
            continue;
        };
        let from = match stop.segment().cmp(&end.durable_end.segment()) {
            std::cmp::Ordering::Less => continue,
            std::cmp::Ordering::Equal => end.durable_end.offset(),
            std::cmp::Ordering::Greater => FIRST_BATCH,
        };
        if from >= stop.offset() {
            continue;
        }
        let io = |error: std::io::Error| io_error("rewriting", &segment.path, error);
        let file = &*segment.file;
        // A truncation may have removed only trailing zeros of the last record, in which case the
        // record still passes verification.
        if file.len().map_err(io)? < u64::from(stop.offset()) {
            file.set_len(u64::from(stop.offset())).map_err(io)?;
        }
        // These come first, or the rewrite could spread one copy's damage to the others.
        for (at, intact) in &end.from_mirror {
            if at.segment() == stop.segment() {
                let written = file.write_at(std::slice::from_ref(intact), at.offset().into());
                written.await.map_err(io)?;
            }
        }
        copy_range(file, file, from..stop.offset())
            .await
            .map_err(io)?;
        rewritten += u64::from(stop.offset() - from);
        segment.file.sync_data().await.map_err(io)?;
    }
    Ok(rewritten)
}

/// Makes the directory entries of the unused segments from `first` on durable. The process that
/// created them may have exited before fsyncing the directory, or its fsync may have failed.
/// Another fsync would not recover what a failed one lost, so each file is renamed to a draft and
/// back. A crash in between leaves a draft, which the next startup removes.
async fn name_unused_again(
    log_dir: &LogDir<'_>,
    segments: &SegmentsByNumber,
    first: u32,
) -> Result<(), LogError> {
    let LogDir { disk, dir, .. } = log_dir;
    for (_, segment) in segments.range(first..) {
        let (path, draft) = (&segment.path, Segment::draft(&segment.path));
        let io = |error: std::io::Error| io_error("renaming", path, error);
        match disk.rename(path, &draft) {
            // XFS needs free space to rename a file. Skipping the rename is safe there: XFS shuts
            // down after a failed fsync, so the fsync below is enough.
            Err(error) if super::segment::is_full(&error) => continue,
            renamed => renamed.map_err(io)?,
        }
        disk.rename(&draft, path).map_err(io)?;
    }
    let synced = disk.sync_dir(dir).await;
    synced.map_err(|error| io_error("fsyncing", dir, error))
}

async fn write(
    segments: &SegmentsByNumber,
    at: Position,
    batch: &batch::EncodedBatch,
) -> Result<(), LogError> {
    let Some(segment) = segments.get(&at.segment()) else {
        return Err(LogError::Closed);
    };
    let io = |error: std::io::Error| io_error("opening", &segment.path, error);
    segment
        .file
        .write_at(&batch.parts, u64::from(at.offset()))
        .await
        .map_err(io)?;
    // The planted bug must skip this fsync too, because it would cover the tail if the tail and
    // this batch are in the same segment.
    minikv_base::planted!("recovered-tail-not-fsynced" => return Ok(()));
    segment.file.sync_data().await.map_err(io)
}

/// Creates segment `number` if it does not exist.
async fn next_segment(
    log_dir: &LogDir<'_>,
    stream: Stream,
    segments: &mut SegmentsByNumber,
    number: u32,
) -> Result<(), LogError> {
    if segments.contains_key(&number) {
        return Ok(());
    }
    let mut header = SegmentHeader {
        stream,
        number,
        length: log_dir.next_lengths[stream.at()],
        log_id: log_dir.log_id,
    };
    let mut made = Segment::create(log_dir.disk, log_dir.dir, header).await;
    if let Err(CreateError::Full(_)) = made {
        // Free the reserved space and retry; the keeper restores it later. If there is no reserved
        // space, the retry fails.
        let _ = log_dir.disk.remove(&log_dir.dir.join(BALLAST));
        header.length = log_dir.lengths.first;
        made = Segment::create(log_dir.disk, log_dir.dir, header).await;
    }
    let segment =
        made.map_err(|error| io_error("creating a segment in", log_dir.dir, error.into_cause()))?;
    segments.insert(number, Arc::new(segment));
    Ok(())
}

/// The segment after the current one is the spare. Any later ones are leftovers and are removed.
fn take_spare(
    log_dir: &LogDir<'_>,
    segments: &mut SegmentsByNumber,
    current: u32,
) -> Result<Option<Arc<Segment>>, LogError> {
    let mut spare = None;
    for (number, segment) in segments.split_off(&(current + 1)) {
        if number == current + 1 {
            spare = Some(segment);
        } else {
            let path = &segment.path;
            log_dir
                .disk
                .remove(path)
                .map_err(|error| io_error("removing", path, error))?;
        }
    }
    Ok(spare)
}
