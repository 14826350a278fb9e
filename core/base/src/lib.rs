//! IDs, shared types, and the environment: clock, disk, network, randomness and tasks.
//!
//! This crate knows nothing about logs, Raft or S3. Every other crate builds on it.

pub mod buffers;
pub mod env;
pub mod erased;
pub mod ids;
pub mod jobs;
pub mod planted;
pub mod skipped;
pub mod steps;
pub mod types;
