//! Headers that a Version 4 signature lists, but that did not arrive as headers.
//!
//! Proxies drop headers that describe a single connection. The SDKs for PHP and JavaScript (v2)
//! sign a header and copy it into the presigned URL, and a browser then sends only the URL.
//!
//! Always true: removing a signed header never changes what a request does. An assumed value means
//! the same as no header, and each API that reads headers calls `apply_query`.
//!
//! Elsewhere: the signature, which must still match with these values (`signature_v4::verify`).

use std::collections::HashSet;

use http::header::TRANSFER_ENCODING;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::authenticate::{AuthError, RequestHead};
use super::claim;

/// Headers that proxies drop, and the value that clients sign.
const ASSUMED: [(&str, &str); 5] = [
    ("accept-encoding", "identity"),
    ("content-length", "0"),
    ("content-type", ""),
    ("expect", "100-continue"),
    ("transfer-encoding", "chunked"),
];

/// More than fit into a request's headers, and fewer than the capacity of a `HeaderMap`.
const MAX_IN_QUERY: usize = 4_096;

/// Limits on the client's text in an error message, which the server keeps for `minikv explain`.
const MAX_NAMES: usize = 5;
const MAX_NAME_CHARS: usize = 64;

fn may_be_in_query(name: &str) -> bool {
    match name {
        "cache-control"
        | "content-disposition"
        | "content-encoding"
        | "content-language"
        | "content-md5"
        | "content-type" => true,
        // It selects the S3 Control API before the query is read.
        "x-amz-account-id" => false,
        _ => name.starts_with("x-amz-"),
    }
}

/// A query parameter as a header, if it is a valid one. The value is trimmed as HTTP would.
pub fn as_header(name: &str, value: &str) -> Option<(HeaderName, HeaderValue)> {
    let value = HeaderValue::from_bytes(value.trim_matches([' ', '\t']).as_bytes());
    HeaderName::try_from(name).ok().zip(value.ok())
}

/// The signed headers that a presigned URL has only in its query. A parameter with conflicting
/// values supplies nothing.
fn from_query(headers: &HeaderMap, query: &[(String, String)]) -> HeaderMap {
    let mut found = HeaderMap::new();
    let Some((_, signed)) = query.iter().find(|(name, _)| name == "X-Amz-SignedHeaders") else {
        return found;
    };
    let signed = signed.to_ascii_lowercase();
    let absent: HashSet<&str> = signed
        .split(';')
        .filter(|name| may_be_in_query(name) && !headers.contains_key(*name))
        .take(MAX_IN_QUERY)
        .collect();
    if absent.is_empty() {
        return found;
    }
    let mut conflicts = Vec::new();
    for (name, value) in query
        .iter()
        .filter_map(|(name, value)| as_header(name, value))
    {
        if absent.contains(name.as_str())
            && found
                .insert(&name, value.clone())
                .is_some_and(|earlier| earlier != value)
        {
            conflicts.push(name);
        }
    }
    for name in conflicts {
        found.remove(name);
    }
    found
}

/// Adds the signed headers that a presigned URL has only in its query.
#[inline]
pub fn apply_query(headers: &mut HeaderMap, query: &[(String, String)]) {
    if !query.is_empty() {
        headers.extend(from_query(headers, query));
    }
}

fn assumed(name: &str, headers: &HeaderMap) -> Option<(&'static str, &'static str)> {
    if name == "content-length" && headers.contains_key(TRANSFER_ENCODING) {
        return None;
    }
    ASSUMED.into_iter().find(|(known, _)| *known == name)
}

/// The request's headers, and each absent one of `signed` whose value is known. `None` if there is
/// no such header.
pub(super) fn restore(head: RequestHead<'_>, signed: &str) -> Option<HeaderMap> {
    let mut restored = from_query(head.headers, head.query);
    let absent = signed
        .split(';')
        .filter(|name| !head.headers.contains_key(*name));
    for (name, value) in absent.filter_map(|name| assumed(name, head.headers)) {
        restored
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
    if restored.is_empty() {
        return None;
    }
    restored.extend(head.headers.clone());
    Some(restored)
}

/// If `error` is a signature mismatch and signed headers are missing, a message that names them.
pub fn explain(error: &AuthError, head: RequestHead<'_>) -> Option<String> {
    if *error != AuthError::Signature {
        return None;
    }
    let signed = claim::read(head.headers, head.query).ok()??.signed_headers;
    let in_query = from_query(head.headers, head.query);
    let missing: Vec<String> = signed
        .split(';')
        .filter(|name| !head.headers.contains_key(*name) && !in_query.contains_key(*name))
        .take(MAX_NAMES)
        .map(|name| match assumed(name, head.headers) {
            Some((_, value)) if !value.is_empty() => format!("{name} (assumed to be {value})"),
            _ => name.chars().take(MAX_NAME_CHARS).collect(),
        })
        .collect();
    (!missing.is_empty()).then(|| {
        format!(
            "{error} Signed headers are missing from the request: {}. Check that the client sends them and that no proxy removes them.",
            missing.join(", ")
        )
    })
}
