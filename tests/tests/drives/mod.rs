//! Drives and packs under one fault at a time. `simulate --drives N` combines faults.
#![allow(clippy::unwrap_used)]

mod cluster;
mod identity;
mod machine;
mod packs;
mod recovery;
