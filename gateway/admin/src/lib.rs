//! The admin API, the console, and the route table of the HTTP port.
//!
//! This crate translates requests and responses; `minikv-service` executes them.

pub use minikv_http::grpc;

#[allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "sockets, probes and uptime are real; simulations begin at ops"
)]
pub mod http;
