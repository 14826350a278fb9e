//! Three real servers form one store. Any of them may crash, hang or lose its disk without losing
//! acknowledged data.
//!
//! `MINIKV_CLUSTER_KILLS` sets how many leaders are killed under load (default 3).
//! `MINIKV_CLUSTER_FAULTS=full` runs every network fault, longer pauses and slower disks.

mod backup;
mod dev_cluster;
mod disks;
mod export;
mod faults;
mod full_disks;
pub mod gateway_role;
mod healing;
mod load;
mod lone_founder;
mod membership;
mod namespaces;
mod network;
mod notify;
mod partitions;
use crate::notify::receiver;
mod recover;
mod scaling;
mod slow_disks;
mod snapshots;
mod status;
mod upgrade;
pub mod world;

/// Whether to run all cases, not only the quick ones.
fn is_full() -> bool {
    std::env::var("MINIKV_CLUSTER_FAULTS").is_ok_and(|faults| faults == "full")
}
