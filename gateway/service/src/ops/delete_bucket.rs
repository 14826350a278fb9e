//! DeleteBucket: deletes a bucket that has no versions or delete markers. Its open uploads, which
//! most clients do not show, are deleted with it. If DeleteBucket races with a PUT or an upload
//! completion, one of the two fails.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;

use crate::ops::{OpContext, OpError, authorize};
use crate::tenancy::bucket::BucketRef;

pub async fn delete_bucket(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<(), OpError> {
    let bucket = authorize::open(ctx, caller, Action::DeleteBucket, asked, None).await?;
    bucket
        .store()
        .kv()
        .delete_this_bucket(bucket.directory_name(), bucket.id)
        .await
        .map_err(|error| OpError::kv(error, &bucket.name, ""))
}
