//! Converts errors to gRPC statuses.
//!
//! Always true:
//! * the code and message are the same as for the equivalent HTTP call;
//! * UNAVAILABLE means that nothing was changed, because clients retry it automatically. A write
//!   that may have been applied is UNKNOWN.

use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use minikv_service::kv::KvErrorKind;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use crate::kv::KvErrorResponse;

/// Machine-readable metadata, documented in proto/minikv/kv.proto.
const CODE: HeaderName = HeaderName::from_static("minikv-code");
const REVISION: HeaderName = HeaderName::from_static("minikv-revision");
const VALUE: HeaderName = HeaderName::from_static("minikv-value-bin");
const AT: HeaderName = HeaderName::from_static("minikv-at");
/// How long clients that retry automatically should wait.
const RETRY: HeaderName = HeaderName::from_static("grpc-retry-pushback-ms");

/// `is_known`: whether the caller is authenticated.
pub(crate) fn code_of(refusal: &KvErrorResponse, is_known: bool) -> Code {
    match refusal.status {
        StatusCode::FORBIDDEN if !is_known => Code::Unauthenticated,
        StatusCode::FORBIDDEN => Code::PermissionDenied,
        StatusCode::BAD_REQUEST | StatusCode::UNPROCESSABLE_ENTITY => Code::InvalidArgument,
        StatusCode::NOT_FOUND => Code::NotFound,
        StatusCode::PRECONDITION_FAILED | StatusCode::NOT_MODIFIED => Code::FailedPrecondition,
        StatusCode::PAYLOAD_TOO_LARGE | StatusCode::INSUFFICIENT_STORAGE => Code::ResourceExhausted,
        StatusCode::RANGE_NOT_SATISFIABLE | StatusCode::GONE => Code::OutOfRange,
        StatusCode::NOT_IMPLEMENTED => Code::Unimplemented,
        StatusCode::SERVICE_UNAVAILABLE if refusal.code == KvErrorKind::Unknown.code() => {
            Code::Unknown
        }
        StatusCode::SERVICE_UNAVAILABLE => Code::Unavailable,
        _ if refusal.code == KvErrorKind::Damaged.code() => Code::DataLoss,
        _ => Code::Internal,
    }
}

/// Joins the error message and the suggested fix.
pub fn words(message: &str, fix: Option<&str>) -> String {
    match fix {
        None => message.to_owned(),
        Some(fix) => format!("{message} (fix: {fix})"),
    }
}

pub fn status_of(refusal: KvErrorResponse, is_known: bool) -> Status {
    let code = code_of(&refusal, is_known);
    let wait = refusal.wait().map(|seconds| (seconds * 1_000).to_string());
    let said = refusal.said();
    let revision = said.revision.map(Option::unwrap_or_default);
    // Binary metadata is sent in base64.
    let value = said.value.map(|text| BASE64.encode(text)).or(said.value64);
    let call_record = [
        (VALUE, value),
        (CODE, Some(said.code)),
        (REVISION, revision),
        (AT, said.at),
        (RETRY, wait),
    ];
    let mut headers = HeaderMap::new();
    for (name, text) in call_record {
        let value = text.and_then(|text| HeaderValue::from_bytes(text.as_bytes()).ok());
        headers.extend(value.map(|value| (name, value)));
    }
    let words = words(&said.message, said.fix.as_deref());
    Status::with_metadata(code, words, MetadataMap::from_headers(headers))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_service::kv::{CurrentKeyState, KvCallError, Revision};

    use super::*;

    fn status(why: KvErrorKind) -> Status {
        status_of(KvCallError::new(why, "what").fix("ä").into(), true)
    }

    /// Clients retry on UNAVAILABLE, so it must mean that nothing was changed.
    #[test]
    fn unavailable_is_used_only_when_nothing_was_changed() {
        for why in [KvErrorKind::NotDone, KvErrorKind::SlowDown] {
            let status = status(why);
            assert_eq!(status.code(), Code::Unavailable);
            assert_eq!(
                status.metadata().get("grpc-retry-pushback-ms").unwrap(),
                "1000"
            );
        }
        for (why, code) in [
            (KvErrorKind::Unknown, Code::Unknown),
            (KvErrorKind::Damaged, Code::DataLoss),
            (KvErrorKind::Quota, Code::ResourceExhausted),
            (KvErrorKind::NoRoom, Code::ResourceExhausted),
            (KvErrorKind::NoSuchKey, Code::NotFound),
            (KvErrorKind::Denied, Code::PermissionDenied),
        ] {
            let status = status(why);
            assert_eq!(status.code(), code);
            assert_eq!(status.metadata().get("minikv-code").unwrap(), why.code());
            assert_eq!(status.message(), "what (fix: ä)");
            assert!(!status.metadata().contains_key("grpc-retry-pushback-ms"));
        }
    }

    #[test]
    fn failed_condition_reports_the_current_revision() {
        let revision = Revision::parse("00000000002a1000").unwrap();
        for (current, said) in [
            (
                CurrentKeyState::Revision(revision),
                Some("00000000002a1000"),
            ),
            (CurrentKeyState::Absent, Some("")),
            (CurrentKeyState::NotTold, None),
        ] {
            let status = status(KvErrorKind::Condition(current));
            assert_eq!(status.code(), Code::FailedPrecondition);
            let revision = status.metadata().get("minikv-revision");
            assert_eq!(revision.map(|text| text.to_str().unwrap()), said);
        }
    }
}
