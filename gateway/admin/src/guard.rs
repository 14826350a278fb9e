//! Authorizes requests to the HTTP port, other than health probes, by the route table.
//!
//! ```text
//!   signature, token or console session ── still valid? ── root: everything     directory user: what its policies allow (`actions`)     others: nothing
//! ```
//! Always true:
//! * a request's signature covers its whole body, which is small on this port;
//! * a method and path that `routes` does not list require the root key, unless the path is open to
//!   any key.
//!
//! Elsewhere: authentication (`minikv_http::gate`).

use axum::body::{Body, to_bytes};
use axum::extract::{MatchedPath, Request, State};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::middleware::Next;
use axum::response::Response;
use minikv_model::auth::action::Action;
use minikv_model::auth::basic;
use minikv_model::auth::principal::PrincipalRole;
use minikv_service::tenancy::identity::access_keys::KeyScope;

use super::access::{
    AccessError, Administrator, Gate, MAX_BODY_BYTES, Peer, denied, is_local, may, now,
    self_service,
};
use super::actions::{self, Permission};
use super::kv::{self, KvErrorResponse};
use super::metrics::{PublicScrape, USAGE_TIMEOUT};
use super::paths::OPENAPI;
use super::routes::{ROUTES, ServedBy};
use super::{HttpState, backups, refusal};

/// The permission that a route requires. `path` is the route pattern that matched.
fn permission_of(method: &Method, path: &str) -> Permission {
    let found = ROUTES.iter().find(|route| {
        route.path == path && (route.method == method || route.permission == Permission::AnyKey)
    });
    found.map_or(Permission::Root, |route| route.permission)
}

/// The policy action that a route requires, if any. `route` is the pattern that matched.
pub(crate) fn of_route(method: &Method, route: &str) -> Option<Action> {
    permission_of(method, route).action()
}

/// Checks a request's credentials and permissions. The error is an S3 error code and a message.
async fn check(
    gate: &Gate,
    parts: &Parts,
    body: &[u8],
    now: u64,
) -> Result<Administrator, AccessError> {
    let caller = gate.authenticate(parts, body, now).await?;
    let who = caller.principal().clone();
    let may = |action| may(&caller, action);
    let route = parts.extensions.get::<MatchedPath>();
    let permission = route.map(|route| permission_of(&parts.method, route.as_str()));
    let action = permission.and_then(Permission::action);
    if who.session.is_some() && permission == Some(Permission::Invite) {
        return Err(denied(
            "temporary credentials and bearer tokens cannot add nodes or gateways, whose access would outlive them; sign this request with the root key",
        ));
    }
    let is_backup = route.is_some_and(|route| route.as_str().starts_with(backups::ROUTE));
    if is_backup && (who.session.is_some() || !gate.is_private(parts)) {
        return Err(denied(
            "a backup contains all of the store's secrets; request it with the root key itself, over HTTPS or from a node's own machine",
        ));
    }
    let all_tenants = may(actions::of_all_tenants(action));
    let is_allowed = match action {
        Some(Action::ReadUsage | Action::ReadAudit) if all_tenants => true,
        Some(action) => may(action),
        None => permission == Some(Permission::AnyKey) || who.role == PrincipalRole::Root,
    };
    if !is_allowed && permission == Some(Permission::AccessKeys) && who.member.is_some() {
        return match self_service(&caller) {
            Ok(()) => Ok(Administrator::named(who)),
            Err(why) => Err(denied(&format!(
                "your policies do not allow minikv:ManageUsers, and {why}"
            ))),
        };
    }
    if !is_allowed {
        return Err(match action {
            Some(action) if who.role == PrincipalRole::Member => {
                denied(&format!("your policies do not allow {}", action.name()))
            }
            _ => denied("only the root key may do this"),
        });
    }
    Ok(Administrator {
        principal: who,
        all_tenants,
        key_scope: KeyScope::Managed,
    })
}

pub async fn signed(State(state): State<HttpState>, request: Request, next: Next) -> Response {
    let has_secret = basic::of_headers(request.headers()).is_some();
    let admitted = if has_secret && request.uri().path() == OPENAPI {
        admit_key_value_client(&state, request).await
    } else {
        admit(&state.gate, request).await
    };
    match admitted {
        Ok(request) => {
            let who = request.extensions().get::<Administrator>().cloned();
            let mut response = next.run(request).await;
            if let Some(who) = who {
                response.extensions_mut().insert(who);
            }
            response
        }
        Err(refused) => refused,
    }
}

/// The OpenAPI document also describes the key-value API, so it accepts that API's credentials.
async fn admit_key_value_client(state: &HttpState, request: Request) -> Result<Request, Response> {
    let (mut parts, body) = request.into_parts();
    let client = kv::ask(state, &parts, None)
        .await
        .map_err(KvErrorResponse::response)?;
    let who = state.gate.confirm(client.caller.principal()).await;
    let who = who.map_err(|error| KvErrorResponse::of_auth(error).response())?;
    parts.extensions.insert(Administrator::named(who));
    Ok(Request::from_parts(parts, body))
}

/// Admits a request if its caller is authorized, and attaches the caller's identity.
pub async fn admit(gate: &Gate, request: Request) -> Result<Request, Response> {
    let (mut parts, body) = request.into_parts();
    let Ok(body) = to_bytes(body, MAX_BODY_BYTES).await else {
        return Err(refusal(
            StatusCode::BAD_REQUEST,
            "EntityTooLarge",
            "the body is larger than 1 MiB, or was truncated",
        ));
    };
    match check(gate, &parts, &body, now()).await {
        Ok(caller) => {
            parts.extensions.insert(caller);
            Ok(Request::from_parts(parts, Body::from(body)))
        }
        Err((code @ "ServiceUnavailable", words)) => {
            Err(refusal(StatusCode::SERVICE_UNAVAILABLE, code, &words))
        }
        Err((code, words)) => Err(refusal(StatusCode::FORBIDDEN, code, &words)),
    }
}

/// Access check for `/metrics`. Unless metrics are public, a request must be local, have a metrics
/// token, or pass `signed`.
pub(crate) async fn local_or_signed(
    state: State<HttpState>,
    request: Request,
    next: Next,
) -> Response {
    let peer = request.extensions().get::<Peer>().map(|peer| peer.0);
    let headers = request.headers();
    if peer.is_some_and(|peer| is_local(peer, headers)) || state.gate.has_metrics_token(headers) {
        return next.run(request).await;
    }
    if !state.public_metrics {
        return signed(state, request, next).await;
    }
    let (mut parts, body) = request.into_parts();
    let checked = tokio::time::timeout(USAGE_TIMEOUT, check(&state.gate, &parts, b"", now()));
    if !matches!(checked.await, Ok(Ok(_))) {
        parts.extensions.insert(PublicScrape);
    }
    next.run(Request::from_parts(parts, body)).await
}

/// Whether only a node can serve a request. `path` is the pattern that matched.
fn needs_node(method: &Method, path: &str) -> bool {
    // The router serves HEAD with the GET handler.
    let method = if method == Method::HEAD {
        &Method::GET
    } else {
        method
    };
    ROUTES.iter().any(|route| {
        route.served_by == ServedBy::Nodes && route.path == path && route.method == method
    })
}

/// Rejects node-only requests on a gateway with a clear error. A gateway has no data to maintain,
/// and nodes do not let it change the cluster.
pub(crate) async fn left_to_nodes(
    State(state): State<HttpState>,
    request: Request,
    next: Next,
) -> Response {
    let route = request.extensions().get::<MatchedPath>();
    let needs_node = route.is_some_and(|route| needs_node(request.method(), route.as_str()));
    if needs_node && state.probes.node().is_gateway() {
        let why = "this server is a gateway, which holds no data; send the command to a node: --http-endpoint http://NODE:9001";
        return refusal(StatusCode::CONFLICT, "Gateway", why);
    }
    next.run(request).await
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_http::bearer::Tokens;
    use minikv_model::auth::access_key::KeyStore;
    use minikv_model::auth::principal::Principal;
    use minikv_model::auth::signature_v4::{EMPTY_SHA256, Signer};
    use std::sync::Arc;

    use super::*;

    const NOW: u64 = 1_800_000_000;

    fn signed(secret: &str, service: &str, payload: &str) -> Parts {
        let (mut parts, ()) = axum::http::Request::get("/admin/v1/status")
            .header("host", "h")
            .body(())
            .unwrap()
            .into_parts();
        let signer = Signer {
            access_key: "ROOT",
            secret_key: secret,
            region: "us-east-1",
            service,
        };
        signer
            .sign(&parts.method, &parts.uri, &mut parts.headers, payload, NOW)
            .unwrap();
        parts
    }

    #[tokio::test]
    async fn admin_port_requires_a_valid_root_signature() {
        let keys = Arc::new(KeyStore::new());
        keys.put("ROOT", "right", Principal::root("ROOT"));
        let gate = Gate::new(keys.clone(), Tokens::of("ROOT", "right"));
        let code = async |parts: &Parts, body: &[u8]| {
            let checked = check(&gate, parts, body, NOW).await;
            checked.map(drop).map_err(|(code, _)| code)
        };
        assert_eq!(
            code(&signed("right", "minikv", EMPTY_SHA256), b"").await,
            Ok(())
        );
        assert_eq!(
            code(&signed("wrong", "minikv", EMPTY_SHA256), b"").await,
            Err("SignatureDoesNotMatch")
        );
        assert_eq!(
            code(&signed("right", "minikv", EMPTY_SHA256), b"another body").await,
            Err("AccessDenied")
        );
        // A request signed for S3 must not be accepted here.
        assert!(
            code(&signed("right", "s3", EMPTY_SHA256), b"")
                .await
                .is_err()
        );
        let (anonymous, ()) = axum::http::Request::get("/").body(()).unwrap().into_parts();
        assert_eq!(code(&anonymous, b"").await, Err("AccessDenied"));
        keys.put(
            "ROOT",
            "right",
            Principal::tenant_admin("ROOT", minikv_base::ids::TenantId(2)),
        );
        assert_eq!(
            code(&signed("right", "minikv", EMPTY_SHA256), b"").await,
            Err("AccessDenied")
        );
    }

    #[test]
    fn unlisted_method_or_path_requires_the_root_key() {
        for (method, path) in [
            (Method::GET, "/admin/v1/unknown"),
            (Method::PATCH, "/admin/v1/users"),
            (Method::HEAD, "/admin/v1/status"),
        ] {
            assert_eq!(permission_of(&method, path), Permission::Root, "{path}");
        }
    }

    #[test]
    fn no_route_gets_the_permission_of_another() {
        for route in ROUTES {
            let found = permission_of(&route.method, route.path);
            assert_eq!(found, route.permission, "{} {}", route.method, route.path);
        }
    }

    /// The other permissions would bypass the signature check and the audit trail.
    #[test]
    fn every_admin_route_is_authenticated() {
        use Permission::{Bucket, Metrics, Public};
        for route in ROUTES {
            let is_signed = !matches!(route.permission, Public | Metrics | Bucket);
            let path = route.path;
            assert_eq!(is_signed, path.starts_with("/admin/"), "{path}");
        }
    }

    #[test]
    fn gateway_lists_users_but_does_not_change_them_or_run_maintenance() {
        assert!(!needs_node(&Method::GET, "/admin/v1/users"));
        assert!(needs_node(&Method::POST, "/admin/v1/users"));
        assert!(needs_node(&Method::HEAD, "/admin/v1/upkeep/{task}"));
        assert!(!needs_node(&Method::PUT, "/admin/v1/quotas/{kind}/{name}"));
    }
}
