//! Simulated disks and networks for deterministic tests, and polling for all tests. The server does
//! not link this crate.
//!
//! Elsewhere: virtual time and the seeded scheduler (`minikv_base::env::sim`, re-exported here). They
//! are part of `env` because its clock, tasks and randomness are free functions.

mod disk;
mod link;
mod net;
mod poll;
#[cfg(test)]
mod tests;

pub use disk::{
    Crashed, Fate, Fault, Latency, MountHealth, Op, OpKind, PowerCut, SimDisk, SimMounts, Unsynced,
};
pub use link::LinkConditions;
pub use minikv_base::env::sim::*;
pub use net::{Delivery, NetworkConditions, SentMessage, SimNet};
pub use poll::{CheckResult, Poller};
