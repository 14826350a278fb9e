//! The gateway and the `minikv` command: serves the S3, key-value and admin APIs.
//!
//! This crate only re-exports the crates in its subdirectories, which ARCHITECTURE.md describes.

pub use minikv_admin::{grpc, http};
pub use minikv_cli as cli;
pub use minikv_model::{auth, config, object};
pub use minikv_s3 as s3;
pub use minikv_server as serve;
pub use minikv_service::{kv, ops, outbound, store, tenancy, trace};
