//! Pure rules: objects and bucket settings (`object`), authentication and policies (`auth`), and the
//! server's configuration (`config`).
//!
//! This crate does not read or write stored data.

pub mod auth;
#[allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "settings are read before anything runs"
)]
pub mod config;
pub mod object;
mod release_0_2;
pub mod release_0_4;
