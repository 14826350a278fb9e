//! Pure rules: objects and bucket settings (`object`), and authentication and policies (`auth`).
//!
//! This crate does not read or write stored data.

pub mod auth;
pub mod object;
