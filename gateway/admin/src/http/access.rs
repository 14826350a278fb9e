//! Authenticates and authorizes requests to the HTTP port, other than health probes.
//!
//! ```text
//!   signature, token or console session ── still valid? ── root: everything     directory user: what its policies allow (`actions`)     others: nothing
//! ```
//! Always true:
//! * a token (`auth::bearer`) is accepted only over TLS or from this machine, because it could
//!   otherwise be intercepted;
//! * "this machine" means a loopback address without proxy headers, because every client behind a
//!   local proxy would look local;
//! * a request's signature covers its whole body, which is small on this port.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use axum::body::{Body, to_bytes};
use axum::extract::{MatchedPath, Request, State};
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderMap, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use minikv_base::ids::TenantId;
use minikv_model::auth::access_key::{KeyLookup, KeyStore};
use minikv_model::auth::action::Action;
use minikv_model::auth::authenticate::{
    AuthError, ExpectedScope, Payload, RequestHead, authenticate_whole,
};
use minikv_model::auth::bearer::{self, Audience};
use minikv_model::auth::caller::{self as auth, ClientAddress, RequestFacts, Transport};
use minikv_model::auth::canonical;
use minikv_model::auth::claim;
use minikv_model::auth::condition_values::ObjectContext;
use minikv_model::auth::permit::{AccessTarget, Decision, Reason, decide, permit};
use minikv_model::auth::principal::{Principal, PrincipalRole};
use minikv_service::tenancy::identity::access_keys::KeyScope;
use minikv_service::tenancy::identity::rights::Rights;
use minikv_service::tenancy::identity::{Identities, NotConfirmed};
use sha2::{Digest, Sha256};

use super::actions::Permission;
use super::backups;
use super::bearer::Tokens;
use super::console::session;
use super::{HttpState, actions, refusal};

pub(super) const MAX_BODY_BYTES: usize = 1 << 20;

/// Address of the client. The port's handler adds it to each request.
#[derive(Clone, Copy, Debug)]
pub struct Peer(pub SocketAddr);

/// The client's address: the one that a trusted proxy reports, or else the peer's.
pub(super) fn client_address(extensions: &Extensions) -> Option<IpAddr> {
    let forwarded = extensions.get::<ClientAddress>().map(|client| client.0);
    let peer = || Some(extensions.get::<Peer>()?.0.ip());
    forwarded
        .or_else(peer)
        .map(|address| address.to_canonical())
}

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

/// Verifies signatures, bearer tokens and metrics tokens.
pub struct Gate {
    keys: Arc<KeyStore>,
    /// `None` while the directory is not available yet; only `keys` are accepted then.
    identities: Option<Identities>,
    tls: bool,
    tokens: Tokens,
}

/// An error code and a message.
pub(super) type AccessError = (&'static str, String);

impl Gate {
    pub fn new(keys: Arc<KeyStore>, tokens: Tokens) -> Gate {
        Gate {
            keys,
            identities: None,
            tls: false,
            tokens,
        }
    }

    /// Also admits users from the directory. `tls`: whether the port uses TLS.
    pub fn with_identities(self, identities: Identities, tls: bool) -> Gate {
        Gate {
            identities: Some(identities),
            tls,
            ..self
        }
    }

    pub fn speaks_tls(&self) -> bool {
        self.tls
    }

    /// Checks a request's credentials and permissions. The error is an S3 error code and a message.
    async fn check(
        &self,
        parts: &Parts,
        body: &[u8],
        now: u64,
    ) -> Result<Administrator, AccessError> {
        let query = canonical::query_pairs(parts.uri.query().unwrap_or_default())
            .map_err(|cause| ("InvalidURI", cause.to_string()))?;
        let head = RequestHead {
            method: &parts.method,
            path: parts.uri.path(),
            query: &query,
            headers: &parts.headers,
        };
        let of_console = session::token(parts)?;
        let of_console = of_console
            .as_ref()
            .map(|token| (Audience::Console, &***token));
        let of_port = || Some((Audience::Port, bearer::of_headers(&parts.headers)?));
        let who = match of_console.or_else(of_port) {
            Some(token) => self.check_token(parts, &query, token, now).await?,
            None => self.check_signature(head, body, now).await?,
        };
        let who = self.confirm(&who).await?;
        let caller = self.caller(parts, query, who.clone(), now);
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
        if is_backup && (who.session.is_some() || !self.is_private(parts)) {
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

    /// Returns the current state of an authenticated principal.
    pub(super) async fn confirm(
        &self,
        who: &Arc<Principal>,
    ) -> Result<Arc<Principal>, AccessError> {
        let confirmed = match &self.identities {
            Some(identities) => identities.confirm_now(who).await,
            None => Ok(who.clone()),
        };
        let of_console = who.session.as_ref().is_some_and(|own| own.of_console);
        confirmed.map_err(|error| match error {
            NotConfirmed::Revoked(_) if of_console => session::ended(),
            NotConfirmed::Revoked(_) => ("InvalidAccessKeyId", error.to_string()),
            NotConfirmed::Kv(_) => ("ServiceUnavailable", error.to_string()),
        })
    }

    pub(super) fn caller(
        &self,
        parts: &Parts,
        query: Vec<(String, String)>,
        who: Arc<Principal>,
        now: u64,
    ) -> auth::Caller {
        let (tls, tls_version) = Transport::of(&parts.extensions, self.tls);
        let facts = RequestFacts {
            headers: parts.headers.clone(),
            query,
            address: client_address(&parts.extensions),
            tls,
            tls_version,
            region: "".into(),
            now,
            signature: None,
        };
        auth::Caller::new(who, facts)
    }

    async fn check_signature(
        &self,
        head: RequestHead<'_>,
        body: &[u8],
        now: u64,
    ) -> Result<Arc<Principal>, AccessError> {
        let expected = ExpectedScope {
            service: "minikv",
            region: None,
        };
        let proof = self.verify(|keys| authenticate_whole(head, body, keys, expected, now));
        let proof = proof.await.map_err(|cause| match cause {
            AuthError::Token => (
                "InvalidToken",
                "temporary credentials are valid only for S3; sign with the access key that they were derived from".to_owned(),
            ),
            cause => refused(&cause),
        })?;
        match proof.payload {
            Payload::Sha256(expected) if Sha256::digest(body)[..] == expected[..] => {}
            Payload::Unsigned if body.is_empty() => {}
            _ => {
                return Err(denied(
                    "x-amz-content-sha256 must be the SHA-256 of the body",
                ));
            }
        }
        Ok(proof.principal)
    }

    /// Whether the request is safe from eavesdropping: it came over TLS or from this machine. A
    /// request addressed to `localhost` counts as local even if it came through a container port or
    /// a tunnel. A client that lies about this only exposes its own secret.
    pub fn is_private(&self, parts: &Parts) -> bool {
        let peer = parts.extensions.get::<Peer>();
        let is_loopback = peer.is_some_and(|peer| peer.0.ip().to_canonical().is_loopback());
        self.tls || is_loopback || names_this_machine(&parts.headers)
    }

    pub(super) async fn check_token(
        &self,
        parts: &Parts,
        query: &[(String, String)],
        (audience, token): (Audience, &str),
        now: u64,
    ) -> Result<Arc<Principal>, AccessError> {
        if !self.is_private(parts) {
            return Err(denied(
                "tokens are accepted only over HTTPS or from this machine, because they could be intercepted; start the server with --tls auto or sign the request instead, and rotate this token's key",
            ));
        }
        // Reject a second signature in the URL.
        claim::version(&parts.headers, query).map_err(|cause| refused(&AuthError::from(cause)))?;
        let who = self.verify(|keys| bearer::authenticate(audience, token, keys, now));
        who.await.map_err(|cause| match cause {
            AuthError::Token | AuthError::TokenExpired | AuthError::UnknownKey(_)
                if audience == Audience::Console =>
            {
                session::ended()
            }
            AuthError::Token => (
                "InvalidToken",
                "the token is not valid for this port, or its key was rotated; create a new one with: minikv access-key token"
                    .to_owned(),
            ),
            cause => refused(&cause),
        })
    }

    async fn verify<T>(
        &self,
        check: impl Fn(&dyn KeyLookup) -> Result<T, AuthError>,
    ) -> Result<T, AuthError> {
        match &self.identities {
            Some(identities) => identities.verify(check).await,
            None => check(&self.keys),
        }
    }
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

fn denied(words: &str) -> AccessError {
    ("AccessDenied", words.to_owned())
}

pub(super) fn refused(cause: &AuthError) -> AccessError {
    let code = match cause {
        AuthError::UnknownKey(_) => "InvalidAccessKeyId",
        AuthError::Signature => "SignatureDoesNotMatch",
        AuthError::TimeSkewed { .. } => "RequestTimeTooSkewed",
        AuthError::TokenExpired => "ExpiredToken",
        AuthError::Unavailable(_) => "ServiceUnavailable",
        _ => "AccessDenied",
    };
    (code, cause.to_string())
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
    match gate.check(&parts, &body, now()).await {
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

/// The current time, in seconds since 1970.
pub(super) fn now() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs()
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
        || state.gate.tokens.admit(headers, now());
    if is_open {
        next.run(request).await
    } else {
        signed(state, request, next).await
    }
}

/// Whether a request comes directly from this machine, not through a local proxy.
pub fn is_local(peer: SocketAddr, headers: &HeaderMap) -> bool {
    let proxied = ["forwarded", "x-forwarded-for", "x-real-ip", "via"];
    peer.ip().to_canonical().is_loopback()
        && !proxied.iter().any(|name| headers.contains_key(*name))
}

/// Whether the Host header names this machine. A web page elsewhere can make a browser connect to 127.0.0.1 (DNS
/// rebinding), but then the Host header has the name of that page's site.
pub fn names_this_machine(headers: &HeaderMap) -> bool {
    let Some(host) = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok())
    else {
        return false;
    };
    let name = match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, _)) => address,
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    name == "localhost"
        || name
            .parse::<std::net::IpAddr>()
            .is_ok_and(|ip| ip.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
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
        let keys = KeyStore::new();
        keys.put("ROOT", "right", Principal::root("ROOT"));
        let gate = Gate::new(Arc::new(keys), Tokens::of("ROOT", "right"));
        let code = async |parts: &Parts, body: &[u8]| {
            let checked = gate.check(parts, body, NOW).await;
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
        gate.keys.put(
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
    fn secrets_are_accepted_only_over_tls_or_locally() {
        let gate = Gate::new(Arc::default(), Tokens::of("ROOT", "right"));
        let from = |peer: Option<&str>| {
            let (mut parts, ()) = axum::http::Request::get("/").body(()).unwrap().into_parts();
            if let Some(peer) = peer {
                parts.extensions.insert(Peer(peer.parse().unwrap()));
            }
            parts
        };
        assert!(gate.is_private(&from(Some("127.0.0.1:5000"))));
        assert!(gate.is_private(&from(Some("[::ffff:127.0.0.1]:5000"))));
        assert!(!gate.is_private(&from(Some("10.0.0.7:5000"))));
        assert!(!gate.is_private(&from(None)));
        for (host, is_here) in [("localhost:9001", true), ("10.0.0.5:9001", false)] {
            let mut through_a_container = from(Some("172.17.0.1:5000"));
            let host = header::HeaderValue::from_static(host);
            through_a_container.headers.insert(header::HOST, host);
            assert_eq!(gate.is_private(&through_a_container), is_here);
        }
        let secured = Gate { tls: true, ..gate };
        assert!(secured.is_private(&from(Some("10.0.0.7:5000"))));
    }

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            .collect()
    }

    /// A local reverse proxy must not make the metrics public.
    #[test]
    fn proxied_request_is_not_local() {
        let here: SocketAddr = "127.0.0.1:5000".parse().unwrap();
        assert!(is_local(here, &headers(&[])));
        assert!(is_local(
            "[::ffff:127.0.0.1]:1".parse().unwrap(),
            &headers(&[])
        ));
        assert!(!is_local(here, &headers(&[("x-forwarded-for", "1.2.3.4")])));
        assert!(!is_local("10.0.0.1:5000".parse().unwrap(), &headers(&[])));
    }

    /// DNS rebinding: Host has the name of the page's site.
    #[test]
    fn foreign_host_name_is_not_this_machine() {
        for host in [
            "localhost:8080",
            "127.0.0.1:8080",
            "[::1]:8080",
            "localhost",
        ] {
            assert!(names_this_machine(&headers(&[("host", host)])), "{host}");
        }
        for host in [
            "evil.example:8080",
            "localhost.evil.example",
            "10.0.0.1",
            "",
        ] {
            assert!(!names_this_machine(&headers(&[("host", host)])), "{host}");
        }
        assert!(!names_this_machine(&headers(&[])));
    }
}
