//! End-to-end tests of `minikv import` with two real servers, one copying from the other.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a real process lives in real time"
)]

#[path = "../process/mod.rs"]
mod process;

mod attributes;
mod changes;
mod everything;
mod many;
mod network;
mod refusals;
mod relay;
mod strange_stores;
mod world;
