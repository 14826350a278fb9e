//! Tests `/admin/v1/` on a real server, the way other programs call it.
#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "real processes, real files, real time"
)]

#[path = "../process/mod.rs"]
mod process;
#[path = "../process/signed.rs"]
mod signed;

mod dialects;
mod explain;
mod openapi;
mod request_settings;
mod schema;

use process::http;
use signed::Key;
