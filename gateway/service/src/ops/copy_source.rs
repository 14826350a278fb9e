//! Authorizes, finds and reads the source of a CopyObject or an UploadPartCopy.

use minikv_model::auth::permit::Action;
use minikv_model::object::conditions::{ConditionResult, ReadConditions};
use minikv_model::object::encryption::keys::CustomerKey;
use minikv_model::object::record::ObjectRecord;

use crate::ops::authorize::AuthorizedBucket;
use crate::ops::reading::Readable;
use crate::ops::version::{BorrowedVersionRef, VersionAccess, record_of};
use crate::ops::{OpContext, OpError, encryption};
use crate::store::Version;
use crate::tenancy::bucket::BucketRef;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CopySource {
    pub bucket: BucketRef,
    pub key: String,
    /// None: the newest version.
    pub version: Option<String>,
    /// `x-amz-copy-source-if-…`.
    pub conditions: ReadConditions,
    /// The client's key, if the source is encrypted with SSE-C.
    pub customer_key: Option<CustomerKey>,
}

/// Authorizes the caller to read the source of a copy.
pub(super) async fn permit_source<'a>(
    target: &AuthorizedBucket<'a>,
    source: &'a CopySource,
) -> Result<VersionAccess<'a>, OpError> {
    let named = BorrowedVersionRef {
        bucket: &source.bucket,
        key: &source.key,
        version: source.version.as_deref(),
    };
    let actions = [Action::GetObject, Action::GetObjectVersion];
    VersionAccess::find_source(target, actions, named).await
}

/// Returns the source version and its record, after checking the client's key and the conditions.
/// In a copy, a failed condition is always 412, never 304.
pub(super) async fn find_source(
    ctx: &OpContext,
    access: &VersionAccess<'_>,
    source: &CopySource,
) -> Result<(Version, ObjectRecord), OpError> {
    let of_marker = |error| {
        match error {
        OpError::MarkerAsked { .. } => {
            OpError::Request("The source of a copy request may not specifically refer to a delete marker by version id.".to_owned())
        }
        other => other,
    }
    };
    let version = access.look_up().await.map_err(of_marker)?;
    let record = record_of(&access.bucket, &version)?;
    encryption::check_decrypt(&access.bucket, &record)?;
    encryption::check(
        ctx,
        &access.bucket,
        &version,
        &record,
        source.customer_key.as_ref(),
    )?;
    match source
        .conditions
        .check(&version.new.etag, version.modified_ms)
    {
        ConditionResult::Proceed => Ok((version, record)),
        _ => Err(OpError::Precondition {
            condition: "x-amz-copy-source-If-*",
        }),
    }
}

/// The bytes of a copy's source.
pub(super) fn readable<'a>(
    access: &'a VersionAccess<'_>,
    source: &'a CopySource,
    version: &'a Version,
    record: &'a ObjectRecord,
) -> Readable<'a> {
    Readable {
        bucket: &access.bucket,
        version,
        record,
        parts: &[],
        customer_key: source.customer_key.as_ref(),
    }
}
