//! HeadObject: an object's headers without its bytes. GetObject begins the same way.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::checksum::Checksum;
use minikv_model::object::conditions::{ConditionResult, IfRange, ReadConditions};
use minikv_model::object::get_plan::{GetPlan, ReadSelection};
use minikv_model::object::record::ObjectRecord;
use minikv_model::object::replica::is_replica;

use crate::ops::authorize::{self, Actions, AuthorizedBucket, ResolvedBucket};
use crate::ops::encryption;
use crate::ops::error::while_replaced;
use crate::ops::lifecycle;
use crate::ops::version::{
    BorrowedVersionRef, VersionAccess, part_record, parts_of, record_of, tags_of,
};
use crate::ops::version_name::shown_id;
use crate::ops::{GetObject, OpContext, OpError, VersionName, VersionReply, VersionResult};
use crate::store::{Bucket, Lock, MIN_INDEXED_PARTS, Part, PartSelector, Revision, Version};

/// The object metadata in a GET or HEAD response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectHead {
    /// Without quotes.
    pub etag: String,
    /// Size of the whole object in bytes.
    pub size: u64,
    /// Ms since 1970.
    pub modified_ms: u64,
    /// Headers, metadata, checksum.
    pub record: ObjectRecord,
    /// `None` if the bucket has never had versioning.
    pub version: Option<VersionName>,
    pub revision: Revision,
    /// The number of parts, if a part was requested.
    pub parts: Option<u32>,
    /// The checksum of the requested part.
    pub part_checksum: Option<Checksum>,
    /// The number of tags.
    pub tags: usize,
    pub lock: Lock,
    /// The object was written by replication.
    pub is_replica: bool,
    /// `x-amz-expiration`: when a lifecycle rule will delete the object. Set only for the newest
    /// version.
    pub expiration: Option<String>,
    pub plan: GetPlan,
}

pub async fn head_object(
    ctx: &OpContext,
    caller: &Caller,
    request: GetObject,
) -> Result<ObjectHead, OpError> {
    Ok(head_version(ctx, caller, request).await?.reply)
}

/// Like `head_object`, with what the version has from an import.
pub async fn head_version(
    ctx: &OpContext,
    caller: &Caller,
    request: GetObject,
) -> VersionResult<ObjectHead> {
    let (access, mut known) = permit(ctx, caller, &request).await?;
    let found = while_replaced(|| find(ctx, &access, &request, known.take())).await?;
    Ok(VersionReply::new(found.head, &found.version))
}

/// Resolves the bucket and authorizes a GET or HEAD. Also returns the version, if it was looked up at
/// the same time.
pub(super) async fn permit<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    request: &'a GetObject,
) -> Result<(VersionAccess<'a>, Option<Box<Version>>), OpError> {
    let permit = |bucket| permit_in(bucket, request);
    // `permit` reports an invalid version ID.
    let early =
        authorize::reads_early(ctx).then(|| VersionName::select(request.version.as_deref()).ok());
    let Some(which) = early.flatten() else {
        let mut bucket = authorize::find(ctx, caller, &request.bucket).await?;
        if bucket.rules().is_moving {
            bucket = Box::pin(bucket.for_reading(&request.key)).await?;
        }
        return Ok((permit(bucket)?, None));
    };
    let found =
        authorize::find_with_version(ctx, caller, &request.bucket, &request.key, &which, permit);
    let (access, version) = Box::pin(found).await?;
    let version = version.map(|found| access.accept(found)).transpose()?;
    Ok((access, version.map(Box::new)))
}

/// Like `permit`, for a bucket that was already looked up.
pub(super) fn permit_in<'a>(
    bucket: ResolvedBucket<'a>,
    request: &'a GetObject,
) -> Result<VersionAccess<'a>, OpError> {
    let actions = [Action::GetObject, Action::GetObjectVersion];
    let named = BorrowedVersionRef {
        bucket: &request.bucket,
        key: &request.key,
        version: request.version.as_deref(),
    };
    VersionAccess::within(bucket, actions.map(Actions::from), named)
}

/// An object that is about to be read.
pub(super) struct FoundObject {
    pub version: Version,
    pub head: ObjectHead,
    /// If a part was requested: that part, or all of them.
    pub parts: Vec<Part>,
}

/// Looks the version up unless it is `known`, checks the client's key and the conditions, and plans
/// which bytes to send.
pub(super) async fn find(
    ctx: &OpContext,
    access: &VersionAccess<'_>,
    request: &GetObject,
    known: Option<Box<Version>>,
) -> Result<FoundObject, OpError> {
    let bucket = &access.bucket;
    let version = match known {
        Some(version) => *version,
        None => access.look_up().await?,
    };
    let record = record_of(bucket, &version)?;
    encryption::check(
        ctx,
        bucket,
        &version,
        &record,
        request.customer_key.as_ref(),
    )?;
    let tag = request.validator.of(&version);
    check(&request.conditions, bucket, &version, &tag, &record)?;
    let resumes = |condition: &IfRange| condition.holds(&tag, version.modified_ms);
    let is_resumed = request.if_range.as_ref().is_none_or(resumes);

    let (mut sizes, mut parts, mut first) = (Vec::new(), Vec::new(), 1);
    if let Some(number) = request.part.filter(|_| version.parts > 0) {
        let offset;
        (first, offset, parts) = Box::pin(parts_around(bucket, &version, number)).await?;
        // To the plan, all earlier parts are one, with a number that cannot be requested.
        sizes.push((0, offset));
    }
    let mut asked_part = None;
    for (position, part) in (first..).zip(&parts) {
        let record = part_record(part.number, &part.meta)?;
        sizes.push((position, record.size(part.size)));
        if Some(position) == request.part {
            asked_part = Some(record);
        }
    }
    let size = record.size(version.new.size);
    let plan = GetPlan::new(
        ReadSelection {
            range: request.range.filter(|_| is_resumed),
            part: request.part,
        },
        size,
        &sizes,
    )
    .map_err(OpError::from)?;
    let algorithm = record.checksum.as_ref().map(|checksum| checksum.algorithm);
    let part_checksum = asked_part.and_then(|part| part.checksum(algorithm?).cloned());
    let tags = tags_of(bucket, &version)?;
    let key = request.key.as_bytes();
    let expiration = match version.is_latest {
        true => lifecycle::expiration(ctx, bucket, key, &tags, size, version.modified_ms),
        false => None,
    };
    let is_replica = is_replica(&record.metadata, &bucket.name, &request.key);
    let head = ObjectHead {
        etag: version.new.etag.clone(),
        size,
        modified_ms: version.modified_ms,
        record,
        version: VersionName::shown(bucket, version.id, version.is_null),
        revision: version.revision(),
        parts: request
            .part
            .and(Some(version.parts))
            .filter(|parts| *parts > 0),
        part_checksum,
        tags: tags.len(),
        lock: version.new.lock,
        is_replica,
        expiration,
        plan,
    };
    Ok(FoundObject {
        version,
        head,
        parts,
    })
}

/// The position, offset and rows of consecutive parts that include the requested one, if it exists.
/// Clients request parts from 1 to their count, even if the upload has skipped numbers.
async fn parts_around(
    bucket: &AuthorizedBucket<'_>,
    version: &Version,
    position: u32,
) -> Result<(u32, u64, Vec<Part>), OpError> {
    if version.parts < MIN_INDEXED_PARTS {
        return Ok((1, 0, parts_of(bucket, version).await?));
    }
    let window = bucket
        .store()
        .part_window(version, PartSelector::Position(position))
        .await;
    let key = String::from_utf8_lossy(&version.key);
    match window.map_err(|error| OpError::reading(error, &bucket.name, &key))? {
        Some(window) => Ok((
            position,
            window.offset,
            parts_of(bucket, &window.version).await?,
        )),
        None => Ok((1, 0, Vec::new())),
    }
}

fn check(
    conditions: &ReadConditions,
    bucket: &Bucket,
    version: &Version,
    tag: &str,
    record: &ObjectRecord,
) -> Result<(), OpError> {
    if conditions.is_empty() {
        return Ok(());
    }
    match conditions.check(tag, version.modified_ms) {
        ConditionResult::Proceed => Ok(()),
        ConditionResult::NotModified => Err(OpError::NotModified {
            etag: tag.to_owned(),
            modified_ms: version.modified_ms,
            version: shown_id(bucket, version),
            headers: Box::new(record.headers.clone()),
        }),
        ConditionResult::PreconditionFailed => {
            let condition = if conditions.if_match.is_some() {
                "If-Match"
            } else {
                "If-Unmodified-Since"
            };
            Err(OpError::Precondition { condition })
        }
    }
}
