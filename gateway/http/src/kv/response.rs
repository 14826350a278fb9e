//! Responses: items, values with their headers, and errors.
//!
//! Always true: a value that a browser displays as a page has no privileges on this origin, which
//! has an admin API.

use axum::body::Body;
use axum::http::header::{
    ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG,
    LAST_MODIFIED, RETRY_AFTER, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::suspension::Suspended;
use minikv_model::object::dates;
use minikv_model::object::etag::quoted;
use minikv_service::kv::{
    CurrentKeyState, KvCallError, KvErrorKind, KvMetadata, KvValue, Revision,
};
use minikv_service::store::ContentBytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error_body::Why as Said;

/// The current state of a key.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "KeyValue")]
pub struct Item {
    /// `BUCKET/KEY`.
    pub key: String,
    /// Absent if the key does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// False if the key does not exist; otherwise absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub present: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub size: Option<u64>,
    /// The value, if it is valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<String>,
    /// The value in base64, if it is not valid UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value64: Option<String>,
}

/// The fields `value` and `value64`.
pub(super) fn text_or_base64(value: Option<Bytes>) -> (Option<String>, Option<String>) {
    match value.map(|bytes| String::from_utf8(bytes.into())) {
        None => (None, None),
        Some(Ok(text)) => (Some(text), None),
        Some(Err(other)) => (None, Some(BASE64.encode(other.as_bytes()))),
    }
}

impl Item {
    pub fn of(item: minikv_service::kv::KvItem) -> Item {
        let (value, value64) = text_or_base64(item.value);
        Item {
            key: item.name.to_string(),
            revision: Some(item.revision.to_string()),
            present: None,
            size: Some(item.size),
            value,
            value64,
        }
    }

    /// An item for a key that does not exist.
    pub fn absent(key: String) -> Item {
        Item {
            key,
            revision: None,
            present: Some(false),
            size: None,
            value: None,
            value64: None,
        }
    }
}

/// Skips invalid header values, because stored metadata can be any text.
pub fn set(headers: &mut HeaderMap, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        headers.insert(name, value);
    }
}

pub fn json<T: Serialize>(value: &T) -> Result<Response, KvErrorResponse> {
    let text = serde_json::to_vec(value).map_err(|error| {
        let status = StatusCode::INTERNAL_SERVER_ERROR;
        KvErrorResponse::new(status, "InternalError", error.to_string())
    })?;
    let mut response = Response::new(Body::from(text));
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(CONTENT_TYPE, json);
    Ok(response)
}

/// Builds the response without its body.
pub(crate) fn head_of(head: &KvMetadata) -> Response {
    let mut response = Response::default();
    let headers = response.headers_mut();
    head.headers.write_to(headers);
    let fixed = [
        (ACCEPT_RANGES, "bytes"),
        (CONTENT_SECURITY_POLICY, "sandbox"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    for (name, value) in fixed {
        headers.insert(name, HeaderValue::from_static(value));
    }
    let unknown = HeaderValue::from_static("application/octet-stream");
    headers.entry(CONTENT_TYPE).or_insert(unknown);
    headers.insert(CONTENT_LENGTH, HeaderValue::from(head.plan.len()));
    set(headers, ETAG, &quoted(&head.revision.to_string()));
    let modified = dates::http_date(head.modified_ms / 1_000);
    set(headers, LAST_MODIFIED, &modified);
    if head.plan.partial {
        let range = &head.plan.range;
        let last = range.end.saturating_sub(1);
        let range = format!("bytes {}-{last}/{}", range.start, head.size);
        set(headers, CONTENT_RANGE, &range);
        *response.status_mut() = StatusCode::PARTIAL_CONTENT;
    }
    response
}

pub fn found(found: KvValue) -> Response {
    let mut response = head_of(&found.head);
    *response.body_mut() = body_of(found.content);
    response
}

fn body_of(content: ContentBytes) -> Body {
    match content {
        ContentBytes::Bytes(bytes) => Body::from(bytes),
        ContentBytes::Stream { first, rest, .. } => {
            let first = stream::once(async { Ok::<Bytes, axum::BoxError>(first) });
            // An error resets the connection, so that a short body does not look complete.
            let rest = rest.map_err(|error| Box::new(error) as axum::BoxError);
            Body::from_stream(first.chain(rest))
        }
    }
}

/// An error response.
#[derive(Debug)]
pub struct KvErrorResponse {
    pub status: StatusCode,
    pub code: &'static str,
    said: Box<Said>,
    headers: Vec<(HeaderName, String)>,
}

impl KvErrorResponse {
    pub fn new(
        status: StatusCode,
        code: &'static str,
        message: impl Into<String>,
    ) -> KvErrorResponse {
        let said = Said {
            code: code.to_owned(),
            message: message.into(),
            ..Said::default()
        };
        KvErrorResponse {
            status,
            code,
            said: Box::new(said),
            headers: Vec::new(),
        }
    }

    pub fn denied(code: &'static str, message: impl Into<String>) -> KvErrorResponse {
        KvErrorResponse::new(StatusCode::FORBIDDEN, code, message)
    }

    pub fn invalid(message: impl Into<String>) -> KvErrorResponse {
        KvCallError::invalid(message).into()
    }

    /// Converts an error about a key, signature or token.
    pub fn of_auth((code, message): (&'static str, String)) -> KvErrorResponse {
        match code {
            "ServiceUnavailable" => KvCallError::new(KvErrorKind::NotDone, message).into(),
            code => KvErrorResponse::denied(code, message),
        }
    }

    /// Gives the reason for a denial, if that is a suspension.
    pub(crate) fn naming_suspension(self, caller: &Caller) -> KvErrorResponse {
        match caller.suspension_denial() {
            Some(suspended) if self.code == KvErrorKind::Denied.code() => {
                KvErrorResponse::denied(Suspended::CODE, suspended.to_string())
            }
            _ => self,
        }
    }

    pub fn fix(mut self, fix: impl Into<String>) -> KvErrorResponse {
        self.said.fix = Some(fix.into());
        self
    }

    /// Identifies the item in the document that caused the error.
    pub fn at(mut self, item: String) -> KvErrorResponse {
        self.said.at = Some(item);
        self
    }

    pub fn retry_after(mut self, seconds: u64) -> KvErrorResponse {
        self.headers.push((RETRY_AFTER, seconds.to_string()));
        self
    }

    /// Seconds after which the same call may succeed.
    pub fn wait(&self) -> Option<u64> {
        let mut headers = self.headers.iter();
        let (_, seconds) = headers.find(|(name, _)| *name == RETRY_AFTER)?;
        seconds.parse().ok()
    }

    /// The error body, for a response that contains several errors.
    pub fn said(self) -> Said {
        *self.said
    }

    pub fn response(self) -> Response {
        let has_body = self.status != StatusCode::NOT_MODIFIED;
        let body = match has_body {
            true => Body::from(serde_json::json!({ "error": self.said }).to_string()),
            false => Body::empty(),
        };
        let mut response = Response::new(body);
        *response.status_mut() = self.status;
        for (name, value) in self.headers {
            set(response.headers_mut(), name, &value);
        }
        if has_body {
            let json = HeaderValue::from_static("application/json");
            response.headers_mut().insert(CONTENT_TYPE, json);
        }
        response
    }
}

impl From<KvCallError> for KvErrorResponse {
    fn from(refused: KvCallError) -> KvErrorResponse {
        let status = match refused.why {
            KvErrorKind::NoSuchKey | KvErrorKind::NoSuchBucket => StatusCode::NOT_FOUND,
            KvErrorKind::Condition(_) => StatusCode::PRECONDITION_FAILED,
            KvErrorKind::NotModified(_) => StatusCode::NOT_MODIFIED,
            KvErrorKind::Denied | KvErrorKind::Locked => StatusCode::FORBIDDEN,
            KvErrorKind::Invalid | KvErrorKind::Incomplete => StatusCode::BAD_REQUEST,
            KvErrorKind::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            KvErrorKind::TooOld => StatusCode::GONE,
            KvErrorKind::Range(_) => StatusCode::RANGE_NOT_SATISFIABLE,
            KvErrorKind::NoRoom | KvErrorKind::Quota => StatusCode::INSUFFICIENT_STORAGE,
            KvErrorKind::SlowDown | KvErrorKind::NotDone | KvErrorKind::Unknown => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            KvErrorKind::Damaged => StatusCode::INTERNAL_SERVER_ERROR,
            KvErrorKind::KeyReused => StatusCode::UNPROCESSABLE_ENTITY,
            KvErrorKind::UpgradeRequired => StatusCode::NOT_IMPLEMENTED,
        };
        let mut refusal = KvErrorResponse::new(status, refused.why.code(), refused.message);
        refusal.said.fix = refused.fix;
        (refusal.said.value, refusal.said.value64) =
            text_or_base64(refused.value.map(|value| *value));
        let tag = |revision: Revision| (ETAG, quoted(&revision.to_string()));
        let headers = &mut refusal.headers;
        match refused.why {
            KvErrorKind::Condition(CurrentKeyState::Revision(revision)) => {
                headers.push(tag(revision));
                refusal.said.revision = Some(Some(revision.to_string()));
            }
            KvErrorKind::Condition(CurrentKeyState::Absent) => refusal.said.revision = Some(None),
            KvErrorKind::NotModified(revision) => headers.push(tag(revision)),
            KvErrorKind::Range(size) => headers.push((CONTENT_RANGE, format!("bytes */{size}"))),
            KvErrorKind::SlowDown | KvErrorKind::NotDone => {
                headers.push((RETRY_AFTER, "1".to_owned()))
            }
            _ => {}
        }
        refusal
    }
}
