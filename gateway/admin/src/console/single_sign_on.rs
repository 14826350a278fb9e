//! Sign-in through an identity provider, for the console and for `minikv login`.
//!
//! ```text
//!   OpenID Connect   authorize ── the provider's pages ── /oauth_callback ── session or credentials
//!   LDAP             session or credentials
//! ```
//! Always true: like a secret key, a password or code is accepted only over a private connection.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::{HOST, ORIGIN};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Redirect, Response};
use minikv_http::peer::{client_address, is_foreign_origin};
use minikv_model::auth::caller::Transport;
use minikv_model::auth::principal::Principal;
use minikv_model::object::dates;
use minikv_service::federation::{
    AuthorizationFlow, AuthorizationResponse, SignInError, SignInProof,
};
use minikv_service::tenancy::identity::access_keys::CreatedKey;
use minikv_service::tenancy::identity::sign_in::SignInPurpose;
use secrecy::ExposeSecret;
use serde::{Deserialize, Serialize};

use super::{files, session};
use crate::HttpState;
use crate::access::{AccessError, Administrator};
use crate::wire::{Json, Path, Query};

/// MinIO's path, so that a client that is registered with a provider needs no change.
pub(super) const CALLBACK: &str = "/oauth_callback";

#[derive(Serialize, Deserialize)]
pub struct SignInChoices {
    pub providers: Vec<SignInChoice>,
}

#[derive(Serialize, Deserialize)]
pub struct SignInChoice {
    pub name: String,
    pub label: String,
    /// `oidc` or `ldap`.
    pub kind: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuthorizeRequest {
    /// The loopback port of `minikv login`.
    port: Option<u16>,
}

#[derive(Serialize, Deserialize)]
pub struct Authorization {
    pub url: String,
    pub flow: AuthorizationFlow,
}

/// Deliberately does not implement `Debug`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum SignInRequest {
    Oidc {
        flow: AuthorizationFlow,
        response: AuthorizationResponse,
    },
    Ldap {
        user: String,
        password: String,
    },
}

#[derive(Serialize, Deserialize)]
pub struct SessionCredentials {
    pub user: String,
    pub access_key: String,
    pub secret_key: String,
    pub expires: String,
    pub region: String,
    /// The URL of the S3 port.
    pub s3: Option<String>,
}

fn access_error(error: SignInError) -> AccessError {
    let code = match error {
        SignInError::Invalid(_)
        | SignInError::IncorrectPassword
        | SignInError::Expired
        | SignInError::Denied(_) => "SignInFailed",
        SignInError::Provider(_) | SignInError::Busy | SignInError::Kv(_) => "ServiceUnavailable",
    };
    (code, error.to_string())
}

fn check_connection(state: &HttpState, parts: &Parts) -> Result<(), AccessError> {
    if is_foreign_origin(&parts.headers) {
        return session::own_page(parts);
    }
    if !state.gate.is_private(parts) {
        let why = "signing in requires HTTPS or a connection from the server's machine; start the server with --tls auto";
        return Err(("AccessDenied", why.to_owned()));
    }
    Ok(())
}

pub async fn choices(State(state): State<HttpState>) -> Result<Json<SignInChoices>, Response> {
    let enabled = state.operations.federation().enabled().await;
    let providers = enabled
        .map_err(|error| session::refused(access_error(error.into())))?
        .into_iter()
        .filter(|provider| {
            provider
                .row
                .settings
                .oidc()
                .is_none_or(|oidc| !oidc.programs_only)
        })
        .map(|provider| SignInChoice {
            kind: provider.row.settings.kind().to_owned(),
            label: provider
                .row
                .settings
                .display_name
                .unwrap_or_else(|| provider.name.clone()),
            name: provider.name,
        })
        .collect();
    Ok(Json(SignInChoices { providers }))
}

pub async fn authorize(
    State(state): State<HttpState>,
    Path(provider): Path<String>,
    parts: Parts,
    Json(request): Json<AuthorizeRequest>,
) -> Result<Json<Authorization>, Response> {
    check_connection(&state, &parts).map_err(session::refused)?;
    let header = |name| {
        parts
            .headers
            .get(name)
            .and_then(|value| value.to_str().ok())
    };
    let is_secure = Transport::of(&parts.extensions, state.gate.speaks_tls()).0;
    let scheme = if is_secure { "https" } else { "http" };
    // The headers need not be trusted, because a provider redirects only to registered addresses.
    let public = state
        .console
        .as_ref()
        .and_then(|console| console.url.as_deref())
        .map(|url| url.trim_end_matches('/'));
    let origin = header(ORIGIN).or(public).map_or_else(
        || format!("{scheme}://{}", header(HOST).unwrap_or_default()),
        str::to_owned,
    );
    let flow = AuthorizationFlow::new(provider, origin + CALLBACK, request.port);
    let url = state.operations.federation().authorization_url(&flow).await;
    let url = url.map_err(|error| session::refused(access_error(error)))?;
    Ok(Json(Authorization { url, flow }))
}

/// Serves the console, which finishes the sign-in, or forwards the browser to `minikv login`.
pub async fn callback(
    state: State<HttpState>,
    Query(response): Query<AuthorizationResponse>,
    parts: Parts,
) -> Response {
    match AuthorizationFlow::port_in(&response.state) {
        Some(port) => {
            let query = parts.uri.query().unwrap_or_default();
            Redirect::to(&format!("http://127.0.0.1:{port}/minikv-login?{query}")).into_response()
        }
        None => files::page(state, parts.headers).await,
    }
}

async fn sign_in(
    state: &HttpState,
    provider: &str,
    parts: &Parts,
    request: &SignInRequest,
) -> Result<(Arc<Principal>, CreatedKey), Response> {
    check_connection(state, parts).map_err(session::refused)?;
    let proof = match request {
        // The audit record names the provider in the path.
        SignInRequest::Oidc { flow, .. } if flow.provider != provider => {
            return Err(session::refused((
                "SignInFailed",
                "the sign-in began with another provider".to_owned(),
            )));
        }
        SignInRequest::Oidc { flow, response } => SignInProof::Code(flow, response),
        SignInRequest::Ldap { user, password } => SignInProof::Password {
            provider: Some(provider),
            user,
            password,
            client: client_address(&parts.extensions),
        },
    };
    let signed_in = state
        .operations
        .federation()
        .sign_in(proof, SignInPurpose::Interactive)
        .await
        .map_err(|error| {
            let user = error.rejected_user(proof).map(axum::Extension);
            (user, session::refused(access_error(error))).into_response()
        })?;
    Ok((signed_in.principal, signed_in.session))
}

/// Starts a console session. The page never sees the session's secret key.
pub(crate) async fn console_session(
    State(state): State<HttpState>,
    Path(provider): Path<String>,
    parts: Parts,
    Json(request): Json<SignInRequest>,
) -> Result<Response, Response> {
    session::own_page(&parts).map_err(session::refused)?;
    let (who, key) = sign_in(&state, &provider, &parts, &request).await?;
    session::start(&state, &parts, who, key.secret_key.expose_secret()).map_err(session::refused)
}

/// Returns the keys of a new session to `minikv login`.
pub async fn credentials(
    State(state): State<HttpState>,
    Path(provider): Path<String>,
    parts: Parts,
    Json(request): Json<SignInRequest>,
) -> Result<Response, Response> {
    let (who, key) = sign_in(&state, &provider, &parts, &request).await?;
    let mut response = Json(SessionCredentials {
        user: who.user_name().to_owned(),
        access_key: key.access_key,
        secret_key: key.secret_key.expose_secret().to_owned(),
        expires: dates::rfc3339(who.ends_ms().unwrap_or_default()),
        s3: session::s3_url(&state, &parts),
        region: state.operations.region().to_owned(),
    })
    .into_response();
    response.extensions_mut().insert(Administrator::named(who));
    Ok(response)
}
