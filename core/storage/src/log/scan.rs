//! Reads a stream from a given batch to its end, reporting valid records and damage, and locates
//! the end.
//!
//! Bytes that fail verification have one of two meanings. Let D be the highest `durable_end` in any
//! valid batch header. Invalid bytes before D had been fsynced, so they are *damage*, which is
//! reported and skipped. Invalid bytes at or after D belong to a batch that was never acknowledged.
//! They are the *torn tail*, and the stream ends at the first of them. D is final only once all
//! batches have been read, so everything after the highest D so far is held back until a later
//! batch raises D or the scan ends.
//!
//! Always true:
//! * everything reported precedes the truncation point and is reported in position order;
//! * a record at or after D is reported only if it passes verification in full, including its
//!   payload;
//! * a scan never writes.
//!
//! Elsewhere: finding the next valid batch or record after a damaged header (`resync`), the meaning
//! of records (`replay`), rewriting the tail (`resume`).

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use super::batch::{self, BatchHeader, BatchRow, NotABatch};
use super::checksum::{Stamp, crc32c};
use super::error::LogError;
use super::location::{Position, Stream};
use super::loss::ScannedSegment;
use super::record::{self, NotARecord, RecordHeader, RecordSubject};
use super::recovery::{FileLengths, LogDir};
use super::segment::{FIRST_BATCH, Segment, io_error};
use super::window::Window;

/// An event reported by a scan.
#[derive(Debug)]
pub(super) enum ScanEvent {
    /// A batch begins.
    Batch(BatchHeader),
    /// A record with a valid header.
    Record {
        header: RecordHeader,
        /// The record's head. It is returned only for votes and standing records.
        head: Bytes,
        head_good: bool,
        /// Always `true` before D in the blob stream, where payloads are not read.
        payload_good: bool,
    },
    /// A record with a damaged header, and its row in the batch's table.
    BadRecord { position: Position, row: BatchRow },
    /// Damaged bytes that may have held any records.
    Unknown { from: Position, to: Position },
    /// Damaged bytes whose content is known from other records.
    Harmless { at: Position, what: &'static str },
}

impl ScanEvent {
    pub(super) fn position(&self) -> Position {
        match self {
            ScanEvent::Batch(header) => header.position,
            ScanEvent::Record { header, .. } => header.position,
            ScanEvent::BadRecord { position, .. } => *position,
            ScanEvent::Unknown { from, .. } => *from,
            ScanEvent::Harmless { at, .. } => *at,
        }
    }

    fn is_bad(&self) -> bool {
        match self {
            ScanEvent::Batch(_) => false,
            ScanEvent::Record {
                head_good,
                payload_good,
                ..
            } => !head_good || !payload_good,
            ScanEvent::BadRecord { .. }
            | ScanEvent::Unknown { .. }
            | ScanEvent::Harmless { .. } => true,
        }
    }
}

/// The end of a scanned stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct ScanEnd {
    /// Where the next batch goes.
    pub position: Position,
    /// D: everything before it was fsynced before the crash.
    pub durable_end: Position,
    /// Whether the last segment with batches is sealed.
    pub sealed: bool,
    /// Number of the last valid batch.
    pub number: u64,
    /// Incarnation of the last valid batch.
    pub incarnation: u32,
    /// Whether non-zero bytes follow the end.
    pub torn: bool,
    /// Bytes that were read.
    pub scanned: u64,
    /// Whether there was at least one valid batch.
    pub any: bool,
    /// Where the batches of each segment end. The last element is `position`.
    pub ends: Vec<Position>,
    /// Every segment from the start of the scan on.
    pub segments: BTreeMap<u32, ScannedSegment>,
    /// The ranges between D and `position` that were taken from another copy of a mirrored file.
    pub from_mirror: Vec<(Position, Bytes)>,
}

pub(super) struct Scan<'a> {
    log_dir: &'a LogDir<'a>,
    files: &'a FileLengths,
    segments: BTreeMap<u32, ScannedSegment>,
    pub(super) stream: Stream,
    pub(super) log_id: u64,
    /// Results at or after the highest `durable_end` so far, not reported yet.
    held: VecDeque<ScanEvent>,
    durable_end: Position,
    number: u64,
    pub(super) incarnation: u32,
    any: bool,
    scanned: u64,
    unreadable: Vec<Position>,
    from_mirror: Vec<(Position, Bytes)>,
    /// Where the batches of each segment end.
    ends: Vec<Position>,
    report: &'a mut dyn FnMut(ScanEvent) -> Result<(), LogError>,
}

/// The end of the batches in one segment.
struct Stop {
    offset: u32,
    sealed: bool,
    /// Whether non-zero bytes follow `offset`.
    rest: bool,
}

impl<'a> Scan<'a> {
    pub(super) fn new(
        log_dir: &'a LogDir<'a>,
        files: &'a FileLengths,
        stream: Stream,
        report: &'a mut dyn FnMut(ScanEvent) -> Result<(), LogError>,
    ) -> Scan<'a> {
        Scan {
            log_dir,
            files,
            segments: BTreeMap::new(),
            stream,
            log_id: log_dir.log_id,
            held: VecDeque::new(),
            durable_end: Position::ZERO,
            number: 0,
            incarnation: 0,
            any: false,
            scanned: 0,
            unreadable: Vec::new(),
            from_mirror: Vec::new(),
            ends: Vec::new(),
            report,
        }
    }

    /// Scans from `start`, where a durable batch begins.
    pub(super) fn run(mut self, start: Position) -> Result<ScanEnd, LogError> {
        self.durable_end = start;
        let mut end = start;
        let mut sealed = false;
        let mut rest = false;
        // Bytes after a segment's last batch matter only if a later segment was written to.
        let mut gap: Option<(Position, Position)> = None;
        for (number, _) in self.files.range(start.segment()..) {
            // Open one segment at a time, because there may be more than the process can keep open.
            let inspected = self.log_dir.open(self.stream, *number)?;
            let segment = &inspected.segment;
            let first = match *number == start.segment() {
                true => start.offset().max(FIRST_BATCH),
                false => FIRST_BATCH,
            };
            let mut window = Window::new(segment, self.stream);
            let stop = self.segment(segment, &mut window, first, &mut gap)?;
            self.take_findings(&mut window);
            self.scanned += window.read;
            let scanned = ScannedSegment {
                truncated_to: inspected.truncated_to,
                header_damaged: inspected.header_damaged,
                has_batches: stop.is_some(),
                sealed: stop.as_ref().is_some_and(|stop| stop.sealed),
            };
            self.segments.insert(*number, scanned);
            match stop {
                Some(stop) => {
                    end = Position::new(*number, stop.offset);
                    self.ends.push(end);
                    (sealed, rest) = (stop.sealed, stop.rest);
                    if !sealed {
                        gap = Some((end, Position::new(*number, segment.length)));
                    }
                }
                // The stream continues in the segment after a sealed one. Other segments without
                // batches are spares.
                None if sealed && *number == end.segment() + 1 => {
                    end = Position::new(*number, first);
                    sealed = false;
                    let data = window.has_data(first);
                    rest = data.map_err(|error| io_error("reading", &segment.path, error))?;
                }
                None => {}
            }
        }
        self.finish(end, sealed, rest)
    }

    fn take_findings(&mut self, window: &mut Window<'_>) {
        self.unreadable.append(&mut window.unreadable);
        self.from_mirror.append(&mut window.from_mirror);
        self.from_mirror.retain(|(at, _)| *at >= self.durable_end);
    }

    /// Scans one segment. `None`: it has no valid batch.
    fn segment(
        &mut self,
        segment: &Segment,
        window: &mut Window<'_>,
        first: u32,
        gap: &mut Option<(Position, Position)>,
    ) -> Result<Option<Stop>, LogError> {
        let io = |error: std::io::Error| io_error("reading", &segment.path, error);
        let mut at = first;
        let mut any = false;
        loop {
            let here = Position::new(segment.number, at);
            let found = match self.batch_in_any_copy(window, segment, at)? {
                Some(header) => Some(header),
                None => self.find_batch(window, segment, at).map_err(io)?,
            };
            let Some(header) = found else {
                let rest = window.has_data(at).map_err(io)?;
                return Ok(any.then_some(Stop {
                    offset: at,
                    sealed: false,
                    rest,
                }));
            };
            if let Some((from, to)) = gap.take() {
                // A later segment is in use, so the previous one was fully written and its
                // unreadable remainder is damage. If only one batch is missing, it is the empty seal.
                self.hold(match header.number - self.number {
                    2 => ScanEvent::Harmless {
                        at: from,
                        what: "a batch header",
                    },
                    _ => ScanEvent::Unknown { from, to },
                })?;
            }
            if header.position != here {
                self.resync(window, here, header)?;
            }
            any = true;
            self.any = true;
            self.number = header.number;
            self.incarnation = header.incarnation;
            self.advance(header.durable_end)?;
            at = self.records(window, segment, header)?;
            if header.flags & batch::SEALED != 0 {
                return Ok(Some(Stop {
                    offset: at,
                    sealed: true,
                    rest: false,
                }));
            }
        }
    }

    /// Like `batch_at`, but also tries the other copies of a mirrored file, which is slow.
    fn batch_in_any_copy(
        &self,
        window: &mut Window<'_>,
        segment: &Segment,
        at: u32,
    ) -> Result<Option<BatchHeader>, LogError> {
        let here = Position::new(segment.number, at);
        let is_batch = |bytes: &[u8]| {
            let header = BatchHeader::decode(bytes, self.stream, here, self.log_id);
            header.is_ok_and(|header| self.continues(&header, segment))
        };
        let read = window.get_intact(at, batch::HEADER, is_batch);
        read.map_err(|error| io_error("reading", &segment.path, error))?;
        self.batch_at(window, segment, at)
    }

    /// The batch at `at`, if it is valid and continues the batches before.
    pub(super) fn batch_at(
        &self,
        window: &mut Window<'_>,
        segment: &Segment,
        at: u32,
    ) -> Result<Option<BatchHeader>, LogError> {
        let io = |error: std::io::Error| io_error("reading", &segment.path, error);
        let Some(bytes) = window.get(at, batch::HEADER).map_err(io)? else {
            return Ok(None);
        };
        let position = Position::new(segment.number, at);
        match BatchHeader::decode(bytes, self.stream, position, self.log_id) {
            Ok(header) if self.continues(&header, segment) => Ok(Some(header)),
            Ok(_) | Err(NotABatch::Bad) => Ok(None),
            Err(NotABatch::Newer { version }) => Err(LogError::Newer {
                location: format!("{} offset {at}", segment.path.display()).into(),
                what: format!("a batch of version {version}").into(),
            }),
        }
    }

    /// Whether a batch can validly follow the previous ones. Batches from an earlier incarnation
    /// remain readable past a truncation point and must be rejected.
    pub(super) fn continues(&self, header: &BatchHeader, segment: &Segment) -> bool {
        header.incarnation >= self.incarnation
            && header.number > self.number
            && u64::from(header.position.offset()) + u64::from(header.length)
                <= u64::from(segment.length)
    }

    pub(super) fn record_at(
        &self,
        window: &mut Window<'_>,
        at: Position,
        end: Position,
        stamps: &[Stamp],
    ) -> Result<Option<RecordHeader>, LogError> {
        let io =
            |error: std::io::Error| LogError::io(format!("reading {}", window_name(at)), error);
        let fits = |header: &RecordHeader| {
            stamps.contains(&header.stamp)
                && u64::from(at.offset()) + header.len() as u64 <= u64::from(end.offset())
        };
        let is_intact =
            |bytes: &[u8]| RecordHeader::decode(bytes, at).is_ok_and(|header| fits(&header));
        let Some(bytes) = window
            .get_intact(at.offset(), record::HEADER, is_intact)
            .map_err(io)?
        else {
            return Ok(None);
        };
        match RecordHeader::decode(bytes, at) {
            Ok(header) => Ok(Some(header).filter(fits)),
            Err(NotARecord::Bad) => Ok(None),
            Err(NotARecord::Newer { kind, version }) => Err(newer(at, kind, version)),
        }
    }

    /// Scans the records of a batch. Returns the offset where the next batch should begin.
    fn records(
        &mut self,
        window: &mut Window<'_>,
        segment: &Segment,
        header: BatchHeader,
    ) -> Result<u32, LogError> {
        let io = |error: std::io::Error| io_error("reading", &segment.path, error);
        let rows = header.position.offset() + batch::HEADER as u32;
        let bytes = window
            .get_intact(rows, batch::ROW * header.count as usize, |bytes| {
                header.table(bytes).is_some()
            })
            .map_err(io)?;
        let table = bytes.and_then(|bytes| header.table(bytes));
        if table.is_none() {
            // Hold this event before the batch's own event, so that if this is the torn tail, the
            // whole batch is dropped.
            self.hold(ScanEvent::Harmless {
                at: header.position,
                what: "the table of a batch",
            })?;
        }
        self.hold(ScanEvent::Batch(header))?;
        let stamps = [header.stamp];
        let end = header.end();
        let mut at = header.records();
        let mut count = 0;
        while at < end {
            // An earlier recovery cut the batch here, and continued with a batch of a new incarnation.
            if let Some(newer) = self.batch_at(window, segment, at.offset())?
                && newer.incarnation > header.incarnation
            {
                return Ok(at.offset());
            }
            let row = table.as_ref().and_then(|table| table.get(count)).copied();
            count += 1;
            let record = self.record_at(window, at, end, &stamps)?;
            if let Some(record) = record.filter(|record| row.is_none_or(|row| row.agrees(record))) {
                let deep = self.stream == Stream::Meta;
                let (head, head_good, payload_good) = self.parts(window, &record, deep)?;
                at = at.plus(record.len() as u32);
                self.hold(ScanEvent::Record {
                    header: record,
                    head,
                    head_good,
                    payload_good,
                })?;
                continue;
            }
            if let Some(newer) = self.batch_in_any_copy(window, segment, at.offset())?
                && newer.incarnation > header.incarnation
            {
                return Ok(at.offset());
            }
            if let Some(newer) = self.find_batch(window, segment, at.offset()).map_err(io)?
                && newer.incarnation > header.incarnation
                && newer.position != end
            {
                // An earlier recovery cut this batch too, but the new batch at the cut is damaged.
                self.resync(window, at, newer)?;
                return Ok(newer.position.offset());
            }
            if let Some(row) = row {
                self.hold(ScanEvent::BadRecord { position: at, row })?;
                at = at.plus(row.length);
            } else {
                let next = self.find_record(window, at.plus(8), end, &stamps)?;
                let to = next.map_or(end, |next| next.position);
                self.hold(ScanEvent::Unknown { from: at, to })?;
                at = to;
            }
        }
        Ok(end.offset())
    }

    /// Returns a record's head (for votes and standing records only), and whether head and payload
    /// pass verification. Reads the payload only if `deep`.
    pub(super) fn parts(
        &self,
        window: &mut Window<'_>,
        record: &RecordHeader,
        deep: bool,
    ) -> Result<(Bytes, bool, bool), LogError> {
        let io = |error: std::io::Error| {
            LogError::io(format!("reading {}", window_name(record.position)), error)
        };
        let payload = record.position.offset() + record::HEADER as u32;
        let head = payload + record.payload_len;
        let mut good = |at, len: u32, crc| -> Result<(bool, Bytes), LogError> {
            let keeps = matches!(
                record.subject,
                RecordSubject::Vote { .. } | RecordSubject::Standing { .. }
            );
            let bytes = window.get_intact(at, len as usize, |bytes| crc32c(bytes) == crc);
            Ok(match bytes.map_err(io)? {
                Some(bytes) if crc32c(bytes) == crc => (
                    true,
                    if keeps {
                        Bytes::copy_from_slice(bytes)
                    } else {
                        Bytes::new()
                    },
                ),
                _ => (false, Bytes::new()),
            })
        };
        let payload_good = match deep && record.payload_len > 0 {
            true => good(payload, record.payload_len, record.payload_crc)?.0,
            false => true,
        };
        let (head_good, head) = match record.head_len {
            0 => (true, Bytes::new()),
            len => good(head, len, record.head_crc)?,
        };
        Ok((head, head_good, payload_good))
    }

    fn advance(&mut self, durable_end: Position) -> Result<(), LogError> {
        self.durable_end = self.durable_end.max(durable_end);
        while let Some(found) = self.held.front()
            && found.position() < self.durable_end
            && let Some(found) = self.held.pop_front()
        {
            (self.report)(found)?;
        }
        Ok(())
    }

    pub(super) fn hold(&mut self, found: ScanEvent) -> Result<(), LogError> {
        if self.held.is_empty() && found.position() < self.durable_end {
            return (self.report)(found);
        }
        self.held.push_back(found);
        Ok(())
    }

    /// Reports the held results up to the truncation point.
    fn finish(mut self, end: Position, sealed: bool, rest: bool) -> Result<ScanEnd, LogError> {
        let (mut cut, mut open) = (None, None);
        for found in std::mem::take(&mut self.held) {
            let at = found.position();
            if found.is_bad() || !self.verifies(&found, &mut open)? {
                minikv_base::planted!("records-behind-a-torn-one-believed" => continue);
                cut = Some(at);
                break;
            }
            (self.report)(found)?;
        }
        let position = cut.unwrap_or(end);
        let mut ends = std::mem::take(&mut self.ends);
        ends.retain(|end| end.segment() < position.segment());
        ends.push(position);
        // A page with a read error is not a torn tail: it may become readable again, and may have acknowledged records.
        if let Some(page) = self
            .unreadable
            .iter()
            .find(|page| **page >= self.durable_end)
        {
            return Err(LogError::io(
                format!("reading the end of the {} stream at {page}", self.stream),
                "the disk returned an error",
            ));
        }
        self.from_mirror.retain(|(at, _)| *at < position);
        Ok(ScanEnd {
            position,
            durable_end: self.durable_end,
            sealed: sealed && cut.is_none(),
            number: self.number,
            incarnation: self.incarnation,
            torn: rest || cut.is_some(),
            scanned: self.scanned,
            any: self.any,
            ends,
            segments: self.segments,
            from_mirror: self.from_mirror,
        })
    }

    /// Verifies the payload of a blob stream record, which the scan skipped. `open` caches the
    /// segment that the previous call opened.
    fn verifies(
        &mut self,
        found: &ScanEvent,
        open: &mut Option<Segment>,
    ) -> Result<bool, LogError> {
        let ScanEvent::Record { header, .. } = found else {
            return Ok(true);
        };
        if self.stream == Stream::Meta || header.payload_len == 0 {
            return Ok(true);
        }
        let number = header.position.segment();
        let segment = match open.take().filter(|segment| segment.number == number) {
            Some(segment) => segment,
            None => self.log_dir.open(self.stream, number)?.segment,
        };
        let segment = open.insert(segment);
        let mut window = Window::new(segment, self.stream);
        let good = self.parts(&mut window, header, true)?.2;
        self.take_findings(&mut window);
        Ok(good)
    }
}

pub(super) fn window_name(at: Position) -> String {
    format!("the log at {at}")
}

fn newer(at: Position, kind: u8, version: u8) -> LogError {
    LogError::Newer {
        location: window_name(at).into(),
        what: format!("a record of kind {kind} and version {version}").into(),
    }
}
