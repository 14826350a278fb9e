//! Black-box checks of minikv's guarantees.
//!
//! ```text
//!   model, oracle, content    what a store may show after a history of requests; self-describing contents
//!   one simulated node        world (the node), client (sends requests, keeps the history), observe and counts (read everything back),
//!                             steps (what the node does), phases (first start, work, recovery),
//!                             crash (every crash of a few steps), crash_cycles (many crashes in a row),
//!                             on_disk and damaged (flipped bits), hard_disks (their timing)
//!   a simulated cluster       cluster (nodes, network, clients, faults), invariants (what must hold)
//!   standby                   a simulated primary, and the checks of a promoted standby
//!   tests of the tests        planted (bugs that can be switched on), planted_edits, planted_check (whether one was caught)
//!   real processes            server_process (starts and kills them), server (configures them), s3 (talks to them),
//!                             load (keeps the history), rerun (tests that need their own namespaces)
//!   rng                       random choices by a seed
//! ```

#![allow(
    clippy::result_large_err,
    reason = "a violation is reported once, with everything that is known about it"
)]
pub mod client;
pub mod cluster;
pub mod content;
pub mod crash;
pub mod crash_cycles;
pub mod damaged;
pub mod hard_disks;
pub mod invariants;
pub mod load;
pub mod lost_files;
pub mod model;
pub mod observe;
pub mod on_disk;
pub mod oracle;
pub mod phases;
pub mod planted;
pub mod planted_check;
pub mod planted_edits;
pub mod rerun;
pub mod rng;
pub mod s3;
pub mod server;
pub mod server_process;
pub mod sign;
pub mod standby;
pub mod steps;
pub mod usage_check;
pub mod world;

pub use minikv_sim::Poller;

/// Enables a planted bug for the rest of the process.
#[cfg(feature = "planted")]
pub fn plant(bug: &str) -> Result<(), String> {
    let bug = planted::find(bug)?;
    if bug.edits().next().is_some() {
        return Err(format!(
            "only `planted-bugs {}` can plant this bug",
            bug.name
        ));
    }
    if minikv_base::planted::plant(bug.name) {
        Ok(())
    } else {
        Err("another bug is already planted".to_owned())
    }
}

/// Always fails, because this build has no planted bugs.
#[cfg(not(feature = "planted"))]
pub fn plant(_: &str) -> Result<(), String> {
    Err("this build has no planted bugs; build it with --features planted".to_owned())
}
