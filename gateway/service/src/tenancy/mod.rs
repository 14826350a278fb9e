//! Tenancy: buckets, users and keys belong to tenants. Also contains the audit trail and rate
//! limits.

pub mod admission;
pub mod audit;
pub mod bandwidth;
pub mod bucket;
pub mod history;
pub mod identity;
pub mod memory_pool;
pub mod metering;
pub mod page_memory;
pub mod paging;
pub mod rates;
pub mod request_memory;
mod shares;
pub mod tenant;
