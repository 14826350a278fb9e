//! Part sizes, headers and XML bodies shared by import, replication and `minikv put`. No I/O.
//!
//! Elsewhere: reading the source and choosing what to copy (`ops::replication`, `minikv import`).

use http::header::IntoHeaderName;
use http::{HeaderMap, HeaderName, HeaderValue};
use minikv_model::auth::canonical::encode;
use minikv_model::object::complete_plan::MAX_PARTS;
use minikv_model::object::dates::rfc3339;
use minikv_model::object::lock::hold_name;

use super::xml::escaped;

pub const STORAGE_CLASS: HeaderName = HeaderName::from_static("x-amz-storage-class");
pub const ENCRYPTION: &str = "x-amz-server-side-encryption";
pub const TAG_COUNT: &str = "x-amz-tagging-count";
pub const REDIRECT: HeaderName = HeaderName::from_static("x-amz-website-redirect-location");
pub const LOCK_MODE: HeaderName = HeaderName::from_static("x-amz-object-lock-mode");
pub const LOCK_UNTIL: HeaderName = HeaderName::from_static("x-amz-object-lock-retain-until-date");
pub const LEGAL_HOLD: HeaderName = HeaderName::from_static("x-amz-object-lock-legal-hold");
const TAGGING: HeaderName = HeaderName::from_static("x-amz-tagging");
/// Holds the name of a header that `put` could not set. It is never sent.
const UNSENDABLE: HeaderName = HeaderName::from_static("x-minikv-unsendable");

pub const MIN_PART: u64 = 16 << 20;

/// The part size for an object of `total` bytes that has no usable parts of its own.
pub fn part_size(total: u64) -> u64 {
    total.div_ceil(u64::from(MAX_PARTS)).max(MIN_PART)
}

/// The name of a header that cannot be sent. Its value is left out, because it may be confidential.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("cannot send the header `{}`: it contains a character that HTTP does not allow", .0.escape_debug())]
pub struct InvalidHeader(pub(crate) String);

/// Like `put`, but fails immediately, and also checks the name.
pub(crate) fn try_put(
    out: &mut HeaderMap,
    name: impl AsRef<str>,
    value: &str,
) -> Result<(), InvalidHeader> {
    let name: &str = name.as_ref();
    let (Ok(parsed), Ok(value)) = (
        HeaderName::try_from(name),
        HeaderValue::from_bytes(value.as_bytes()),
    ) else {
        return Err(InvalidHeader(name.to_owned()));
    };
    out.insert(parsed, value);
    Ok(())
}

/// Sets a header. If the value is invalid, a request with these headers fails when it is sent.
pub fn put(out: &mut HeaderMap, name: impl IntoHeaderName, value: &str) {
    match HeaderValue::from_bytes(value.as_bytes()) {
        Ok(value) => drop(out.insert(name, value)),
        Err(_) => {
            let name = out.entry(name).key().clone();
            out.insert(UNSENDABLE, HeaderValue::from(name));
        }
    }
}

/// Fails if `put` was given an invalid value.
pub(crate) fn check_sendable(headers: &HeaderMap) -> Result<(), InvalidHeader> {
    match headers.get(UNSENDABLE) {
        Some(name) => Err(InvalidHeader(
            String::from_utf8_lossy(name.as_bytes()).into_owned(),
        )),
        None => Ok(()),
    }
}

/// Sets the headers for the tags and lock of a new version. `retention` is the mode and the
/// retain-until time, in ms since 1970.
pub fn put_attributes<'a>(
    out: &mut HeaderMap,
    tags: impl Iterator<Item = (&'a str, &'a str)>,
    retention: Option<(&str, u64)>,
    is_held: bool,
) {
    let pair = |(key, value)| format!("{}={}", encode(key, false), encode(value, false));
    let tags: Vec<String> = tags.map(pair).collect();
    if !tags.is_empty() {
        put(out, TAGGING, &tags.join("&"));
    }
    if let Some((mode, until_ms)) = retention {
        put(out, LOCK_MODE, mode);
        put(out, LOCK_UNTIL, &rfc3339(until_ms));
    }
    if is_held {
        put(out, LEGAL_HOLD, hold_name(true));
    }
}

/// The body of PutObjectTagging.
pub fn tagging_xml<'a>(tags: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let tag = |(key, value)| {
        let (key, value) = (escaped(key), escaped(value));
        format!("<Tag><Key>{key}</Key><Value>{value}</Value></Tag>")
    };
    let tags: String = tags.map(tag).collect();
    format!("<Tagging><TagSet>{tags}</TagSet></Tagging>")
}

/// The body of PutObjectRetention. `None` removes the retention.
pub fn retention_xml(retention: Option<(&str, u64)>) -> String {
    let fields = retention.map(|(mode, until_ms)| {
        let (mode, until) = (escaped(mode), rfc3339(until_ms));
        format!("<Mode>{mode}</Mode><RetainUntilDate>{until}</RetainUntilDate>")
    });
    format!("<Retention>{}</Retention>", fields.unwrap_or_default())
}

/// The body of PutObjectLegalHold.
pub fn legal_hold_xml(on: bool) -> String {
    format!("<LegalHold><Status>{}</Status></LegalHold>", hold_name(on))
}

/// The prefix under which SeaweedFS lists only the versions of `key`. With `key` itself as the prefix,
/// keys such as `key/1` can fill the first page, and no later page has `key`. `None` if it is too long.
pub fn seaweedfs_versions_folder(key: &str) -> Option<String> {
    Some(format!("{key}.versions")).filter(|prefix| prefix.len() <= 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_value_makes_a_request_unsendable() {
        let request = || crate::outbound::store::StoreRequest::service(http::Method::PUT);
        let mut copied = HeaderMap::new();
        put(&mut copied, "expires", "a\nb");
        for invalid in [request().headers(copied), request().header("expires", "\0")] {
            assert_eq!(
                check_sendable(&invalid.headers),
                Err(InvalidHeader("expires".to_owned()))
            );
        }
        assert_eq!(
            check_sendable(&request().header("expires", "ü").headers),
            Ok(())
        );
    }

    #[test]
    fn documents_escape_tags_and_can_remove_a_retention() {
        assert_eq!(
            tagging_xml([("a&b", "<")].into_iter()),
            "<Tagging><TagSet><Tag><Key>a&amp;b</Key><Value>&lt;</Value></Tag></TagSet></Tagging>"
        );
        assert_eq!(retention_xml(None), "<Retention></Retention>");
    }
}
