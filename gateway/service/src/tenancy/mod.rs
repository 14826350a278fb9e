//! Tenancy: buckets, users and keys belong to tenants. Also contains the audit trail and rate
//! limits.

pub mod admission;
pub mod audit;
pub mod bucket;
pub mod history;
pub mod identity;
pub mod rates;
mod shares;
pub mod tenant;
