//! A strongly consistent, ordered, transactional key-value store whose values may be very large.
//!
//! It knows keys, versions, conditions, content (inline or in chunks) and usage. Metadata and XML are
//! opaque to it. This crate only re-exports the crates in its subdirectories, which ARCHITECTURE.md
//! describes.

#[doc(hidden)]
pub use minikv_base::skipped;
pub use minikv_base::{ids, jobs, planted, steps, types};
pub use minikv_cluster::{chunk, group, kv, shard, txn};
pub use minikv_node as node;
pub use minikv_state as state;
pub use minikv_storage::{engine, log};

/// The clock, disk, network, randomness and tasks, both real and simulated.
pub mod env {
    pub use minikv_base::env::*;
    pub use minikv_sim as sim;
}
