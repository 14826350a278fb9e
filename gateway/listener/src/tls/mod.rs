//! TLS for ports 9000 and 9001.
//!
//! Always true:
//! * a TLS port accepts only TLS. A plain HTTP request gets a plain HTTP error that says so;
//! * a handshake has a timeout. It holds a slot while it computes, but not while it waits for the
//!   client.
//!
//! Elsewhere: loading and renewing certificates (`minikv_server::tls`).

pub mod current;

use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use current::CurrentCertificate;
use futures::poll;
use minikv_config::Limits;
use minikv_s3::access_log_format::TlsParameters;
use rustls::ServerConfig;
use rustls::crypto::{CryptoProvider, ring};
use rustls::server::Acceptor;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

/// The first byte of every TLS connection.
const HANDSHAKE: u8 = 0x16;

/// The ALPN name of HTTP/2.
const HTTP2: &[u8] = b"h2";

const PLAIN_HTTP: &str = "This port requires HTTPS, but the request was sent over plain HTTP. Use https:// in the endpoint.\n";

/// The crypto provider of this process: ring. It is passed explicitly wherever it is needed, so
/// that no code depends on a global default.
pub fn provider() -> Arc<CryptoProvider> {
    #[allow(
        deprecated,
        reason = "ring lacks post-quantum key exchange; see docs/internals/decisions/tls.md"
    )]
    Arc::new(ring::default_provider())
}

#[derive(Clone)]
pub struct Tls {
    config: Arc<ServerConfig>,
    slots: Arc<Semaphore>,
    timeout: Duration,
}

impl Tls {
    pub fn new(current: Arc<CurrentCertificate>, limits: &Limits) -> Result<Tls, rustls::Error> {
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
            .with_no_client_auth()
            .with_cert_resolver(current);
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        // Returning clients skip the expensive half of the handshake.
        config.ticketer = ring::Ticketer::new()?;
        Ok(Tls {
            config: Arc::new(config),
            slots: Arc::new(Semaphore::new(limits.handshakes as usize)),
            timeout: Duration::from_secs(limits.header_timeout_seconds),
        })
    }

    /// Enables HTTP/2 in addition to HTTP/1.1. A client that offers both gets HTTP/1.1. HTTP/2 is
    /// meant for gRPC clients, which are the only ones that offer nothing else.
    pub(crate) fn with_http2(self) -> Tls {
        let mut config = ServerConfig::clone(&self.config);
        config.alpn_protocols.push(HTTP2.to_vec());
        Tls {
            config: Arc::new(config),
            ..self
        }
    }

    /// Performs the handshake. An error is only for the log, because the client has already
    /// received its response.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        match tokio::time::timeout(self.timeout, self.handshake(stream)).await {
            Ok(done) => done,
            Err(_) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the TLS handshake timed out",
            )),
        }
    }

    async fn handshake(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let mut first = [0];
        match stream.peek(&mut first).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            _ if first[0] != HANDSHAKE && first[0].is_ascii_uppercase() => {
                return Err(refuse_plain_http(stream).await);
            }
            _ => {}
        }
        let hello = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let mut shaking = pin!(hello.into_stream(self.config.clone()));
        let slot = self.slots.acquire().await;
        // The expensive half is computed in this poll. After that, the handshake waits for the
        // client.
        let computed = poll!(shaking.as_mut());
        drop(slot);
        match computed {
            Poll::Ready(done) => done,
            Poll::Pending => shaking.await,
        }
    }
}

pub fn is_http2(stream: &TlsStream<TcpStream>) -> bool {
    stream.get_ref().1.alpn_protocol() == Some(HTTP2)
}

/// The negotiated version and cipher, for access logs. AWS uses OpenSSL's names up to TLS 1.2.
pub fn secured(stream: &TlsStream<TcpStream>) -> Option<TlsParameters> {
    use rustls::{CipherSuite as Suite, ProtocolVersion};
    let connection = stream.get_ref().1;
    let version = match connection.protocol_version()? {
        ProtocolVersion::TLSv1_2 => "TLSv1.2",
        ProtocolVersion::TLSv1_3 => "TLSv1.3",
        _ => return None,
    };
    let cipher = match connection.negotiated_cipher_suite()?.suite() {
        Suite::TLS13_AES_128_GCM_SHA256 => "TLS_AES_128_GCM_SHA256",
        Suite::TLS13_AES_256_GCM_SHA384 => "TLS_AES_256_GCM_SHA384",
        Suite::TLS13_CHACHA20_POLY1305_SHA256 => "TLS_CHACHA20_POLY1305_SHA256",
        Suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 => "ECDHE-ECDSA-AES128-GCM-SHA256",
        Suite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384 => "ECDHE-ECDSA-AES256-GCM-SHA384",
        Suite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256 => "ECDHE-ECDSA-CHACHA20-POLY1305",
        Suite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 => "ECDHE-RSA-AES128-GCM-SHA256",
        Suite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384 => "ECDHE-RSA-AES256-GCM-SHA384",
        Suite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256 => "ECDHE-RSA-CHACHA20-POLY1305",
        other => other.as_str()?,
    };
    Some(TlsParameters { version, cipher })
}

async fn refuse_plain_http(mut stream: TcpStream) -> io::Error {
    let answer = format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: {}\r\nconnection: close\r\n\r\n{PLAIN_HTTP}",
        PLAIN_HTTP.len()
    );
    // Closing a socket with unread bytes sends a reset, which makes the client lose the response.
    let mut head = [0; 4096];
    let _ = stream.try_read(&mut head);
    let _ = stream.write_all(answer.as_bytes()).await;
    let _ = stream.shutdown().await;
    io::Error::new(io::ErrorKind::InvalidData, "plain http on the https port")
}
