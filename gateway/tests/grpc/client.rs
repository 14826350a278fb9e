//! A tonic client on one HTTP/2 connection.

use std::sync::Arc;

use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{HeaderName, Request, Response, Uri};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tonic::body::Body;
use tonic::{Status, Streaming};
use tonic_prost::ProstCodec;

use super::process::Server;

/// Cheap to clone: all clones share a connection.
#[derive(Clone)]
pub struct Client {
    http: SendRequest<Body>,
    origin: Uri,
    metadata: Vec<(HeaderName, String)>,
}

impl Client {
    /// Uses TLS if the server does.
    pub async fn connect(server: &Server) -> Client {
        let stream = TcpStream::connect(&server.http).await.unwrap();
        let origin = server.ready["http"].as_str().unwrap();
        let Some(ca) = server.ready["ca_cert"].as_str() else {
            return Client::on(stream, origin).await;
        };
        let stream = tls(stream, ca, &["h2"]).await;
        assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
        Client::on(stream, origin).await
    }

    pub async fn on(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
        origin: &str,
    ) -> Client {
        let handshake = http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
        let (http, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        Client {
            http,
            origin: origin.parse().unwrap(),
            metadata: Vec::new(),
        }
    }

    /// With this `authorization`, and no other metadata.
    pub fn with(&self, authorization: &str) -> Client {
        self.with_metadata(&[("authorization", authorization)])
    }

    pub fn with_metadata(&self, metadata: &[(&'static str, &str)]) -> Client {
        let metadata = metadata.iter();
        let metadata =
            metadata.map(|(name, value)| (HeaderName::from_static(name), (*value).to_owned()));
        Client {
            metadata: metadata.collect(),
            ..self.clone()
        }
    }

    /// Sends a request as it is.
    pub async fn send(&self, mut request: Request<Body>) -> hyper::Result<Response<Incoming>> {
        for (name, value) in &self.metadata {
            let value = value.parse().unwrap();
            request.headers_mut().append(name, value);
        }
        let mut http = self.http.clone();
        http.ready().await?;
        http.send_request(request).await
    }

    /// A channel for generated clients.
    pub fn channel(
        &self,
    ) -> impl tower::Service<
        Request<Body>,
        Response = Response<Incoming>,
        Error = hyper::Error,
        Future: Send,
    > + Clone
    + use<> {
        let client = self.clone();
        tower::service_fn(move |request| {
            let client = client.clone();
            async move { client.send(request).await }
        })
    }

    pub fn origin(&self) -> Uri {
        self.origin.clone()
    }

    /// Makes a call of the key-value API.
    pub async fn call<Answer: Message + Default + 'static>(
        &self,
        name: &str,
        asked: impl Message + 'static,
    ) -> Result<Answer, Status> {
        let path = format!("/minikv.kv.v1.KeyValue/{name}");
        let path = PathAndQuery::try_from(path).unwrap();
        let mut grpc = tonic::client::Grpc::with_origin(self.channel(), self.origin());
        grpc = grpc.max_decoding_message_size(32 << 20);
        grpc.ready().await.unwrap();
        let request = tonic::Request::new(asked);
        let answer = grpc.unary(request, path, ProstCodec::default()).await;
        answer.map(tonic::Response::into_inner)
    }

    /// Like `call`, for a call that returns a stream.
    pub async fn stream<Answer: Message + Default + 'static>(
        &self,
        name: &str,
        asked: impl Message + 'static,
    ) -> Result<Streaming<Answer>, Status> {
        let path = format!("/minikv.kv.v1.KeyValue/{name}");
        let path = PathAndQuery::try_from(path).unwrap();
        let mut grpc = tonic::client::Grpc::with_origin(self.channel(), self.origin());
        grpc.ready().await.unwrap();
        let request = tonic::Request::new(asked);
        let codec = ProstCodec::default();
        let answer = grpc.server_streaming(request, path, codec).await;
        answer.map(tonic::Response::into_inner)
    }
}

/// Offers these protocols to a server whose certificate this CA has signed.
pub async fn tls(
    stream: TcpStream,
    ca: &str,
    protocols: &[&str],
) -> tokio_rustls::client::TlsStream<TcpStream> {
    let mut roots = rustls::RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(ca).unwrap())
        .unwrap();
    #[allow(
        deprecated,
        reason = "ring lacks post-quantum key exchange; see docs/internals/decisions/tls.md"
    )]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = protocols
        .iter()
        .map(|name| name.as_bytes().to_vec())
        .collect();
    let name = ServerName::try_from("localhost").unwrap();
    let connector = TlsConnector::from(Arc::new(config));
    connector.connect(name, stream).await.unwrap()
}

/// A body of these bytes.
pub fn body(bytes: Vec<u8>) -> Body {
    Body::new(Full::new(Bytes::from(bytes)))
}
