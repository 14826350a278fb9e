//! A strongly consistent, ordered, transactional KV core whose values may be huge.
//!
//! It knows keys, versions, conditions, content (inline or chunks) and usage. Metadata and XML are opaque to it.
//! Who may import whom stands in ARCHITECTURE.md, and a test reads it.

pub mod chunk;
pub(crate) mod directory;
pub mod engine;
pub mod env;
pub mod group;
pub mod ids;
pub mod jobs;
pub mod kv;
pub(crate) mod leader;
pub mod log;
pub mod node;
pub mod planted;
pub(crate) mod raft;
pub(crate) mod repair;
pub(crate) mod replica;
pub mod shard;
#[doc(hidden)]
pub mod skipped;
pub mod state;
pub mod steps;
pub(crate) mod store;
pub mod txn;
pub mod types;
