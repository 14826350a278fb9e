//! Simulations and repository checks, built as one program so that it is compiled and linked once.
//!
//! To run one module: `cargo test --workspace --test simulation MODULE::`.

mod bit_flips;
mod bucket_snapshots;
mod chunks;
mod crash_cycles;
mod crash_enumeration;
mod damage;
mod disk_errors;
mod drives;
mod full_and_stalled_disks;
mod lost_files;
mod members;
mod planted;
mod quotas;
mod recover;
mod repository;
mod scrub;
mod simulate;
mod slow_links;
mod standby;
