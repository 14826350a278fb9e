//! Maps an object's headers at the source to the headers of the request that stores it at the
//! destination. No I/O.
//!
//! ```text
//!   Content-*, Cache-Control, Expires, x-amz-meta-*, redirect                 as they are
//!   storage class                                                            as a label, if we know it
//!   encrypted by the source                                                  encrypted here (AES256)
//!   checksum                                                                 checked and kept
//!   Last-Modified                                                            x-amz-meta-mtime, if not already set
//! ```
//! `mtime` is in fractional seconds since 1970. rclone writes and reads it, so its next sync finds
//! nothing to copy.
//!
//! Elsewhere: tags, retention and legal hold (`attributes`).

use http::header::{AsHeaderName, CONTENT_ENCODING};
use http::{HeaderMap, HeaderName, HeaderValue};
use minikv_model::object::checksum::{Algorithm, ChecksumKind};
use minikv_model::object::dates;
use minikv_model::object::labels::Labels;
use minikv_model::object::metadata;
use minikv_model::object::record::{ContentHeaders, header_text};
use minikv_model::object::replica;
use minikv_service::outbound::copy::{ENCRYPTION, REDIRECT, STORAGE_CLASS, put};

use super::plan::Dated;
use super::transfer::length;

pub(crate) const MTIME: &str = "x-amz-meta-mtime";
const CUSTOMER_KEY: &str = "x-amz-server-side-encryption-customer-algorithm";
const CHECKSUM: &str = "x-amz-checksum-";
const CHECKSUM_TYPE: &str = "x-amz-checksum-type";
const STORED_ENCODING: &str = "x-goog-stored-content-encoding";

pub fn text(headers: &HeaderMap, name: impl AsHeaderName) -> Option<&str> {
    headers.get(name).and_then(|value| value.to_str().ok())
}

/// Headers of the PUT, or of the start of an upload. `modified_ms` is the object's date at the source.
pub fn to_store(source: &HeaderMap, modified_ms: u64) -> HeaderMap {
    let mut out = HeaderMap::new();
    ContentHeaders::of_request(source).write_to(&mut out);
    // Some stores keep `aws-chunked`, although it applied only to the upload.
    let chunked = |encoding: &&str| encoding.contains("aws-chunked");
    if let Some(encoding) = text(source, "content-encoding").filter(chunked) {
        let own = encoding.split(',').map(str::trim);
        let own: Vec<&str> = own.filter(|word| *word != "aws-chunked").collect();
        out.remove(CONTENT_ENCODING);
        if !own.is_empty() {
            put(&mut out, "content-encoding", &own.join(", "));
        }
    }
    let mut metadata_bytes = 0;
    for name in source.keys() {
        let Some(short) = name.as_str().strip_prefix("x-amz-meta-") else {
            continue;
        };
        // Omit the replica marker, because the copy is an independent object.
        if short == replica::NAME {
            continue;
        }
        // Repeated headers are joined with a comma.
        let values = source.get_all(name).iter();
        let values = values.map(|value| header_text(value.as_bytes()).0);
        let value = metadata::decode(&values.collect::<Vec<_>>().join(","));
        metadata_bytes += short.len() + value.len();
        put(&mut out, name, &metadata::encode(&value));
    }
    let mtime = mtime(modified_ms);
    let room = metadata::MAX_BYTES.saturating_sub(metadata_bytes);
    if !out.contains_key(MTIME) && room >= "mtime".len() + mtime.len() {
        put(&mut out, MTIME, &mtime);
    }
    if let Some(location) = source.get(REDIRECT) {
        out.insert(REDIRECT, location.clone());
    }
    if let Some(class) = text(source, STORAGE_CLASS).filter(|class| is_known_class(class)) {
        put(&mut out, STORAGE_CLASS, class);
    }
    if text(source, ENCRYPTION).is_some() {
        put(&mut out, ENCRYPTION, "AES256");
    }
    out
}

/// Adapts the result of `to_store` to a version that keeps its time and ETag.
pub(crate) fn for_preserving(source: &HeaderMap, out: &mut HeaderMap) {
    if !source.contains_key(MTIME) {
        out.remove(MTIME);
    }
    // With SSE-S3, clients would compare the preserved ETag with the MD5 of the content.
    if has_opaque_etag(source) {
        put(out, ENCRYPTION, "aws:kms");
    }
}

/// The object's modification time. The listing's value is more precise, and is used if it falls in
/// the same second.
pub fn modified_ms(source: &HeaderMap, listed_ms: u64) -> u64 {
    match text(source, "last-modified").and_then(dates::parse_http_date) {
        Some(seconds) if seconds != listed_ms / 1_000 => seconds * 1_000,
        _ => listed_ms,
    }
}

/// Whether minikv supports this storage class as a label. Objects of other classes become STANDARD.
pub(crate) fn is_known_class(class: &str) -> bool {
    Labels::new(Some(class), None).is_ok()
}

/// The checksum of the whole object: header and value. A composite checksum (`…-3`) covers the
/// parts of an upload instead.
pub fn checksum(source: &HeaderMap) -> Option<(HeaderName, HeaderValue)> {
    let is_whole = |value: &HeaderValue| {
        text(source, CHECKSUM_TYPE) != Some("COMPOSITE") && !value.as_bytes().contains(&b'-')
    };
    let mut all = source.iter().filter(|(name, _)| is_checksum(name));
    let (name, value) = all.find(|(_, value)| is_whole(value))?;
    Some((name.clone(), value.clone()))
}

/// Algorithm and type of the checksum for a multipart copy of the object.
pub(crate) fn upload_checksum(source: &HeaderMap) -> Option<(Algorithm, ChecksumKind)> {
    let (algorithm, value) = source
        .iter()
        .find_map(|(name, value)| Some((Algorithm::by_header(name.as_str())?, value)))?;
    let kind = match text(source, CHECKSUM_TYPE).and_then(ChecksumKind::by_name) {
        Some(kind) => kind,
        None if value.as_bytes().contains(&b'-') => ChecksumKind::Composite,
        None => ChecksumKind::FullObject,
    };
    // Garage sends neither a type nor a part count, and an object may be too large for a single PUT.
    let kind = if algorithm.allows(kind) {
        kind
    } else {
        algorithm.default_kind()
    };
    Some((algorithm, kind))
}

/// Whether the store may have decompressed an object that it lists with `listed` bytes. Google Cloud
/// Storage does so unless the client accepts gzip.
pub(crate) fn may_be_decompressed(response: &HeaderMap, listed: u64) -> bool {
    !response.contains_key(CONTENT_ENCODING)
        && (length(response) != Some(listed) || text(response, STORED_ENCODING) == Some("gzip"))
}

/// Whether a response is in gzip because the object is, and not because a proxy has compressed it.
pub(crate) fn is_stored_gzip(response: &HeaderMap, listed: u64) -> bool {
    text(response, CONTENT_ENCODING).is_some_and(|encoding| encoding.contains("gzip"))
        && (length(response) == Some(listed) || text(response, STORED_ENCODING) == Some("gzip"))
}

pub fn is_checksum(name: &HeaderName) -> bool {
    name.as_str().starts_with(CHECKSUM) && name.as_str() != CHECKSUM_TYPE
}

/// Extracts the information that decides between two differing versions of a key.
pub fn dated(headers: &HeaderMap) -> Dated {
    Dated {
        mtime_ms: text(headers, MTIME).and_then(read_mtime),
        is_opaque: has_opaque_etag(headers),
    }
}

/// Whether the ETag is not an MD5 of the content.
pub(crate) fn has_opaque_etag(headers: &HeaderMap) -> bool {
    text(headers, ENCRYPTION).is_some_and(|how| how != "AES256")
        || headers.contains_key(CUSTOMER_KEY)
}

/// Formats a time in milliseconds as fractional seconds, such as `1700000000.123`.
fn mtime(ms: u64) -> String {
    match (ms / 1_000, ms % 1_000) {
        (seconds, 0) => seconds.to_string(),
        (seconds, fraction) => format!("{seconds}.{fraction:03}"),
    }
}

fn read_mtime(text: &str) -> Option<u64> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits: String = fraction.chars().chain("000".chars()).take(3).collect();
    seconds
        .parse::<u64>()
        .ok()?
        .checked_mul(1_000)?
        .checked_add(digits.parse().ok()?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let pair = |(name, value): &(&'static str, &str)| {
            let value = HeaderValue::from_bytes(value.as_bytes()).unwrap();
            (HeaderName::from_static(name), value)
        };
        pairs.iter().map(pair).collect()
    }

    #[test]
    fn client_set_headers_are_preserved() {
        let same = [
            ("content-type", "text/plain"),
            ("content-disposition", "attachment; filename=\"ä.txt\""),
            ("content-encoding", "gzip"),
            ("cache-control", "no-cache"),
            ("content-language", "de"),
            ("expires", "0"),
            ("x-amz-meta-colour", "=?UTF-8?B?w6Q=?="),
            ("x-amz-meta-mtime", "12.5"),
            ("x-amz-website-redirect-location", "/thère"),
            ("x-amz-storage-class", "STANDARD_IA"),
        ];
        let other = [
            ("x-amz-request-id", "1"),
            ("etag", "\"e\""),
            ("server", "S"),
        ];
        let sent = to_store(&headers(&[&same[..], &other].concat()), 7);
        assert_eq!(sent, headers(&same));
    }

    #[test]
    fn latin1_header_keeps_its_bytes() {
        let name = HeaderValue::from_bytes(b"attachment; filename=\"\xe4.txt\"").unwrap();
        let source = HeaderMap::from_iter([(http::header::CONTENT_DISPOSITION, name.clone())]);
        assert_eq!(to_store(&source, 7)["content-disposition"], name);
    }

    #[test]
    fn unsupported_header_values_are_dropped_or_replaced() {
        let source = [
            ("x-amz-storage-class", "WARM-TIER"),
            ("x-amz-server-side-encryption", "aws:kms"),
            ("content-encoding", "gzip,aws-chunked"),
        ];
        let kept = [
            ("content-encoding", "gzip"),
            ("x-amz-server-side-encryption", "AES256"),
            ("x-amz-meta-mtime", "1.007"),
        ];
        assert_eq!(to_store(&headers(&source), 1_007), headers(&kept));
        // The metadata is too large to add a date.
        let full = "v".repeat(2040);
        let full = headers(&[("x-amz-meta-a", &full)]);
        assert_eq!(to_store(&full, 7), full);
    }

    #[test]
    fn dates_are_read_as_tools_write_them() {
        for (text, ms) in [
            ("1700000000", Some(1_700_000_000_000)),
            ("1700000000.5", Some(1_700_000_000_500)),
            ("1700000000.123456789", Some(1_700_000_000_123)),
            ("2023-11-14", None),
            ("1.x", None),
        ] {
            assert_eq!(read_mtime(text), ms, "{text}");
        }
        assert_eq!(
            read_mtime(&mtime(1_700_000_000_120)),
            Some(1_700_000_000_120)
        );
    }

    #[test]
    fn composite_checksum_is_not_used_for_the_whole_object() {
        let whole = headers(&[("x-amz-checksum-crc32", "AAAAAA==")]);
        assert!(checksum(&whole).is_some());
        let of_parts = headers(&[("x-amz-checksum-sha256", "AAAA-2")]);
        assert_eq!(checksum(&of_parts), None);
        assert_eq!(
            upload_checksum(&of_parts),
            Some((Algorithm::Sha256, ChecksumKind::Composite))
        );
    }

    #[test]
    fn upload_gets_a_checksum_type_that_its_algorithm_allows() {
        use ChecksumKind::{Composite, FullObject};
        for (algorithm, value, stated, expected) in [
            (Algorithm::Sha1, "AAAA", "", Composite),
            (Algorithm::Sha256, "AAAA", "FULL_OBJECT", Composite),
            (Algorithm::Crc32, "AAAA-2", "", Composite),
            (Algorithm::Crc32, "AAAA", "COMPOSITE", Composite),
            (Algorithm::Crc32c, "AAAA", "", FullObject),
            (Algorithm::Crc64Nvme, "AAAA-2", "", FullObject),
        ] {
            let source = headers(&[
                ("x-amz-checksum-algorithm", algorithm.name()),
                (algorithm.header(), value),
                (CHECKSUM_TYPE, stated),
            ]);
            assert_eq!(upload_checksum(&source), Some((algorithm, expected)));
        }
    }

    #[test]
    fn gzip_is_kept_only_if_the_object_is_stored_in_it() {
        let (gzip, stored) = (("content-encoding", "gzip"), (STORED_ENCODING, "gzip"));
        let (same, other) = (("content-length", "7"), ("content-length", "9"));
        for (response, is_decompressed, is_stored) in [
            (vec![same], false, false),
            (vec![], true, false),
            (vec![other], true, false),
            (vec![same, stored], true, false),
            (vec![gzip, same], false, true),
            (vec![gzip, stored], false, true),
            (vec![gzip, other], false, false),
            (vec![gzip], false, false),
        ] {
            let head = headers(&response);
            let found = (may_be_decompressed(&head, 7), is_stored_gzip(&head, 7));
            assert_eq!(found, (is_decompressed, is_stored), "{response:?}");
        }
    }
}
