//! How a node becomes part of a cluster, which groups lie on it, and how it leaves.
//!
//! ```text
//!   founding            the first entries of a new cluster
//!   invite              a new disk gets its id
//!   joining             an empty disk becomes a node of an existing one
//!   follow_directory    who is in the cluster and where groups are to lie, and what this node does about it
//!   hosting             members of groups come to this node and leave it;  hosted_file, group_data: what the disk has of them
//!   majority            whether a majority answers
//!   operator            what an operator asks for: list, drain, remove, upgrade
//!   overview            the actual state of all nodes and groups;  report: what each node contributes to it
//!   lost_majority       the nodes that are left go on without those that are lost: who leads them;  recover: how
//!   rebalance           who leads, and where groups lie, evenly over the nodes
//!   upgrade             raising the cluster version, after which older builds are refused
//! ```
//! Elsewhere: where groups are to lie (`shard::planner`), how a group changes its members (`leader::membership_driver`).

pub(crate) mod follow_directory;
pub(crate) mod founding;
pub(crate) mod group_data;
mod host_error;
pub(crate) mod hosted_file;
pub(crate) mod hosting;
mod invite;
pub(crate) mod joining;
mod lost_majority;
pub(crate) mod majority;
mod operator;
mod overview;
mod rebalance;
pub(crate) mod recover;
pub(super) mod replicas;
mod report;
pub(crate) mod upgrade;

pub(crate) use host_error::HostError;
pub use lost_majority::{RecoveredGroup, RecoveryPlan, RecoveryRefused};
pub use operator::{ClusterError, ClusterNode};
pub use overview::{DiskOverview, GroupOverview, NodeOverview, Overview};
pub use rebalance::{Handover, Move, Rebalance};
pub use upgrade::VersionStatus;
