//! Operations on buckets, objects, keys and tenants, and the gateway's outbound traffic.
//!
//! Operations do not know which protocol a request arrived on.

pub mod admin_error;
pub mod advice;
pub mod federation;
pub mod kv;
pub mod ops;
pub mod outbound;
pub mod store;
pub mod tenancy;
pub mod trace;
