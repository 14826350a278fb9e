//! The content of a version: identifiers of its data, which are the same on every replica.
//! Node-local locations are in `engine::location_index`.
//!
//! Always true: two contents share data only if both rows are marked `shared`.

use std::collections::BTreeMap;

use minikv_proto::row;

use crate::ids::{GroupId, PackId, PayloadId, StageId, UploadId, VShard};

/// A row or message lacks a field, or has an impossible value.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("malformed: {0}")]
pub struct Malformed(pub &'static str);

/// The chunks of one stage, in order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChunkRun {
    /// The object's shard.
    pub vshard: VShard,
    pub stage: StageId,
    /// Number of chunks. Their ordinals start at 0.
    pub count: u32,
    /// Length of every chunk but the last; at most 4 MiB.
    pub chunk_size: u32,
    /// Length of all chunks together.
    pub len: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Content {
    /// An empty object or a delete marker.
    Empty,
    /// The payload of an entry, or a part of it.
    Inline {
        payload: PayloadId,
        /// Offset of the content in the payload. A transaction stores several contents in one
        /// payload.
        offset: u32,
        len: u32,
        /// CRC64NVME of the content, checked by every read.
        crc64: u64,
    },
    Chunks(ChunkRun),
    /// The parts that were listed when the upload was completed.
    Upload {
        upload: UploadId,
        /// Part numbers in order, as inclusive ranges.
        parts: Vec<(u32, u32)>,
    },
}

impl Content {
    /// Decodes the content of a row. `None` decodes as empty content.
    pub fn of_row(row: Option<&row::Content>) -> Result<Content, Malformed> {
        use row::content::Kind;
        Ok(match row.and_then(|content| content.kind.as_ref()) {
            None => Content::Empty,
            Some(Kind::Payload(piece)) => Content::Inline {
                payload: payload_of_row(piece)?,
                offset: piece.offset,
                len: piece.len,
                crc64: piece.crc64,
            },
            Some(Kind::Chunks(run)) => Content::Chunks(ChunkRun::of_row(run)?),
            Some(Kind::Upload(upload)) => Content::Upload {
                upload: UploadId::of_name(upload_name(&upload.upload)?),
                parts: part_ranges(&upload.parts)?,
            },
        })
    }

    /// Number of parts; 0 unless it was a multipart upload.
    pub fn part_count(&self) -> u32 {
        match self {
            Content::Upload { parts, .. } => {
                parts.iter().map(|(first, last)| last - first + 1).sum()
            }
            _ => 0,
        }
    }
}

/// Ranges must ascend, and a part's number has 16 bits in its key.
fn part_ranges(ranges: &[row::PartRange]) -> Result<Vec<(u32, u32)>, Malformed> {
    let mut next = 0;
    let checked = ranges.iter().map(|&row::PartRange { first, last }| {
        if first < next || last < first || last > u32::from(u16::MAX) {
            return Err(Malformed("ranges of parts"));
        }
        next = last + 1;
        Ok((first, last))
    });
    checked.collect()
}

impl ChunkRun {
    pub fn of_row(run: &row::ChunkRun) -> Result<ChunkRun, Malformed> {
        Ok(ChunkRun {
            vshard: vshard_of(run.vshard)?,
            stage: StageId::of_row(run.stage.as_ref())?,
            count: run.count,
            chunk_size: run.chunk_size,
            len: run.len,
        })
    }

    pub fn to_row(&self) -> row::ChunkRun {
        row::ChunkRun {
            vshard: u32::from(self.vshard.0),
            stage: Some(self.stage.to_row()),
            count: self.count,
            chunk_size: self.chunk_size,
            len: self.len,
        }
    }
}

/// Nodes that have acknowledged data, each with the `Member.since_index` from its own state at that
/// time. A node that has since left the group and rejoined has a higher index, and may have removed
/// the data.
pub type Holders = BTreeMap<u64, u64>;

/// The nodes on which chunks `first..first + count` of a run are durable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Copies {
    pub first: u32,
    pub count: u32,
    pub holders: Holders,
}

impl StageId {
    pub fn of_row(stage: Option<&row::StageName>) -> Result<StageId, Malformed> {
        let stage = stage.ok_or(Malformed("no stage"))?;
        Ok(StageId {
            group: group_of(stage.group)?,
            incarnation: stage.incarnation,
            index: stage.index,
        })
    }

    pub fn to_row(self) -> row::StageName {
        row::StageName {
            group: u32::from(self.group.0),
            incarnation: self.incarnation,
            index: self.index,
        }
    }
}

impl PackId {
    pub fn of_row(pack: Option<&row::StageName>) -> Result<PackId, Malformed> {
        StageId::of_row(pack).map(PackId)
    }

    pub fn to_row(self) -> row::StageName {
        self.0.to_row()
    }
}

/// The entry that has the payload.
pub fn payload_of_row(piece: &row::Payload) -> Result<PayloadId, Malformed> {
    Ok(PayloadId {
        group: group_of(piece.group)?,
        index: piece.index,
        term: piece.term,
    })
}

pub fn group_of(group: u32) -> Result<GroupId, Malformed> {
    u16::try_from(group)
        .map(GroupId)
        .map_err(|_| Malformed("group number"))
}

pub fn vshard_of(vshard: u32) -> Result<VShard, Malformed> {
    u8::try_from(vshard)
        .map(VShard)
        .map_err(|_| Malformed("vshard number"))
}

/// See `UploadId::of_name`.
pub fn upload_name(name: &[u8]) -> Result<[u8; 16], Malformed> {
    name.try_into().map_err(|_| Malformed("upload name"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part_count(ranges: &[(u32, u32)]) -> Result<u32, Malformed> {
        let parts = ranges
            .iter()
            .map(|&(first, last)| row::PartRange { first, last });
        let upload = row::UploadContent {
            upload: vec![0; 16].into(),
            parts: parts.collect(),
        };
        let content = row::Content {
            kind: Some(row::content::Kind::Upload(upload)),
            shared: false,
        };
        Content::of_row(Some(&content)).map(|content| content.part_count())
    }

    #[test]
    fn impossible_ranges_of_parts_are_rejected() {
        assert_eq!(part_count(&[(1, 3), (4, 4), (7, 10_000)]), Ok(9998));
        for ranges in [&[(2, 1)][..], &[(0, u32::MAX)], &[(1, 5), (5, 6)]] {
            assert_eq!(part_count(ranges), Err(Malformed("ranges of parts")));
        }
    }
}
