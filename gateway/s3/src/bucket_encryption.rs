//! GetBucketEncryption, PutBucketEncryption and DeleteBucketEncryption.

use bytes::Bytes;
use http::StatusCode;
use minikv_model::object::encryption::{BucketDefault, DefaultMethod};
use minikv_service::ops::{self, BucketEncryption, OpContext};
use s3s::S3Response;
use s3s::dto::{
    DeleteBucketEncryptionInput, DeleteBucketEncryptionOutput, GetBucketEncryptionInput,
    GetBucketEncryptionOutput, PutBucketEncryptionInput, PutBucketEncryptionOutput,
    ServerSideEncryption, ServerSideEncryptionByDefault, ServerSideEncryptionRule,
};

use super::call::S3Call;
use super::encryption::argument;
use super::error::WireError;
use super::headers;
use super::objects::Reply;
use super::request_xml;
use super::xml::Document;

const BLOCKED: &str = "BlockedEncryptionTypes";

/// The document to pass to s3s, which does not support `BlockedEncryptionTypes`.
pub(crate) fn for_s3s(xml: &[u8]) -> Bytes {
    request_xml::without(xml, BLOCKED)
}

pub async fn get_bucket_encryption(
    ctx: &OpContext,
    call: &S3Call,
    input: GetBucketEncryptionInput,
) -> Reply<GetBucketEncryptionOutput> {
    let bucket = headers::bucket(call, input.bucket);
    let found = ops::get_bucket_encryption(ctx, &call.caller, &bucket).await?;
    if found == BucketEncryption::default() {
        let message = "The server side encryption configuration was not found";
        let code = "ServerSideEncryptionConfigurationNotFoundError";
        let error = WireError::new(code, StatusCode::NOT_FOUND, message);
        return Err(error.detail("BucketName", bucket.name));
    }
    let mut document = Document::new("ServerSideEncryptionConfiguration");
    document.inside("Rule", |rule| {
        if let Some(BucketDefault { method, bucket_key }) = found.default {
            let (name, key) = match method {
                DefaultMethod::S3 => (ServerSideEncryption::AES256, None),
                DefaultMethod::Kms(key) => (ServerSideEncryption::AWS_KMS, key),
            };
            rule.inside("ApplyServerSideEncryptionByDefault", |apply| {
                apply.element("SSEAlgorithm", name);
                apply.maybe("KMSMasterKeyID", key);
            });
            rule.flag("BucketKeyEnabled", bucket_key.unwrap_or(false));
        }
        if let Some(blocks) = found.blocks_customer_keys {
            let name = if blocks { "SSE-C" } else { "NONE" };
            rule.inside(BLOCKED, |types| types.element("EncryptionType", name));
        }
    });
    call.answer_with(document);
    Ok(S3Response::new(GetBucketEncryptionOutput::default()))
}

pub async fn put_bucket_encryption(
    ctx: &OpContext,
    call: &S3Call,
    input: PutBucketEncryptionInput,
) -> Reply<PutBucketEncryptionOutput> {
    let rules = input.server_side_encryption_configuration.rules;
    let [rule] =
        <[ServerSideEncryptionRule; 1]>::try_from(rules).map_err(|_| WireError::malformed_xml())?;
    let method = rule.apply_server_side_encryption_by_default.map(method);
    let new = BucketEncryption {
        default: method.transpose()?.map(|method| BucketDefault {
            method,
            bucket_key: rule.bucket_key_enabled,
        }),
        blocks_customer_keys: blocks_customer_keys(&call.document)?,
    };
    if new == BucketEncryption::default() {
        return Err(WireError::malformed_xml());
    }
    let bucket = headers::bucket(call, input.bucket);
    ops::put_bucket_encryption(ctx, &call.caller, &bucket, &new).await?;
    Ok(S3Response::new(PutBucketEncryptionOutput::default()))
}

fn method(apply: ServerSideEncryptionByDefault) -> Result<DefaultMethod, WireError> {
    let key = apply.kms_master_key_id.filter(|key| !key.is_empty());
    match (apply.sse_algorithm.as_str(), key) {
        (ServerSideEncryption::AES256, None) => Ok(DefaultMethod::S3),
        (ServerSideEncryption::AES256, Some(_)) => Err(argument(
            "ApplyServerSideEncryptionByDefault",
            "a KMSMasterKeyID is not applicable if the default sse algorithm is not aws:kms or aws:kms:dsse",
        )),
        (ServerSideEncryption::AWS_KMS, key) => Ok(DefaultMethod::Kms(key)),
        (ServerSideEncryption::AWS_KMS_DSSE, _) => {
            Err(WireError::unsupported("SSEAlgorithm aws:kms:dsse"))
        }
        _ => Err(WireError::malformed_xml()),
    }
}

/// Returns `None` if the document specifies no type.
fn blocks_customer_keys(xml: &[u8]) -> Result<Option<bool>, WireError> {
    request_xml::read(xml, |document| {
        let lists = document.all("Rule").flat_map(|rule| rule.all(BLOCKED));
        let lists: Vec<_> = lists.collect();
        // s3s never sees this element, so it cannot reject a misplaced one.
        if lists.len() != document.count_descendants(BLOCKED) {
            return Err(WireError::malformed_xml());
        }
        let mut blocks = None;
        for entry in lists.iter().flat_map(|list| &list.children) {
            let this = match (entry.name, entry.value.as_str()) {
                ("EncryptionType", "SSE-C") => true,
                ("EncryptionType", "NONE") => false,
                _ => return Err(WireError::malformed_xml()),
            };
            if blocks.replace(this).is_some_and(|other| other != this) {
                return Err(argument(BLOCKED, "NONE cannot be combined with SSE-C."));
            }
        }
        Ok(blocks)
    })
}

pub(crate) async fn delete_bucket_encryption(
    ctx: &OpContext,
    call: &S3Call,
    input: DeleteBucketEncryptionInput,
) -> Reply<DeleteBucketEncryptionOutput> {
    let bucket = headers::bucket(call, input.bucket);
    let none = BucketEncryption::default();
    ops::put_bucket_encryption(ctx, &call.caller, &bucket, &none).await?;
    Ok(S3Response::new(DeleteBucketEncryptionOutput::default()))
}
