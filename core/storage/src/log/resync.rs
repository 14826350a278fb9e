//! Finds the next valid batch or record after a damaged header, by probing every eighth byte.
//!
//! The search may run through user data, so a batch or record is accepted only if it has one of
//! this log's stamps, which users cannot know.
//!
//! Always true:
//! * a segment ends only where no valid batch follows anywhere in the rest of it. A damaged region
//!   can have any length, and the batches after it were acknowledged;
//! * if only a batch header is damaged, all its records are found.

use super::batch::{self, BatchHeader};
use super::checksum::Stamp;
use super::error::LogError;
use super::location::Position;
use super::record::{self, RecordHeader};
use super::scan::{Scan, ScanEvent, window_name};
use super::segment::Segment;
use super::window::Window;

/// How many incarnations before that of the next valid batch are searched for records.
const MAX_INCARNATIONS: u32 = 1 << 14;

impl Scan<'_> {
    /// The next valid batch after `at`, anywhere in the rest of the segment.
    pub(super) fn find_batch(
        &self,
        window: &mut Window<'_>,
        segment: &Segment,
        at: u32,
    ) -> std::io::Result<Option<BatchHeader>> {
        let mut from = at.saturating_add(8);
        while let Some(candidate) = window.find(from, batch::could_be_a_batch)? {
            if let Some(bytes) = window.get(candidate, batch::HEADER)? {
                let position = Position::new(segment.number, candidate);
                // Ignore headers that claim a newer version: no batch is expected at this position,
                // so the bytes could be anything.
                if let Ok(header) = BatchHeader::decode(bytes, self.stream, position, self.log_id)
                    && self.continues(&header, segment)
                {
                    return Ok(Some(header));
                }
            }
            from = candidate + 8;
        }
        Ok(None)
    }

    /// Finds the valid records between `from` and the batch `next`, a range in which the batch
    /// headers are damaged.
    pub(super) fn resync(
        &mut self,
        window: &mut Window<'_>,
        from: Position,
        next: BatchHeader,
    ) -> Result<(), LogError> {
        let oldest = next.incarnation.saturating_sub(MAX_INCARNATIONS);
        let stamps: Vec<Stamp> = (oldest.max(self.incarnation)..=next.incarnation)
            .chain([self.incarnation])
            .map(|incarnation| Stamp::of(self.log_id, incarnation))
            .collect();
        let end = next.position;
        let mut records = Vec::new();
        let mut found = self.find_record(window, from, end, &stamps)?;
        let lead = found.map_or(0, |first| first.position.offset() - from.offset());
        let mut at = from.plus(lead);
        let mut whole = true;
        while let Some(header) = found {
            whole &= header.position == at;
            at = header.position.plus(header.len() as u32);
            let (head, head_good, payload_good) = self.parts(window, &header, true)?;
            records.push(ScanEvent::Record {
                header,
                head,
                head_good,
                payload_good,
            });
            found = match self.record_at(window, at, end, &stamps)? {
                Some(next) => Some(next),
                None => self.find_record(window, at, end, &stamps)?,
            };
        }
        // If the records fill exactly one batch, only its header and table are damaged, and nothing is lost.
        let one = match records.len() {
            0 => (end.offset() - from.offset()) as usize == batch::EMPTY,
            n => whole && at == end && lead as usize == batch::HEADER + batch::ROW * n,
        };
        self.hold(match one {
            true => ScanEvent::Harmless {
                at: from,
                what: "a batch header",
            },
            false => ScanEvent::Unknown { from, to: end },
        })?;
        records.into_iter().try_for_each(|record| self.hold(record))
    }

    pub(super) fn find_record(
        &self,
        window: &mut Window<'_>,
        from: Position,
        end: Position,
        stamps: &[Stamp],
    ) -> Result<Option<RecordHeader>, LogError> {
        let mut at = from;
        while at < end {
            let io =
                |error: std::io::Error| LogError::io(format!("reading {}", window_name(at)), error);
            let Some(candidate) = window
                .find(at.offset(), record::could_be_a_record)
                .map_err(io)?
            else {
                return Ok(None);
            };
            let candidate = Position::new(at.segment(), candidate);
            if candidate >= end {
                return Ok(None);
            }
            if let Some(header) = self.record_at(window, candidate, end, stamps)? {
                return Ok(Some(header));
            }
            at = candidate.plus(8);
        }
        Ok(None)
    }
}
