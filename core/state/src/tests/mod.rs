//! Guarantees of the state, tested through `apply` alone: a simulated group, random histories and
//! golden files.
#![allow(clippy::unwrap_used)]

pub mod ttl_helpers;
pub mod world;

#[cfg(test)]
mod appends;
#[cfg(test)]
mod bucket_snapshots;
#[cfg(test)]
mod bucket_snapshots_model;
#[cfg(test)]
mod changes;
#[cfg(test)]
mod delete_bucket;
#[cfg(test)]
mod drives;
#[cfg(test)]
mod duplicate_delivery;
#[cfg(test)]
mod fuzzed_entries;
#[cfg(test)]
mod golden;
#[cfg(test)]
mod golden_changes;
#[cfg(test)]
mod golden_cluster;
#[cfg(test)]
mod golden_lock;
#[cfg(test)]
mod golden_packs;
#[cfg(test)]
mod golden_receipts;
#[cfg(test)]
mod golden_snapshots;
#[cfg(test)]
mod golden_ttl;
#[cfg(test)]
mod identities;
#[cfg(test)]
mod inline;
#[cfg(test)]
mod key_index;
#[cfg(test)]
mod lifecycle;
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
mod pack_helpers;
#[cfg(test)]
mod packed_runs;
#[cfg(test)]
mod packs;
#[cfg(test)]
mod plain_puts;
#[cfg(test)]
mod preserved;
#[cfg(test)]
mod quorum_recovery;
#[cfg(test)]
mod quota_model;
#[cfg(test)]
mod quota_shares;
#[cfg(test)]
mod receipts;
#[cfg(test)]
mod replay;
#[cfg(test)]
mod scans;
#[cfg(test)]
mod sessions;
#[cfg(test)]
mod spare_stages;
#[cfg(test)]
mod tags;
#[cfg(test)]
mod transactions;
#[cfg(test)]
mod ttl;
#[cfg(test)]
mod ttl_model;
#[cfg(test)]
mod txn_order;
#[cfg(test)]
mod uploads;
#[cfg(test)]
mod version_batches;
