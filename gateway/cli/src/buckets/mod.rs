//! The commands that manage buckets, their quotas, and their events and replicas.

pub(crate) mod bucket;
pub(crate) mod bucket_grant;
pub(crate) mod bucket_snapshot;
pub(crate) mod monthly_usage;
pub(crate) mod notify_target;
pub(crate) mod quota;
pub(crate) mod rate_limits;
pub(crate) mod replication;
pub(crate) mod rewind;
pub(crate) mod site;
pub(crate) mod usage;
pub(crate) mod versioning;
