//! Get, Put and DeleteBucketWebsite.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::auth::principal::Principal;
use minikv_model::auth::suspension::Suspensions;
use minikv_model::object::website::Website;

use crate::ops::bucket_settings::{change_settings, settings_of};
use crate::ops::{OpContext, OpError, authorize};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::tenant::directory_name;

pub async fn get_bucket_website(
    ctx: &OpContext,
    caller: &Caller,
    bucket: &BucketRef,
) -> Result<Option<Website>, OpError> {
    let bucket = authorize::open(ctx, caller, Action::GetBucketWebsite, bucket, None).await?;
    Ok(settings_of(&bucket)?.website)
}

pub async fn put_bucket_website(
    ctx: &OpContext,
    caller: &Caller,
    bucket: &BucketRef,
    website: &Website,
) -> Result<(), OpError> {
    let bucket = authorize::open(ctx, caller, Action::PutBucketWebsite, bucket, None).await?;
    check_website(website, bucket.has_own_name())
        .map_err(|why| OpError::argument("WebsiteConfiguration", why))?;
    change_settings(&bucket, |settings| settings.website = Some(website.clone())).await
}

pub fn check_website(website: &Website, is_in_tenant_namespace: bool) -> Result<(), String> {
    if is_in_tenant_namespace {
        return Err("A bucket in a tenant's own namespace cannot be a website, because anonymous users cannot address it".to_owned());
    }
    website.check()
}

pub async fn delete_bucket_website(
    ctx: &OpContext,
    caller: &Caller,
    bucket: &BucketRef,
) -> Result<(), OpError> {
    let bucket = authorize::open(ctx, caller, Action::DeleteBucketWebsite, bucket, None).await?;
    change_settings(&bucket, |settings| settings.website = None).await
}

/// Like `published_website`, with the suspensions that apply to its visitors.
pub async fn website_with_suspensions(
    ctx: &OpContext,
    bucket: &str,
) -> Result<Option<(Website, Suspensions)>, OpError> {
    let Some(name) = directory_name(Principal::nobody(), bucket) else {
        return Ok(None);
    };
    let (bucket, of_bucket) = match authorize::look_up_with_suspension(ctx, &name).await {
        Err(OpError::NoSuchBucket { .. }) => return Ok(None),
        found => found?,
    };
    let suspensions = Suspensions {
        of_caller: None,
        of_bucket,
    };
    let website = settings_of(&bucket)?.website;
    Ok(website.map(|website| (website, suspensions)))
}
