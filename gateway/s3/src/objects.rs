//! Object operations.

use std::time::Duration;

use futures::{StreamExt, stream};
use http::header::{CACHE_CONTROL, EXPIRES};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use minikv_base::env::task::{Outputs, read_ahead};
use minikv_model::object::conditions::IfRange;
use minikv_model::object::dates;
use minikv_model::object::etag;
use minikv_model::object::get_plan::RequestedRange;
use minikv_model::object::header_search;
use minikv_model::object::record::{ContentHeaders, ObjectRecord};
use minikv_model::object::replica::MARKER_HEADER;
use minikv_model::object::requester::WriteMethod;
use minikv_service::kv::headers::{DETAILS, REVISION, S3_URL, TTL};
use minikv_service::kv::ttl_of_ms;
use minikv_service::ops::{self, OpContext, VersionReply};
use minikv_service::store::Conditions;
use minikv_service::tenancy::bucket::BucketRef;
use s3s::S3Response;
use s3s::dto::*;

use super::acl;
use super::audited::Deletion;
use super::call::S3Call;
use super::conditions;
use super::copy_source::SourceName;
use super::encryption;
use super::error::WireError;
use super::headers;
use super::import;
use super::labels;
use super::leading_slash;
use super::lock;
use super::minio;
use super::reply_body::ReplyBody;
use super::snapshot_errors::{SNAPSHOT, explain_write, removed_version};
use super::xml::Document;

pub type Reply<T> = Result<S3Response<T>, WireError>;

pub(super) fn header(out: &mut HeaderMap, name: &'static str, value: &str) {
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        out.insert(HeaderName::from_static(name), value);
    }
}

pub async fn put_object(
    ctx: &OpContext,
    call: &S3Call,
    input: PutObjectInput,
) -> Reply<PutObjectOutput> {
    let request = ops::PutObject {
        bucket: headers::bucket(call, input.bucket),
        key: input.key,
        headers: ContentHeaders::of_request(&call.headers),
        metadata: headers::user_metadata(call)?,
        labels: labels::asked(call)?,
        tags: headers::tags(call)?,
        acl: acl::of_object(call)?,
        lock: lock::asked(ctx, call)?,
        encryption: encryption::asked(call)?,
        conditions: conditions::for_write(call)?,
        ttl: None,
        payload: call.take_payload(),
    };
    let removed = removed_version(call, &request.bucket, &request.key, None);
    let reply = match ops::put_object(ctx, &call.caller, request, call.import()).await {
        Ok(reply) => reply,
        Err(error) => return Err(explain_write(ctx, call, removed, error).await),
    };
    let mut out = HeaderMap::with_capacity(8);
    header(
        &mut out,
        "etag",
        &etag::quoted(import::etag(call, &reply.etag)),
    );
    headers::of_checksum(&mut out, &reply.checksum);
    header(&mut out, "x-amz-checksum-type", reply.checksum.kind.name());
    if let Some(version) = reply.version {
        header(
            &mut out,
            "x-amz-version-id",
            &import::version_id(call, version),
        );
    }
    if let Some(expiration) = &reply.expiration {
        header(&mut out, "x-amz-expiration", expiration);
    }
    encryption::add_write_headers(&mut out, reply.guard.as_ref(), call);
    Ok(S3Response::with_headers(PutObjectOutput::default(), out))
}

fn get(
    call: &S3Call,
    bucket: String,
    key: String,
    version: Option<String>,
    part: Option<i32>,
) -> Result<ops::GetObject, WireError> {
    Ok(ops::GetObject {
        bucket: headers::bucket(call, bucket),
        key,
        version,
        conditions: conditions::for_read(call)?,
        range: call.header("range").and_then(RequestedRange::parse),
        if_range: call
            .header("if-range")
            .filter(|text| !text.is_empty())
            .map(IfRange::parse),
        // A negative part number gets the same error as 0.
        part: part.map(|part| u32::try_from(part).unwrap_or(0)),
        customer_key: encryption::customer_key(call)?,
        ..ops::GetObject::default()
    })
}

/// A 304 has the same cache headers as the 200, so `response-*` parameters override them there too.
fn failed(call: &S3Call, error: ops::OpError) -> WireError {
    let mut error = WireError::from(error);
    if error.status == StatusCode::NOT_MODIFIED {
        for (name, parameter) in [
            (CACHE_CONTROL, "response-cache-control"),
            (EXPIRES, "response-expires"),
        ] {
            if let Some(value) = call.parameter(parameter) {
                error.headers.retain(|(other, _)| *other != name);
                error.headers.push((name, value.to_owned()));
            }
        }
    }
    error
}

fn status(head: &ops::ObjectHead) -> StatusCode {
    if head.plan.partial {
        StatusCode::PARTIAL_CONTENT
    } else {
        StatusCode::OK
    }
}

pub async fn get_object(
    ctx: &OpContext,
    call: &S3Call,
    input: GetObjectInput,
) -> Reply<GetObjectOutput> {
    let request = get(
        call,
        input.bucket,
        input.key,
        input.version_id,
        input.part_number,
    )?;
    let found = ops::get_version(ctx, &call.caller, request).await;
    let VersionReply {
        reply, imported, ..
    } = found.map_err(|error| failed(call, error))?;
    call.answer(status(&reply.head), ReplyBody::from(reply.content));
    let mut out = headers::of_object(call, &reply.head)?;
    import::complete_headers(call, imported.as_deref(), &mut out);
    Ok(S3Response::with_headers(GetObjectOutput::default(), out))
}

pub async fn head_object(
    ctx: &OpContext,
    call: &S3Call,
    input: HeadObjectInput,
) -> Reply<HeadObjectOutput> {
    let request = get(
        call,
        input.bucket,
        input.key,
        input.version_id,
        input.part_number,
    )?;
    if call.header(DETAILS).is_some() || call.parameter(DETAILS).is_some() {
        return Box::pin(head_with_details(ctx, call, request)).await;
    }
    let found = ops::head_version(ctx, &call.caller, request).await;
    head_response(call, &found.map_err(|error| failed(call, error))?)
}

async fn head_with_details(
    ctx: &OpContext,
    call: &S3Call,
    request: ops::GetObject,
) -> Reply<HeadObjectOutput> {
    let found = ops::head_with_ttl(ctx, &call.caller, request).await;
    let (found, ttl) = found.map_err(|error| failed(call, error))?;
    let mut response = head_response(call, &found)?;
    let out = &mut response.headers;
    header(out, REVISION, &found.reply.revision.to_string());
    if let Some(ttl) = ttl {
        header(out, TTL, &ttl.as_millis().to_string());
    }
    if let Some(url) = ctx.s3_url() {
        header(out, S3_URL, &url);
    }
    Ok(response)
}

fn head_response(call: &S3Call, found: &VersionReply<ops::ObjectHead>) -> Reply<HeadObjectOutput> {
    call.answer(status(&found.reply), ReplyBody::empty());
    let mut out = headers::of_object(call, &found.reply)?;
    import::complete_headers(call, found.imported.as_deref(), &mut out);
    Ok(S3Response::with_headers(HeadObjectOutput::default(), out))
}

pub async fn delete_object(
    ctx: &OpContext,
    call: &S3Call,
    input: DeleteObjectInput,
) -> Reply<DeleteObjectOutput> {
    minio::check_delete(call)?;
    let request = ops::DeleteObject {
        bucket: headers::bucket(call, input.bucket),
        key: input.key,
        version: input.version_id,
        conditions: conditions::for_delete(call)?,
        bypass_governance: lock::bypass(call)?,
    };
    let removed = removed_version(
        call,
        &request.bucket,
        &request.key,
        request.version.as_deref(),
    );
    let is_replica = header_search::find(&call.caller.request().headers, MARKER_HEADER).is_some();
    let replicator = is_replica.then(|| call.caller.clone().writing_by(WriteMethod::Replica));
    let caller = replicator.as_ref().unwrap_or(&call.caller);
    let reply = match ops::delete_object(ctx, caller, request, call.import()).await {
        Ok(reply) => reply,
        Err(error) => return Err(explain_write(ctx, call, removed, error).await),
    };
    let mut out = HeaderMap::with_capacity(4);
    if reply.marker {
        header(&mut out, "x-amz-delete-marker", "true");
    }
    if let Some(version) = &reply.version {
        header(
            &mut out,
            "x-amz-version-id",
            &import::version_id(call, version),
        );
    }
    Ok(S3Response::with_headers(DeleteObjectOutput::default(), out))
}

/// How many failed deletes of a request are explained at a time.
const PARALLEL_EXPLANATIONS: usize = 16;

pub async fn delete_objects(
    ctx: &OpContext,
    call: &S3Call,
    input: DeleteObjectsInput,
) -> Reply<DeleteObjectsOutput> {
    minio::check_delete(call)?;
    let quiet = input.delete.quiet.unwrap_or(false);
    let request = ops::DeleteObjects {
        bucket: headers::bucket(call, input.bucket),
        targets: input
            .delete
            .objects
            .into_iter()
            .map(|object| target(ctx, object))
            .collect::<Result<_, _>>()?,
        bypass_governance: lock::bypass(call)?,
    };
    // A longer list is rejected.
    if let keys @ ..=1_000 = request.targets.len() {
        ctx.rates().take_batch(&call.caller, keys).await?;
    }
    let bucket = request.bucket.clone();
    let (mut outcomes, mut explanations) = (Vec::new(), Vec::new());
    for outcome in ops::delete_objects(ctx, &call.caller, request).await? {
        let ops::DeleteOutcome {
            key,
            version,
            result,
        } = outcome;
        let result = result.map_err(|error| {
            let removed = removed_version(call, &bucket, &key, version.as_deref());
            explanations.push(explain_write(ctx, call, removed, error));
            explanations.len() - 1
        });
        outcomes.push((key, version, result));
    }
    let errors: Vec<_> = read_ahead(
        stream::iter(explanations),
        PARALLEL_EXPLANATIONS,
        Outputs::collect,
    )
    .await;
    let mut document = Document::new("DeleteResult");
    let deleted = outcomes.into_iter().map(|(key, version, result)| {
        let result = result.map_err(|index| errors[index].clone());
        delete_outcome(&mut document, key, version, result, quiet)
    });
    call.has_deleted(deleted.collect());
    call.answer_with(document);
    Ok(S3Response::new(DeleteObjectsOutput::default()))
}

fn delete_outcome(
    document: &mut Document,
    key: String,
    version: Option<String>,
    result: Result<ops::DeleteReply, WireError>,
    quiet: bool,
) -> Deletion {
    let deletion = Deletion {
        key: key.clone(),
        version: version.clone(),
        error: result.as_ref().err().map(|error| error.code),
    };
    match result {
        Ok(_) if quiet => {}
        Ok(reply) => document.inside("Deleted", |inner| {
            inner.element("Key", key);
            let made = reply.marker && version.is_none();
            inner.maybe("VersionId", version.filter(|_| !made));
            if reply.marker {
                // The ID of the new delete marker, or of the deleted one.
                inner.flag("DeleteMarker", true);
                inner.maybe("DeleteMarkerVersionId", reply.version);
            }
        }),
        Err(error) => document.inside("Error", |inner| {
            inner.element("Key", key);
            inner.maybe("VersionId", version);
            inner.element("Code", error.code);
            inner.element("Message", error.message);
            let snapshot = error.details.iter().find(|(name, _)| *name == SNAPSHOT);
            inner.maybe(SNAPSHOT, snapshot.map(|(_, value)| value));
        }),
    }
    deletion
}

fn target(ctx: &OpContext, object: ObjectIdentifier) -> Result<ops::DeleteTarget, WireError> {
    let modified = match object.last_modified_time {
        None => None,
        Some(time) => Some(milliseconds(&time)?),
    };
    let size = match object.size {
        None => None,
        Some(size) => Some(
            u64::try_from(size)
                .map_err(|_| WireError::bad("InvalidArgument", "Size must not be negative"))?,
        ),
    };
    let conditions = Conditions {
        if_match: object
            .e_tag
            .map(|etag| vec![etag.value().trim_matches('"').to_owned()]),
        if_match_size: size,
        if_match_modified_ms: modified,
        ..Conditions::default()
    };
    Ok(ops::DeleteTarget {
        key: leading_slash::effective_key(ctx, object.key),
        version: object.version_id,
        conditions,
    })
}

/// Converts a date that s3s parsed to ms since 1970, rounded down to whole seconds.
fn milliseconds(time: &Timestamp) -> Result<u64, WireError> {
    let mut text = Vec::new();
    let written = time.format(TimestampFormat::HttpDate, &mut text).is_ok();
    let text = String::from_utf8(text).unwrap_or_default();
    let seconds = dates::parse_http_date(&text).filter(|_| written);
    seconds
        .map(|seconds| seconds * 1_000)
        .ok_or_else(|| WireError::bad("InvalidArgument", "LastModifiedTime is out of range"))
}

/// The source of a copy.
pub fn source(call: &S3Call) -> Result<ops::CopySource, WireError> {
    let SourceName {
        bucket,
        key,
        version,
    } = SourceName::parse(call.header("x-amz-copy-source").unwrap_or_default())?;
    Ok(ops::CopySource {
        bucket: BucketRef {
            name: bucket,
            expected_owner: call
                .header("x-amz-source-expected-bucket-owner")
                .map(str::to_owned),
        },
        key,
        version,
        conditions: conditions::for_copy_source(call)?,
        customer_key: encryption::source_key(call)?,
    })
}

/// The TTL is a query parameter, because a presigned URL does not protect unsigned headers.
fn ttl_of_copy(text: &str) -> Result<Duration, WireError> {
    let ttl = text.parse().ok().and_then(|ms| ttl_of_ms(ms).ok());
    ttl.ok_or_else(|| WireError::invalid(format!("{TTL} must be between 1 ms and 100 years")))
}

pub async fn copy_object(
    ctx: &OpContext,
    call: &S3Call,
    input: CopyObjectInput,
) -> Reply<CopyObjectOutput> {
    let request = ops::CopyObject {
        source: source(call)?,
        bucket: headers::bucket(call, input.bucket),
        key: input.key,
        directive: headers::directive(call, "x-amz-metadata-directive")?,
        record: ObjectRecord {
            headers: ContentHeaders::of_request(&call.headers),
            metadata: headers::user_metadata(call)?,
            labels: labels::asked(call)?,
            ..ObjectRecord::default()
        },
        tags: headers::tags_of_copy(call)?,
        acl: acl::of_object(call)?,
        lock: lock::asked(ctx, call)?,
        encryption: encryption::asked(call)?,
        algorithm: headers::algorithm(call),
        conditions: conditions::for_write(call)?,
        ttl: call.parameter(TTL).map(ttl_of_copy).transpose()?,
    };
    let copied = ops::copy_object(ctx, &call.caller, request).await?;
    let reply = &copied.reply;
    let mut document = Document::new("CopyObjectResult");
    document.timestamp("LastModified", reply.modified_ms);
    document.etag(&reply.etag);
    if let Some(checksum) = &reply.record.checksum {
        document.checksum(checksum);
        document.element("ChecksumType", checksum.kind.name());
    }
    call.answer_with(document);
    let mut out = HeaderMap::with_capacity(4);
    if let Some(source) = reply.source_version {
        header(
            &mut out,
            "x-amz-copy-source-version-id",
            &copied.client_id(source),
        );
    }
    if let Some(version) = reply.version {
        header(&mut out, "x-amz-version-id", &version.to_string());
    }
    encryption::add_write_headers(&mut out, reply.guard.as_ref(), call);
    if let Some(expiration) = &reply.expiration {
        header(&mut out, "x-amz-expiration", expiration);
    }
    Ok(S3Response::with_headers(CopyObjectOutput::default(), out))
}
