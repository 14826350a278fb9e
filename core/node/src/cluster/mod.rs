//! How a node joins a cluster, which groups it hosts, and how it leaves.
//!
//! ```text
//!   founding            the first entries of a new cluster
//!   add_or_replace      a new disk gets its node ID
//!   joining             an empty disk becomes a node of an existing one
//!   follow_directory    tracks the cluster's nodes and group placement, and acts on changes
//!   hosting             adds and removes this node's replicas;  hosted_file, group_data: their state on disk
//!   placement           assigns groups to nodes by capacity, and moves them off nodes that stay down
//!   majority            whether a majority is reachable
//!   drain_and_remove    operator commands: list, drain, remove, upgrade
//!   overview            the actual state of all nodes and groups;  report: what each node contributes to it
//!   lag                 which replicas have not caught up
//!   tolerance           how many more failures the replicas survive
//!   lost_majority       plans how the survivors continue without the lost nodes;  recover: executes the plan
//!   unreadable          counts the packed objects that the survivors cannot read
//!   rebalance           spreads leaders and groups evenly across the nodes;  leader_balance: the job that spreads leaders
//!   upgrade             raises the cluster version, after which older builds are rejected
//! ```
//! Elsewhere: group placement (`shard::planner`), membership changes (`leader::membership_driver`).

mod add_or_replace;
mod drain_and_remove;
pub(crate) mod follow_directory;
pub(crate) mod forgotten_replicas;
pub(crate) mod founding;
pub(crate) mod group_data;
mod host_error;
pub(crate) mod hosted_file;
pub(crate) mod hosting;
pub(crate) mod joining;
mod lag;
pub(crate) mod leader_balance;
mod lost_majority;
pub(crate) mod majority;
mod overview;
pub(crate) mod placement;
mod rebalance;
pub(crate) mod recover;
pub(super) mod replicas;
mod report;
mod tolerance;
mod unreadable;
pub(crate) mod upgrade;

pub use drain_and_remove::{ClusterError, ClusterNode};
pub(crate) use host_error::HostError;
pub use lag::CheckedOverview;
pub use lost_majority::{RecoveredGroup, RecoveryPlan, RecoveryRefused};
pub use overview::{DiskOverview, GroupOverview, NodeOverview, Overview};
pub use rebalance::{Handover, Move, Rebalance};
pub use unreadable::UnreadableObjects;
pub use upgrade::VersionStatus;

/// The weight in every node's row. Older builds place replicas by it, so it must not change during a
/// rolling upgrade. The actual weight is in the node's reports.
const ROW_WEIGHT: u32 = 1;
