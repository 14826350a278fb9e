//! Reads of uploads and parts.

use bytes::Bytes;
use minikv_base::ids::{BucketId, StageId, UploadId, VShard};
use minikv_base::types::content::Content;
use minikv_base::types::{Part, Upload, UploadParts};
use minikv_proto::row;
use minikv_storage::engine::{EngineError, View};

use super::{row, rows, sound};
use crate::keys::{self, KeyRange};
use crate::write_set::{damaged, decode};

/// An upload, open or completed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UploadState {
    /// The upload as listings show it. A completed upload has no metadata.
    pub upload: Upload,
    /// Raised by every part.
    pub counter: u64,
    /// Whether the upload is completed. If so, repeating Complete returns the same result.
    pub is_completed: bool,
}

/// Whether the upload is open in this group, so that it can receive parts.
pub fn is_upload_open(view: &dyn View, id: UploadId) -> Result<bool, EngineError> {
    let Some(name) = id.open() else {
        return Ok(false);
    };
    for owned in super::vshards(view)? {
        let found: Option<row::Upload> = row(view, &keys::upload(owned.vshard, &name))?;
        if found.is_some_and(|upload| upload.completed.is_none() && !upload.freed) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// What an upload that has ended is still charged for.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct UploadRemains {
    /// The stages of parts that were in flight. They can never be claimed.
    pub stages: Vec<StageId>,
    /// Whether parts wait to be moved to the free list (`AdvanceFree`).
    pub has_parts: bool,
}

/// An upload that is still open has no remains.
pub fn upload_remains(
    view: &dyn View,
    vshard: VShard,
    id: UploadId,
) -> Result<UploadRemains, EngineError> {
    let mut remains = UploadRemains::default();
    let Some(name) = id.open() else {
        return Ok(remains);
    };
    if let Some(upload) = row::<row::Upload>(view, &keys::upload(vshard, &name))? {
        if upload.completed.is_none() && !upload.freed {
            return Ok(remains);
        }
        remains.has_parts = upload.freed;
    }
    let stages = rows(view, keys::stages(vshard), |key, stage: row::Stage| {
        Some((keys::parse_stage(key)?, stage.upload))
    });
    for found in stages {
        let (stage, upload) = found?;
        if upload[..] == name[..] {
            remains.stages.push(stage);
        }
    }
    Ok(remains)
}

/// `None` if the upload does not exist or was aborted.
pub fn upload(
    view: &dyn View,
    bucket: BucketId,
    key: &Bytes,
    id: UploadId,
) -> Result<Option<UploadState>, EngineError> {
    let vshard = VShard::of(bucket, key);
    let Some(name) = id.open() else {
        return Ok(None);
    };
    let Some(found) = row::<row::Upload>(view, &keys::upload(vshard, &name))? else {
        return Ok(None);
    };
    if found.freed || found.bucket != bucket.0 || found.key != *key {
        return Ok(None);
    }
    let is_completed = found.completed.is_some();
    let open_key = keys::open_upload(vshard, bucket, key, &name);
    let open: row::OpenUpload = match row(view, &open_key)? {
        Some(open) => open,
        None if is_completed => row::OpenUpload::default(),
        None => return Err(damaged(&open_key, "an open upload is not listed")),
    };
    let upload = Upload {
        key: key.clone(),
        id,
        created_ms: open.created_ms,
        meta: open.meta,
    };
    Ok(Some(UploadState {
        upload,
        counter: found.counter,
        is_completed,
    }))
}

/// At most `max` parts of an upload with numbers above `after`.
pub fn parts(
    view: &dyn View,
    bucket: BucketId,
    key: &Bytes,
    id: UploadId,
    after: u32,
    max: usize,
) -> Result<Option<UploadParts>, EngineError> {
    let Some(state) = upload(view, bucket, key, id)? else {
        return Ok(None);
    };
    let vshard = VShard::of(bucket, key);
    let name = id.open().unwrap_or_default();
    let mut found = UploadParts {
        counter: state.counter,
        ..UploadParts::default()
    };
    let Ok(from) = u16::try_from(after.saturating_add(1)) else {
        return Ok(Some(found));
    };
    let range = KeyRange {
        from: keys::part(vshard, &name, from),
        to: keys::parts(vshard, &name).to,
    };
    let part = |key: &Bytes, part: row::Part| {
        Some(Part {
            number: u32::from(keys::parse_part(key)?.1),
            etag: part.etag,
            size: part.size,
            modified_ms: part.modified_ms,
            meta: part.meta,
        })
    };
    for part in rows(view, range, part) {
        if found.parts.len() == max {
            found.truncated = true;
            break;
        }
        found.parts.push(part?);
    }
    Ok(Some(found))
}

/// An upload as a sweep sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenUpload {
    pub bucket: BucketId,
    pub name: keys::UploadName,
    pub created_ms: u64,
}

/// The open uploads of a shard, by bucket.
pub fn open_uploads(
    view: &dyn View,
    vshard: VShard,
) -> impl Iterator<Item = Result<OpenUpload, EngineError>> + '_ {
    let range = keys::all_open_uploads(vshard);
    rows(view, range, |key, open: row::OpenUpload| {
        let (bucket, _, name) = keys::parse_open_upload(key)?;
        Some(OpenUpload {
            bucket,
            name,
            created_ms: open.created_ms,
        })
    })
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartContent {
    pub number: u32,
    /// Where the part begins in the object.
    pub offset: u64,
    pub size: u64,
    pub content: Content,
}

/// The parts of a completed upload that hold bytes `range` of its object, in order.
pub fn part_contents(
    view: &dyn View,
    vshard: VShard,
    id: UploadId,
    listed: &[(u32, u32)],
    range: &std::ops::Range<u64>,
) -> Result<Vec<PartContent>, EngineError> {
    let mut found = Vec::new();
    let mut offset = 0u64;
    each_listed(view, vshard, id, listed, |key, number, part| {
        let end = offset
            .checked_add(part.size)
            .ok_or_else(|| damaged(key, "size of a part"))?;
        if offset < range.end && range.start < end {
            let content = sound(key, Content::of_row(part.content.as_ref()))?;
            found.push(PartContent {
                number,
                offset,
                size: part.size,
                content,
            });
        }
        offset = end;
        Ok(offset < range.end)
    })?;
    Ok(found)
}

/// The parts of a completed upload that belong to its object, in order.
pub fn parts_of_version(
    view: &dyn View,
    vshard: VShard,
    id: UploadId,
    listed: &[(u32, u32)],
) -> Result<Vec<Part>, EngineError> {
    let mut found = Vec::new();
    each_listed(view, vshard, id, listed, |_, number, part| {
        found.push(Part {
            number,
            etag: part.etag,
            size: part.size,
            modified_ms: part.modified_ms,
            meta: part.meta,
        });
        Ok(true)
    })?;
    Ok(found)
}

/// Visits the rows of listed parts until `visit` returns false. A missing part is damage.
///
/// Uses one scan, even across unlisted parts: those are deleted soon, and for a remote group each
/// scan is a request to another node.
fn each_listed(
    view: &dyn View,
    vshard: VShard,
    id: UploadId,
    listed: &[(u32, u32)],
    mut visit: impl FnMut(&Bytes, u32, row::Part) -> Result<bool, EngineError>,
) -> Result<(), EngineError> {
    let name = id.open().ok_or_else(|| damaged(b"", "id of an upload"))?;
    let (Some(&(first, _)), Some(&(_, last))) = (listed.first(), listed.last()) else {
        return Ok(());
    };
    let key_of = |number: u32| {
        let number = u16::try_from(number).map_err(|_| damaged(b"", "number of a part"))?;
        Ok::<_, EngineError>(keys::part(vshard, &name, number))
    };
    let (from, to) = (key_of(first)?, keys::just_after(&key_of(last)?));
    let mut wanted = listed.iter().flat_map(|&(first, last)| first..=last);
    let mut next = wanted.next();
    for row in view.scan(&from, &to) {
        let (key, row) = row?;
        let (_, number) = keys::parse_part(&key).ok_or_else(|| damaged(&key, "key of a part"))?;
        let number = u32::from(number);
        match next {
            Some(next) if number < next => continue,
            Some(next) if number == next => {}
            _ => return Err(damaged(&key, "a part before this one is missing")),
        }
        next = wanted.next();
        if !visit(&key, number, decode(&key, row)?)? {
            return Ok(());
        }
    }
    match next {
        Some(_) => Err(damaged(&from, "a listed part is missing")),
        None => Ok(()),
    }
}
