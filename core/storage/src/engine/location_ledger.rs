//! The location index's summary of the log: the live bytes of each segment, the position up to
//! which the index is complete, and the void locations after that position.
//!
//! Every change to the index updates it, and the index's manifest stores a copy:
//!
//! ```text
//!   | version 1 or 2 (u8) | meta complete (u64 LE) | blob complete (u64 LE) | segments (u32 LE) |
//!   | stream (u8) | segment (u32 LE) | bytes (u64 LE) | items (u64 LE) | ...
//!   version 2 only, when something is void: | void locations (u32 LE) | stream (u8) | position (u64 LE) | ...
//! ```
//! Recovery reads the log from the complete point onward and records every item it finds. Some of
//! those were dropped before the checkpoint. No replayed entry would drop them again, so their
//! locations would pin their segments forever.
//!
//! Always true:
//! * a location after the complete point that was recorded and then dropped is void, and recovery
//!   does not record it again;
//! * a location that is recorded again, because replay reapplies its entry, is no longer void.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::block::{u32_at, u64_at};
use crate::log::{CompleteUpTo, LogLocation, Position, Stream};

/// The format without void locations.
const PLAIN: u8 = 1;
/// The format with void locations.
const WITH_VOID: u8 = 2;
const HEAD: usize = 21;
const ROW: usize = 21;
const VOID_ROW: usize = 9;

/// The live items of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct LiveBytes {
    /// Excludes the record framing around the items.
    pub bytes: u64,
    /// Number of items.
    pub items: u64,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct LocationLedger {
    complete: CompleteUpTo,
    live: BTreeMap<(Stream, u32), LiveBytes>,
    void: BTreeSet<(Stream, Position)>,
}

/// Whether a location is at or after `point` in its stream.
fn is_behind((stream, position): &(Stream, Position), point: CompleteUpTo) -> bool {
    match stream {
        Stream::Meta => *position >= point.meta,
        Stream::Blob => *position >= point.blob,
    }
}

impl LocationLedger {
    /// Records that a location was added to the index.
    pub fn add(&mut self, location: LogLocation) {
        let live = self
            .live
            .entry((location.stream, location.position.segment()))
            .or_default();
        live.bytes += u64::from(location.len);
        live.items += 1;
        self.void.remove(&(location.stream, location.position));
    }

    /// Records that a location was removed from the index.
    pub fn remove(&mut self, location: LogLocation) {
        let key = (location.stream, location.position.segment());
        let live = self.live.entry(key).or_default();
        assert!(
            live.items > 0 && live.bytes >= u64::from(location.len),
            "{location} is being removed but was never added"
        );
        live.bytes -= u64::from(location.len);
        live.items -= 1;
        if live.items == 0 {
            self.live.remove(&key);
        }
        if location.position >= self.complete_in(location.stream) {
            self.void.insert((location.stream, location.position));
        }
    }

    /// Whether the location was dropped although recovery would still find it in the log.
    pub(crate) fn is_void(&self, location: LogLocation) -> bool {
        self.void.contains(&(location.stream, location.position))
    }

    /// The number of void locations.
    pub(crate) fn voids(&self) -> usize {
        self.void.len()
    }

    fn complete_in(&self, stream: Stream) -> Position {
        match stream {
            Stream::Meta => self.complete.meta,
            Stream::Blob => self.complete.blob,
        }
    }

    pub fn live(&self, stream: Stream, segment: u32) -> LiveBytes {
        self.live
            .get(&(stream, segment))
            .copied()
            .unwrap_or_default()
    }

    /// All segments with live items.
    pub fn segments(&self) -> Vec<(Stream, u32, LiveBytes)> {
        self.live
            .iter()
            .map(|((stream, segment), live)| (*stream, *segment, *live))
            .collect()
    }

    /// The positions up to which the index has every item of the log.
    pub fn complete(&self) -> CompleteUpTo {
        self.complete
    }

    /// Advances the complete point. It never moves backward; for a log that lost its tail, see
    /// `rewind`.
    pub fn advance(&mut self, complete: CompleteUpTo) {
        self.complete.meta = self.complete.meta.max(complete.meta);
        self.complete.blob = self.complete.blob.max(complete.blob);
        let complete = self.complete;
        self.void.retain(|location| is_behind(location, complete));
    }

    /// Whether the ledger refers to anything past these positions.
    pub(crate) fn knows_behind(&self, ends: CompleteUpTo) -> bool {
        self.complete.meta > ends.meta
            || self.complete.blob > ends.blob
            || self.void.iter().any(|location| is_behind(location, ends))
    }

    /// Rewinds the ledger after the streams have lost everything past these positions. New records
    /// will be written there, so locations past these positions are no longer void: another record
    /// may be stored at the same position.
    pub fn rewind(&mut self, ends: CompleteUpTo) {
        self.complete.meta = self.complete.meta.min(ends.meta);
        self.complete.blob = self.complete.blob.min(ends.blob);
        self.void.retain(|location| !is_behind(location, ends));
    }

    /// An upper bound on the size of the encoded ledger.
    pub(super) fn encoded_len(&self) -> usize {
        HEAD + self.live.len() * ROW + 4 + self.void.len() * VOID_ROW
    }

    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(self.encoded_len());
        out.push(match self.void.is_empty() {
            true => PLAIN,
            false => WITH_VOID,
        });
        out.extend_from_slice(&self.complete.meta.0.to_le_bytes());
        out.extend_from_slice(&self.complete.blob.0.to_le_bytes());
        out.extend_from_slice(&(self.live.len() as u32).to_le_bytes());
        for ((stream, segment), live) in &self.live {
            out.push(*stream as u8);
            out.extend_from_slice(&segment.to_le_bytes());
            out.extend_from_slice(&live.bytes.to_le_bytes());
            out.extend_from_slice(&live.items.to_le_bytes());
        }
        if !self.void.is_empty() {
            out.extend_from_slice(&(self.void.len() as u32).to_le_bytes());
            for (stream, position) in &self.void {
                out.push(*stream as u8);
                out.extend_from_slice(&position.0.to_le_bytes());
            }
        }
        Bytes::from(out)
    }

    /// Returns `None` if the bytes are not a valid ledger.
    pub fn decode(bytes: &[u8]) -> Option<LocationLedger> {
        let with_void = match *bytes.first()? {
            PLAIN => false,
            WITH_VOID => true,
            _ => return None,
        };
        if bytes.len() < HEAD {
            return None;
        }
        let count = u32_at(bytes, 17) as usize;
        let end = HEAD.checked_add(count.checked_mul(ROW)?)?;
        let (rows, rest) = bytes.get(HEAD..)?.split_at_checked(end - HEAD)?;
        let void_rows = match with_void {
            true => {
                let void_rows = rest.get(4..)?;
                let count = u32_at(rest, 0) as usize;
                (void_rows.len() == count.checked_mul(VOID_ROW)?).then_some(void_rows)?
            }
            false => rest.is_empty().then_some(rest)?,
        };
        let stream_of = |byte: u8| Stream::ALL.into_iter().find(|stream| *stream as u8 == byte);
        let complete = CompleteUpTo {
            meta: Position(u64_at(bytes, 1)),
            blob: Position(u64_at(bytes, 9)),
        };
        let mut live = BTreeMap::new();
        for row in rows.as_chunks::<ROW>().0 {
            let figures = LiveBytes {
                bytes: u64_at(row, 5),
                items: u64_at(row, 13),
            };
            live.insert((stream_of(row[0])?, u32_at(row, 1)), figures);
        }
        let void = void_rows
            .as_chunks::<VOID_ROW>()
            .0
            .iter()
            .map(|row| Some((stream_of(row[0])?, Position(u64_at(row, 1)))));
        Some(LocationLedger {
            complete,
            live,
            void: void.collect::<Option<_>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ledger_round_trips() {
        let mut ledger = LocationLedger::default();
        assert_eq!(
            LocationLedger::decode(&ledger.encode()),
            Some(ledger.clone())
        );
        let location = |stream, segment, len| LogLocation {
            stream,
            position: Position::new(segment, 64),
            len,
        };
        ledger.add(location(Stream::Meta, 3, 100));
        ledger.add(location(Stream::Blob, 7, 1 << 20));
        ledger.add(location(Stream::Blob, 7, 5));
        ledger.add(location(Stream::Blob, 9, 5));
        ledger.remove(location(Stream::Blob, 9, 5));
        ledger.advance(CompleteUpTo {
            meta: Position(77),
            blob: Position(0),
        });
        let bytes = ledger.encode();
        assert_eq!(LocationLedger::decode(&bytes), Some(ledger.clone()));
        assert_eq!(
            ledger.live(Stream::Blob, 7),
            LiveBytes {
                bytes: (1 << 20) + 5,
                items: 2
            }
        );
        assert_eq!(ledger.segments().len(), 2);
        assert_eq!(LocationLedger::decode(&bytes[..bytes.len() - 1]), None);
        assert_eq!(LocationLedger::decode(&[3; HEAD]), None, "another version");
    }

    /// Every later version must read these bytes.
    #[test]
    fn encoding_with_void_locations_is_stable() {
        let mut ledger = LocationLedger::default();
        ledger.advance(CompleteUpTo {
            meta: Position(100),
            blob: Position(200),
        });
        let at = |stream, position| LogLocation {
            stream,
            position: Position(position),
            len: 5,
        };
        for location in [
            at(Stream::Meta, 99),
            at(Stream::Meta, 100),
            at(Stream::Blob, 150),
            at(Stream::Blob, 300),
            at(Stream::Blob, 400),
        ] {
            ledger.add(location);
            ledger.remove(location);
        }
        ledger.add(at(Stream::Blob, 400));
        assert!(ledger.is_void(at(Stream::Meta, 100)) && ledger.is_void(at(Stream::Blob, 300)));
        assert_eq!(
            ledger.voids(),
            2,
            "locations before the complete point or added again are not void"
        );
        let golden = [
            &[2][..],
            &[
                100, 0, 0, 0, 0, 0, 0, 0, 200, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0,
            ],
            &[
                1, 0, 0, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0,
            ],
            &[2, 0, 0, 0],
            &[0, 100, 0, 0, 0, 0, 0, 0, 0],
            &[1, 44, 1, 0, 0, 0, 0, 0, 0],
        ]
        .concat();
        assert_eq!(ledger.encode(), golden);
        assert_eq!(LocationLedger::decode(&golden), Some(ledger.clone()));
        assert_eq!(LocationLedger::decode(&golden[..golden.len() - 1]), None);
        ledger.advance(CompleteUpTo {
            meta: Position(101),
            blob: Position(301),
        });
        assert_eq!(ledger.voids(), 0, "recovery does not find them any more");
    }
}
