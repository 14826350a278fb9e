//! `/livez` and `/readyz`.
//!
//! Elsewhere: the checks (`minikv_http::health`).

use std::sync::Arc;

use axum::extract::State;
use axum::http::Uri;
use axum::response::{IntoResponse, Response};
pub use minikv_http::health::{Check, Probes, is_ready};

use super::HttpState;

/// `/livez`.
pub async fn live() -> &'static str {
    "ok\n"
}

/// `/readyz`.
pub async fn ready(State(state): State<Arc<HttpState>>, uri: Uri) -> Response {
    state.probes.ready(&uri).into_response()
}
