//! Authorizes requests to the HTTP port, other than health probes.
//!
//! ```text
//!   signature, token or console session ── still valid? ── root: everything     directory user: what its policies allow (`actions`)     others: nothing
//! ```
//! Always true: a request's signature covers its whole body, which is small on this port.
//!
//! Elsewhere: authentication (`minikv_http::gate`).

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::extract::{MatchedPath, Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::Response;
use minikv_base::ids::TenantId;
pub(super) use minikv_http::access_error::{AccessError, denied, refused};
pub use minikv_http::gate::Gate;
pub(super) use minikv_http::gate::now;
pub(super) use minikv_http::peer::client_address;
pub use minikv_http::peer::{Peer, is_local, names_this_machine};
use minikv_model::auth::action::Action;
use minikv_model::auth::caller as auth;
use minikv_model::auth::condition_values::ObjectContext;
use minikv_model::auth::permit::{AccessTarget, Decision, Reason, decide, permit};
use minikv_model::auth::principal::{Principal, PrincipalRole};
use minikv_service::tenancy::identity::access_keys::KeyScope;
use minikv_service::tenancy::identity::rights::Rights;

use super::actions::Permission;
use super::{HttpState, actions, backups, refusal};

pub(super) const MAX_BODY_BYTES: usize = 1 << 20;

/// The authenticated caller, stored as an extension of the request and of its response.
#[derive(Clone, Debug)]
pub struct Administrator {
    pub who: Arc<Principal>,
    /// Whether the caller may perform this action on all tenants.
    all_tenants: bool,
    pub(super) key_scope: KeyScope,
}

impl Administrator {
    /// A caller without administrative permissions.
    pub(super) fn named(who: Arc<Principal>) -> Administrator {
        Administrator {
            who,
            all_tenants: false,
            key_scope: KeyScope::SelfService,
        }
    }

    pub fn rights(&self) -> Rights<'_> {
        Rights {
            who: &self.who,
            all_tenants: self.all_tenants,
        }
    }

    /// The tenant that the caller is limited to. `None` means all tenants.
    pub fn only(&self) -> Option<TenantId> {
        (!self.all_tenants).then_some(self.who.tenant)
    }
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
    let permission = route.map(|route| Permission::of(&parts.method, route.as_str()));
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
            Some(action) if who.role == PrincipalRole::Member => denied(&format!(
                "your policies do not allow {}; minikv policy ls shows which do",
                action.name()
            )),
            _ => denied("only the root key may do this"),
        });
    }
    Ok(Administrator {
        who,
        all_tenants,
        key_scope: KeyScope::Managed,
    })
}

/// Whether the caller may perform this action on the server itself.
pub(super) fn may(caller: &auth::Caller, action: Action) -> bool {
    match caller.role {
        PrincipalRole::Root => true,
        PrincipalRole::Member => {
            let target = AccessTarget::Service { bucket: None };
            permit(caller, action, &target, ObjectContext::default()).is_ok()
        }
        _ => false,
    }
}

/// Whether the caller may manage its own access keys. The error says why not.
pub(super) fn self_service(caller: &auth::Caller) -> Result<(), &'static str> {
    if !caller
        .member
        .as_ref()
        .is_some_and(|member| member.profile.self_service_keys)
    {
        return Err("self-service for access keys is turned off for you");
    }
    let rights = Rights {
        who: caller,
        all_tenants: false,
    };
    if !rights.is_whole() {
        return Err("a key or token that expires or is restricted cannot manage other keys");
    }
    let target = AccessTarget::Service { bucket: None };
    match decide(
        caller,
        Action::ManageUsers,
        &target,
        ObjectContext::default(),
    ) {
        Decision::Denied(Reason::UserPolicy(..)) => {
            Err("an explicit Deny of it also disables self-service access keys")
        }
        _ => Ok(()),
    }
}

pub async fn signed(State(state): State<Arc<HttpState>>, request: Request, next: Next) -> Response {
    match admit(&state.gate, request).await {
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
pub async fn local_or_signed(
    state: State<Arc<HttpState>>,
    request: Request,
    next: Next,
) -> Response {
    let peer = request.extensions().get::<Peer>().map(|peer| peer.0);
    let headers = request.headers();
    let is_open = state.public_metrics
        || peer.is_some_and(|peer| is_local(peer, headers))
        || state.gate.has_metrics_token(headers);
    if is_open {
        next.run(request).await
    } else {
        signed(state, request, next).await
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_http::bearer::Tokens;
    use minikv_model::auth::access_key::KeyStore;
    use minikv_model::auth::signature_v4::{EMPTY_SHA256, Signer};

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
}
