//! Object and version listings.
//!
//! A page of a thousand entries is written directly from the store's rows into one buffer.
//!
//! Always true: `IsTruncated`, `Name`, `Prefix` and `MaxKeys` are always present, because clients
//! expect them.

use std::borrow::Cow;

use bytes::Bytes;
use minikv_model::auth::canonical;
use minikv_model::object::checksum::{Algorithm, ChecksumKind};
use minikv_model::object::import::{TAGS_ELEMENT, TIME_ELEMENT};
use minikv_model::object::import_source;
use minikv_model::object::listing::Naming;
use minikv_model::object::metadata::DEFAULT_TYPE;
use minikv_service::ops::ImportFacts;
use minikv_service::ops::{
    self, ListedDetails, ObjectLine, ObjectsReply, OpContext, Start, VersionLine,
};
use s3s::S3Response;
use s3s::dto::*;

use super::call::S3Call;
use super::error::WireError;
use super::headers;
use super::import::list_details;
use super::objects::Reply;
use super::xml::Document;

/// Approximate length of an element of a listing, without its key.
const LINE_BYTES: usize = 320;

pub fn naming(encoding: Option<&EncodingType>) -> Result<Naming, WireError> {
    match encoding.map(EncodingType::as_str) {
        None | Some("") => Ok(Naming::Plain),
        Some("url") => Ok(Naming::Url),
        Some(_) => Err(WireError::bad(
            "InvalidArgument",
            "Invalid Encoding Method specified in Request",
        )
        .detail("ArgumentName", "encoding-type")),
    }
}

/// Converts a stored key to text. Keys are valid UTF-8, because every write checks them.
fn name(bytes: &Bytes) -> Cow<'_, str> {
    // The strict conversion is faster.
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
}

pub fn prefixes<'a>(
    document: &mut Document,
    names: impl Iterator<Item = Cow<'a, str>>,
    naming: Naming,
) {
    for name in names {
        document.inside("CommonPrefixes", |inner| {
            inner.key("Prefix", naming.write(&name));
        });
    }
}

pub fn checksum(document: &mut Document, checksum: Option<(Algorithm, ChecksumKind)>) {
    if let Some((algorithm, kind)) = checksum {
        document.constant("ChecksumAlgorithm", algorithm.name());
        document.constant("ChecksumType", kind.name());
    }
}

/// The owners on a page. Usually there is only one, which is encoded once.
struct Owners<'a> {
    ctx: &'a OpContext,
    /// The bucket's owner, for entries without their own.
    bucket: &'a str,
    last: Option<(Option<Bytes>, String)>,
}

impl<'a> Owners<'a> {
    fn new(ctx: &'a OpContext, bucket: &'a str) -> Owners<'a> {
        let last = None;
        Owners { ctx, bucket, last }
    }

    fn write(&mut self, document: &mut Document, owner: Option<&Bytes>) {
        if self.last.as_ref().map(|(last, _)| last.as_ref()) != Some(owner) {
            let id = owner.map_or(Cow::Borrowed(self.bucket), name);
            let written = Document::part(|part| part.identity_element(self.ctx, "Owner", &id));
            self.last = Some((owner.cloned(), written));
        }
        if let Some((_, written)) = &self.last {
            document.again(written);
        }
    }
}

fn contents(
    call: &S3Call,
    document: &mut Document,
    page: &ObjectsReply,
    naming: Naming,
    mut owners: Option<Owners<'_>>,
) {
    for line in &page.objects {
        document.inside("Contents", |inner| {
            object(inner, line, naming, &mut owners);
            list_details(call, line.details.as_deref(), inner);
        });
    }
    prefixes(document, page.prefixes.iter().map(name), naming);
}

fn object(
    document: &mut Document,
    line: &ObjectLine,
    naming: Naming,
    owners: &mut Option<Owners<'_>>,
) {
    document.key("Key", naming.write(&name(&line.key)));
    document.timestamp("LastModified", line.modified_ms);
    document.etag(&line.etag);
    checksum(document, line.checksum);
    document.number("Size", line.size);
    if let Some(owners) = owners {
        owners.write(document, line.owner.as_ref());
    }
    document.element("StorageClass", name(&line.storage_class));
    if let Some(listed) = &line.details {
        details(document, listed);
    }
}

fn wants_details(call: &S3Call) -> bool {
    call.parameter("metadata") == Some("true")
}

/// Writes an entry's metadata and tags in MinIO's format: an element for each header, and the tags
/// as a query string.
fn details(document: &mut Document, listed: &ListedDetails) {
    if let Some(record) = &listed.record {
        document.inside("UserMetadata", |inner| {
            let headers = &record.headers;
            let content_type = headers.content_type.as_deref();
            inner.element("content-type", content_type.unwrap_or(DEFAULT_TYPE));
            inner.maybe("cache-control", headers.cache_control.as_ref());
            inner.maybe("content-disposition", headers.content_disposition.as_ref());
            inner.maybe("content-encoding", headers.content_encoding.as_ref());
            inner.maybe("content-language", headers.content_language.as_ref());
            inner.maybe("expires", headers.expires.as_ref());
            // A header name can contain characters that are not allowed in an XML element name.
            let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
            for (name, value) in record.metadata.by_minio_name() {
                if name.chars().all(fits) {
                    inner.element(&name, value);
                }
            }
        });
    }
    if let Some(tags) = listed.tags.as_ref().filter(|tags| !tags.is_empty()) {
        let owned = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
        let pairs: Vec<_> = tags.iter().map(owned).collect();
        document.element("UserTags", canonical::query(&pairs, ""));
    }
}

fn page_document(page: &ObjectsReply, with_owner: bool) -> Document {
    let keys: usize = page.objects.iter().map(|line| line.key.len()).sum();
    let line = LINE_BYTES + if with_owner { 160 } else { 0 };
    Document::with_capacity(
        "ListBucketResult",
        1024 + keys + page.objects.len() * line + page.prefixes.len() * 128,
    )
}

pub async fn list_objects_v2(
    ctx: &OpContext,
    call: &S3Call,
    input: ListObjectsV2Input,
) -> Reply<ListObjectsV2Output> {
    let naming = naming(input.encoding_type.as_ref())?;
    let start = match (input.continuation_token.clone(), input.start_after.clone()) {
        (Some(token), _) if token.is_empty() => {
            return Err(WireError::bad(
                "InvalidArgument",
                "The continuation token provided is incorrect",
            )
            .detail("ArgumentName", "continuation-token"));
        }
        (Some(token), _) => Start::Token(token),
        (None, Some(name)) => Start::After(name),
        (None, None) => Start::Beginning,
    };
    let prefix = input.prefix.unwrap_or_default();
    let request = ops::ListObjects {
        bucket: headers::bucket(call, input.bucket.clone()),
        prefix: prefix.clone(),
        delimiter: input.delimiter.clone().unwrap_or_default(),
        start,
        max: input.max_keys,
        with_details: wants_details(call),
    };
    let page = ops::list_objects_v2(ctx, &call.caller, request).await?;
    let with_owner = input.fetch_owner.unwrap_or(false);

    let mut document = page_document(&page, with_owner);
    document.element("Name", &input.bucket);
    document.key("Prefix", naming.write(&prefix));
    let written = |name: &'static str, value: &Option<String>, document: &mut Document| {
        document.maybe_key(name, value.as_deref().map(|value| naming.write(value)));
    };
    written("StartAfter", &input.start_after, &mut document);
    document.maybe("ContinuationToken", input.continuation_token);
    document.maybe("NextContinuationToken", page.next_token.as_ref());
    document.number(
        "KeyCount",
        (page.objects.len() + page.prefixes.len()) as u64,
    );
    document.number("MaxKeys", page.max.into());
    written("Delimiter", &input.delimiter, &mut document);
    let encoding = input.encoding_type.as_ref();
    document.maybe("EncodingType", encoding.map(EncodingType::as_str));
    document.flag("IsTruncated", page.truncated);
    let owners = with_owner.then(|| Owners::new(ctx, &page.owner));
    contents(call, &mut document, &page, naming, owners);
    call.answer_with(document);
    Ok(S3Response::new(ListObjectsV2Output::default()))
}

pub async fn list_objects(
    ctx: &OpContext,
    call: &S3Call,
    input: ListObjectsInput,
) -> Reply<ListObjectsOutput> {
    // Type 2 is ListObjectsV2.
    if let Some(other) = call.parameter("list-type") {
        let message = "Invalid List Type specified in Request";
        return Err(WireError::bad("InvalidArgument", message)
            .detail("ArgumentName", "list-type")
            .detail("ArgumentValue", other));
    }
    let naming = naming(input.encoding_type.as_ref())?;
    let prefix = input.prefix.unwrap_or_default();
    let marker = input.marker.unwrap_or_default();
    let request = ops::ListObjects {
        bucket: headers::bucket(call, input.bucket.clone()),
        prefix: prefix.clone(),
        delimiter: input.delimiter.clone().unwrap_or_default(),
        start: if marker.is_empty() {
            Start::Beginning
        } else {
            Start::After(marker.clone())
        },
        max: input.max_keys,
        with_details: wants_details(call),
    };
    let page = ops::list_objects(ctx, &call.caller, request).await?;
    // S3 sends the next marker only if there is a delimiter. Otherwise clients use the last key as
    // the marker.
    let delimiter = input.delimiter.as_deref();
    let rolls_up = delimiter.is_some_and(|delimiter| !delimiter.is_empty());
    let next = page.next_marker.as_deref().filter(|_| rolls_up);

    let mut document = page_document(&page, true);
    document.element("Name", &input.bucket);
    document.key("Prefix", naming.write(&prefix));
    document.key("Marker", naming.write(&marker));
    document.maybe_key("NextMarker", next.map(|name| naming.write(name)));
    document.number("MaxKeys", page.max.into());
    document.maybe_key("Delimiter", delimiter.map(|name| naming.write(name)));
    let encoding = input.encoding_type.as_ref();
    document.maybe("EncodingType", encoding.map(EncodingType::as_str));
    document.flag("IsTruncated", page.truncated);
    let owners = Owners::new(ctx, &page.owner);
    contents(call, &mut document, &page, naming, Some(owners));
    call.answer_with(document);
    Ok(S3Response::new(ListObjectsOutput::default()))
}

pub async fn list_object_versions(
    ctx: &OpContext,
    call: &S3Call,
    input: ListObjectVersionsInput,
) -> Reply<ListObjectVersionsOutput> {
    let naming = naming(input.encoding_type.as_ref())?;
    let prefix = input.prefix.unwrap_or_default();
    let request = ops::ListVersions {
        bucket: headers::bucket(call, input.bucket.clone()),
        prefix: prefix.clone(),
        delimiter: input.delimiter.clone().unwrap_or_default(),
        key_marker: input.key_marker.clone(),
        version_marker: input.version_id_marker.clone(),
        max: input.max_keys,
        with_details: wants_details(call),
    };
    let (page, imports) = ops::list_versions_with_imports(ctx, &call.caller, request).await?;
    let (next_key, next_version) = page
        .next
        .map_or((None, None), |(key, version)| (Some(key), version));
    // Versions and delete markers must be interleaved in a single order, which mc and minio-go rely
    // on.
    let bytes = 1024 + page.versions.len() * 2 * LINE_BYTES;
    let mut document = Document::with_capacity("ListVersionsResult", bytes);
    document.element("Name", &input.bucket);
    document.key("Prefix", naming.write(&prefix));
    document.key(
        "KeyMarker",
        naming.write(&input.key_marker.unwrap_or_default()),
    );
    document.element(
        "VersionIdMarker",
        input.version_id_marker.unwrap_or_default(),
    );
    document.maybe_key("NextKeyMarker", next_key.as_ref().map(|n| naming.write(n)));
    document.maybe(
        "NextVersionIdMarker",
        next_version.map(|version| version.to_string()),
    );
    document.number("MaxKeys", page.max.into());
    let delimiter = input.delimiter.as_deref();
    document.maybe_key("Delimiter", delimiter.map(|name| naming.write(name)));
    let encoding = input.encoding_type.as_ref();
    document.maybe("EncodingType", encoding.map(EncodingType::as_str));
    document.flag("IsTruncated", next_key.is_some());
    let mut owners = Owners::new(ctx, &page.owner);
    let is_import = call.import().is_some();
    for (line, imported) in page.versions.iter().zip(&imports) {
        let imported = imported.as_deref();
        let name = if line.is_marker {
            "DeleteMarker"
        } else {
            "Version"
        };
        document.inside(name, |inner| {
            version(inner, line, imported, naming, &mut owners);
            if !line.is_marker {
                list_details(call, line.details.as_deref(), inner);
            }
            if let Some(imported) = imported.filter(|_| is_import) {
                inner.flag(TAGS_ELEMENT, imported.has_imported_tags);
                let source = imported.source.as_ref().map(ToString::to_string);
                inner.maybe(import_source::ELEMENT, source);
                if let Some(preserved) = &imported.preserved {
                    inner.timestamp(TIME_ELEMENT, preserved.modified_ms);
                }
            }
        });
    }
    prefixes(&mut document, page.prefixes.iter().map(name), naming);
    call.answer_with(document);
    Ok(S3Response::new(ListObjectVersionsOutput::default()))
}

fn version(
    document: &mut Document,
    line: &VersionLine,
    imported: Option<&ImportFacts>,
    naming: Naming,
    owners: &mut Owners<'_>,
) {
    document.key("Key", naming.write(&name(&line.key)));
    match imported.and_then(ImportFacts::preserved_id) {
        Some(id) => document.element("VersionId", id),
        None => document.element("VersionId", line.version.to_string()),
    }
    document.flag("IsLatest", line.is_latest);
    document.timestamp("LastModified", line.modified_ms);
    if !line.is_marker {
        document.etag(&line.etag);
        checksum(document, line.checksum);
        document.number("Size", line.size);
    }
    owners.write(document, line.owner.as_ref());
    if !line.is_marker {
        document.element("StorageClass", name(&line.storage_class));
        if let Some(listed) = &line.details {
            details(document, listed);
        }
    }
}
