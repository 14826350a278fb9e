//! GetObjectAttributes: size, ETag and checksum of an object, and its parts if it was uploaded in parts.

use minikv_base::types::content::Content;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::attributes::{ObjectPart, PartsPage};
use minikv_model::object::checksum::Checksum;
use minikv_model::object::encryption::keys::CustomerKey;
use minikv_model::object::labels::Labels;
use minikv_model::object::listing::MAX_PAGE;

use crate::ops::encryption;
use crate::ops::error::while_replaced;
use crate::ops::version::{BorrowedVersionRef, VersionAccess, part_record, parts_of, record_of};
use crate::ops::{OpContext, OpError, VersionName, VersionReply, VersionResult};
use crate::store::Version;
use crate::tenancy::bucket::BucketRef;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GetObjectAttributes {
    pub bucket: BucketRef,
    pub key: String,
    /// `?versionId=`.
    pub version: Option<String>,
    /// Requests parts: the part number to start after, and the maximum count.
    pub parts: Option<(u32, u32)>,
    /// The client's key, if the object is encrypted with SSE-C.
    pub customer_key: Option<CustomerKey>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectAttributes {
    /// Without quotes.
    pub etag: String,
    pub size: u64,
    /// Ms since 1970.
    pub modified_ms: u64,
    pub checksum: Option<Checksum>,
    pub labels: Labels,
    /// `None` if the bucket has never had versioning.
    pub version: Option<VersionName>,
    /// `None` unless parts were requested and the object is a multipart upload.
    pub parts: Option<PartsPage>,
}

pub async fn get_object_attributes(
    ctx: &OpContext,
    caller: &Caller,
    request: GetObjectAttributes,
) -> VersionResult<ObjectAttributes> {
    let actions = [
        Action::GetObjectAttributes,
        Action::GetObjectVersionAttributes,
    ];
    let named = BorrowedVersionRef {
        bucket: &request.bucket,
        key: &request.key,
        version: request.version.as_deref(),
    };
    let access = VersionAccess::find(ctx, caller, actions, named).await?;
    while_replaced(|| look(ctx, &access, &request)).await
}

async fn look(
    ctx: &OpContext,
    access: &VersionAccess<'_>,
    request: &GetObjectAttributes,
) -> VersionResult<ObjectAttributes> {
    let bucket = &access.bucket;
    let version = access.look_up().await?;
    let record = record_of(bucket, &version)?;
    encryption::check_decrypt(bucket, &record)?;
    encryption::check(
        ctx,
        bucket,
        &version,
        &record,
        request.customer_key.as_ref(),
    )?;
    let size = record.size(version.new.size);
    let (checksum, labels) = (record.checksum, record.labels);
    let parts = match request.parts {
        Some((after, max)) if version.parts > 0 => {
            let max = max.min(MAX_PAGE);
            let parts = parts_of(bucket, &with_parts(&version, after, max)).await?;
            let algorithm = checksum.as_ref().map(|checksum| checksum.algorithm);
            let lines = parts.into_iter().zip(1..).map(|(part, line)| {
                let record = part_record(part.number, &part.meta)?;
                Ok(ObjectPart {
                    number: after + line,
                    size: record.size(part.size),
                    checksum: algorithm.and_then(|a| record.checksum(a).cloned()),
                })
            });
            Some(PartsPage {
                total: version.parts,
                max,
                after,
                parts: lines.collect::<Result<_, OpError>>()?,
                truncated: max > 0 && after.saturating_add(max) < version.parts,
            })
        }
        _ => None,
    };
    let attributes = ObjectAttributes {
        etag: version.new.etag.clone(),
        size,
        modified_ms: version.modified_ms,
        checksum,
        labels,
        version: VersionName::shown(bucket, version.id, version.is_null),
        parts,
    };
    Ok(VersionReply::new(attributes, &version))
}

/// The version, reduced to at most `max` of the parts that follow its first `skipped` ones.
fn with_parts(version: &Version, mut skipped: u32, mut max: u32) -> Version {
    let mut version = version.clone();
    if let Content::Upload { parts, .. } = &mut version.content {
        parts.retain_mut(|(first, last)| {
            let count = *last - *first + 1;
            let passed = skipped.min(count);
            let taken = max.min(count - passed);
            (skipped, max) = (skipped - passed, max - taken);
            *first += passed;
            *last = *first + taken.saturating_sub(1);
            taken > 0
        });
    }
    version
}
