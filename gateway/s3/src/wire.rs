//! Implements s3s's trait: each method calls the function that translates it.
//!
//! The route table rejects an operation that is not implemented here, so s3s's default method is
//! never reached.

use futures::future::BoxFuture;
use minikv_service::ops::OpContext;
use s3s::dto::*;
use s3s::{S3, S3Request, S3Response, S3Result};

use super::call::S3Call;
use super::{
    access_log_config, acl, attributes, bucket_encryption, buckets, cors, lifecycle, listings,
    lock, notification, objects, policy, replication, tagging, unconfigured, uploads,
    website_config,
};

pub struct Wire {
    ctx: OpContext,
}

impl Wire {
    pub fn new(ctx: OpContext) -> Wire {
        Wire { ctx }
    }
}

type Translated<'a, Output> = BoxFuture<'a, S3Result<S3Response<Output>>>;

macro_rules! translated {
    ($($method:ident: $input:ident -> $output:ident = $module:ident;)*) => {
        #[async_trait::async_trait]
        impl S3 for Wire {
            $(
                // This is the signature that `async_trait` generates. Under its lifetime bounds, rustc
                // cannot cache the proof that a future is `Send`, so an inner function boxes the future.
                fn $method<'life0, 'async_trait>(&'life0 self, request: S3Request<$input>) -> Translated<'async_trait, $output>
                where
                    'life0: 'async_trait,
                    Self: 'async_trait,
                {
                    fn translate(ctx: &OpContext, request: S3Request<$input>) -> Translated<'_, $output> {
                        Box::pin(async move {
                            let call = S3Call::of(&request)?;
                            $module::$method(ctx, &call, request.input).await.map_err(|error| call.fail(error))
                        })
                    }
                    translate(&self.ctx, request)
                }
            )*

            // s3s's default would call `put_object` and bypass the route table.
            async fn post_object(&self, request: S3Request<PostObjectInput>) -> S3Result<S3Response<PostObjectOutput>> {
                let call = S3Call::of(&request)?;
                Err(call.fail(super::error::WireError::missing_operation("PostObject")))
            }
        }
    };
}

translated! {
    abort_multipart_upload: AbortMultipartUploadInput -> AbortMultipartUploadOutput = uploads;
    complete_multipart_upload: CompleteMultipartUploadInput -> CompleteMultipartUploadOutput = uploads;
    copy_object: CopyObjectInput -> CopyObjectOutput = objects;
    create_bucket: CreateBucketInput -> CreateBucketOutput = buckets;
    create_multipart_upload: CreateMultipartUploadInput -> CreateMultipartUploadOutput = uploads;
    delete_bucket: DeleteBucketInput -> DeleteBucketOutput = buckets;
    delete_bucket_analytics_configuration: DeleteBucketAnalyticsConfigurationInput -> DeleteBucketAnalyticsConfigurationOutput = unconfigured;
    delete_bucket_cors: DeleteBucketCorsInput -> DeleteBucketCorsOutput = cors;
    delete_bucket_encryption: DeleteBucketEncryptionInput -> DeleteBucketEncryptionOutput = bucket_encryption;
    delete_bucket_intelligent_tiering_configuration: DeleteBucketIntelligentTieringConfigurationInput -> DeleteBucketIntelligentTieringConfigurationOutput = unconfigured;
    delete_bucket_inventory_configuration: DeleteBucketInventoryConfigurationInput -> DeleteBucketInventoryConfigurationOutput = unconfigured;
    delete_bucket_lifecycle: DeleteBucketLifecycleInput -> DeleteBucketLifecycleOutput = lifecycle;
    delete_bucket_metrics_configuration: DeleteBucketMetricsConfigurationInput -> DeleteBucketMetricsConfigurationOutput = unconfigured;
    delete_bucket_ownership_controls: DeleteBucketOwnershipControlsInput -> DeleteBucketOwnershipControlsOutput = acl;
    delete_bucket_policy: DeleteBucketPolicyInput -> DeleteBucketPolicyOutput = policy;
    delete_bucket_replication: DeleteBucketReplicationInput -> DeleteBucketReplicationOutput = replication;
    delete_bucket_tagging: DeleteBucketTaggingInput -> DeleteBucketTaggingOutput = tagging;
    delete_bucket_website: DeleteBucketWebsiteInput -> DeleteBucketWebsiteOutput = website_config;
    delete_object: DeleteObjectInput -> DeleteObjectOutput = objects;
    delete_object_tagging: DeleteObjectTaggingInput -> DeleteObjectTaggingOutput = tagging;
    delete_objects: DeleteObjectsInput -> DeleteObjectsOutput = objects;
    delete_public_access_block: DeletePublicAccessBlockInput -> DeletePublicAccessBlockOutput = policy;
    get_bucket_accelerate_configuration: GetBucketAccelerateConfigurationInput -> GetBucketAccelerateConfigurationOutput = unconfigured;
    get_bucket_acl: GetBucketAclInput -> GetBucketAclOutput = acl;
    get_bucket_analytics_configuration: GetBucketAnalyticsConfigurationInput -> GetBucketAnalyticsConfigurationOutput = unconfigured;
    get_bucket_cors: GetBucketCorsInput -> GetBucketCorsOutput = cors;
    get_bucket_encryption: GetBucketEncryptionInput -> GetBucketEncryptionOutput = bucket_encryption;
    get_bucket_intelligent_tiering_configuration: GetBucketIntelligentTieringConfigurationInput -> GetBucketIntelligentTieringConfigurationOutput = unconfigured;
    get_bucket_inventory_configuration: GetBucketInventoryConfigurationInput -> GetBucketInventoryConfigurationOutput = unconfigured;
    get_bucket_lifecycle_configuration: GetBucketLifecycleConfigurationInput -> GetBucketLifecycleConfigurationOutput = lifecycle;
    get_bucket_location: GetBucketLocationInput -> GetBucketLocationOutput = buckets;
    get_bucket_logging: GetBucketLoggingInput -> GetBucketLoggingOutput = access_log_config;
    get_bucket_metrics_configuration: GetBucketMetricsConfigurationInput -> GetBucketMetricsConfigurationOutput = unconfigured;
    get_bucket_notification_configuration: GetBucketNotificationConfigurationInput -> GetBucketNotificationConfigurationOutput = notification;
    get_bucket_ownership_controls: GetBucketOwnershipControlsInput -> GetBucketOwnershipControlsOutput = acl;
    get_bucket_policy: GetBucketPolicyInput -> GetBucketPolicyOutput = policy;
    get_bucket_policy_status: GetBucketPolicyStatusInput -> GetBucketPolicyStatusOutput = policy;
    get_bucket_replication: GetBucketReplicationInput -> GetBucketReplicationOutput = replication;
    get_bucket_request_payment: GetBucketRequestPaymentInput -> GetBucketRequestPaymentOutput = unconfigured;
    get_bucket_tagging: GetBucketTaggingInput -> GetBucketTaggingOutput = tagging;
    get_bucket_versioning: GetBucketVersioningInput -> GetBucketVersioningOutput = buckets;
    get_bucket_website: GetBucketWebsiteInput -> GetBucketWebsiteOutput = website_config;
    get_object: GetObjectInput -> GetObjectOutput = objects;
    get_object_acl: GetObjectAclInput -> GetObjectAclOutput = acl;
    get_object_attributes: GetObjectAttributesInput -> GetObjectAttributesOutput = attributes;
    get_object_legal_hold: GetObjectLegalHoldInput -> GetObjectLegalHoldOutput = lock;
    get_object_lock_configuration: GetObjectLockConfigurationInput -> GetObjectLockConfigurationOutput = lock;
    get_object_retention: GetObjectRetentionInput -> GetObjectRetentionOutput = lock;
    get_object_tagging: GetObjectTaggingInput -> GetObjectTaggingOutput = tagging;
    get_public_access_block: GetPublicAccessBlockInput -> GetPublicAccessBlockOutput = policy;
    head_bucket: HeadBucketInput -> HeadBucketOutput = buckets;
    head_object: HeadObjectInput -> HeadObjectOutput = objects;
    list_bucket_analytics_configurations: ListBucketAnalyticsConfigurationsInput -> ListBucketAnalyticsConfigurationsOutput = unconfigured;
    list_bucket_intelligent_tiering_configurations: ListBucketIntelligentTieringConfigurationsInput -> ListBucketIntelligentTieringConfigurationsOutput = unconfigured;
    list_bucket_inventory_configurations: ListBucketInventoryConfigurationsInput -> ListBucketInventoryConfigurationsOutput = unconfigured;
    list_bucket_metrics_configurations: ListBucketMetricsConfigurationsInput -> ListBucketMetricsConfigurationsOutput = unconfigured;
    list_buckets: ListBucketsInput -> ListBucketsOutput = buckets;
    list_multipart_uploads: ListMultipartUploadsInput -> ListMultipartUploadsOutput = uploads;
    list_object_versions: ListObjectVersionsInput -> ListObjectVersionsOutput = listings;
    list_objects: ListObjectsInput -> ListObjectsOutput = listings;
    list_objects_v2: ListObjectsV2Input -> ListObjectsV2Output = listings;
    list_parts: ListPartsInput -> ListPartsOutput = uploads;
    put_bucket_accelerate_configuration: PutBucketAccelerateConfigurationInput -> PutBucketAccelerateConfigurationOutput = unconfigured;
    put_bucket_acl: PutBucketAclInput -> PutBucketAclOutput = acl;
    put_bucket_cors: PutBucketCorsInput -> PutBucketCorsOutput = cors;
    put_bucket_encryption: PutBucketEncryptionInput -> PutBucketEncryptionOutput = bucket_encryption;
    put_bucket_lifecycle_configuration: PutBucketLifecycleConfigurationInput -> PutBucketLifecycleConfigurationOutput = lifecycle;
    put_bucket_logging: PutBucketLoggingInput -> PutBucketLoggingOutput = access_log_config;
    put_bucket_notification_configuration: PutBucketNotificationConfigurationInput -> PutBucketNotificationConfigurationOutput = notification;
    put_bucket_ownership_controls: PutBucketOwnershipControlsInput -> PutBucketOwnershipControlsOutput = acl;
    put_bucket_policy: PutBucketPolicyInput -> PutBucketPolicyOutput = policy;
    put_bucket_replication: PutBucketReplicationInput -> PutBucketReplicationOutput = replication;
    put_bucket_request_payment: PutBucketRequestPaymentInput -> PutBucketRequestPaymentOutput = unconfigured;
    put_bucket_tagging: PutBucketTaggingInput -> PutBucketTaggingOutput = tagging;
    put_bucket_versioning: PutBucketVersioningInput -> PutBucketVersioningOutput = buckets;
    put_bucket_website: PutBucketWebsiteInput -> PutBucketWebsiteOutput = website_config;
    put_object: PutObjectInput -> PutObjectOutput = objects;
    put_object_acl: PutObjectAclInput -> PutObjectAclOutput = acl;
    put_object_legal_hold: PutObjectLegalHoldInput -> PutObjectLegalHoldOutput = lock;
    put_object_lock_configuration: PutObjectLockConfigurationInput -> PutObjectLockConfigurationOutput = lock;
    put_object_retention: PutObjectRetentionInput -> PutObjectRetentionOutput = lock;
    put_object_tagging: PutObjectTaggingInput -> PutObjectTaggingOutput = tagging;
    put_public_access_block: PutPublicAccessBlockInput -> PutPublicAccessBlockOutput = policy;
    restore_object: RestoreObjectInput -> RestoreObjectOutput = unconfigured;
    upload_part: UploadPartInput -> UploadPartOutput = uploads;
    upload_part_copy: UploadPartCopyInput -> UploadPartCopyOutput = uploads;
}
