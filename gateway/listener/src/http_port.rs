//! Port 9001: passes requests to axum's router, and HTTP/2 requests to the gRPC services, along
//! with the client's address.

use std::net::SocketAddr;

use axum::Router;
use axum::body::{Body, HttpBody, to_bytes};
use bytes::Bytes;
use http::header::HOST;
use http::{HeaderValue, Request, Response, StatusCode, Version};
use minikv_http::grpc;
use minikv_http::peer::Peer;
use minikv_s3::access_log_format::TlsParameters;
use minikv_service::admin_error::refusal;
use minikv_service::ops::OpContext;
use minikv_service::tenancy::request_memory::NoMemory;
use tower::ServiceExt;

use super::body::ClientBody;
use super::connection::Handler;
use super::forwarded;
use super::kv_port::KvPort;

/// A shorter body of an admin or console request never waits for memory.
const MAX_SMALL_BODY: u64 = 32 << 10;
const MAX_COLLECTED_BODY: u64 = 4 << 20;

#[derive(Clone)]
pub struct HttpPort {
    router: Router,
    services: grpc::Services,
    kv: KvPort,
    /// The connection's TLS parameters.
    secured: Option<TlsParameters>,
}

impl HttpPort {
    pub fn new(router: Router, services: grpc::Services, kv: KvPort) -> HttpPort {
        HttpPort {
            router,
            services,
            kv,
            secured: None,
        }
    }

    pub(super) fn operations(&self) -> &OpContext {
        &self.kv.auditor.ops
    }

    async fn route(&self, mut request: Request<Body>, peer: SocketAddr) -> Response<Body> {
        request.extensions_mut().insert(Peer(peer));
        let answered = self.router.clone().oneshot(request).await;
        answered.unwrap_or_else(|never| match never {})
    }

    /// Handles an HTTP/2 request.
    async fn call(&self, request: Request<ClientBody>, peer: SocketAddr) -> Response<Body> {
        if !grpc::is_call(request.headers()) {
            let why = "this port serves only gRPC over HTTP/2; send other requests over HTTP/1.1";
            return refusal(StatusCode::UNSUPPORTED_MEDIA_TYPE, "InvalidRequest", why);
        }
        if !grpc::Services::has_keys(request.uri().path()) {
            return self.services.open(request.map(Body::new)).await;
        }
        let route = |mut request: Request<Body>| {
            request.extensions_mut().insert(Peer(peer));
            // HTTP/2 carries the host in the URL.
            let host = request.uri().authority();
            let host = host.and_then(|host| HeaderValue::from_str(host.as_str()).ok());
            if let Some(host) = host {
                request.headers_mut().insert(HOST, host);
            }
            self.services.keys(request)
        };
        let answer = self.kv.answer(request, peer, self.secured, route).await;
        grpc::sent(answer)
    }

    /// Handles a request that the server makes on behalf of this client.
    pub async fn ask(&self, request: Request<Bytes>, peer: SocketAddr) -> Response<Bytes> {
        let answer = self.route(request.map(Body::from), peer).await;
        let (mut parts, body) = answer.into_parts();
        let body = to_bytes(body, usize::MAX).await.unwrap_or_else(|error| {
            parts.status = StatusCode::INTERNAL_SERVER_ERROR;
            error.to_string().into()
        });
        Response::from_parts(parts, body)
    }
}

impl Handler for HttpPort {
    type Body = Body;

    const HTTP2: bool = true;

    fn over(self, secured: TlsParameters) -> HttpPort {
        HttpPort {
            secured: Some(secured),
            ..self
        }
    }

    async fn answer(&self, mut request: Request<ClientBody>, peer: SocketAddr) -> Response<Body> {
        if request.version() == Version::HTTP_2 {
            return self.call(request, peer).await;
        }
        if KvPort::has(request.uri().path()) {
            let route = |request| self.route(request, peer);
            return self.kv.answer(request, peer, self.secured, route).await;
        }
        forwarded::annotate(&mut request, peer.ip(), &self.kv.proxies, self.secured);
        let len = request
            .body()
            .size_hint()
            .upper()
            .unwrap_or(u64::MAX)
            .min(MAX_COLLECTED_BODY);
        let _memory = if len > MAX_SMALL_BODY {
            let Some(memory) = Box::pin(self.kv.admission.reserve_unauthenticated(2 * len)).await
            else {
                return refusal(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "SlowDown",
                    &NoMemory.to_string(),
                );
            };
            Some(memory)
        } else {
            None
        };
        self.route(request.map(Body::new), peer).await
    }
}
