//! `minikv import` from outside: two real servers, one copies from the other.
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
