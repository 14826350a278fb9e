//! HeadBucket, and all other calls that need only the bucket state: its location, its owner, and S3
//! settings for which minikv returns a constant.

use minikv_model::auth::action::ActionScope;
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
    let bucket = authorize::find(ctx, caller, asked).await?;
    bucket.past_move_gate().open(action, key).map(drop)
}

/// What the caller may do to a bucket, and to an object without tags or an ACL at this key.
pub async fn allowed_actions(
    ctx: &OpContext,
    caller: &Caller,
    bucket: &BucketRef,
    key: &str,
) -> Result<Vec<Action>, OpError> {
    let bucket = match authorize::find(ctx, caller, bucket).await {
        Err(OpError::NoSuchBucket { .. }) => return Ok(Vec::new()),
        found => found?.past_move_gate(),
    };
    let is_allowed = |action: &Action| match action.scope() {
        ActionScope::Service => false,
        ActionScope::Bucket => bucket.store_for(*action, None).is_ok(),
        ActionScope::Object => bucket.store_for(*action, Some(key)).is_ok(),
    };
    Ok(Action::ALL.iter().copied().filter(is_allowed).collect())
}

pub async fn head_bucket(
    ctx: &OpContext,
    caller: &Caller,
    action: Action,
    asked: &BucketRef,
) -> Result<Bucket, OpError> {
    let found = authorize::open_while_moving(ctx, caller, action, asked).await?;
    Ok(found.into_facts())
}
