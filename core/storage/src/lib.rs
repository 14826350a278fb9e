//! Storage on one node: the append-only `log`, and the `engine` that stores sorted rows.
//!
//! This crate does not know what records and rows mean, and does not know about other nodes.

pub mod engine;
pub mod log;
