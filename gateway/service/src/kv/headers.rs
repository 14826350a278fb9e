//! The names of minikv's own headers about a key.

/// The remaining time to live in milliseconds.
pub const TTL: &str = "x-minikv-ttl-ms";
/// Names a write, so that it can be repeated safely.
pub const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// Asks S3's HeadObject for the other headers, because a command may know only the S3 port.
pub const DETAILS: &str = "x-minikv-details";
pub const REVISION: &str = "x-minikv-revision";
/// The setting `s3-url`.
pub const S3_URL: &str = "x-minikv-s3-url";
