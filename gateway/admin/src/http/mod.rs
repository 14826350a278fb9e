//! The HTTP port (9001): health, metrics, administration, and the demo.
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
mod audit_target;
pub mod backups;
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
pub mod health;
pub mod identity;
mod into_route;
mod list_memory;
pub mod maintenance;
pub mod metrics;
pub mod openapi;
mod point_in_time;
pub mod providers;
pub mod quotas;
pub mod rate_limits;
pub mod rebalance;
pub mod recover;
pub mod replication;
pub mod requests;
pub mod routes;
pub mod sites;
pub mod status;
pub mod targets;
pub mod traced;
mod traffic;
pub mod whoami;
pub mod wire;

use std::sync::Arc;

use actions::Permission;
use axum::Router;
use axum::http::{StatusCode, header};
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use demo::Demo;
pub use minikv_http::metrics::{node as node_metrics, process};
use minikv_http::routing::{other_methods, without_body_limit};
pub use minikv_http::state::HttpState;
pub use minikv_http::{bearer, body, kv};
pub use minikv_service::admin_error::refusal;
use serde::Serialize;

pub fn router(state: Arc<HttpState>, demo: Option<Demo>) -> Router {
    let [mut open, mut local, mut keys, mut signed] = std::array::from_fn(|_| Router::new());
    for route in routes::ROUTES {
        let (path, handler) = (route.path, (route.handler)());
        match route.permission {
            Permission::Public => open = open.route(path, handler),
            Permission::Metrics => local = local.route(path, handler),
            Permission::Bucket => keys = keys.route(path, handler),
            _ => signed = signed.route(path, handler),
        }
    }
    let local = local.layer(from_fn_with_state(state.clone(), access::local_or_signed));
    let keys = keys.method_not_allowed_fallback(other_methods);
    let signed = signed
        .fallback(async || refusal(StatusCode::NOT_FOUND, "NotFound", "no such path"))
        .method_not_allowed_fallback(other_methods)
        .layer(from_fn_with_state(state.clone(), list_memory::limit))
        .layer(from_fn_with_state(state.clone(), gateways::left_to_nodes))
        .layer(from_fn_with_state(state.clone(), audit_target::resolve))
        .layer(from_fn_with_state(state.clone(), access::signed))
        .layer(from_fn_with_state(state.clone(), audit::record))
        .layer(from_fn_with_state(state.clone(), traced::trace));
    let pages = match state.console {
        Some(_) => console::routes(&state),
        None => Router::new(),
    };
    let mut router = open
        .merge(local)
        .merge(keys)
        .merge(kv::default_bucket::routes())
        .merge(pages)
        .merge(signed)
        .with_state(state);
    if let Some(demo) = demo {
        let demo = Router::new()
            .fallback(demo::answer)
            .with_state(demo)
            .layer(from_fn(demo::from_this_machine));
        router = router.nest("/s3", demo);
    }
    without_body_limit(router)
}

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
