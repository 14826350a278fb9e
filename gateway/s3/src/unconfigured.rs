//! Settings and states that minikv does not support. The responses match those of S3 for a bucket
//! or object without them.
//!
//! Terraform, mc and backup tools query all of them, try to remove them, and accept only the exact
//! error codes.

use http::StatusCode;
use minikv_service::ops::{self, OpContext};
use minikv_service::store::Bucket as Facts;
use s3s::S3Response;
use s3s::dto::*;

use super::call::S3Call;
use super::error::WireError;
use super::headers;
use super::objects::Reply;
use super::xml::Document;

const NO_CONFIGURATION: &str = "The specified configuration does not exist.";

async fn facts(ctx: &OpContext, call: &S3Call, bucket: String) -> Result<Facts, WireError> {
    let bucket = headers::bucket(call, bucket);
    Ok(ops::head_bucket(ctx, &call.caller, call.action()?, &bucket).await?)
}

async fn none<T>(
    ctx: &OpContext,
    call: &S3Call,
    bucket: String,
    code: &'static str,
    message: &str,
) -> Reply<T> {
    let facts = facts(ctx, call, bucket).await?;
    Err(WireError::new(code, StatusCode::NOT_FOUND, message).detail("BucketName", facts.name))
}

macro_rules! not_found {
    ($($method:ident: $input:ident -> $output:ident = $code:literal, $message:expr;)*) => {
        $(
            pub async fn $method(ctx: &OpContext, call: &S3Call, input: $input) -> Reply<$output> {
                none(ctx, call, input.bucket, $code, $message).await
            }
        )*
    };
}

not_found! {
    get_bucket_analytics_configuration: GetBucketAnalyticsConfigurationInput -> GetBucketAnalyticsConfigurationOutput =
        "NoSuchConfiguration", NO_CONFIGURATION;
    delete_bucket_analytics_configuration: DeleteBucketAnalyticsConfigurationInput -> DeleteBucketAnalyticsConfigurationOutput =
        "NoSuchConfiguration", NO_CONFIGURATION;
    get_bucket_intelligent_tiering_configuration: GetBucketIntelligentTieringConfigurationInput -> GetBucketIntelligentTieringConfigurationOutput =
        "NoSuchConfiguration", NO_CONFIGURATION;
    delete_bucket_intelligent_tiering_configuration: DeleteBucketIntelligentTieringConfigurationInput -> DeleteBucketIntelligentTieringConfigurationOutput =
        "NoSuchConfiguration", NO_CONFIGURATION;
    get_bucket_inventory_configuration: GetBucketInventoryConfigurationInput -> GetBucketInventoryConfigurationOutput =
        "NoSuchConfiguration", NO_CONFIGURATION;
    delete_bucket_inventory_configuration: DeleteBucketInventoryConfigurationInput -> DeleteBucketInventoryConfigurationOutput =
        "NoSuchConfiguration", NO_CONFIGURATION;
    get_bucket_metrics_configuration: GetBucketMetricsConfigurationInput -> GetBucketMetricsConfigurationOutput =
        "NoSuchConfiguration", NO_CONFIGURATION;
    delete_bucket_metrics_configuration: DeleteBucketMetricsConfigurationInput -> DeleteBucketMetricsConfigurationOutput =
        "NoSuchConfiguration", NO_CONFIGURATION;
}

macro_rules! empty_list {
    ($($method:ident: $input:ident -> $output:ident = $root:literal;)*) => {
        $(
            pub async fn $method(ctx: &OpContext, call: &S3Call, input: $input) -> Reply<$output> {
                facts(ctx, call, input.bucket).await?;
                let mut document = Document::new($root);
                document.flag("IsTruncated", false);
                call.answer_with(document);
                Ok(S3Response::new($output::default()))
            }
        )*
    };
}

empty_list! {
    list_bucket_analytics_configurations: ListBucketAnalyticsConfigurationsInput -> ListBucketAnalyticsConfigurationsOutput =
        "ListBucketAnalyticsConfigurationResult";
    list_bucket_intelligent_tiering_configurations: ListBucketIntelligentTieringConfigurationsInput -> ListBucketIntelligentTieringConfigurationsOutput =
        "ListBucketIntelligentTieringConfigurationsOutput";
    list_bucket_inventory_configurations: ListBucketInventoryConfigurationsInput -> ListBucketInventoryConfigurationsOutput =
        "ListInventoryConfigurationsResult";
    list_bucket_metrics_configurations: ListBucketMetricsConfigurationsInput -> ListBucketMetricsConfigurationsOutput =
        "ListMetricsConfigurationsResult";
}

macro_rules! empty {
    ($($method:ident: $input:ident -> $output:ident = $root:literal;)*) => {
        $(
            pub async fn $method(ctx: &OpContext, call: &S3Call, input: $input) -> Reply<$output> {
                facts(ctx, call, input.bucket).await?;
                call.answer_with(Document::new($root));
                Ok(S3Response::new($output::default()))
            }
        )*
    };
}

empty! {
    get_bucket_accelerate_configuration: GetBucketAccelerateConfigurationInput -> GetBucketAccelerateConfigurationOutput =
        "AccelerateConfiguration";
}

pub(crate) async fn get_bucket_request_payment(
    ctx: &OpContext,
    call: &S3Call,
    input: GetBucketRequestPaymentInput,
) -> Reply<GetBucketRequestPaymentOutput> {
    facts(ctx, call, input.bucket).await?;
    let mut document = Document::new("RequestPaymentConfiguration");
    document.element("Payer", "BucketOwner");
    call.answer_with(document);
    Ok(S3Response::new(GetBucketRequestPaymentOutput::default()))
}

/// Accepts a document that only restates the default, which Terraform sends to remove a setting.
/// Any other is rejected with an error that names the operation.
macro_rules! only {
    ($($method:ident: $input:ident -> $output:ident = $name:literal, $is_default:expr;)*) => {
        $(
            pub async fn $method(ctx: &OpContext, call: &S3Call, input: $input) -> Reply<$output> {
                let is_default: fn(&$input) -> bool = $is_default;
                if !is_default(&input) {
                    return Err(WireError::missing_operation($name));
                }
                facts(ctx, call, input.bucket).await?;
                Ok(S3Response::new($output::default()))
            }
        )*
    };
}

only! {
    put_bucket_accelerate_configuration: PutBucketAccelerateConfigurationInput -> PutBucketAccelerateConfigurationOutput =
        "PutBucketAccelerateConfiguration", |input| {
            let status = input.accelerate_configuration.status.as_ref();
            status.is_some_and(|status| status.as_str() == BucketAccelerateStatus::SUSPENDED)
        };
    put_bucket_request_payment: PutBucketRequestPaymentInput -> PutBucketRequestPaymentOutput =
        "PutBucketRequestPayment", |input| input.request_payment_configuration.payer.as_str() == Payer::BUCKET_OWNER;
}

/// Always fails, because every object is immediately readable.
pub async fn restore_object(
    ctx: &OpContext,
    call: &S3Call,
    input: RestoreObjectInput,
) -> Reply<RestoreObjectOutput> {
    if call.import().is_some() {
        let bucket = headers::bucket(call, input.bucket);
        super::import::renew(ctx, call, bucket, input.key).await?;
        return Ok(S3Response::new(RestoreObjectOutput::default()));
    }
    let object = headers::version(call, input.bucket, input.key, input.version_id);
    ops::check_restore(ctx, &call.caller, object).await?;
    let message = "Restore is not allowed for the object's current storage class";
    Err(WireError::new(
        "InvalidObjectState",
        StatusCode::FORBIDDEN,
        message,
    ))
}
