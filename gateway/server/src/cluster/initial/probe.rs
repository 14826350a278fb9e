//! Queries the state of one node.
//!
//! The peer's certificate is not verified. The response is encrypted with the root credentials, so
//! it does not matter who is listening.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, HOST};
use http::{HeaderValue, Method, Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use minikv_admin::http::cluster::{INITIAL_NODES, InitialQuestion, Introduced};
use minikv_base::env::random;
use minikv_model::auth::signature_v4::Signer;
use minikv_model::config::Secret;
use minikv_model::object::etag::hex;
use minikv_node::ClusterVersion;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};
use sha2::{Digest, Sha256};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{InitialNodeState, sealed};
use crate::tls::provider;

pub const MAX_BYTES: usize = 64 << 10;
const TIMEOUT: Duration = Duration::from_secs(3);

pub struct PeerProbe<'a> {
    pub access_key: &'a str,
    pub secret_key: &'a Secret,
    /// All nodes have the same settings.
    pub is_https: bool,
}

impl PeerProbe<'_> {
    /// Also returns the newest cluster version that the node supports. The error is a
    /// human-readable reason.
    pub async fn ask(&self, node: &str) -> Result<(InitialNodeState, ClusterVersion), String> {
        match tokio::time::timeout(TIMEOUT, self.exchange(node)).await {
            Ok(Ok(said)) => Ok(said),
            Ok(Err(why)) => Err(format!("{node}: {why}")),
            Err(_) => Err(format!("{node} is not responding")),
        }
    }

    async fn exchange(&self, node: &str) -> Result<(InitialNodeState, ClusterVersion), String> {
        let mut question = [0; 32];
        random::fill(&mut question);
        let question = hex(&question);
        let request = self.request(node, &question)?;
        let stream = TcpStream::connect(node).await;
        let stream = stream.map_err(|cause| cause.to_string())?;
        let (status, body) = match self.is_https {
            false => send(stream, request).await?,
            true => {
                let host = node.rsplit_once(':').map_or(node, |(host, _)| host);
                let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
                let name = name.map_err(|cause| cause.to_string())?;
                let secured = connector()?.connect(name, stream).await;
                send(secured.map_err(|cause| cause.to_string())?, request).await?
            }
        };
        match status {
            StatusCode::OK => {
                let said = serde_json::from_slice(&body).ok();
                let said = said.and_then(|reply: Introduced| {
                    let said = sealed::open(self.secret_key.expose(), &question, &reply.sealed)?;
                    Some((said, reply.reads()))
                });
                said.ok_or_else(|| {
                    "it has different root credentials, or is not a minikv node".to_owned()
                })
            }
            StatusCode::FORBIDDEN => Err(
                "it rejects this node's root credentials, which must be the same on all nodes"
                    .to_owned(),
            ),
            StatusCode::CONFLICT => Err("it is a standalone store".to_owned()),
            status => Err(format!("it responded with {status}")),
        }
    }

    fn request(&self, node: &str, question: &str) -> Result<Request<Full<Bytes>>, String> {
        let question = InitialQuestion {
            question: question.to_owned(),
        };
        let body = serde_json::to_vec(&question).map_err(|cause| cause.to_string())?;
        let request = Request::builder().method(Method::POST).uri(INITIAL_NODES);
        let (mut parts, ()) = request
            .body(())
            .map_err(|cause| cause.to_string())?
            .into_parts();
        let host = HeaderValue::from_str(node).map_err(|cause| cause.to_string())?;
        parts.headers.insert(HOST, host);
        parts
            .headers
            .insert(CONTENT_LENGTH, HeaderValue::from(body.len()));
        let signer = Signer {
            access_key: self.access_key,
            secret_key: self.secret_key.expose(),
            region: "us-east-1",
            service: "minikv",
        };
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let now = now.unwrap_or_default().as_secs();
        let payload = hex(&Sha256::digest(&body));
        signer
            .sign(&parts.method, &parts.uri, &mut parts.headers, &payload, now)
            .map_err(|cause| cause.to_string())?;
        Ok(Request::from_parts(parts, Full::new(body.into())))
    }
}

async fn send<S>(stream: S, request: Request<Full<Bytes>>) -> Result<(StatusCode, Bytes), String>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|cause| cause.to_string())?;
    // Connection errors surface in the request or the body.
    tokio::spawn(connection);
    let answer = sender.send_request(request).await;
    let (head, body) = answer.map_err(|cause| cause.to_string())?.into_parts();
    let body = Limited::new(body, MAX_BYTES).collect().await;
    let body = body.map_err(|cause| cause.to_string())?;
    Ok((head.status, body.to_bytes()))
}

fn connector() -> Result<TlsConnector, String> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(|cause| cause.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate))
        .with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Accepts any certificate; see the module documentation.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}
