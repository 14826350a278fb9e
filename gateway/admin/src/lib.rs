//! The HTTP port (9001): health, metrics, the admin API, the console and the demo. This crate
//! translates requests and responses; `minikv-service` executes them.
//!
//! ```text
//!   /livez /readyz /health/live /health/ready      public
//!   /metrics                                       open to this machine, otherwise signed or with a token;
//!                                                  `public-metrics` makes it public
//!   /  /console/…                                  the console: the page is public; its requests are authenticated (`console`)
//!   /kv/v1/…                                       keys: any caller that the bucket allows (`kv`)
//!   /_minikv/default-bucket                        any valid key (`kv::default_bucket`)
//!   /s3/…                                          the demo, if configured (then everything listens on loopback)
//!   everything else                                signed: SigV4, service `minikv`, with the root key or the key of a user whose
//!                                                  policies allow it (`routes`); or with a token for such a key
//! ```
//! Always true: any other path requires a signature or a token. This includes 404 responses, so
//! that anonymous users cannot discover which paths exist.

pub mod access;
pub mod actions;
pub mod audit;
pub mod audit_record;
mod audit_target;
pub mod backup_history;
pub mod backup_record;
pub mod backups;
mod bucket_grants;
mod bucket_snapshots;
pub mod buckets;
pub mod classic_metrics;
pub mod clock;
pub mod cluster;
pub mod cluster_status;
pub mod cluster_version;
pub mod console;
pub mod declared;
pub mod demo;
pub mod drives;
pub mod explain;
pub mod gateways;
pub mod groups;
pub mod guard;
pub mod health;
pub mod identity;
mod into_route;
mod list_memory;
mod lists;
pub mod maintenance;
pub mod metering;
pub mod metrics;
pub mod node_name;
pub mod openapi;
mod paging;
pub mod paths;
mod point_in_time;
pub mod providers;
pub mod quotas;
pub mod rate_limits;
pub mod rebalance;
pub mod recover;
pub mod replication;
pub mod requests;
mod router;
pub mod routes;
pub mod sites;
pub mod standby_record;
pub mod standbys;
pub mod status;
mod store_metrics;
pub mod summary;
pub mod targets;
pub mod tenants;
pub mod traced;
mod traffic;
pub mod whoami;
pub mod wire;

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
pub use minikv_http::metrics::{node as node_metrics, process};
pub use minikv_http::state::{HttpServices, HttpState};
pub use minikv_http::{bearer, body, grpc, kv};
pub use minikv_service::admin_error::refusal;
pub use router::router;
use serde::Serialize;

/// A JSON response, the format of all responses on this port.
fn json(status: StatusCode, body: String) -> Response {
    (status, [(header::CONTENT_TYPE, "application/json")], body).into_response()
}

pub fn answer<T: Serialize>(value: &T) -> Response {
    match serde_json::to_string(value) {
        Ok(text) => json(StatusCode::OK, text),
        Err(cause) => refusal(
            StatusCode::INTERNAL_SERVER_ERROR,
            "InternalError",
            &cause.to_string(),
        ),
    }
}
