//! Lifecycle rules of a bucket: which versions and uploads are deleted, and when.
//!
//! ```text
//!   XML --drafts--> check --> rules --bytes--> settings of the bucket
//!                               |
//!                               +--> due: which versions and uploads are due; x-amz-expiration
//! ```
//! Always true: stored rules have been validated, and none uses an unsupported feature
//! (transitions).
//!
//! Elsewhere: the core scans buckets and deletes the items that are due.

pub mod check;
pub mod due;
pub mod index;
pub(super) mod wire;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Lifecycle {
    /// In the order of the document.
    pub rules: Vec<BucketLifecycleRule>,
    /// Whether `x-amz-transition-default-minimum-object-size` was `varies_by_storage_class`.
    /// Without transitions the setting has no effect, and is returned as it was set.
    pub minimum_varies: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BucketLifecycleRule {
    /// Unique within its bucket.
    pub id: String,
    pub enabled: bool,
    /// Which objects it applies to.
    pub filter: Filter,
    /// For current versions.
    pub expiration: Option<Expiration>,
    /// MinIO's `ExpiredObjectAllVersions`: whether `Expiration::Days` also deletes the older versions.
    pub all_versions: Option<bool>,
    /// MinIO's `DelMarkerExpiration`: deletes all versions of a key this many days after it was deleted.
    pub marker_days: Option<u32>,
    /// For noncurrent versions.
    pub noncurrent: Option<Noncurrent>,
    /// Aborts uploads this many days after they were created.
    pub abort_days: Option<u32>,
}

impl BucketLifecycleRule {
    /// Whether the rule can delete versions, rather than only uploads.
    pub fn expires_versions(&self) -> bool {
        self.enabled
            && (self.expiration.is_some()
                || self.noncurrent.is_some()
                || self.marker_days.is_some())
    }

    /// Whether release 0.6 would misread the rule, because it uses one of MinIO's actions.
    pub fn needs_version_20(&self) -> bool {
        self.all_versions == Some(true)
            || self.marker_days.is_some()
            || self.noncurrent.is_some_and(|action| action.days == 0)
    }
}

/// Which objects a rule applies to: all conditions must hold.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Filter {
    pub form: FilterForm,
    pub prefix: Option<String>,
    pub tags: Vec<(String, String)>,
    pub larger_than: Option<u64>,
    pub smaller_than: Option<u64>,
}

/// The form of a filter in its document. It is returned in the same form.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FilterForm {
    /// `<Filter>` with one condition, or none.
    #[default]
    One,
    /// `<Filter><And>`.
    And,
    /// The legacy form: `<Prefix>` directly in the rule.
    Prefix,
}

/// The expiration action for current versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Expiration {
    /// Deletes versions this many days after they were written.
    Days(u32),
    /// Deletes versions from this time on. The time is a midnight UTC, in milliseconds since 1970.
    Date(u64),
    /// Whether delete markers without older versions are deleted.
    Marker(bool),
}

/// The expiration action for noncurrent versions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Noncurrent {
    /// Deletes a version this many days after it was replaced. If 0, only `keep` applies, as in MinIO.
    pub days: u32,
    /// The number of newest noncurrent versions to keep.
    pub keep: u32,
}
