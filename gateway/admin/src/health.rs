//! `/livez` and `/readyz`.
//!
//! Elsewhere: the checks (`minikv_http::health`).

use axum::extract::State;
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
pub use minikv_http::health::{
    Check, Probes, STORE_HEADER, TRIAL, cluster_tag, has_parameter, is_ready, store_tag,
};

use super::HttpState;

/// The body of `/livez`.
pub async fn live() -> &'static str {
    "ok\n"
}

/// `/livez`.
pub(super) async fn liveness(State(state): State<HttpState>) -> Response {
    (
        [(STORE_HEADER, store_tag(state.probes.node()))],
        live().await,
    )
        .into_response()
}

/// `/readyz`.
pub async fn ready(State(state): State<HttpState>, uri: Uri) -> Response {
    state.probes.ready(&uri).into_response()
}
