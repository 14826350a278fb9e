//! A running node.

#[doc(hidden)]
pub use minikv_node::PackRows;
pub use minikv_node::{
    Cluster, ClusterError, ClusterNode, ClusterVersion, DamageReport, DiskOverview, EngineKind,
    Founders, FsyncPolicy, Gateway, GatewayTokens, GroupOverview, GroupSessions, GroupStatus,
    Handover, Joining, Limits, LostEntry, MemberRole, Move, Node, NodeMetrics, NodeOptions,
    NodeOverview, NodeState, NodeStatus, Overview, Phase, Presence, Rebalance, RecoverError,
    RecoveredGroup, Recovery, RecoveryPlan, RecoveryRefused, ReferenceCache, ReplicaStatus,
    ScrubCounts, StartError, StoredNode, UnreadableObjects, Upkeep, UpkeepReport, VersionStatus,
    lock, recover, recover_all, stored_node,
};

pub mod backup {
    pub use minikv_node::backup::{
        BackupItemRef, BackupPoint, Restore, RestoreError, RestoreOntoDrives, needed_by, spaces_of,
    };
    #[doc(hidden)]
    pub use minikv_node::backup::{PayloadPiece, live_items_of};

    #[deprecated(note = "use `BackupPoint`")]
    pub type Moment = BackupPoint;
    #[deprecated(note = "use `BackupItemRef`")]
    pub type Needed = BackupItemRef;
}

#[doc(hidden)]
pub mod standby {
    pub use minikv_node::standby::{
        Primary, PrimaryReply, PromoteOptions, Standby, StandbyStatus, is_standby, promote,
    };
}

pub mod drives {
    pub use minikv_node::drives::{
        DamagedFragment, DriveCommandError, DriveCondition, DriveManager, DriveMetrics,
        DriveOptions, DriveStatus, DrivesAhead, ErasureStatus, FlushMark, FlushProgress,
        FoundDrives, FragmentCheck, NodeBoot, NodeContext, OpenDrivesError, PackLimits, Scheme,
        SchemeChoice, SchemeError, behind_incarnation, known_paths, paths_in_use,
    };

    pub mod plan {
        pub mod health {
            pub use minikv_node::drives::plan::health::{
                lowest, margin, must_move, survey, tolerance,
            };
        }

        pub mod placement {
            pub use minikv_node::drives::plan::placement::{Purpose, candidates, place};
        }

        pub mod readable {
            pub use minikv_node::drives::plan::readable::{
                Readability, intact_fragments, readability,
            };
        }

        pub mod scheme {
            pub use minikv_node::drives::plan::scheme::{
                SchemeChoice, automatic, fallback, fits, target, why_not, widest,
            };
        }

        pub mod tasks {
            pub use minikv_node::drives::plan::tasks::{
                PackTasks, SlotMoves, TaskInputs, domains_of, plan, repack_purpose, repair_moves,
            };
        }

        pub mod topology {
            pub use minikv_node::drives::plan::topology::{
                DriveInfo, NodeReports, Topology, report_of,
            };
        }
    }
}
