//! What a stored version has from an import, as part of the result of an operation on it.

use minikv_base::types::preserved::Preserved;
use minikv_model::auth::caller::Caller;
use minikv_model::object::header_search;
use minikv_model::object::import::{are_tags_imported, mark_tags};
use minikv_model::object::import_source::{self, ImportSource};

use crate::ops::{OpError, VersionName};
use crate::store::{NewVersion, Version, VersionId};

/// What a version has from an import.
#[derive(Clone, Debug)]
pub struct ImportFacts {
    /// The ID that this store gave it.
    pub internal_id: VersionId,
    pub preserved: Option<Preserved>,
    pub has_imported_tags: bool,
    pub source: Option<ImportSource>,
}

impl ImportFacts {
    /// `None` if it has nothing.
    pub fn from_version(version: &Version) -> Option<Box<ImportFacts>> {
        let preserved = Preserved::read(&version.new.meta);
        let has_imported_tags = are_tags_imported(&version.new.tags);
        let source = ImportSource::read(&version.new.meta);
        (preserved.is_some() || has_imported_tags || source.is_some()).then(|| {
            Box::new(ImportFacts {
                internal_id: version.id,
                preserved,
                has_imported_tags,
                source,
            })
        })
    }

    pub fn preserved_id(&self) -> Option<&str> {
        self.preserved.as_ref()?.id.as_deref()
    }
}

/// The source that an import names for the version that it writes.
pub(super) fn named_source(caller: &Caller) -> Result<Option<ImportSource>, OpError> {
    let Some(value) = header_search::find(&caller.request().headers, import_source::HEADER) else {
        return Ok(None);
    };
    let source = value.to_str().ok().and_then(ImportSource::parse);
    let invalid = || OpError::argument(import_source::HEADER, "Invalid source of an import");
    source.map(Some).ok_or_else(invalid)
}

/// Records that an import has written this object.
pub(super) fn mark_imported(new: &mut NewVersion, caller: &Caller) -> Result<(), OpError> {
    new.tags = mark_tags(new.tags.clone(), true);
    if let Some(source) = named_source(caller)? {
        new.meta = source.followed_by(&new.meta);
    }
    Ok(())
}

pub type VersionResult<T> = Result<VersionReply<T>, OpError>;

/// The reply of an operation on a stored version. For a copy, that version is the source.
#[derive(Debug)]
pub struct VersionReply<T> {
    pub reply: T,
    /// Set by reads, so that only keys with a TTL pay for looking it up.
    pub(super) has_ttl: bool,
    pub imported: Option<Box<ImportFacts>>,
}

impl<T> VersionReply<T> {
    pub(super) fn new(reply: T, version: &Version) -> VersionReply<T> {
        let imported = ImportFacts::from_version(version);
        VersionReply {
            reply,
            has_ttl: version.new.ttl.is_some(),
            imported,
        }
    }

    /// The ID by which clients know the version that the reply calls `name`.
    pub fn client_id(&self, name: VersionName) -> String {
        let preserved = self.imported.as_deref().and_then(ImportFacts::preserved_id);
        preserved.map_or_else(|| name.to_string(), str::to_owned)
    }
}
