//! The name of a version on the wire.

use std::fmt;

use minikv_base::types::preserved::{Preserved, alias_of, is_version_id};

use crate::ops::OpError;
use crate::store::{Bucket, KeyChange, Version, VersionId, VersionSelector, Versioning, Written};

/// `null`, or 32 hex digits. S3 clients see the preserved ID of an imported version instead.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VersionName {
    /// Written while versioning was off or suspended.
    Null,
    Id(VersionId),
}

impl fmt::Display for VersionName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            VersionName::Null => f.write_str("null"),
            VersionName::Id(id) => id.fmt(f),
        }
    }
}

impl VersionName {
    pub fn of(id: VersionId, is_null: bool) -> VersionName {
        if is_null {
            VersionName::Null
        } else {
            VersionName::Id(id)
        }
    }

    /// The name shown in responses, or `None` if the bucket has never had versioning. The state in
    /// `bucket` might predate the version. A version with its own ID proves that versioning has
    /// been enabled since then.
    pub fn shown(bucket: &Bucket, id: VersionId, is_null: bool) -> Option<VersionName> {
        let shows = bucket.versioning != Versioning::Off || !is_null;
        shows.then(|| VersionName::of(id, is_null))
    }

    pub fn written(bucket: &Bucket, written: &Written) -> Option<VersionName> {
        VersionName::shown(bucket, written.id, written.is_null)
    }

    /// Reads `?versionId=`.
    pub fn select(text: Option<&str>) -> Result<VersionSelector, OpError> {
        match text {
            None => Ok(VersionSelector::Current),
            Some("null") => Ok(VersionSelector::Null),
            Some(text) if is_version_id(text) => Ok(VersionSelector::Id(alias_of(text))),
            Some(_) => Err(OpError::argument(
                "versionId",
                "Invalid version id specified",
            )),
        }
    }
}

/// The ID by which clients know a version.
pub(super) fn client_id(version: &Version) -> String {
    let preserved = Preserved::read(&version.new.meta).and_then(|preserved| preserved.id);
    preserved.unwrap_or_else(|| VersionName::of(version.id, version.is_null).to_string())
}

/// Like `client_id`, but `None` if the bucket has never had versioning.
pub(super) fn shown_id(bucket: &Bucket, version: &Version) -> Option<String> {
    VersionName::shown(bucket, version.id, version.is_null).map(|_| client_id(version))
}

/// Like `client_id`, for the version that a change concerns.
pub(super) fn client_id_in(change: &KeyChange) -> String {
    let preserved = Preserved::read(&change.origin).and_then(|preserved| preserved.id);
    preserved.unwrap_or_else(|| VersionName::of(change.version, change.is_null).to_string())
}
