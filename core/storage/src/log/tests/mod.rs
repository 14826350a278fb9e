//! Tests of the whole log on the simulated disk.
//!
//! `harness` has small options, functions to open and write, and a model of the expected contents of each group's log.
//! Each of the other files tests one kind of guarantee.

#![allow(clippy::unwrap_used)]

mod compacting;
mod crashes;
mod damaging;
mod figures;
mod full_disk;
mod gaps;
mod growing;
pub(crate) mod harness;
mod layout;
mod many_segments;
mod writing;
