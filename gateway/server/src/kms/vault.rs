//! A client for the transit engine of Vault or OpenBao, with its login.
//!
//! Always true:
//! * every request ends within `TIMEOUT`;
//! * a standby's redirect is followed only to a known host (`active_node`);
//! * errors contain no token, credential or key.
//!
//! Elsewhere: whether a restart could log in (`restart`).

mod restart;
#[cfg(test)]
mod tests;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::LOCATION;
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use minikv_base::env::clock::{self, Instant};
use minikv_config::kms::{
    VAULT_ADDR, VAULT_ADDR_NAMES, VAULT_CACERT, VaultAuth, VaultCredential, VaultSettings, invalid,
};
use minikv_config::{ConfigError, text_file};
use minikv_model::object::encryption::keys::MasterKey;
use minikv_model::object::encryption::stored_ring::TransitKey;
use minikv_model::object::text::Syntax;
use minikv_service::outbound::address::TargetUrl;
use minikv_service::outbound::client::{Connector, OutboundClient, SendError, whole};
use minikv_service::outbound::retry::{RetryPolicy, Transient};
use minikv_service::outbound::trust::Trusted;
use secrecy::{ExposeSecret, SecretString};
use serde_json::{Value, json};
use tokio::sync::Mutex;

/// For one request, including its retries.
const TIMEOUT: Duration = Duration::from_secs(10);
/// By default, Vault locks a role out after five failed logins, and forgets them after 15 minutes.
const REJECTION_PAUSE: Duration = Duration::from_secs(16 * 60);
/// The messages of current and older versions of Vault.
const INVALID_SECRET_ID: [&str; 2] = ["invalid role or secret", "invalid secret"];
const MAX_RESPONSE_BYTES: usize = 1 << 20;
const MAX_MESSAGE_CHARS: usize = 300;

#[derive(Debug, thiserror::Error)]
pub enum VaultError {
    #[error("cannot reach Vault: {0}")]
    Unreachable(#[from] SendError),
    #[error("Vault responded to {path} with {status}: {message}")]
    Rejected {
        path: String,
        status: StatusCode,
        message: String,
    },
    #[error(
        "Vault is a standby, and redirects to {0}, which is not known to be part of it; set {VAULT_ADDR_NAMES} to an address of the active node, or set {VAULT_CACERT} and use https for all nodes"
    )]
    UnknownActiveNode(String),
    #[error(
        "Vault is a standby, and its redirect did not lead to the active node; check the api_addr of its nodes"
    )]
    NoActiveNode,
    #[error("Vault's response has no valid {0}; check {VAULT_ADDR_NAMES}")]
    Response(&'static str),
    #[error("cannot read the Vault credential in {0}: {1}")]
    Credential(PathBuf, io::Error),
    #[error("Vault has no transit key {0}; for a new key ring, create it: vault write -f {0}")]
    NoKey(String),
    #[error("the Vault credential file {0} is empty")]
    EmptyCredential(PathBuf),
    #[error(
        "the AppRole secret ID has expired, is used up, or does not belong to the role ID; issue a new one (a rejected one is retried only every 16 minutes)"
    )]
    InvalidSecretId,
    #[error("cannot check the AppRole secret ID, because a login could use it up: {0}")]
    Unverified(String),
    #[error(transparent)]
    Settings(Box<ConfigError>),
}

impl VaultError {
    fn has_status(&self, expected: StatusCode) -> bool {
        matches!(self, VaultError::Rejected { status, .. } if *status == expected)
    }

    /// Whether Vault might still decrypt another ciphertext.
    pub(super) fn concerns_one_key(&self) -> bool {
        matches!(self, VaultError::Rejected { path, status: StatusCode::BAD_REQUEST, .. } if !path.starts_with("auth/"))
    }

    fn transient(&self) -> Option<Transient> {
        match self {
            VaultError::Unreachable(SendError::Broken(_)) => Some(Transient::Interrupted),
            // An election, or a load balancer that chose another standby.
            VaultError::NoActiveNode => Some(Transient::Interrupted),
            // A standby that has not seen the token yet.
            _ if self.has_status(StatusCode::PRECONDITION_FAILED) => Some(Transient::Interrupted),
            VaultError::Rejected { status, .. } => Transient::of_response(*status, "", None),
            _ => None,
        }
    }
}

pub(super) struct Vault {
    settings: VaultSettings,
    client: parking_lot::Mutex<Arc<OutboundClient>>,
    session: Mutex<Option<Session>>,
    /// The last AppRole login that had invalid credentials, and its time.
    rejected: parking_lot::Mutex<Option<(SecretString, Instant)>>,
    checks: parking_lot::Mutex<restart::Checks>,
}

#[derive(Clone)]
struct Session {
    token: SecretString,
    /// `None` if the token cannot be renewed.
    renew_at: Option<Instant>,
    /// The name and ID of the AppRole that logged in.
    role: Option<(String, SecretString)>,
    /// How long Vault stores the token unless it is revoked. `None` if the login stored none.
    lease: Option<Duration>,
}

impl Vault {
    pub fn new(settings: VaultSettings) -> Result<Vault, ConfigError> {
        let url = TargetUrl::parse(&settings.address).map_err(|error| {
            invalid(
                VAULT_ADDR,
                settings.address_origin.clone(),
                error.to_string(),
            )
        })?;
        if url.is_exposed() && !settings.allow_plaintext {
            let why = "it does not use TLS, so master keys and Vault's token would cross the network in plain text; use https://, or set vault-allow-plaintext";
            return Err(invalid(VAULT_ADDR, settings.address_origin.clone(), why));
        }
        Ok(Vault {
            client: new_client(&settings, url)?.into(),
            settings,
            rejected: parking_lot::Mutex::default(),
            checks: parking_lot::Mutex::default(),
            session: Mutex::default(),
        })
    }

    pub async fn encrypt(
        &self,
        transit: &TransitKey,
        key: &MasterKey,
    ) -> Result<String, VaultError> {
        // With a broad policy, `encrypt` would create a missing key.
        let path = transit_path(transit, "keys");
        match self.call(&path, None).await {
            Err(error) if matches!(&error, VaultError::Rejected { path: failed, status: StatusCode::NOT_FOUND, .. } if *failed == path) =>
            {
                return Err(VaultError::NoKey(path));
            }
            found => found?,
        };
        let body = json!({ "plaintext": *key.text() });
        let response = self
            .call(&transit_path(transit, "encrypt"), Some(&body))
            .await?;
        let ciphertext = response["data"]["ciphertext"].as_str();
        ciphertext
            .map(str::to_owned)
            .ok_or(VaultError::Response("ciphertext"))
    }

    pub async fn decrypt(
        &self,
        transit: &TransitKey,
        ciphertext: &str,
    ) -> Result<MasterKey, VaultError> {
        let body = json!({ "ciphertext": ciphertext });
        let response = self
            .call(&transit_path(transit, "decrypt"), Some(&body))
            .await?;
        let key = response["data"]["plaintext"].as_str();
        key.and_then(MasterKey::parse)
            .ok_or(VaultError::Response("plaintext"))
    }

    /// Renews the token if half of its lifetime has passed. A failure is only logged: if the token
    /// expires and no login replaces it, the next request reports that.
    pub(crate) async fn renew_token(&self) {
        let mut session = self.session.lock().await;
        let is_due = |session: &&mut Session| session.renew_at.is_some_and(|at| at <= clock::now());
        let Some(session) = session.as_mut().filter(is_due) else {
            return;
        };
        let renewed = self
            .send(
                "auth/token/renew-self",
                Some(&json!({})),
                Some(&session.token),
            )
            .await;
        session.renew_at = match renewed {
            Ok(response) => renewal_time(&response),
            Err(error) => {
                tracing::debug!(%error, "the Vault token was not renewed");
                let is_final = error.has_status(StatusCode::BAD_REQUEST)
                    || error.has_status(StatusCode::FORBIDDEN);
                (!is_final).then(|| clock::now() + super::RETRY_INTERVAL)
            }
        };
    }

    /// Sends a request with a token. Logs in first if there is none, or if Vault rejects it.
    async fn call(&self, path: &str, body: Option<&Value>) -> Result<Value, VaultError> {
        let mut session = self.session.lock().await;
        if let Some(Session { token, .. }) = &*session {
            match self.send(path, body, Some(token)).await {
                Err(error) if error.has_status(StatusCode::FORBIDDEN) => {
                    // If only the policy is wrong, each login would leave another token in Vault.
                    let logs_in = !matches!(self.settings.auth, VaultAuth::Token(_));
                    if logs_in
                        && self
                            .send("auth/token/lookup-self", None, Some(token))
                            .await
                            .is_ok()
                    {
                        return Err(error);
                    }
                }
                result => return result,
            }
        }
        let session = session.insert(self.log_in(&self.settings.auth).await?);
        self.send(path, body, Some(&session.token)).await
    }

    async fn log_in(&self, auth: &VaultAuth) -> Result<Session, VaultError> {
        let (mount, body) = match auth {
            VaultAuth::Token(token) => {
                // The first renewal reveals the token's lifetime.
                return Ok(Session {
                    token: read(token)?,
                    renew_at: Some(clock::now()),
                    role: None,
                    lease: None,
                });
            }
            VaultAuth::AppRole {
                mount,
                role_id,
                secret_id,
            } => {
                let (role, secret) = (read(role_id)?, read(secret_id)?);
                (
                    mount,
                    json!({ "role_id": role.expose_secret(), "secret_id": secret.expose_secret() }),
                )
            }
            VaultAuth::Kubernetes { mount, role, token } => (
                mount,
                json!({ "role": role, "jwt": read(token)?.expose_secret() }),
            ),
        };
        let response = self.send_login(mount, &body).await?;
        let auth = &response["auth"];
        let role = auth["metadata"]["role_name"]
            .as_str()
            .zip(body["role_id"].as_str());
        let lease = auth["lease_duration"].as_u64().unwrap_or_default();
        Ok(Session {
            token: auth["client_token"]
                .as_str()
                .ok_or(VaultError::Response("token"))?
                .into(),
            renew_at: renewal_time(&response),
            role: role.map(|(name, id)| (name.to_owned(), id.into())),
            lease: (auth["token_type"] != "batch").then(|| Duration::from_secs(lease)),
        })
    }

    /// Does not repeat invalid AppRole credentials soon, because a lockout also rejects valid ones.
    async fn send_login(&self, mount: &str, body: &Value) -> Result<Value, VaultError> {
        let login = SecretString::from(body.to_string());
        if let Some((rejected, at)) = &*self.rejected.lock()
            && rejected.expose_secret() == login.expose_secret()
            && at.elapsed() < REJECTION_PAUSE
        {
            return Err(VaultError::InvalidSecretId);
        }
        match self
            .send(&format!("auth/{mount}/login"), Some(body), None)
            .await
        {
            Err(VaultError::Rejected { message, .. })
                if INVALID_SECRET_ID.iter().any(|text| message.contains(text)) =>
            {
                *self.rejected.lock() = Some((login, clock::now()));
                Err(VaultError::InvalidSecretId)
            }
            result => result,
        }
    }

    /// A POST, or without a body a GET.
    async fn send(
        &self,
        path: &str,
        body: Option<&Value>,
        token: Option<&SecretString>,
    ) -> Result<Value, VaultError> {
        let client = self.client.lock().clone();
        let attempts = async {
            let mut backoff = RetryPolicy::INTERACTIVE.backoff();
            loop {
                let error = match self.ask_active_node(&client, path, body, token).await {
                    Ok(response) if response.status() == StatusCode::NO_CONTENT => {
                        return Ok(Value::Null);
                    }
                    Ok(response) if response.status().is_success() => {
                        return serde_json::from_slice(response.body())
                            .map_err(|_| VaultError::Response("JSON"));
                    }
                    Ok(response) => VaultError::Rejected {
                        path: path.to_owned(),
                        status: response.status(),
                        message: error_message(response.body(), body),
                    },
                    Err(error) => error,
                };
                match error.transient() {
                    Some(cause) if backoff.retry(cause).await => {}
                    _ => return Err(error),
                }
            }
        };
        let result = clock::timeout(TIMEOUT, attempts).await;
        result.map_err(|_| VaultError::Unreachable(SendError::Stalled(TIMEOUT)))?
    }

    /// The redirect is not remembered, because the active node changes and requests are rare.
    async fn ask_active_node(
        &self,
        client: &OutboundClient,
        path: &str,
        body: Option<&Value>,
        token: Option<&SecretString>,
    ) -> Result<Response<Bytes>, VaultError> {
        let response = self.exchange(client, path, body, token).await?;
        if response.status() != StatusCode::TEMPORARY_REDIRECT {
            return Ok(response);
        }
        let location = response
            .headers()
            .get(LOCATION)
            .and_then(|value| value.to_str().ok());
        let has_own_ca = self.settings.ca_cert.is_some();
        let active = active_node(client.url(), has_own_ca, location.unwrap_or_default(), path)?;
        let response = self
            .exchange(&client.redirected(active), path, body, token)
            .await?;
        if response.status() == StatusCode::TEMPORARY_REDIRECT {
            return Err(VaultError::NoActiveNode);
        }
        Ok(response)
    }

    async fn exchange(
        &self,
        client: &OutboundClient,
        path: &str,
        body: Option<&Value>,
        token: Option<&SecretString>,
    ) -> Result<Response<Bytes>, SendError> {
        let prefix = client.url().path().trim_end_matches('/');
        let mut request = Request::builder()
            .method(body.map_or(Method::GET, |_| Method::POST))
            .uri(format!("{prefix}/v1/{path}"))
            .header("content-type", "application/json")
            .header("x-vault-request", "true");
        if let Some(token) = token {
            request = request.header("x-vault-token", token.expose_secret());
        }
        if let Some(namespace) = &self.settings.namespace {
            request = request.header("x-vault-namespace", namespace.as_bytes());
        }
        let body = whole(body.map(Value::to_string).unwrap_or_default().into());
        let mut request = request.body(body).map_err(SendError::Request)?;
        client.identify(request.headers_mut())?;
        let (head, body) = client.send(request).await?.into_parts();
        let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await;
        let body = body.map_err(|cause| SendError::Broken(cause.to_string()))?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}

/// Where a standby's redirect of `path` leads. Requests carry credentials and keys, so that must be the
/// configured host with no less protection, or a host that Vault's own CA certifies.
fn active_node(
    configured: &TargetUrl,
    has_own_ca: bool,
    location: &str,
    path: &str,
) -> Result<TargetUrl, VaultError> {
    let base = location.strip_suffix(&format!("/v1/{path}"));
    let active = base.and_then(|base| TargetUrl::parse(base).ok());
    let active = active.ok_or(VaultError::NoActiveNode)?;
    let is_same_host = active.host().eq_ignore_ascii_case(configured.host());
    let is_known = if active.is_https() {
        is_same_host || has_own_ca
    } else {
        is_same_host && !configured.is_https()
    };
    if !is_known {
        return Err(VaultError::UnknownActiveNode(active.to_string()));
    }
    Ok(active)
}

fn new_client(
    settings: &VaultSettings,
    url: TargetUrl,
) -> Result<Arc<OutboundClient>, ConfigError> {
    let trusted = match &settings.ca_cert {
        None => Trusted::system(),
        Some((path, origin)) => text_file::read(path, Syntax::Plain)
            .map_err(|cause| format!("cannot read {}: {cause}", path.display()))
            .and_then(|pem| Trusted::of_pem(&pem, VAULT_CACERT))
            .map_err(|why| invalid(VAULT_CACERT, origin.clone(), why))?,
    };
    Ok(Arc::new(OutboundClient::with(
        url,
        Connector::trusting(trusted),
    )))
}

fn transit_path(key: &TransitKey, action: &str) -> String {
    format!("{}/{action}/{}", key.mount, key.name)
}

fn read(credential: &VaultCredential) -> Result<SecretString, VaultError> {
    match credential {
        VaultCredential::Value(value) => Ok(value.clone()),
        VaultCredential::File(path) => match text_file::read(path, Syntax::Plain) {
            Ok(text) if text.trim().is_empty() => Err(VaultError::EmptyCredential(path.clone())),
            Ok(text) => Ok(text.trim().into()),
            Err(cause) => Err(VaultError::Credential(path.clone(), cause)),
        },
    }
}

fn renewal_time(response: &Value) -> Option<Instant> {
    let auth = &response["auth"];
    let seconds = auth["lease_duration"].as_u64()?.min(24 * 3600);
    (auth["renewable"] == true && seconds > 0)
        .then(|| clock::now() + Duration::from_secs(seconds) / 2)
}

/// Vault's message on one line, without any secret that it repeats from the request.
fn error_message(response: &[u8], request: Option<&Value>) -> String {
    let response: Value = serde_json::from_slice(response).unwrap_or_default();
    let mut message = response["errors"][0]
        .as_str()
        .unwrap_or("no details")
        .to_owned();
    for field in ["plaintext", "role_id", "secret_id", "jwt"] {
        let secret = request.and_then(|request| request[field].as_str());
        if let Some(secret) = secret.filter(|secret| !secret.is_empty()) {
            message = message.replace(secret, "***");
        }
    }
    let line = message.split_whitespace().collect::<Vec<_>>().join(" ");
    line.chars()
        .filter(|c| !c.is_control())
        .take(MAX_MESSAGE_CHARS)
        .collect()
}
