//! One node: a data directory, its log, its groups, and what runs in the background.
//!
//! ```text
//!   start, storage      from a directory to groups that answer;  footprint: what a refused start takes back
//!   running, status     the node while it runs: how it stops, what it tells of itself
//!   complete_copies     what a clean shutdown records, so that the next start need not search all rows
//!   transport, answers  questions to the other nodes, and answers to theirs
//!   gateways            processes that serve clients and hold nothing: what they may ask
//!   boot/               whose disk this is, and whether this start of it may take part
//!   cluster/            founding, joining and leaving a cluster; which groups lie on this node
//!   background/         sweeps, compaction, scrubbing, repair from second copies
//!   upkeep/             what an operator asks for: verify, repair, compact
//!   backup/             all groups at one moment, and a new store made of them
//!   recover             `minikv recover`, on a stopped node
//!   audit               what tests compare: bytes on the disk and rows that name them
//! ```

mod answers;
mod audit;
mod background;
pub mod backup;
mod boot;
#[cfg(test)]
mod changes_tests;
mod cluster;
#[cfg(test)]
mod cluster_tests;
mod complete_copies;
#[cfg(test)]
mod copies_tests;
mod exclusion;
mod footprint;
#[cfg(test)]
mod full_disk_tests;
mod gateways;
mod heard;
#[cfg(test)]
mod jobs_tests;
#[cfg(test)]
mod lifecycle_tests;
#[cfg(test)]
mod lost_majority_tests;
mod options;
#[cfg(test)]
mod quota_tests;
#[cfg(test)]
mod read_tests;
mod recover;
#[cfg(test)]
mod refused_tests;
mod running;
#[cfg(test)]
mod sim_tests;
mod start;
mod start_error;
mod status;
mod storage;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod timer_tests;
#[cfg(test)]
mod transact_tests;
mod transport;
mod twin_file;
#[cfg(test)]
mod unlink_tests;
mod upkeep;

pub use crate::log::FsyncPolicy;
pub use crate::state::cluster_version::ClusterVersion;
pub use audit::GroupSessions;
pub use background::ScrubCounts;
pub use boot::identity::{StoredNode, stored_node};
pub use cluster::{
    ClusterError, ClusterNode, DiskOverview, GroupOverview, Handover, Move, NodeOverview, Overview,
    Rebalance, RecoveredGroup, RecoveryPlan, RecoveryRefused, VersionStatus,
};
pub use gateways::{Gateway, GatewayTokens};
pub use minikv_proto::row::{MemberRole, NodeState};
pub use options::{Cluster, EngineKind, Founders, Joining, Limits, NodeOptions, Presence};
pub use recover::{LostEntry, RecoverError, Recovery, recover, recover_all};
pub use running::Node;
pub use start::lock;
pub use start_error::StartError;
pub use status::{GroupStatus, NodeMetrics, NodeStatus, ReplicaStatus};
pub use upkeep::{DamageReport, Phase, Upkeep, UpkeepReport};
