//! Three real servers are one store: any of them may die, hang or lose its disk, and nothing acknowledged is lost.
//!
//! `MINIKV_CLUSTER_KILLS` sets how many leaders are killed under load; by default 3. `MINIKV_CLUSTER_FAULTS=full` tries every fault of
//! the network, longer pauses and slower disks.

#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "real processes, real files, real time"
)]
#![allow(clippy::unwrap_used)]

mod apart;
mod backup;
mod dev_cluster;
mod disks;
mod export;
mod faults;
mod full_disks;
mod gateway_role;
mod load;
mod membership;
mod network;
mod notify;
mod partitions;
#[path = "../notify/receiver.rs"]
mod receiver;
mod recover;
mod slow_disks;
mod status;
mod upgrade;
mod world;

/// Whether to try everything, and not only what is quick.
fn is_full() -> bool {
    std::env::var("MINIKV_CLUSTER_FAULTS").is_ok_and(|faults| faults == "full")
}
