//! S3 operations without the options and results of an import.

use minikv_model::auth::caller::Caller;
use minikv_model::object::acl::{Acl, RequestedAcl};
use minikv_model::object::tags::Tags;
use minikv_service::ops::{
    self, CompleteMultipartUpload, CompleteReply, CopyObject, CopyReply, GetObjectAttributes,
    ObjectAttributes, OpContext, OpError, PartCopyReply, UploadPartCopy, VersionName, VersionRef,
    without_import,
};
use minikv_service::store::Retention;

/// Completes a multipart upload.
pub async fn complete_multipart_upload(
    ctx: &OpContext,
    caller: &Caller,
    request: CompleteMultipartUpload,
) -> Result<CompleteReply, OpError> {
    ops::complete_multipart_upload(ctx, caller, request, None).await
}

/// Copies a version.
pub async fn copy_object(
    ctx: &OpContext,
    caller: &Caller,
    request: CopyObject,
) -> Result<CopyReply, OpError> {
    without_import(ops::copy_object(ctx, caller, request).await)
}

/// Copies data from an object into a part.
pub async fn upload_part_copy(
    ctx: &OpContext,
    caller: &Caller,
    request: UploadPartCopy,
) -> Result<PartCopyReply, OpError> {
    without_import(ops::upload_part_copy(ctx, caller, request).await)
}

/// The size, ETag, checksum and parts of a version.
pub async fn get_object_attributes(
    ctx: &OpContext,
    caller: &Caller,
    request: GetObjectAttributes,
) -> Result<ObjectAttributes, OpError> {
    without_import(ops::get_object_attributes(ctx, caller, request).await)
}

/// Returns the tags and the version's name (`None` if the bucket has never had versioning).
pub async fn get_object_tagging(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
) -> Result<(Tags, Option<VersionName>), OpError> {
    without_import(ops::get_object_tagging(ctx, caller, request).await)
}

/// Replaces the tags. Returns the version's name (`None` if the bucket has never had versioning).
pub async fn put_object_tagging(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
    tags: &Tags,
) -> Result<Option<VersionName>, OpError> {
    without_import(ops::put_object_tagging(ctx, caller, request, tags, None).await)
}

/// Returns the object owner's canonical ID and the ACL.
pub async fn get_object_acl(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
) -> Result<(String, Acl), OpError> {
    Ok(ops::get_object_acl(ctx, caller, request).await?)
}

/// Replaces the ACL. If ACLs are disabled, only an ACL that changes nothing is accepted.
pub async fn put_object_acl(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
    asked: &RequestedAcl,
) -> Result<(), OpError> {
    Ok(ops::put_object_acl(ctx, caller, request, asked).await?)
}

/// The retention of a version.
pub async fn get_object_retention(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
) -> Result<Retention, OpError> {
    Ok(ops::get_object_retention(ctx, caller, request).await?)
}

/// Replaces the retention of a version; `None` removes it.
pub async fn put_object_retention(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
    retention: Option<Retention>,
    bypass_governance: bool,
) -> Result<(), OpError> {
    Ok(ops::put_object_retention(ctx, caller, request, retention, bypass_governance).await?)
}

/// Whether a legal hold is on.
pub async fn get_object_legal_hold(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
) -> Result<bool, OpError> {
    Ok(ops::get_object_legal_hold(ctx, caller, request).await?)
}

/// Turns the legal hold of a version on or off.
pub async fn put_object_legal_hold(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
    on: bool,
) -> Result<(), OpError> {
    Ok(ops::put_object_legal_hold(ctx, caller, request, on).await?)
}
