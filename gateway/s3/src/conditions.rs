//! Translates the conditional headers of a request.
//!
//! Always true: a write whose condition cannot be read or evaluated is rejected. Only a read
//! ignores a malformed date, as HTTP requires.

use http::HeaderMap;
use http::header::{IF_MATCH, IF_NONE_MATCH};
use minikv_model::object::client_date;
use minikv_model::object::conditions::{EtagList, ReadConditions};
use minikv_model::object::header_search;
use minikv_service::store::Conditions;

use super::audited::text;
use super::call::S3Call;
use super::error::WireError;
use super::headers::invalid;

/// Unlike `S3Call::header`, this does not mistake a value that is not UTF-8 for an absent one.
fn parsed<T>(
    call: &S3Call,
    name: &str,
    parse: fn(&str) -> Option<T>,
) -> Result<Option<T>, WireError> {
    let Some(value) = header_search::find(&call.headers, name) else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(value.as_bytes());
    parse(text.trim()).map(Some).ok_or_else(|| invalid(name))
}

pub(crate) fn for_read(call: &S3Call) -> Result<ReadConditions, WireError> {
    let date = |name| call.header(name).and_then(client_date::parse_seconds);
    Ok(ReadConditions {
        if_match: parsed(call, "if-match", EtagList::parse)?,
        if_none_match: parsed(call, "if-none-match", EtagList::parse)?,
        if_modified_since: date("if-modified-since"),
        if_unmodified_since: date("if-unmodified-since"),
    })
}

pub(crate) fn for_new_upload(call: &S3Call) -> Result<ReadConditions, WireError> {
    Ok(ReadConditions {
        if_modified_since: None,
        ..for_read(call)?
    })
}

pub(crate) fn for_copy_source(call: &S3Call) -> Result<ReadConditions, WireError> {
    let date = |name| parsed(call, name, client_date::parse_seconds);
    Ok(ReadConditions {
        if_match: parsed(call, "x-amz-copy-source-if-match", EtagList::parse)?,
        if_none_match: parsed(call, "x-amz-copy-source-if-none-match", EtagList::parse)?,
        if_modified_since: date("x-amz-copy-source-if-modified-since")?,
        if_unmodified_since: date("x-amz-copy-source-if-unmodified-since")?,
    })
}

pub fn for_write(call: &S3Call) -> Result<Conditions, WireError> {
    Ok(Conditions {
        if_match: parsed(call, "if-match", EtagList::parse)?.map(EtagList::strong_values),
        if_none_match: parsed(call, "if-none-match", EtagList::parse)?.map(EtagList::values),
        ..Conditions::default()
    })
}

pub(crate) fn for_delete(call: &S3Call) -> Result<Conditions, WireError> {
    Ok(Conditions {
        if_match_size: parsed(call, "x-amz-if-match-size", |text| text.parse().ok())?,
        if_match_modified_ms: parsed(
            call,
            "x-amz-if-match-last-modified-time",
            client_date::parse_ms,
        )?,
        ..for_write(call)?
    })
}

/// Rejects a condition that the operation would not evaluate, unless the operation only reads.
pub fn check_supported(operation: &str, headers: &HeaderMap) -> Result<(), WireError> {
    if operation.starts_with("Get")
        || operation.starts_with("Head")
        || operation.starts_with("List")
    {
        return Ok(());
    }
    for name in headers.keys() {
        let is_allowed = match name.as_str() {
            // Clients repeat the headers of an upload on calls that do not change the object.
            "if-match" | "if-none-match" | "if-modified-since" | "if-unmodified-since"
                if matches!(
                    operation,
                    "UploadPart" | "UploadPartCopy" | "AbortMultipartUpload"
                ) =>
            {
                true
            }
            "if-match" | "if-none-match" => matches!(
                operation,
                "PutObject"
                    | "CopyObject"
                    | "DeleteObject"
                    | "CreateMultipartUpload"
                    | "CompleteMultipartUpload"
            ),
            // An ETag takes precedence over a date.
            "if-unmodified-since" => headers.contains_key(IF_MATCH),
            "if-modified-since" => {
                headers.contains_key(IF_NONE_MATCH) || is_cache_buster(text(headers.get(name)))
            }
            "x-amz-if-match-size" | "x-amz-if-match-last-modified-time" => {
                operation == "DeleteObject"
            }
            "x-amz-if-match-initiated-time" => false,
            _ => true,
        };
        if !is_allowed {
            return Err(WireError::unsupported(&format!(
                "the condition {name} on {operation}"
            )));
        }
    }
    Ok(())
}

/// Web applications add `If-Modified-Since` to every request, with `0` or a date that precedes S3.
fn is_cache_buster(date: &str) -> bool {
    const YEAR_2006: u64 = 1_136_073_600;
    date == "0" || client_date::parse_seconds(date).is_some_and(|seconds| seconds < YEAR_2006)
}
