//! A strongly consistent, ordered, transactional key-value store whose values may be very large.
//!
//! It knows keys, versions, conditions, content (inline or in chunks) and usage. Metadata and XML are
//! opaque to it. This crate only re-exports the crates in its subdirectories, which ARCHITECTURE.md
//! describes.

mod renamed;

#[doc(hidden)]
pub use minikv_base::skipped;
pub use minikv_base::{ids, planted};
pub use minikv_cluster::{chunk, group, shard};
pub use minikv_node::drives;
#[doc(hidden)]
pub use minikv_storage::{drive, mirror};
pub use renamed::{engine, env, jobs, kv, log, node, state, steps, txn, types};
