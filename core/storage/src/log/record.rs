//! A record of the log: an entry, a vote, a chunk frame and so on.
//!
//! ```text
//!   | header, 72 bytes | payload | head | zeros to a multiple of 8 |
//! ```
//! The *payload* holds user data (an inline object, a chunk frame). The *head* holds data that the
//! log or a group must interpret (a command, a vote). Header, head and payload each have a
//! checksum, because a damaged payload affects one object, whereas a damaged head affects a group.
//! The payload comes first, so it is at a fixed offset from the record's location and can be read
//! with one call.
//!
//! Always true:
//! * a record is valid only if header, head and payload pass verification, its recorded position is
//!   its actual position, and its stamp matches its batch;
//! * callers compute the checksums of head and payload. The writer adds position and stamp, and
//!   checksums only 68 bytes.
//!
//! Elsewhere: the on-disk format ([log.md](../../../../docs/internals/formats/log.md)).

use bytes::Bytes;
use minikv_base::ids::{ChunkId, GroupId, PayloadId, StageId, VShard};

use super::block_checksums;
use super::checksum::{Stamp, crc32c};
use super::location::{LogItem, Position};
use super::options::MAX_RECORD;

pub(super) const HEADER: usize = 72;
/// The only version that this program writes and reads.
pub(super) const VERSION: u8 = 1;
const MAGIC: u16 = 0x524B; // "KR"

/// Identifies an entry in a group's log.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LogId {
    /// Term of the leader that proposed the entry.
    pub term: u64,
    /// That leader.
    pub node: u64,
    pub index: u64,
}

/// The kind of a record and what it concerns. The numbers are part of the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum RecordSubject {
    /// 1: an entry of a group. Head: the command. Payload: its inline bytes.
    Entry { group: GroupId, id: LogId },
    /// 2: a group's vote. Head: the vote.
    Vote { group: GroupId },
    /// 3: entries from `from` on are dropped; `keep` is the one before.
    Truncate {
        group: GroupId,
        from: u64,
        keep: Option<LogId>,
    },
    /// 4: entries up to this one are not needed any more.
    Purge { group: GroupId, id: LogId },
    /// 5: a group's complete state at this point, except its entries. Head: `ledger::Standing`.
    Standing { group: GroupId },
    /// 6: a chunk frame. Payload: its bytes. Head: `block_checksums`, if any.
    Frame { chunk: ChunkId, frame: u32 },
    /// 7: an entry's payload, moved by compaction.
    MovedPayload { id: PayloadId },
    /// 8: a chunk frame, moved by compaction.
    MovedFrame { chunk: ChunkId, frame: u32 },
    /// 9: the group has left this node; its earlier records are void.
    Remove { group: GroupId },
}

/// A subject as the flat fields of a record header or a batch table.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct Fields {
    pub kind: u8,
    pub group: u16,
    pub vshard: u8,
    pub flags: u8,
    pub index: u64,
    pub term: u64,
    pub node: u64,
}

const KEEPS: u8 = 1;

impl RecordSubject {
    pub(super) fn fields(&self) -> Fields {
        let frame = |kind, chunk: &ChunkId, frame: u32| Fields {
            kind,
            group: chunk.stage.group.0,
            vshard: chunk.vshard.0,
            flags: 0,
            index: chunk.stage.index,
            term: u64::from(chunk.stage.incarnation) << 32 | u64::from(chunk.ordinal),
            node: u64::from(frame),
        };
        let plain = |kind, group: GroupId| Fields {
            kind,
            group: group.0,
            ..Fields::default()
        };
        match *self {
            RecordSubject::Entry { group, id } => Fields {
                index: id.index,
                term: id.term,
                node: id.node,
                ..plain(1, group)
            },
            RecordSubject::Vote { group } => plain(2, group),
            RecordSubject::Truncate { group, from, keep } => Fields {
                index: from,
                flags: if keep.is_some() { KEEPS } else { 0 },
                term: keep.map_or(0, |id| id.term),
                node: keep.map_or(0, |id| id.node),
                ..plain(3, group)
            },
            RecordSubject::Purge { group, id } => Fields {
                index: id.index,
                term: id.term,
                node: id.node,
                ..plain(4, group)
            },
            RecordSubject::Standing { group } => plain(5, group),
            RecordSubject::Frame {
                chunk,
                frame: number,
            } => frame(6, &chunk, number),
            RecordSubject::MovedPayload { id } => Fields {
                index: id.index,
                term: id.term,
                ..plain(7, id.group)
            },
            RecordSubject::MovedFrame {
                chunk,
                frame: number,
            } => frame(8, &chunk, number),
            RecordSubject::Remove { group } => plain(9, group),
        }
    }

    /// `None`: this version does not know the kind, or a flag of it.
    pub(super) fn of(fields: &Fields) -> Option<RecordSubject> {
        let known = if fields.kind == 3 { KEEPS } else { 0 };
        if fields.flags & !known != 0 {
            return None;
        }
        let group = GroupId(fields.group);
        let id = LogId {
            term: fields.term,
            node: fields.node,
            index: fields.index,
        };
        let chunk = ChunkId {
            vshard: VShard(fields.vshard),
            stage: StageId {
                group,
                incarnation: (fields.term >> 32) as u32,
                index: fields.index,
            },
            ordinal: fields.term as u32,
        };
        Some(match fields.kind {
            1 => RecordSubject::Entry { group, id },
            2 => RecordSubject::Vote { group },
            3 => RecordSubject::Truncate {
                group,
                from: fields.index,
                keep: (fields.flags & KEEPS != 0).then_some(LogId {
                    index: fields.index.wrapping_sub(1),
                    ..id
                }),
            },
            4 => RecordSubject::Purge { group, id },
            5 => RecordSubject::Standing { group },
            6 => RecordSubject::Frame {
                chunk,
                frame: fields.node as u32,
            },
            7 => RecordSubject::MovedPayload {
                id: PayloadId {
                    group,
                    index: fields.index,
                    term: fields.term,
                },
            },
            8 => RecordSubject::MovedFrame {
                chunk,
                frame: fields.node as u32,
            },
            9 => RecordSubject::Remove { group },
            _ => return None,
        })
    }

    /// The item whose bytes are the record's payload.
    pub(super) fn item(&self) -> Option<LogItem> {
        match *self {
            RecordSubject::Entry { group, id } => Some(LogItem::Payload(PayloadId {
                group,
                index: id.index,
                term: id.term,
            })),
            RecordSubject::MovedPayload { id } => Some(LogItem::Payload(id)),
            RecordSubject::Frame { chunk, frame } | RecordSubject::MovedFrame { chunk, frame } => {
                Some(LogItem::Frame { chunk, frame })
            }
            _ => None,
        }
    }
}

/// A queued record. Position and stamp are not known yet.
#[derive(Clone, Debug)]
pub(super) struct Draft {
    pub subject: RecordSubject,
    pub payload: Bytes,
    pub head: Bytes,
    payload_crc: u32,
    head_crc: u32,
}

impl Draft {
    /// Computes the checksums, so call it outside the writer.
    pub(super) fn new(subject: RecordSubject, head: Bytes, payload: Bytes) -> Draft {
        Draft {
            payload_crc: crc32c(&payload),
            head_crc: crc32c(&head),
            subject,
            payload,
            head,
        }
    }

    /// A frame whose head has the checksums of its blocks.
    pub(super) fn with_block_checksums(subject: RecordSubject, payload: Bytes) -> Draft {
        let (payload_crc, head) = block_checksums::compute(&payload);
        Draft {
            payload_crc,
            head_crc: crc32c(&head),
            subject,
            payload,
            head,
        }
    }

    /// Length in a segment.
    pub(super) fn len(&self) -> usize {
        padded(self.payload.len(), self.head.len())
    }

    pub(super) fn header(&self, position: Position, stamp: Stamp) -> RecordHeader {
        RecordHeader {
            subject: self.subject,
            position,
            stamp,
            payload_len: self.payload.len() as u32,
            payload_crc: self.payload_crc,
            head_len: self.head.len() as u32,
            head_crc: self.head_crc,
        }
    }
}

/// Length in a segment of a record with payload and head of these lengths.
pub(super) fn padded(payload: usize, head: usize) -> usize {
    (HEADER + payload + head).next_multiple_of(8)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RecordHeader {
    pub subject: RecordSubject,
    pub position: Position,
    pub stamp: Stamp,
    pub payload_len: u32,
    pub payload_crc: u32,
    pub head_len: u32,
    pub head_crc: u32,
}

/// Why bytes are not a record header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum NotARecord {
    /// They fail verification, or belong to another position.
    Bad,
    /// They pass verification, but the kind or version requires a newer minikv.
    Newer { kind: u8, version: u8 },
}

impl RecordHeader {
    pub(super) fn encode(&self) -> [u8; HEADER] {
        let fields = self.subject.fields();
        let mut out = [0; HEADER];
        out[0..2].copy_from_slice(&MAGIC.to_le_bytes());
        out[2] = VERSION;
        out[3] = fields.kind;
        out[4..6].copy_from_slice(&fields.group.to_le_bytes());
        out[6] = fields.vshard;
        out[7] = fields.flags;
        out[8..16].copy_from_slice(&self.position.0.to_le_bytes());
        out[16..24].copy_from_slice(&self.stamp.0.to_le_bytes());
        out[24..32].copy_from_slice(&fields.index.to_le_bytes());
        out[32..40].copy_from_slice(&fields.term.to_le_bytes());
        out[40..48].copy_from_slice(&fields.node.to_le_bytes());
        out[48..52].copy_from_slice(&self.payload_len.to_le_bytes());
        out[52..56].copy_from_slice(&self.payload_crc.to_le_bytes());
        out[56..60].copy_from_slice(&self.head_len.to_le_bytes());
        out[60..64].copy_from_slice(&self.head_crc.to_le_bytes());
        // 64..68 stay zero.
        let crc = crc32c(&out[..68]);
        out[68..72].copy_from_slice(&crc.to_le_bytes());
        out
    }

    /// Decodes the record header expected at `position`.
    pub(super) fn decode(bytes: &[u8], position: Position) -> Result<RecordHeader, NotARecord> {
        let Some(bytes) = bytes.first_chunk::<HEADER>() else {
            return Err(NotARecord::Bad);
        };
        if !could_be_a_record(bytes)
            || u64_at(bytes, 8) != position.0
            || u32_at(bytes, 68) != crc32c(&bytes[..68])
        {
            return Err(NotARecord::Bad);
        }
        let fields = Fields {
            kind: bytes[3],
            group: u16::from_le_bytes([bytes[4], bytes[5]]),
            vshard: bytes[6],
            flags: bytes[7],
            index: u64_at(bytes, 24),
            term: u64_at(bytes, 32),
            node: u64_at(bytes, 40),
        };
        let newer = NotARecord::Newer {
            kind: fields.kind,
            version: bytes[2],
        };
        if bytes[2] != VERSION {
            return Err(newer);
        }
        let header = RecordHeader {
            subject: RecordSubject::of(&fields).ok_or(newer)?,
            position,
            stamp: Stamp(u64_at(bytes, 16)),
            payload_len: u32_at(bytes, 48),
            payload_crc: u32_at(bytes, 52),
            head_len: u32_at(bytes, 56),
            head_crc: u32_at(bytes, 60),
        };
        // Readers allocate this much. A standing record can be a little longer than the longest vote.
        if header.len() > 2 * MAX_RECORD {
            return Err(NotARecord::Bad);
        }
        Ok(header)
    }

    /// Length of the record in a segment.
    pub(super) fn len(&self) -> usize {
        padded(self.payload_len as usize, self.head_len as usize)
    }
}

/// The position that a record header states.
#[cfg(feature = "planted")]
pub(super) fn claimed_position(bytes: &[u8]) -> Option<Position> {
    (bytes.len() >= HEADER).then(|| Position(u64_at(bytes, 8)))
}

/// A quick test before the checksum is computed.
pub(super) fn could_be_a_record(bytes: &[u8]) -> bool {
    bytes.len() >= 2 && bytes[..2] == MAGIC.to_le_bytes()
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(std::array::from_fn(|i| bytes[at + i]))
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(std::array::from_fn(|i| bytes[at + i]))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn subjects() -> Vec<RecordSubject> {
        let group = GroupId(3);
        let id = LogId {
            term: 5,
            node: 9,
            index: 77,
        };
        let chunk = ChunkId {
            vshard: VShard(200),
            stage: StageId {
                group,
                incarnation: 2,
                index: 1 << 40,
            },
            ordinal: 6,
        };
        vec![
            RecordSubject::Entry { group, id },
            RecordSubject::Vote { group },
            RecordSubject::Truncate {
                group,
                from: 78,
                keep: Some(id),
            },
            RecordSubject::Truncate {
                group,
                from: 0,
                keep: None,
            },
            RecordSubject::Purge { group, id },
            RecordSubject::Standing { group },
            RecordSubject::Frame { chunk, frame: 3 },
            RecordSubject::MovedPayload {
                id: PayloadId {
                    group,
                    index: 77,
                    term: 5,
                },
            },
            RecordSubject::MovedFrame { chunk, frame: 3 },
            RecordSubject::Remove { group },
        ]
    }

    #[test]
    fn every_record_kind_round_trips() {
        let position = Position::new(4, 8192);
        for subject in subjects() {
            let draft = Draft::new(
                subject,
                Bytes::from_static(b"head"),
                Bytes::from_static(b"pay"),
            );
            let header = draft.header(position, Stamp(42));
            assert_eq!(RecordHeader::decode(&header.encode(), position), Ok(header));
            assert_eq!(header.len(), 80);
            assert_eq!(
                RecordHeader::decode(&header.encode(), position.plus(8)),
                Err(NotARecord::Bad),
                "a record read at the wrong position must be rejected"
            );
        }
    }

    #[test]
    fn any_bit_flip_in_a_header_is_detected() {
        let position = Position::new(4, 8192);
        for subject in subjects() {
            let good = Draft::new(subject, Bytes::new(), Bytes::new())
                .header(position, Stamp(42))
                .encode();
            for bit in 0..HEADER * 8 {
                let mut bad = good;
                bad[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(RecordHeader::decode(&bad, position), Err(NotARecord::Bad));
            }
        }
    }

    #[test]
    fn record_longer_than_any_written_one_is_rejected() {
        let position = Position::new(4, 8192);
        let draft = Draft::new(subjects()[0], Bytes::new(), Bytes::new());
        let is_valid = |payload_len| {
            let header = RecordHeader {
                payload_len,
                ..draft.header(position, Stamp(42))
            };
            RecordHeader::decode(&header.encode(), position).is_ok()
        };
        assert!(is_valid(MAX_RECORD as u32) && !is_valid(u32::MAX));
    }

    /// A record of a future kind is intact: it is not damage, and must not be cut as a torn tail either.
    #[test]
    fn unknown_kind_or_version_is_not_damage() {
        let position = Position::new(4, 8192);
        let mut bytes = Draft::new(
            RecordSubject::Vote { group: GroupId(0) },
            Bytes::new(),
            Bytes::new(),
        )
        .header(position, Stamp(42))
        .encode();
        bytes[3] = 77;
        let crc = crc32c(&bytes[..68]).to_le_bytes();
        bytes[68..].copy_from_slice(&crc);
        assert_eq!(
            RecordHeader::decode(&bytes, position),
            Err(NotARecord::Newer {
                kind: 77,
                version: 1
            })
        );
    }
}
