//! Raft groups and what is built on them: chunk replication, routing, transactions, repair and the
//! key-value interface (`kv`).
//!
//! This crate does not start nodes or change cluster membership; `minikv-node` does.

pub mod chunk;
pub mod directory;
pub mod group;
pub mod kv;
pub mod leader;
pub mod pack;
pub mod raft;
pub mod repair;
pub mod replica;
pub mod shard;
pub mod store;
pub mod time;
pub mod txn;
