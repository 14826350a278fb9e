//! What `minikv import` adds to S3 requests, and the mark on tags that it has set. Pure.
//!
//! ```text
//!   x-amz-minikv-import: copy
//!   x-amz-minikv-import: etag=9b2c…&id=3f1e…&time=1700000000123
//! ```
//! The header starts with `x-amz-`, so it must be signed, and cannot be added to a presigned URL.
//!
//! Always true: tags that any other client sets have no mark.

use std::fmt;

use bytes::Bytes;
use minikv_base::types::preserved::{Preserved, is_version_id};
use percent_encoding::{percent_decode_str, utf8_percent_encode};

use super::percent::COMPONENT;

pub const HEADER: &str = "x-amz-minikv-import";
/// A response header, sent if an import has set the version's current tags.
pub const TAGS_HEADER: &str = "x-amz-minikv-imported-tags";
/// The same as an element of a version listing.
pub const TAGS_ELEMENT: &str = "ImportedTags";
/// An element of a version listing: a preserved version's time at its source.
pub const TIME_ELEMENT: &str = "PreservedTime";
/// An element of a listing with metadata: the version's lock headers.
pub const LOCK_ELEMENT: &str = "ObjectLock";
/// Likewise its time to live, or 0. It is listed only if the metadata and the tags are.
pub const TTL_ELEMENT: &str = "TtlMs";
/// In a request that changes a bucket setting: the digest of the imported document. In the response
/// to HeadBucket: all digests, as `RESOURCE=DIGEST&…`.
pub const SETTINGS_HEADER: &str = "x-amz-minikv-import-settings";
/// The sub-resources of the settings that an import writes.
pub const SETTINGS: [&str; 10] = [
    "cors",
    "encryption",
    "lifecycle",
    "notification",
    "object-lock",
    "policy",
    "publicAccessBlock",
    "tagging",
    "versioning",
    "website",
];

/// Protobuf field 15 with the value 1, which the decoders of tags and ACLs skip.
const TAGS_MARK: [u8; 2] = [0x78, 0x01];

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ImportRequest {
    /// A write marks its tags, and replaces only marked tags. A read shows what was imported.
    Copy,
    /// Replaces any tags, and marks the new ones.
    Overwrite,
    /// Sets a key's time to live, for which S3 has no call.
    Renew,
    /// Checks that the caller may preserve history.
    Check,
    /// Like `Copy`, for a new version that keeps its history.
    Preserve(Preserved),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ImportHeaderError {
    #[error("the header has an unknown, repeated or missing field")]
    Fields,
    #[error(
        "the version ID cannot be preserved: it must have 16 to 256 letters, digits or . _ - + / = : ~, including a digit or a capital letter"
    )]
    VersionId,
    #[error("the modification time cannot be preserved: it is missing or not after 1970")]
    Time,
    #[error("the ETag cannot be preserved: it must have 1 to 128 letters, digits or . _ - + / = :")]
    Etag,
}

impl ImportRequest {
    pub fn parse(text: &str) -> Result<ImportRequest, ImportHeaderError> {
        Ok(match text {
            "copy" => ImportRequest::Copy,
            "overwrite" => ImportRequest::Overwrite,
            "renew" => ImportRequest::Renew,
            // Commands of release 0.6 also send `prepare`.
            "check" | "prepare" => ImportRequest::Check,
            fields => return ImportRequest::preserve(parse_fields(fields)?),
        })
    }

    /// Validates the values of another store.
    pub fn preserve(preserved: Preserved) -> Result<ImportRequest, ImportHeaderError> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-+/=:".contains(&byte);
        let is_etag = |etag: &str| (1..=128).contains(&etag.len()) && etag.bytes().all(is_allowed);
        if preserved.modified_ms == 0 {
            Err(ImportHeaderError::Time)
        } else if !preserved.id.as_deref().is_none_or(is_version_id) {
            Err(ImportHeaderError::VersionId)
        } else if !preserved.etag.as_deref().is_none_or(is_etag) {
            Err(ImportHeaderError::Etag)
        } else {
            Ok(ImportRequest::Preserve(preserved))
        }
    }

    /// What the request's new version keeps.
    pub fn preserved(&self) -> Option<&Preserved> {
        match self {
            ImportRequest::Preserve(preserved) => Some(preserved),
            _ => None,
        }
    }

    pub fn needs_root(&self) -> bool {
        matches!(self, ImportRequest::Check | ImportRequest::Preserve(_))
    }

    pub fn applies_to(&self, operation: &str) -> bool {
        let writes_object = matches!(operation, "PutObject" | "CompleteMultipartUpload");
        match self {
            ImportRequest::Copy => {
                writes_object
                    || matches!(
                        operation,
                        "PutObjectTagging" | "HeadObject" | "ListObjectVersions"
                    )
            }
            ImportRequest::Overwrite => operation == "PutObjectTagging",
            ImportRequest::Renew => operation == "RestoreObject",
            ImportRequest::Check => operation == "ListBuckets",
            ImportRequest::Preserve(_) => writes_object || operation == "DeleteObject",
        }
    }
}

fn parse_fields(text: &str) -> Result<Preserved, ImportHeaderError> {
    let (mut id, mut time, mut etag) = (None, None, None);
    for field in text.split('&') {
        let (slot, value) = match field.split_once('=') {
            Some(("id", value)) => (&mut id, value),
            Some(("time", value)) => (&mut time, value),
            Some(("etag", value)) => (&mut etag, value),
            _ => return Err(ImportHeaderError::Fields),
        };
        let value = percent_decode_str(value).decode_utf8_lossy().into_owned();
        if slot.replace(value).is_some() {
            return Err(ImportHeaderError::Fields);
        }
    }
    let (id, time) = id.zip(time).ok_or(ImportHeaderError::Fields)?;
    Ok(Preserved {
        id: (id != "null").then_some(id),
        modified_ms: time.parse().map_err(|_| ImportHeaderError::Time)?,
        etag,
        imported_ms: 0,
    })
}

impl fmt::Display for ImportRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ImportRequest::Copy => f.write_str("copy"),
            ImportRequest::Overwrite => f.write_str("overwrite"),
            ImportRequest::Renew => f.write_str("renew"),
            ImportRequest::Check => f.write_str("check"),
            ImportRequest::Preserve(preserved) => {
                if let Some(etag) = &preserved.etag {
                    write!(f, "etag={}&", utf8_percent_encode(etag, COMPONENT))?;
                }
                let id = utf8_percent_encode(preserved.id.as_deref().unwrap_or("null"), COMPONENT);
                write!(f, "id={id}&time={}", preserved.modified_ms)
            }
        }
    }
}

/// The digests in `record`, by sub-resource.
pub fn setting_digests(record: &str) -> impl Iterator<Item = (&str, &str)> {
    record.split('&').filter_map(|entry| entry.split_once('='))
}

/// `record` with the digest of one setting replaced.
pub fn with_setting_digest(record: &str, resource: &str, digest: u32) -> String {
    let others = setting_digests(record).filter(|(other, _)| *other != resource);
    let others = others.map(|(other, digest)| format!("{other}={digest}&"));
    String::from_iter(others) + &format!("{resource}={digest:08x}")
}

/// Adds the mark to encoded tags if `is_imported`.
pub fn mark_tags(encoded: Bytes, is_imported: bool) -> Bytes {
    if is_imported {
        [&TAGS_MARK[..], &encoded].concat().into()
    } else {
        encoded
    }
}

pub fn are_tags_imported(encoded: &[u8]) -> bool {
    encoded.starts_with(&TAGS_MARK)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;
    use crate::object::etag::hex;
    use crate::object::tags::Tags;

    #[test]
    fn imported_tags_have_a_stable_mark_that_decoders_skip() {
        let tags = Tags::of_header(vec![("a".into(), "1".into())]).unwrap();
        let marked = mark_tags(tags.encode(), true);
        assert_eq!(hex(&marked), "78010a060a0161120131");
        assert_eq!(Tags::decode(&marked).unwrap(), tags);
        assert!(are_tags_imported(&marked) && !are_tags_imported(&tags.encode()));
    }

    proptest! {
        #[test]
        fn import_header_is_rejected_or_round_trips(
            text in "(etag=[a-f%2B+/\"-]{0,5}&)?id=(null|[a-cA0-2+/=.%-]{14,20}|\\PC{0,20})&time=[0-9]{0,21}(&\\PC{0,6})?"
        ) {
            if let Ok(request) = ImportRequest::parse(&text) {
                prop_assert_eq!(ImportRequest::parse(&request.to_string()), Ok(request));
            }
        }
    }
}
