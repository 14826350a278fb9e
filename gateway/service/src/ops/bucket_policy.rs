//! Bucket policies: who besides the owner may use a bucket.
//!
//! Always true: a policy is fully validated when it is set, and applies to every request that
//! starts after the response.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::auth::policy::{Policy, PolicyKind};
use minikv_model::auth::principal::account_number;

use crate::ops::bucket_settings::{change_settings, settings_of};
use crate::ops::{Missing, OpContext, OpError, authorize};
use crate::tenancy::bucket::BucketRef;

/// Returns the policy JSON as it was submitted.
pub async fn get_bucket_policy(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<String, OpError> {
    let bucket = authorize::open(ctx, caller, Action::GetBucketPolicy, asked, None).await?;
    let policy = settings_of(&bucket)?.policy;
    policy.ok_or(OpError::NotConfigured(Missing::Policy))
}

/// Whether the policy makes the bucket public.
pub async fn get_bucket_policy_status(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<bool, OpError> {
    let bucket = authorize::open(ctx, caller, Action::GetBucketPolicyStatus, asked, None).await?;
    let policy = bucket.rules().policy.as_ref();
    let policy = policy.ok_or(OpError::NotConfigured(Missing::Policy))?;
    Ok(policy.is_public())
}

/// Replaces the policy.
pub async fn put_bucket_policy(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
    document: &[u8],
) -> Result<(), OpError> {
    let bucket = authorize::open(ctx, caller, Action::PutBucketPolicy, asked, None).await?;
    let policy = Policy::parse(document, PolicyKind::Bucket(&bucket.name))?;
    policy.check_denials()?;
    let block = bucket.rules().block.unwrap_or_default();
    if block.block_public_policy && policy.is_public() {
        return Err(OpError::PublicPolicyBlocked);
    }
    if bucket.has_own_name() {
        policy.stays_within(&account_number(bucket.tenant))?;
    }
    let text = policy.text();
    change_settings(&bucket, |settings| settings.policy = Some(text.to_owned())).await
}

pub async fn delete_bucket_policy(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<(), OpError> {
    let bucket = authorize::open(ctx, caller, Action::DeleteBucketPolicy, asked, None).await?;
    change_settings(&bucket, |settings| settings.policy = None).await
}
