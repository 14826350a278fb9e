//! Guarantees of the state, tested through `apply` alone: a simulated group, random histories and
//! golden files.
#![allow(clippy::unwrap_used)]

pub mod ttl_helpers;
pub mod world;

#[cfg(test)]
mod aging;
#[cfg(test)]
mod allowances;
#[cfg(test)]
mod changes;
#[cfg(test)]
mod deals_model;
#[cfg(test)]
mod delete_bucket;
#[cfg(test)]
mod giving_up;
#[cfg(test)]
mod golden;
#[cfg(test)]
mod golden_changes;
#[cfg(test)]
mod golden_cluster;
#[cfg(test)]
mod golden_lock;
#[cfg(test)]
mod golden_timer;
#[cfg(test)]
mod history;
#[cfg(test)]
mod hostile;
#[cfg(test)]
mod identities;
#[cfg(test)]
mod listing;
#[cfg(test)]
mod locks;
#[cfg(test)]
mod locks_model;
#[cfg(test)]
mod members;
#[cfg(test)]
mod model;
#[cfg(test)]
mod objects;
#[cfg(test)]
mod replay;
#[cfg(test)]
mod sessions;
#[cfg(test)]
mod tags;
#[cfg(test)]
mod timers;
#[cfg(test)]
mod timers_model;
#[cfg(test)]
mod transactions;
#[cfg(test)]
mod uploads;
