//! The parts of the router that key-value requests pass through.
//!
//! axum's code is generic, so it is compiled in the crate that builds a route or a layer. These are
//! built here because `minikv-admin`, which has the route table, is not optimized.

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter};
use minikv_service::admin_error::refusal;

use crate::state::HttpState;

/// A handler whose route is built in this crate. Declare it as a `static`, because a `const` is
/// compiled where it is used.
pub struct OptimizedHandler(pub(crate) fn(MethodFilter) -> MethodRouter<HttpState>);

impl OptimizedHandler {
    pub fn route(&self, method: MethodFilter) -> MethodRouter<HttpState> {
        self.0(method)
    }
}

/// Lifts axum's limit on request bodies. Each handler enforces its own.
pub fn without_body_limit(router: Router) -> Router {
    router.layer(DefaultBodyLimit::disable())
}

pub async fn other_methods() -> Response {
    let why = "this method is not allowed for this path; see the Allow header";
    refusal(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed", why)
}
