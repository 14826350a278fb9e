//! Names the snapshot in the error of a request that a snapshot prevents.
//!
//! Always true: only the message changes, unless the request has `x-minikv-details`. Clients get the
//! codes that they know from object lock and from buckets that are not empty.

use futures::future::BoxFuture;
use minikv_service::ops::bucket_snapshots::{explain_protection, obstacle_to_deletion};
use minikv_service::ops::{OpContext, OpError, VersionRef};
use minikv_service::tenancy::bucket::BucketRef;

use super::call::S3Call;
use super::error::WireError;
use super::import;

/// The element of an error that names the snapshot. Strict clients reject unknown elements, so it is
/// sent only if the request has the query parameter `x-minikv-details`.
pub(super) const SNAPSHOT: &str = "Snapshot";

/// The version that a write removes even while versioning is enabled: the one that it names, or the
/// null version that an import replaces.
pub(crate) fn removed_version(
    call: &S3Call,
    bucket: &BucketRef,
    key: &str,
    named: Option<&str>,
) -> Option<Box<VersionRef>> {
    let version = named.or_else(|| import::preserved(call)?.id.is_none().then_some("null"))?;
    Some(Box::new(VersionRef {
        bucket: bucket.clone(),
        key: key.to_owned(),
        version: Some(version.to_owned()),
    }))
}

pub(crate) fn explain_write<'a>(
    ctx: &'a OpContext,
    call: &'a S3Call,
    removed: Option<Box<VersionRef>>,
    error: OpError,
) -> BoxFuture<'a, WireError> {
    Box::pin(async move {
        let (OpError::Locked, Some(version)) = (&error, removed) else {
            return error.into();
        };
        let (message, snapshot) = match explain_protection(ctx, &call.caller, &version).await {
            Ok(None) | Err(OpError::Denied) => return error.into(),
            Ok(Some(found)) => (
                format!("Access Denied because {}.", found.why),
                found.snapshot,
            ),
            Err(cause) => (
                format!(
                    "Access Denied because object lock or a snapshot protects the version. The snapshots could not be read: {cause}"
                ),
                None,
            ),
        };
        let error = WireError {
            message,
            ..error.into()
        };
        match (snapshot, call.parameter("x-minikv-details")) {
            (Some(name), Some(_)) => error.detail(SNAPSHOT, name),
            _ => error,
        }
    })
}

pub(crate) async fn explain_bucket_deletion(
    ctx: &OpContext,
    call: &S3Call,
    bucket: &BucketRef,
    error: OpError,
) -> WireError {
    if !matches!(error, OpError::BucketNotEmpty { .. }) {
        return error.into();
    }
    let message = match obstacle_to_deletion(ctx, &call.caller, bucket).await {
        Ok(None) => return error.into(),
        Ok(Some(why)) => format!("{error}: {why}"),
        Err(cause) => format!("{error}. Its snapshots could not be read: {cause}"),
    };
    WireError {
        message,
        ..error.into()
    }
}
