//! Multipart uploads.

use http::HeaderMap;
use minikv_model::object::checksum::Algorithm;
use minikv_model::object::complete_plan::WholeClaims;
use minikv_model::object::dates;
use minikv_model::object::etag;
use minikv_model::object::listing::Naming;
use minikv_model::object::record::ContentHeaders;
use minikv_service::ops::{self, Abort, OpContext, PartLine, UploadLine};
use s3s::S3Response;
use s3s::dto::*;

use super::acl;
use super::call::S3Call;
use super::conditions;
use super::encryption;
use super::error::WireError;
use super::headers;
use super::import;
use super::labels;
use super::listings::{checksum, naming, prefixes};
use super::lock;
use super::objects::{Reply, header, source};
use super::part_list;
use super::snapshot_errors::{explain_write, removed_version};
use super::xml::Document;

/// Adds the headers that report when a lifecycle rule will abort the upload.
fn add_abort_headers(out: &mut HeaderMap, abort: Option<&Abort>) {
    if let Some(abort) = abort {
        header(
            out,
            "x-amz-abort-date",
            &dates::http_date(abort.at_ms / 1_000),
        );
        header(out, "x-amz-abort-rule-id", &abort.rule);
    }
}

pub async fn create_multipart_upload(
    ctx: &OpContext,
    call: &S3Call,
    input: CreateMultipartUploadInput,
) -> Reply<CreateMultipartUploadOutput> {
    let request = ops::CreateMultipartUpload {
        bucket: headers::bucket(call, input.bucket.clone()),
        key: input.key.clone(),
        headers: ContentHeaders::of_request(&call.headers),
        metadata: headers::user_metadata(call)?,
        labels: labels::asked(call)?,
        tags: headers::tags(call)?,
        acl: acl::of_object(call)?,
        lock: lock::asked(ctx, call)?,
        encryption: encryption::asked(call)?,
        algorithm: headers::algorithm(call),
        kind: headers::checksum_kind(call),
    };
    let conditions = conditions::for_new_upload(call)?;
    let reply = ops::create_multipart_upload(ctx, &call.caller, request, &conditions).await?;
    let mut document = Document::new("InitiateMultipartUploadResult");
    document.element("Bucket", input.bucket);
    document.element("Key", input.key);
    document.element("UploadId", reply.upload);
    call.answer_with(document);
    let mut out = HeaderMap::with_capacity(4);
    if let Some((algorithm, kind)) = reply.checksum {
        header(&mut out, "x-amz-checksum-algorithm", algorithm.name());
        header(&mut out, "x-amz-checksum-type", kind.name());
    }
    encryption::add_write_headers(&mut out, reply.guard.as_ref(), call);
    add_abort_headers(&mut out, reply.abort.as_ref());
    let output = CreateMultipartUploadOutput::default();
    Ok(S3Response::with_headers(output, out))
}

pub async fn upload_part(
    ctx: &OpContext,
    call: &S3Call,
    input: UploadPartInput,
) -> Reply<UploadPartOutput> {
    // minio-dotnet repeats the encryption headers of the upload on each part.
    let stated = encryption::asked(call)?;
    let request = ops::UploadPart {
        bucket: headers::bucket(call, input.bucket),
        key: input.key,
        upload: input.upload_id,
        number: input.part_number,
        customer_key: stated.customer().cloned(),
        payload: call.take_payload(),
    };
    let reply = ops::upload_part(ctx, &call.caller, request, &stated).await?;
    let mut out = HeaderMap::with_capacity(4);
    if let Ok(etag) = etag::quoted(&reply.etag).try_into() {
        out.insert(http::header::ETAG, etag);
    }
    headers::of_checksum(&mut out, &reply.checksum);
    encryption::add_headers(&mut out, reply.guard.as_ref(), call);
    Ok(S3Response::with_headers(UploadPartOutput::default(), out))
}

pub async fn upload_part_copy(
    ctx: &OpContext,
    call: &S3Call,
    input: UploadPartCopyInput,
) -> Reply<UploadPartCopyOutput> {
    let stated = encryption::asked(call)?;
    let request = ops::UploadPartCopy {
        source: source(call)?,
        range: call.header("x-amz-copy-source-range").map(str::to_owned),
        bucket: headers::bucket(call, input.bucket),
        key: input.key,
        upload: input.upload_id,
        number: input.part_number,
        customer_key: stated.customer().cloned(),
    };
    let copied = ops::upload_part_copy(ctx, &call.caller, request, &stated).await?;
    let reply = &copied.reply;
    let mut document = Document::new("CopyPartResult");
    document.timestamp("LastModified", reply.part.modified_ms);
    document.etag(&reply.part.etag);
    document.checksum(&reply.part.checksum);
    call.answer_with(document);
    let mut out = HeaderMap::with_capacity(4);
    if let Some(version) = reply.source_version {
        header(
            &mut out,
            "x-amz-copy-source-version-id",
            &copied.client_id(version),
        );
    }
    encryption::add_headers(&mut out, reply.part.guard.as_ref(), call);
    let output = UploadPartCopyOutput::default();
    Ok(S3Response::with_headers(output, out))
}

/// Size and checksum of the whole object, from the headers.
fn claims(call: &S3Call) -> Result<WholeClaims, WireError> {
    let mut checksum = None;
    for algorithm in Algorithm::ALL {
        if let Some(text) = call.header(algorithm.header())
            && checksum.replace((algorithm, text.to_owned())).is_some()
        {
            return Err(minikv_model::object::checksum::ChecksumError::Several.into());
        }
    }
    let size = match call.header("x-amz-mp-object-size") {
        None => None,
        Some(text) => Some(text.parse().map_err(|_| {
            WireError::bad(
                "InvalidArgument",
                "x-amz-mp-object-size is not a number of bytes",
            )
            .detail("ArgumentName", "x-amz-mp-object-size")
        })?),
    };
    Ok(WholeClaims {
        checksum,
        kind: headers::checksum_kind(call),
        size,
    })
}

pub async fn complete_multipart_upload(
    ctx: &OpContext,
    call: &S3Call,
    input: CompleteMultipartUploadInput,
) -> Reply<CompleteMultipartUploadOutput> {
    let request = ops::CompleteMultipartUpload {
        bucket: headers::bucket(call, input.bucket.clone()),
        key: input.key.clone(),
        upload: input.upload_id,
        parts: part_list::read(&call.document)?,
        claims: claims(call)?,
        customer_key: encryption::customer_key(call)?,
        conditions: conditions::for_write(call)?,
    };
    let removed = removed_version(call, &request.bucket, &request.key, None);
    let reply =
        match ops::complete_multipart_upload(ctx, &call.caller, request, call.import()).await {
            Ok(reply) => reply,
            Err(error) => return Err(explain_write(ctx, call, removed, error).await),
        };
    let host = call.header("host").unwrap_or("localhost");
    let key = minikv_model::auth::canonical::encode(&input.key, true);
    let location = match call.bucket_in_host {
        true => format!("{}://{host}/{key}", call.scheme),
        false => format!("{}://{host}/{}/{key}", call.scheme, input.bucket),
    };
    let mut document = Document::new("CompleteMultipartUploadResult");
    document.element("Location", location);
    document.element("Bucket", input.bucket);
    document.element("Key", input.key);
    document.etag(import::etag(call, &reply.etag));
    if let Some(checksum) = &reply.checksum {
        document.checksum(checksum);
        document.element("ChecksumType", checksum.kind.name());
    }
    call.answer_with(document);
    let mut out = HeaderMap::with_capacity(4);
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
    encryption::add_headers(&mut out, reply.guard.as_ref(), call);
    let output = CompleteMultipartUploadOutput::default();
    Ok(S3Response::with_headers(output, out))
}

pub async fn abort_multipart_upload(
    ctx: &OpContext,
    call: &S3Call,
    input: AbortMultipartUploadInput,
) -> Reply<AbortMultipartUploadOutput> {
    let request = ops::AbortMultipartUpload {
        bucket: headers::bucket(call, input.bucket),
        key: input.key,
        upload: input.upload_id,
    };
    ops::abort_multipart_upload(ctx, &call.caller, request).await?;
    Ok(S3Response::new(AbortMultipartUploadOutput::default()))
}

pub async fn list_parts(
    ctx: &OpContext,
    call: &S3Call,
    input: ListPartsInput,
) -> Reply<ListPartsOutput> {
    let request = ops::ListParts {
        bucket: headers::bucket(call, input.bucket.clone()),
        key: input.key.clone(),
        upload: input.upload_id.clone(),
        after: input.part_number_marker,
        max: input.max_parts,
    };
    let reply = ops::list_parts(ctx, &call.caller, request).await?;
    // S3 sends the number of the last part even if there is no next page.
    let last = reply.parts.last().map_or(0, |part| part.number);
    let bytes = 1024 + reply.parts.len() * 256;
    let mut document = Document::with_capacity("ListPartsResult", bytes);
    document.element("Bucket", input.bucket);
    document.element("Key", input.key);
    document.element("UploadId", input.upload_id);
    document.identity_element(ctx, "Initiator", &reply.owner);
    document.identity_element(ctx, "Owner", &reply.owner);
    document.element("StorageClass", reply.labels.class());
    document.number("PartNumberMarker", reply.after.into());
    document.number("NextPartNumberMarker", last.into());
    document.number("MaxParts", reply.max.into());
    document.flag("IsTruncated", reply.truncated);
    checksum(&mut document, reply.checksum);
    for line in &reply.parts {
        document.inside("Part", |inner| part(inner, line));
    }
    call.answer_with(document);
    let mut out = HeaderMap::with_capacity(2);
    add_abort_headers(&mut out, reply.abort.as_ref());
    Ok(S3Response::with_headers(ListPartsOutput::default(), out))
}

fn part(document: &mut Document, line: &PartLine) {
    document.number("PartNumber", line.number.into());
    document.timestamp("LastModified", line.modified_ms);
    document.etag(&line.etag);
    document.number("Size", line.size);
    if let Some(checksum) = &line.checksum {
        document.checksum(checksum);
    }
}

pub async fn list_multipart_uploads(
    ctx: &OpContext,
    call: &S3Call,
    input: ListMultipartUploadsInput,
) -> Reply<ListMultipartUploadsOutput> {
    let naming = naming(input.encoding_type.as_ref())?;
    let request = ops::ListUploads {
        bucket: headers::bucket(call, input.bucket.clone()),
        prefix: input.prefix.clone().unwrap_or_default(),
        delimiter: input.delimiter.clone().unwrap_or_default(),
        key_marker: input.key_marker.clone(),
        upload_marker: input.upload_id_marker.clone(),
        max: input.max_uploads,
    };
    let reply = ops::list_multipart_uploads(ctx, &call.caller, request).await?;
    let (next_key, next_upload) = reply
        .next
        .map_or((None, None), |(key, id)| (Some(key), Some(id)));
    let bytes = 1024 + reply.uploads.len() * 768;
    let mut document = Document::with_capacity("ListMultipartUploadsResult", bytes);
    document.element("Bucket", input.bucket);
    let key_marker = input.key_marker.unwrap_or_default();
    document.key("KeyMarker", naming.write(&key_marker));
    document.element("UploadIdMarker", input.upload_id_marker.unwrap_or_default());
    document.maybe_key("NextKeyMarker", next_key.as_ref().map(|n| naming.write(n)));
    document.maybe("NextUploadIdMarker", next_upload);
    let delimiter = input.delimiter.as_deref();
    document.maybe_key("Delimiter", delimiter.map(|name| naming.write(name)));
    document.key("Prefix", naming.write(&input.prefix.unwrap_or_default()));
    document.number("MaxUploads", reply.max.into());
    let encoding = input.encoding_type.as_ref();
    document.maybe("EncodingType", encoding.map(EncodingType::as_str));
    document.flag("IsTruncated", next_key.is_some());
    for line in &reply.uploads {
        document.inside("Upload", |inner| upload(ctx, inner, line, naming));
    }
    let names = reply.prefixes.iter().map(|name| name.as_str().into());
    prefixes(&mut document, names, naming);
    call.answer_with(document);
    Ok(S3Response::new(ListMultipartUploadsOutput::default()))
}

fn upload(ctx: &OpContext, document: &mut Document, line: &UploadLine, naming: Naming) {
    document.key("Key", naming.write(&line.key));
    document.element("UploadId", &line.upload);
    document.identity_element(ctx, "Initiator", &line.owner);
    document.identity_element(ctx, "Owner", &line.owner);
    document.element("StorageClass", line.labels.class());
    document.timestamp("Initiated", line.created_ms);
    checksum(document, line.checksum);
}
