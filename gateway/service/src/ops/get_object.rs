//! GetObject: the bytes of an object, of a range, or of a part.

use std::borrow::Cow;

use minikv_model::auth::caller::Caller;
use minikv_model::object::conditions::{IfRange, ReadConditions};
use minikv_model::object::encryption::keys::CustomerKey;
use minikv_model::object::get_plan::RequestedRange;

use crate::ops::error::while_replaced;
use crate::ops::head_object::{FoundObject, find, permit};
use crate::ops::reading::Readable;
use crate::ops::version::VersionAccess;
use crate::ops::{ObjectHead, OpContext, OpError, VersionReply, VersionResult};
use crate::store::{ContentBytes, Version};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::request_memory::MemoryNeed;

/// The request for GetObject and HeadObject.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GetObject {
    pub bucket: BucketRef,
    pub key: String,
    /// `?versionId=`.
    pub version: Option<String>,
    /// The value that the conditions compare.
    pub validator: Validator,
    /// `If-…`.
    pub conditions: ReadConditions,
    /// `Range`, if S3 understands it.
    pub range: Option<RequestedRange>,
    /// `If-Range`: the range applies only if the version still matches.
    pub if_range: Option<IfRange>,
    /// `?partNumber=`.
    pub part: Option<u32>,
    /// The client's key, if the object is encrypted with SSE-C.
    pub customer_key: Option<CustomerKey>,
}

/// The value that a client uses to distinguish versions of an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Validator {
    #[default]
    Etag,
    /// The revision, which the key-value API uses.
    Revision,
}

impl Validator {
    pub(super) fn of(self, version: &Version) -> Cow<'_, str> {
        match self {
            Validator::Etag => Cow::Borrowed(&version.new.etag),
            Validator::Revision => Cow::Owned(version.revision().to_string()),
        }
    }
}

pub struct GetReply {
    pub head: ObjectHead,
    /// The bytes of `head.plan`.
    pub content: ContentBytes,
}

pub async fn get_object(
    ctx: &OpContext,
    caller: &Caller,
    request: GetObject,
) -> Result<GetReply, OpError> {
    Ok(get_version(ctx, caller, request).await?.reply)
}

/// Like `get_object`, with what the version has from an import.
pub async fn get_version(
    ctx: &OpContext,
    caller: &Caller,
    request: GetObject,
) -> VersionResult<GetReply> {
    let (access, mut known) = permit(ctx, caller, &request).await?;
    while_replaced(|| read(ctx, &access, &request, known.take())).await
}

pub(super) async fn read(
    ctx: &OpContext,
    access: &VersionAccess<'_>,
    request: &GetObject,
    known: Option<Box<Version>>,
) -> VersionResult<GetReply> {
    let FoundObject {
        version,
        head,
        parts,
    } = find(ctx, access, request, known).await?;
    let (range, record) = (&head.plan.range, &head.record);
    super::encryption::check_decrypt(&access.bucket, record)?;
    let is_encoded = record.encryption.is_some() || record.compression.is_some();
    let memory = MemoryNeed::read(range.end - range.start, head.size, is_encoded);
    memory.reserve().await.map_err(OpError::from)?;
    let readable = Readable {
        bucket: &access.bucket,
        version: &version,
        record: &head.record,
        parts: &parts,
        customer_key: request.customer_key.as_ref(),
    };
    let content = readable.read(ctx, head.plan.range.clone()).await?;
    Ok(VersionReply::new(GetReply { head, content }, &version))
}
