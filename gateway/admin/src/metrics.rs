//! `/metrics`: Prometheus metrics, in OpenMetrics format if the client requests it, and otherwise
//! in the classic format.
//!
//! Elsewhere: the metrics themselves (`minikv_http::metrics`, `store_metrics`).

use std::time::Duration;

use axum::extract::{Extension, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use futures::future::join3;
pub use minikv_http::metrics::Metrics;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::Principal;
use minikv_service::ops::usage_of_tenants;

use super::classic_metrics::classic;
use super::health::is_ready;
use super::node_metrics::Reading;
use super::summary::RecentSummary;
use super::{HttpState, store_metrics};

const OPEN_METRICS: &str = "application/openmetrics-text";
const OPEN_METRICS_1: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const CLASSIC: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A group without a quorum must not hold up the other metrics.
pub(super) const USAGE_TIMEOUT: Duration = Duration::from_secs(1);

/// Marks a request that only `public-metrics` admitted. It must not learn the names of buckets.
#[derive(Clone)]
pub(super) struct PublicScrape;

pub(super) async fn serve(
    State(state): State<HttpState>,
    Extension(recent): Extension<RecentSummary>,
    parts: Parts,
) -> Response {
    let buckets = tokio::time::timeout(USAGE_TIMEOUT, async {
        if parts.extensions.get::<PublicScrape>().is_some() {
            return None;
        }
        store_metrics::first_buckets(&state.probes.node().kv())
            .await
            .ok()
    });
    let (summary, buckets, ()) = join3(recent.get(&state), buckets, refresh(&state)).await;
    let of_store = store_metrics::text(summary.as_deref(), buckets.ok().flatten().as_ref());
    respond(&state, &parts.headers, of_store)
}

async fn refresh(state: &HttpState) {
    let node = state.probes.node();
    let root = Caller::alone(Principal::root(""));
    let tenants = usage_of_tenants(&state.operations, &root);
    let tenants = tokio::time::timeout(USAGE_TIMEOUT, tenants).await;
    state.metrics.node(Reading {
        ready: is_ready(&state.probes.checks()),
        status: node.status().await,
        metrics: node.metrics(),
        tenants: tenants.ok().and_then(Result::ok).unwrap_or_default(),
    });
    if node.drives().has_drives() {
        state.metrics.drives(node.drives().metrics());
        state
            .metrics
            .direct_writes(node.drives().direct_write_counts());
        state.metrics.snapshots(node.drives().snapshot_state());
    }
    state.metrics.in_flight((state.s3_in_flight)());
    let kv = node.kv();
    let (is_trusted, lag) = (kv.clock().trusted_ms().is_some(), kv.clock().expiry_lag());
    state.metrics.time(is_trusted, lag);
    if let Some(audit) = &state.audit {
        state.metrics.audit(audit.written(), audit.lost());
    }
    let logs = state.operations.access_logs();
    state.metrics.access_logs(logs.written(), logs.lost());
    state.metrics.traces(state.requests.counts());
    let delivered = state.operations.outbound().delivered();
    state.metrics.notifications(&delivered);
    let dropped = minikv_service::outbound::dropped::counts(state.operations.outbound());
    state.metrics.dropped_events(dropped);
    let replicated = state.operations.replications();
    let now_ms = state.operations.now_ms();
    state.metrics.replication(&replicated.counted(now_ms));
}

fn respond(state: &HttpState, headers: &HeaderMap, of_store: String) -> Response {
    match state.metrics.text().map(|text| of_store + &text) {
        Ok(text) if asks_for_open_metrics(headers) => {
            ([(header::CONTENT_TYPE, OPEN_METRICS_1)], text).into_response()
        }
        Ok(text) => ([(header::CONTENT_TYPE, CLASSIC)], classic(&text)).into_response(),
        Err(_) => axum::http::StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

fn asks_for_open_metrics(headers: &HeaderMap) -> bool {
    let accepted = headers.get_all(header::ACCEPT).iter();
    accepted
        .filter_map(|value| value.to_str().ok())
        .any(|value| value.contains(OPEN_METRICS))
}
