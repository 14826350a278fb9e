//! Finds the inline contents that can move to a pack.

use bytes::Bytes;
use minikv_base::ids::{StageId, VShard};
use minikv_base::types::content::{ChunkRun, Malformed, group_of, payload_of_row};
use minikv_proto::row::{self, content::Kind};
use minikv_storage::engine::{EngineError, View};

use super::sound;
use crate::keys;
use crate::write_set::decode;

/// The inline content of a version or part, which no other row shares.
#[derive(Clone, PartialEq, Debug)]
pub struct InlineRow {
    pub key: Bytes,
    pub content: row::Payload,
}

/// The inline content of the version or part in this row, unless a transaction holds the key.
pub fn inline_of_row(key: &Bytes, row: Bytes) -> Result<Option<row::Payload>, EngineError> {
    let content = if keys::parse_current(key).is_some() {
        let current: row::Current = decode(key, row)?;
        let version = current.version.filter(|_| current.intent.is_none());
        version.and_then(|version| version.content)
    } else if keys::parse_older(key).is_some() {
        decode::<row::Version>(key, row)?.content
    } else if keys::parse_part(key).is_some() {
        decode::<row::Part>(key, row)?.content
    } else {
        None
    };
    Ok(match content.and_then(|content| content.kind) {
        Some(Kind::Payload(content)) => Some(content),
        _ => None,
    })
}

/// Like `inline_of_row`, for content of at least `min_len` bytes that no other row shares.
pub fn movable_inline(
    view: &dyn View,
    (key, row): (Bytes, Bytes),
    min_len: u32,
) -> Result<Option<InlineRow>, EngineError> {
    let found = inline_of_row(&key, row)?;
    let Some(content) = found.filter(|content| content.len >= min_len) else {
        return Ok(None);
    };
    let share = keys::share_of_payload(sound(&key, payload_of_row(&content))?);
    // The key may be a slice of a whole block.
    let key = Bytes::copy_from_slice(&key);
    Ok(view
        .get(&share)?
        .is_none()
        .then_some(InlineRow { key, content }))
}

/// Every `movable_inline` of a shard. Reads all of its rows.
pub fn movable_inlines(
    view: &dyn View,
    vshard: VShard,
    min_len: u32,
) -> impl Iterator<Item = Result<InlineRow, EngineError>> + '_ {
    let range = keys::object_rows(vshard);
    let rows = view.scan(&range.from, &range.to);
    rows.filter_map(move |found| {
        let movable = found.and_then(|found| movable_inline(view, found, min_len));
        movable.transpose()
    })
}

/// The run that inline content becomes if it is packed in this incarnation.
pub fn run_of_inline(
    vshard: VShard,
    incarnation: u32,
    content: &row::Payload,
) -> Result<ChunkRun, Malformed> {
    const CHUNK_SIZE: u32 = 1 << 20;
    let stage = StageId {
        group: group_of(content.group)?,
        incarnation,
        index: content.index,
    };
    Ok(ChunkRun {
        vshard,
        stage,
        count: content.len.div_ceil(CHUNK_SIZE),
        chunk_size: CHUNK_SIZE,
        len: content.len.into(),
    })
}
