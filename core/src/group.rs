//! The interface of a Raft group.

pub use minikv_cluster::group::{Group, MemberStatus};

pub mod checkpoint {
    pub use minikv_cluster::group::checkpoint::{
        Backpressure, Checkpoints, Pause, make, purge_damaged,
    };
}

pub mod cluster_cache {
    pub use minikv_cluster::group::cluster_cache::{ClusterCache, ClusterState, node_state};
}

pub mod command {
    pub use minikv_cluster::group::command::Proposal;
}

pub mod damaged_log {
    pub use minikv_cluster::group::damaged_log::{
        START_TIMEOUT, apply_undamaged_entries, reason_not_to_vote,
    };
}

pub mod install {
    pub use minikv_cluster::group::install::InstallError;
}

pub mod keepalive {
    pub use minikv_cluster::group::keepalive::{for_peer, heard_within, interval, run};
}

pub mod leader_memory {
    pub use minikv_cluster::group::leader_memory::LeaderMemory;
}

pub mod log_end {
    pub use minikv_cluster::group::log_end::query;
}

pub mod other_nodes {
    pub use minikv_cluster::group::other_nodes::OtherNodes;
}

pub mod propose {}

pub mod read {}

pub mod registry {
    pub use minikv_cluster::group::registry::Registry;
}

pub mod remote {
    pub use minikv_cluster::group::remote::NoLocalRows;
}

pub mod term_requests {
    pub use minikv_cluster::group::term_requests::TermRequests;
}
