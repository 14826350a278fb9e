//! AWS Signature Version 2. boto3 uses it for URLs and forms by default, and older clients for
//! every request.
//!
//! ```text
//!   PUT                               method
//!   <Content-MD5>                     an empty line if absent
//!   <Content-Type>
//!   Sat, 19 Dec 2026 17:47:37 GMT     Date; with x-amz-date an empty line; in a URL its Expires
//!   x-amz-meta-a:b                    every x-amz-* header, sorted
//!   /bucket/key?versionId=1           bucket and path as they were sent; sub-resources, decoded and sorted
//! ```
//! In a URL, parameters named `x-amz-*`, `content-type` and `content-md5` count as headers.
//!
//! Always true:
//! * only the last line of this text may contain a newline, since otherwise one signature could
//!   match two requests;
//! * a `V2Signature` can only be compared in constant time: it has no `==`.
//!
//! Elsewhere: which unsigned parts a request may have (`s3::front`).

mod claim;
mod verify;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
pub use claim::{Lifetime, V2Claim, read};
use hmac::{Hmac, KeyInit, Mac};
use http::{HeaderMap, Method};
use sha1::Sha1;
use subtle::ConstantTimeEq;
pub use verify::{V2RequestTarget, authenticate, authenticate_form};

use super::canonical::{self, BadUri};

/// The signed query parameters, sorted. This is boto3's list.
const SUB_RESOURCES: [&str; 35] = [
    "accelerate",
    "acl",
    "analytics",
    "cors",
    "defaultObjectAcl",
    "delete",
    "inventory",
    "lifecycle",
    "location",
    "logging",
    "metrics",
    "notification",
    "object-lock",
    "partNumber",
    "policy",
    "replication",
    "requestPayment",
    "response-cache-control",
    "response-content-disposition",
    "response-content-encoding",
    "response-content-language",
    "response-content-type",
    "response-expires",
    "restore",
    "select",
    "select-type",
    "storageClass",
    "tagging",
    "torrent",
    "uploadId",
    "uploads",
    "versionId",
    "versioning",
    "versions",
    "website",
];

/// Whether the signature covers a query parameter.
pub fn covers(parameter: &str) -> bool {
    SUB_RESOURCES.binary_search(&parameter).is_ok()
}

/// An HMAC-SHA1 in base64.
pub struct V2Signature(String);

impl V2Signature {
    /// Signs a text, or the base64 of a form's policy.
    pub fn of(secret: &str, text: &[u8]) -> V2Signature {
        #[allow(clippy::expect_used, reason = "HMAC takes keys of any length")]
        let mut mac =
            Hmac::<Sha1>::new_from_slice(secret.as_bytes()).expect("HMAC takes keys of any length");
        mac.update(text);
        V2Signature(BASE64.encode(mac.finalize().into_bytes()))
    }

    /// Compares in constant time.
    pub fn matches(&self, claimed: &str) -> bool {
        self.0.as_bytes().ct_eq(claimed.as_bytes()).into()
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The string to sign. `headers` holds the request's headers and, for a URL, the parameters that
/// count as headers.
pub fn text(method: &Method, headers: &HeaderMap, date: &str, resource: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(256);
    let one = |name: &str| headers.get(name).map_or(b"".as_slice(), |v| v.as_bytes());
    for line in [
        method.as_str().as_bytes(),
        one("content-md5").trim_ascii(),
        one("content-type").trim_ascii(),
        date.as_bytes(),
    ] {
        out.extend_from_slice(line);
        out.push(b'\n');
    }
    let mut names: Vec<&str> = headers.keys().map(|name| name.as_str()).collect();
    names.retain(|name| name.starts_with("x-amz-"));
    names.sort_unstable();
    for name in names {
        out.extend_from_slice(name.as_bytes());
        for (at, value) in headers.get_all(name).iter().enumerate() {
            out.push(if at == 0 { b':' } else { b',' });
            out.extend_from_slice(value.as_bytes().trim_ascii());
        }
        out.push(b'\n');
    }
    out.extend_from_slice(resource.as_bytes());
    out
}

/// The last line of the string to sign, in every form that clients use. All forms name the same
/// resource. `path` and `query` are as sent, and `bucket` is the one in the `Host` header.
pub fn resources(path: &str, query: &str, bucket: Option<&str>) -> Result<Vec<String>, BadUri> {
    let whole = match bucket {
        Some(bucket) => format!("/{bucket}{path}"),
        None => path.to_owned(),
    };
    let encoded = canonical::path(&whole)?;
    let mut paths = vec![whole];
    // boto3 signs `/bucket` as `/bucket/`.
    let bucket_alone = |rest: &str| !rest.is_empty() && !rest.contains('/');
    if paths[0].strip_prefix('/').is_some_and(bucket_alone) {
        paths.insert(0, format!("{}/", paths[0]));
    }
    if !paths.contains(&encoded) {
        paths.push(encoded);
    }
    let mut signed = Vec::new();
    for part in query.split('&') {
        let (name, value) = match part.split_once('=') {
            Some((name, value)) => (name, Some(canonical::decode(value, true)?)),
            None => (part, None),
        };
        let name = canonical::decode(name, true)?;
        if covers(&name) {
            signed.push((name, value));
        }
    }
    // Sort on the name only, because boto3 keeps repeated parameters in their original order.
    signed.sort_by(|(one, _), (other, _)| one.cmp(other));
    let write = |bare: bool| {
        let mut out = String::new();
        for (name, value) in &signed {
            out.push(if out.is_empty() { '?' } else { '&' });
            out.push_str(name);
            if let Some(value) = value.as_ref().filter(|value| !(bare && value.is_empty())) {
                out.push('=');
                out.push_str(value);
            }
        }
        out
    };
    // `?uploads=` is signed with its `=` by some clients, without it by others.
    let mut queries = vec![write(false), write(true)];
    queries.dedup();
    let pairs = paths
        .iter()
        .flat_map(|path| queries.iter().map(move |query| format!("{path}{query}")));
    Ok(pairs.collect())
}

#[cfg(test)]
mod tests;
