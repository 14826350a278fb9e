//! GetObjectAttributes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::HeaderMap;
use http::header::LAST_MODIFIED;
use minikv_model::object::attributes::{self, Attribute, AttributesError, PartsPage};
use minikv_model::object::dates;
use minikv_model::object::listing::MAX_PAGE;
use minikv_service::ops::{self, OpContext};
use s3s::S3Response;
use s3s::dto::{GetObjectAttributesInput, GetObjectAttributesOutput};

use super::call::S3Call;
use super::encryption;
use super::error::WireError;
use super::headers;
use super::objects::{Reply, header};
use super::xml::Document;

impl From<AttributesError> for WireError {
    fn from(error: AttributesError) -> WireError {
        let message = error.to_string();
        match error {
            AttributesError::None => WireError::invalid(message),
            AttributesError::Unknown => WireError::bad("InvalidArgument", message)
                .detail("ArgumentName", "x-amz-object-attributes"),
        }
    }
}

fn number(call: &S3Call, name: &'static str, otherwise: u32) -> Result<u32, WireError> {
    match call.header(name) {
        None | Some("") => Ok(otherwise),
        Some(text) => text.parse().map_err(|_| {
            WireError::bad(
                "InvalidArgument",
                format!("Provided {name} not an integer or within integer range"),
            )
            .detail("ArgumentName", name)
        }),
    }
}

pub async fn get_object_attributes(
    ctx: &OpContext,
    call: &S3Call,
    input: GetObjectAttributesInput,
) -> Reply<GetObjectAttributesOutput> {
    let values = call.headers.get_all("x-amz-object-attributes").iter();
    let asked = attributes::parse(values.map(|value| value.to_str().unwrap_or("?")))?;
    let wants = |attribute| asked.contains(&attribute);
    let page = (
        number(call, "x-amz-part-number-marker", 0)?,
        number(call, "x-amz-max-parts", MAX_PAGE)?,
    );
    let request = ops::GetObjectAttributes {
        bucket: headers::bucket(call, input.bucket),
        key: input.key,
        version: input.version_id,
        parts: wants(Attribute::ObjectParts).then_some(page),
        customer_key: encryption::customer_key(call)?,
    };
    let found = ops::get_object_attributes(ctx, &call.caller, request).await?;
    let version_id = found.reply.version.map(|name| found.client_id(name));
    let found = found.reply;

    let mut document = Document::new("GetObjectAttributesResponse");
    if wants(Attribute::ETag) {
        document.element("ETag", &found.etag);
    }
    if let Some(checksum) = found.checksum.filter(|_| wants(Attribute::Checksum)) {
        document.inside("Checksum", |inner| {
            // Unlike other responses, this one has no `-N` after a composite checksum.
            let name = format!("Checksum{}", checksum.algorithm.name());
            inner.element(&name, BASE64.encode(&checksum.value));
            inner.element("ChecksumType", checksum.kind.name());
        });
    }
    if let Some(page) = &found.parts {
        document.inside("ObjectParts", |inner| write_parts(inner, page));
    }
    if wants(Attribute::StorageClass) {
        document.element("StorageClass", found.labels.class());
    }
    if wants(Attribute::ObjectSize) {
        document.number("ObjectSize", found.size);
    }
    call.answer_with(document);
    let mut out = HeaderMap::with_capacity(4);
    if let Ok(date) = dates::http_date(found.modified_ms / 1_000).try_into() {
        out.insert(LAST_MODIFIED, date);
    }
    if let Some(id) = &version_id {
        header(&mut out, "x-amz-version-id", id);
    }
    Ok(S3Response::with_headers(
        GetObjectAttributesOutput::default(),
        out,
    ))
}

fn write_parts(document: &mut Document, page: &PartsPage) {
    document.number("PartsCount", page.total.into());
    document.number("PartNumberMarker", page.after.into());
    if let Some(last) = page.parts.last().filter(|_| page.truncated) {
        document.number("NextPartNumberMarker", last.number.into());
    }
    document.number("MaxParts", page.max.into());
    document.flag("IsTruncated", page.truncated);
    for part in &page.parts {
        document.inside("Part", |line| {
            if let Some(checksum) = &part.checksum {
                line.checksum(checksum);
            }
            line.number("PartNumber", part.number.into());
            line.number("Size", part.size);
        });
    }
}
