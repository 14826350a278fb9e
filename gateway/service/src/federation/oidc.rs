//! The client of an OpenID Connect provider: discovery, signing keys and the authorization code flow.
//!
//! The server keeps no state during a flow. The page or command that begins it holds a random
//! secret, from which the state, the nonce and the PKCE verifier are derived, so any node can finish
//! the flow, and only for that holder.
//!
//! Always true: a key that the provider has withdrawn is trusted for at most `METADATA_LIFETIME`.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD as BASE64, URL_SAFE_NO_PAD as BASE64URL};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, LOCATION};
use http::{Method, Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::random;
use minikv_config::Environment;
use minikv_config::provider::{OidcSettings, ProviderSettings};
use minikv_model::auth::canonical::{encode, query_pairs};
use parking_lot::Mutex;
use secrecy::{ExposeSecret, SecretString};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

use super::jwt::{self, KeySet, TokenClaims};
use super::settings::{http_url, trusted};
use super::{MAX_WAITING_SIGN_INS, SignInError, TIMEOUT, Verified, claims, received};
use crate::outbound::client::{Connector, OutboundClient, whole};
use crate::outbound::proxy::Proxies;
use crate::tenancy::identity::rows;

const METADATA_LIFETIME: Duration = Duration::from_secs(600);
/// Forged tokens cause at most one refresh in this time.
const REFRESH_PAUSE: Duration = Duration::from_secs(2);
/// A server may be unable to reach the authorization endpoint, which only browsers need.
const SCOPE_CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_SCOPE_CHECKS: usize = 4;
const SCOPE_FIX: &str =
    "allow the scopes for the client, or choose others with minikv idp add --scopes";
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// What a client keeps between the two steps of a sign-in. Deliberately does not implement `Debug`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuthorizationFlow {
    pub provider: String,
    /// Used unless the provider's settings have one.
    redirect_uri: String,
    /// The loopback port on which `minikv login` waits.
    port: Option<u16>,
    secret: String,
}

/// The query with which the provider redirects the browser back.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AuthorizationResponse {
    pub state: String,
    pub code: String,
    pub iss: Option<String>,
    pub error: Option<String>,
    pub error_description: Option<String>,
}

impl AuthorizationFlow {
    pub fn new(provider: String, redirect_uri: String, port: Option<u16>) -> AuthorizationFlow {
        let mut secret = [0; 32];
        random::fill(&mut secret);
        AuthorizationFlow {
            provider,
            redirect_uri,
            port,
            secret: BASE64URL.encode(secret),
        }
    }

    fn derive(&self, purpose: &str) -> String {
        BASE64URL.encode(Sha256::digest(rows::encode(&(purpose, self))))
    }

    pub fn state(&self) -> String {
        let port = self.port.map(|port| format!(".{port}"));
        self.derive("state") + &port.unwrap_or_default()
    }

    /// The port of `minikv login`, if that command began the flow with this state.
    pub fn port_in(state: &str) -> Option<u16> {
        state.split_once('.')?.1.parse().ok()
    }
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
    authorization_endpoint: Option<String>,
    token_endpoint: Option<String>,
    userinfo_endpoint: Option<String>,
    scopes_supported: Option<Vec<String>>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
    authorization_response_iss_parameter_supported: Option<bool>,
}

struct ProviderMetadata {
    discovery: Discovery,
    keys: KeySet,
    fetched: Instant,
}

struct AcceptedScopes {
    scopes: String,
    /// The redirect URI of a check that was inconclusive. An anonymous caller can choose that URI.
    only_for: Option<String>,
    checked: Instant,
}

type Fetched = Result<Arc<ProviderMetadata>, SignInError>;

pub(super) struct OidcClient {
    settings: OidcSettings,
    allow_plaintext: bool,
    secret: Option<SecretString>,
    connector: Connector,
    slots: Semaphore,
    metadata: Mutex<Option<Arc<ProviderMetadata>>>,
    /// Separate from `slots`, so that an unreachable authorization endpoint does not block tokens.
    scope_checks: Semaphore,
    accepted_scopes: Mutex<Option<AcceptedScopes>>,
    /// Locked during a refresh, so that concurrent sign-ins share it.
    last_refresh: tokio::sync::Mutex<Option<(Instant, Fetched)>>,
}

/// `None` if the settings have the URL of the discovery document. The provider may then be reached
/// under another name than its issuer has.
pub(super) fn configured_issuer(settings: &OidcSettings) -> Option<&str> {
    (!settings.url.contains("/.well-known/")).then(|| settings.url.trim_end_matches('/'))
}

fn form(fields: &[(&str, &str)]) -> String {
    let pairs: Vec<String> = fields
        .iter()
        .map(|(name, value)| format!("{name}={}", encode(value, false)))
        .collect();
    pairs.join("&")
}

fn endpoint<'a>(url: &'a Option<String>, name: &str) -> Result<&'a str, SignInError> {
    url.as_deref()
        .ok_or_else(|| SignInError::Provider(format!("the discovery document has no {name}")))
}

fn invalid(why: &str) -> SignInError {
    SignInError::Invalid(why.to_owned())
}

impl OidcClient {
    pub fn new(
        provider: &ProviderSettings,
        settings: &OidcSettings,
        secret: Option<SecretString>,
    ) -> Result<OidcClient, String> {
        Ok(OidcClient {
            settings: settings.clone(),
            allow_plaintext: provider.allow_plaintext,
            secret,
            connector: Connector {
                proxies: Proxies::of(&Environment::of_process()),
                ..Connector::trusting(trusted(provider)?)
            },
            slots: Semaphore::new(MAX_WAITING_SIGN_INS),
            metadata: Mutex::default(),
            scope_checks: Semaphore::new(MAX_SCOPE_CHECKS),
            accepted_scopes: Mutex::default(),
            last_refresh: tokio::sync::Mutex::default(),
        })
    }

    /// Sends a GET, or a POST if there is a form. The body is `Null` if it is not JSON. That of a
    /// redirect is the query of its location.
    async fn request(
        &self,
        url: &str,
        authorization: Option<String>,
        form: Option<String>,
    ) -> Result<(StatusCode, Value), SignInError> {
        let client = OutboundClient::with(
            http_url(url, self.allow_plaintext).map_err(SignInError::Provider)?,
            self.connector.clone(),
        );
        let exchange = async {
            let mut request = Request::get(client.url().path())
                .header(ACCEPT, "application/json, application/jwk-set+json");
            if form.is_some() {
                request = request
                    .method(Method::POST)
                    .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
            }
            if let Some(authorization) = authorization {
                request = request.header(AUTHORIZATION, authorization);
            }
            let mut request = request
                .body(whole(form.unwrap_or_default().into()))
                .map_err(|error| error.to_string())?;
            client
                .identify(request.headers_mut())
                .map_err(|error| error.to_string())?;
            let (head, body) = client
                .send(request)
                .await
                .map_err(|error| error.to_string())?
                .into_parts();
            if let Some(location) = head.headers.get(LOCATION)
                && head.status.is_redirection()
                && let Some((_, query)) = location.to_str().unwrap_or_default().split_once('?')
            {
                let fields = query_pairs(query).unwrap_or_default();
                return Ok((head.status, Value::from_iter(fields)));
            }
            let body = Limited::new(body, MAX_RESPONSE_BYTES)
                .collect()
                .await
                .map_err(|error| error.to_string())?;
            Ok((
                head.status,
                serde_json::from_slice(&body.to_bytes()).unwrap_or_default(),
            ))
        };
        clock::timeout(TIMEOUT, exchange)
            .await
            .unwrap_or_else(|_| Err(format!("no response within {} s", TIMEOUT.as_secs())))
            .map_err(|cause| SignInError::Provider(format!("{url}: {cause}")))
    }

    async fn document(&self, url: &str) -> Result<Value, SignInError> {
        match self.request(url, None, None).await? {
            (StatusCode::OK, body) if body.is_object() => Ok(body),
            (StatusCode::OK, _) => Err(SignInError::Provider(format!(
                "{url} did not return a JSON object"
            ))),
            (status, _) => Err(SignInError::Provider(format!(
                "{url} responded with {status}"
            ))),
        }
    }

    async fn fetch_metadata(&self) -> Fetched {
        let issuer = configured_issuer(&self.settings);
        let url = issuer.map_or(self.settings.url.clone(), |issuer| {
            format!("{issuer}/.well-known/openid-configuration")
        });
        let discovery: Discovery =
            serde_json::from_value(self.document(&url).await?).map_err(|error| {
                SignInError::Provider(format!("{url} is not a discovery document: {error}"))
            })?;
        if discovery.issuer.is_empty()
            || issuer.is_some_and(|issuer| issuer != discovery.issuer.trim_end_matches('/'))
        {
            return Err(SignInError::Provider(format!(
                "the provider reports the issuer `{}`; configure that issuer, or the full URL {url}",
                discovery.issuer
            )));
        }
        let keys = KeySet::parse(&self.document(&discovery.jwks_uri).await?);
        if keys.usable.is_empty() {
            return Err(SignInError::Provider(format!(
                "{} has no usable signing key{}",
                discovery.jwks_uri,
                keys.unsupported_note()
            )));
        }
        let metadata = Arc::new(ProviderMetadata {
            discovery,
            keys,
            fetched: clock::now(),
        });
        *self.metadata.lock() = Some(metadata.clone());
        Ok(metadata)
    }

    async fn refresh(&self) -> Fetched {
        let _slot = self.slots.try_acquire().map_err(|_| SignInError::Busy)?;
        let mut last = self.last_refresh.lock().await;
        if let Some((_, result)) = last.as_ref().filter(|(at, _)| at.elapsed() < REFRESH_PAUSE) {
            return result.clone();
        }
        let result = self.fetch_metadata().await;
        *last = Some((clock::now(), result.clone()));
        result
    }

    async fn metadata(&self) -> Fetched {
        let cached = self.metadata.lock().clone();
        match cached.filter(|metadata| metadata.fetched.elapsed() < METADATA_LIFETIME) {
            // One sign-in refreshes early, so that the others never queue up for it.
            Some(metadata)
                if metadata.fetched.elapsed() > METADATA_LIFETIME / 2
                    && self.last_refresh.try_lock().is_ok() =>
            {
                Ok(self.refresh().await.unwrap_or(metadata))
            }
            Some(metadata) => Ok(metadata),
            None => self.refresh().await,
        }
    }

    pub async fn test(&self) -> Result<Vec<String>, SignInError> {
        let metadata = self.fetch_metadata().await?;
        let ProviderMetadata {
            discovery, keys, ..
        } = &*metadata;
        let mut findings = vec![
            format!("issuer: {}", discovery.issuer),
            format!(
                "signing keys: {}{}",
                keys.usable.len(),
                keys.unsupported_note()
            ),
        ];
        if !self.settings.programs_only {
            let hint =
                "token_endpoint; use --programs-only for a provider without interactive sign-in";
            endpoint(&discovery.token_endpoint, hint)?;
            let callback = "https://localhost/oauth_callback".to_owned();
            let flow = AuthorizationFlow::new(String::new(), callback, None);
            findings.push(self.test_scopes(discovery, &flow).await?);
            findings.push(self.test_client(discovery, &flow).await?);
        }
        Ok(findings)
    }

    async fn test_scopes(
        &self,
        discovery: &Discovery,
        flow: &AuthorizationFlow,
    ) -> Result<String, SignInError> {
        let scopes = self.scopes(discovery, flow).await;
        if scopes == "openid" {
            return Ok("scopes: openid".to_owned());
        }
        let check = self.rejects_scopes(discovery, flow, &scopes);
        match clock::timeout(SCOPE_CHECK_TIMEOUT, check).await {
            Ok(Some(false)) => Ok(format!("scopes: {scopes}")),
            Ok(Some(true)) => Err(SignInError::Provider(format!(
                "the provider rejects the scopes `{scopes}`; {SCOPE_FIX}"
            ))),
            _ => Ok(format!(
                "scopes: {scopes} (not checked; that needs a --redirect-uri that the provider knows)"
            )),
        }
    }

    /// Redeems a code that was never issued. The error tells whether the provider objects to the
    /// client or only to the code (RFC 6749, section 5.2).
    async fn test_client(
        &self,
        discovery: &Discovery,
        flow: &AuthorizationFlow,
    ) -> Result<String, SignInError> {
        let (status, body) = self.send_code(discovery, flow, "minikv-idp-test").await?;
        let error = body["error"].as_str().unwrap_or_default();
        if error == "invalid_grant" {
            return Ok("client credentials: not rejected".to_owned());
        }
        let response = format!("the token endpoint responded with {status} {error:.64}");
        if status == StatusCode::UNAUTHORIZED
            || ["invalid_client", "unauthorized_client"].contains(&error)
        {
            return Err(SignInError::Provider(format!(
                "{response}; check the client ID and secret, and that the client may use the authorization code flow"
            )));
        }
        Ok(format!(
            "client credentials: not checked, because {response}"
        ))
    }

    fn has_listed_scopes(&self) -> bool {
        !self.settings.scopes.is_empty() && self.settings.scopes != ["*"]
    }

    fn wanted_scopes<'a>(&'a self, discovery: &'a Discovery) -> Vec<&'a str> {
        let advertised = discovery
            .scopes_supported
            .iter()
            .flatten()
            .map(String::as_str);
        let mut scopes: Vec<&str> = match &self.settings.scopes[..] {
            [] => advertised
                .filter(|scope| ["profile", "email", "groups"].contains(scope))
                .collect(),
            [all] if all == "*" => advertised
                .filter(|scope| *scope != "offline_access")
                .collect(),
            listed => listed.iter().map(String::as_str).collect(),
        };
        if !scopes.contains(&"openid") {
            scopes.insert(0, "openid");
        }
        scopes
    }

    /// The scopes to request. Keycloak advertises every scope of a realm, and fails a sign-in that
    /// requests one that the client lacks, so such a scope is omitted unless the settings list it.
    async fn scopes(&self, discovery: &Discovery, flow: &AuthorizationFlow) -> String {
        let wanted = self.wanted_scopes(discovery);
        if self.has_listed_scopes() || wanted == ["openid"] {
            return wanted.join(" ");
        }
        let redirect_uri = self.redirect_uri(flow);
        if let Some(known) = &*self.accepted_scopes.lock()
            && known
                .only_for
                .as_ref()
                .is_none_or(|uri| uri == redirect_uri)
            && known.checked.elapsed() < METADATA_LIFETIME
        {
            return known.scopes.clone();
        }
        let Ok(_slot) = self.scope_checks.try_acquire() else {
            return wanted.join(" ");
        };
        let check = async {
            let mut accepted = wanted.clone();
            if self
                .rejects_scopes(discovery, flow, &wanted.join(" "))
                .await?
            {
                for scope in wanted.iter().filter(|scope| **scope != "openid") {
                    if self
                        .rejects_scopes(discovery, flow, &format!("openid {scope}"))
                        .await?
                    {
                        accepted.retain(|other| other != scope);
                    }
                }
            }
            Some(accepted)
        };
        let accepted = clock::timeout(SCOPE_CHECK_TIMEOUT, check)
            .await
            .unwrap_or(None);
        let only_for = accepted.is_none().then(|| redirect_uri.to_owned());
        let scopes = accepted.unwrap_or(wanted).join(" ");
        *self.accepted_scopes.lock() = Some(AcceptedScopes {
            scopes: scopes.clone(),
            only_for,
            checked: clock::now(),
        });
        scopes
    }

    /// Begins a sign-in that may show no page, so that the provider responds with an error at once.
    /// `None` if it does not say, for example because the redirect URI is not registered.
    async fn rejects_scopes(
        &self,
        discovery: &Discovery,
        flow: &AuthorizationFlow,
        scopes: &str,
    ) -> Option<bool> {
        let url = self.url_with_scopes(discovery, flow, scopes).ok()? + "&prompt=none";
        let (status, body) = self.request(&url, None, None).await.ok()?;
        let is_rejected = body["error"].as_str()? == "invalid_scope";
        (is_rejected || status.is_redirection()).then_some(is_rejected)
    }

    fn redirect_uri<'a>(&'a self, flow: &'a AuthorizationFlow) -> &'a str {
        self.settings
            .redirect_uri
            .as_ref()
            .unwrap_or(&flow.redirect_uri)
    }

    pub async fn authorization_url(&self, flow: &AuthorizationFlow) -> Result<String, SignInError> {
        let metadata = self.metadata().await?;
        let scopes = self.scopes(&metadata.discovery, flow).await;
        self.url_with_scopes(&metadata.discovery, flow, &scopes)
    }

    fn url_with_scopes(
        &self,
        discovery: &Discovery,
        flow: &AuthorizationFlow,
        scopes: &str,
    ) -> Result<String, SignInError> {
        let url = endpoint(&discovery.authorization_endpoint, "authorization_endpoint")?;
        let url = http_url(url, self.allow_plaintext).map_err(SignInError::Provider)?;
        let query = form(&[
            ("response_type", "code"),
            ("client_id", &self.settings.client_id),
            ("redirect_uri", self.redirect_uri(flow)),
            ("scope", scopes),
            ("state", &flow.state()),
            ("nonce", &flow.derive("nonce")),
            (
                "code_challenge",
                &BASE64URL.encode(Sha256::digest(flow.derive("verifier"))),
            ),
            ("code_challenge_method", "S256"),
        ]);
        let separator = if url.path().contains('?') { '&' } else { '?' };
        Ok(format!("{url}{separator}{query}"))
    }

    /// Exchanges the authorization code for a token, and verifies that.
    pub(crate) async fn redeem(
        &self,
        flow: &AuthorizationFlow,
        response: &AuthorizationResponse,
    ) -> Result<Verified, SignInError> {
        if response.state != flow.state() {
            return Err(invalid(
                "the response belongs to another sign-in; sign in again",
            ));
        }
        if let Some(error) = &response.error {
            let why = response.error_description.as_ref().unwrap_or(error);
            let mut message = format!("the identity provider rejected the sign-in: {why:.300}");
            if error == "invalid_scope" {
                // The client may have lost a scope since the last check.
                *self.accepted_scopes.lock() = None;
                message += &format!("; if this repeats, an administrator must {SCOPE_FIX}");
            }
            return Err(SignInError::Denied(message));
        }
        let metadata = self.metadata().await?;
        let discovery = &metadata.discovery;
        // RFC 9207: never send one provider's code to another.
        let names_issuer = response.iss.is_some()
            || discovery.authorization_response_iss_parameter_supported == Some(true);
        if names_issuer && response.iss.as_ref() != Some(&discovery.issuer) {
            return Err(invalid("the response is from another issuer"));
        }
        let tokens = self.request_tokens(discovery, flow, &response.code).await?;
        let token = tokens["id_token"].as_str().ok_or_else(|| {
            SignInError::Provider("the token endpoint returned no ID token".to_owned())
        })?;
        self.verify(
            token,
            tokens["access_token"].as_str(),
            Some(&flow.derive("nonce")),
        )
        .await
    }

    async fn send_code(
        &self,
        discovery: &Discovery,
        flow: &AuthorizationFlow,
        code: &str,
    ) -> Result<(StatusCode, Value), SignInError> {
        let _slot = self.slots.try_acquire().map_err(|_| SignInError::Busy)?;
        let (client, verifier) = (&*self.settings.client_id, flow.derive("verifier"));
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("redirect_uri", self.redirect_uri(flow)),
            ("code_verifier", &verifier),
        ];
        let methods = discovery.token_endpoint_auth_methods_supported.as_ref();
        let has_basic = methods
            .is_none_or(|methods| methods.iter().any(|method| method == "client_secret_basic"));
        let mut authorization = None;
        match self.secret.as_ref().map(ExposeSecret::expose_secret) {
            Some(secret) if has_basic => {
                let pair = format!("{}:{}", encode(client, false), encode(secret, false));
                authorization = Some(format!("Basic {}", BASE64.encode(pair)));
            }
            Some(secret) => fields.extend([("client_id", client), ("client_secret", secret)]),
            None => fields.push(("client_id", client)),
        }
        let url = endpoint(&discovery.token_endpoint, "token_endpoint")?;
        self.request(url, authorization, Some(form(&fields))).await
    }

    async fn request_tokens(
        &self,
        discovery: &Discovery,
        flow: &AuthorizationFlow,
        code: &str,
    ) -> Result<Value, SignInError> {
        let (status, body) = self.send_code(discovery, flow, code).await?;
        match body["error"].as_str() {
            None if status == StatusCode::OK => Ok(body),
            Some("invalid_grant") => Err(invalid(
                "the authorization code has expired or was already used; sign in again",
            )),
            error => Err(SignInError::Provider(format!(
                "the token endpoint responded with {status} {:.64}; check the client ID and secret",
                error.unwrap_or_default()
            ))),
        }
    }

    /// `nonce` is set for the ID token of an authorization code flow.
    pub async fn verify(
        &self,
        token: &str,
        access_token: Option<&str>,
        nonce: Option<&str>,
    ) -> Result<Verified, SignInError> {
        jwt::check_algorithm(token)?;
        let accepts_party = self.settings.accept_authorized_party && nonce.is_none();
        let audience = (!accepts_party).then_some(&*self.settings.client_id);
        let validate = |metadata: &ProviderMetadata| {
            jwt::validate(
                token,
                &metadata.keys.usable,
                &metadata.discovery.issuer,
                audience,
            )
        };
        let mut metadata = self.metadata().await?;
        let mut claims = match validate(&metadata)? {
            Some(claims) => claims,
            None => {
                // The provider may have rotated its keys.
                metadata = self.refresh().await?;
                validate(&metadata)?.ok_or_else(|| {
                    SignInError::Invalid(format!(
                        "the token's signature matches none of the provider's keys{}",
                        metadata.keys.unsupported_note()
                    ))
                })?
            }
        };
        let text = |claim| claims.get(claim).and_then(Value::as_str);
        if !claims::is_for_client(&self.settings, &claims) {
            return Err(jwt::mismatch(&claims, "aud", "the client ID"));
        }
        if nonce.is_some()
            && (text("nonce") != nonce
                || text("azp").is_some_and(|party| party != self.settings.client_id))
        {
            return Err(invalid("the token belongs to another sign-in"));
        }
        // The token may have a list of issuers, or another name for this one.
        claims.insert("iss".to_owned(), metadata.discovery.issuer.clone().into());
        if self.settings.userinfo {
            self.add_userinfo(
                &metadata.discovery,
                access_token.unwrap_or(token),
                &mut claims,
            )
            .await?;
        }
        // A missing group could be one that denies access.
        if let Some(claim) = claims::omitted(&self.settings, &claims) {
            return Err(SignInError::Denied(format!(
                "the identity provider left the claim {claim} out of the token; configure it to send fewer groups"
            )));
        }
        Ok(Verified {
            identity: claims::identity_of(&self.settings, &claims),
            received: received::claims(&self.settings, &claims),
        })
    }

    async fn add_userinfo(
        &self,
        discovery: &Discovery,
        access_token: &str,
        claims: &mut TokenClaims,
    ) -> Result<(), SignInError> {
        let _slot = self.slots.try_acquire().map_err(|_| SignInError::Busy)?;
        let url = endpoint(&discovery.userinfo_endpoint, "userinfo_endpoint")?;
        match self
            .request(url, Some(format!("Bearer {access_token}")), None)
            .await?
        {
            (StatusCode::OK, Value::Object(more)) if more.get("sub") == claims.get("sub") => {
                for (claim, value) in more {
                    claims.entry(claim).or_insert(value);
                }
                Ok(())
            }
            (StatusCode::OK, Value::Object(_))
            | (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => Err(invalid(
                "the UserInfo endpoint did not accept the access token for this subject; programs send it as WebIdentityAccessToken",
            )),
            (status, _) => Err(SignInError::Provider(format!(
                "{url} responded with {status} and no claims in JSON"
            ))),
        }
    }
}
