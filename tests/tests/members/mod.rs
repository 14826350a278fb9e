//! Nodes join a simulated cluster, leave it and come back. Nothing that was written is lost, and clients continue.
//! `consensus`, `copies`, `reads` and `retries` test individual rules that every member must
//! follow.
#![allow(clippy::unwrap_used)]

mod changes;
mod clocks;
mod consensus;
mod copies;
mod events;
mod full_disks;
pub mod gateways;
mod leaving;
mod moving;
mod reads;
mod rejoining;
mod remote_groups;
mod restores;
mod retries;
mod scale;
mod status;
mod terms;
mod transactions;
mod upgrades;

mod world;
