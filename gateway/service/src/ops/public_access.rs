//! Reports which buckets are public, for the console.
//!
//! Elsewhere: what counts as public (`auth::public_access`).

use bytes::Bytes;
use minikv_cluster::kv::{DirectoryPage, ListWindow};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::{Action, BucketRules};
use minikv_model::auth::policy::{Policy, PolicyKind};
use minikv_model::auth::principal::PrincipalRole;
use minikv_model::auth::public_access::{PublicAccess, PublicAccessDetails};

use crate::ops::list_buckets::STEP;
use crate::ops::{ListBuckets, OpContext, OpError, authorize, bucket_page, list_buckets};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::tenant::own_name;

/// Reports whether a bucket is public. The caller needs permission to list the bucket or to read
/// its policy.
pub async fn public_access(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<PublicAccess, OpError> {
    let bucket = authorize::find(ctx, caller, asked).await?;
    let permit = |action: Action| bucket.store_for(action, None);
    permit(Action::GetBucketPolicy).or_else(|_| permit(Action::ListBucket))?;
    Ok(PublicAccess::of(&bucket.name, bucket.rules()))
}

/// Explains a bucket's public access as it is, or as it would be with the policy `draft`. A blank
/// draft stands for no policy. Nothing is stored.
pub async fn explain_public_access(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
    draft: Option<&str>,
) -> Result<PublicAccessDetails, OpError> {
    let action = draft.map_or(Action::GetBucketPolicy, |_| Action::PutBucketPolicy);
    let bucket = authorize::open(ctx, caller, action, asked, None).await?;
    let policy = match draft {
        None => return Ok(PublicAccessDetails::new(&bucket.name, bucket.rules())),
        Some(text) if text.trim().is_empty() => None,
        Some(text) => Some(Policy::parse(
            text.as_bytes(),
            PolicyKind::Bucket(&bucket.name),
        )?),
    };
    let rules = BucketRules {
        policy,
        unreadable: None,
        ..BucketRules::clone(bucket.rules())
    };
    Ok(PublicAccessDetails::new(&bucket.name, &rules))
}

/// A page of `public_buckets`.
pub async fn public_bucket_page(
    ctx: &OpContext,
    caller: &Caller,
    window: &ListWindow,
) -> Result<DirectoryPage<(String, PublicAccess)>, OpError> {
    let service = authorize::open_service(ctx, caller, Action::ListAllMyBuckets, None).await?;
    let (buckets, next) = if caller.role == PrincipalRole::Root {
        let page = bucket_page(ctx, caller, window).await?;
        (page.items, page.next)
    } else {
        let request = ListBuckets {
            max: Some(STEP as i32),
            token: (!window.from.is_empty())
                .then(|| String::from_utf8_lossy(&window.from).into_owned()),
            ..ListBuckets::default()
        };
        let page = list_buckets(ctx, caller, request).await?;
        (page.buckets, page.token.map(Bytes::from))
    };
    let public = buckets.into_iter().filter_map(|bucket| {
        let access = PublicAccess::of(own_name(&bucket.name), &service.rules_of(&bucket));
        (access.read || access.write).then_some((bucket.name, access))
    });
    Ok(DirectoryPage {
        items: public.collect(),
        next,
    })
}
