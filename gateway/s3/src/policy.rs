//! Access for callers other than the owner: the bucket policy and the public access block.

use minikv_model::object::public_access::PublicAccessBlock;
use minikv_service::ops::{self, Missing, OpContext, OpError};
use s3s::S3Response;
use s3s::dto::*;

use super::call::S3Call;
use super::error::WireError;
use super::headers;
use super::objects::Reply;
use super::xml::Document;

/// Adds the bucket name to the error for a missing policy.
fn of_bucket(error: OpError, name: &str) -> WireError {
    let is_missing = matches!(error, OpError::NotConfigured(Missing::Policy));
    let error = WireError::from(error);
    match is_missing {
        true => error.detail("BucketName", name),
        false => error,
    }
}

pub async fn get_bucket_policy(
    ctx: &OpContext,
    call: &S3Call,
    input: GetBucketPolicyInput,
) -> Reply<GetBucketPolicyOutput> {
    let bucket = headers::bucket(call, input.bucket);
    let policy = ops::get_bucket_policy(ctx, &call.caller, &bucket).await;
    let policy = policy.map_err(|error| of_bucket(error, &bucket.name))?;
    Ok(S3Response::new(GetBucketPolicyOutput {
        policy: Some(policy),
    }))
}

pub async fn get_bucket_policy_status(
    ctx: &OpContext,
    call: &S3Call,
    input: GetBucketPolicyStatusInput,
) -> Reply<GetBucketPolicyStatusOutput> {
    let bucket = headers::bucket(call, input.bucket);
    let is_public = ops::get_bucket_policy_status(ctx, &call.caller, &bucket).await;
    let is_public = is_public.map_err(|error| of_bucket(error, &bucket.name))?;
    let mut document = Document::new("PolicyStatus");
    document.flag("IsPublic", is_public);
    call.answer_with(document);
    Ok(S3Response::new(GetBucketPolicyStatusOutput::default()))
}

/// Uses the raw body, because a policy is stored exactly as it was written.
pub async fn put_bucket_policy(
    ctx: &OpContext,
    call: &S3Call,
    input: PutBucketPolicyInput,
) -> Reply<PutBucketPolicyOutput> {
    let bucket = headers::bucket(call, input.bucket);
    ops::put_bucket_policy(ctx, &call.caller, &bucket, &call.document).await?;
    Ok(S3Response::new(PutBucketPolicyOutput::default()))
}

pub async fn delete_bucket_policy(
    ctx: &OpContext,
    call: &S3Call,
    input: DeleteBucketPolicyInput,
) -> Reply<DeleteBucketPolicyOutput> {
    let bucket = headers::bucket(call, input.bucket);
    ops::delete_bucket_policy(ctx, &call.caller, &bucket).await?;
    Ok(S3Response::new(DeleteBucketPolicyOutput::default()))
}

pub async fn get_public_access_block(
    ctx: &OpContext,
    call: &S3Call,
    input: GetPublicAccessBlockInput,
) -> Reply<GetPublicAccessBlockOutput> {
    let bucket = headers::bucket(call, input.bucket);
    let block = ops::get_public_access_block(ctx, &call.caller, &bucket).await?;
    let mut document = Document::new("PublicAccessBlockConfiguration");
    document.flag("BlockPublicAcls", block.block_public_acls);
    document.flag("IgnorePublicAcls", block.ignore_public_acls);
    document.flag("BlockPublicPolicy", block.block_public_policy);
    document.flag("RestrictPublicBuckets", block.restrict_public_buckets);
    call.answer_with(document);
    Ok(S3Response::new(GetPublicAccessBlockOutput::default()))
}

pub async fn put_public_access_block(
    ctx: &OpContext,
    call: &S3Call,
    input: PutPublicAccessBlockInput,
) -> Reply<PutPublicAccessBlockOutput> {
    let asked = input.public_access_block_configuration;
    let block = PublicAccessBlock {
        block_public_acls: asked.block_public_acls.unwrap_or(false),
        ignore_public_acls: asked.ignore_public_acls.unwrap_or(false),
        block_public_policy: asked.block_public_policy.unwrap_or(false),
        restrict_public_buckets: asked.restrict_public_buckets.unwrap_or(false),
    };
    let bucket = headers::bucket(call, input.bucket);
    ops::put_public_access_block(ctx, &call.caller, &bucket, Some(block)).await?;
    Ok(S3Response::new(PutPublicAccessBlockOutput::default()))
}

pub(crate) async fn delete_public_access_block(
    ctx: &OpContext,
    call: &S3Call,
    input: DeletePublicAccessBlockInput,
) -> Reply<DeletePublicAccessBlockOutput> {
    let bucket = headers::bucket(call, input.bucket);
    ops::put_public_access_block(ctx, &call.caller, &bucket, None).await?;
    Ok(S3Response::new(DeletePublicAccessBlockOutput::default()))
}
