//! Simulations: virtual time, one thread, seeded randomness, simulated disks and network, and nodes that can be
//! killed and paused.
//!
//! A thread-local records whether a simulation is running on this thread. Clock, tasks and
//! randomness check it on every call. Each thread has at most one simulation, and tests on other
//! threads are not affected.
//!
//! Always true:
//! * the same seed and the same code give the same trace, poll for poll, in any process;
//! * a task that panicked fails the run, unless it was joined;
//! * virtual time advances only when no task can run.
//!
//! Elsewhere: the order of tasks and timers (`executor`), the tasks of one node (`scope`), disks and
//! messages (`minikv_sim`).

mod executor;
mod machine;
mod scope;
mod world;

pub(super) use executor::Executor;
pub use executor::{Timer, virtual_time};
pub use machine::Machine;
pub use scope::{Entered, Killed, Scope, outside_scopes};
pub(super) use scope::{TaskRef, local_time, spawn, world_time};
pub use world::active;
pub use world::{
    Active, Sim, enter, run, run_traced, set_machine, set_wall_offset_ms, take_panics,
};
pub(super) use world::{heard_panic, machine, panicked, random, wall_ms};
