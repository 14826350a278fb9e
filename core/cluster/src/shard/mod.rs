//! From a key to the group that owns it.
//!
//! ```text
//!   (bucket, key) --xxh3--> vshard (256) --map--> group (1..) --registry--> this node's member, or a client for a remote group
//! ```
//! Elsewhere: what a group does with a command (`group`).

mod assignment;
pub(crate) mod key_queues;
pub mod map;
mod min_cost_flow;
pub mod node_health;
#[cfg(test)]
mod placement_tests;
pub mod planner;
pub(crate) mod put_queue;
pub mod router;
pub(crate) mod shared_entry;
pub(crate) mod spare_stages;
pub(crate) mod waiting_writes;
