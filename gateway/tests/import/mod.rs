//! End-to-end tests of `minikv import` with two real servers, one copying from the other.

mod attributes;
mod changes;
mod everything;
mod many;
mod network;
mod refusals;
pub mod relay;
mod strange_stores;
mod world;
