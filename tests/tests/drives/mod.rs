//! Drives and packs under faults. `random_faults` combines faults on one node, and `simulate --drives N` in a cluster.
#![allow(clippy::unwrap_used)]

mod cluster;
mod direct;
mod direct_cluster;
mod direct_recovery;
mod disk_sleep;
mod growth;
mod hard_disks;
mod healing;
mod identity;
mod ingest;
pub mod machine;
mod misplaced;
mod packs;
mod random_faults;
mod rebuild_speed;
mod recovery;
mod small_objects;
mod snapshots;
mod space;
mod unequal;
