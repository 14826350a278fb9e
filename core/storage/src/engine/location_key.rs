//! The key of an item in the location index: a tag, then the fields in big-endian order. All frames
//! of a stage are therefore adjacent and sorted.
//!
//! ```text
//!   payload  1 | group u16 | index u64 | term u64                                                       19 bytes
//!   frame    2 | vshard u8 | group u16 | incarnation u32 | index u64 | ordinal u32 | frame u32          24 bytes
//! ```

use minikv_base::ids::{ChunkId, GroupId, PayloadId, StageId, VShard};

use super::EngineError;
use super::damage::damaged;
use crate::log::LogItem;

const PAYLOAD: u8 = 1;
const FRAME: u8 = 2;
const PAYLOAD_LEN: usize = 19;
const FRAME_LEN: usize = 24;

/// A key stored inline, without a heap allocation. Unused bytes are zero.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LocationKey([u8; FRAME_LEN]);

impl LocationKey {
    pub fn of(item: &LogItem) -> LocationKey {
        match item {
            LogItem::Payload(id) => {
                let mut key = [0; FRAME_LEN];
                key[0] = PAYLOAD;
                key[1..3].copy_from_slice(&id.group.0.to_be_bytes());
                key[3..11].copy_from_slice(&id.index.to_be_bytes());
                key[11..19].copy_from_slice(&id.term.to_be_bytes());
                LocationKey(key)
            }
            LogItem::Frame { chunk, frame } => {
                LocationKey::frame(chunk.vshard, chunk.stage, chunk.ordinal, *frame)
            }
        }
    }

    pub fn frame(vshard: VShard, stage: StageId, ordinal: u32, frame: u32) -> LocationKey {
        let mut key = [0; FRAME_LEN];
        key[0] = FRAME;
        key[1] = vshard.0;
        key[2..4].copy_from_slice(&stage.group.0.to_be_bytes());
        key[4..8].copy_from_slice(&stage.incarnation.to_be_bytes());
        key[8..16].copy_from_slice(&stage.index.to_be_bytes());
        key[16..20].copy_from_slice(&ordinal.to_be_bytes());
        key[20..24].copy_from_slice(&frame.to_be_bytes());
        LocationKey(key)
    }

    /// The key as stored in SSTables.
    pub fn bytes(&self) -> &[u8] {
        let len = if self.0[0] == PAYLOAD {
            PAYLOAD_LEN
        } else {
            FRAME_LEN
        };
        &self.0[..len]
    }

    /// Lower than every key.
    pub const FIRST: LocationKey = LocationKey([0; FRAME_LEN]);

    /// The next possible key: this one with a zero appended.
    pub fn behind(&self) -> Vec<u8> {
        [self.bytes(), &[0]].concat()
    }

    /// Decodes a key from an SSTable.
    pub fn read(bytes: &[u8]) -> Result<LocationKey, EngineError> {
        match (bytes.first(), bytes.len()) {
            (Some(&PAYLOAD), PAYLOAD_LEN) | (Some(&FRAME), FRAME_LEN) => {
                let mut key = [0; FRAME_LEN];
                key[..bytes.len()].copy_from_slice(bytes);
                Ok(LocationKey(key))
            }
            _ => Err(damaged(
                "an SSTable of the location index",
                format!("invalid key length {}", bytes.len()),
            )),
        }
    }

    /// Decodes a key that other bytes follow.
    pub fn read_prefix(bytes: &[u8]) -> Result<LocationKey, EngineError> {
        let len = if bytes.first() == Some(&PAYLOAD) {
            PAYLOAD_LEN
        } else {
            FRAME_LEN
        };
        LocationKey::read(bytes.get(..len).unwrap_or(bytes))
    }

    pub fn item(&self) -> Result<LogItem, EngineError> {
        let number = |from: usize, to: usize| {
            self.0[from..to]
                .iter()
                .fold(0u64, |n, byte| n << 8 | u64::from(*byte))
        };
        match self.0[0] {
            PAYLOAD => Ok(LogItem::Payload(PayloadId {
                group: GroupId(number(1, 3) as u16),
                index: number(3, 11),
                term: number(11, 19),
            })),
            FRAME => Ok(LogItem::Frame {
                chunk: ChunkId {
                    vshard: VShard(self.0[1]),
                    stage: StageId {
                        group: GroupId(number(2, 4) as u16),
                        incarnation: number(4, 8) as u32,
                        index: number(8, 16),
                    },
                    ordinal: number(16, 20) as u32,
                },
                frame: number(20, 24) as u32,
            }),
            tag => Err(damaged(
                "an SSTable of the location index",
                format!("unknown key tag {tag}"),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn item_round_trips_through_its_key() {
        let stage = StageId {
            group: GroupId(3),
            incarnation: 4,
            index: 1 << 40,
        };
        let chunk = ChunkId {
            vshard: VShard(200),
            stage,
            ordinal: 70_000,
        };
        for item in [
            LogItem::Payload(PayloadId {
                group: GroupId(8),
                index: u64::MAX - 1,
                term: 12,
            }),
            LogItem::Frame { chunk, frame: 3 },
        ] {
            let key = LocationKey::of(&item);
            assert_eq!(key.item().unwrap(), item);
            assert_eq!(LocationKey::read(key.bytes()).unwrap(), key);
        }
        assert!(LocationKey::read(b"\x01short").is_err());
        assert!(LocationKey::read(&[3; 24]).is_err());
    }
}
