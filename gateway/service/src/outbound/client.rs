//! HTTP/1.1 connections to one server, over TLS if its URL is https.
//!
//! ```text
//!   name ── resolve ──> addresses ── check each ──> connect to the checked address ──> TLS ──> request
//!                                                └─> or connect to the proxy ── CONNECT ──┘
//! ```
//! Always true:
//! * a guarded client never connects to an address that `address` rejects, and never sends a proxy
//!   a name that resolves to one locally;
//! * a request is sent at most once, and redirects are returned like any other response;
//! * a load balancer that silently forgets its connections costs one timeout, not one for each;
//! * `OutboundClient::new`, which webhooks and traces use, is guarded and ignores proxies.
//!
//! Elsewhere: signing, retries and region redirects for S3 stores (`store`).
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the sockets to other servers; what is sent to them, and when, is decided elsewhere"
)]

use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::{CONTENT_LENGTH, HOST, PROXY_AUTHORIZATION, USER_AGENT};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use minikv_base::env::clock::{self, Instant, timeout};
use minikv_base::env::host::resolve_own_name;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, ServerName};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;

use super::address::{self, AddressError, TargetUrl};
use super::proxy::{Proxies, Proxy};
use super::trust::{Trusted, unverified_connector};

/// The timeout for connecting to each address. Name lookup and the TLS handshake are allowed twice
/// as long.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for `post` and for a proxy's CONNECT, from the request to the end of its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// A longer response to `post` is discarded, and closes the connection.
const MAX_POST_RESPONSE: usize = 64 << 10;
/// A connection is not reused after this long. It is less than the timeout of a request, so that
/// when a request times out on a dead connection, the idle ones have expired.
const MAX_IDLE: Duration = Duration::from_secs(20);
/// Keeps firewalls from forgetting a silent connection, and ends a dead one after a minute.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(15))
    .with_interval(Duration::from_secs(5))
    .with_retries(9);

pub type Outgoing = UnsyncBoxBody<Bytes, io::Error>;

/// Provides the TLS settings for each new connection.
pub type Tls = Arc<dyn Fn() -> Result<TlsConnector, String> + Send + Sync>;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum SendError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error("cannot resolve {0}: {1}")]
    Name(String, io::Error),
    #[error("cannot connect to {0}: {1}")]
    Connect(String, io::Error),
    #[error("TLS handshake with {0} failed: {1}")]
    Tls(String, io::Error),
    #[error("cannot set up https: {0}")]
    Trust(String),
    #[error("{0}")]
    ProxySetting(String),
    #[error("the proxy {0} responded to CONNECT with {1}")]
    Tunnel(String, StatusCode),
    #[error("the connection was lost: {0}")]
    Broken(String),
    #[error("no response within {} s", RESPONSE_TIMEOUT.as_secs())]
    TimedOut,
    #[error("timed out after {} s without progress", .0.as_secs())]
    Stalled(Duration),
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    #[error("it responded with {0}")]
    Refused(StatusCode),
    #[error(
        "it responded with {0}, and redirects are not followed; define the target with its new URL"
    )]
    Redirect(StatusCode),
    #[error("cannot build the request: {0}")]
    Request(http::Error),
    #[error("{0}")]
    Token(String),
    /// An error from a remote store or a broker.
    #[error("{0}")]
    Store(String),
}

pub(crate) fn require_success(status: StatusCode) -> Result<(), SendError> {
    match status {
        status if status.is_success() => Ok(()),
        status if status.is_redirection() => Err(SendError::Redirect(status)),
        status => Err(SendError::Refused(status)),
    }
}

/// How connections are made.
#[derive(Clone)]
pub struct Connector {
    pub tls: Tls,
    pub proxies: Proxies,
    /// Whether addresses are checked. Only CLI commands and the polling of `initial-nodes` disable
    /// this: their addresses come from the command line or the settings.
    pub is_guarded: bool,
}

impl Connector {
    /// Creates a guarded connector without proxies. The certificates are loaded on the first https
    /// connection.
    pub fn trusting(trusted: Trusted) -> Connector {
        let loaded = OnceLock::new();
        let load = move || {
            trusted
                .clone()
                .connector()
                .map_err(|cause| cause.to_string())
        };
        Connector {
            tls: Arc::new(move || loaded.get_or_init(&load).clone()),
            proxies: Proxies::default(),
            is_guarded: true,
        }
    }
}

/// A pool of connections to one server. Cheap to create, because it connects lazily.
pub struct OutboundClient {
    url: TargetUrl,
    connector: Connector,
    proxy: Result<Option<Proxy>, String>,
    /// With the time at which each one's last response began, oldest first. A connection is ready
    /// again when that response has been read.
    pool: Mutex<Vec<(SendRequest<Outgoing>, Instant)>>,
    pub(super) opened: AtomicU64,
}

impl OutboundClient {
    pub fn new(url: TargetUrl) -> OutboundClient {
        OutboundClient::with(url, Connector::trusting(Trusted::system()))
    }

    pub fn with(url: TargetUrl, connector: Connector) -> OutboundClient {
        OutboundClient {
            proxy: connector.proxies.for_url(&url),
            url,
            connector,
            pool: Mutex::default(),
            opened: AtomicU64::new(0),
        }
    }

    pub fn url(&self) -> &TargetUrl {
        &self.url
    }

    /// A guarded client with the same settings, for a URL taken from a response.
    pub fn redirected(&self, url: TargetUrl) -> OutboundClient {
        let connector = Connector {
            is_guarded: true,
            ..self.connector.clone()
        };
        OutboundClient::with(url, connector)
    }

    /// Posts a body to the URL, and returns the response whatever its status. Its body is `None` if
    /// that is too long or incomplete.
    pub(crate) async fn post(
        &self,
        headers: &HeaderMap,
        body: &Bytes,
    ) -> Result<Response<Option<Bytes>>, SendError> {
        let request = || {
            let request = Request::builder().method(Method::POST).uri(self.url.path());
            let mut request = request
                .body(whole(body.clone()))
                .map_err(SendError::Request)?;
            let all = request.headers_mut();
            all.extend(headers.clone());
            all.insert(CONTENT_LENGTH, HeaderValue::from(body.len()));
            self.identify(all)?;
            Ok::<_, SendError>(request)
        };
        let sent = async {
            // The target might be closing an idle connection at this moment. Duplicate events are
            // allowed, so it is safe to send the request again.
            let had_connections = !self.pool.lock().is_empty();
            let response = match self.send(request()?).await {
                Err(SendError::Broken(_)) if had_connections => {
                    self.send_on_new(request()?).await?
                }
                response => response?,
            };
            let (head, body) = response.into_parts();
            let body = Limited::new(body, MAX_POST_RESPONSE).collect().await;
            let body = body.ok().map(|body| body.to_bytes());
            Ok::<_, SendError>(Response::from_parts(head, body))
        };
        timeout(RESPONSE_TIMEOUT, sent)
            .await
            .map_err(|_| SendError::TimedOut)?
    }

    /// Sets `Host` and `User-Agent`.
    pub fn identify(&self, headers: &mut HeaderMap) -> Result<(), SendError> {
        let host = HeaderValue::from_str(self.url.authority());
        headers.insert(HOST, host.map_err(invalid_request)?);
        let agent = concat!("minikv/", env!("CARGO_PKG_VERSION"));
        headers.insert(USER_AGENT, HeaderValue::from_static(agent));
        Ok(())
    }

    /// Sends a request once, and returns when the head of the response has arrived.
    pub fn send(
        &self,
        mut request: Request<Outgoing>,
    ) -> BoxFuture<'_, Result<Response<Incoming>, SendError>> {
        Box::pin(async move {
            if let Some(proxy) = self.proxy()?.filter(|_| !self.url.is_https()) {
                let absolute = format!("http://{}{}", self.url.authority(), request.uri());
                *request.uri_mut() = absolute
                    .parse()
                    .map_err(invalid_request::<http::uri::InvalidUri>)?;
                authorize(request.headers_mut(), proxy);
            }
            while let Some(mut kept) = self.take_ready().await {
                match kept.try_send_request(request).await {
                    Ok(response) => {
                        self.pool.lock().push((kept, clock::now()));
                        return Ok(response);
                    }
                    // If the server has closed an idle connection, nothing was sent.
                    Err(mut error) => match error.take_message() {
                        Some(not_sent) => request = not_sent,
                        None => {
                            // The others are probably dead too, and each would cost an attempt.
                            self.pool.lock().retain(|(other, _)| !other.is_ready());
                            return Err(broken(error.into_error()));
                        }
                    },
                }
            }
            self.send_on_new(request).await
        })
    }

    async fn send_on_new(
        &self,
        request: Request<Outgoing>,
    ) -> Result<Response<Incoming>, SendError> {
        let mut connection = self.connect().await?;
        self.opened.fetch_add(1, Ordering::Relaxed);
        let response = connection.send_request(request).await.map_err(broken)?;
        self.pool.lock().push((connection, clock::now()));
        Ok(response)
    }

    async fn take_ready(&self) -> Option<SendRequest<Outgoing>> {
        for _ in 0..2 {
            {
                let mut pool = self.pool.lock();
                pool.retain(|(kept, used)| {
                    !kept.is_closed() && (used.elapsed() < MAX_IDLE || !kept.is_ready())
                });
                if let Some(at) = pool.iter().rposition(|(kept, _)| kept.is_ready()) {
                    return Some(pool.remove(at).0);
                }
                if pool.is_empty() {
                    return None;
                }
            }
            // If a response has just been read, the connection's task must run before it is ready.
            tokio::task::yield_now().await;
        }
        None
    }

    fn proxy(&self) -> Result<Option<&Proxy>, SendError> {
        match &self.proxy {
            Ok(proxy) => Ok(proxy.as_ref()),
            Err(why) => Err(SendError::ProxySetting(why.clone())),
        }
    }

    /// Opens a new connection.
    pub fn connect(&self) -> BoxFuture<'_, Result<SendRequest<Outgoing>, SendError>> {
        Box::pin(async move {
            let Some(proxy) = self.proxy()? else {
                let stream = connect_tcp(&self.url, self.connector.is_guarded).await?;
                return self.secure(stream).await;
            };
            if self.connector.is_guarded {
                // The proxy picks the address, so all of the host's addresses must be allowed.
                // Behind a proxy, names often do not resolve on this machine at all.
                let found = resolve(&self.url).await.unwrap_or_default();
                found.into_iter().try_for_each(address::check)?;
            }
            let to_proxy =
                handshake(connect_tcp(&proxy.url, self.connector.is_guarded).await?).await?;
            if !self.url.is_https() {
                return Ok(to_proxy);
            }
            let tunnel = timeout(RESPONSE_TIMEOUT, self.tunnel(to_proxy, proxy)).await;
            let tunnel = tunnel.map_err(|_| SendError::Stalled(RESPONSE_TIMEOUT))??;
            self.secure(TokioIo::new(tunnel)).await
        })
    }

    async fn tunnel(
        &self,
        mut to_proxy: SendRequest<Outgoing>,
        proxy: &Proxy,
    ) -> Result<Upgraded, SendError> {
        let target = self.url.host_and_port();
        let request = Request::connect(&target).header(HOST, &target);
        let mut request = request
            .body(whole(Bytes::new()))
            .map_err(SendError::Request)?;
        authorize(request.headers_mut(), proxy);
        let response = to_proxy.send_request(request).await.map_err(broken)?;
        if !response.status().is_success() {
            return Err(SendError::Tunnel(
                proxy.url.authority().to_owned(),
                response.status(),
            ));
        }
        hyper::upgrade::on(response).await.map_err(broken)
    }

    async fn secure(
        &self,
        stream: impl Stream + 'static,
    ) -> Result<SendRequest<Outgoing>, SendError> {
        if !self.url.is_https() {
            return handshake(stream).await;
        }
        let failed = |cause| SendError::Tls(self.url.authority().to_owned(), cause);
        let name = ServerName::try_from(self.url.host().to_owned());
        let name =
            name.map_err(|cause| failed(io::Error::new(io::ErrorKind::InvalidData, cause)))?;
        let tls = (self.connector.tls)().map_err(SendError::Trust)?;
        let stream: Box<dyn Stream> = Box::new(stream);
        match timeout(2 * CONNECT_TIMEOUT, tls.connect(name, stream)).await {
            Ok(secured) => handshake(secured.map_err(failed)?).await,
            Err(_) => Err(failed(io::ErrorKind::TimedOut.into())),
        }
    }
}

/// The certificates that a server presents, without verifying them. Sends nothing but the handshake.
/// The connection is unguarded, so the URL must come from the command line.
pub async fn presented_chain(url: &TargetUrl) -> Result<Vec<CertificateDer<'static>>, SendError> {
    let failed = |cause: io::Error| SendError::Tls(url.authority().to_owned(), cause);
    let name = ServerName::try_from(url.host().to_owned())
        .map_err(|cause| failed(io::Error::new(io::ErrorKind::InvalidData, cause)))?;
    let tls = unverified_connector().map_err(|cause| SendError::Trust(cause.to_string()))?;
    let stream: Box<dyn Stream> = Box::new(connect_tcp(url, false).await?);
    let secured = timeout(2 * CONNECT_TIMEOUT, tls.connect(name, stream))
        .await
        .map_err(|_| failed(io::ErrorKind::TimedOut.into()))?
        .map_err(failed)?;
    let chain = secured.get_ref().1.peer_certificates().unwrap_or_default();
    Ok(chain.to_vec())
}

/// Connects to the first of a host's addresses that accepts.
pub(crate) async fn connect_tcp(url: &TargetUrl, is_guarded: bool) -> Result<TcpStream, SendError> {
    let connecting = |address: SocketAddr| async move {
        let failed = |cause| SendError::Connect(address.to_string(), cause);
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        let stream = connected
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
            .map_err(failed)?;
        // Disable Nagle's algorithm so that a small request does not wait for the previous one
        // to be acknowledged.
        stream.set_nodelay(true).map_err(failed)?;
        let socket = SockRef::from(&stream);
        if let Err(cause) = socket.set_tcp_keepalive(&KEEPALIVE) {
            tracing::debug!(%cause, "cannot enable keepalive for a connection");
        }
        // The kernel would otherwise accept 4 MiB at once. While a slow link carries them, the upload
        // would seem to have stalled. Data in flight is not limited.
        #[cfg(target_os = "linux")]
        if let Err(cause) = socket.set_tcp_notsent_lowat(256 << 10) {
            tracing::debug!(%cause, "cannot limit the unsent data of a connection");
        }
        Ok(stream)
    };
    let mut failed = None;
    for address in socket_addresses(url).await? {
        match address::check(address.ip()) {
            Err(refused) if is_guarded => failed = failed.or(Some(refused.into())),
            _ => match connecting(address).await {
                Ok(stream) => return Ok(stream),
                Err(error) => failed = Some(error),
            },
        }
    }
    let nothing = || io::Error::other("it has no address");
    Err(failed.unwrap_or_else(|| SendError::Name(url.host().to_owned(), nothing())))
}

/// Resolves a target's current addresses, without checking them.
pub async fn resolve(url: &TargetUrl) -> Result<Vec<IpAddr>, SendError> {
    let found = socket_addresses(url).await?;
    Ok(found.iter().map(SocketAddr::ip).collect())
}

/// Resolves a target to socket addresses. Unlike an `IpAddr`, a socket address keeps the zone of an
/// IPv6 address.
async fn socket_addresses(url: &TargetUrl) -> Result<Vec<SocketAddr>, SendError> {
    if let Ok(address) = url.host().parse() {
        return Ok(vec![SocketAddr::new(address, url.port())]);
    }
    let failed = |cause| SendError::Name(url.host().to_owned(), cause);
    // Longer than the 5 s after which the system resolver retries.
    let found = timeout(2 * CONNECT_TIMEOUT, lookup_host((url.host(), url.port()))).await;
    let found = found.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
    match found {
        Ok(found) => Ok(found.collect()),
        Err(cause) => {
            resolve_own_name(&format!("{}:{}", url.host(), url.port())).ok_or_else(|| failed(cause))
        }
    }
}

/// A body that is in memory.
pub fn whole(bytes: Bytes) -> Outgoing {
    Full::new(bytes)
        .map_err(|never| match never {})
        .boxed_unsync()
}

/// A connection, with or without TLS.
pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

async fn handshake(stream: impl Stream + 'static) -> Result<SendRequest<Outgoing>, SendError> {
    // Boxed, so that hyper's client is compiled once for all kinds of streams.
    let stream: Box<dyn Stream> = Box::new(stream);
    let (sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(broken)?;
    // Connection errors are reported through the request or the body that they interrupt.
    tokio::spawn(connection.with_upgrades());
    Ok(sender)
}

fn authorize(headers: &mut HeaderMap, proxy: &Proxy) {
    if let Some(value) = &proxy.authorization {
        headers.insert(PROXY_AUTHORIZATION, value.clone());
    }
}

fn invalid_request<E: Into<http::Error>>(cause: E) -> SendError {
    SendError::Request(cause.into())
}

fn broken(cause: hyper::Error) -> SendError {
    SendError::Broken(innermost(&cause))
}

/// Returns the message of the innermost cause. hyper's errors are vague; the detail is in their
/// causes.
pub(super) fn innermost(error: &dyn Error) -> String {
    let mut innermost = error;
    while let Some(cause) = innermost.source() {
        innermost = cause;
    }
    innermost.to_string()
}
