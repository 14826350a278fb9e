//! Rewrites other spellings of headers, parameters and paths to those of the S3 reference.
//!
//! Always true: this happens after the signature is verified and before authorization, so that a
//! policy sees the value that takes effect.
//!
//! Elsewhere: empty values in general (`inputs`), and XML (`request_xml`).

use http::header::HOST;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Uri};
use minikv_model::object::{client_date, dates};

use crate::audited::text;
use crate::host::Hosts;

/// The search for repeated parameters is quadratic, and no operation has more than this.
const MAX_PARAMETERS: usize = 32;

/// Returns whether the URI must be rebuilt from its path and `query`.
pub fn normalize(parts: &mut Parts, query: &mut Vec<(String, String)>, hosts: &Hosts) -> bool {
    let Parts {
        method,
        uri,
        headers,
        ..
    } = parts;
    if matches!(*method, Method::GET | Method::HEAD) {
        // With the bucket in the host, this path is the key `/`.
        let is_root = uri.path() == "//" && hosts.bucket(text(headers.get(HOST))).is_none();
        if is_root {
            *uri = Uri::from_static("/");
        }
        is_root | drop_empty_of_read(headers, query) | respell_query(query)
    } else {
        respell_headers(headers);
        respell_query(query)
    }
}

/// A write rejects these empty values, because dropping them could destroy data. Returns whether
/// the query changed.
fn drop_empty_of_read(headers: &mut HeaderMap, query: &mut Vec<(String, String)>) -> bool {
    if headers.values().any(HeaderValue::is_empty) {
        for name in [
            "if-match",
            "if-none-match",
            "if-modified-since",
            "if-unmodified-since",
            "if-range",
        ] {
            if headers.get(name).is_some_and(HeaderValue::is_empty) {
                headers.remove(name);
            }
        }
    }
    let sent = query.len();
    query.retain(|(name, value)| {
        !(value.is_empty() && (name == "versionId" || name == "partNumber"))
    });
    query.len() != sent
}

fn respell_headers(headers: &mut HeaderMap) {
    for (name, value) in headers {
        let words: &[&'static str] = match name.as_str() {
            "x-amz-acl" => &["private"],
            "x-amz-object-lock-legal-hold" => &["ON", "OFF"],
            "x-amz-object-lock-mode" => &["GOVERNANCE", "COMPLIANCE"],
            "x-amz-server-side-encryption" => &["AES256", "aws:kms"],
            "x-amz-object-lock-retain-until-date" => {
                if let Some(date) = as_rfc3339(value) {
                    *value = date;
                }
                continue;
            }
            _ => continue,
        };
        let sent = value.as_bytes();
        if let Some(word) = words
            .iter()
            .find(|word| sent.eq_ignore_ascii_case(word.as_bytes()))
        {
            *value = HeaderValue::from_static(word);
        }
    }
}

/// `None` if the value is already in that format, or is not a date.
fn as_rfc3339(value: &HeaderValue) -> Option<HeaderValue> {
    let text = value
        .to_str()
        .ok()
        .filter(|text| dates::parse_rfc3339(text).is_none())?;
    dates::rfc3339(client_date::parse_ms(text)?).try_into().ok()
}

/// Returns whether the query changed.
fn respell_query(query: &mut Vec<(String, String)>) -> bool {
    let mut changed = false;
    for (name, value) in query.iter_mut() {
        if let Some(meant) = parameter(name, value).filter(|meant| meant != value) {
            meant.clone_into(value);
            changed = true;
        }
    }
    for at in (1..query.len().min(MAX_PARAMETERS)).rev() {
        if query[..at].contains(&query[at]) {
            query.remove(at);
            changed = true;
        }
    }
    changed
}

fn parameter(name: &str, value: &str) -> Option<&'static str> {
    let is = |word| value.eq_ignore_ascii_case(word);
    match name {
        "encoding-type" if is("url") => Some("url"),
        "fetch-owner" if is("true") || is("1") => Some("true"),
        "fetch-owner" if is("false") || is("0") => Some("false"),
        // Clients write "no limit" as the largest number of their language.
        "max-keys" | "max-parts" | "max-uploads" => {
            (value.parse::<u64>().ok()? > i32::MAX as u64).then_some("2147483647")
        }
        _ => None,
    }
}
