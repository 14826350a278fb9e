//! Simulations and repository checks, built as one program so that it is compiled and linked once.
//!
//! To run one module: `cargo test --workspace --test simulation MODULE::`.

mod bit_flips;
mod bucket_snapshots;
mod chunks;
mod crash_cycles;
mod crash_enumeration;
mod damage;
mod dashboards;
mod deletions;
mod doc_links;
mod drives;
mod faults;
mod full_and_stalled_disks;
mod imports;
mod lost_files;
mod members;
mod planted;
mod profiles;
mod quotas;
mod recover;
mod repository;
mod scrub;
mod simulate;
mod standby;
mod style;
