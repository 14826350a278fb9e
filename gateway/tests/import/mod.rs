//! End-to-end tests of `minikv import` with two real servers, one copying from the other.

mod attributes;
mod changes;
mod deletions;
mod errors;
mod fidelity;
mod listings;
mod memory_use;
mod minio;
mod network;
mod preserve;
pub mod relay;
mod requests;
mod settings;
mod space;
mod unusual_sources;
pub mod world;
