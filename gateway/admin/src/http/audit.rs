//! `/admin/v1/audit`: reads the audit trail. Also records this port's changes and denied requests
//! in it.

use std::sync::Arc;

use axum::extract::{MatchedPath, Request, State};
use axum::http::{Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use minikv_model::auth::claim::claimed_key;
use minikv_model::auth::principal::Principal;
use minikv_service::federation::RejectedUser;
use minikv_service::tenancy::audit::pages::{self, READER_BYTES, SearchError};
use minikv_service::tenancy::audit::record::{Identity, Parameters, Record, Traffic, cut};
use minikv_service::tenancy::audit::search::{MAX_LAST, Search};
use minikv_service::tenancy::page_memory::until_sent;

use super::access::{Administrator, client_address};
use super::audit_target::AuditTarget;
use super::console::session;
use super::identity::AdminContext;
use super::list_memory::reserve;
use super::wire::Query;
use super::{HttpState, actions, answer, refusal};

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
    let memory = reserve(&by.state, &by.who.who, pages::memory_bytes(&search)).await?;
    let page = audit.search_page(&search, by.who.only()).await;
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

pub async fn verify(State(state): State<Arc<HttpState>>) -> Response {
    verify_trail(&state).await.into_response()
}

async fn verify_trail(state: &HttpState) -> Result<Response, Response> {
    let audit = state.audit.as_ref().ok_or_else(turned_off)?;
    let _memory = reserve(state, &Principal::root(""), READER_BYTES).await?;
    Ok(answer(&audit.verify().await.map_err(unavailable)?))
}

/// Middleware that records requests in the audit trail. It wraps the signature check, so that
/// denied requests are recorded too.
pub async fn record(State(state): State<Arc<HttpState>>, request: Request, next: Next) -> Response {
    let Some(audit) = &state.audit else {
        return next.run(request).await;
    };
    let method = request.method().clone();
    let uri = request.uri().clone();
    let headers = request.headers();
    let authorization = headers.get(header::AUTHORIZATION).cloned();
    let of_console = session::claimed_key(headers);
    let agent = headers.get(header::USER_AGENT).cloned();
    let peer = client_address(request.extensions());
    let route = request.extensions().get::<MatchedPath>();
    let action = route.and_then(|route| actions::of_route(&method, route.as_str()));
    // Record the start of a backup, but not every MiB that is read.
    let reads_backup = route.is_some_and(|route| route.as_str() == super::backups::READ_ROUTE);
    let (request, named) = AuditTarget::read(request).await;
    let mut response = next.run(request).await;
    let status = response.status();
    let is_refused = matches!(status, StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED);
    let is_read = reads_backup || matches!(method, Method::GET | Method::HEAD);
    if is_read && !is_refused {
        return response;
    }
    let now_ms = audit.now_ms();
    let target = response.extensions_mut().remove::<AuditTarget>();
    let mut target = target.unwrap_or(named);
    if let Some(user) = response.extensions_mut().remove::<RejectedUser>() {
        target.affected.user = user.0;
    }
    let who = response.extensions().get::<Administrator>().cloned();
    let signing_in = response
        .extensions()
        .get::<session::ClaimedAccessKey>()
        .cloned();
    let of_console = of_console.or(signing_in.map(|claimed| claimed.0));
    let names = state.clone();
    audit.note(move |lines| {
        let agent = agent.as_ref().and_then(|agent| agent.to_str().ok());
        let name = format!("{method} {}", cut(uri.path()));
        let identity = match &who {
            Some(Administrator { who, .. }) => {
                let names = names.operations.keys();
                lines.identity(who, || names.name_of(who.canonical_id()))
            }
            None => {
                let query = uri.query().unwrap_or_default();
                let signed = || claimed_key(authorization.as_ref(), query);
                Identity::unproven(of_console.or_else(signed).as_deref())
            }
        };
        let is_of_tenant = action.is_some_and(actions::is_of_tenant);
        lines.add(&Record {
            at_ms: now_ms,
            event_source: "minikv",
            event_name: &name,
            read_only: is_read,
            source: peer.map(|ip| ip.to_canonical()),
            user_agent: cut(agent.unwrap_or_default()),
            user_identity: identity,
            request_parameters: Parameters {
                bucket_name: &target.bucket,
                key: &target.key,
                path: cut(uri.path()),
                affected: Some(&target.affected),
                ..Parameters::default()
            },
            recipient: who.filter(|_| is_of_tenant).and_then(|who| who.only()),
            error_code: match status {
                _ if is_refused => Some("AccessDenied"),
                _ if status.is_client_error() => Some("InvalidRequest"),
                _ if status.is_server_error() => Some("InternalError"),
                _ => None,
            },
            request_id: "",
            additional_event_data: Traffic::default(),
        });
    });
    response
}
