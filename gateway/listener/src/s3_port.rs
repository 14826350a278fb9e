//! Port 9000: S3, plus the MinIO paths that probes and Prometheus request.
//!
//! ```text
//!   /minio/health/…  /_minikv/…                probes (no bucket can have such a name)
//!   /minio/v2/metrics/…  /minio/metrics/v3/…   /metrics of the HTTP port
//!   /_minikv/default-bucket                    the same path of the HTTP port
//!   /_minikv/move                              the ledger of `import --move`
//!   /minio/admin/…                             `mc admin`, from this machine only unless `minio-admin` is set
//!   everything else                            S3, once it has an admission slot; otherwise SlowDown
//! ```
//! Always true: probes are served even when S3 requests are rejected.
//!
//! The website port shares the admission, metrics and logs of this one, but none of its paths.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::header::HOST;
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Either, Full};
use minikv_base::steps;
use minikv_cluster::kv::{Credentials, Kv};
use minikv_config::{Config, Fsync, MinioPolicyDialect};
use minikv_http::health::{Probes, STORE_HEADER, store_tag};
use minikv_http::kv::default_bucket;
use minikv_http::metrics::Metrics;
use minikv_http::peer::is_local;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::policy::Dialect;
use minikv_model::auth::principal::Principal;
use minikv_model::object::encryption::ring::KeyRing;
use minikv_model::object::header_search;
use minikv_model::object::moving;
use minikv_model::object::network::IpNetwork;
use minikv_model::object::origin::Address;
use minikv_s3::access_log_format::TlsParameters;
use minikv_s3::audited::{Auditor, RequestSummary};
use minikv_s3::error::{name_region, refusal};
use minikv_s3::host::{Hosts, domains_of};
use minikv_s3::long_copy::LateOutcome;
use minikv_s3::minio_admin::{AdminPort, Recorded};
use minikv_s3::reply_body::ReplyBody;
use minikv_s3::service::{S3Options, S3Service};
use minikv_s3::website::WebsiteService;
use minikv_service::ops::{self, CreateBucketCall, OpContext, OpError, UnboundedResponse};
use minikv_service::store::GatewayStore;
use minikv_service::tenancy::audit::Audit;
use minikv_service::tenancy::rates::RateLimits;
use minikv_service::tenancy::request_memory;
use minikv_service::trace::Requests;

use super::admission::{AdmissionSlot, RequestLimiter};
use super::body::{ClientBody, GuardedBody};
use super::connection::Handler;
use super::forwarded;
use super::http_port::HttpPort;
use super::kv_port::KvPort;
use super::measure::{Measure, Measured};
use super::move_requests;

#[derive(Clone)]
pub struct S3Port {
    ops: OpContext,
    service: S3Service,
    admission: RequestLimiter,
    metrics: Arc<Metrics>,
    requests: Arc<Requests>,
    probes: Probes,
    hosts: Hosts,
    http: Option<HttpPort>,
    /// Set on the website port, where it handles every request.
    website: Option<Arc<WebsiteService>>,
    /// Whether other machines may use MinIO's admin API.
    minio_admin: bool,
    /// Whether an acknowledged write is kept.
    is_durable: bool,
    minio_dialect: Option<Dialect>,
    /// Proxies whose X-Forwarded-For is trusted.
    proxies: Arc<[IpNetwork]>,
    auditor: Arc<Auditor>,
    /// The connection's TLS parameters.
    secured: Option<TlsParameters>,
}

impl S3Port {
    pub fn new(
        config: &Config,
        kv: Kv,
        root: &Credentials,
        ring: KeyRing,
        admission: RequestLimiter,
        metrics: Arc<Metrics>,
        probes: Probes,
    ) -> S3Port {
        let rates = RateLimits {
            of_key: config.limits.key_requests_per_second,
            of_tenant: config.limits.tenant_requests_per_second,
        };
        let is_durable = config.fsync == Fsync::Always && !kv.is_trial();
        let ops = OpContext::new(GatewayStore::local(kv), root, ring)
            .in_region(config.region.as_deref())
            .with_default_ownership(config.default_object_ownership)
            .with_s3_url(config.s3_url.clone())
            .with_rates(rates);
        let options = S3Options {
            domains: domains_of(config),
            https: config.speaks_tls(),
            customer_keys: config.speaks_tls() || config.sse_c_over_http,
            signature_v2: config.signature_v2,
            cors_origins: config.cors_origins.clone(),
            console: config.console.then(|| {
                let (url, port) = (config.console_url.as_deref(), config.http_addr.0.port());
                Address::new(url, config.speaks_tls(), port)
            }),
        };
        let service = S3Service::new(ops.clone(), &options);
        let hosts = Hosts::new(&options.domains, options.https);
        let auditor = Arc::new(Auditor {
            audit: None,
            hosts: hosts.clone(),
            ops: ops.clone(),
        });
        S3Port {
            ops,
            service,
            admission,
            metrics,
            requests: Arc::default(),
            probes,
            hosts,
            http: None,
            website: None,
            minio_admin: config.minio_admin,
            is_durable,
            minio_dialect: match config.minio_policy_dialect {
                MinioPolicyDialect::Auto => None,
                MinioPolicyDialect::Minio => Some(Dialect::Minio),
                MinioPolicyDialect::Aws => Some(Dialect::Aws),
            },
            proxies: config
                .trusted_proxies
                .iter()
                .filter_map(|text| IpNetwork::parse(text))
                .collect(),
            auditor,
            secured: None,
        }
    }

    /// Records client changes and denied requests in the audit trail.
    pub fn with_audit(self, audit: Option<Audit>) -> S3Port {
        let auditor = Arc::new(Auditor {
            audit,
            hosts: self.hosts.clone(),
            ops: self.ops.clone(),
        });
        S3Port { auditor, ..self }
    }

    /// Reports the outcome of each request to `requests`.
    pub fn with_requests(self, requests: Arc<Requests>) -> S3Port {
        S3Port { requests, ..self }
    }

    /// Serves this HTTP port's metrics under MinIO's paths, and forwards `mc admin` requests to it.
    pub fn with_http(self, http: HttpPort) -> S3Port {
        S3Port {
            http: Some(http),
            ..self
        }
    }

    /// The handler of the website port.
    pub(crate) fn for_websites(&self, console_url: Option<&str>) -> S3Port {
        let website = WebsiteService::new(
            self.service.clone(),
            self.ops.clone(),
            self.hosts.clone(),
            console_url,
        );
        S3Port {
            http: None,
            website: Some(Arc::new(website)),
            ..self.clone()
        }
    }

    /// The state shared with the key-value API.
    pub fn for_kv(&self) -> KvPort {
        KvPort {
            admission: self.admission.clone(),
            metrics: self.metrics.clone(),
            requests: self.requests.clone(),
            proxies: self.proxies.clone(),
            auditor: self.auditor.clone(),
        }
    }

    /// Whether the request's host names a bucket. If so, the path is an object key.
    fn is_in_a_bucket<B>(&self, request: &Request<B>) -> bool {
        let host = request.headers().get(HOST);
        let host = host.and_then(|host| host.to_str().ok());
        self.hosts.bucket(host.unwrap_or_default()).is_some()
    }

    /// Passes a request for the metrics or the default bucket to the HTTP port.
    async fn forward(
        &self,
        mut request: Request<ClientBody>,
        peer: SocketAddr,
    ) -> Response<Full<Bytes>> {
        let Some(http) = &self.http else {
            return answer(StatusCode::NOT_FOUND, String::new());
        };
        if is_metrics(request.uri().path()) {
            *request.uri_mut() = Uri::from_static("/metrics");
        }
        let (parts, body) = http.answer(request, peer).await.into_parts();
        match body.collect().await {
            Ok(page) => Response::from_parts(parts, Full::new(page.to_bytes())),
            Err(error) => answer(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        }
    }

    /// A client's access to the HTTP port, for MinIO's admin API.
    fn admin_port(
        &self,
        headers: &HeaderMap,
        peer: SocketAddr,
        client: IpAddr,
    ) -> Option<AdminPort> {
        let client = SocketAddr::new(client, peer.port());
        let http = self.http.clone()?;
        let transport = forwarded::transport(peer.ip(), headers, &self.proxies, self.secured);
        let send = move |mut request: Request<Bytes>| -> BoxFuture<'static, Response<Bytes>> {
            if let Some(transport) = transport {
                request.extensions_mut().insert(transport);
            }
            let http = http.clone();
            Box::pin(async move { http.ask(request, client).await })
        };
        Some(AdminPort {
            is_open: self.minio_admin || is_local(peer, headers),
            dialect: self.minio_dialect,
            send: Arc::new(send),
        })
    }

    /// The operations that S3 requests are mapped to. The HTTP port also uses them.
    pub fn operations(&self) -> &OpContext {
        &self.ops
    }

    /// Creates the bucket `demo`, so that the first `aws s3 cp` has a target. The server starts
    /// even if this fails.
    pub async fn make_first_bucket(&self, root: &Credentials) {
        let create = CreateBucketCall {
            name: "demo".to_owned(),
            ..CreateBucketCall::default()
        };
        let root = Caller::alone(Principal::root(&root.access_key));
        match ops::create_bucket(&self.ops, &root, create).await {
            Ok(_) | Err(OpError::BucketOwned { .. }) => {}
            Err(error) => tracing::warn!(%error, "cannot create the bucket demo"),
        }
    }

    fn probe(&self, request: &Request<ClientBody>) -> Response<Full<Bytes>> {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return answer(StatusCode::METHOD_NOT_ALLOWED, String::new());
        }
        match request.uri().path() {
            "/minio/health/live" | "/_minikv/livez" => {
                let mut response = answer(StatusCode::OK, String::new());
                let tag = store_tag(self.probes.node());
                response.headers_mut().insert(STORE_HEADER, tag);
                response
            }
            "/minio/health/ready"
            | "/minio/health/cluster"
            | "/minio/health/cluster/read"
            | "/_minikv/readyz" => {
                let (status, text) = self.probes.ready(request.uri());
                answer(status, text)
            }
            _ => answer(StatusCode::NOT_FOUND, String::new()),
        }
    }
}

pub(super) fn answer(status: StatusCode, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = status;
    response
}

fn is_probe(path: &str) -> bool {
    path.starts_with("/_minikv/") || path.starts_with("/minio/health/")
}

/// The paths at which Prometheus scrapes a MinIO server. All return the same page.
fn is_metrics(path: &str) -> bool {
    let below = |root: &str| {
        path.strip_prefix(root)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    below("/minio/v2/metrics") || below("/minio/metrics/v3") || path == "/minio/prometheus/metrics"
}

impl Handler for S3Port {
    type Body = GuardedBody<Either<Measured<ReplyBody>, Full<Bytes>>, Option<AdmissionSlot>>;

    fn over(self, secured: TlsParameters) -> S3Port {
        S3Port {
            secured: Some(secured),
            ..self
        }
    }

    async fn answer(
        &self,
        mut request: Request<ClientBody>,
        mut peer: SocketAddr,
    ) -> Response<Self::Body> {
        if header_search::find(request.headers(), moving::HEADER).is_some() {
            let pass = ops::move_ledger::pass_of(&self.ops, request.headers());
            match pass
                .as_ref()
                .map(|pass| move_requests::unwrap(&mut request, pass))
            {
                Some(Some(client)) => peer = client,
                Some(None) if request.uri().path() != moving::LEDGER_PATH => {}
                _ => {
                    forwarded::annotate(&mut request, peer.ip(), &self.proxies, self.secured);
                    let answer =
                        move_requests::ledger(&self.auditor, pass, self.is_durable, request);
                    let answer = Box::pin(answer).await;
                    return answer.map(|body| GuardedBody::new(Either::Right(body), None));
                }
            }
        }
        let path = request.uri().path();
        let is_forwarded = is_metrics(path) || path == default_bucket::PATH;
        if (is_forwarded || is_probe(path))
            && self.website.is_none()
            && !self.is_in_a_bucket(&request)
        {
            let answer = if is_forwarded {
                Box::pin(self.forward(request, peer)).await
            } else {
                self.probe(&request)
            };
            return answer.map(|body| GuardedBody::new(Either::Right(body), None));
        }
        let client = forwarded::annotate(&mut request, peer.ip(), &self.proxies, self.secured);
        let (metrics, requests) = (self.metrics.clone(), self.requests.clone());
        let measure = Measure::begin(metrics, requests, &request);
        let recording = measure.recording();
        steps::recorded(recording, self.handle(request, peer, client, measure)).await
    }
}

impl S3Port {
    /// Handles an S3 request.
    async fn handle(
        &self,
        mut request: Request<ClientBody>,
        peer: SocketAddr,
        client: IpAddr,
        mut measure: Measure,
    ) -> Response<<S3Port as Handler>::Body> {
        let is_admin = request.uri().path().starts_with("/minio/admin/");
        let slot = self.admission.enter().await;
        let mut audited = None;
        let response = if let Some(slot) = &slot {
            request.body_mut().set_slot(slot.clone());
            request.extensions_mut().insert(slot.clone());
            if is_admin && let Some(port) = self.admin_port(request.headers(), peer, client) {
                request.extensions_mut().insert(port);
            }
            let asked = RequestSummary::of(&request, self.secured);
            let mut response = match &self.website {
                None => request_memory::charged_to(slot, self.service.handle(request)).await,
                Some(website) => {
                    let head = request.into_parts().0;
                    request_memory::charged_to(slot, website.handle(&head)).await
                }
            };
            if slot.was_rejected() {
                self.metrics.slow_down();
            }
            if let Some(outcome) = response.extensions().get::<LateOutcome>() {
                measure.learn_later(outcome.clone(), self.auditor.clone(), asked);
            } else {
                measure.learn(&response);
                if response.extensions().get::<Recorded>().is_none() {
                    audited = self.auditor.ended(asked, &mut response);
                }
            }
            response
        } else {
            self.metrics.slow_down();
            let mut refused = refusal(
                "SlowDown",
                StatusCode::SERVICE_UNAVAILABLE,
                "Please reduce your request rate.",
            );
            name_region(&mut refused, self.ops.region());
            measure.learn(&refused);
            refused
        };
        let mut measure = measure.answered(audited);
        if let (Some(owner), Some(slot)) = (measure.public_owner(), &slot) {
            self.ops.rates().limit_anonymous(slot, owner).await;
        }
        if response.extensions().get::<UnboundedResponse>().is_some() {
            slot.iter()
                .for_each(AdmissionSlot::begin_unbounded_response);
            measure.ends_here();
        }
        response.map(|body| {
            GuardedBody::new(Either::Left(Measured::admitted(body, measure, slot)), None)
        })
    }
}
