//! What a request imports, and what is imported about the version that it reads.
//!
//! The released request and reply types of `ops` cannot gain fields, and a `VersionName` cannot hold
//! another store's ID. These values therefore travel with the caller.

use std::sync::OnceLock;

use minikv_base::ids::VersionId;
use minikv_base::types::Version;
use minikv_base::types::preserved::Preserved;
use parking_lot::Mutex;

use crate::object::import::{ImportRequest, are_tags_imported};

/// What a version has from an import.
#[derive(Clone, Debug)]
pub struct ImportFacts {
    /// The ID that this store gave it.
    pub internal_id: VersionId,
    pub preserved: Option<Preserved>,
    pub has_imported_tags: bool,
}

impl ImportFacts {
    /// `None` if it has nothing.
    pub fn from_version(version: &Version) -> Option<Box<ImportFacts>> {
        let preserved = Preserved::read(&version.new.meta);
        let has_imported_tags = are_tags_imported(&version.new.tags);
        (preserved.is_some() || has_imported_tags).then(|| {
            Box::new(ImportFacts {
                internal_id: version.id,
                preserved,
                has_imported_tags,
            })
        })
    }

    pub fn preserved_id(&self) -> Option<&str> {
        self.preserved.as_ref()?.id.as_deref()
    }
}

#[derive(Debug, Default)]
pub struct RequestImport {
    request: OnceLock<Box<ImportRequest>>,
    found: Mutex<Option<Box<ImportFacts>>>,
}

impl RequestImport {
    /// Makes the request an import. It must not run unless its caller may do that.
    pub fn begin(&self, request: ImportRequest) -> &ImportRequest {
        self.request.get_or_init(|| Box::new(request))
    }

    pub fn request(&self) -> Option<&ImportRequest> {
        self.request.get().map(Box::as_ref)
    }

    /// What the request's new version keeps.
    pub fn preserved(&self) -> Option<&Preserved> {
        match self.request()? {
            ImportRequest::Preserve(preserved) => Some(preserved),
            _ => None,
        }
    }

    /// Records the version that the response describes.
    pub fn note(&self, version: &Version) {
        *self.found.lock() = ImportFacts::from_version(version);
    }

    pub fn take_found(&self) -> Option<Box<ImportFacts>> {
        self.found.lock().take()
    }
}
