//! Records the metrics and outcome of an S3 request once its response is fully sent or abandoned.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body::{Body, Frame, SizeHint};
use minikv_base::ids::TenantId;
use minikv_base::steps::{self, Recording};
use minikv_http::metrics::Metrics;
use minikv_model::auth::principal::PrincipalRole;
use minikv_s3::ApiName;
use minikv_s3::audited::{AuditedCaller, Auditor, FinishedRequest, RequestSummary};
use minikv_s3::error::ErrorCode;
use minikv_s3::long_copy::LateOutcome;
use minikv_service::tenancy::audit::record::Traffic;
use minikv_service::trace::{RequestRecord, Requests};

use super::body::ClientBody;

use super::admission::AdmissionSlot;
use super::admitted_body::AdmittedBody;

pub struct Measure {
    metrics: Arc<Metrics>,
    requests: Arc<Requests>,
    /// The steps that the request waits on.
    recording: Arc<Recording>,
    /// Always `Some` until this is dropped.
    handled: Option<Box<RequestRecord>>,
    has_ended: bool,
    received: Arc<AtomicU64>,
    sent: u64,
    /// Set if the request goes into the audit trail or an access log.
    audited: Option<Box<FinishedRequest>>,
    late: Option<Box<(LateOutcome, Arc<Auditor>, RequestSummary)>>,
}

impl Measure {
    /// Called with the head of a request.
    pub fn begin(
        metrics: Arc<Metrics>,
        requests: Arc<Requests>,
        request: &Request<ClientBody>,
    ) -> Measure {
        let handled = requests.begin(request);
        Measure {
            metrics,
            recording: handled.recording.clone(),
            handled: Some(handled),
            requests,
            has_ended: false,
            received: request.body().received(),
            sent: 0,
            audited: None,
            late: None,
        }
    }

    pub fn recording(&self) -> Arc<Recording> {
        self.recording.clone()
    }

    /// Records that the request was rejected without being handled.
    pub fn refused(mut self, status: StatusCode) {
        if let Some(handled) = &mut self.handled {
            handled.status = status.as_u16();
        }
    }

    /// Called before the caller information is removed from the response.
    pub fn learn<B>(&mut self, answer: &Response<B>) {
        let Some(handled) = &mut self.handled else {
            return;
        };
        let extensions = answer.extensions();
        handled.api = extensions.get::<ApiName>().map_or("Unknown", |name| name.0);
        handled.status = answer.status().as_u16();
        if handled.status >= 400 {
            handled.error = extensions.get::<ErrorCode>().map(|code| code.0);
        }
        if let Some(who) = extensions.get::<AuditedCaller>() {
            who.fill_record(handled);
        }
    }

    /// Like `learn`, for a request whose path does not name the bucket and key as S3 does.
    pub(crate) fn learn_elsewhere<B>(&mut self, answer: &Response<B>) {
        self.learn(answer);
        if let Some(handled) = &mut self.handled {
            handled.named.get_or_insert_default();
        }
    }

    /// For a response that began before its outcome was known. That is learned and audited at the end.
    pub(crate) fn learn_later(
        &mut self,
        outcome: LateOutcome,
        auditor: Arc<Auditor>,
        asked: RequestSummary,
    ) {
        self.late = Some(Box::new((outcome, auditor, asked)));
    }

    /// The tenant of the bucket, if the caller is anonymous. Call it after `learn`.
    pub(crate) fn public_owner(&self) -> Option<TenantId> {
        let handled = self.handled.as_ref()?;
        let is_anonymous = handled.who.as_ref()?.role == PrincipalRole::Nobody;
        handled.tenant.filter(|_| is_anonymous)
    }

    pub fn answered(mut self, audited: Option<Box<FinishedRequest>>) -> Measure {
        self.audited = audited;
        if let Some(handled) = &mut self.handled {
            handled.answered_after = self.recording.began().elapsed();
            if let Some(ended) = &mut self.audited {
                ended.answered_after = handled.answered_after;
            }
        }
        self
    }

    /// Stops the timer for a response that streams until the client disconnects. Its duration says
    /// nothing about the server's latency.
    pub(crate) fn ends_here(&mut self) {
        self.has_ended = true;
    }
}

impl Drop for Measure {
    fn drop(&mut self) {
        if let Some(late) = self.late.take() {
            let (outcome, auditor, asked) = *late;
            let mut response = outcome.into_response();
            self.learn(&response);
            self.audited = auditor.ended(asked, &mut response);
        }
        let Some(mut handled) = self.handled.take() else {
            return;
        };
        let traffic = Traffic {
            received: self.received.load(Ordering::Relaxed),
            sent: self.sent,
        };
        let took = match self.has_ended {
            true => handled.answered_after,
            false => self.recording.began().elapsed(),
        };
        // A handler that was dropped before it responded leaves status 0, which counts as 5xx.
        let (api, status) = (handled.api, handled.status);
        let Traffic { received, sent } = traffic;
        tracing::debug!(api, status, ?took, received, sent, "s3 request");
        self.metrics.request(api, status, took, received, sent);
        (handled.took, handled.traffic) = (took, traffic);
        self.requests.end(handled);
        if let Some(mut ended) = self.audited.take() {
            ended.took = took;
            ended.record(traffic);
        }
    }
}

/// A response body that counts the bytes sent.
pub struct Measured<B> {
    inner: AdmittedBody<B>,
    measure: Measure,
}

impl<B> Measured<B> {
    pub fn new(inner: B, measure: Measure) -> Measured<B> {
        Measured::admitted(inner, measure, None)
    }

    /// Like `new`, for a body that holds its slot and follows its tenant's bandwidth limit.
    pub(crate) fn admitted(inner: B, measure: Measure, slot: Option<AdmissionSlot>) -> Measured<B> {
        let inner = AdmittedBody::new(inner, slot);
        Measured { inner, measure }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for Measured<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let this = &mut *self;
        let inner = Pin::new(&mut this.inner);
        let poll = steps::recorded_once(&this.measure.recording, || inner.poll_frame(cx));
        if let Poll::Ready(Some(Ok(frame))) = &poll {
            this.measure.sent += frame.data_ref().map_or(0, |data| data.len() as u64);
        }
        poll
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
