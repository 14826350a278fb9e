//! Storage on one node: the append-only `log`, the `engine` that stores sorted rows, and the
//! `erasure` code.
//!
//! This crate does not know what records and rows mean, and does not know about other nodes.

pub mod drive;
pub mod engine;
pub mod erasure;
pub mod log;
pub mod mirror;
pub mod mirrored_file;
mod recent_fsyncs;

pub use minikv_base::buffers;
