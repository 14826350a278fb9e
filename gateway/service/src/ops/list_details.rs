//! Metadata and tags in a listing: a MinIO extension (`metadata=true`) that `mc find` and
//! `mc mirror --preserve` rely on.
//!
//! Always true: a listing shows them only for objects whose metadata or tags the caller may read directly.

use std::time::Duration;

use minikv_model::auth::permit::Action;
use minikv_model::object::record::ObjectRecord;
use minikv_model::object::tags::Tags;

use crate::ops::OpError;
use crate::ops::authorize::AuthorizedBucket;
use crate::ops::version::{record_of, tags_of};
use crate::store::{Lock, Version};

/// What a listing can add to an object. The metadata and the tags are each `None` if the caller is
/// not allowed to read them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedDetails {
    pub record: Option<ObjectRecord>,
    pub tags: Option<Tags>,
    pub ttl: Option<Duration>,
    /// The caller may not be allowed to read it.
    pub lock: Lock,
}

/// The actions that allow a caller to see a version's metadata, and its tags.
pub(super) fn detail_actions(is_latest: bool) -> [Action; 2] {
    if is_latest {
        [Action::GetObject, Action::GetObjectTagging]
    } else {
        [Action::GetObjectVersion, Action::GetObjectVersionTagging]
    }
}

pub(super) fn details_of(
    bucket: &AuthorizedBucket<'_>,
    version: &Version,
) -> Result<Box<ListedDetails>, OpError> {
    let key = String::from_utf8_lossy(&version.key);
    let may = |action: Action| match bucket.permit_version(action, &key, version) {
        Ok(()) => Ok(true),
        Err(OpError::Denied) => Ok(false),
        Err(error) => Err(error),
    };
    let [read, read_tags] = detail_actions(version.is_latest);
    let (may_read, may_read_tags) = (may(read)?, may(read_tags)?);
    Ok(Box::new(ListedDetails {
        record: may_read.then(|| record_of(bucket, version)).transpose()?,
        tags: may_read_tags
            .then(|| tags_of(bucket, version))
            .transpose()?,
        ttl: version.new.ttl,
        lock: version.new.lock,
    }))
}
