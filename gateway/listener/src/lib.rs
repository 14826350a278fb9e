//! The path of a request from the socket to its API: connections, TLS, HTTP, admission,
//! measurement and logging.
//!
//! Elsewhere: which ports a server opens, and when (`minikv-server`).

mod admitted_body;
pub mod body;
mod boxed_handler;
pub mod connection;
mod connection_rejection;
pub mod connection_slots;
mod dual_stack;
mod eager_poll;
pub mod endpoint;
mod forwarded;
mod http2;
pub mod http_port;
mod kv_port;
pub mod listener;
pub mod logging;
pub mod measure;
mod move_requests;
mod pacer;
mod receive_buffer;
pub mod s3_port;
pub mod shutdown;
pub mod socket;
pub mod timeouts;
pub mod tls;

pub use minikv_service::tenancy::admission;
