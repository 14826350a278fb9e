//! The admin and key-value APIs over HTTP and gRPC, the console, metrics and health checks.
//!
//! This crate translates requests and responses; `minikv-service` executes them.

pub mod grpc;
#[allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "sockets, probes and uptime are real; simulations begin at ops"
)]
pub mod http;
