//! Lists the items that were written to a sealed segment, from the tables of its batches. No payload is read.
//!
//! Always true: the list ends at the first batch that fails verification, so it may be incomplete.
//! The caller knows how many live items to expect.

use super::batch::{self, BatchHeader, BatchRow};
use super::location::{LogItem, Position, Stream};
use super::segment::FIRST_BATCH;
use super::shared::Shared;
use super::window::Window;

/// See `Log::contents_blocking`.
pub(super) fn list(shared: &Shared, stream: Stream, number: u32) -> Vec<(LogItem, Position)> {
    let mut items = Vec::new();
    let Ok(Some(segment)) = (shared.segments).open(&*shared.disk, &shared.dir, stream, number)
    else {
        return items;
    };
    let mut window = Window::new(&segment, stream);
    let mut at = Position::new(number, FIRST_BATCH);
    while let Some((header, rows)) = batch_at(&mut window, stream, at, shared.log_id) {
        let mut record = header.records();
        for row in rows {
            let item = row.subject().and_then(|subject| subject.item());
            items.extend(item.map(|item| (item, record)));
            record = record.plus(row.length);
        }
        if header.flags & batch::SEALED != 0 {
            break;
        }
        at = header.end();
    }
    items
}

fn batch_at(
    window: &mut Window<'_>,
    stream: Stream,
    at: Position,
    log_id: u64,
) -> Option<(BatchHeader, Vec<BatchRow>)> {
    let bytes = window.get(at.offset(), batch::HEADER).ok()??;
    let header = BatchHeader::decode(bytes, stream, at, log_id).ok()?;
    let table = at.offset() + batch::HEADER as u32;
    let bytes = window.get(table, batch::ROW * header.count as usize);
    Some((header, header.table(bytes.ok()??)?))
}
