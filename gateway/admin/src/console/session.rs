//! Console sessions.
//!
//! ```text
//!   access key, secret key ── valid? ── token (auth::bearer) = ........................|............
//!                                                               cookie, hidden from scripts  proof, kept by the page, sent as a header
//! ```
//! Together, the two halves form a token that is valid only on this port and only for the console.
//! The server stores only which sessions have signed out.
//!
//! Always true:
//! * neither half is usable without the other, because browsers send cookies to every port of a
//!   host and for every page;
//! * the proof header is accepted only from pages of this origin;
//! * a session ends at sign-out, with its access key, or after 12 hours. Keys created in it outlive it:
//!   the user who signed in has the secret, and could have created them without the console;
//! * a request from an expired session is rejected with `SessionEnded`, so that the page prompts
//!   for a new sign-in.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::{HOST, SET_COOKIE};
use axum::http::request::Parts;
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use minikv_http::console_token::cookie_name;
pub(super) use minikv_http::console_token::{PROOF, own_page};
pub use minikv_http::console_token::{claimed_key, ended, token};
use minikv_model::auth::authenticate::AuthError;
use minikv_model::auth::bearer::{self, Audience};
use minikv_model::auth::caller::{Caller, Transport};
use minikv_model::auth::permit::{AccessTarget, Action, permit};
use minikv_model::auth::principal::{Principal, PrincipalRole, account_number};
use minikv_model::auth::{basic, canonical};
use minikv_service::tenancy::identity::suspensions::SuspensionLine;
use serde::{Deserialize, Serialize};
use zeroize::{Zeroize, Zeroizing};

use crate::access::{self, AccessError, Administrator, denied};
pub use crate::audit_record::ClaimedAccessKey;
use crate::wire::Json;
use crate::{HttpState, refusal};

/// The length of the page's half of the token, which holds 132 bits of the signature. The cookie
/// has the other 124.
const PROOF_CHARS: usize = 22;
const SECONDS: u64 = 12 * 3600;

/// Authenticates a request from the console.
pub async fn caller(state: &HttpState, parts: &Parts) -> Result<Caller, AccessError> {
    let token = token(parts)?.ok_or_else(|| denied("this endpoint is only for the console"))?;
    let query = canonical::query_pairs(parts.uri.query().unwrap_or_default());
    let query = query.map_err(|cause| ("InvalidURI", cause.to_string()))?;
    let now = access::now();
    let gate = &state.gate;
    let token = (Audience::Console, token.as_str());
    let who = gate.check_token(parts, &query, token, now).await?;
    let who = gate.confirm(&who).await?;
    Ok(gate.caller(parts, query, who, now))
}

pub fn refused((code, words): AccessError) -> Response {
    let status = match code {
        "ServiceUnavailable" => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::FORBIDDEN,
    };
    refusal(status, code, &words)
}

/// The console's initial state.
#[derive(Serialize)]
struct SessionResponse {
    /// Where the browser finds the S3 port.
    s3: Option<String>,
    /// Whether a secret key is accepted over this connection.
    private: bool,
    session: Option<Session>,
    /// The page's half of the token. It is returned only once, at sign-in.
    #[serde(skip_serializing_if = "Option::is_none")]
    proof: Option<String>,
    /// The suspension of the user's tenant. It is not returned at sign-in.
    #[serde(skip_serializing_if = "Option::is_none")]
    suspension: Option<SuspensionLine>,
}

#[derive(Serialize)]
struct Session {
    access_key: String,
    user: String,
    /// The tenant's account number. Users in different tenants can have the same name.
    account: String,
    root: bool,
    /// The name that the user's identity provider reports.
    display_name: Option<String>,
    /// Whether the user signed in through an identity provider.
    single_sign_on: bool,
    /// Whether the user may manage its own access keys.
    own_keys: bool,
    /// When the session ends, in seconds since 1970.
    ends: u64,
    /// The actions in `ACTIONS` that the session is allowed to perform.
    can: Vec<&'static str>,
    region: String,
    version: &'static str,
    /// Whether the server is in a cluster.
    cluster: bool,
    /// Whether the store has drives.
    drives: bool,
    /// The address of the website port, without a bucket's name.
    website: Option<String>,
}

/// The actions that console pages depend on, other than those on individual buckets.
const ACTIONS: [Action; 10] = [
    Action::ListAllMyBuckets,
    Action::CreateBucket,
    Action::ReadStatus,
    Action::ManageCluster,
    Action::ManageTenants,
    Action::ManageUsers,
    Action::ManagePolicies,
    Action::ManageQuotas,
    Action::ReadUsage,
    Action::ReadAudit,
];

impl Session {
    fn of(state: &HttpState, caller: &Caller, ends: u64) -> Session {
        let may = |action: &Action| match action {
            Action::ListAllMyBuckets | Action::CreateBucket => {
                let target = AccessTarget::Service { bucket: None };
                permit(caller, *action, &target, Default::default()).is_ok()
            }
            action => access::may(caller, *action),
        };
        Session {
            access_key: caller.access_key.to_string(),
            user: caller.user_name().to_owned(),
            account: account_number(caller.tenant),
            root: caller.role == PrincipalRole::Root,
            display_name: caller
                .member
                .as_ref()
                .and_then(|member| member.profile.display_name.clone()),
            single_sign_on: caller.is_sign_in(),
            own_keys: may(&Action::ManageUsers) || access::self_service(caller).is_ok(),
            ends,
            can: ACTIONS
                .iter()
                .filter(|one| may(one))
                .map(|one| one.name())
                .collect(),
            region: state.operations.region().to_owned(),
            version: env!("CARGO_PKG_VERSION"),
            website: state
                .console
                .as_ref()
                .and_then(|console| console.website.clone()),
            cluster: state.cluster.is_some(),
            drives: state.probes.node().drives().has_drives(),
        }
    }
}

pub(super) fn s3_url(state: &HttpState, parts: &Parts) -> Option<String> {
    state
        .console
        .as_ref()?
        .s3
        .beside(parts.headers.get(HOST)?.to_str().ok()?)
}

fn shown(state: &HttpState, parts: &Parts, session: Option<Session>) -> SessionResponse {
    SessionResponse {
        s3: s3_url(state, parts),
        private: state.gate.is_private(parts),
        session,
        proof: None,
        suspension: None,
    }
}

pub async fn show(State(state): State<HttpState>, parts: Parts) -> Response {
    let caller = match caller(&state, &parts).await {
        Ok(caller) => caller,
        Err(refusal @ ("ServiceUnavailable", _)) => return refused(refusal),
        Err(_) => return Json(shown(&state, &parts, None)).into_response(),
    };
    let identities = state.operations.identities();
    let suspension = match identities.confirm_with_suspension(caller.principal()).await {
        Ok((_, suspensions)) => suspensions.of_caller.map(SuspensionLine::from),
        Err(error) => return refused(("ServiceUnavailable", error.to_string())),
    };
    let ends = caller.session.as_ref().map_or(0, |session| session.expires);
    let session = Session::of(&state, &caller, ends);
    let body = SessionResponse {
        suspension,
        ..shown(&state, &parts, Some(session))
    };
    Json(body).into_response()
}

/// An access key and its secret. Deliberately does not implement `Debug`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignInCredentials {
    access_key: String,
    secret_key: String,
}

impl Drop for SignInCredentials {
    fn drop(&mut self) {
        self.secret_key.zeroize();
    }
}

pub async fn sign_in(
    State(state): State<HttpState>,
    parts: Parts,
    Json(given): Json<SignInCredentials>,
) -> Response {
    match authenticate_user(&state, &parts, &given).await {
        Ok(response) => response,
        Err(refusal) => {
            let mut response = refused(refusal);
            let claimed = ClaimedAccessKey(given.access_key.clone());
            response.extensions_mut().insert(claimed);
            response
        }
    }
}

async fn authenticate_user(
    state: &HttpState,
    parts: &Parts,
    given: &SignInCredentials,
) -> Result<Response, AccessError> {
    own_page(parts)?;
    if !state.gate.is_private(parts) {
        return Err(denied(
            "secret keys are accepted only over HTTPS or from this machine, because they could be intercepted; start the server with --tls auto, or open the console through ssh -L 9001:localhost:9001 -L 9000:localhost:9000 SERVER",
        ));
    }
    let (access_key, secret) = (given.access_key.as_str(), given.secret_key.as_str());
    let identities = state.operations.identities();
    let who = identities.verify(|keys| basic::check(access_key, secret, keys));
    let who = who.await.map_err(|cause| match cause {
        // Use the same error for both, so that it does not reveal which keys exist.
        AuthError::UnknownKey(_) | AuthError::Signature => (
            "SignInFailed",
            "Incorrect access key or secret key.".to_owned(),
        ),
        cause => access::refused(&cause),
    })?;
    start(state, parts, state.gate.confirm(&who).await?, secret)
}

/// Starts a session for the holder of an access key.
pub(super) fn start(
    state: &HttpState,
    parts: &Parts,
    who: Arc<Principal>,
    secret: &str,
) -> Result<Response, AccessError> {
    let now = access::now();
    let ends = now + SECONDS;
    let ends = who.ends_ms().map_or(ends, |key| ends.min(key / 1000));
    let token = Zeroizing::new(bearer::make(
        Audience::Console,
        &who.access_key,
        secret,
        now,
        ends,
    ));
    let (cookie, proof) = token.split_at(token.len() - PROOF_CHARS);
    let caller = state.gate.caller(parts, Vec::new(), who.clone(), now);
    let session = Session::of(state, &caller, ends);
    let body = SessionResponse {
        proof: Some(proof.to_owned()),
        ..shown(state, parts, Some(session))
    };
    let cookie = set_cookie(state, parts, cookie, ends.saturating_sub(now))?;
    let mut response = ([(SET_COOKIE, cookie)], Json(body)).into_response();
    response.extensions_mut().insert(Administrator::named(who));
    Ok(response)
}

fn set_cookie(
    state: &HttpState,
    parts: &Parts,
    value: &str,
    seconds: u64,
) -> Result<HeaderValue, AccessError> {
    let name = cookie_name(&parts.headers);
    let is_secure = state.gate.speaks_tls() || Transport::of(&parts.extensions, false).0;
    let secure = if is_secure { "; Secure" } else { "" };
    let text =
        format!("{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}");
    let mut cookie =
        HeaderValue::try_from(text).map_err(|error| ("InvalidArgument", error.to_string()))?;
    cookie.set_sensitive(true);
    Ok(cookie)
}

/// Ends the session and clears the cookie. The page discards its own half of the token.
pub async fn sign_out(State(state): State<HttpState>, parts: Parts) -> Response {
    let cookie = own_page(&parts).and_then(|()| set_cookie(&state, &parts, "", 0));
    let cookie = match cookie {
        Ok(cookie) => [(SET_COOKIE, cookie)],
        Err(refusal) => return refused(refusal),
    };
    let (caller, token) = match (caller(&state, &parts).await, token(&parts)) {
        (Ok(caller), Ok(Some(token))) => (caller, token),
        (Err(refusal @ ("ServiceUnavailable", _)), _) => {
            return (cookie, refused(refusal)).into_response();
        }
        _ => return (cookie, StatusCode::NO_CONTENT).into_response(),
    };
    let who = Administrator::named(caller.principal().clone());
    let identities = state.operations.identities();
    let ended = if caller.is_sign_in() {
        identities
            .revoke_session(who.rights(), &caller.access_key)
            .await
    } else {
        identities.sign_out(caller.principal(), &token).await
    };
    let mut response = (cookie, ended.map(|()| StatusCode::NO_CONTENT)).into_response();
    response.extensions_mut().insert(who);
    response
}
