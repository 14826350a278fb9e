//! Header checks that apply to every caller.
//!
//! ```text
//!   before the signature is verified      too large, repeated, two lengths           (check)
//!   after it                              repeated lists are joined                  (join)
//!                                         requests an unsupported feature            (check_supported)
//! ```
//! Always true: a header that would change what is stored, or who may read it, either takes effect
//! or is rejected with an error that names it. A known header with an unsupported value is a 400,
//! because some SDKs retry every 5xx. An unknown encryption or object lock header is a 501, as in
//! S3.

use http::header::{
    AUTHORIZATION, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_TYPE, DATE, EXPIRES, HOST,
    IF_MODIFIED_SINCE, IF_RANGE, IF_UNMODIFIED_SINCE, RANGE, TRANSFER_ENCODING,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use minikv_model::object::checksum::{Algorithm, ChecksumKind};
use minikv_model::object::header_search;
use minikv_model::object::moving;

use super::acl;
use super::encryption;
use super::error::WireError;
use super::lock;
use super::minio;

/// S3's limit on the headers of a request, names and values.
pub(crate) const MAX_HEADER_BYTES: usize = 8 << 10;

const METADATA: &str = "x-amz-meta-";

/// Headers that must have one value, because two parsers could pick different ones. The same
/// applies to most `x-amz-*` headers.
const SINGLE: [HeaderName; 10] = [
    CONTENT_DISPOSITION,
    CONTENT_LENGTH,
    CONTENT_TYPE,
    DATE,
    EXPIRES,
    HOST,
    IF_MODIFIED_SINCE,
    IF_RANGE,
    IF_UNMODIFIED_SINCE,
    RANGE,
];

/// Headers that frame a request, or of which a signature may cover only one value. They cannot
/// even be repeated with the same value.
const NEVER_REPEATED: [&str; 12] = [
    "content-length",
    "content-md5",
    "content-type",
    "date",
    "host",
    "x-amz-content-sha256",
    "x-amz-date",
    "x-amz-security-token",
    // Free text: two copies of `a` have the same signature as the valid value `a,a`.
    "x-amz-copy-source",
    "x-amz-server-side-encryption-aws-kms-key-id",
    "x-amz-tagging",
    "x-amz-website-redirect-location",
];

/// `x-amz-*` headers that are lists, besides user metadata.
const LISTS: [&str; 2] = [
    "x-amz-object-attributes",
    "x-amz-optional-object-attributes",
];

/// A header's contribution to the request size. `Authorization` is not counted, because it repeats
/// every header name. User metadata is counted without its prefix, as in S3. As a result, the
/// number of metadata headers does not matter.
fn size(name: &HeaderName, value: &HeaderValue) -> usize {
    if *name == AUTHORIZATION {
        return 0;
    }
    let name = name.as_str();
    name.strip_prefix(METADATA).unwrap_or(name).len() + value.len()
}

/// Checks that the headers are well-formed.
pub fn check(headers: &HeaderMap) -> Result<(), WireError> {
    let bytes: usize = headers.iter().map(|(name, value)| size(name, value)).sum();
    // `import --move` adds its header to the client's.
    let of_move = || {
        header_search::find(headers, moving::HEADER).map_or(0, |it| moving::HEADER.len() + it.len())
    };
    if bytes > MAX_HEADER_BYTES && bytes - of_move() > MAX_HEADER_BYTES {
        let message = "Your request header and query parameters section exceed the maximum allowed request header section size.";
        return Err(WireError::bad("RequestHeaderSectionTooLarge", message)
            .detail("MaxSizeAllowed", MAX_HEADER_BYTES.to_string()));
    }
    if headers.contains_key(CONTENT_LENGTH) && headers.contains_key(TRANSFER_ENCODING) {
        return Err(WireError::invalid(
            "Content-Length and Transfer-Encoding must not both be sent.",
        ));
    }
    // The number of values and names differs only if a name is repeated.
    if headers.len() == headers.keys_len() {
        return Ok(());
    }
    for name in headers.keys() {
        let text = name.as_str();
        let mut values = headers.get_all(name).iter();
        let first = values.next();
        if is_single(name)
            && values.any(|value| Some(value) != first || NEVER_REPEATED.contains(&text))
        {
            return Err(WireError::invalid(format!(
                "The header {text} was sent more than once."
            )));
        }
    }
    Ok(())
}

fn is_single(name: &HeaderName) -> bool {
    let text = name.as_str();
    SINGLE.contains(name)
        || text == "content-md5"
        || (text.starts_with("x-amz-") && !text.starts_with(METADATA) && !LISTS.contains(&text))
}

/// Joins the values of each repeated list with commas, as S3 does, and drops the copies of a single
/// value.
pub fn join(headers: &mut HeaderMap) {
    if headers.len() == headers.keys_len() {
        return;
    }
    let names: Vec<HeaderName> = headers.keys().cloned().collect();
    for name in names {
        let mut values: Vec<&[u8]> = headers
            .get_all(&name)
            .iter()
            .map(|v| v.as_bytes())
            .collect();
        if values.len() < 2 {
            continue;
        }
        if is_single(&name) {
            values.dedup();
        }
        // Joining valid header values with a comma keeps them valid.
        if let Ok(joined) = HeaderValue::from_bytes(&values.join(&b","[..])) {
            headers.insert(name, joined);
        }
    }
}

/// Rejects headers that request features minikv does not support. Other unknown headers are
/// ignored.
pub fn check_supported(headers: &HeaderMap) -> Result<(), WireError> {
    for (name, value) in headers {
        minio::check_header(name.as_str(), value.as_bytes())?;
        let Some(rest) = name.as_str().strip_prefix("x-amz-") else {
            continue;
        };
        // The path of a WriteGetObjectResponse request is not a valid bucket name, so no other
        // check would name the operation.
        if rest == "request-route" {
            return Err(WireError::missing_operation("WriteGetObjectResponse"));
        }
        if rest.starts_with("rename-source") {
            return Err(WireError::missing_operation("RenameObject"));
        }
        let value = value.as_bytes();
        let shown = || format!("{name}: {}", String::from_utf8_lossy(value));
        // Whether the bucket allows this ACL is checked after the bucket lookup.
        if rest == "acl" && !acl::is_known(value) {
            return Err(acl::unknown(&shown()));
        }
        let is_known = match rest {
            "write-offset-bytes" => value.is_empty(),
            _ if rest.starts_with("server-side-encryption")
                || rest.starts_with("copy-source-server-side-encryption") =>
            {
                encryption::is_known(name.as_str())
            }
            _ if rest.starts_with("object-lock-") => lock::is_known(name.as_str()),
            _ => true,
        };
        if !is_known {
            // Omit the value, which could be an encryption key.
            return Err(WireError::not_implemented(&format!("the header {name}")));
        }
        let is_supported = match rest {
            "bucket-object-lock-enabled" => {
                value.eq_ignore_ascii_case(b"true") || value.eq_ignore_ascii_case(b"false")
            }
            "checksum-algorithm" => {
                std::str::from_utf8(value).is_ok_and(|v| Algorithm::by_name(v).is_some())
            }
            "checksum-type" => {
                std::str::from_utf8(value).is_ok_and(|v| ChecksumKind::by_name(v).is_some())
            }
            "checksum-mode" => true,
            _ if rest.starts_with("checksum-") => Algorithm::by_header(name.as_str()).is_some(),
            _ => true,
        };
        if !is_supported {
            return Err(WireError::unsupported(&shown()));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use http::HeaderValue;

    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in pairs {
            headers.append(*name, HeaderValue::try_from(*value).unwrap());
        }
        headers
    }

    /// The limit itself is accepted, but one more byte is not.
    #[test]
    fn headers_are_limited_to_8_kib() {
        let value = |len: usize| "v".repeat(len - "x-pad".len());
        assert_eq!(
            check(&headers(&[("x-pad", &value(MAX_HEADER_BYTES))])),
            Ok(())
        );
        let error = check(&headers(&[("x-pad", &value(MAX_HEADER_BYTES + 1))])).unwrap_err();
        assert_eq!(error.code, "RequestHeaderSectionTooLarge");
    }

    #[test]
    fn repeated_single_value_header_is_rejected() {
        for name in [
            "host",
            "content-length",
            "content-type",
            "content-md5",
            "range",
            "if-range",
            "x-amz-date",
            "x-amz-copy-source",
            "x-amz-content-sha256",
            "date",
        ] {
            let same = headers(&[(name, "a"), (name, "a")]);
            assert_eq!(
                check(&same).is_err(),
                NEVER_REPEATED.contains(&name),
                "{name}"
            );
            let twice = headers(&[(name, "a"), (name, "b")]);
            assert_eq!(check(&twice).unwrap_err().code, "InvalidRequest", "{name}");
        }
        let lists = headers(&[
            ("accept", "a"),
            ("accept", "b"),
            ("x-amz-optional-object-attributes", "a"),
            ("x-amz-optional-object-attributes", "b"),
            ("via", "a"),
            ("via", "b"),
        ]);
        assert_eq!(check(&lists), Ok(()));
    }

    #[test]
    fn repeated_lists_and_metadata_become_one_header() {
        let mut twice = headers(&[
            ("x-amz-meta-a", "1"),
            ("x-amz-meta-b", "3"),
            ("x-amz-meta-a", "2"),
            ("cache-control", "no-cache"),
            ("cache-control", "max-age=5"),
            ("if-match", "\"a\""),
            ("if-match", "\"b\""),
        ]);
        assert_eq!(check(&twice), Ok(()));
        join(&mut twice);
        for (name, value) in [
            ("x-amz-meta-a", "1,2"),
            ("x-amz-meta-b", "3"),
            ("cache-control", "no-cache,max-age=5"),
            ("if-match", "\"a\",\"b\""),
        ] {
            assert_eq!(twice[name], value);
        }
        assert_eq!(twice.len(), 4);
    }

    /// 2 KB of user metadata split over many headers stays under 8 KB, whatever their prefixes and
    /// the signature add.
    #[test]
    fn number_of_metadata_headers_does_not_matter() {
        let mut many = HeaderMap::new();
        for number in 0..500 {
            let name = HeaderName::try_from(format!("x-amz-meta-{number}")).unwrap();
            many.append(name, HeaderValue::from_static("v"));
        }
        let names: Vec<&str> = many.keys().map(HeaderName::as_str).collect();
        let authorization = HeaderValue::try_from(names.join(";")).unwrap();
        many.insert(AUTHORIZATION, authorization);
        assert_eq!(check(&many), Ok(()));
    }

    #[test]
    fn content_length_with_transfer_encoding_is_rejected() {
        assert!(
            check(&headers(&[
                ("content-length", "1"),
                ("transfer-encoding", "chunked")
            ]))
            .is_err()
        );
    }

    #[test]
    fn unsupported_header_is_rejected_and_named() {
        const ACL: &str = "AccessControlListNotSupported";
        for (name, value, code) in [
            ("x-amz-acl", "aws-exec-read", ACL),
            ("x-amz-object-lock-event", "x", "NotImplemented"),
            (
                "x-amz-server-side-encryption-customer-kez",
                "secret",
                "NotImplemented",
            ),
            ("x-amz-write-offset-bytes", "1", "NotImplemented"),
            (
                "x-amz-bucket-object-lock-enabled",
                "maybe",
                "InvalidRequest",
            ),
            ("x-amz-checksum-crc16", "x", "InvalidRequest"),
            ("x-amz-checksum-type", "HALF", "InvalidRequest"),
            ("x-amz-checksum-algorithm", "MD4", "InvalidRequest"),
        ] {
            let error = check_supported(&headers(&[(name, value)])).unwrap_err();
            assert_eq!(error.code, code, "{name}");
            assert_eq!(error.status == 501, code == "NotImplemented", "{name}");
            assert!(
                error.message.contains(name) && !error.message.contains("secret"),
                "{}",
                error.message
            );
        }
    }

    #[test]
    fn supported_and_harmless_headers_are_accepted() {
        let harmless = headers(&[
            ("x-amz-acl", "private"),
            ("x-amz-tagging", ""),
            ("x-amz-storage-class", "STANDARD_IA"),
            ("x-amz-mfa", "20899872 301749"),
            ("x-amz-checksum-crc32", "AAAAAA=="),
            ("x-amz-checksum-algorithm", "xxhash3"),
            ("x-amz-checksum-mode", "ENABLED"),
            ("x-amz-server-side-encryption", "AES256"),
            ("x-amz-server-side-encryption-customer-key", "secret"),
            (
                "x-amz-copy-source-server-side-encryption-customer-algorithm",
                "AES256",
            ),
            ("x-amz-meta-server-side-encryption", "x"),
            ("x-amz-sdk-checksum-algorithm", "SHA512"),
            ("x-amz-request-payer", "requester"),
            ("x-amz-meta-acl", "public-read"),
            ("x-amz-some-new-hint", "1"),
            ("x-amz-bucket-object-lock-enabled", "false"),
            ("x-amz-object-lock-mode", "COMPLIANCE"),
            ("x-amz-object-lock-legal-hold", "ON"),
        ]);
        assert_eq!(check_supported(&harmless), Ok(()));
        assert_eq!(
            check_supported(&headers(&[("x-amz-acl", "bucket-owner-full-control")])),
            Ok(())
        );
    }
}
