//! The S3 client that import, backup, replication and the commands share: signing, timeouts, retries and region redirects.
//!
//! Always true:
//! * a request is retried only if it is idempotent and its body can be replayed. Otherwise the caller retries, with the same policy;
//! * a streamed body is never held in memory;
//! * an error includes the store's own message, and never a secret.
//!
//! Elsewhere: connections and proxies (`client`), when to retry (`retry`), which redirects are followed (`redirect`).

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, CONTENT_LENGTH};
use http::response::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use minikv_base::env::clock;
use minikv_model::auth::signature_v4::{EMPTY_SHA256, Signer, UNSIGNED_PAYLOAD};
use parking_lot::Mutex;
use secrecy::{ExposeSecret, SecretString};

use super::address::TargetUrl;
use super::client::{OutboundClient, Outgoing, SendError, whole};
use super::copy::check_sendable;
use super::redirect::Redirect;
use super::request::RequestBody;
pub use super::request::StoreRequest;
use super::retry::{Backoff, RetryPolicy, Transient, retry_after};
use super::stall::{Activity, ResponseBody};
use super::xml::Element;

const MAX_REDIRECTS: u32 = 3;
const MAX_ERROR_BYTES: usize = 16 << 20;

/// Why a request to a store failed.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The request may have taken effect.
    #[error(transparent)]
    Unreached(#[from] SendError),
    #[error("{}", refusal(*.status, .code, .message))]
    Refused {
        status: StatusCode,
        /// Empty if the response has none.
        code: String,
        message: String,
        headers: Box<HeaderMap>,
        body: Bytes,
    },
}

fn refusal(status: StatusCode, code: &str, message: &str) -> String {
    match (code, message) {
        ("", _) => format!("it responded with {status}"),
        (code, "") => format!("it responded with {code} ({status})"),
        (code, message) => format!("it responded with {code}: {message}"),
    }
}

impl StoreError {
    fn refused(status: StatusCode, StoreResponse { headers, body }: StoreResponse) -> StoreError {
        let xml = xml_of(&body);
        StoreError::Refused {
            status,
            code: xml.text_of("Code").to_owned(),
            message: xml.text_of("Message").to_owned(),
            headers: Box::new(headers),
            body,
        }
    }

    pub fn status(&self) -> Option<StatusCode> {
        match self {
            StoreError::Refused { status, .. } => Some(*status),
            StoreError::Unreached(_) => None,
        }
    }

    pub fn code(&self) -> &str {
        match self {
            StoreError::Refused { code, .. } => code,
            StoreError::Unreached(_) => "",
        }
    }

    pub fn is_missing(&self) -> bool {
        self.status() == Some(StatusCode::NOT_FOUND) && self.code() != "NoSuchBucket"
    }

    /// Classifies the error as transient. Returns `None` if another attempt would fail in the same
    /// way.
    pub fn transient(&self) -> Option<Transient> {
        match self {
            StoreError::Refused {
                status,
                code,
                headers,
                ..
            } => Transient::of_response(*status, code, retry_after(headers)),
            StoreError::Unreached(error) => match error {
                SendError::Name(..) | SendError::Connect(..) => Some(Transient::Unreachable),
                SendError::Broken(_) => Some(Transient::Interrupted),
                // rustls reports a rejected certificate or a protocol error as invalid data.
                SendError::Tls(_, cause) if cause.kind() != ErrorKind::InvalidData => {
                    Some(Transient::Unreachable)
                }
                SendError::Tunnel(_, status) => Transient::of_response(*status, "", None),
                SendError::Stalled(_) => Some(Transient::TimedOut),
                _ => None,
            },
        }
    }
}

pub struct StoreResponse {
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl StoreResponse {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    /// The root element. It is empty if the body is not XML.
    pub fn xml(&self) -> Element {
        xml_of(&self.body)
    }
}

fn xml_of(body: &[u8]) -> Element {
    let text = std::str::from_utf8(body).ok();
    text.and_then(Element::parse).unwrap_or_default()
}

pub struct StoreCredentials {
    pub access_key: String,
    pub secret_key: SecretString,
    pub session_token: Option<SecretString>,
}

/// Where a bucket's requests go, and the region they are signed for.
#[derive(Clone)]
struct Route {
    client: Arc<OutboundClient>,
    region: String,
}

struct Routes {
    default: Route,
    /// Buckets that were redirected.
    by_bucket: BTreeMap<String, Route>,
}

/// A request's retry and redirect counts.
struct Attempts {
    backoff: Backoff,
    redirects: u32,
}

/// An S3 store. It connects on the first request.
pub struct RemoteStore {
    /// `None`: requests are not signed.
    keys: Option<StoreCredentials>,
    policy: RetryPolicy,
    routes: Mutex<Routes>,
    /// Set once the store has responded. Its address is then known to be correct, so retries
    /// continue long enough for the store to restart.
    is_known: AtomicBool,
    /// The timeout that a request has exceeded, if the store has not responded since.
    silent_for: Mutex<Option<Duration>>,
}

impl RemoteStore {
    /// `region` is used until the store reports another one.
    pub fn with(
        client: OutboundClient,
        keys: Option<StoreCredentials>,
        region: String,
        policy: RetryPolicy,
    ) -> RemoteStore {
        let client = Arc::new(client);
        RemoteStore {
            keys,
            policy,
            routes: Mutex::new(Routes {
                default: Route { client, region },
                by_bucket: BTreeMap::new(),
            }),
            is_known: AtomicBool::new(false),
            silent_for: Mutex::default(),
        }
    }

    pub fn policy(&self) -> RetryPolicy {
        self.policy
    }

    /// The region that a bucket's requests are signed for, which a response may have corrected.
    pub(crate) fn region(&self, bucket: &str) -> String {
        self.route(bucket).region
    }

    /// This number changes before a server that has restarted can respond.
    pub fn opened_connections(&self) -> u64 {
        self.route("").client.opened.load(Ordering::Relaxed)
    }

    /// Set from the first timeout until the next response. Retries hide it from the caller for minutes.
    pub(crate) fn stall(&self) -> Option<SendError> {
        self.silent_for.lock().map(SendError::Stalled)
    }

    pub fn with_policy(self, policy: RetryPolicy) -> RemoteStore {
        RemoteStore { policy, ..self }
    }

    /// The same store with few attempts, for a check that a client waits for.
    pub fn brief(self) -> RemoteStore {
        let policy = self.policy.brief();
        self.with_policy(policy)
    }

    /// Returns the whole response. Any status other than a success is an error. A truncated
    /// response is also retried.
    pub async fn call(&self, mut ask: StoreRequest) -> Result<StoreResponse, StoreError> {
        let mut attempts = self.attempts();
        // Some calls respond with 200 before they know their outcome, so the body can hold an
        // error. An object's content is not checked for one, because it can be anything.
        let may_be_error = ask.method != Method::GET || ask.bucket_and_key().1.is_empty();
        loop {
            let (head, body) = self.begin(&mut ask, &mut attempts).await?.into_parts();
            let timeout = attempts.backoff.timeout();
            let error = match read(head, ResponseBody::new(body, timeout), ask.response_limit).await
            {
                Ok(answer) if may_be_error && is_error(&answer.body) => {
                    StoreError::refused(StatusCode::INTERNAL_SERVER_ERROR, answer)
                }
                Ok(answer) => return Ok(answer),
                Err(error) => error.into(),
            };
            self.pause_or_fail(error, ask.is_retried(), &mut attempts)
                .await?;
        }
    }

    /// Returns after the head of the response; the caller reads the body. Any status other than a success is an error.
    pub async fn open(&self, mut ask: StoreRequest) -> Result<Response<Incoming>, StoreError> {
        self.begin(&mut ask, &mut self.attempts()).await
    }

    /// Sends the request once. Returns the response whatever its status.
    pub async fn try_once(
        &self,
        mut ask: StoreRequest,
    ) -> Result<(StatusCode, StoreResponse), SendError> {
        let (route, timeout) = (self.route(ask.bucket_and_key().0), self.policy.timeout());
        let (head, body) = self.send(&mut ask, &route, timeout).await?.into_parts();
        let status = head.status;
        Ok((
            status,
            read(head, ResponseBody::new(body, timeout), ask.response_limit).await?,
        ))
    }

    fn attempts(&self) -> Attempts {
        Attempts {
            backoff: self.policy.backoff(),
            redirects: 0,
        }
    }

    async fn begin(
        &self,
        ask: &mut StoreRequest,
        attempts: &mut Attempts,
    ) -> Result<Response<Incoming>, StoreError> {
        let bucket = ask.bucket_and_key().0.to_owned();
        loop {
            let route = self.route(&bucket);
            // Double the timeout of a request that is not retried. If the source of its body
            // stalls, that is then noticed before this timeout expires.
            let factor = if ask.is_retried() { 1 } else { 2 };
            let timeout = attempts.backoff.timeout().map(|timeout| timeout * factor);
            let error = match self.send(ask, &route, timeout).await {
                Ok(response) if response.status().is_success() => return Ok(response),
                Ok(response) => refusal_of(response, timeout, ask.len > 0).await,
                Err(error) => error.into(),
            };
            // A redirected request has had no effect, so it need not be idempotent.
            if attempts.redirects < MAX_REDIRECTS
                && self.follow(&bucket, &route, &error)
                && ask.is_replayable()
            {
                attempts.redirects += 1;
                continue;
            }
            self.pause_or_fail(error, ask.is_retried(), attempts)
                .await?;
        }
    }

    /// Returns when the next attempt is due, or returns the error if no attempts remain.
    async fn pause_or_fail(
        &self,
        error: StoreError,
        is_retried: bool,
        attempts: &mut Attempts,
    ) -> Result<(), StoreError> {
        let Some(cause) = error.transient().filter(|_| is_retried) else {
            return Err(error);
        };
        let is_unreachable = cause == Transient::Unreachable;
        let may_restart = is_unreachable && self.is_known.load(Ordering::Relaxed);
        let cause = if may_restart {
            Transient::Interrupted
        } else {
            cause
        };
        if attempts.backoff.retry(cause).await {
            return Ok(());
        }
        if is_unreachable {
            self.is_known.store(false, Ordering::Relaxed);
        }
        Err(error)
    }

    fn route(&self, bucket: &str) -> Route {
        let routes = self.routes.lock();
        routes
            .by_bucket
            .get(bucket)
            .unwrap_or(&routes.default)
            .clone()
    }

    /// Records where a redirect leads. Returns whether that differs from the route that was `used`.
    fn follow(&self, bucket: &str, used: &Route, error: &StoreError) -> bool {
        let StoreError::Refused {
            status,
            headers,
            body,
            ..
        } = error
        else {
            return false;
        };
        if !status.is_redirection() && *status != StatusCode::BAD_REQUEST {
            return false;
        }
        let error = xml_of(body);
        let mut routes = self.routes.lock();
        let configured = routes.default.client.url();
        let Some(redirect) = Redirect::read(configured, bucket, *status, headers, &error) else {
            return false;
        };
        let route = Route {
            client: redirect
                .endpoint
                .map_or_else(|| used.client.clone(), |url| routes.client_for(url)),
            region: redirect.region.unwrap_or_else(|| used.region.clone()),
        };
        if route.region == used.region && Arc::ptr_eq(&route.client, &used.client) {
            return false;
        }
        // Most stores have one region for all their buckets.
        if Arc::ptr_eq(&route.client, &routes.default.client) {
            routes.default.region.clone_from(&route.region);
        }
        routes.by_bucket.insert(bucket.to_owned(), route);
        true
    }

    async fn send(
        &self,
        ask: &mut StoreRequest,
        route: &Route,
        timeout: Option<Duration>,
    ) -> Result<Response<Incoming>, SendError> {
        let request = self.request(ask, route)?;
        let response = match timeout {
            None => route.client.send(request).await?,
            Some(timeout) => {
                let (head, body) = request.into_parts();
                let (activity, body) = Activity::watch(body);
                let response = Box::pin(route.client.send(Request::from_parts(head, body)));
                let response = activity.wait(timeout, response).await;
                *self.silent_for.lock() =
                    matches!(response, Err(SendError::Stalled(_))).then_some(timeout);
                response?
            }
        };
        self.is_known.store(true, Ordering::Relaxed);
        Ok(response)
    }

    fn request(
        &self,
        ask: &mut StoreRequest,
        route: &Route,
    ) -> Result<Request<Outgoing>, SendError> {
        check_sendable(&ask.headers).map_err(|error| SendError::Store(error.to_string()))?;
        let request = Request::builder().method(ask.method.clone()).uri(&ask.uri);
        let (mut parts, ()) = request.body(()).map_err(SendError::Request)?.into_parts();
        parts.headers = ask.headers.clone();
        route.client.identify(&mut parts.headers)?;
        // Not signed, because Google Cloud Storage and proxies change it.
        let accepted = parts.headers.remove(ACCEPT_ENCODING);
        // Some proxies require `Content-Length` for PUT and POST even if the body is empty.
        if ![Method::GET, Method::HEAD].contains(&parts.method) {
            parts
                .headers
                .insert(CONTENT_LENGTH, HeaderValue::from(ask.len));
        }
        if let Some(keys) = &self.keys {
            if let Some(token) = &keys.session_token {
                let token = HeaderValue::from_bytes(token.expose_secret().as_bytes());
                let mut token = token.map_err(|_| {
                    SendError::Token("the session token cannot be sent in a header".to_owned())
                })?;
                token.set_sensitive(true);
                parts.headers.insert("x-amz-security-token", token);
            }
            let signer = Signer {
                access_key: &keys.access_key,
                secret_key: keys.secret_key.expose_secret(),
                region: &route.region,
                service: ask.service,
            };
            let payload = match ask.len {
                0 => EMPTY_SHA256,
                _ => ask.sha256.as_deref().unwrap_or(UNSIGNED_PAYLOAD),
            };
            let now = clock::cluster_ms() / 1_000;
            let signed = signer.sign(&parts.method, &parts.uri, &mut parts.headers, payload, now);
            signed.map_err(|cause| {
                SendError::Token(format!("the request cannot be signed: {cause}"))
            })?;
        }
        if let Some(accepted) = accepted {
            parts.headers.insert(ACCEPT_ENCODING, accepted);
        }
        let body = match &mut ask.body {
            _ if ask.len == 0 => whole(Bytes::new()),
            RequestBody::Replayable(make) => make(),
            RequestBody::Stream(body) => body
                .take()
                .ok_or_else(|| SendError::Store("the body was already sent".to_owned()))?,
        };
        Ok(Request::from_parts(parts, body))
    }
}

impl Routes {
    /// Buckets at the same endpoint share its connections.
    fn client_for(&self, url: TargetUrl) -> Arc<OutboundClient> {
        let mut all = std::iter::once(&self.default).chain(self.by_bucket.values());
        match all.find(|route| route.client.url().host_and_port() == url.host_and_port()) {
            Some(route) => route.client.clone(),
            None => Arc::new(self.default.client.redirected(url)),
        }
    }
}

async fn read(head: Parts, body: ResponseBody, limit: usize) -> Result<StoreResponse, SendError> {
    Ok(StoreResponse {
        body: body.collect(limit).await?,
        headers: head.headers,
    })
}

async fn refusal_of(
    response: Response<Incoming>,
    timeout: Option<Duration>,
    is_upload: bool,
) -> StoreError {
    let (head, body) = response.into_parts();
    let body = match ResponseBody::new(body, timeout)
        .collect(MAX_ERROR_BYTES)
        .await
    {
        Ok(body) => body,
        // A store that rejects an upload may close the connection early. The status still says what happened.
        Err(_) if is_upload => Bytes::new(),
        // Callers need the error's code, so another attempt must fetch it.
        Err(error) => return error.into(),
    };
    let headers = head.headers;
    StoreError::refused(head.status, StoreResponse { headers, body })
}

/// Whether the body is an error document. Searches for the tag before parsing, so that a listing is
/// not parsed twice.
fn is_error(body: &[u8]) -> bool {
    let mut start = body.trim_ascii_start().windows(6).take(1024);
    start.any(|tag| tag == b"<Error") && xml_of(body).name == "Error"
}
