//! Moves large objects from the data directories to erasure-coded packs on drives, and keeps them
//! healthy there.
//!
//! | module | runs on | |
//! |---|---|---|
//! | `plan` | | chooses schemes, drives and repairs (pure) |
//! | `node` | every node | the state that all of the following share, and the other nodes' reports |
//! | `data_dir` | every node | measures the data directory, and protects its space on file systems that it shares with drives |
//! | `reclaim` | every node | tracks whether the drives need the space of deleted objects, and whether it is returning |
//! | `recovery` | a single node | the files that it may delete between a recovery and the purge |
//! | `local` | a drive's node | opens and registers drives, deletes garbage, finds missing and corrupt files |
//! | `leader` | a group's leader | packs loose runs and small objects, rebuilds and moves fragments, repacks |
//! | `snapshots` | a single node | copies its separate data directory to the drives, and restores it |
//! | `manager` | any node | starts the jobs, serves other nodes, and runs operator commands |
//!
//! Elsewhere: the files (`storage::drive`), the rows (`state::packs`), reading (`cluster::pack`).

mod data_dir;
mod leader;
mod local;
mod manager;
mod node;
pub mod plan;
mod reclaim;
mod recovery;
mod snapshots;

pub use local::known::behind_incarnation;
pub use local::known::paths_in_use;
pub use local::open::{DrivesAhead, OpenDrivesError};
pub use manager::{DamagedFragment, FragmentCheck, known_paths};
pub use manager::{
    DriveCommandError, DriveCondition, DriveManager, DriveMetrics, DriveStatus, ErasureStatus,
    FlushMark, FlushProgress, FoundDrives,
};
pub use manager::{ErasureOverview, Freshness, PlannedChange};
pub use minikv_cluster::pack::DirectWriteCounts;
pub use minikv_proto::snapshot::State as SnapshotState;
pub use minikv_storage::erasure::{Scheme, SchemeError};
pub use node::{DriveOptions, LocationCheck, NodeBoot, NodeContext, PackLimits};
pub use plan::progress::RebuildEstimate;
pub use plan::projection::SpaceProjection;
pub use plan::scheme::SchemeChoice;
pub use snapshots::{
    KEY_RING_REQUIRED, RestoredSnapshot, SnapshotRestoreError, TRIAL_MARKER, restore_snapshot,
};
