//! Tenancy: buckets, users and keys belong to tenants. Also contains the audit trail and rate
//! limits.

pub mod audit;
pub mod bucket;
pub mod history;
pub mod identity;
pub mod rates;
pub mod tenant;
