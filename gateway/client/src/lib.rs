//! What all commands share: finding the server, calling it, and reporting the result. The client is
//! `outbound::store`, with errors that a user can act on.
//!
//! Always true:
//! * a request with conditions, or with a body that can be read only once, is sent once. `Failure::retry` tells the caller whether to
//!   repeat it;
//! * an error of the server keeps its S3 code, and decides the exit code (`error_response`);
//! * only requests to other stores use a proxy.
//!
//! Elsewhere: signing, retries and redirects (`outbound::store`).
#![deny(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "these macros panic on a closed pipe; use `output`"
)]

pub mod body;
pub mod bucket_snapshots;
mod call;
pub mod confirm;
pub mod connection;
pub mod declared;
pub mod default_bucket;
pub mod drive_list;
pub mod endpoint;
mod error_response;
pub mod exit;
pub mod expiry;
pub mod flag_values;
pub mod interrupt;
pub mod local_standby;
pub mod output;
pub mod pages;
pub mod port_pair;
pub mod presence;
pub mod profile;
mod repeatable;
pub mod restore_errors;
pub mod runtime;
pub mod same_store;
pub mod saved_profile;
pub mod trust;

#[cfg(test)]
mod tests;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
pub use call::ClientCall;
use endpoint::{Doubt, Endpoint, Evidence};
use error_response::ServerErrorResponse;
pub use error_response::Side;
use http::{HeaderMap, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use minikv_config::Environment;
use minikv_service::outbound::client::{self as connections, Connector, Outgoing, SendError};
use minikv_service::outbound::proxy::Proxies;
use minikv_service::outbound::retry::{Backoff, RetryPolicy, Transient};
use minikv_service::outbound::stall::ResponseBody;
use minikv_service::outbound::store::{self, RemoteStore, StoreError, StoreRequest};
use minikv_service::outbound::xml::Element;
use rustls::CertificateError;
use secrecy::SecretString;
use serde::de::DeserializeOwned;
use trust::Trust;

use self::connection::{ClientCredentials, ServerConnection};
use self::exit::{Exit, Failure, chain};

/// The code of the failure when a response exceeds the limit of `CliClient::download`.
pub const TOO_LARGE: &str = "ResponseTooLarge";

pub type ComputedHeader = Box<dyn Fn() -> String + Send + Sync>;

pub struct CliClient {
    side: Side,
    endpoint: Endpoint,
    trust: Trust,
    keys: Option<ClientCredentials>,
    store: RemoteStore,
    /// Whether a doubtful endpoint has passed its check.
    is_confirmed: AtomicBool,
    is_confirmed_for_writes: AtomicBool,
    /// Computed for every request.
    header: Option<(&'static str, ComputedHeader)>,
}

impl CliClient {
    /// Creates a client for the S3 port. Fails without keys.
    pub fn new(target: ServerConnection) -> Result<CliClient, Failure> {
        let keys = target.keys()?.clone();
        let endpoint = target.s3.clone();
        Ok(CliClient::direct(target, endpoint, Some(keys)))
    }

    /// Creates a client for the S3 port of another store. It uses the retry policy for transfers
    /// and the proxies set in the environment. Fails without keys.
    pub fn other(side: Side, target: ServerConnection) -> Result<CliClient, Failure> {
        let keys = target.keys()?.clone();
        let endpoint = target.s3.clone();
        let proxies = Proxies::of(&Environment::of_process());
        CliClient::with(side, target, endpoint, Some(keys), proxies).for_transfers()
    }

    /// Creates a client for signed requests to the HTTP port. Fails without keys.
    pub fn admin(target: ServerConnection) -> Result<CliClient, Failure> {
        let endpoint = target.http()?.clone();
        let keys = target.keys()?.clone();
        Ok(CliClient::direct(target, endpoint, Some(keys)))
    }

    /// Creates a client for the health probes on the HTTP port, which need no signature.
    pub fn unsigned(target: ServerConnection) -> Result<CliClient, Failure> {
        let endpoint = target.http()?.clone();
        Ok(CliClient::direct(target, endpoint, None))
    }

    fn direct(
        target: ServerConnection,
        endpoint: Endpoint,
        keys: Option<ClientCredentials>,
    ) -> CliClient {
        CliClient::with(Side::Ours, target, endpoint, keys, Proxies::default())
    }

    fn with(
        side: Side,
        target: ServerConnection,
        endpoint: Endpoint,
        keys: Option<ClientCredentials>,
        proxies: Proxies,
    ) -> CliClient {
        let connections = connections(&endpoint, &target.trust, Duration::ZERO, proxies);
        let signing = keys.as_ref().map(|keys| store::StoreCredentials {
            access_key: keys.access_key.clone(),
            secret_key: SecretString::from(keys.secret_key.expose()),
            session_token: keys
                .session_token
                .as_ref()
                .map(|token| SecretString::from(token.expose())),
        });
        CliClient {
            store: RemoteStore::with(
                connections,
                signing,
                target.region,
                RetryPolicy::INTERACTIVE,
            ),
            side,
            endpoint,
            trust: target.trust,
            is_confirmed: AtomicBool::new(false),
            is_confirmed_for_writes: AtomicBool::new(false),
            header: None,
            keys,
        }
    }

    /// The same client with the timeouts and retries used by import and backup.
    pub fn for_transfers(mut self) -> Result<CliClient, Failure> {
        let policy = RetryPolicy::for_transfers(&Environment::of_process());
        self.store = self
            .store
            .with_policy(policy.map_err(|why| Failure::new(Exit::Usage, why))?);
        Ok(self)
    }

    pub fn with_header(self, name: &'static str, value: ComputedHeader) -> CliClient {
        let header = Some((name, value));
        CliClient { header, ..self }
    }

    fn request(&self, call: ClientCall) -> Result<StoreRequest, Failure> {
        match &self.header {
            Some((name, value)) => call.header(name, value()).request(),
            None => call.request(),
        }
    }

    /// See `RemoteStore::opened_connections`.
    pub fn opened_connections(&self) -> u64 {
        self.store.opened_connections()
    }

    /// Separate connections to the same server, for requests that are sent as they are.
    pub fn unsigned_connections(&self) -> connections::OutboundClient {
        connections(
            &self.endpoint,
            &self.trust,
            Duration::ZERO,
            Proxies::default(),
        )
    }

    /// Sends the request once, and returns the response whatever its status.
    pub async fn relay(&self, call: ClientCall) -> Result<Response<Outgoing>, Failure> {
        match Box::pin(self.store.open(self.request(call.once())?)).await {
            Ok(response) => {
                Ok(response.map(|body| body.map_err(std::io::Error::other).boxed_unsync()))
            }
            Err(StoreError::Refused {
                status,
                headers,
                body,
                ..
            }) => {
                let mut response = Response::new(connections::whole(body));
                (*response.status_mut(), *response.headers_mut()) = (status, *headers);
                Ok(response)
            }
            Err(error) => Err(self.failure(&error, false)),
        }
    }

    /// Returns the backoff to use when the caller retries an operation whose failure has
    /// `Failure::retry` set.
    pub fn backoff(&self) -> Backoff {
        self.store.policy().backoff()
    }

    /// Returns headers and body. Any status other than success is an error.
    pub async fn send(&self, call: ClientCall) -> Result<(HeaderMap, Bytes), Failure> {
        self.confirm_server(&call).await?;
        self.ask(self.request(call)?).await
    }

    /// Like `send`, for an object of up to `limit` bytes.
    pub async fn download(&self, call: ClientCall, limit: usize) -> Result<Bytes, Failure> {
        self.confirm_server(&call).await?;
        Ok(self.ask(self.request(call)?.response_limit(limit)).await?.1)
    }

    async fn confirm_server(&self, call: &ClientCall) -> Result<(), Failure> {
        let Some(doubt) = &self.endpoint.doubt else {
            return Ok(());
        };
        // A health check must not depend on variables that may be meant for other programs.
        if self.keys.is_none() && doubt.evidence != Evidence::SameStore {
            return Ok(());
        }
        let (is_confirmed, evidence) = match doubt.evidence {
            Evidence::SameStoreOrOtherProduct if !call.is_read() => {
                (&self.is_confirmed_for_writes, Evidence::SameStore)
            }
            evidence => (&self.is_confirmed, evidence),
        };
        if !is_confirmed.load(Ordering::Relaxed) {
            let doubt = Doubt {
                evidence,
                ..Doubt::clone(doubt)
            };
            Box::pin(same_store::check(&self.endpoint, &doubt, &self.trust)).await?;
            is_confirmed.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    async fn ask(&self, request: StoreRequest) -> Result<(HeaderMap, Bytes), Failure> {
        let was_retried = request.is_retried();
        let answer = Box::pin(self.store.call(request)).await;
        let answer = answer.map_err(|error| self.failure(&error, was_retried))?;
        Ok((answer.headers, answer.body))
    }

    pub async fn send_json<T: DeserializeOwned>(&self, call: ClientCall) -> Result<T, Failure> {
        CliClient::parse_json(&self.send(call).await?.1)
    }

    /// Like `send_json`, for a response of up to `limit` bytes.
    pub(crate) async fn download_json<T: DeserializeOwned>(
        &self,
        call: ClientCall,
        limit: usize,
    ) -> Result<T, Failure> {
        CliClient::parse_json(&self.download(call, limit).await?)
    }

    fn parse_json<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
        serde_json::from_slice(bytes).map_err(|cause| {
            Failure::new(
                Exit::Failure,
                format!("cannot parse the server's response: {cause}"),
            )
            .fix("use the same minikv version as the server")
        })
    }

    pub async fn send_xml(&self, call: ClientCall) -> Result<Element, Failure> {
        let (_, bytes) = self.send(call).await?;
        std::str::from_utf8(&bytes)
            .ok()
            .and_then(Element::parse)
            .ok_or_else(|| {
                Failure::new(
                    Exit::Failure,
                    format!(
                        "{} returned a response that is not XML; is it an S3 server?",
                        self.endpoint
                    ),
                )
            })
    }

    /// Returns the response once its head has arrived; the caller reads the body. Any status other
    /// than success is an error.
    pub async fn open(&self, call: ClientCall) -> Result<Response<Incoming>, Failure> {
        self.confirm_server(&call).await?;
        let request = self.request(call)?;
        let was_retried = request.is_retried();
        let response = Box::pin(self.store.open(request)).await;
        response.map_err(|error| self.failure(&error, was_retried))
    }

    /// Like `open`, with a body that times out if the server stalls.
    pub async fn stream(&self, call: ClientCall) -> Result<(HeaderMap, ResponseBody), Failure> {
        let (head, body) = self.open(call).await?.into_parts();
        Ok((
            head.headers,
            ResponseBody::new(body, self.store.policy().timeout()),
        ))
    }

    /// The next bytes of a body that `stream` returned; `None` at its end.
    pub async fn read(&self, body: &mut ResponseBody) -> Result<Option<Bytes>, Failure> {
        let data = body.next().await;
        data.map_err(|error| self.failure(&error.into(), false))
    }

    /// Sends the request once, and returns the response even if it has an error status.
    pub async fn try_once(&self, call: &ClientCall) -> Result<(StatusCode, Bytes), Failure> {
        self.confirm_server(call).await?;
        let response = self.store.try_once(self.request(call.clone())?).await;
        let (status, answer) = response.map_err(|error| self.not_sent(&error))?;
        Ok((status, answer.body))
    }

    /// The error for a connection that failed.
    pub fn broken(&self, cause: &dyn std::error::Error) -> Failure {
        self.connection_failed(&chain(cause))
    }

    fn failure(&self, error: &StoreError, was_retried: bool) -> Failure {
        let mut failure = match error {
            StoreError::Unreached(error) => self.not_sent(error),
            StoreError::Refused {
                status,
                headers,
                body,
                ..
            } => ServerErrorResponse::read(*status, headers, body).failure(
                self.side,
                &self.endpoint.to_string(),
                self.keys.as_ref(),
            ),
        };
        if !was_retried {
            // After a region redirect, the store client has recorded the new location but could not
            // resend the body, so the caller must retry.
            let is_redirected = error.status().is_some_and(|status| status.is_redirection());
            failure.retry = error
                .transient()
                .or(is_redirected.then_some(Transient::Unreachable));
        }
        failure
    }

    fn not_sent(&self, error: &SendError) -> Failure {
        let unreachable = |why: &dyn std::fmt::Display| {
            let what = format!("cannot reach {}: {why}", self.endpoint);
            Failure::new(Exit::Unavailable, what).fix(self.side.unreachable())
        };
        match error {
            SendError::Connect(address, cause) if *address == self.endpoint.authority() => {
                unreachable(cause)
            }
            SendError::Name(..) | SendError::Connect(..) => unreachable(error),
            SendError::Tls(_, cause) if cause.kind() == std::io::ErrorKind::TimedOut => {
                unreachable(cause)
            }
            SendError::Tunnel(..) => {
                unreachable(error).fix("check HTTPS_PROXY, or add the host to NO_PROXY")
            }
            SendError::Tls(_, cause) => self.not_trusted(cause),
            SendError::Broken(why) => self.connection_failed(why),
            SendError::Stalled(_) => self.connection_failed(&error.to_string()),
            // Get the error from `Trust`, which knows the flag that named the file.
            SendError::Trust(why) => self
                .trust
                .connector()
                .err()
                .unwrap_or_else(|| Failure::new(Exit::Failure, why)),
            SendError::ProxySetting(_) | SendError::Request(_) | SendError::Token(_) => {
                Failure::new(Exit::Usage, error.to_string())
            }
            _ => Failure {
                code: matches!(error, SendError::TooLarge(_)).then(|| TOO_LARGE.to_owned()),
                ..Failure::new(Exit::Failure, format!("{}: {error}", self.endpoint))
            },
        }
    }

    fn connection_failed(&self, why: &str) -> Failure {
        let what = format!("the connection to {} failed: {why}", self.endpoint);
        Failure::new(Exit::Unavailable, what)
    }

    /// The error for an untrusted certificate. It is not `Exit::Unavailable`, because a retry would
    /// fail too.
    fn not_trusted(&self, cause: &std::io::Error) -> Failure {
        let failure = Failure::new(
            Exit::Failure,
            format!("TLS handshake with {} failed: {cause}", self.endpoint),
        );
        failure.fix(match certificate_error(cause) {
            Some(
                CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYetContext { .. },
            ) => "renew the server's certificate, or correct this machine's clock",
            Some(_) => self.side.unknown_certificate(),
            None => "check that this is an HTTPS port; for plain HTTP, use http:// in the endpoint",
        })
    }
}

fn connections(
    endpoint: &Endpoint,
    trust: &Trust,
    ahead: Duration,
    proxies: Proxies,
) -> connections::OutboundClient {
    let trust = trust.clone();
    let connector = Connector {
        // The files are read for each connection, because a server may create or renew them while a command waits for it.
        tls: std::sync::Arc::new(move || trust.connector_in(ahead).map_err(|failure| failure.what)),
        proxies,
        is_guarded: false,
    };
    connections::OutboundClient::with(endpoint.url(), connector)
}

fn certificate_error(cause: &std::io::Error) -> Option<&CertificateError> {
    match cause.get_ref()?.downcast_ref()? {
        rustls::Error::InvalidCertificate(error) => Some(error),
        _ => None,
    }
}
