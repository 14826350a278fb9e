//! Makes the admin API's lists without pages wait for memory, so that only a few run at once on a small server.
//!
//! Always true: status and metrics never wait.
//!
//! Elsewhere: lists with pages (`paging`); audit searches and point-in-time pages, which know their own sizes.

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use minikv_model::auth::principal::Principal;
use minikv_service::tenancy::memory_pool::Reservation;
use minikv_service::tenancy::page_memory::until_sent;

use super::access::Administrator;
use super::{HttpState, refusal};

/// Lists of items that tenants cannot create.
const UNPAGED: [&str; 5] = [
    "/admin/v1/identity-providers",
    "/admin/v1/metering",
    "/admin/v1/rate-limits",
    "/admin/v1/sites",
    "/admin/v1/targets",
];
/// Enough for several thousand entries.
pub(super) const LIST_BYTES: usize = 4 << 20;

pub(super) async fn reserve(
    state: &HttpState,
    who: &Principal,
    bytes: usize,
) -> Result<Reservation, Response> {
    let reserved = state.operations.reserve_page(who, bytes as u64).await;
    reserved.map_err(|error| {
        refusal(
            StatusCode::SERVICE_UNAVAILABLE,
            "SlowDown",
            &error.to_string(),
        )
    })
}

/// Middleware for authenticated requests.
pub(super) async fn limit(
    State(state): State<HttpState>,
    request: Request,
    next: Next,
) -> Result<Response, Response> {
    let is_list = matches!(*request.method(), Method::GET | Method::HEAD)
        && UNPAGED.contains(&request.uri().path());
    let Some(by) = request
        .extensions()
        .get::<Administrator>()
        .filter(|_| is_list)
        .cloned()
    else {
        return Ok(next.run(request).await);
    };
    let memory = reserve(&state, &by.principal, LIST_BYTES).await?;
    let (parts, body) = next.run(request).await.into_parts();
    let body = to_bytes(body, usize::MAX).await.map_err(|error| {
        refusal(
            StatusCode::INTERNAL_SERVER_ERROR,
            "InternalError",
            &error.to_string(),
        )
    })?;
    Ok(Response::from_parts(
        parts,
        Body::from(until_sent(body, memory)),
    ))
}
