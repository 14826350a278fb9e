//! Bucket operations.

use http::HeaderMap;
use minikv_model::auth::condition_values::LOCATION;
use minikv_model::object::import::{self};
use minikv_service::kv::headers::DETAILS;
use minikv_service::ops::{self, OpContext};
use minikv_service::store::Versioning;
use s3s::S3Response;
use s3s::dto::*;

use super::acl;
use super::call::S3Call;
use super::error::WireError;
use super::headers;
use super::minio;
use super::objects::{Reply, header};
use super::snapshot_errors::explain_bucket_deletion;
use super::tagging;
use super::xml::Document;

pub async fn list_buckets(
    ctx: &OpContext,
    call: &S3Call,
    input: ListBucketsInput,
) -> Reply<ListBucketsOutput> {
    let mut out = HeaderMap::new();
    if call.import().is_some() {
        ops::prepare_import(ctx, &call.caller).await?;
        header(&mut out, import::HEADER, "ready");
    }
    let request = ops::ListBuckets {
        prefix: input.prefix.clone().unwrap_or_default(),
        region: input.bucket_region,
        max: input.max_buckets,
        token: input.continuation_token,
    };
    let page = ops::list_bucket_names(ctx, &call.caller, request).await?;
    let mut document =
        Document::with_capacity("ListAllMyBucketsResult", 512 + page.buckets.len() * 192);
    document.identity_element(ctx, "Owner", &call.caller.owner_id());
    document.inside("Buckets", |list| {
        for bucket in &page.buckets {
            list.inside("Bucket", |line| {
                line.element("Name", &bucket.name);
                line.timestamp("CreationDate", bucket.created_ms);
                line.element("BucketRegion", ctx.region());
            });
        }
    });
    document.maybe("ContinuationToken", page.token);
    document.maybe("Prefix", input.prefix);
    call.answer_with(document);
    Ok(S3Response::with_headers(ListBucketsOutput::default(), out))
}

pub async fn create_bucket(
    ctx: &OpContext,
    call: &S3Call,
    input: CreateBucketInput,
) -> Reply<CreateBucketOutput> {
    let configuration = input.create_bucket_configuration.unwrap_or_default();
    if configuration.bucket.is_some() || configuration.location.is_some() {
        return Err(WireError::unsupported("directory buckets"));
    }
    let location = configuration.location_constraint;
    let as_sent = location.as_ref().map(|name| name.as_str().to_owned());
    let caller = call
        .caller
        .overriding([(LOCATION, as_sent.filter(|name| !name.is_empty()))]);
    // A server without a configured region accepts any location.
    let location = location.filter(|_| ctx.required_region().is_some());
    let request = ops::CreateBucketCall {
        name: input.bucket,
        location: location.map(|location| location.as_str().to_owned()),
        lock: call
            .header("x-amz-bucket-object-lock-enabled")
            .is_some_and(|value| value.eq_ignore_ascii_case("true")),
        ownership: acl::ownership(call)?,
        acl: acl::asked(call)?,
        tags: tagging::of_new_bucket(&call.document)?,
    };
    let caller = caller.tagging(request.tags.iter());
    let bucket = ops::create_bucket(ctx, &caller, request).await?;
    Ok(S3Response::new(CreateBucketOutput {
        bucket_arn: None,
        location: Some(format!("/{}", bucket.name)),
    }))
}

pub async fn head_bucket(
    ctx: &OpContext,
    call: &S3Call,
    input: HeadBucketInput,
) -> Reply<HeadBucketOutput> {
    let bucket = headers::bucket(call, input.bucket);
    let found = ops::head_bucket(ctx, &call.caller, call.action()?, &bucket).await?;
    let mut out = HeaderMap::new();
    if call.header(DETAILS).is_some() {
        let settings = ops::settings_of(&found)?;
        header(&mut out, import::SETTINGS_HEADER, &settings.imported);
        let phase = settings.move_phase as u32;
        header(
            &mut out,
            minikv_model::object::moving::HEADER,
            &phase.to_string(),
        );
    }
    let output = HeadBucketOutput {
        bucket_region: Some(ctx.region().to_owned()),
        ..Default::default()
    };
    Ok(S3Response::with_headers(output, out))
}

pub async fn delete_bucket(
    ctx: &OpContext,
    call: &S3Call,
    input: DeleteBucketInput,
) -> Reply<DeleteBucketOutput> {
    let bucket = headers::bucket(call, input.bucket);
    if let Err(error) = ops::delete_bucket(ctx, &call.caller, &bucket).await {
        let error = explain_bucket_deletion(ctx, call, &bucket, error).await;
        return Err(minio::explain_not_forced(call, error));
    }
    Ok(S3Response::new(DeleteBucketOutput::default()))
}

/// S3 leaves the location of us-east-1 empty.
pub(crate) async fn get_bucket_location(
    ctx: &OpContext,
    call: &S3Call,
    input: GetBucketLocationInput,
) -> Reply<GetBucketLocationOutput> {
    let bucket = headers::bucket(call, input.bucket);
    ops::head_bucket(ctx, &call.caller, call.action()?, &bucket).await?;
    let mut document = Document::new("LocationConstraint");
    if ctx.region() != "us-east-1" {
        document.text(ctx.region());
    }
    call.answer_with(document);
    Ok(S3Response::new(GetBucketLocationOutput::default()))
}

pub(crate) async fn get_bucket_versioning(
    ctx: &OpContext,
    call: &S3Call,
    input: GetBucketVersioningInput,
) -> Reply<GetBucketVersioningOutput> {
    let bucket = headers::bucket(call, input.bucket);
    let bucket = ops::head_bucket(ctx, &call.caller, call.action()?, &bucket).await?;
    let status = match bucket.versioning {
        Versioning::Off => None,
        Versioning::Enabled => Some(BucketVersioningStatus::ENABLED),
        Versioning::Suspended => Some(BucketVersioningStatus::SUSPENDED),
    };
    let mut document = Document::new("VersioningConfiguration");
    document.maybe("Status", status);
    call.answer_with(document);
    Ok(S3Response::new(GetBucketVersioningOutput::default()))
}

pub async fn put_bucket_versioning(
    ctx: &OpContext,
    call: &S3Call,
    input: PutBucketVersioningInput,
) -> Reply<PutBucketVersioningOutput> {
    let asked = input.versioning_configuration;
    if !call.document.is_empty() {
        minio::check_versioning(&call.document)?;
    }
    match asked.mfa_delete.as_ref().map(MFADelete::as_str) {
        None | Some(MFADelete::DISABLED) => {}
        Some(MFADelete::ENABLED) => return Err(WireError::unsupported("MFA delete")),
        Some(_) => return Err(WireError::malformed_xml()),
    }
    let versioning = match asked.status.as_ref().map(BucketVersioningStatus::as_str) {
        Some(BucketVersioningStatus::ENABLED) => Versioning::Enabled,
        Some(BucketVersioningStatus::SUSPENDED) => Versioning::Suspended,
        Some(_) => return Err(WireError::malformed_xml()),
        None => {
            return Err(WireError::bad(
                "IllegalVersioningConfigurationException",
                "The Versioning element must be specified",
            ));
        }
    };
    let bucket = headers::bucket(call, input.bucket);
    ops::put_bucket_versioning(ctx, &call.caller, &bucket, versioning).await?;
    Ok(S3Response::new(PutBucketVersioningOutput::default()))
}
