//! UploadPartCopy: copies data from an object into a part.

use minikv_model::auth::caller::Caller;
use minikv_model::object::copy_plan;
use minikv_model::object::encryption::RequestedEncryption;
use minikv_model::object::encryption::keys::CustomerKey;

use crate::ops::copy_source::{find_source, permit_source, readable};
use crate::ops::error::while_replaced;
use crate::ops::upload_part::{PartName, PartTarget};
use crate::ops::{
    CopySource, OpContext, OpError, PartReply, VersionName, VersionReply, VersionResult, authorize,
};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::request_memory::MemoryNeed;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct UploadPartCopy {
    pub source: CopySource,
    /// `x-amz-copy-source-range`.
    pub range: Option<String>,
    pub bucket: BucketRef,
    pub key: String,
    pub upload: String,
    /// 1 to 10000.
    pub number: i32,
    /// The client's key, if the upload is encrypted with SSE-C.
    pub customer_key: Option<CustomerKey>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PartCopyReply {
    /// As for UploadPart.
    pub part: PartReply,
    /// `None` if the source bucket has never had versioning.
    pub source_version: Option<VersionName>,
}

/// A request may repeat the encryption of its upload.
pub async fn upload_part_copy(
    ctx: &OpContext,
    caller: &Caller,
    request: UploadPartCopy,
    stated: &RequestedEncryption,
) -> VersionResult<PartCopyReply> {
    let bucket =
        authorize::open_upload(ctx, caller, &request.bucket, &request.key, &request.upload).await?;
    let name = PartName {
        bucket: &bucket,
        key: &request.key,
        upload: &request.upload,
        number: request.number,
    };
    let target = PartTarget::find(ctx, name, request.customer_key.as_ref(), stated).await?;
    let source = permit_source(&bucket, &request.source).await?;
    let read = || async {
        let (version, record) = find_source(ctx, &source, &request.source).await?;
        let size = record.size(version.new.size);
        let range =
            copy_plan::source_range(request.range.as_deref(), size).map_err(OpError::from)?;
        MemoryNeed::copy(size)
            .reserve()
            .await
            .map_err(OpError::from)?;
        let readable = readable(&source, &request.source, &version, &record);
        let content = readable.read(ctx, range).await?;
        Ok::<_, OpError>((version, content))
    };
    let (version, content) = while_replaced(read).await?;
    let part = target.write(ctx, bucket.paced_copy(ctx, content)).await?;
    let reply = PartCopyReply {
        part,
        source_version: VersionName::shown(&source.bucket, version.id, version.is_null),
    };
    Ok(VersionReply::new(reply, &version))
}
