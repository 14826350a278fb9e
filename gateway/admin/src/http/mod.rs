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
//!                                                  policies allow it (`actions`); or with a token for such a key
//! ```
//! Always true: any other path requires a signature or a token. This includes 404 responses, so
//! that anonymous users cannot discover which paths exist.

pub mod access;
pub mod actions;
pub mod audit;
mod audit_target;
pub mod backups;
pub mod bearer;
pub mod body;
pub mod buckets;
pub mod change_error;
pub mod classic_metrics;
pub mod cluster;
pub mod cluster_status;
pub mod cluster_version;
pub mod console;
pub mod demo;
pub mod explain;
pub mod gateways;
pub mod health;
pub mod identity;
pub mod kv;
pub mod maintenance;
pub mod metrics;
pub mod node_metrics;
pub mod openapi;
pub mod process;
pub mod quotas;
pub mod rebalance;
pub mod recover;
pub mod replication;
pub mod requests;
pub mod sites;
pub mod status;
pub mod targets;
pub mod traced;
pub mod wire;

use std::sync::Arc;
use std::time::Instant;

use access::Gate;
use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::{StatusCode, header};
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post, put};
use demo::Demo;
use health::Probes;
use metrics::Metrics;
use minikv_service::ops::OpContext;
use minikv_service::tenancy::audit::Audit;
use minikv_service::tenancy::history::History;
use minikv_service::tenancy::identity::Identities;
use minikv_service::tenancy::identity::last_used::LastUsed;
use minikv_service::trace::Requests;
use parking_lot::Mutex;
use serde::Serialize;

pub struct HttpState {
    pub probes: Probes,
    pub metrics: Arc<Metrics>,
    /// Returns the number of S3 requests in progress.
    pub s3_in_flight: Box<dyn Fn() -> usize + Send + Sync>,
    pub operations: OpContext,
    pub gate: Gate,
    /// `None` if auditing is disabled.
    pub audit: Option<Audit>,
    /// This server's most recent requests.
    pub requests: Arc<Requests>,
    /// When each access key was last used.
    pub last_used: LastUsed,
    pub usage_history: Arc<Mutex<History>>,
    /// Whether the `keyring` setting names a file. If so, backups do not include the master keys.
    pub is_ring_apart: bool,
    pub public_metrics: bool,
    pub started: Instant,
    /// `None` if the server is not in a cluster.
    pub cluster: Option<cluster::ClusterView>,
    /// `None` if the console is disabled.
    pub console: Option<console::Console>,
}

impl HttpState {
    fn identities(&self) -> &Identities {
        self.operations.identities()
    }
}

pub fn router(state: Arc<HttpState>, demo: Option<Demo>) -> Router {
    let open = Router::new()
        .route("/livez", get(health::live))
        .route("/readyz", get(health::ready))
        .route("/health/live", get(health::live))
        .route("/health/ready", get(health::ready));
    let local = Router::new()
        .route("/metrics", get(metrics::scrape))
        .layer(from_fn_with_state(state.clone(), access::local_or_signed));
    let keys = Router::new()
        .route("/kv/v1/_get", post(kv::several))
        .route("/kv/v1/_txn", post(kv::transact::transact))
        .route("/kv/v1/_batch", post(kv::transact::batch))
        .route("/kv/v1/{bucket}", get(kv::range))
        .route(
            "/kv/v1/{bucket}/{*key}",
            get(kv::get)
                .put(kv::put)
                .patch(kv::renew)
                .delete(kv::delete),
        )
        .method_not_allowed_fallback(other_methods);
    let signed = Router::new()
        .route("/admin/v1/openapi.json", get(openapi::answer))
        .route("/admin/v1/status", get(status::status))
        .route(
            "/admin/v1/upkeep/{task}",
            get(maintenance::report).post(maintenance::begin),
        )
        .route("/admin/v1/backups", post(backups::begin))
        .route(
            "/admin/v1/backups/{backup}",
            put(backups::keep).delete(backups::end),
        )
        .route("/admin/v1/backups/{backup}/read", post(backups::read))
        .route("/admin/v1/cluster", get(cluster::status))
        .route(
            "/admin/v1/cluster/rebalance",
            get(rebalance::plan).post(rebalance::run),
        )
        .route(
            "/admin/v1/cluster/replicas/{copies}",
            post(cluster::replicas),
        )
        .route(
            "/admin/v1/cluster/recover",
            get(recover::plan).post(recover::run),
        )
        .route("/admin/v1/cluster/token", post(cluster::token))
        .route("/admin/v1/cluster/initial-nodes", post(cluster::introduce))
        .route(
            "/admin/v1/cluster/gateway-tokens",
            get(gateways::tokens).post(gateways::invite),
        )
        .route(
            "/admin/v1/cluster/gateway-tokens/{number}",
            delete(gateways::revoke),
        )
        .route("/admin/v1/cluster/upgrade", post(cluster::upgrade))
        .route(
            "/admin/v1/cluster/nodes/{node}/{what}",
            post(cluster::change),
        )
        .route("/admin/v1/audit", get(audit::search))
        .route("/admin/v1/audit/verify", get(audit::verify))
        .route("/admin/v1/requests/{request}", get(requests::explain))
        .route("/admin/v1/buckets", get(buckets::all))
        .route(
            "/admin/v1/buckets/{bucket}/compression",
            get(buckets::compression).put(buckets::set_compression),
        )
        .route("/admin/v1/targets", get(targets::all))
        .route(
            "/admin/v1/targets/{target}",
            put(targets::define).delete(targets::delete),
        )
        .route("/admin/v1/targets/{target}/test", post(targets::test))
        .route("/admin/v1/sites", get(sites::all))
        .route(
            "/admin/v1/sites/{site}",
            put(sites::define).delete(sites::delete),
        )
        .route("/admin/v1/sites/{site}/test", post(sites::test))
        .route("/admin/v1/replication", get(replication::status))
        .route(
            "/admin/v1/replication/{bucket}/resync",
            post(replication::resync),
        )
        .route("/admin/v1/usage", get(quotas::usage))
        .route("/admin/v1/usage/history", get(quotas::history))
        .route(
            "/admin/v1/quotas/{kind}/{name}",
            get(quotas::get).put(quotas::set).delete(quotas::unset),
        )
        .route(
            "/admin/v1/tenants",
            get(identity::tenants).post(identity::create_tenant),
        )
        .route(
            "/admin/v1/tenants/{tenant}",
            delete(identity::delete_tenant),
        )
        .route(
            "/admin/v1/users",
            get(identity::users).post(identity::create_user),
        )
        .route("/admin/v1/users/{user}", delete(identity::delete_user))
        .route("/admin/v1/users/{user}/{what}", post(identity::change_user))
        .route(
            "/admin/v1/access-keys",
            get(identity::access_keys).post(identity::create_access_key),
        )
        .route(
            "/admin/v1/access-keys/{key}",
            delete(identity::delete_access_key),
        )
        .route(
            "/admin/v1/access-keys/{key}/rotate",
            post(identity::rotate_access_key),
        )
        .route(
            "/admin/v1/access-keys/{key}/edit",
            post(identity::edit_access_key),
        )
        .route(
            "/admin/v1/access-keys/{key}/{what}",
            post(identity::change_access_key),
        )
        .route("/admin/v1/explain", get(explain::explain))
        .route("/admin/v1/policies", get(identity::policies))
        .route(
            "/admin/v1/policies/{policy}",
            get(identity::policy)
                .put(identity::put_policy)
                .delete(identity::delete_policy),
        )
        .route(
            "/admin/v1/policies/{policy}/{what}",
            post(identity::change_policy),
        )
        .fallback(async || refusal(StatusCode::NOT_FOUND, "NotFound", "no such path"))
        .method_not_allowed_fallback(other_methods)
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
    router.layer(DefaultBodyLimit::disable())
}

async fn other_methods() -> Response {
    let why = "this method is not allowed for this path; see the Allow header";
    refusal(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", why)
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

/// An error response in this port's standard format.
pub fn refusal(status: StatusCode, code: &str, message: &str) -> Response {
    let body = serde_json::json!({ "error": { "code": code, "message": message } });
    json(status, body.to_string())
}
