//! Finds and opens a log's segments, and determines where recovery must start reading.
//!
//! Always true:
//! * listing opens no segment, so startup time does not depend on the number of segments;
//! * a segment that belongs to another log or has the wrong name is never read as part of this log;
//! * recovery starts at or before the first record that is still needed. If the standing records
//!   that give its position fail verification, recovery starts at the oldest segment.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use minikv_base::env::disk::{Disk, File, Open};
use minikv_base::env::random;

use super::batch::{self, BatchHeader};
use super::checksum::crc32c;
use super::damage::Damage;
use super::error::LogError;
use super::ledger::Standing;
use super::location::{Position, Stream};
use super::record::{self, RecordHeader, RecordSubject};
use super::recovery::{FileLengths, LogDir};
use super::segment::{FIRST_BATCH, HeaderPage, Segment, SegmentHeader, io_error, usable_length};
use super::window::Window;

/// The files in a log directory.
#[derive(Default)]
pub(super) struct LogDirListing {
    /// By stream.
    pub segments: [FileLengths; 2],
    /// Segments that were being created or renamed.
    pub drafts: Vec<PathBuf>,
}

pub(super) fn list(disk: &dyn Disk, dir: &Path) -> Result<LogDirListing, LogError> {
    let mut listing = LogDirListing::default();
    let entries = disk.list(dir);
    for entry in entries.map_err(|error| io_error("listing", dir, error))? {
        if let Some((stream, number)) = Segment::parse(&entry.path) {
            listing.segments[stream.at()].insert(number, entry.len);
        } else if entry.path == Segment::draft(&entry.path) {
            listing.drafts.push(entry.path);
        }
    }
    Ok(listing)
}

/// Determines the ID of a log that has no manifest, from the newest intact segment header. A log
/// without segments gets a new ID.
pub(super) fn log_id(
    disk: &dyn Disk,
    dir: &Path,
    listing: &LogDirListing,
) -> Result<u64, LogError> {
    for stream in Stream::ALL {
        for number in listing.segments[stream.at()].keys().rev() {
            let path = dir.join(Segment::name(stream, *number));
            let page = disk
                .open(&path, Open::Read)
                .and_then(|file| header_page(&*file));
            let page = page.map_err(|error| io_error("opening", &path, error))?;
            match page {
                HeaderPage::Good(header) | HeaderPage::Half(header) => return Ok(header.log_id),
                HeaderPage::Newer { version } => {
                    return Err(OpenError::Newer { path, version }.into());
                }
                HeaderPage::Bad => {}
            }
        }
    }
    if listing.segments.iter().all(FileLengths::is_empty) {
        return Ok(random::u64());
    }
    let step = format!("opening the log in {}", dir.display());
    Err(LogError::io(step, "no segment has a readable header"))
}

fn header_page(file: &dyn File) -> io::Result<HeaderPage> {
    // Read-ahead would pull unwritten space into the page cache, and the file system would then
    // report it as written.
    file.expect_random_reads();
    let mut page = vec![0; FIRST_BATCH as usize];
    file.read_at(&mut page, 0)?;
    let is_good = |page: &[u8]| matches!(SegmentHeader::of_page(page), HeaderPage::Good(_));
    if !is_good(&page)
        && let Some(intact) = file.read_intact(0, page.len(), &is_good)
    {
        return Ok(SegmentHeader::of_page(&intact));
    }
    Ok(SegmentHeader::of_page(&page))
}

/// An open segment, and what its header says about the file.
pub(super) struct InspectedSegment {
    pub segment: Segment,
    /// The file's length, if it is shorter than when it was created.
    pub truncated_to: Option<u64>,
    pub header_damaged: bool,
}

pub(super) enum OpenError {
    Io {
        path: PathBuf,
        cause: io::Error,
    },
    /// The file is a valid segment, but not this one.
    Foreign {
        path: PathBuf,
        what: String,
    },
    Newer {
        path: PathBuf,
        version: u8,
    },
}

impl From<OpenError> for LogError {
    fn from(error: OpenError) -> LogError {
        match error {
            OpenError::Io { path, cause } => io_error("opening", &path, cause),
            OpenError::Foreign { path, what } => {
                LogError::io(format!("opening {}", path.display()), what.as_str())
            }
            OpenError::Newer { path, version } => LogError::Newer {
                location: path.display().to_string().into(),
                what: format!("a segment of version {version}").into(),
            },
        }
    }
}

/// Opens a segment and checks its header. Changes nothing.
pub(super) fn open_segment(
    disk: &dyn Disk,
    dir: &Path,
    log_id: u64,
    stream: Stream,
    number: u32,
    how: Open,
) -> Result<InspectedSegment, OpenError> {
    let path = dir.join(Segment::name(stream, number));
    let opened = disk.open(&path, how);
    let opened = opened.and_then(|file| Ok((header_page(&*file)?, file.len()?, file)));
    let (page, file_length, file) = match opened {
        Ok(opened) => opened,
        Err(cause) => return Err(OpenError::Io { path, cause }),
    };
    let (length, is_truncated) = match page {
        HeaderPage::Newer { version } => return Err(OpenError::Newer { path, version }),
        HeaderPage::Good(header) | HeaderPage::Half(header) => {
            if (header.stream, header.number) != (stream, number) {
                let other = Segment::name(header.stream, header.number);
                let what = format!("its header identifies it as {other}");
                return Err(OpenError::Foreign { path, what });
            }
            if header.log_id != log_id {
                let what = "it belongs to another log".to_owned();
                return Err(OpenError::Foreign { path, what });
            }
            (header.length, file_length < u64::from(header.length))
        }
        // Without a valid header, a truncation can be detected only if the file's length is
        // impossible for a segment.
        HeaderPage::Bad => {
            let length = usable_length(file_length);
            let is_possible = length > FIRST_BATCH && u64::from(length) == file_length;
            (length, !is_possible)
        }
    };
    Ok(InspectedSegment {
        truncated_to: is_truncated.then_some(file_length),
        header_damaged: !matches!(page, HeaderPage::Good(_)),
        segment: Segment {
            stream,
            number,
            length,
            path,
            file,
        },
    })
}

/// Rewrites a damaged header page. All its fields can be derived from the file name and the other
/// segments.
pub(super) async fn repair_header(segment: &Segment, log_id: u64) -> Result<Damage, LogError> {
    let io = |error: io::Error| io_error("repairing the header of", &segment.path, error);
    let page = [segment.header(log_id).page()];
    segment.file.write_at(&page, 0).await.map_err(io)?;
    segment.file.sync_data().await.map_err(io)?;
    let what = "the header page of a segment";
    Ok(Damage::of_file(segment.stream, segment.number, what))
}

/// Returns `at`, which must be the start of a batch. If its segment no longer exists, returns the
/// first batch after it.
pub(super) fn first_batch_from(segments: &FileLengths, at: Position) -> Position {
    let wanted = at.max(Position::new(1, FIRST_BATCH));
    match segments.range(wanted.segment()..).next() {
        Some((number, _)) if *number == wanted.segment() => {
            wanted.max(Position::new(*number, FIRST_BATCH))
        }
        Some((number, _)) => Position::new(*number, FIRST_BATCH),
        // No segment is left at or after it: begin with the newest.
        None => segments
            .keys()
            .next_back()
            .map_or(wanted, |last| Position::new(*last, FIRST_BATCH)),
    }
}

/// Where recovery begins to read the meta stream: at or before the first record that is still needed.
pub(super) fn meta_start(
    log_dir: &LogDir<'_>,
    meta: &FileLengths,
    complete: Position,
) -> Result<Position, LogError> {
    for number in meta.keys().rev() {
        let here = Position::new(*number, FIRST_BATCH);
        let segment = log_dir.open(Stream::Meta, *number)?.segment;
        match standing_at_start(log_dir, &segment)? {
            // The segment is a spare, or its first batch is damaged. Try an earlier segment: its
            // standing records give an earlier start, which is also correct.
            None => continue,
            Some(Err(())) => break,
            Some(Ok(set)) => {
                let unpurged = set.iter().filter(|standing| standing.last.is_some());
                let floor = unpurged.map(|standing| standing.start).min();
                let start = floor.unwrap_or(here).min(here).min(complete);
                return Ok(first_batch_from(meta, start));
            }
        }
    }
    Ok(first_batch_from(meta, Position::ZERO))
}

/// The standing records at the start of a segment. `None`: no batch. `Err`: some records fail
/// verification.
#[allow(clippy::type_complexity)]
fn standing_at_start(
    log_dir: &LogDir<'_>,
    segment: &Segment,
) -> Result<Option<Result<Vec<Standing>, ()>>, LogError> {
    let io = |error: std::io::Error| io_error("reading", &segment.path, error);
    let mut window = Window::new(segment, Stream::Meta);
    let at = Position::new(segment.number, FIRST_BATCH);
    let is_batch =
        |bytes: &[u8]| BatchHeader::decode(bytes, Stream::Meta, at, log_dir.log_id).is_ok();
    let Some(bytes) = window
        .get_intact(FIRST_BATCH, batch::HEADER, is_batch)
        .map_err(io)?
    else {
        return Ok(None);
    };
    let Ok(header) = BatchHeader::decode(bytes, Stream::Meta, at, log_dir.log_id) else {
        return Ok(None);
    };
    if header.flags & batch::STANDING == 0 || header.end().offset() > segment.length {
        return Ok(Some(Err(())));
    }
    let mut set = Vec::new();
    let mut at = header.records();
    while at < header.end() {
        let is_record = |bytes: &[u8]| RecordHeader::decode(bytes, at).is_ok();
        let record = window
            .get_intact(at.offset(), record::HEADER, is_record)
            .map_err(io)?;
        let record = record.map(|bytes| RecordHeader::decode(bytes, at));
        let Some(Ok(record)) = record.filter(|record| {
            record.is_ok_and(|record| {
                record.stamp == header.stamp
                    && matches!(record.subject, RecordSubject::Standing { .. })
            })
        }) else {
            return Ok(Some(Err(())));
        };
        let from = at.offset() + record::HEADER as u32 + record.payload_len;
        let is_intact = |head: &[u8]| crc32c(head) == record.head_crc;
        let head = window.get_intact(from, record.head_len as usize, is_intact);
        let head = head.map_err(io)?.filter(|head| is_intact(head));
        match head.and_then(|head| Standing::decode(&Bytes::copy_from_slice(head))) {
            Some(standing) => set.push(standing),
            None => return Ok(Some(Err(()))),
        }
        at = at.plus(record.len() as u32);
    }
    Ok(Some(if set.len() == header.count as usize {
        Ok(set)
    } else {
        Err(())
    }))
}
