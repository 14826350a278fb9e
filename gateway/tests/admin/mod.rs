//! Tests `/admin/v1/` on a real server, the way other programs call it.

use crate::process;
use crate::process::signed;

mod explain;
mod minio_policies;
mod minio_scripts;
mod openapi;
mod request_settings;
mod schema;

use process::http;
use signed::Key;
