//! Request traces.

pub use minikv_service::trace::{
    BucketKeyResolver, ExportCounts, KEPT, MESSAGE, RecentCoverage, RequestRecord, Requests, Span,
};

#[deprecated(note = "use `ExportCounts`")]
pub type Counts = ExportCounts;
#[deprecated(note = "use `RequestRecord`")]
pub type Handled = RequestRecord;
#[deprecated(note = "use `RecentCoverage`")]
pub type Memory = RecentCoverage;
#[deprecated(note = "use `BucketKeyResolver`")]
pub type Named = BucketKeyResolver;
