//! Stages, the free list, and every reference to bytes. These references alone tell a node which of its bytes are still needed.

use bytes::Bytes;
use minikv_base::ids::{BucketId, PayloadId, StageId, VShard};
use minikv_base::types::content::{self, ChunkRun, Content};
use minikv_base::types::preserved::Preserved;
use minikv_proto::row;
use minikv_storage::engine::{EngineError, View};

use super::{SupersededRun, is_packed, packing, row, rows, sound, superseded, vshards};
use crate::keys;
use crate::write_set::decode;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenStage {
    pub vshard: VShard,
    pub id: StageId,
    /// The principal that opened it.
    pub principal: Bytes,
    /// Bytes charged while it is open.
    pub reserved: u64,
    /// Whether a prepared transaction holds the stage.
    pub held: bool,
}

fn stage_of_row(vshard: VShard, id: StageId, stage: row::Stage) -> OpenStage {
    OpenStage {
        vshard,
        id,
        principal: stage.principal,
        reserved: stage.reserved,
        held: stage.held_by.is_some(),
    }
}

/// Looks up a stage. `None` if it is not open.
pub fn stage(
    view: &dyn View,
    vshard: VShard,
    id: StageId,
) -> Result<Option<OpenStage>, EngineError> {
    Ok(row(view, &keys::stage(vshard, id))?.map(|stage| stage_of_row(vshard, id, stage)))
}

/// All open stages of a vshard.
pub fn stages(
    view: &dyn View,
    vshard: VShard,
) -> impl Iterator<Item = Result<OpenStage, EngineError>> + '_ {
    rows(view, keys::stages(vshard), move |key, stage| {
        Some(stage_of_row(vshard, keys::parse_stage(key)?, stage))
    })
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FreeItem {
    /// Log index of the entry that freed it.
    pub index: u64,
    /// The item's position among those that the same entry freed.
    pub ordinal: u32,
    /// When the item was freed, by the wall clock of the leader at that time.
    pub freed_ms: u64,
    pub content: Content,
}

/// The free list, oldest first, starting with the items that the entry at `index` freed.
pub fn free_list(
    view: &dyn View,
    index: u64,
) -> impl Iterator<Item = Result<FreeItem, EngineError>> + '_ {
    rows(view, keys::frees_from(index), |key, free: row::Free| {
        let (index, ordinal) = keys::parse_free(key)?;
        let content = Content::of_row(free.content.as_ref()).ok()?;
        Some(FreeItem {
            index,
            ordinal,
            freed_ms: free.freed_ms,
            content,
        })
    })
}

/// Bytes of deleted and overwritten objects that are not released yet.
pub fn unreleased_bytes(view: &dyn View) -> Result<u64, EngineError> {
    let mut bytes = 0;
    for item in free_list(view, 0) {
        bytes += match item?.content {
            Content::Chunks(run) => run.len,
            Content::Inline { len, .. } => u64::from(len),
            Content::Empty | Content::Upload { .. } => 0,
        };
    }
    let uploads = rows(view, keys::free_uploads(), |_, item: row::FreeUpload| {
        let vshard = content::vshard_of(item.vshard).ok()?;
        let name = content::upload_name(&item.upload).ok()?;
        Some((!item.unlisted_only).then(|| keys::upload(vshard, &name)))
    });
    for key in uploads {
        if let Some(key) = key? {
            bytes += row::<row::Upload>(view, &key)?.map_or(0, |upload| upload.bytes);
        }
    }
    Ok(bytes)
}

/// Whether uploads wait to be moved to the free list (`AdvanceFree`).
pub fn has_free_uploads(view: &dyn View) -> Result<bool, EngineError> {
    let range = keys::free_uploads();
    view.scan(&range.from, &range.to)
        .next()
        .transpose()
        .map(|row| row.is_some())
}

/// Bytes that the state refers to. A member should have these, and no others.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reference {
    /// Everything written under an open stage.
    Stage(VShard, StageId),
    /// Chunks of a version, part or intent.
    Chunks(ChunkRun),
    /// Inline bytes of a version, part or intent.
    Payload(PayloadId),
    /// Chunks on the free list, or superseded by a pack: kept until their release, but not fetched if they are missing.
    Free(ChunkRun),
    /// Inline bytes on the free list.
    FreePayload(PayloadId),
}

/// Visits the references of all rows of a shard, except for packed runs, whose frames no member
/// needs. A payload in several pieces is visited more than once.
pub fn references_of_vshard(
    view: &dyn View,
    vshard: VShard,
    visit: &mut dyn FnMut(Reference),
) -> Result<(), EngineError> {
    let (range, is_packing) = (keys::object_rows(vshard), packing(view, vshard)?.is_some());
    let mut found = Vec::new();
    for row in view.scan(&range.from, &range.to) {
        let (key, row) = row?;
        references_of_row(vshard, &key, row, &mut |reference| found.push(reference))?;
        for reference in found.drain(..) {
            match &reference {
                Reference::Chunks(run) if is_packing && is_packed(view, run)? => {}
                _ => visit(reference),
            }
        }
    }
    Ok(())
}

/// Like `references_of_vshard`, for all shards of a group.
pub fn references_of_all_vshards(
    view: &dyn View,
    visit: &mut dyn FnMut(Reference),
) -> Result<(), EngineError> {
    for owned in vshards(view)? {
        references_of_vshard(view, owned.vshard, visit)?;
    }
    Ok(())
}

/// Visits the references of one row of a shard, including packed runs (see `is_packed`).
pub fn references_of_row(
    vshard: VShard,
    key: &Bytes,
    row: Bytes,
    visit: &mut dyn FnMut(Reference),
) -> Result<(), EngineError> {
    if let Some(stage) = keys::parse_stage(key) {
        visit(Reference::Stage(vshard, stage));
    }
    for stored in contents_of_row(key, row)? {
        match stored.content {
            Content::Chunks(run) => visit(Reference::Chunks(run)),
            Content::Inline { payload, .. } => visit(Reference::Payload(payload)),
            // The parts of an upload have rows of their own.
            Content::Upload { .. } | Content::Empty => {}
        }
    }
    Ok(())
}

/// The content of a version, an intent or a part.
pub struct StoredContent {
    pub content: Content,
    pub etag: String,
    /// When it was written to this store.
    pub modified_ms: u64,
}

pub fn contents_of_row(key: &Bytes, row: Bytes) -> Result<Vec<StoredContent>, EngineError> {
    let stored = |content: Option<row::Content>, etag, modified_ms| {
        Ok(StoredContent {
            content: sound(key, Content::of_row(content.as_ref()))?,
            etag,
            modified_ms,
        })
    };
    let of_version = |of: row::Version| {
        // Backups tell contents apart by this time, and a repeated import encrypts with another key.
        let written_ms = Preserved::read(&of.meta).map_or(of.modified_ms, |it| it.imported_ms);
        stored(of.content, of.etag, written_ms)
    };
    if keys::parse_current(key).is_some() {
        let current: row::Current = decode(key, row)?;
        let intended = current.intent.and_then(|intent| match intent.write {
            Some(row::intent::Write::Put(version)) => Some(version),
            _ => None,
        });
        let versions = current.version.into_iter().chain(intended);
        versions.map(of_version).collect()
    } else if keys::parse_older(key).is_some() {
        Ok(vec![of_version(decode(key, row)?)?])
    } else if keys::parse_part(key).is_some() {
        let part: row::Part = decode(key, row)?;
        Ok(vec![stored(part.content, part.etag, part.modified_ms)?])
    } else {
        Ok(Vec::new())
    }
}

/// The content of the version or part in this row. An intent is not final, so it is ignored.
pub fn final_content_of_row(key: &Bytes, row: Bytes) -> Result<Option<Content>, EngineError> {
    if keys::parse_current(key).is_some()
        && decode::<row::Current>(key, row.clone())?.version.is_none()
    {
        return Ok(None);
    }
    let first = contents_of_row(key, row)?.into_iter().next();
    Ok(first.map(|stored| stored.content))
}

/// The bucket and key of the object whose content a row references. `None` if the content was
/// freed, or for other kinds of rows.
pub fn object_of_row(
    view: &dyn View,
    vshard: VShard,
    key: &Bytes,
) -> Result<Option<(BucketId, Bytes)>, EngineError> {
    if let Some(current) = keys::parse_current(key) {
        return Ok(Some(current));
    }
    if let Some((bucket, key, _)) = keys::parse_older(key) {
        return Ok(Some((bucket, key)));
    }
    let Some((upload, _)) = keys::parse_part(key) else {
        return Ok(None);
    };
    let upload: Option<row::Upload> = row(view, &keys::upload(vshard, &upload))?;
    let upload = upload.filter(|upload| !upload.freed);
    Ok(upload.map(|upload| (BucketId(upload.bucket), upload.key)))
}

pub fn references_of_free_list(
    view: &dyn View,
    visit: &mut dyn FnMut(Reference),
) -> Result<(), EngineError> {
    for old in superseded(view, 0) {
        if let SupersededRun {
            run, pack: None, ..
        } = old?
        {
            visit(Reference::Free(run));
        }
    }
    for item in free_list(view, 0) {
        match item?.content {
            Content::Chunks(run) => visit(Reference::Free(run)),
            Content::Inline { payload, .. } => visit(Reference::FreePayload(payload)),
            Content::Empty | Content::Upload { .. } => {}
        }
    }
    Ok(())
}
