//! HeadBucket, and all other calls that need only the bucket state: its location, its owner, and S3
//! settings for which minikv returns a constant.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;

use crate::ops::{OpContext, OpError, authorize};
use crate::store::Bucket;
use crate::tenancy::bucket::BucketRef;

/// Whether the caller may do this to a bucket, or to a key in it.
pub async fn check(
    ctx: &OpContext,
    caller: &Caller,
    action: Action,
    asked: &BucketRef,
    key: Option<&str>,
) -> Result<(), OpError> {
    authorize::open(ctx, caller, action, asked, key)
        .await
        .map(drop)
}

pub async fn head_bucket(
    ctx: &OpContext,
    caller: &Caller,
    action: Action,
    asked: &BucketRef,
) -> Result<Bucket, OpError> {
    let found = authorize::open(ctx, caller, action, asked, None).await?;
    Ok(found.into_facts())
}
