//! Records an S3 request in server access logs: one line in its bucket's log and, for a copy, one
//! in the source bucket's log.
//!
//! A request to a bucket without logging costs nothing here once the bucket has been resolved.

use std::sync::Arc;

use http::header::{CONTENT_LENGTH, CONTENT_RANGE};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::{PrincipalRole, account_number};
use minikv_model::auth::request_buckets::LoggedBucket;
use minikv_model::object::name::check_bucket_name;
use minikv_service::tenancy::audit::record::Traffic;

use super::access_log_format::{AccessLogLine, LoggedRequestHead, operation};
use super::audited::{AuditedCaller, Deletion, FinishedRequest, lossy, text};
use super::copy_source::SourceName;

/// The response details that a log line needs.
pub(super) struct ResponseSummary {
    status: StatusCode,
    host_id: Option<HeaderValue>,
    /// The object's size, if the response includes it.
    size: Option<u64>,
}

fn is_copy(api: &str) -> bool {
    matches!(api, "CopyObject" | "UploadPartCopy")
}

/// Summarizes the response, or returns `None` if no access log needs this request. If the request
/// was rejected before its bucket lookup, whether to log it is decided later.
pub(super) fn answered<B>(
    who: Option<&AuditedCaller>,
    api: &str,
    code: Option<&str>,
    answer: &Response<B>,
) -> Option<ResponseSummary> {
    let status = answer.status();
    let is_wanted = match who.map(|who| who.caller.buckets()) {
        Some(found) if !found.is_empty() => {
            found.own().is_some() || (is_copy(api) && found.source().is_some())
        }
        _ => api == "Preflight" || (status.as_u16() >= 400 && code != Some("NoSuchBucket")),
    };
    let is_whole = matches!(api, "GetObject" | "HeadObject") && status.is_success();
    is_wanted.then(|| ResponseSummary {
        status,
        host_id: answer.headers().get("x-amz-id-2").cloned(),
        size: is_whole.then(|| object_size(answer.headers())).flatten(),
    })
}

fn object_size(answer: &HeaderMap) -> Option<u64> {
    let header = |name| answer.get(name)?.to_str().ok();
    match header(CONTENT_RANGE) {
        Some(range) => range.rsplit_once('/')?.1.parse().ok(),
        None => header(CONTENT_LENGTH)?.parse().ok(),
    }
}

/// The size of the uploaded data.
fn uploaded_size(caller: &Caller) -> Option<u64> {
    let headers = &caller.request().headers;
    let decoded = headers.get("x-amz-decoded-content-length");
    let len = decoded.or_else(|| headers.get(CONTENT_LENGTH))?;
    len.to_str().ok()?.parse().ok()
}

/// The canonical ID, or the ARN for a user in the directory.
fn requester(caller: &Caller) -> String {
    match (&caller.member, caller.role) {
        (_, PrincipalRole::Nobody) => String::new(),
        (Some(member), _) => {
            let account = account_number(caller.tenant);
            format!("arn:aws:iam::{account}:user/{}", member.user)
        }
        (None, _) => caller.owner_id(),
    }
}

impl FinishedRequest {
    /// Adds the request's log lines. `now_ms` is in ms since 1970.
    pub(super) fn log(&self, answered: &ResponseSummary, now_ms: u64, traffic: Traffic) {
        let (asked, caller) = (&self.asked, self.who.as_ref().map(|who| &who.caller));
        let ops = &self.auditor.ops;
        let (bucket, key) = self.named();
        let requester = caller.map(requester).unwrap_or_default();
        let operation = operation(self.api, &asked.method, !key.is_empty());
        let took_ms = self.took.as_millis() as u64;
        let at = now_ms.saturating_sub(took_ms) / 1_000;
        let version = self.asked_version();
        let is_upload = matches!(self.api, "PutObject" | "UploadPart");
        let (referer, agent) = (lossy(asked.referer.as_ref()), lossy(asked.agent.as_ref()));
        let host = lossy(asked.host.as_ref());
        let line = AccessLogLine {
            at,
            address: asked.address,
            requester: &requester,
            request_id: text(self.id.as_ref()),
            operation: &operation,
            key: &key,
            head: Some(LoggedRequestHead {
                method: &asked.method,
                uri: &asked.uri,
                version: asked.version,
                referer: &referer,
                agent: &agent,
            }),
            status: Some(answered.status.as_u16()),
            error: self.error.unwrap_or_default(),
            sent: traffic.sent,
            size: match is_upload && answered.status.is_success() {
                true => caller.and_then(uploaded_size),
                false => answered.size,
            },
            total: Some(self.took),
            // The arrival time of an upload's last byte is not recorded.
            turn_around: (traffic.received == 0).then_some(self.answered_after),
            version_id: version.as_deref().unwrap_or_default(),
            host_id: text(answered.host_id.as_ref()),
            signature: caller.and_then(|caller| caller.request().signature),
            host: &host,
            secured: asked.secured,
        };
        let found = caller.map(Caller::buckets);
        let Some(found) = found.filter(|found| !found.is_empty()) else {
            // Most requests from unknown clients do not contain a valid bucket name.
            if check_bucket_name(&bucket).is_ok() {
                let claimed = caller.is_none().then(|| self.claimed_key());
                ops.log_refusal(bucket, caller, claimed.flatten(), at, || line.text());
            }
            return;
        };
        if let Some(own) = found.own() {
            ops.log_access(own, at, &line.text());
            let deleted = self.who.as_ref().and_then(|who| who.deleted.as_deref());
            for deletion in deleted.unwrap_or_default() {
                self.log_deletion(own, &line, deletion);
            }
        }
        if let Some(source) = found.source().filter(|_| is_copy(self.api)) {
            self.log_source(source, &line);
        }
    }

    /// Logs one key of DeleteObjects.
    fn log_deletion(
        &self,
        bucket: &Arc<LoggedBucket>,
        whole: &AccessLogLine<'_>,
        deletion: &Deletion,
    ) {
        let line = AccessLogLine {
            operation: "BATCH.DELETE.OBJECT",
            key: &deletion.key,
            head: None,
            status: match deletion.error {
                None => Some(204),
                Some("AccessDenied") => Some(403),
                Some(_) => None,
            },
            error: deletion.error.unwrap_or_default(),
            sent: 0,
            total: None,
            turn_around: None,
            version_id: deletion.version.as_deref().unwrap_or_default(),
            ..*whole
        };
        self.auditor.ops.log_access(bucket, whole.at, &line.text());
    }

    /// Logs the source object of a copy.
    fn log_source(&self, bucket: &Arc<LoggedBucket>, whole: &AccessLogLine<'_>) {
        let caller = self.who.as_ref().map(|who| &who.caller);
        let named = caller.and_then(|caller| caller.request().headers.get("x-amz-copy-source"));
        let Ok(source) = SourceName::parse(&lossy(named)) else {
            return;
        };
        let operation = format!("{}_GET", whole.operation);
        let line = AccessLogLine {
            operation: &operation,
            key: &source.key,
            sent: 0,
            version_id: source.version.as_deref().unwrap_or_default(),
            ..*whole
        };
        self.auditor.ops.log_access(bucket, whole.at, &line.text());
    }
}
