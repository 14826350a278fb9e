//! Records the changes and denied requests of the HTTP port in the audit trail.
//!
//! Elsewhere: what a request affects (`audit_target`), reading the trail (`audit`).

use axum::extract::{MatchedPath, Request, State};
use axum::http::{Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use minikv_http::console_token;
use minikv_model::auth::claim::claimed_key;
use minikv_service::federation::RejectedUser;
use minikv_service::tenancy::audit::record::{Identity, Parameters, Record, Traffic, cut};

use super::access::{Administrator, client_address};
use super::audit_target::AuditTarget;
use super::{HttpState, actions, guard};

/// The access key of a failed sign-in, stored as an extension of the error response.
#[derive(Clone)]
pub struct ClaimedAccessKey(pub String);

/// Middleware that records requests in the audit trail. It wraps the signature check, so that
/// denied requests are recorded too.
pub async fn record(State(state): State<HttpState>, request: Request, next: Next) -> Response {
    let Some(audit) = &state.audit else {
        return next.run(request).await;
    };
    let method = request.method().clone();
    let uri = request.uri().clone();
    let headers = request.headers();
    let authorization = headers.get(header::AUTHORIZATION).cloned();
    let of_console = console_token::claimed_key(headers);
    let agent = headers.get(header::USER_AGENT).cloned();
    let peer = client_address(request.extensions());
    let route = request.extensions().get::<MatchedPath>();
    let action = route.and_then(|route| guard::of_route(&method, route.as_str()));
    // Record the hold of a backup or a standby, but not its reads and reports.
    let steps = [
        super::backups::READ_ROUTE,
        super::backups::COMPARE_ROUTE,
        super::standbys::ROUTE,
    ];
    let reads_backup = route.is_some_and(|route| steps.contains(&route.as_str()));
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
    let signing_in = response.extensions().get::<ClaimedAccessKey>().cloned();
    let of_console = of_console.or(signing_in.map(|claimed| claimed.0));
    let names = state.clone();
    audit.note(move |lines| {
        let agent = agent.as_ref().and_then(|agent| agent.to_str().ok());
        let name = format!("{method} {}", cut(uri.path()));
        let identity = match &who {
            Some(Administrator { principal: who, .. }) => {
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
