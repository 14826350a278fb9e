//! A map of the bytes of an undamaged log. It uses the decoders of recovery, but none of its rules.

use std::ops::Range;
use std::path::PathBuf;

use minikv_sim::SimDisk;

use super::harness::dir;
use crate::log::Stream;
use crate::log::batch::{self, BatchHeader};
use crate::log::location::Position;
use crate::log::record::{self, RecordHeader, RecordSubject};
use crate::log::segment::{FIRST_BATCH, HeaderPage, Segment, SegmentHeader};

/// The kind of data in a byte range of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ByteRangeKind {
    SegmentHeader,
    BatchHeader,
    Table,
    RecordHeader(RecordSubject),
    Payload(RecordSubject),
    Head(RecordSubject),
    Padding,
}

/// A range of bytes in a segment.
#[derive(Clone, Debug)]
pub struct Spot {
    pub path: PathBuf,
    pub bytes: Range<u64>,
    pub what: ByteRangeKind,
    pub position: Position,
    /// It is in the last batch of its stream, which nothing covers.
    pub last: bool,
}

/// The secret of the log on this disk.
pub fn log_id(disk: &SimDisk) -> u64 {
    let page = disk.contents(dir().join(Segment::name(Stream::Meta, 1)));
    let (HeaderPage::Good(header) | HeaderPage::Half(header)) =
        SegmentHeader::of_page(&page.unwrap())
    else {
        panic!("no header")
    };
    header.log_id
}

/// Every range of a stream, in position order.
pub fn layout(disk: &SimDisk, stream: Stream) -> Vec<Spot> {
    let log_id = log_id(disk);
    let mut spots: Vec<Spot> = Vec::new();
    for (path, _) in disk.files() {
        let Some((of, number)) = Segment::parse(&path) else {
            continue;
        };
        if of != stream {
            continue;
        }
        let bytes = disk.contents(&path).unwrap();
        let mut add = |range: Range<u32>, what| {
            spots.push(Spot {
                path: path.clone(),
                bytes: u64::from(range.start)..u64::from(range.end),
                what,
                position: Position::new(number, range.start),
                last: false,
            });
        };
        add(0..FIRST_BATCH, ByteRangeKind::SegmentHeader);
        let mut at = Position::new(number, FIRST_BATCH);
        let from = |at: Position| bytes.get(at.offset() as usize..).unwrap_or_default();
        while let Ok(header) = BatchHeader::decode(from(at), stream, at, log_id) {
            let table = at.offset() + batch::HEADER as u32;
            add(at.offset()..table, ByteRangeKind::BatchHeader);
            let mut record = header.records();
            if table < record.offset() {
                add(table..record.offset(), ByteRangeKind::Table);
            }
            while record < header.end()
                && let Ok(found) = RecordHeader::decode(from(record), record)
            {
                let start = record.offset();
                let payload = start + record::HEADER as u32;
                let head = payload + found.payload_len;
                let end = head + found.head_len;
                add(start..payload, ByteRangeKind::RecordHeader(found.subject));
                add(payload..head, ByteRangeKind::Payload(found.subject));
                add(head..end, ByteRangeKind::Head(found.subject));
                record = record.plus(found.len() as u32);
                add(end..record.offset(), ByteRangeKind::Padding);
            }
            at = record;
        }
    }
    spots.retain(|spot| !spot.bytes.is_empty());
    let last = spots
        .iter()
        .rposition(|spot| spot.what == ByteRangeKind::BatchHeader)
        .unwrap();
    spots[last..].iter_mut().for_each(|spot| spot.last = true);
    spots
}
