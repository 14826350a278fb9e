//! Packing, rebuilding and checking the data on drives.

pub use minikv_node::drives::{
    DamagedFragment, DriveCommandError, DriveCondition, DriveManager, DriveMetrics, DriveOptions,
    DriveStatus, DrivesAhead, ErasureStatus, FlushMark, FlushProgress, FoundDrives, FragmentCheck,
    NodeBoot, NodeContext, OpenDrivesError, PackLimits, Scheme, SchemeChoice, SchemeError,
    behind_incarnation, known_paths, paths_in_use,
};

pub mod plan {
    pub mod health {
        pub use minikv_node::drives::plan::health::{lowest, margin, must_move, survey, tolerance};
    }

    pub mod placement {
        pub use minikv_node::drives::plan::placement::{Purpose, candidates, place};
    }

    pub mod readable {
        pub use minikv_node::drives::plan::readable::{Readability, intact_fragments, readability};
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
