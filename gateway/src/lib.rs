//! The gateway and the `minikv` command: serves the S3, key-value and admin APIs, and stores their data through `minikv-core`.
//!
//! ```text
//!   cli -> serve -> grpc -> {s3, http} -> kv -> ops -> trace -> outbound -> tenancy -> {auth, store, config} -> object
//! ```
//! Each module imports only those to its right. `object` is pure, and only `s3` uses the types of the `s3s` library.

pub mod auth;
#[allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a client lives in real time, outside of any simulation"
)]
pub mod cli;
#[allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "settings are read before anything runs"
)]
pub mod config;
pub mod grpc;
#[allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "sockets, probes and uptime are real; simulations begin at ops"
)]
pub mod http;
pub mod kv;
pub mod object;
pub mod ops;
pub mod outbound;
mod renamed;
pub mod s3;
#[allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "sockets, signals and timeouts are real; simulations begin at ops"
)]
pub mod serve;
pub mod store;
pub mod tenancy;
pub mod trace;
