//! Reads and verifies items and entries.
//!
//! Always true:
//! * returned bytes match their checksum, were read from the position recorded in their header, and
//!   belong to the requested item or entry. `read_slice` uses the caller's checksum instead;
//! * the calling thread never waits for the device: data that is not in the page cache is read on
//!   another thread;
//! * a segment stays readable during a read, even if it is deleted.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use minikv_base::buffers::BufferPool;
use minikv_base::env::task;
use minikv_base::ids::GroupId;

use super::block_checksums;
use super::checksum::crc32c;
use super::entry::{EntryPart, LogEntry};
use super::error::{LogError, ReadError};
use super::group_log::OnDisk;
use super::location::{LogItem, LogLocation, Position, Stream};
use super::loss::SegmentFault;
use super::record::{HEADER, RecordHeader, RecordSubject};
use super::segment::{Segment, is_out_of_resources};
use super::shared::Shared;

/// Each holds a whole frame with its header.
static FRAME_BUFFERS: BufferPool = BufferPool::new((1 << 20) + HEADER, 8);

/// Nearby entries are read with one call, up to this length.
const SPAN: u32 = 256 << 10;

/// Opens a segment without blocking the thread. `None`: it does not exist.
async fn open(
    shared: &Arc<Shared>,
    stream: Stream,
    number: u32,
) -> io::Result<Option<Arc<Segment>>> {
    if let Some(segment) = shared.segments.cached(stream, number) {
        return Ok(Some(segment));
    }
    let shared = Arc::clone(shared);
    task::blocking(move || {
        shared
            .segments
            .open(&*shared.disk, &shared.dir, stream, number)
    })
    .await
}

fn io_failed(error: io::Error) -> ReadError {
    ReadError::Io(error.to_string().into())
}

/// As `bytes_at`, but from the device.
async fn uncached_bytes_at(segment: &Segment, at: u32, len: usize) -> io::Result<Bytes> {
    let (mut buf, file) = (FRAME_BUFFERS.take(len), Arc::clone(&segment.file));
    task::blocking(move || {
        let read = file.read_uncached_at(&mut buf, u64::from(at))?;
        Ok(buf.filled(read))
    })
    .await
}

/// Reads `len` bytes at offset `at` without blocking the thread.
async fn bytes_at(segment: &Segment, at: u32, len: usize) -> io::Result<Bytes> {
    let mut buf = FRAME_BUFFERS.take(len);
    match segment.file.try_read_at(&mut buf, u64::from(at)) {
        Some(Ok(read)) if read == len => return Ok(buf.filled(read)),
        Some(Err(error)) => return Err(error),
        // Not all of it is cached.
        _ => {}
    }
    let file = Arc::clone(&segment.file);
    task::blocking(move || {
        let read = file.read_at(&mut buf, u64::from(at))?;
        Ok(buf.filled(read))
    })
    .await
}

/// On a mirrored disk: the bytes of a copy that `is_intact` accepts. Checks every copy, and has the others repaired.
async fn intact_bytes_at(
    segment: &Segment,
    at: u32,
    len: usize,
    is_intact: impl Fn(&[u8]) -> bool + Send + 'static,
) -> Option<Bytes> {
    if !segment.file.is_mirrored() {
        return None;
    }
    let file = Arc::clone(&segment.file);
    task::blocking(move || file.read_intact(u64::from(at), len, &is_intact)).await
}

fn is_item(location: LogLocation, item: LogItem) -> impl Fn(&[u8]) -> bool {
    move |bytes| verify(Bytes::copy_from_slice(bytes), location, &item).is_ok()
}

/// On a mirrored disk: the payload of an item from any intact copy.
async fn intact_item(segment: &Segment, location: LogLocation, item: &LogItem) -> Option<Bytes> {
    let (at, len) = (location.position.offset(), HEADER + location.len as usize);
    let record = intact_bytes_at(segment, at, len, is_item(location, *item)).await?;
    Some(record.slice(HEADER..))
}

/// On a mirrored disk: the record of an entry from any intact copy.
async fn intact_entry(segment: &Segment, group: GroupId, one: OnDisk) -> Option<Bytes> {
    let is_intact =
        move |record: &[u8]| verify_entry(record, group, &one, EntryPart::Whole).is_ok();
    intact_bytes_at(
        segment,
        one.slot.position.offset(),
        len(&one) as usize,
        is_intact,
    )
    .await
}

#[cfg(feature = "planted")]
pub(super) async fn read_unverified(
    shared: &Arc<Shared>,
    location: LogLocation,
) -> Result<Bytes, ReadError> {
    let (segment, len) = find(shared, location).await?;
    let bytes = bytes_at(&segment, location.position.offset(), len).await;
    let bytes = bytes.map_err(io_failed)?;
    Ok(bytes.slice(HEADER..))
}

/// The record header at `location`, if it is intact and belongs to `item`.
async fn header_of(
    segment: &Segment,
    location: LogLocation,
    item: &LogItem,
) -> Option<RecordHeader> {
    let bytes = bytes_at(segment, location.position.offset(), HEADER).await;
    let header = RecordHeader::decode(&bytes.ok()?, location.position).ok()?;
    (header.subject.item() == Some(*item)).then_some(header)
}

/// See `Log::matches_checksum`.
pub(super) async fn matches_checksum(
    shared: &Arc<Shared>,
    location: LogLocation,
    item: &LogItem,
    bytes: &Bytes,
) -> Option<bool> {
    let (segment, _) = find(shared, location).await.ok()?;
    let header = header_of(&segment, location, item).await?;
    Some(header.payload_len as usize == bytes.len() && crc32c(bytes) == header.payload_crc)
}

/// Returns the payload if `bytes` are the record of `item` at `location`.
fn verify(bytes: Bytes, location: LogLocation, item: &LogItem) -> Result<Bytes, ReadError> {
    minikv_base::planted!("misdirected-read-not-noticed" => return verify_without_address(bytes, location));
    let damaged = |what: &str| ReadError::Damaged(format!("{item} at {location}: {what}").into());
    let header = RecordHeader::decode(&bytes, location.position)
        .map_err(|_| damaged("the record header is corrupt"))?;
    if header.subject.item() != Some(*item) {
        return Err(damaged("the record belongs to another item"));
    }
    if header.payload_len != location.len || bytes.len() != HEADER + location.len as usize {
        return Err(damaged("length mismatch"));
    }
    let payload = bytes.slice(HEADER..);
    if crc32c(&payload) != header.payload_crc {
        return Err(damaged("data checksum mismatch"));
    }
    Ok(payload)
}

/// The segment that holds a location, and the length of the record.
async fn find(
    shared: &Arc<Shared>,
    location: LogLocation,
) -> Result<(Arc<Segment>, usize), ReadError> {
    within(
        open(shared, location.stream, location.position.segment()).await,
        location,
    )
}

fn within(
    opened: io::Result<Option<Arc<Segment>>>,
    location: LogLocation,
) -> Result<(Arc<Segment>, usize), ReadError> {
    let segment = opened.map_err(|error| {
        if is_out_of_resources(&error) {
            ReadError::Unavailable(error.to_string().into())
        } else {
            io_failed(error)
        }
    });
    let segment = segment?.ok_or(ReadError::Gone)?;
    let len = HEADER + location.len as usize;
    // The location index may be damaged too.
    if u64::from(location.position.offset()) + len as u64 > u64::from(segment.length) {
        return Err(ReadError::Damaged(
            format!("{location} extends past the end of its segment").into(),
        ));
    }
    Ok((segment, len))
}

/// Notes a truncated file as soon as a read fails there, so that it is reported once and not for every item.
fn note_truncation(shared: &Shared, segment: &Segment) {
    if let Ok(length) = segment.file.len()
        && length < u64::from(segment.length)
    {
        let truncated = Some(SegmentFault::Truncated { length });
        let catalog = &shared.segments;
        catalog.update(segment.stream, segment.number, |file| {
            file.fault = truncated
        });
    }
}

pub(super) async fn read(
    shared: &Arc<Shared>,
    location: LogLocation,
    item: &LogItem,
) -> Result<Bytes, ReadError> {
    let (segment, len) = find(shared, location).await?;
    let bytes = bytes_at(&segment, location.position.offset(), len).await;
    let verified = verify(bytes.map_err(io_failed)?, location, item);
    if verified.is_err()
        && let Some(intact) = intact_item(&segment, location, item).boxed().await
    {
        return Ok(intact);
    }
    verified.inspect_err(|_| note_truncation(shared, &segment))
}

/// See `Log::read_part`. Reads forward, which saves a hard disk rotations.
pub(super) async fn read_part(
    shared: &Arc<Shared>,
    location: LogLocation,
    item: &LogItem,
    wanted: Range<u32>,
) -> Option<Bytes> {
    let blocks = block_checksums::covering(&wanted, location.len)?;
    let (segment, _) = find(shared, location).await.ok()?;
    let header = header_of(&segment, location, item).await?;
    let head_len = block_checksums::head_len(location.len);
    if (header.payload_len, header.head_len) != (location.len, head_len) {
        return None;
    }
    let payload = location.position.offset() + HEADER as u32;
    let bytes = bytes_at(&segment, payload + blocks.start, blocks.len())
        .await
        .ok()?;
    let head = bytes_at(&segment, payload + location.len, head_len as usize)
        .await
        .ok()?;
    let within = (wanted.start - blocks.start) as usize..(wanted.end - blocks.start) as usize;
    (crc32c(&head) == header.head_crc && block_checksums::verify(&head, &blocks, &bytes))
        .then(|| bytes.slice(within))
}

pub(super) async fn read_slice(
    shared: &Arc<Shared>,
    location: LogLocation,
    (offset, len): (u32, u32),
    is_intact: impl FnOnce(&[u8]) -> bool,
) -> Option<Bytes> {
    if offset.checked_add(len)? > location.len {
        return None;
    }
    let (segment, _) = find(shared, location).await.ok()?;
    let at = location.position.offset() + HEADER as u32 + offset;
    let bytes = bytes_at(&segment, at, len as usize).await.ok()?;
    (bytes.len() == len as usize && is_intact(&bytes)).then_some(bytes)
}

pub(super) async fn read_uncached(
    shared: &Arc<Shared>,
    location: LogLocation,
    item: &LogItem,
) -> Result<Bytes, ReadError> {
    let (segment, len) = find(shared, location).await?;
    if let Some(intact) = intact_item(&segment, location, item).await {
        return Ok(intact);
    }
    let bytes = uncached_bytes_at(&segment, location.position.offset(), len).await;
    verify(bytes.map_err(io_failed)?, location, item)
        .inspect_err(|_| note_truncation(shared, &segment))
}

pub(super) async fn read_once(
    shared: &Arc<Shared>,
    location: LogLocation,
    item: &LogItem,
) -> Result<Bytes, ReadError> {
    let (segment, len) = find(shared, location).await?;
    let bytes = uncached_bytes_at(&segment, location.position.offset(), len).await;
    match bytes
        .map_err(io_failed)
        .and_then(|bytes| verify(bytes, location, item))
    {
        Ok(bytes) => Ok(bytes),
        // The page cache or a mirror may have an intact copy.
        Err(_) => read(shared, location, item).await,
    }
}

/// The meta segment that holds a position. `None`: it does not exist.
async fn meta_segment(
    shared: &Arc<Shared>,
    at: Position,
) -> Result<Option<Arc<Segment>>, LogError> {
    let opened = open(shared, Stream::Meta, at.segment()).await;
    opened.map_err(|error| LogError::io(format!("opening the log at {at}"), error))
}

/// Reads entries of a group, stopping at the first unreadable one. Returns an error only if the
/// very first entry is unreadable. `wanted` must be in ascending order.
pub(super) async fn entries(
    shared: &Arc<Shared>,
    group: GroupId,
    wanted: &[OnDisk],
    part: EntryPart,
) -> Result<Vec<LogEntry>, LogError> {
    let mut entries = Vec::with_capacity(wanted.len());
    for is_last in [false, true] {
        match read_entries(shared, group, wanted, part, &mut entries).await {
            // Read twice before reporting damage, because a device can return a transient bad read.
            Err(_) if entries.is_empty() && !is_last => {}
            Err(error) if entries.is_empty() => return Err(error),
            _ => break,
        }
    }
    Ok(entries)
}

async fn read_entries(
    shared: &Arc<Shared>,
    group: GroupId,
    wanted: &[OnDisk],
    part: EntryPart,
    entries: &mut Vec<LogEntry>,
) -> Result<(), LogError> {
    let mut rest = wanted;
    while let Some(first) = rest.first() {
        let count = spanned(rest);
        let (now, later) = rest.split_at(count);
        rest = later;
        let damaged = |index, what: &str| LogError::EntryDamaged {
            group,
            index,
            what: what.into(),
        };
        if first.slot.position == Position::ZERO {
            return Err(damaged(first.id.index, "its record is lost"));
        }
        let start = first.slot.position;
        let Some(segment) = meta_segment(shared, start).await? else {
            // The entry was purged meanwhile, or the file is missing.
            let index = first.id.index;
            return Err(
                match shared
                    .find(group)
                    .and_then(|cell| cell.with(|log| log.id(index)))
                {
                    Some(_) => damaged(index, "its segment is missing"),
                    None => LogError::NoEntry { group, index },
                },
            );
        };
        let end = now.last().map_or(start.offset(), |last| {
            last.slot.position.offset() + len(last)
        });
        let length = (end - start.offset()) as usize;
        let bytes = bytes_at(&segment, start.offset(), length).await;
        let bytes = bytes
            .map_err(|error| LogError::io(format!("reading {}", segment.path.display()), error))?;
        for one in now {
            let from = (one.slot.position.offset() - start.offset()) as usize;
            let record = bytes
                .get(from..from + len(one) as usize)
                .unwrap_or_default();
            let mut entry = verify_entry(record, group, one, part);
            if !entry.as_ref().is_ok_and(|entry| !entry.payload_damaged)
                && let Some(intact) = intact_entry(&segment, group, *one).boxed().await
            {
                entry = verify_entry(&intact, group, one, part);
            }
            entries.push(entry.map_err(|what| damaged(one.id.index, what))?);
        }
    }
    Ok(())
}

fn len(one: &OnDisk) -> u32 {
    HEADER as u32 + one.slot.payload + one.slot.head
}

/// How many of the leading entries are close enough together that one read is cheaper than several.
fn spanned(wanted: &[OnDisk]) -> usize {
    let Some(first) = wanted.first().map(|one| one.slot.position) else {
        return 0;
    };
    let mut useful = 0;
    let near = wanted.iter().take_while(|one| {
        let at = one.slot.position;
        if at.segment() != first.segment() || at < first {
            return false;
        }
        let span = at.offset() - first.offset() + len(one);
        useful += len(one);
        // At least a quarter of the bytes read must be useful.
        useful == len(one) || (span <= SPAN && useful >= span / 4)
    });
    near.count().max(1)
}

/// Whether an entry is intact on disk. Bypasses the cache.
pub(super) async fn is_whole(
    shared: &Arc<Shared>,
    group: GroupId,
    one: &OnDisk,
) -> Result<bool, LogError> {
    let start = one.slot.position;
    if start == Position::ZERO {
        return Ok(false);
    }
    let Some(segment) = meta_segment(shared, start).await? else {
        return Ok(false);
    };
    if intact_entry(&segment, group, *one).await.is_some() {
        return Ok(true);
    }
    let record = uncached_bytes_at(&segment, start.offset(), len(one) as usize).await;
    let record = record
        .map_err(|error| LogError::io(format!("reading {}", segment.path.display()), error))?;
    Ok(verify_entry(&record, group, one, EntryPart::Whole).is_ok())
}

fn verify_entry(
    record: &[u8],
    group: GroupId,
    one: &OnDisk,
    part: EntryPart,
) -> Result<LogEntry, &'static str> {
    let header =
        RecordHeader::decode(record, one.slot.position).map_err(|_| "its header is corrupt")?;
    let subject = RecordSubject::Entry { group, id: one.id };
    if header.subject != subject
        || (header.payload_len, header.head_len) != (one.slot.payload, one.slot.head)
    {
        return Err("another record is stored at its position");
    }
    if record.len() != len(one) as usize {
        return Err("its segment is truncated");
    }
    let (payload, head) = record[HEADER..].split_at(header.payload_len as usize);
    if crc32c(head) != header.head_crc {
        return Err("checksum mismatch in its command");
    }
    let payload_damaged = crc32c(payload) != header.payload_crc;
    if payload_damaged && part == EntryPart::Whole {
        return Err("checksum mismatch in its payload");
    }
    Ok(LogEntry {
        id: one.id,
        bytes: [head, payload].concat().into(),
        payload_len: header.payload_len,
        payload_damaged,
    })
}

/// Planted bug: checksums cover the data, but not its item or position.
#[cfg(feature = "planted")]
fn verify_without_address(bytes: Bytes, location: LogLocation) -> Result<Bytes, ReadError> {
    let bad = || ReadError::Damaged(format!("{location}: the record is corrupt").into());
    let position = super::record::claimed_position(&bytes).ok_or_else(bad)?;
    let header = RecordHeader::decode(&bytes, position).map_err(|_| bad())?;
    let payload = bytes.slice(HEADER..);
    match header.payload_len == location.len && crc32c(&payload) == header.payload_crc {
        true => Ok(payload),
        false => Err(bad()),
    }
}
