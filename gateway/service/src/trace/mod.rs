//! The outcome and step timings of recent requests, for `minikv explain` and for a trace collector.
//!
//! ```text
//!   head of a request ── begin ──> Handled: what it requests, its recording (core's `steps`), perhaps a span
//!   response was sent ──── end ──> `recent`: in memory, the last ones of this server
//!                            └───> `exporter`: every few seconds, to the collector, if one is set
//! ```
//! Always true:
//! * nothing here delays or fails a request. Anything that does not fit is dropped and counted;
//! * headers and URL queries are not kept. Object keys are held only in memory and never appear in
//!   an exported trace.
//!
//! Elsewhere: the steps that a request waits on (core's `steps`), the long-term record of who did
//! what (`tenancy::audit`).

mod context;
mod exporter;
mod otlp;
mod recent;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

pub use context::Span;
pub use exporter::ExportCounts;
use exporter::Exporter;
use http::header::HOST;
use http::{Method, Request};
use minikv_base::ids::TenantId;
use minikv_base::jobs::Jobs;
use minikv_base::steps::Recording;
use minikv_config::Telemetry;
use minikv_model::auth::caller::ClientAddress;
use minikv_model::auth::principal::Principal;
use recent::Recent;
pub use recent::{KEPT, RecentCoverage};

use crate::tenancy::audit::record::{Traffic, cut};

/// The name of the recording note that holds an error response's message.
pub const MESSAGE: &str = "message";

/// Extracts a request's bucket and key from its host and path.
pub type BucketKeyResolver = dyn Fn(&str, &str) -> (String, String) + Send + Sync;

/// The record of a request, created when its head arrives. Cheap: three allocations.
#[derive(Clone, Debug)]
pub struct RequestRecord {
    pub recording: Arc<Recording>,
    pub method: Method,
    /// The host, as the client sent it.
    host: Box<str>,
    /// The path, as the client sent it, without its query.
    path: Box<str>,
    /// The bucket and key, for a request whose host and path do not name them the way S3 does.
    pub named: Option<Box<(String, String)>>,
    /// For the HTTP port, the route that the router matched.
    pub route: Option<Box<str>>,
    pub client: Option<IpAddr>,
    /// `None` if the caller is not authenticated.
    pub who: Option<Arc<Principal>>,
    /// The tenant that owns the bucket.
    pub tenant: Option<TenantId>,
    pub api: &'static str,
    /// 0 if the client disconnected before the response.
    pub status: u16,
    pub error: Option<&'static str>,
    pub traffic: Traffic,
    /// Time until the response started.
    pub answered_after: Duration,
    /// Time until the response was sent or abandoned.
    pub took: Duration,
    /// The request's span. `None` if the request is not traced.
    pub span: Option<Box<Span>>,
}

/// The requests of this server. See the module documentation.
pub struct Requests {
    recent: Recent,
    exporter: Option<Exporter>,
    named: Arc<BucketKeyResolver>,
}

impl Default for Requests {
    /// Creates an instance that has no collector and does not resolve bucket names or keys.
    fn default() -> Requests {
        let named = Arc::new(|_: &str, _: &str| Default::default());
        Requests::start(&Telemetry::default(), 0, false, named, &Default::default())
    }
}

impl Requests {
    /// `node`: this server's ID in the resource of its traces.
    pub fn start(
        telemetry: &Telemetry,
        node: u64,
        https: bool,
        named: Arc<BucketKeyResolver>,
        jobs: &Jobs,
    ) -> Requests {
        Requests {
            recent: Recent::default(),
            exporter: Exporter::start(telemetry, node, https, named.clone(), jobs),
            named,
        }
    }

    pub fn begin<B>(&self, request: &Request<B>) -> Box<RequestRecord> {
        let host = request.headers().get(HOST);
        let host = host.and_then(|host| host.to_str().ok()).unwrap_or_default();
        let client = request.extensions().get::<ClientAddress>();
        let exporter = self.exporter.as_ref();
        Box::new(RequestRecord {
            recording: Recording::begin(),
            method: request.method().clone(),
            host: cut(host).into(),
            path: cut(request.uri().path()).into(),
            named: None,
            route: None,
            client: client.map(|client| client.0),
            who: None,
            tenant: None,
            api: "Unknown",
            status: 0,
            error: None,
            traffic: Traffic::default(),
            answered_after: Duration::ZERO,
            took: Duration::ZERO,
            span: exporter.and_then(|exporter| exporter.sample(request.headers())),
        })
    }

    pub fn end(&self, handled: Box<RequestRecord>) {
        if let (Some(exporter), Some(_)) = (&self.exporter, &handled.span) {
            exporter.add(&handled);
        }
        // A request without an ID cannot be looked up.
        if handled.recording.number() != 0 {
            self.recent.add(handled);
        }
    }

    /// Finds a recent request.
    pub fn find(&self, number: u64) -> Option<RequestRecord> {
        self.recent.find(number)
    }

    pub fn memory(&self) -> RecentCoverage {
        self.recent.memory()
    }

    /// Bucket and key, as the request names them. Either may be empty.
    pub fn names(&self, handled: &RequestRecord) -> (String, String) {
        handled.names(&*self.named)
    }

    pub fn is_tracing(&self) -> bool {
        self.exporter.is_some()
    }

    /// How many traces the collector accepted, and how many were dropped.
    pub fn counts(&self) -> ExportCounts {
        let counts = self.exporter.as_ref().map(Exporter::counts);
        counts.unwrap_or_default()
    }

    /// Sends the remaining traces, waiting at most `within`.
    pub async fn stop(&self, within: Duration) {
        if let Some(exporter) = &self.exporter {
            exporter.stop(within).await;
        }
    }
}

impl RequestRecord {
    fn names(&self, named: &BucketKeyResolver) -> (String, String) {
        match &self.named {
            Some(named) => (**named).clone(),
            None => named(&self.host, &self.path),
        }
    }
}
