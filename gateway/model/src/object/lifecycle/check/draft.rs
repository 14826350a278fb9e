//! Unvalidated rules as they appear in the document. Fields are named after its elements.

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Draft {
    pub id: Option<String>,
    pub status: String,
    pub prefix: Option<String>,
    pub filter: Option<DraftFilter>,
    pub expiration: Option<DraftExpiration>,
    /// `<ExpiredObjectAllVersions>` in `<Expiration>`.
    pub all_versions: Option<bool>,
    /// `<Days>` in `<DelMarkerExpiration>`.
    pub marker_days: Option<i32>,
    pub noncurrent: Option<DraftNoncurrent>,
    pub abort: Option<DraftAbort>,
    pub transitions: bool,
    pub noncurrent_transitions: bool,
}

/// `<Filter>`: one condition, `<And>`, or nothing.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DraftFilter {
    pub one: Conditions,
    pub and: Option<Conditions>,
}

/// The conditions of `<Filter>` and `<And>`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Conditions {
    pub prefix: Option<String>,
    pub tags: Vec<(Option<String>, Option<String>)>,
    pub larger_than: Option<i64>,
    pub smaller_than: Option<i64>,
}

/// `<Expiration>`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DraftExpiration {
    pub days: Option<i32>,
    /// Milliseconds since 1970. Can be negative.
    pub date_ms: Option<i64>,
    pub marker: Option<bool>,
}

/// `<NoncurrentVersionExpiration>`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DraftNoncurrent {
    pub days: Option<i32>,
    pub keep: Option<i32>,
}

/// `<AbortIncompleteMultipartUpload>`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DraftAbort {
    pub days: Option<i32>,
}
