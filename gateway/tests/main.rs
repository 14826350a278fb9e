//! Tests of the `minikv` binary, built as one program so that it is compiled and linked once.
//!
//! To run one module: `cargo test --workspace --test integration MODULE::`.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "these tests run real processes in real time"
)]

mod admin;
mod apply;
mod audit;
mod backup;
mod backup_destinations;
mod backup_encryption;
mod backup_order;
mod bucket_grants;
mod bucket_snapshots;
mod changed_requests;
mod cluster;
mod compaction;
mod console;
mod disk_full;
mod docs;
mod drives;
mod empty_variables;
mod engines;
mod everyday_commands;
mod export;
mod first_five_minutes;
mod fuzz;
mod groups;
mod grpc;
mod hosting_commands;
mod identity;
mod import;
mod import_iam;
mod interrupted_commands;
mod kill;
mod kms;
mod kv;
mod lifecycle_kill;
mod local_requests;
mod lost_key_files;
mod many_buckets;
mod metering;
mod names;
mod notify;
mod oversized_files;
mod parallel_downloads;
mod process;
mod quota;
mod rate_limits;
mod recover;
mod replication;
mod rewind;
mod rust_library;
mod secrets;
mod small_ranges;
mod sso;
mod standby;
mod summary;
mod suspension;
mod temporary_server;
mod tls;
mod traces;
mod verify_repair_compact;
mod website;
mod wire;
mod wrong_key_ring;
mod wrong_server;
