//! The paths that both the route table and the audit trail refer to.

pub(super) const DRIVES: &str = "/admin/v1/drives";
pub const TENANTS: &str = "/admin/v1/tenants";
pub(super) const USERS: &str = "/admin/v1/users";
pub(super) const GROUPS: &str = "/admin/v1/groups";
pub(super) const SESSIONS: &str = "/admin/v1/sessions";
pub(super) const KEYS: &str = "/admin/v1/access-keys";
pub(super) const POLICIES: &str = "/admin/v1/policies";
pub(super) const BUCKET_ACCESS: &str = "/admin/v1/buckets/{bucket}/access";
pub(super) const OPENAPI: &str = "/admin/v1/openapi.json";
