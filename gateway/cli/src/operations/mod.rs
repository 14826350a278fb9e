//! The commands that inspect, change and repair nodes, drives and clusters.

pub(crate) mod clock;
pub(crate) mod cluster;
pub(crate) mod cluster_scale_down;
pub(crate) mod cluster_status;
pub(crate) mod doctor;
pub(crate) mod drive;
pub(crate) mod erasure;
pub(crate) mod explain;
pub(crate) mod health;
pub(crate) mod impact;
pub(crate) mod maintenance;
pub(crate) mod rebalance;
pub(crate) mod recover;
pub(crate) mod recover_cluster;
pub(crate) mod status;
pub(crate) mod token;
