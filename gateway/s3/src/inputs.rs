//! Every S3 header, query parameter and form field, and what an empty value means for each.
//!
//! Templates and SDKs send `x-amz-security-token:` or `?prefix=` when they have no value. An empty
//! value is treated as absent, unless it could affect what is written, deleted or protected. For
//! example, an empty `versionId` could delete the wrong version. For reads, `front::spelling`
//! drops such values first.
//!
//! Always true: the signature is verified first, over the request as it was sent.
//!
//! Not in the tables: `x-amz-meta-*`, whose empty values are stored, and the headers of
//! WriteGetObjectResponse.

use http::HeaderMap;

use self::Empty::{Absent, Refused, Value};
use super::error::WireError;
use super::route_table::{OTHERS, SUB_RESOURCES};

/// What an empty value means.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Empty {
    /// The same as if it had not been sent.
    Absent,
    /// A bad request.
    Refused,
    /// Treated like any other value, and validated where it is used.
    Value,
}

/// Lowercase and sorted.
pub const HEADERS: [(&str, Empty); 97] = [
    ("cache-control", Absent),
    ("content-disposition", Absent),
    ("content-encoding", Absent),
    ("content-language", Absent),
    ("content-length", Value),
    ("content-md5", Value),
    ("content-type", Absent),
    ("date", Absent),
    ("expires", Absent),
    ("if-match", Refused),
    ("if-modified-since", Refused),
    ("if-none-match", Refused),
    ("if-range", Refused),
    ("if-unmodified-since", Refused),
    ("range", Absent),
    ("x-amz-acl", Absent),
    ("x-amz-bucket-namespace", Absent),
    ("x-amz-bucket-object-lock-enabled", Refused),
    ("x-amz-bucket-object-lock-token", Absent),
    ("x-amz-bypass-governance-retention", Absent),
    ("x-amz-checksum-algorithm", Absent),
    ("x-amz-checksum-crc32", Value),
    ("x-amz-checksum-crc32c", Value),
    ("x-amz-checksum-crc64nvme", Value),
    ("x-amz-checksum-md5", Value),
    ("x-amz-checksum-mode", Absent),
    ("x-amz-checksum-sha1", Value),
    ("x-amz-checksum-sha256", Value),
    ("x-amz-checksum-sha512", Value),
    ("x-amz-checksum-type", Absent),
    ("x-amz-checksum-xxhash128", Value),
    ("x-amz-checksum-xxhash3", Value),
    ("x-amz-checksum-xxhash64", Value),
    ("x-amz-client-token", Absent),
    ("x-amz-confirm-remove-self-bucket-access", Absent),
    ("x-amz-content-sha256", Value),
    ("x-amz-copy-source", Refused),
    ("x-amz-copy-source-if-match", Refused),
    ("x-amz-copy-source-if-modified-since", Refused),
    ("x-amz-copy-source-if-none-match", Refused),
    ("x-amz-copy-source-if-unmodified-since", Refused),
    ("x-amz-copy-source-range", Refused),
    (
        "x-amz-copy-source-server-side-encryption-customer-algorithm",
        Refused,
    ),
    (
        "x-amz-copy-source-server-side-encryption-customer-key",
        Refused,
    ),
    (
        "x-amz-copy-source-server-side-encryption-customer-key-md5",
        Refused,
    ),
    ("x-amz-create-session-mode", Absent),
    ("x-amz-date", Absent),
    ("x-amz-decoded-content-length", Absent),
    ("x-amz-expected-bucket-owner", Refused),
    ("x-amz-grant-full-control", Absent),
    ("x-amz-grant-read", Absent),
    ("x-amz-grant-read-acp", Absent),
    ("x-amz-grant-write", Absent),
    ("x-amz-grant-write-acp", Absent),
    ("x-amz-if-match-initiated-time", Refused),
    ("x-amz-if-match-last-modified-time", Refused),
    ("x-amz-if-match-size", Refused),
    ("x-amz-max-parts", Absent),
    ("x-amz-metadata-directive", Absent),
    ("x-amz-mfa", Absent),
    ("x-amz-mp-object-size", Refused),
    ("x-amz-object-annotation-directive", Absent),
    ("x-amz-object-attributes", Absent),
    ("x-amz-object-if-match", Refused),
    ("x-amz-object-lock-event-hold", Refused),
    ("x-amz-object-lock-event-hold-duration-days", Refused),
    ("x-amz-object-lock-event-hold-duration-years", Refused),
    ("x-amz-object-lock-legal-hold", Refused),
    ("x-amz-object-lock-mode", Refused),
    ("x-amz-object-lock-retain-until-date", Refused),
    ("x-amz-object-ownership", Absent),
    ("x-amz-optional-object-attributes", Absent),
    ("x-amz-part-number-marker", Absent),
    ("x-amz-rename-source", Refused),
    ("x-amz-rename-source-if-match", Refused),
    ("x-amz-rename-source-if-modified-since", Refused),
    ("x-amz-rename-source-if-none-match", Refused),
    ("x-amz-rename-source-if-unmodified-since", Refused),
    ("x-amz-request-payer", Absent),
    ("x-amz-sdk-checksum-algorithm", Absent),
    ("x-amz-security-token", Absent),
    ("x-amz-server-side-encryption", Refused),
    ("x-amz-server-side-encryption-aws-kms-key-id", Absent),
    ("x-amz-server-side-encryption-bucket-key-enabled", Absent),
    ("x-amz-server-side-encryption-context", Absent),
    ("x-amz-server-side-encryption-customer-algorithm", Refused),
    ("x-amz-server-side-encryption-customer-key", Refused),
    ("x-amz-server-side-encryption-customer-key-md5", Refused),
    ("x-amz-skip-destination-validation", Absent),
    ("x-amz-source-expected-bucket-owner", Refused),
    ("x-amz-storage-class", Absent),
    ("x-amz-tagging", Absent),
    ("x-amz-tagging-directive", Absent),
    ("x-amz-trailer", Absent),
    ("x-amz-transition-default-minimum-object-size", Absent),
    ("x-amz-website-redirect-location", Absent),
    ("x-amz-write-offset-bytes", Refused),
];

/// Query parameters that have a value.
const ARGUMENTS: [(&str, Empty); 33] = [
    ("annotation-prefix", Absent),
    ("annotationName", Refused),
    ("bucket-region", Absent),
    ("continuation-token", Absent),
    ("delimiter", Absent),
    ("encoding-type", Absent),
    ("fetch-owner", Absent),
    ("id", Refused),
    ("key-marker", Absent),
    ("list-type", Absent),
    ("marker", Absent),
    ("max-annotation-results", Absent),
    ("max-buckets", Absent),
    ("max-directory-buckets", Absent),
    ("max-keys", Absent),
    ("max-parts", Absent),
    ("max-uploads", Absent),
    ("metadata", Absent),
    ("part-number-marker", Absent),
    ("partNumber", Refused),
    ("prefix", Absent),
    ("response-cache-control", Absent),
    ("response-content-disposition", Absent),
    ("response-content-encoding", Absent),
    ("response-content-language", Absent),
    ("response-content-type", Absent),
    ("response-expires", Absent),
    ("select-type", Absent),
    ("start-after", Absent),
    ("upload-id-marker", Absent),
    ("uploadId", Refused),
    ("version-id-marker", Absent),
    ("versionId", Refused),
];

/// All query parameters, sorted: `ARGUMENTS`, and those that select an operation, such as `?acl`.
pub const PARAMETERS: [(&str, Empty); ARGUMENTS.len() + SUB_RESOURCES.len() + OTHERS.len()] = {
    let mut table = [("", Value); _];
    let mut next = 0;
    while next < table.len() {
        table[next] = match next.checked_sub(ARGUMENTS.len()) {
            None => ARGUMENTS[next],
            Some(at) if at < OTHERS.len() => (OTHERS[at].0, Value),
            Some(at) => (SUB_RESOURCES[at - OTHERS.len()].name, Value),
        };
        // Insertion sort, because `sort` and `Ord` are not available in constants.
        let mut at = next;
        while at > 0 && precedes(table[at].0.as_bytes(), table[at - 1].0.as_bytes()) {
            table.swap(at, at - 1);
            at -= 1;
        }
        next += 1;
    }
    table
};

const fn precedes(left: &[u8], right: &[u8]) -> bool {
    match (left, right) {
        ([a, left @ ..], [b, right @ ..]) => *a < *b || (*a == *b && precedes(left, right)),
        _ => !right.is_empty(),
    }
}

/// Form fields, other than those named like a header. Lowercase and sorted.
pub const FIELDS: [(&str, Empty); 13] = [
    ("acl", Absent),
    ("awsaccesskeyid", Absent),
    ("bucket", Absent),
    ("key", Refused),
    ("policy", Absent),
    ("redirect", Absent),
    ("signature", Absent),
    ("success_action_redirect", Absent),
    ("success_action_status", Absent),
    ("tagging", Absent),
    ("x-amz-algorithm", Absent),
    ("x-amz-credential", Absent),
    ("x-amz-signature", Absent),
];

fn find(table: &[(&str, Empty)], name: &str) -> Option<Empty> {
    let at = table.binary_search_by(|(other, _)| (*other).cmp(name));
    at.ok().map(|at| table[at].1)
}

/// What an empty value means for this parameter. `None` if S3 has no such parameter.
pub fn parameter(name: &str) -> Option<Empty> {
    find(&PARAMETERS, name)
}

fn refused(kind: &str, name: &str) -> WireError {
    let message = format!("The {kind} {name} is empty. Omit it or give it a value.");
    WireError::bad("InvalidArgument", message).detail("ArgumentName", name)
}

/// Removes empty headers and parameters that count as absent, and rejects those that require a
/// value.
pub fn settle(headers: &mut HeaderMap, query: &mut Vec<(String, String)>) -> Result<(), WireError> {
    let is_empty = |value: &[u8]| value.trim_ascii().is_empty();
    let mut absent = Vec::new();
    for (name, value) in &*headers {
        if !is_empty(value.as_bytes()) {
            continue;
        }
        match find(&HEADERS, name.as_str()) {
            Some(Absent) => absent.push(name.clone()),
            Some(Refused) => return Err(refused("header", name.as_str())),
            Some(Value) | None => {}
        }
    }
    for name in absent {
        headers.remove(name);
    }
    for (name, value) in &*query {
        if value.is_empty() && parameter(name) == Some(Refused) {
            return Err(refused("query parameter", name));
        }
    }
    query.retain(|(name, value)| !value.is_empty() || parameter(name) != Some(Absent));
    Ok(())
}

/// Removes empty form fields that count as absent, and rejects those that require a value. Names
/// are lowercase.
pub fn settle_form(fields: &mut Vec<(String, String)>) -> Result<(), WireError> {
    let of = |name: &str| find(&FIELDS, name).or_else(|| find(&HEADERS, name));
    for (name, value) in &*fields {
        if value.trim().is_empty() && of(name) == Some(Refused) {
            return Err(refused("form field", name));
        }
    }
    fields.retain(|(name, value)| !value.trim().is_empty() || of(name) != Some(Absent));
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use http::HeaderValue;

    use super::*;

    #[test]
    fn tables_are_sorted_and_have_no_duplicates() {
        for table in [&HEADERS[..], &PARAMETERS, &FIELDS] {
            assert!(table.windows(2).all(|pair| pair[0].0 < pair[1].0));
        }
    }

    #[test]
    fn empty_value_is_dropped_or_rejected_according_to_the_table() {
        for (name, empty) in HEADERS {
            let mut headers = HeaderMap::new();
            headers.insert(name, HeaderValue::from_static(""));
            let settled = settle(&mut headers, &mut Vec::new());
            assert_eq!(settled.is_err(), empty == Refused, "{name}");
            assert_eq!(headers.is_empty(), empty == Absent, "{name}");
            headers.insert(name, HeaderValue::from_static("x"));
            settle(&mut headers, &mut Vec::new()).unwrap();
            assert_eq!(headers[name], "x");
        }
        for (name, empty) in PARAMETERS {
            let mut query = vec![(name.to_owned(), String::new())];
            match settle(&mut HeaderMap::new(), &mut query) {
                Ok(()) => assert_eq!(query.is_empty(), empty == Absent, "{name}"),
                Err(error) => {
                    assert_eq!(empty, Refused);
                    assert!(error.message.contains(name), "{}", error.message);
                }
            }
        }
    }
}
