//! ListParts: the parts of an open upload.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::checksum::{Algorithm, Checksum, ChecksumKind};
use minikv_model::object::labels::Labels;
use minikv_model::object::name::ObjectKey;

use crate::ops::list_objects::page_size;
use crate::ops::upload_part::{OpenUpload, find_upload};
use crate::ops::version::part_record;
use crate::ops::{Abort, OpContext, OpError, authorize, lifecycle};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::request_memory::MemoryNeed;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ListParts {
    pub bucket: BucketRef,
    pub key: String,
    pub upload: String,
    /// `part-number-marker`: only parts after this one.
    pub after: Option<i32>,
    /// `max-parts`.
    pub max: Option<i32>,
}

/// A part in the response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartLine {
    pub number: u32,
    /// Without quotes.
    pub etag: String,
    pub size: u64,
    /// Ms since 1970.
    pub modified_ms: u64,
    /// Uses the upload's checksum algorithm.
    pub checksum: Option<Checksum>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartsReply {
    /// The requested page size, capped at 1000.
    pub max: u32,
    /// The marker from the request.
    pub after: u32,
    /// Sorted.
    pub parts: Vec<PartLine>,
    /// More results follow.
    pub truncated: bool,
    /// Canonical ID of the user who created the upload.
    pub owner: String,
    /// The labels of the resulting object.
    pub labels: Labels,
    /// `None` unless the client specified an algorithm.
    pub checksum: Option<(Algorithm, ChecksumKind)>,
    /// When a lifecycle rule will abort the upload.
    pub abort: Option<Abort>,
}

pub async fn list_parts(
    ctx: &OpContext,
    caller: &Caller,
    request: ListParts,
) -> Result<PartsReply, OpError> {
    let bucket = authorize::open_own_upload(
        ctx,
        caller,
        Action::ListMultipartUploadParts,
        &request.bucket,
        &request.key,
        &request.upload,
    )
    .await?;
    let key = ObjectKey::new(request.key)?;
    let page = page_size("max-parts", request.max)?;
    MemoryNeed::listing(page.lines.into()).reserve().await?;
    let after = u32::try_from(request.after.unwrap_or(0)).map_err(|_| {
        OpError::argument(
            "part-number-marker",
            "part-number-marker must not be negative",
        )
    })?;
    let OpenUpload {
        id,
        record,
        created_ms,
    } = find_upload(&bucket, &key, &request.upload).await?;
    let mut reply = PartsReply {
        max: page.asked,
        after,
        parts: Vec::new(),
        truncated: false,
        labels: record.object.labels,
        owner: record.object.owner.unwrap_or_else(|| bucket.owner.clone()),
        checksum: record.named.then_some((record.algorithm, record.kind)),
        abort: lifecycle::abort(ctx, &bucket, key.as_str().as_bytes(), created_ms),
    };
    if page.lines == 0 {
        return Ok(reply);
    }
    let parts = bucket
        .store()
        .kv()
        .parts(&bucket, key.as_str().as_bytes(), id, after, page.lines)
        .await;
    let parts = parts.map_err(|error| {
        OpError::kv(error, &bucket.name, key.as_str()).of_upload(&request.upload)
    })?;
    reply.truncated = parts.truncated;
    for part in parts.parts {
        let stored = part_record(part.number, &part.meta)?;
        let checksum = stored.checksum(record.algorithm).cloned();
        reply.parts.push(PartLine {
            number: part.number,
            etag: part.etag,
            size: stored.size(part.size),
            modified_ms: part.modified_ms,
            checksum: checksum.filter(|_| record.named),
        });
    }
    Ok(reply)
}
