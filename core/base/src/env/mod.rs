//! The outside world: clock, disk, network, randomness and tasks, each with a real and a simulated version.
//!
//! The rest of the core, and the gateway below `ops`, access them only through this module
//! (enforced by clippy's `disallowed_methods`). A simulation of this code is therefore
//! deterministic for a given seed.
//!
//! Clock, tasks and randomness are *ambient*: free functions that check a thread-local to see
//! whether a simulation is running on this thread
//! ([why](../../../../docs/internals/decisions/raft.md#clock-tasks-and-randomness-are-ambient)).
//! Disk and network are *handles*, because every simulated node has its own.

pub mod clock;
mod concurrent;
pub mod descriptors;
pub mod disk;
pub mod host;
pub mod memory;
pub mod net;
pub mod random;
pub mod runtime;
pub mod sim;
pub mod sync;
pub mod task;
pub mod transit;
mod watch;

use std::sync::Arc;

/// Disk and network of one node.
#[derive(Clone)]
pub struct Env {
    pub disk: Arc<dyn disk::Disk>,
    pub net: Arc<dyn net::Net>,
}

impl Env {
    /// The real disk, without peers.
    pub fn real() -> Env {
        Env::alone(Arc::new(disk::RealDisk))
    }

    /// The environment of a node that uses `disk` and has no peers.
    pub fn alone(disk: Arc<dyn disk::Disk>) -> Env {
        Env {
            disk,
            net: Arc::new(net::NoNetwork),
        }
    }
}
