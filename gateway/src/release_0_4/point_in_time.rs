//! Browsing and restoring a bucket by time only.

use futures::future::BoxFuture;
use minikv_model::auth::caller::Caller;
use minikv_service::ops::bucket_snapshots::SnapshotOpError;
use minikv_service::ops::point_in_time::{
    self as current, PastFolder, PastMoment, PastQuery, RewindStep,
};
use minikv_service::ops::{OpContext, OpError};
use minikv_service::tenancy::bucket::BucketRef;

/// A bucket or prefix at an earlier time.
pub struct PointInTime {
    pub bucket: BucketRef,
    pub prefix: String,
    /// Milliseconds since 1970.
    pub at_ms: u64,
    /// `after` of the previous page or step. Empty for the first.
    pub after: String,
}

impl From<&PointInTime> for PastQuery {
    fn from(request: &PointInTime) -> PastQuery {
        PastQuery {
            bucket: request.bucket.clone(),
            prefix: request.prefix.clone(),
            at: PastMoment::Time(request.at_ms),
            after: request.after.clone(),
        }
    }
}

fn released_error(error: SnapshotOpError) -> OpError {
    match error {
        SnapshotOpError::Op(error) => error,
        SnapshotOpError::NotFound { .. } => OpError::Request(error.to_string()),
    }
}

/// Lists one page of a folder.
pub fn browse_past<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    request: &'a PointInTime,
) -> BoxFuture<'a, Result<PastFolder, OpError>> {
    Box::pin(async move {
        current::browse_past(ctx, caller, &request.into(), false)
            .await
            .map_err(released_error)
    })
}

/// Restores one page of keys.
pub fn rewind<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    request: &'a PointInTime,
    is_dry_run: bool,
) -> BoxFuture<'a, Result<RewindStep, OpError>> {
    Box::pin(async move {
        current::rewind(ctx, caller, &request.into(), is_dry_run)
            .await
            .map_err(released_error)
    })
}
