//! Items and their locations in the log.
//!
//! ```text
//!   Position = segment number (32 bits) | offset in its file (32 bits)
//! ```
//! Always true:
//! * within a stream, later writes have higher positions;
//! * no position is used for two records that were both acknowledged;
//! * segment numbers start at 1, so position 0 means "nowhere".
//!
//! Elsewhere: an item's current location (`engine::location_index`), reading from a location (`reader`).

use std::fmt;

use minikv_base::ids::{ChunkId, GroupId, PayloadId};

/// One of the two append streams of a node's log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum Stream {
    /// Raft entries with inline payloads, votes, truncations, purges.
    Meta = 0,
    /// Chunk frames, and items moved by compaction.
    Blob = 1,
}

impl Stream {
    /// In recovery order.
    pub const ALL: [Stream; 2] = [Stream::Meta, Stream::Blob];

    pub(super) fn of(byte: u8) -> Option<Stream> {
        match byte {
            0 => Some(Stream::Meta),
            1 => Some(Stream::Blob),
            _ => None,
        }
    }

    pub(super) fn at(self) -> usize {
        self as usize
    }
}

impl fmt::Display for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Stream::Meta => "meta",
            Stream::Blob => "blob",
        })
    }
}

/// A point in a stream.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Position(pub u64);

impl Position {
    pub const ZERO: Position = Position(0);

    pub fn new(segment: u32, offset: u32) -> Position {
        Position(u64::from(segment) << 32 | u64::from(offset))
    }

    /// Number of the segment.
    pub fn segment(self) -> u32 {
        (self.0 >> 32) as u32
    }

    /// Offset within the segment's file.
    pub fn offset(self) -> u32 {
        self.0 as u32
    }

    /// Saturates, because `bytes` may have been read from a file.
    pub(super) fn plus(self, bytes: u32) -> Position {
        Position::new(self.segment(), self.offset().saturating_add(bytes))
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", self.segment(), self.offset())
    }
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The location of the record that holds an item's bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LogLocation {
    pub stream: Stream,
    /// Start of the record.
    pub position: Position,
    /// Length of the item's bytes, without the record around them.
    pub len: u32,
}

impl LogLocation {
    /// Length of the encoding.
    pub(crate) const ENCODED: usize = 13;

    /// Encodes stream, position and length as big-endian, so that encoded locations sort in the
    /// same order.
    pub fn encode(self) -> [u8; LogLocation::ENCODED] {
        let mut out = [0; LogLocation::ENCODED];
        out[0] = self.stream as u8;
        out[1..9].copy_from_slice(&self.position.0.to_be_bytes());
        out[9..].copy_from_slice(&self.len.to_be_bytes());
        out
    }

    /// `None`: the bytes are not a valid location.
    pub fn decode(bytes: &[u8]) -> Option<LogLocation> {
        let (stream, rest) = bytes.split_first()?;
        let (position, len) = rest.split_first_chunk::<8>()?;
        Some(LogLocation {
            stream: Stream::of(*stream)?,
            position: Position(u64::from_be_bytes(*position)),
            len: u32::from_be_bytes(len.try_into().ok()?),
        })
    }
}

impl fmt::Display for LogLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} ({} bytes)", self.stream, self.position, self.len)
    }
}

/// User data in the log. Replicated rows reference items, and each node tracks their locations
/// locally.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum LogItem {
    /// The inline payload of an entry.
    Payload(PayloadId),
    /// A part of a chunk, at most 1 MiB.
    Frame {
        chunk: ChunkId,
        /// Number of the frame within the chunk, from 0.
        frame: u32,
    },
}

impl LogItem {
    /// The group whose rows reference it.
    pub fn group(&self) -> GroupId {
        match self {
            LogItem::Payload(payload) => payload.group,
            LogItem::Frame { chunk, .. } => chunk.stage.group,
        }
    }
}

impl fmt::Display for LogItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LogItem::Payload(id) => {
                write!(f, "payload of {} entry {}/{}", id.group, id.term, id.index)
            }
            LogItem::Frame { chunk, frame } => write!(
                f,
                "frame {frame} of chunk {} of stage {}/{}/{} (vshard {})",
                chunk.ordinal,
                chunk.stage.group,
                chunk.stage.incarnation,
                chunk.stage.index,
                chunk.vshard.0
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The location index stores this encoding on disk.
    #[test]
    fn location_encoding_round_trips_and_preserves_order() {
        let early = LogLocation {
            stream: Stream::Blob,
            position: Position::new(2, 4096),
            len: 7,
        };
        let late = LogLocation {
            position: Position::new(3, 4096),
            ..early
        };
        assert_eq!(LogLocation::decode(&early.encode()), Some(early));
        assert!(early.encode() < late.encode());
        assert_eq!(LogLocation::decode(&early.encode()[1..]), None);
        assert_eq!(LogLocation::decode(&[9; LogLocation::ENCODED]), None);
    }
}
