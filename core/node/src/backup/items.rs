//! Which rows a backup contains, and which data they need. Pure.

use std::collections::BTreeMap;

use bytes::Bytes;
use minikv_base::ids::{GroupId, PayloadId, StageId};
use minikv_base::types::content::{ChunkRun, Content};
use minikv_cluster::shard::map::ShardMap;
use minikv_cluster::store::items_of;
use minikv_proto::backup::Row;
use minikv_state::{keys, read};
use minikv_storage::engine::EngineError;
use minikv_storage::engine::location_key::LocationKey;
use minikv_storage::log::LogItem;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::DistinctBytes;

/// Limits the memory for a run's items. The largest object or part has 81,920 of the smallest frames.
const MAX_FRAMES: u64 = 1 << 20;
const MAX_FRAME_BYTES: u32 = 1 << 20;

/// A payload or frame that a row references.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct BackupItemRef {
    pub name: Bytes,
    /// Name and stamp together always identify the same data. The name alone does not, because a
    /// data directory restored from a copy reuses names.
    pub stamp: u64,
}

/// The spaces in which a group has rows. A space is the first two bytes of a key.
pub fn spaces_of(group: GroupId, data_groups: u16) -> Vec<u16> {
    let map = ShardMap::initial(data_groups);
    let vshards = map.of_group(group).map(|vshard| u16::from(vshard.0));
    let directory = (group == GroupId::DIRECTORY).then_some(keys::DIRECTORY_SPACE);
    vshards
        .chain([keys::GROUP_SPACE])
        .chain(directory)
        .collect()
}

pub(super) fn space_of(row: &Row) -> Option<u16> {
    row.key.first_chunk::<2>().copied().map(u16::from_be_bytes)
}

fn check_frame_count(run: &ChunkRun) -> Result<(), EngineError> {
    let frames = run
        .len
        .div_ceil(run.chunk_size.clamp(1, MAX_FRAME_BYTES).into());
    if frames <= MAX_FRAMES {
        return Ok(());
    }
    Err(EngineError::Damaged {
        file: "the row of an object".to_owned(),
        what: format!("its data has {frames} frames, but the limit is {MAX_FRAMES}"),
    })
}

/// The bytes that a backup's rows refer to.
#[derive(Default)]
pub(super) struct RestoreSizes {
    pub runs: DistinctBytes,
    pub inline: DistinctBytes,
}

impl RestoreSizes {
    pub fn add(&mut self, rows: &[Row]) -> Result<(), EngineError> {
        for row in rows {
            let space = space_of(row).unwrap_or_default();
            match read::final_content_of_row(&row.key, row.row.clone())? {
                Some(Content::Chunks(run)) => self.runs.add(space, run.stage, run.len),
                Some(Content::Inline {
                    payload,
                    offset,
                    len,
                    ..
                }) => self.inline.add(space, (payload, offset), len.into()),
                Some(Content::Empty | Content::Upload { .. }) | None => {}
            }
        }
        Ok(())
    }
}

/// The payloads and frames that a row needs. Excludes data in open stages and on the free list,
/// which is never read after a restore.
pub fn needed_by(row: &Row) -> Result<Vec<BackupItemRef>, EngineError> {
    let mut needed = Vec::new();
    for stored in read::contents_of_row(&row.key, row.row.clone())? {
        let stamp = xxh3_64_with_seed(stored.etag.as_bytes(), stored.modified_ms);
        let of = |item: LogItem| BackupItemRef {
            name: Bytes::copy_from_slice(LocationKey::of(&item).bytes()),
            stamp,
        };
        match &stored.content {
            Content::Inline { payload, .. } => needed.push(of(LogItem::Payload(*payload))),
            Content::Chunks(run) => {
                check_frame_count(run)?;
                needed.extend(items_of(run).map(of));
            }
            Content::Empty | Content::Upload { .. } => {}
        }
    }
    Ok(needed)
}

/// The names of a run's frames, in the order of its bytes.
pub fn frame_names(run: &ChunkRun) -> impl Iterator<Item = Bytes> + '_ {
    items_of(run).map(|item| Bytes::copy_from_slice(LocationKey::of(&item).bytes()))
}

/// The runs of the versions and parts in these rows, each with the key of a row that references it.
pub(super) fn runs_of(rows: &[Row]) -> Result<BTreeMap<StageId, (Bytes, ChunkRun)>, EngineError> {
    let mut runs = BTreeMap::new();
    for Row { key, row } in rows {
        if let Some(Content::Chunks(run)) = read::final_content_of_row(key, row.clone())? {
            check_frame_count(&run)?;
            runs.insert(run.stage, (key.clone(), run));
        }
    }
    Ok(runs)
}

/// The payloads of the versions and parts in these rows, each with the key of a row that references it,
/// and its referenced bytes.
pub(super) fn inline_of(rows: &[Row]) -> Result<BTreeMap<PayloadId, (Bytes, u64)>, EngineError> {
    let mut found = BTreeMap::new();
    for Row { key, row } in rows {
        if let Some(Content::Inline { payload, len, .. }) =
            read::final_content_of_row(key, row.clone())?
        {
            found.entry(payload).or_insert((key.clone(), 0)).1 += u64::from(len);
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use minikv_base::ids::VShard;
    use minikv_proto::row;
    use prost::Message;

    use super::*;

    fn part(chunk_size: u32, len: u64) -> Row {
        let run = row::ChunkRun {
            stage: Some(row::StageName::default()),
            chunk_size,
            len,
            ..row::ChunkRun::default()
        };
        let content = row::Content {
            kind: Some(row::content::Kind::Chunks(run)),
            shared: false,
        };
        let part = row::Part {
            content: Some(content),
            ..row::Part::default()
        };
        Row {
            key: keys::part(VShard(0), &[0; 16], 1),
            row: part.encode_to_vec().into(),
        }
    }

    #[test]
    fn run_with_an_impossible_number_of_frames_is_rejected() {
        assert_eq!(needed_by(&part(64 << 10, 5 << 30)).unwrap().len(), 81_920);
        for row in [part(1, MAX_FRAMES + 1), part(4 << 20, (1 << 40) + 1)] {
            assert!(needed_by(&row).is_err());
            assert!(runs_of(&[row]).is_err());
        }
    }
}
