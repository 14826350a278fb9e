//! Processes a request's query after its signature is verified: which parameters become headers,
//! and which are passed on.
//!
//! Always true: Signature Version 2 signs only some parameters, and no unsigned parameter can
//! change the operation.

use http::{HeaderMap, Uri};
use minikv_model::auth::claim::Version;
use minikv_model::auth::signature_v2;
use minikv_model::auth::{absent_headers, canonical};

use crate::error::WireError;
use crate::header_rules;
use crate::inputs::{self, Empty};

/// Whether a parameter affects only the presentation of the response.
fn is_harmless(name: &str) -> bool {
    inputs::parameter(name) == Some(Empty::Absent)
}

/// Rejects a Version 2 request if unsigned parameters would select the operation.
pub(crate) fn refuse_unsigned(query: &[(String, String)]) -> Result<(), WireError> {
    for (name, _) in query {
        let name = name.as_str();
        let is_signed = signature_v2::covers(name);
        if is_signed || is_harmless(name) || inputs::parameter(name).is_none() {
            continue;
        }
        let message = format!(
            "Signature Version 2 does not allow the query parameter {name}. Sign with AWS4-HMAC-SHA256; in boto3 with Config(signature_version=\"s3v4\")."
        );
        return Err(WireError::invalid(message));
    }
    Ok(())
}

/// Removes unknown parameters that Version 2 has not signed.
pub(crate) fn drop_unsigned(query: &mut Vec<(String, String)>) {
    query.retain(|(name, _)| signature_v2::covers(name) || is_harmless(name));
}

/// Removes the signature from the query of a presigned URL, and converts parameters that are signed
/// like headers into headers: `x-amz-*`, those that Version 4 lists as signed headers, and with
/// Version 2 `content-type` and `content-md5`.
///
/// Drops checksums that Version 4 does not list, because SDKs put the checksum of an empty body
/// into presigned upload URLs (aws-sdk-js-v3 #6994) and S3 ignores it.
pub(crate) fn take_out_signature(
    query: &mut Vec<(String, String)>,
    headers: &mut HeaderMap,
    version: Version,
) -> Result<(), WireError> {
    const SIGNATURE: [&str; 6] = [
        "x-amz-algorithm",
        "x-amz-credential",
        "x-amz-date",
        "x-amz-expires",
        "x-amz-signedheaders",
        "x-amz-signature",
    ];
    absent_headers::apply_query(headers, query);
    let mut kept = Vec::with_capacity(query.len());
    for (name, value) in query.drain(..) {
        let lower = name.to_ascii_lowercase();
        let is_v2 = version == Version::V2;
        if is_v2 && ["AWSAccessKeyId", "Signature", "Expires"].contains(&name.as_str()) {
            continue;
        }
        let counts_as_header = lower.starts_with("x-amz-")
            || is_v2 && (lower == "content-type" || lower == "content-md5");
        if !counts_as_header {
            kept.push((name, value));
            continue;
        }
        if SIGNATURE.contains(&lower.as_str())
            || !is_v2 && lower.starts_with("x-amz-checksum-")
            || lower == "x-amz-sdk-checksum-algorithm"
        {
            continue;
        }
        let invalid =
            || WireError::invalid(format!("The query parameter {name} is not a valid header."));
        let (header, value) = absent_headers::as_header(&lower, &value).ok_or_else(invalid)?;
        if headers.get(&header).is_some_and(|there| *there != value) {
            return Err(WireError::invalid(format!(
                "{header} was sent as a header and as a query parameter, and they differ."
            )));
        }
        headers.insert(header, value);
    }
    *query = kept;
    // A long token must not count against the size limit.
    headers.remove("x-amz-security-token");
    header_rules::check(headers)
}

/// An empty `prefix` or `delimiter` does not affect a listing, but policies can match it:
/// `"s3:prefix": ["", "home/"]`.
pub(crate) fn empty_listing_keys(query: &[(String, String)]) -> Vec<(String, String)> {
    let empty = query.iter().filter(|(_, value)| value.is_empty());
    let keys = empty.filter(|(name, _)| name == "prefix" || name == "delimiter");
    keys.cloned().collect()
}

/// The URI with the remaining query.
pub fn rebuild(uri: &Uri, query: &[(String, String)]) -> Result<Uri, WireError> {
    let query = canonical::query(query, "");
    let text = if query.is_empty() {
        uri.path().to_owned()
    } else {
        format!("{}?{query}", uri.path())
    };
    text.parse()
        .map_err(|_| WireError::bad("InvalidURI", "Couldn't parse the specified URI."))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use http::HeaderValue;

    use super::*;

    fn pairs(query: &str) -> Vec<(String, String)> {
        canonical::query_pairs(query).unwrap()
    }

    #[test]
    fn presigned_parameters_become_headers_except_the_signature() {
        let mut query = pairs(
            "X-Amz-Algorithm=a&X-Amz-Signature=s&X-Amz-Expires=1&x-id=PutObject&x-amz-meta-a=b&X-Amz-Acl=aws-exec-read&x-amz-checksum-crc32=AAAAAA%3D%3D&versionId=1",
        );
        let mut headers = HeaderMap::new();
        take_out_signature(&mut query, &mut headers, Version::V4).unwrap();
        assert_eq!(query, pairs("x-id=PutObject&versionId=1"));
        assert_eq!(headers.len(), 2);
        assert_eq!(headers["x-amz-meta-a"], "b");
        assert_eq!(
            header_rules::check_supported(&headers).unwrap_err().code,
            "AccessControlListNotSupported",
            "it is validated like a header"
        );
    }

    #[test]
    fn header_and_parameter_with_the_same_name_must_agree() {
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-meta-a", HeaderValue::from_static("b"));
        assert!(
            take_out_signature(&mut pairs("x-amz-meta-a=b"), &mut headers, Version::V4).is_ok()
        );
        assert!(
            take_out_signature(&mut pairs("x-amz-meta-a=c"), &mut headers, Version::V4).is_err()
        );
        assert!(
            take_out_signature(
                &mut pairs("x-amz-meta-a=%0d%0ax"),
                &mut HeaderMap::new(),
                Version::V4
            )
            .is_err()
        );
    }

    #[test]
    fn version_2_parameters_become_headers_except_the_signature() {
        let mut query = pairs(
            "AWSAccessKeyId=a&Signature=s&Expires=1&content-type=text%2Fplain&Content-MD5=m&x-amz-meta-a=b&versionId=1",
        );
        let mut headers = HeaderMap::new();
        take_out_signature(&mut query, &mut headers, Version::V2).unwrap();
        assert_eq!(query, pairs("versionId=1"));
        assert_eq!(headers["content-type"], "text/plain");
        assert_eq!(headers["content-md5"], "m");
        assert_eq!(headers["x-amz-meta-a"], "b");
        assert_eq!(headers.len(), 3);
    }

    /// A presigned upload URL must not be able to lock an object, or do anything else that its
    /// signer did not intend.
    #[test]
    fn unsigned_version_2_parameters_cannot_select_an_operation() {
        for name in [
            "retention",
            "legal-hold",
            "encryption",
            "publicAccessBlock",
            "attributes",
            "ownershipControls",
            "renameObject",
            "append",
        ] {
            let error = refuse_unsigned(&pairs(&format!("versionId=1&{name}"))).unwrap_err();
            assert!(error.message.contains(name), "{}", error.message);
        }
        let mut query =
            pairs("uploads&prefix=a&list-type=2&response-expires=x&utm=1&x-id=PutObject");
        refuse_unsigned(&query).unwrap();
        drop_unsigned(&mut query);
        assert_eq!(
            query,
            pairs("uploads&prefix=a&list-type=2&response-expires=x")
        );
    }
}
