//! Sends traces to a collector: OTLP over HTTP, as protobuf.
//!
//! Always true:
//! * a request only adds itself to a bounded queue. Everything else happens in a separate task;
//! * if the collector is unreachable, slow or rejects messages, traces are dropped and counted,
//!   and the job `trace-export` reports the error. Requests are not affected;
//! * a message is retried only after failures that OTLP defines as temporary, with at most
//!   `MAX_TRIES` attempts;
//! * until the server stops, nothing is sent before the collector's `Retry-After` has passed.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, StatusCode};
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use minikv_base::jobs::{Job, JobError, Jobs};
use minikv_config::Telemetry;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::Notify;

use super::context::{Span, SpanIdGenerator, span};
use super::otlp::{self, PartialSuccess, Resource, Writer};
use super::{BucketKeyResolver, RequestRecord};
use crate::outbound::address::TargetUrl;
use crate::outbound::client::{OutboundClient, SendError, require_success};
use crate::outbound::retry::retry_after;

/// Maximum requests per message.
const MAX_TOGETHER: usize = 512;
const MAX_TRIES: u32 = 5;
/// The delay before the second attempt. It doubles each time.
const RETRY: Duration = Duration::from_secs(1);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);
/// After a failure, an idle server sends an empty export this often, to notice that the collector is back.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);

/// Requests whose traces were sent or dropped since startup.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ExportCounts {
    pub sent: u64,
    pub lost: u64,
}

#[derive(Clone)]
pub struct Exporter(Arc<Inner>);

struct Inner {
    telemetry: Telemetry,
    resource: Resource,
    named: Arc<BucketKeyResolver>,
    scheme: &'static str,
    numbers: SpanIdGenerator,
    queue: Mutex<VecDeque<RequestRecord>>,
    /// Notified when a message is full or the server is stopping.
    is_due: Notify,
    stopping: AtomicBool,
    has_ended: AtomicBool,
    sent: AtomicU64,
    lost: AtomicU64,
}

impl Exporter {
    /// Starts the exporter. Returns `None` if no collector is configured.
    pub fn start(
        telemetry: &Telemetry,
        node: u64,
        https: bool,
        named: Arc<BucketKeyResolver>,
        jobs: &Jobs,
    ) -> Option<Exporter> {
        let url = match TargetUrl::parse(telemetry.endpoint.as_deref()?) {
            Ok(url) => url,
            Err(error) => {
                tracing::warn!(%error, "trace export is disabled");
                return None;
            }
        };
        let mut resource = telemetry.resource.clone();
        for (name, value) in [
            ("service.version", env!("CARGO_PKG_VERSION").to_owned()),
            ("service.instance.id", node.to_string()),
        ] {
            resource.entry(name.to_owned()).or_insert(value);
        }
        tracing::info!(host = url.host(), port = url.port(), "exporting traces");
        let exporter = Exporter(Arc::new(Inner {
            telemetry: telemetry.clone(),
            resource: otlp::resource(&resource),
            named,
            scheme: if https { "https" } else { "http" },
            numbers: SpanIdGenerator::new(),
            queue: Mutex::default(),
            is_due: Notify::new(),
            stopping: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
            sent: AtomicU64::new(0),
            lost: AtomicU64::new(0),
        }));
        let job = jobs.register("trace-export");
        task::spawn(exporter.clone().run(OutboundClient::new(url), job));
        Some(exporter)
    }

    pub fn sample(&self, headers: &HeaderMap) -> Option<Box<Span>> {
        span(headers, self.0.telemetry.sampler, &self.0.numbers)
    }

    pub fn add(&self, request: &RequestRecord) {
        let request = request.clone();
        let mut queue = self.0.queue.lock();
        if queue.len() >= self.0.telemetry.max_queue {
            drop(queue);
            self.0.lost.fetch_add(1, Ordering::Relaxed);
            return;
        }
        queue.push_back(request);
        if queue.len() == MAX_TOGETHER {
            self.0.is_due.notify_one();
        }
    }

    pub fn counts(&self) -> ExportCounts {
        ExportCounts {
            sent: self.0.sent.load(Ordering::Relaxed),
            lost: self.0.lost.load(Ordering::Relaxed),
        }
    }

    pub async fn stop(&self, within: Duration) {
        self.0.stopping.store(true, Ordering::Release);
        self.0.is_due.notify_one();
        let all_sent = async {
            while !self.0.has_ended.load(Ordering::Acquire) {
                clock::sleep(Duration::from_millis(5)).await;
            }
        };
        if clock::timeout(within, all_sent).await.is_err() {
            tracing::warn!("the last traces were not sent");
        }
    }

    fn is_stopping(&self) -> bool {
        self.0.stopping.load(Ordering::Acquire)
    }

    async fn run(self, client: OutboundClient, job: Job) {
        let mut is_failing = false;
        let (mut tried_at, mut not_before) = (clock::now(), clock::now());
        let mut last_warning = String::new();
        loop {
            let is_last = self.is_stopping();
            let _ = match is_last {
                true => Ok(()),
                false => clock::timeout(self.0.telemetry.delay, self.0.is_due.notified()).await,
            };
            let is_probe_due = is_failing && !is_last && tried_at.elapsed() >= PROBE_INTERVAL;
            let mut next = self.next().or(is_probe_due.then(Vec::new));
            while let Some(requests) = next {
                let count = requests.len() as u64;
                let (lost, error) = match self.send(&client, &requests, &mut not_before).await {
                    Ok(PartialSuccess {
                        rejected_spans: spans @ 1..,
                        error_message,
                    }) => {
                        // The collector does not say which, so each may belong to another request.
                        let error = format!("it rejected {spans} spans: {error_message}");
                        (count.min(spans.unsigned_abs()), Some(error))
                    }
                    Ok(PartialSuccess {
                        error_message: warning,
                        ..
                    }) => {
                        if !warning.is_empty() && warning != last_warning {
                            tracing::warn!(warning, "the collector accepted traces with a warning");
                            last_warning = warning;
                        }
                        (0, None)
                    }
                    Err(error) => (count, Some(error.to_string())),
                };
                self.0.sent.fetch_add(count - lost, Ordering::Relaxed);
                self.0.lost.fetch_add(lost, Ordering::Relaxed);
                job.report(error.as_ref().map(JobError::transient).map_or(Ok(()), Err));
                match (std::mem::replace(&mut is_failing, error.is_some()), error) {
                    (true, None) => tracing::info!("the collector is accepting traces again"),
                    (false, Some(error)) => {
                        tracing::warn!(%error, "the collector is not accepting traces; they are dropped");
                    }
                    _ => {}
                }
                tried_at = clock::now();
                next = self.next();
            }
            if is_last {
                self.0.has_ended.store(true, Ordering::Release);
                return;
            }
        }
    }

    fn next(&self) -> Option<Vec<RequestRecord>> {
        let mut queue = self.0.queue.lock();
        let count = queue.len().min(MAX_TOGETHER);
        (count > 0).then(|| queue.drain(..count).collect())
    }

    /// `not_before` is the earliest time for an attempt. It also applies to the next message.
    async fn send(
        &self,
        client: &OutboundClient,
        requests: &[RequestRecord],
        not_before: &mut Instant,
    ) -> Result<PartialSuccess, SendError> {
        let writer = Writer {
            resource: &self.0.resource,
            named: &*self.0.named,
            scheme: self.0.scheme,
            now: clock::now(),
            now_unix_ms: clock::cluster_ms(),
        };
        let body = Bytes::from(writer.message(requests).encode_to_vec());
        let mut headers = self.0.telemetry.headers.clone();
        let protobuf = HeaderValue::from_static("application/x-protobuf");
        headers.insert(CONTENT_TYPE, protobuf);
        let mut tried = 0;
        loop {
            // A server that is stopping does not wait for the collector.
            while clock::now() < *not_before && !self.is_stopping() {
                let rest = not_before.since(clock::now());
                let _ = clock::timeout(rest, self.0.is_due.notified()).await;
            }
            let sent = clock::timeout(self.0.telemetry.timeout, client.post(&headers, &body)).await;
            let (error, asked) = match sent.unwrap_or(Err(SendError::TimedOut)) {
                Ok(response) => match require_success(response.status()) {
                    // It may have accepted some spans, so they are not sent again.
                    Ok(()) => {
                        let unread = || SendError::Store("its response cannot be read".to_owned());
                        let body = response.body().as_deref();
                        return body.map(PartialSuccess::read).ok_or_else(unread);
                    }
                    Err(error) => (error, retry_after(response.headers())),
                },
                Err(error) => (error, None),
            };
            let asked = asked.unwrap_or_default().min(MAX_RETRY_AFTER);
            *not_before = clock::now() + asked;
            if tried + 1 == MAX_TRIES || self.is_stopping() || !is_temporary(&error) {
                return Err(error);
            }
            *not_before = clock::now() + asked.max(RETRY * (1 << tried));
            tried += 1;
        }
    }
}

fn is_temporary(error: &SendError) -> bool {
    match error {
        SendError::Refused(status) => matches!(
            *status,
            StatusCode::TOO_MANY_REQUESTS
                | StatusCode::BAD_GATEWAY
                | StatusCode::SERVICE_UNAVAILABLE
                | StatusCode::GATEWAY_TIMEOUT
        ),
        SendError::Name(..) | SendError::Connect(..) | SendError::Broken(_) => true,
        SendError::TimedOut => true,
        _ => false,
    }
}
