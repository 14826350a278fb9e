//! Transactions across several groups: two-phase commit in which each participant, and the
//! coordinator's record, is a Raft group.
//!
//! ```text
//!   pending (coordinator's group) ─┐
//!   prepare (participants)         ┴─ all vote yes ──> commit (coordinator's group) ──> respond ──> finish, drop
//!                                     one votes no ──> aborted (coordinator's group) ──> respond ──> finish, drop
//! ```
//! Three modules are pure: `coordinator` decides what to propose next, `participant` interprets a
//! group's response, and `recovery` decides how to handle another transaction's intent. `driver`
//! and `resolver` execute those decisions. `reservation` keeps contention from starving a request.
//!
//! Elsewhere: how pending, prepare, commit and finish change a group's state
//! (`state::{decide, prepare}`).

mod commit_results;
pub mod coordinator;
pub(crate) mod driver;
pub mod participant;
pub mod recovery;
pub(crate) mod reservation;
pub(crate) mod resolver;

#[cfg(test)]
mod model;
