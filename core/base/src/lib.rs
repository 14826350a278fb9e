//! IDs, shared types, and the environment: clock, disk, network, randomness and tasks.
//!
//! This crate knows nothing about logs, Raft or S3. Every other crate builds on it.

pub mod buffers;
pub mod env;
pub mod ids;
pub mod jobs;
pub mod planted;
#[doc(hidden)]
pub mod skipped;
pub mod steps;
pub mod types;
