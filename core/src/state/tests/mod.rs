//! Guarantees of the state, tested through `apply` alone: a simulated group, random histories and
//! golden files.
#![allow(clippy::unwrap_used)]

pub(crate) mod world;

mod aging;
mod allowances;
mod changes;
mod deals_model;
mod delete_bucket;
mod giving_up;
mod golden;
mod golden_changes;
mod golden_cluster;
mod golden_lock;
mod golden_timer;
mod history;
mod hostile;
mod identities;
mod listing;
mod locks;
mod locks_model;
mod members;
mod model;
mod objects;
mod replay;
mod sessions;
mod tags;
pub(crate) mod timers;
mod timers_model;
mod transactions;
mod uploads;
