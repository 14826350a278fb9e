//! `/metrics`: Prometheus metrics, in OpenMetrics format if the client requests it, and otherwise
//! in the classic format.
//!
//! Elsewhere: the metrics themselves (`minikv_http::metrics`).

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
pub use minikv_http::metrics::Metrics;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::Principal;
use minikv_service::ops::usage_of_tenants;

use super::HttpState;
use super::classic_metrics::classic;
use super::health::is_ready;
use super::node_metrics::Reading;

const OPEN_METRICS: &str = "application/openmetrics-text";
const OPEN_METRICS_1: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const CLASSIC: &str = "text/plain; version=0.0.4; charset=utf-8";

/// A group without a quorum must not hold up the other metrics.
const USAGE_TIMEOUT: Duration = Duration::from_secs(1);

pub async fn scrape(State(state): State<Arc<HttpState>>, headers: HeaderMap) -> Response {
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
    state
        .metrics
        .time_trusted(node.kv().clock().trusted_ms().is_some());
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
    match state.metrics.text() {
        Ok(text) if asks_for_open_metrics(&headers) => {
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
