//! CompleteMultipartUpload: the listed parts become the object.
//!
//! The upload has a counter that increases with each part. The parts are read at one counter value
//! and the client's list is validated against them. The core completes the upload only if the
//! counter is unchanged; otherwise the operation starts over. A client that missed the response can
//! resend the same list and gets the same response.

use minikv_model::auth::caller::Caller;
use minikv_model::object::checksum::Checksum;
use minikv_model::object::complete_plan::{
    self, CompletePlan, ListedPart, StoredPart, WholeClaims,
};
use minikv_model::object::compression::Compression;
use minikv_model::object::encryption::Guard;
use minikv_model::object::encryption::keys::CustomerKey;
use minikv_model::object::etag;
use minikv_model::object::import::ImportRequest;
use minikv_model::object::name::ObjectKey;
use minikv_model::object::record::ObjectRecord;

use crate::ops::authorize::{self, AuthorizedBucket, UploadAccess};
use crate::ops::imported::mark_imported;
use crate::ops::upload_part::{OpenUpload, find_upload};
use crate::ops::version::part_record;
use crate::ops::{OpContext, OpError, VersionName, encryption, lifecycle};
use crate::store::{
    Completed, Conditions, KvError, Lock, NewVersion, Part, UploadId, VersionSelector, Written,
};
use crate::tenancy::bucket::BucketRef;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CompleteMultipartUpload {
    pub bucket: BucketRef,
    pub key: String,
    pub upload: String,
    /// The parts, in ascending order.
    pub parts: Vec<ListedPart>,
    /// Applies to the whole object.
    pub claims: WholeClaims,
    /// The client's key for an SSE-C upload. It is optional, but a wrong key is rejected.
    pub customer_key: Option<CustomerKey>,
    /// Checked when the write is applied. Without any, those of CreateMultipartUpload are.
    pub conditions: Conditions,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CompleteReply {
    /// The ETag, with the `-N` suffix and without quotes.
    pub etag: String,
    /// Checksum of the whole object.
    pub checksum: Option<Checksum>,
    /// How the object is encrypted. `None` if it is not encrypted.
    pub guard: Option<Guard>,
    /// `None` if the bucket has never had versioning.
    pub version: Option<VersionName>,
    /// `x-amz-expiration`: when a lifecycle rule will delete the object.
    pub expiration: Option<String>,
}

pub async fn complete_multipart_upload(
    ctx: &OpContext,
    caller: &Caller,
    request: CompleteMultipartUpload,
    import: Option<&ImportRequest>,
) -> Result<CompleteReply, OpError> {
    let mut access =
        authorize::open_completion(ctx, caller, &request.bucket, &request.key, &request.upload)
            .await?;
    let key = ObjectKey::new(request.key.as_str())?;
    complete_plan::check_order(&request.parts)?;
    let (UploadAccess::Write(bucket) | UploadAccess::Ended(bucket)) = &mut access;
    bucket.preserve(import);
    let bucket = match access {
        UploadAccess::Write(bucket) => bucket,
        UploadAccess::Ended(bucket) => return completed_before(&bucket, &key, &request).await,
    };
    let upload = match find_upload(&bucket, &key, &request.upload).await {
        Err(OpError::NoSuchUpload { .. }) => {
            return completed_before(&bucket, &key, &request).await;
        }
        found => found?,
    };
    if upload.record.object.guard() == Some(&Guard::Customer) {
        encryption::check_customer_keys_allowed(&bucket)?;
    }
    if let Some(customer_key) = &request.customer_key {
        encryption::of_upload(
            ctx,
            &bucket,
            &key,
            &upload.record.object,
            Some(customer_key),
        )?;
    }
    for _ in 0..16 {
        match attempt(ctx, &bucket, &key, &upload, &request, import.is_some()).await? {
            Some(reply) => return Ok(reply),
            None => continue,
        }
    }
    Err(OpError::Unavailable(
        "cannot complete the upload because its parts keep changing".to_owned(),
    ))
}

/// Makes one attempt to complete the upload. Returns `None` if parts arrived in the meantime.
async fn attempt(
    ctx: &OpContext,
    bucket: &AuthorizedBucket<'_>,
    key: &ObjectKey,
    upload: &OpenUpload,
    request: &CompleteMultipartUpload,
    is_import: bool,
) -> Result<Option<CompleteReply>, OpError> {
    let OpenUpload { id, record, .. } = upload;
    let failed = |error| OpError::kv(error, &bucket.name, key.as_str()).of_upload(&request.upload);
    let parts = bucket
        .store()
        .all_parts(bucket, key.as_str().as_bytes(), *id)
        .await
        .map_err(failed)?;
    let stored: Vec<StoredPart> = parts
        .parts
        .into_iter()
        .map(stored_part)
        .collect::<Result<_, _>>()?;
    let plan = complete_plan::complete(
        &request.parts,
        &stored,
        (record.algorithm, record.kind),
        &request.claims,
    )?;

    let CompletePlan {
        etag,
        size,
        stored,
        checksum,
        numbers,
        packed,
    } = plan;
    let packed = packed.then_some(Compression {
        codec: None,
        plain: size,
    });
    let mut object = ObjectRecord {
        checksum: checksum.clone(),
        ..record.object.clone()
    };
    if let Some(encryption) = &mut object.encryption {
        encryption.plain = size;
    }
    object.compression = packed;
    object.owner = bucket.effective_owner(object.owner);
    let guard = object.guard().cloned();
    let mut new = NewVersion {
        etag: etag.clone(),
        size: stored,
        meta: object.encode(),
        tags: record.acl.encode_with(&record.tags),
        // The core keeps the lock with the upload.
        lock: Lock::default(),
        ttl: None,
    };
    if is_import {
        mark_imported(&mut new, bucket.caller())?;
    }
    let mut conditions = request.conditions.clone();
    if conditions == Conditions::default() {
        conditions.if_match.clone_from(&record.if_match);
        conditions.if_none_match.clone_from(&record.if_none_match);
    }
    let kv = bucket.store().kv();
    let done = kv
        .complete_upload(
            bucket,
            key.to_bytes(),
            *id,
            parts.counter,
            &numbers,
            new,
            conditions,
        )
        .await;
    Ok(match done.map_err(failed)? {
        // A concurrent request completed the upload with a different part list.
        Completed::Done { etag: then, .. } if then != etag => {
            let upload = request.upload.clone();
            return Err(OpError::NoSuchUpload { upload });
        }
        Completed::Done { written, .. } => Some(CompleteReply {
            etag,
            checksum,
            guard,
            version: VersionName::written(bucket, &written),
            expiration: lifecycle::expiration(
                ctx,
                bucket,
                key.as_str().as_bytes(),
                &record.tags,
                size,
                written.modified_ms,
            ),
        }),
        Completed::PartsChanged => None,
    })
}

fn stored_part(part: Part) -> Result<StoredPart, OpError> {
    let Part {
        number,
        etag,
        size,
        meta,
        ..
    } = part;
    Ok(StoredPart {
        number,
        etag,
        stored: size,
        record: part_record(number, &meta)?,
    })
}

/// Handles an upload that is not open. If it was completed with the same part list, repeats that
/// response.
async fn completed_before(
    bucket: &AuthorizedBucket<'_>,
    key: &ObjectKey,
    request: &CompleteMultipartUpload,
) -> Result<CompleteReply, OpError> {
    let none = || OpError::NoSuchUpload {
        upload: request.upload.clone(),
    };
    let upload = UploadId::parse(&request.upload).ok_or_else(none)?;
    let etags = request.parts.iter().map(|part| etag::unquoted(&part.etag));
    let etag = etag::multipart_etag(etags).ok_or_else(none)?;
    let numbers: Vec<u32> = request.parts.iter().map(|part| part.number).collect();
    let new = NewVersion {
        etag: etag.clone(),
        ..NewVersion::default()
    };
    let kv = bucket.store().kv();
    let done = kv
        .complete_upload(
            bucket,
            key.to_bytes(),
            upload,
            0,
            &numbers,
            new,
            Conditions::default(),
        )
        .await;
    let written = match done {
        Ok(Completed::Done {
            written,
            etag: then,
            ..
        }) if then == etag => written,
        // It was completed with a different part list, or aborted.
        Ok(Completed::Done { .. } | Completed::PartsChanged) => return Err(none()),
        Err(error @ KvError::Refused(_)) => {
            return Err(OpError::kv(error, &bucket.name, key.as_str()).of_upload(&request.upload));
        }
        Err(error) => return Err(OpError::kv(error, &bucket.name, key.as_str())),
    };
    let record = record_then(bucket, key, &written, &etag).await;
    Ok(CompleteReply {
        etag,
        guard: record.as_ref().and_then(ObjectRecord::guard).cloned(),
        checksum: record.and_then(|record| record.checksum),
        version: VersionName::written(bucket, &written),
        expiration: None,
    })
}

/// The record of a version, if it still exists.
async fn record_then(
    bucket: &AuthorizedBucket<'_>,
    key: &ObjectKey,
    written: &Written,
    etag: &str,
) -> Option<ObjectRecord> {
    let which = VersionSelector::Id(written.id);
    let name = key.as_str().as_bytes();
    let version = bucket.store().version(bucket, name, &which).await.ok()??;
    let record = ObjectRecord::decode(&version.new.meta).ok()?;
    (version.new.etag == etag).then_some(record)
}
