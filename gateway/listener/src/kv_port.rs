//! Key-value API requests. They do the same work as S3 requests, so they are admitted, measured,
//! logged and audited in the same way.
//!
//! Elsewhere: handling them (`minikv_http::kv`, `grpc`).

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;

use axum::body::Body;
use http::{Request, Response, StatusCode, Uri, Version};
use minikv_base::steps;
use minikv_http::grpc;
use minikv_http::kv::call_record::KvCallRecord;
use minikv_http::kv::{KvErrorResponse, anonymous_port, default_bucket};
use minikv_http::metrics::Metrics;
use minikv_model::object::network::IpNetwork;
use minikv_s3::ApiName;
use minikv_s3::access_log_format::TlsParameters;
use minikv_s3::audited::{AuditedCaller, Auditor, ChangedKey, RequestSummary};
use minikv_s3::error::ErrorCode;
use minikv_service::ops::UnboundedResponse;
use minikv_service::tenancy::request_memory;
use minikv_service::trace::Requests;

use super::admission::RequestLimiter;
use super::body::ClientBody;
use super::connection::Handler;
use super::forwarded;
use super::http_port::HttpPort;
use super::measure::{Measure, Measured};

/// The state shared with the S3 port.
#[derive(Clone)]
pub struct KvPort {
    pub admission: RequestLimiter,
    pub metrics: Arc<Metrics>,
    pub requests: Arc<Requests>,
    /// Proxies whose X-Forwarded-For is trusted.
    pub proxies: Arc<[IpNetwork]>,
    pub auditor: Arc<Auditor>,
}

/// The path prefix before the bucket name.
const ROOT: &str = "/kv/v1";

impl KvPort {
    /// Whether a path belongs to the API.
    pub fn has(path: &str) -> bool {
        let rest = path.strip_prefix(ROOT);
        rest.is_some_and(|rest| rest.starts_with('/')) || path == default_bucket::PATH
    }

    /// Returns the response of `route`.
    pub async fn answer<F>(
        &self,
        mut request: Request<ClientBody>,
        peer: SocketAddr,
        secured: Option<TlsParameters>,
        route: impl FnOnce(Request<Body>) -> F,
    ) -> Response<Body>
    where
        F: Future<Output = Response<Body>>,
    {
        forwarded::annotate(&mut request, peer.ip(), &self.proxies, secured);
        let (metrics, requests) = (self.metrics.clone(), self.requests.clone());
        let measure = Measure::begin(metrics, requests, &request);
        let recording = measure.recording();
        let answer = self.handle(request, secured, route, measure);
        steps::recorded(recording, answer).await
    }

    async fn handle<F>(
        &self,
        mut request: Request<ClientBody>,
        secured: Option<TlsParameters>,
        route: impl FnOnce(Request<Body>) -> F,
        mut measure: Measure,
    ) -> Response<Body>
    where
        F: Future<Output = Response<Body>>,
    {
        let is_grpc = request.version() == Version::HTTP_2;
        let Some(slot) = self.admission.enter().await else {
            self.metrics.slow_down();
            let status = StatusCode::SERVICE_UNAVAILABLE;
            measure.refused(status);
            let why = "the server is overloaded and did not process the request; retry later with increasing delays";
            let refusal = KvErrorResponse::new(status, "SlowDown", why).retry_after(1);
            return match is_grpc {
                true => grpc::refused(refusal, false),
                false => refusal.response(),
            };
        };
        request.body_mut().set_slot(slot.clone());
        request.extensions_mut().insert(slot.clone());
        let asked = RequestSummary::of(&request, secured);
        let uri = request.uri().clone();
        let mut response = {
            // Pinned here, so that the large future is not copied.
            let routed = pin!(route(request.map(Body::new)));
            request_memory::charged_to(&slot, routed).await
        };
        if slot.was_rejected() {
            self.metrics.slow_down();
        }
        let audited = match response.extensions_mut().remove::<KvCallRecord>() {
            None => {
                measure.learn_elsewhere(&response);
                None
            }
            Some(call_record) => {
                let asked = match &call_record.caller {
                    Some(_) => asked,
                    None => asked.as_of_s3(as_in_s3(&uri)),
                };
                add_extensions(call_record, uri, &mut response);
                measure.learn_elsewhere(&response);
                self.auditor.ended(asked, &mut response)
            }
        };
        let mut measure = measure.answered(audited);
        if let Some(owner) = measure.public_owner() {
            self.auditor.ops.rates().limit_anonymous(&slot, owner).await;
        }
        if response.extensions().get::<UnboundedResponse>().is_some() {
            slot.begin_unbounded_response();
            measure.ends_here();
        }
        response.map(|body| Body::new(Measured::admitted(body, measure, Some(slot))))
    }
}

/// The port of `--kv-addr`.
#[derive(Clone)]
pub(crate) struct AliasPort(pub HttpPort);

impl Handler for AliasPort {
    type Body = Body;

    async fn answer(&self, request: Request<ClientBody>, peer: SocketAddr) -> Response<Body> {
        match anonymous_port::in_default_bucket(self.0.operations(), request, peer).await {
            Ok(call) => self.0.answer(call, peer).await,
            Err(refusal) => refusal.response(),
        }
    }
}

/// Translates the call's record (`call_record`) into the response extensions that the S3 port uses.
fn add_extensions(call_record: KvCallRecord, uri: Uri, response: &mut Response<Body>) {
    let extensions = response.extensions_mut();
    extensions.insert(ApiName(call_record.api));
    if let Some(code) = call_record.error {
        extensions.insert(ErrorCode(code));
    }
    let Some(caller) = call_record.caller else {
        return;
    };
    let named = call_record.name.map(|name| (name.bucket, name.key));
    let changed = call_record.each.into_iter().map(|one| ChangedKey {
        api: one.api,
        bucket: one.name.bucket,
        key: one.name.key,
        error: one.error,
    });
    let who = AuditedCaller::elsewhere(&caller, uri, named.unwrap_or_default(), changed.collect());
    extensions.insert(who);
}

/// `/kv/v1/photos/a.jpg` is the object `/photos/a.jpg`. The path of a gRPC call names no object.
fn as_in_s3(uri: &Uri) -> Uri {
    let path = uri.path().strip_prefix(ROOT);
    path.unwrap_or("/").parse().unwrap_or_default()
}
