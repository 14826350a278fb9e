//! Collects S3 requests for the audit trail: every change and every denied request. The same hook
//! feeds access logs, which also include reads.
//!
//! The request path keeps only data that it already has. The record is written later, on another
//! thread.
//!
//! Always true: a record contains no header except `User-Agent`, and no query parameter except the
//! version.
//!
//! Elsewhere: access log lines (`access_log_record`).

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::{AUTHORIZATION, HOST, REFERER, USER_AGENT};
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, Version};
use minikv_model::auth::caller::{Caller, ClientAddress};
use minikv_model::auth::canonical;
use minikv_model::auth::claim::claimed_key;
use minikv_model::object::redact::redact;
use minikv_service::federation::RejectedUser;
use minikv_service::ops::OpContext;
use minikv_service::tenancy::audit::Audit;
use minikv_service::tenancy::audit::record::{
    Affected, Identity, Lines, Parameters, Record, Traffic, cut, is_read,
};
use minikv_service::trace::RequestRecord;

use super::ApiName;
use super::access_log_format::TlsParameters;
use super::access_log_record::{self, ResponseSummary};
use super::error::ErrorCode;
use super::host::Hosts;
use super::import;

/// The verified caller, stored as a response extension.
#[derive(Clone, Debug)]
pub struct AuditedCaller {
    pub(super) caller: Caller,
    uri: Uri,
    /// Bucket and key, if the host and path do not identify them as in S3.
    named: Option<(String, String)>,
    /// The per-key results of DeleteObjects.
    pub(super) deleted: Option<Arc<[Deletion]>>,
    /// The keys changed by a non-S3 call that affects several keys.
    changed: Vec<ChangedKey>,
    /// Whether the call asked to keep the ID and time that a version had in another store.
    pub(super) preserves_history: bool,
}

impl AuditedCaller {
    pub(super) fn new(caller: &Caller, uri: Uri, deleted: Vec<Deletion>) -> AuditedCaller {
        AuditedCaller {
            caller: caller.clone(),
            uri,
            named: None,
            deleted: (!deleted.is_empty()).then(|| deleted.into()),
            changed: Vec::new(),
            preserves_history: false,
        }
    }

    /// Copies the caller's details into the request's record.
    pub fn fill_record(&self, handled: &mut RequestRecord) {
        handled.who = Some(self.caller.principal().clone());
        handled.tenant = self.caller.buckets().tenant();
        handled.named = self.named.clone().map(Box::new);
    }

    /// Identifies the object of a form upload or a website request, whose path does not.
    pub(super) fn set_object(&mut self, bucket: &str, key: &str) {
        self.named = Some((bucket.to_owned(), key.to_owned()));
    }

    /// For a non-S3 call on this bucket.
    pub(super) fn about(caller: &Caller, uri: Uri, bucket: Option<String>) -> AuditedCaller {
        AuditedCaller {
            named: bucket.map(|bucket| (bucket, String::new())),
            ..AuditedCaller::new(caller, uri, Vec::new())
        }
    }

    /// For a non-S3 call. `named` is its bucket and key; an empty key means the bucket itself.
    pub fn elsewhere(
        caller: &Caller,
        uri: Uri,
        named: (String, String),
        changed: Vec<ChangedKey>,
    ) -> AuditedCaller {
        AuditedCaller {
            named: Some(named),
            changed,
            ..AuditedCaller::new(caller, uri, Vec::new())
        }
    }
}

/// One key of DeleteObjects.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Deletion {
    pub key: String,
    /// As given in the request.
    pub version: Option<String>,
    /// The error code, if the delete failed.
    pub error: Option<&'static str>,
}

/// A key that a call changed, or was not allowed to change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangedKey {
    pub api: &'static str,
    pub bucket: String,
    pub key: String,
    pub error: Option<&'static str>,
}

/// Records the requests of an S3 port in the audit trail and in access logs.
pub struct Auditor {
    /// `None` if the audit trail is disabled.
    pub audit: Option<Audit>,
    pub hosts: Hosts,
    pub ops: OpContext,
}

/// Request details captured before the request is handled.
pub struct RequestSummary {
    pub(super) method: Method,
    pub(super) uri: Uri,
    pub(super) version: Version,
    pub(super) host: Option<HeaderValue>,
    pub(super) agent: Option<HeaderValue>,
    pub(super) referer: Option<HeaderValue>,
    authorization: Option<HeaderValue>,
    pub(super) address: Option<IpAddr>,
    pub(super) secured: Option<TlsParameters>,
}

impl RequestSummary {
    /// `secured` holds the connection's TLS parameters.
    pub fn of<B>(request: &Request<B>, secured: Option<TlsParameters>) -> RequestSummary {
        let header = |name| request.headers().get(name).cloned();
        let client = request.extensions().get::<ClientAddress>();
        RequestSummary {
            method: request.method().clone(),
            uri: request.uri().clone(),
            version: request.version(),
            host: header(HOST),
            agent: header(USER_AGENT),
            referer: header(REFERER),
            authorization: header(AUTHORIZATION),
            address: client.map(|client| client.0),
            secured,
        }
    }

    /// Replaces the URI of a request whose path is not in S3 form. `uri` gives the bucket and key
    /// in S3 form.
    pub fn as_of_s3(self, uri: Uri) -> RequestSummary {
        RequestSummary { uri, ..self }
    }
}

/// A finished request to be recorded in the audit trail, in access logs, or in both.
pub struct FinishedRequest {
    pub(super) auditor: Arc<Auditor>,
    pub(super) asked: RequestSummary,
    pub(super) who: Option<AuditedCaller>,
    rejected_user: Option<RejectedUser>,
    pub(super) api: &'static str,
    pub(super) error: Option<&'static str>,
    pub(super) id: Option<HeaderValue>,
    version: Option<HeaderValue>,
    /// The time until the response started.
    pub answered_after: Duration,
    /// The time until the response was sent or abandoned.
    pub took: Duration,
    is_audited: bool,
    /// For access logs.
    answered: Option<ResponseSummary>,
}

impl Auditor {
    /// Returns `None` if the request is neither audited nor logged.
    pub fn ended<B>(
        self: &Arc<Auditor>,
        asked: RequestSummary,
        answer: &mut Response<B>,
    ) -> Option<Box<FinishedRequest>> {
        let status = answer.status();
        let extensions = answer.extensions();
        let api = extensions.get::<ApiName>().map_or("Unknown", |name| name.0);
        let is_refused = matches!(status, StatusCode::FORBIDDEN | StatusCode::UNAUTHORIZED);
        let is_audited = self.audit.is_some() && (is_refused || !is_read(api));
        let code = extensions.get::<ErrorCode>().map(|code| code.0);
        let answered =
            access_log_record::answered(extensions.get::<AuditedCaller>(), api, code, answer);
        if !is_audited && answered.is_none() {
            return None;
        }
        let error = match code {
            None if is_refused => Some("AccessDenied"),
            None if status.is_client_error() => Some("InvalidRequest"),
            None if status.is_server_error() => Some("InternalError"),
            code => code,
        };
        let who = answer.extensions_mut().remove::<AuditedCaller>();
        let header = |name| answer.headers().get(name).cloned();
        Some(Box::new(FinishedRequest {
            auditor: self.clone(),
            asked,
            who,
            rejected_user: error.and_then(|_| answer.extensions().get::<RejectedUser>().cloned()),
            api,
            error,
            id: header("x-amz-request-id"),
            version: header("x-amz-version-id"),
            answered_after: Duration::ZERO,
            took: Duration::ZERO,
            is_audited,
            answered,
        }))
    }
}

/// Extracts bucket and key from an S3 request's host and path. Either may be empty.
pub fn named(hosts: &Hosts, host: &str, path: &str) -> (String, String) {
    let path = canonical::decode(path, false).unwrap_or_default();
    let path = path.strip_prefix('/').unwrap_or(&path);
    match hosts.bucket(host) {
        Some(bucket) => (bucket, path.to_owned()),
        None => {
            let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
            (bucket.to_owned(), key.to_owned())
        }
    }
}

pub(super) fn text(value: Option<&HeaderValue>) -> &str {
    let text = value.map(|value| std::str::from_utf8(value.as_bytes()));
    text.and_then(Result::ok).unwrap_or_default()
}

/// Replaces invalid UTF-8 with replacement characters.
pub(super) fn lossy(value: Option<&HeaderValue>) -> Cow<'_, str> {
    String::from_utf8_lossy(value.map_or(&[][..], HeaderValue::as_bytes))
}

impl FinishedRequest {
    /// Call this after the response was sent or abandoned.
    pub fn record(self: Box<FinishedRequest>, traffic: Traffic) {
        let now_ms = self.auditor.ops.now_ms();
        if let Some(answered) = &self.answered {
            self.log(answered, now_ms, traffic);
        }
        if self.is_audited
            && let Some(audit) = self.auditor.audit.clone()
        {
            audit.note(move |lines| self.write_lines(lines, now_ms, traffic));
        }
    }

    /// Bucket and key as given in the request. Either may be empty.
    pub(super) fn named(&self) -> (String, String) {
        let who = self.who.as_ref();
        if let Some(named) = who.and_then(|who| who.named.as_ref()) {
            return named.clone();
        }
        let uri = who.map_or(&self.asked.uri, |who| &who.uri);
        let host = text(self.asked.host.as_ref());
        named(&self.auditor.hosts, host, uri.path())
    }

    /// The access key in the request, unverified.
    pub(super) fn claimed_key(&self) -> Option<String> {
        claimed_key(self.asked.authorization.as_ref(), self.query())
    }

    fn query(&self) -> &str {
        let uri = self.who.as_ref().map_or(&self.asked.uri, |who| &who.uri);
        uri.query().unwrap_or_default()
    }

    /// `versionId` of the query.
    pub(super) fn asked_version(&self) -> Option<String> {
        let query = self.query();
        if !query.contains("versionId=") {
            return None;
        }
        let pairs = canonical::query_pairs(query).unwrap_or_default();
        let mut pairs = pairs.into_iter();
        pairs.find_map(|(name, value)| (name == "versionId").then_some(value))
    }

    fn write_lines(&self, lines: &mut Lines, now_ms: u64, traffic: Traffic) {
        let (bucket, key) = self.named();
        let key = redact(&key);
        let who = self.who.as_ref();
        let identity = match who {
            Some(AuditedCaller { caller, .. }) => {
                let names = self.auditor.ops.keys();
                lines.identity(caller.principal(), || names.name_of(caller.canonical_id()))
            }
            None => {
                let claimed = self.claimed_key();
                Identity::unproven(claimed.as_deref())
            }
        };
        let version = match text(self.version.as_ref()) {
            "" => Cow::Owned(self.asked_version().unwrap_or_default()),
            made => Cow::Borrowed(made),
        };
        let affected = self.rejected_user.as_ref().map(|user| Affected {
            user: user.0.clone(),
            ..Affected::default()
        });
        let mut record = Record {
            at_ms: now_ms,
            event_source: "s3.amazonaws.com",
            event_name: match who {
                Some(who) if who.preserves_history => import::audit_name(self.api),
                _ => self.api,
            },
            read_only: is_read(self.api),
            source: self.asked.address,
            user_agent: cut(text(self.asked.agent.as_ref())),
            user_identity: identity,
            request_parameters: Parameters {
                bucket_name: cut(&bucket),
                key: cut(&key),
                version_id: cut(&version),
                affected: affected.as_ref(),
                ..Parameters::default()
            },
            recipient: who.and_then(|who| who.caller.buckets().tenant()),
            error_code: self.error,
            request_id: text(self.id.as_ref()),
            additional_event_data: traffic,
        };
        let changed = who.map_or(&[][..], |who| &who.changed);
        for alike in
            changed.chunk_by(|a, b| (a.api, &a.bucket, a.error) == (b.api, &b.bucket, b.error))
        {
            let one = &alike[0];
            record.event_name = one.api;
            record.read_only = is_read(one.api);
            record.request_parameters.bucket_name = cut(&one.bucket);
            record.error_code = one.error;
            record.recipient = who.and_then(|who| who.caller.buckets().tenant_of(&one.bucket));
            let keys: Vec<_> = alike.iter().map(|one| cut(&one.key)).collect();
            lines.add_for_keys(&record, &keys);
        }
        if !changed.is_empty() {
            return;
        }
        let Some(deleted) = who.and_then(|who| who.deleted.as_deref()) else {
            return lines.add(&record);
        };
        // One record per key, as if each had been deleted separately.
        for alike in deleted.chunk_by(|a, b| (&a.version, a.error) == (&b.version, b.error)) {
            let Deletion { version, error, .. } = &alike[0];
            record.request_parameters.version_id = cut(version.as_deref().unwrap_or_default());
            record.error_code = *error;
            let keys: Vec<_> = alike.iter().map(|one| cut(&one.key)).collect();
            lines.add_for_keys(&record, &keys);
        }
    }
}
