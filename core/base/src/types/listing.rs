//! Listings of objects, versions and open uploads, page by page.

use bytes::Bytes;

use super::upload::Upload;
use super::version::Version;
use crate::ids::{UploadId, VersionId};

#[derive(Clone, Debug, Default)]
pub struct ListPage {
    /// Versions and rolled-up prefixes, in key order. One version for each key, unless `ListRequest::versions` was set.
    pub items: Vec<ListItem>,
    /// More pages follow.
    pub truncated: bool,
    /// Where the next page begins, which can be past the last item. The work per page is bounded,
    /// so a page can end within a long run of delete markers, and can even be empty.
    pub resume: Option<ListPoint>,
}

/// A position in a listing, after everything listed so far.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ListPoint {
    /// The last key or rolled-up prefix.
    pub after: Bytes,
    /// With `versions`, the last listed version of that key. `None` means that all were listed.
    pub after_version: Option<VersionId>,
    /// Whether `after` is a hidden key, such as a deleted one. If so, the prefix that it rolls up
    /// to may not have been listed yet.
    pub after_hidden: bool,
}

#[derive(Clone, Debug)]
pub enum ListItem {
    Version(Box<Version>),
    /// All keys with this prefix, which ends with the delimiter.
    Prefix(Bytes),
}

#[derive(Clone, Debug, Default)]
pub struct ListRequest {
    /// Only keys with this prefix.
    pub prefix: Bytes,
    /// Keys are rolled up at the first delimiter after the prefix; empty: no roll-up.
    pub delimiter: Bytes,
    /// Only keys and rolled-up prefixes after this one.
    pub after: Bytes,
    /// With `versions`, lists only those versions of the key `after` that are older than this one.
    pub after_version: Option<VersionId>,
    /// As in `ListPoint`.
    pub after_hidden: bool,
    /// Number of items, 1 to 1000.
    pub max: u32,
    /// List all versions and delete markers instead of current objects.
    pub versions: bool,
}

/// A request to list open uploads. The fields have the same meaning as in `ListRequest`.
#[derive(Clone, Debug, Default)]
pub struct UploadsRequest {
    pub prefix: Bytes,
    pub delimiter: Bytes,
    /// Lists only keys and rolled-up prefixes after this one. If `after_upload` is set, later
    /// uploads of this key are listed too.
    pub after: Bytes,
    /// For the key `after`, lists only the uploads that follow this one.
    pub after_upload: Option<UploadId>,
    pub max: u32,
}

#[derive(Clone, Debug, Default)]
pub struct UploadsPage {
    /// Uploads and rolled-up prefixes in key order. Uploads of one key are in the order of their ids.
    pub items: Vec<UploadsItem>,
    /// More pages follow.
    pub truncated: bool,
}

#[derive(Clone, Debug)]
pub enum UploadsItem {
    Upload(Upload),
    /// All keys with this prefix, which ends with the delimiter.
    Prefix(Bytes),
}
