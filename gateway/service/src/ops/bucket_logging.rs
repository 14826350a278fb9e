//! GetBucketLogging and PutBucketLogging: where the requests to a bucket are logged.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::auth::principal::account_number;
use minikv_model::object::bucket_logging::{BucketLogging, LogFile};
use minikv_model::object::name::ObjectKey;

use crate::ops::authorize::{self, AuthorizedBucket};
use crate::ops::bucket_settings::{change_settings, settings_of};
use crate::ops::{OpContext, OpError};
use crate::tenancy::bucket::BucketRef;

pub async fn get_bucket_logging(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<Option<BucketLogging>, OpError> {
    let bucket = authorize::open(ctx, caller, Action::GetBucketLogging, asked, None).await?;
    Ok(settings_of(&bucket)?.logging)
}

/// `None` disables logging.
pub async fn put_bucket_logging(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
    logging: Option<&BucketLogging>,
) -> Result<(), OpError> {
    let bucket = authorize::open(ctx, caller, Action::PutBucketLogging, asked, None).await?;
    let mut logging = logging.cloned();
    if let Some(logging) = &mut logging {
        logging.target = find_target(ctx, caller, &bucket, logging).await?;
    }
    change_settings(&bucket, |settings| settings.logging = logging.clone()).await
}

/// Returns the tenant's name for the target, which must be a bucket in the same tenant that the
/// caller may write to. The error does not say which condition failed, to avoid revealing other
/// tenants' bucket names.
async fn find_target(
    ctx: &OpContext,
    caller: &Caller,
    bucket: &AuthorizedBucket<'_>,
    logging: &BucketLogging,
) -> Result<String, OpError> {
    let now = ctx.now();
    let example = logging.key(&LogFile {
        account: &account_number(bucket.tenant),
        region: ctx.region(),
        bucket: &bucket.name,
        events: now,
        delivered: now,
        unique: 0,
    });
    let example = ObjectKey::new(example)?;
    let target = BucketRef::named(&logging.target);
    let opened = authorize::open(
        ctx,
        caller,
        Action::PutObject,
        &target,
        Some(example.as_str()),
    );
    match opened.await {
        Ok(target) if target.tenant == bucket.tenant => Ok(target.name.clone()),
        Ok(_) | Err(OpError::Denied | OpError::NoSuchBucket { .. }) => Err(OpError::LogTarget {
            target: logging.target.clone(),
        }),
        Err(error) => Err(error),
    }
}
