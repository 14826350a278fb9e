//! Translates request headers into `ops` types, and objects into response headers.

use http::header::{
    ACCEPT_RANGES, CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_ENCODING, CONTENT_LANGUAGE,
    CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, ETAG, EXPIRES, LAST_MODIFIED,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use minikv_model::auth::canonical;
use minikv_model::object::checksum::{Algorithm, Checksum, ChecksumKind};
use minikv_model::object::copy_plan::Directive;
use minikv_model::object::dates;
use minikv_model::object::etag::quoted;
use minikv_model::object::header_search;
use minikv_model::object::metadata::{self, DEFAULT_TYPE, UserMetadata};
use minikv_model::object::record::header_text;
use minikv_model::object::tags::{TagError, Tags};
use minikv_service::ops::{ObjectHead, VersionRef};
use minikv_service::tenancy::bucket::BucketRef;

use super::call::S3Call;
use super::encryption;
use super::error::WireError;
use super::labels;
use super::lock;

pub fn invalid(name: &str) -> WireError {
    WireError::bad(
        "InvalidArgument",
        format!("The value of the header {name} is not valid."),
    )
    .detail("ArgumentName", name)
}

pub fn bucket(call: &S3Call, name: String) -> BucketRef {
    BucketRef {
        name,
        expected_owner: call
            .header("x-amz-expected-bucket-owner")
            .map(str::to_owned),
    }
}

pub fn version(call: &S3Call, name: String, key: String, version: Option<String>) -> VersionRef {
    VersionRef {
        bucket: bucket(call, name),
        key,
        version,
    }
}

/// `x-amz-meta-*`.
pub fn user_metadata(call: &S3Call) -> Result<UserMetadata, WireError> {
    let mut entries = Vec::new();
    for (name, value) in &call.headers {
        let Some(short) = name
            .as_str()
            .strip_prefix("x-amz-meta-")
            .filter(|short| !short.is_empty())
        else {
            continue;
        };
        let (text, _) = header_text(value.as_bytes());
        entries.push((short.to_owned(), metadata::decode(&text)));
    }
    Ok(UserMetadata::new(entries)?)
}

/// `x-amz-tagging`: a query string of keys and values. Some clients send an empty one.
pub fn tags(call: &S3Call) -> Result<Tags, WireError> {
    match header_search::find(&call.headers, "x-amz-tagging") {
        None => Ok(Tags::default()),
        Some(value) => {
            let text = std::str::from_utf8(value.as_bytes()).map_err(|_| TagError::Header)?;
            let pairs = canonical::query_pairs(text.trim()).map_err(|_| TagError::Header)?;
            Ok(Tags::of_header(pairs)?)
        }
    }
}

/// The tags of a copy. `None` means that the source's tags are copied (`x-amz-tagging-directive`).
pub(crate) fn tags_of_copy(call: &S3Call) -> Result<Option<Tags>, WireError> {
    match directive(call, "x-amz-tagging-directive")? {
        Directive::Copy => Ok(None),
        Directive::Replace => tags(call).map(Some),
    }
}

/// `x-amz-checksum-algorithm`. Unknown values were rejected earlier.
pub fn algorithm(call: &S3Call) -> Option<Algorithm> {
    call.header("x-amz-checksum-algorithm")
        .and_then(Algorithm::by_name)
}

/// `x-amz-checksum-type`. Unknown values were rejected earlier.
pub(crate) fn checksum_kind(call: &S3Call) -> Option<ChecksumKind> {
    call.header("x-amz-checksum-type")
        .and_then(ChecksumKind::by_name)
}

/// `x-amz-metadata-directive`, `x-amz-tagging-directive`.
pub fn directive(call: &S3Call, name: &'static str) -> Result<Directive, WireError> {
    match call.header(name) {
        None | Some("") => Ok(Directive::Copy),
        Some(text) => Directive::parse(text).ok_or_else(|| invalid(name)),
    }
}

/// The response headers for a GET or HEAD.
pub fn of_object(call: &S3Call, head: &ObjectHead) -> Result<HeaderMap, WireError> {
    let mut out = HeaderMap::with_capacity(16);
    let stored = &head.record.headers;
    if let Err(name) = stored.try_write_to(&mut out) {
        tracing::debug!(%name, "omitted a stored header that HTTP does not allow");
    }
    let mut put = |name: HeaderName, value: &str| {
        // Stored values were valid header values. Omit any that is not, to prevent header
        // injection.
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            out.insert(name, value);
        }
    };
    if stored.content_type.is_none() {
        put(CONTENT_TYPE, DEFAULT_TYPE);
    }
    put(ETAG, &quoted(&head.etag));
    put(LAST_MODIFIED, &dates::http_date(head.modified_ms / 1_000));
    put(ACCEPT_RANGES, "bytes");
    if let Some(range) = head.plan.content_range(head.size) {
        put(CONTENT_RANGE, &range);
    }
    for (name, parameter) in [
        (CONTENT_TYPE, "response-content-type"),
        (CACHE_CONTROL, "response-cache-control"),
        (CONTENT_DISPOSITION, "response-content-disposition"),
        (CONTENT_ENCODING, "response-content-encoding"),
        (CONTENT_LANGUAGE, "response-content-language"),
        (EXPIRES, "response-expires"),
    ] {
        // `response-*` parameters override headers. As in S3, only signed requests can use them;
        // `front` rejects anonymous requests that do.
        if let Some(value) = call.parameter(parameter) {
            put(name, value);
        }
    }
    for (name, value) in head.record.metadata.iter() {
        if let Ok(name) = HeaderName::try_from(format!("x-amz-meta-{name}")) {
            put(name, &metadata::encode(value));
        }
    }
    if let Some(version) = head.version {
        put(
            HeaderName::from_static("x-amz-version-id"),
            &version.to_string(),
        );
    }
    if head.is_replica {
        put(
            HeaderName::from_static("x-amz-replication-status"),
            "REPLICA",
        );
    }
    if let Some(parts) = head.parts {
        put(
            HeaderName::from_static("x-amz-mp-parts-count"),
            &parts.to_string(),
        );
    }
    if let Some(expiration) = &head.expiration {
        put(HeaderName::from_static("x-amz-expiration"), expiration);
    }
    if head.tags > 0 {
        put(
            HeaderName::from_static("x-amz-tagging-count"),
            &head.tags.to_string(),
        );
    }
    let of_whole = head.record.checksum.as_ref().filter(|_| head.plan.whole);
    let checksum = head.part_checksum.as_ref().or(of_whole);
    if let Some(checksum) = checksum.filter(|_| wants_checksum(call)) {
        // The checksum value is the part's, but the checksum type is the object's.
        let kind = head
            .record
            .checksum
            .as_ref()
            .map_or(checksum.kind, |c| c.kind);
        put(
            HeaderName::from_static(checksum.algorithm.header()),
            &checksum.text(),
        );
        put(HeaderName::from_static("x-amz-checksum-type"), kind.name());
    }
    encryption::add_read_headers(&mut out, head.record.guard(), call);
    labels::add_headers(&mut out, &head.record.labels);
    lock::add_headers(&mut out, &head.lock);
    out.insert(CONTENT_LENGTH, HeaderValue::from(head.plan.len()));
    Ok(out)
}

fn wants_checksum(call: &S3Call) -> bool {
    call.header("x-amz-checksum-mode")
        .is_some_and(|mode| mode.eq_ignore_ascii_case("ENABLED"))
}

/// Adds a checksum to the response headers of a write.
pub(crate) fn of_checksum(out: &mut HeaderMap, checksum: &Checksum) {
    if let Ok(value) = HeaderValue::try_from(checksum.text()) {
        out.insert(HeaderName::from_static(checksum.algorithm.header()), value);
    }
}
