//! Background work that only a group's leader may do.
//!
//! | files | |
//! |---|---|
//! | `sweep` | abandons idle stages and uploads, releases unreferenced chunks, finishes orphaned transactions |
//! | `lifecycle` | expires objects by the lifecycle rules of their buckets |
//! | `bucket_snapshots` | runs snapshot schedules, and removes the cuts of deleted snapshots |
//! | `group_time` | records that time is trusted again |
//! | `timers` | removes keys whose TTL has expired |
//! | `membership`, `membership_driver` | moves the group's replicas to their assigned nodes |
//! | `heartbeat` | one heartbeat per node for all idle groups |
//! | `balance`, `commit_latency` | balances leaders across the nodes that commit quickly |
//! | `leadership_transfer` | transfers leadership while this node's disk is stalled or full, or its clock is wrong |
//!
//! Always true: every entry proposed here is idempotent, so a new leader can safely repeat the
//! work.
//!
//! Elsewhere: group placement (`shard::planner`), the leader's in-memory state for stages and
//! readers (`group::leader_memory`), missing copies, which each replica repairs itself (`repair`).

pub mod balance;
pub mod bucket_snapshots;
pub mod commit_latency;
pub mod group_time;
pub mod heartbeat;
pub mod leadership_transfer;
pub mod lifecycle;
pub(crate) mod membership;
pub mod membership_driver;
pub mod sweep;
pub mod timers;
