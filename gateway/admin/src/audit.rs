//! `/admin/v1/audit`: reads the audit trail.

use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use minikv_model::auth::principal::Principal;
use minikv_service::tenancy::audit::pages::{self, READER_BYTES, SearchError};
use minikv_service::tenancy::audit::search::{MAX_LAST, Search};
use minikv_service::tenancy::audit::verify::UNPAGED;
use minikv_service::tenancy::page_memory::until_sent;

use super::identity::AdminContext;
use super::list_memory::reserve;
use super::paging::RequestedPage;
use super::wire::Query;
use super::{HttpState, answer, refusal};

fn unavailable(error: impl ToString) -> Response {
    refusal(
        StatusCode::SERVICE_UNAVAILABLE,
        "ServiceUnavailable",
        &error.to_string(),
    )
}

fn turned_off() -> Response {
    let why = "the audit trail is disabled on this server; start it with audit = true";
    refusal(StatusCode::CONFLICT, "NoAudit", why)
}

pub async fn search(by: AdminContext, Query(search): Query<Search>) -> Response {
    search_page(by, search).await.into_response()
}

async fn search_page(by: AdminContext, search: Search) -> Result<Response, Response> {
    if search.last.is_some_and(|last| last > MAX_LAST) {
        let why = format!(
            "at most the newest {MAX_LAST} records can be requested; use minikv audit search --since 7d to get all records"
        );
        return Err(refusal(StatusCode::BAD_REQUEST, "InvalidArgument", &why));
    }
    let audit = by.state.audit.as_ref().ok_or_else(turned_off)?;
    let memory = reserve(
        &by.state,
        &by.caller.principal,
        pages::memory_bytes(&search),
    )
    .await?;
    let page = audit.search_page(&search, by.caller.only()).await;
    let page = page.map_err(|error| match error {
        SearchError::TooLarge => refusal(
            StatusCode::BAD_REQUEST,
            "InvalidArgument",
            &error.to_string(),
        ),
        SearchError::Kv(error) => unavailable(error),
    })?;
    let headers = [(header::CONTENT_TYPE, "application/json")];
    Ok((headers, until_sent(page.into_json(), memory)).into_response())
}

pub(super) async fn verify(
    State(state): State<HttpState>,
    asked: RequestedPage,
) -> Result<Response, Response> {
    let audit = state.audit.as_ref().ok_or_else(turned_off)?;
    let _memory = reserve(&state, &Principal::root(""), READER_BYTES).await?;
    let window = asked.0.clone().unwrap_or(UNPAGED);
    let (found, next) = audit.verify_page(window).await.map_err(unavailable)?;
    if asked.0.is_none() && next.is_some() {
        let why = "the audit trail is too long to verify in one response; request pages with the header `x-minikv-page: first`, or upgrade the client";
        return Err(refusal(StatusCode::BAD_REQUEST, "InvalidArgument", why));
    }
    Ok(asked.respond(next.as_deref(), answer(&found)))
}
