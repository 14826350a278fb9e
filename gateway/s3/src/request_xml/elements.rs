//! The elements of S3's XML documents and their allowed values.
//!
//! Elsewhere: which children an element has (`schema`).

use std::borrow::Cow;

use minikv_model::object::{client_date, dates};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum XmlValueKind {
    /// Every character is significant.
    Text,
    /// Surrounding spaces and quotes are stripped.
    Name,
    Number,
    Flag,
    /// A date or a timestamp.
    Date,
    /// A timestamp in the format of HTTP.
    HttpDate,
    /// One of these.
    Word(&'static [&'static str]),
}

/// Elements that hold the same kind of value in every document.
const VALUES: [(XmlValueKind, &[&str]); 5] = [
    (
        XmlValueKind::Number,
        &[
            "Days",
            "DaysAfterInitiation",
            "HttpErrorCodeReturnedEquals",
            "HttpRedirectCode",
            "MaxAgeSeconds",
            "NewerNoncurrentVersions",
            "NoncurrentDays",
            "ObjectSizeGreaterThan",
            "ObjectSizeLessThan",
            "PartNumber",
            "Priority",
            "Size",
            "Years",
        ],
    ),
    (
        XmlValueKind::Flag,
        &[
            "BlockPublicAcls",
            "BlockPublicPolicy",
            "BucketKeyEnabled",
            "ExcludeFolders",
            "ExpiredObjectAllVersions",
            "ExpiredObjectDeleteMarker",
            "IgnorePublicAcls",
            "Quiet",
            "RestrictPublicBuckets",
        ],
    ),
    (XmlValueKind::Date, &["Date", "RetainUntilDate"]),
    (XmlValueKind::HttpDate, &["LastModifiedTime"]),
    (
        XmlValueKind::Name,
        &[
            "AllowedHeader",
            "AllowedOrigin",
            "Event",
            "ExposeHeader",
            "HostName",
            "KMSMasterKeyID",
            "LocationConstraint",
            "Protocol",
            "Queue",
            "StorageClass",
            "VersionId",
        ],
    ),
];

/// Elements that hold only elements. Sorted.
const CONTAINERS: &[&str] = &[
    "AbortIncompleteMultipartUpload",
    "AccelerateConfiguration",
    "AccessControlList",
    "AccessControlPolicy",
    "AccessControlTranslation",
    "And",
    "ApplyServerSideEncryptionByDefault",
    "BlockedEncryptionTypes",
    "BucketLoggingStatus",
    "CORSConfiguration",
    "CORSRule",
    "CloudFunctionConfiguration",
    "CompleteMultipartUpload",
    "Condition",
    "CreateBucketConfiguration",
    "DefaultRetention",
    "DelMarkerExpiration",
    "Delete",
    "DeleteMarkerReplication",
    "DeleteReplication",
    "Destination",
    "EncryptionConfiguration",
    "ErrorDocument",
    "EventBridgeConfiguration",
    "ExcludedPrefixes",
    "ExistingObjectReplication",
    "Expiration",
    "Filter",
    "FilterRule",
    "Grant",
    "Grantee",
    "IndexDocument",
    "LegalHold",
    "LifecycleConfiguration",
    "Location",
    "LoggingEnabled",
    "Metrics",
    "NoncurrentVersionExpiration",
    "NoncurrentVersionTransition",
    "NotificationConfiguration",
    "Object",
    "ObjectLockConfiguration",
    "Owner",
    "OwnershipControls",
    "Part",
    "PartitionedPrefix",
    "PublicAccessBlockConfiguration",
    "QueueConfiguration",
    "Redirect",
    "RedirectAllRequestsTo",
    "ReplicaModifications",
    "ReplicationConfiguration",
    "ReplicationTime",
    "RequestPaymentConfiguration",
    "Retention",
    "RoutingRule",
    "RoutingRules",
    "Rule",
    "S3Key",
    "ServerSideEncryptionConfiguration",
    "SimplePrefix",
    "SourceSelectionCriteria",
    "SseKmsEncryptedObjects",
    "Tag",
    "TagSet",
    "Tagging",
    "Tags",
    "TargetGrants",
    "TargetObjectKeyFormat",
    "TopicConfiguration",
    "Transition",
    "VersioningConfiguration",
    "WebsiteConfiguration",
];

pub fn is_container(name: &str) -> bool {
    CONTAINERS.binary_search(&name).is_ok()
}

/// Elements that hold one of a few words.
fn word(root: &str, name: &str) -> Option<XmlValueKind> {
    Some(XmlValueKind::Word(match (root, name) {
        ("LegalHold", "Status") => &["ON", "OFF"],
        ("VersioningConfiguration" | "AccelerateConfiguration", "Status") => {
            &["Enabled", "Suspended"]
        }
        (_, "Status") => &["Enabled", "Disabled"],
        (_, "EncryptionType") => &["SSE-C", "NONE"],
        (_, "MfaDelete" | "MFADelete") => &["Enabled", "Disabled"],
        (_, "ObjectLockEnabled") => &["Enabled"],
        (_, "Mode") => &["GOVERNANCE", "COMPLIANCE"],
        (_, "AllowedMethod") => &["GET", "PUT", "POST", "DELETE", "HEAD"],
        (_, "SSEAlgorithm") => &["AES256", "aws:kms", "aws:kms:dsse"],
        (_, "ObjectOwnership") => &[
            "BucketOwnerEnforced",
            "BucketOwnerPreferred",
            "ObjectWriter",
        ],
        (_, "Permission") => &["FULL_CONTROL", "WRITE", "WRITE_ACP", "READ", "READ_ACP"],
        _ => return None,
    }))
}

pub fn kind(root: &str, name: &str) -> XmlValueKind {
    let listed = VALUES.iter().find(|(_, names)| names.contains(&name));
    let listed = listed.map(|(kind, _)| *kind);
    word(root, name).or(listed).unwrap_or(XmlValueKind::Text)
}

impl XmlValueKind {
    /// Returns the normalized value. The error describes the expected form.
    pub fn read(self, value: &str) -> Result<Cow<'_, str>, &'static str> {
        let bare = bare(value);
        Ok(match self {
            XmlValueKind::Text => value.into(),
            XmlValueKind::Name | XmlValueKind::Word(_) => bare.into(),
            XmlValueKind::Number => {
                let digits = bare.strip_prefix(['-', '+']).unwrap_or(bare);
                if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
                    return Err("a whole number");
                }
                bare.into()
            }
            XmlValueKind::Flag => match bare.to_ascii_lowercase().as_str() {
                "true" | "1" => "true".into(),
                "false" | "0" => "false".into(),
                _ => return Err("true or false"),
            },
            XmlValueKind::Date if is_day(bare) => format!("{bare}T00:00:00Z").into(),
            XmlValueKind::Date => in_utc(bare).map_or(bare.into(), Cow::from),
            XmlValueKind::HttpDate => client_date::parse_seconds(bare)
                .map_or(bare.into(), |seconds| dates::http_date(seconds).into()),
        })
    }
}

/// s3s drops the offset when it formats a time. `None` for an unset date or a two-digit year, which
/// could become an expiration in the past.
fn in_utc(text: &str) -> Option<String> {
    let utc = dates::rfc3339(client_date::parse_ms(text).filter(|ms| *ms > 0)?);
    (text.get(..10).is_some_and(is_day) || text.contains(&utc[..4])).then_some(utc)
}

/// Strips surrounding spaces and quotes.
fn bare(value: &str) -> &str {
    let is_around = |c: char| c.is_whitespace() || "\"'“”„‘’".contains(c);
    value.trim_matches(is_around)
}

/// `2026-12-31`.
fn is_day(text: &str) -> bool {
    let shape = text
        .bytes()
        .map(|b| if b.is_ascii_digit() { b'0' } else { b });
    shape.eq(*b"0000-00-00")
}

#[cfg(test)]
mod tests {
    #[test]
    fn containers_are_sorted() {
        assert!(super::CONTAINERS.is_sorted());
    }
}
