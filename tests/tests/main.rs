//! Simulations and repository checks, built as one program so that it is compiled and linked once.
//!
//! To run one module: `cargo test --workspace --test simulation MODULE::`.

mod bit_flips;
mod bucket_snapshots;
mod build_profiles;
mod chunks;
mod crash_cycles;
mod crash_enumeration;
mod damage;
mod dashboards;
mod disk_errors;
mod doc_links;
mod documented_deletions;
mod drives;
mod full_and_stalled_disks;
mod lost_files;
mod members;
mod module_order;
mod planted;
mod quotas;
mod recover;
mod repository;
mod scrub;
mod simulate;
mod slow_links;
mod standby;
mod style;
