//! The gateway and the `minikv` command: serves the S3, key-value and admin APIs.
//!
//! This crate only re-exports the crates in its subdirectories, which ARCHITECTURE.md describes.

mod renamed;

pub use minikv_admin::grpc;
pub use renamed::{
    auth, cli, config, http, kv, object, ops, outbound, s3, serve, store, tenancy, trace,
};
