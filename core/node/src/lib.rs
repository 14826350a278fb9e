//! One node: a data directory, its log, its groups and its background jobs.
//!
//! ```text
//!   start, storage      from a directory to serving groups;  start_cleanup: cleanup after a rejected start
//!   running, status     the running node: shutdown and status reporting
//!   complete_copies     what a clean shutdown records, so that the next start need not search all rows
//!   transport           outgoing peer RPCs;  peer_requests: incoming ones
//!   gateways            processes that serve clients and store nothing, and the RPCs that they may use
//!   timekeeping         evidence for the time;  time_file: saving it;  peer_keys: recognizing peers at any date
//!   boot/               the disk's identity, and whether this boot may participate
//!   cluster/            founding, joining and leaving a cluster; which groups this node hosts
//!   background/         sweeps, compaction, scrubbing, repair from mirror copies
//!   upkeep/             operator commands: verify, repair, compact
//!   backup/             a point-in-time copy of all groups, and restoring from it
//!   standby/            a restore that stays up to date, and its promotion
//!   recover             `minikv recover`, on a stopped node
//! ```

mod background;
pub mod backup;
mod boot;
mod cluster;
mod complete_copies;
mod condition;
mod control_requests;
mod exclusion;
mod gateways;
mod hint_file;
mod migration;
mod object_counts;
mod options;
mod owner_mark;
mod peer_keys;
mod peer_requests;
mod proposal_dedup;
mod recover;
mod round_trips;
mod running;
pub mod standby;
mod start;
mod start_cleanup;
mod start_error;
mod start_groups;
mod status;
mod storage;
mod time_file;
mod timekeeping;
mod transport;
mod upkeep;

pub use background::ScrubCounts;
pub use boot::identity::{StoredNode, stored_node};
pub use boot::new_directory;
pub use cluster::{
    CheckedOverview, ClusterError, ClusterNode, DiskOverview, GroupOverview, Handover, Move,
    NodeOverview, Overview, Rebalance, RecoveredGroup, RecoveryPlan, RecoveryRefused,
    UnreadableObjects, VersionStatus,
};
pub use gateways::{Gateway, GatewayTokens};
pub use minikv_drives as drives;
pub use minikv_proto::row::{MemberRole, NodeState};
pub use minikv_state::cluster_version::ClusterVersion;
pub use minikv_storage::log::FsyncPolicy;
pub use options::{Cluster, EngineKind, Founders, Joining, Limits, NodeOptions, Presence};
pub use recover::{LostEntry, RecoverError, Recovery, recover, recover_all};
pub use running::Node;
pub use start::lock;
pub use start_error::StartError;
pub use status::{GroupStatus, NodeMetrics, NodeStatus, ReplicaStatus};
pub use transport::reencode_message;
pub use upkeep::{DamageReport, Phase, Upkeep, UpkeepReport};

#[cfg(test)]
mod tests;
