//! The admin API's error responses for failed changes to users, policies, sites and targets.
//!
//! Rust requires these conversions to be in the crate that defines the errors.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::CONTENT_TYPE;
use minikv_cluster::kv::{KvError, Refusal};
use serde_json::{Value, json};

use crate::advice::{Advised, ErrorKind};
use crate::outbound::TestError;
use crate::outbound::site::SiteError;
use crate::tenancy::identity::change::ChangeError;

/// An error response in the standard format of the HTTP port.
pub fn refusal(status: StatusCode, code: &str, message: &str) -> Response {
    error_response(status, json!({ "code": code, "message": message }))
}

fn error_response(status: StatusCode, error: Value) -> Response {
    let body = json!({ "error": error });
    (
        status,
        [(CONTENT_TYPE, "application/json")],
        body.to_string(),
    )
        .into_response()
}

/// A site or target did not accept a test request.
fn not_accepted(error: &dyn std::error::Error) -> Response {
    refusal(StatusCode::CONFLICT, "NotTaken", &error.to_string())
}

const NOT_FOUND: (StatusCode, &str) = (StatusCode::NOT_FOUND, "NotFound");
const EXISTS: (StatusCode, &str) = (StatusCode::CONFLICT, "Exists");
const IN_USE: (StatusCode, &str) = (StatusCode::CONFLICT, "InUse");
const DENIED: (StatusCode, &str) = (StatusCode::FORBIDDEN, "AccessDenied");

impl IntoResponse for &Advised {
    fn into_response(self) -> Response {
        let (message, Advised { kind, cause, .. }) = (self.to_string(), self);
        let (status, code) = match kind {
            ErrorKind::Missing => NOT_FOUND,
            ErrorKind::NameTaken | ErrorKind::GrantEdited => EXISTS,
            ErrorKind::OtherTenant => DENIED,
            ErrorKind::TenantNotEmpty
            | ErrorKind::TenantNotSuspended
            | ErrorKind::GroupNotEmpty
            | ErrorKind::PolicyAttached
            | ErrorKind::TargetInUse
            | ErrorKind::SiteInUse => IN_USE,
            ErrorKind::SnapshotMissing => (StatusCode::NOT_FOUND, "NoSuchSnapshot"),
            ErrorKind::TargetMissing
            | ErrorKind::TargetRestricted
            | ErrorKind::SiteMissing
            | ErrorKind::SiteRestricted
            | ErrorKind::SiteFailed
            | ErrorKind::NeedsVersioning
            | ErrorKind::HasSnapshots => (StatusCode::CONFLICT, "NotPossible"),
        };
        let error = json!({ "code": code, "message": message, "kind": kind, "cause": cause });
        error_response(status, error)
    }
}

impl IntoResponse for ChangeError {
    fn into_response(self) -> Response {
        let message = self.to_string();
        let (status, code) = match &self {
            ChangeError::Advised(error) => return error.into_response(),
            ChangeError::NotFound(_) => NOT_FOUND,
            ChangeError::Exists(_) => EXISTS,
            ChangeError::InUse(_) => IN_USE,
            ChangeError::Invalid(_) => (StatusCode::BAD_REQUEST, "InvalidArgument"),
            ChangeError::Denied(_) => DENIED,
            // The cluster version is too old, or a node runs an older build.
            ChangeError::Kv(KvError::Refused(Refusal::Unsupported(_))) => {
                (StatusCode::CONFLICT, "Unsupported")
            }
            ChangeError::Kv(_) => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
        };
        refusal(status, code, &message)
    }
}

impl IntoResponse for SiteError {
    fn into_response(self) -> Response {
        match self {
            SiteError::Change(error) => error.into_response(),
            SiteError::Store(_) | SiteError::NotS3 => not_accepted(&self),
        }
    }
}

impl IntoResponse for TestError {
    fn into_response(self) -> Response {
        match self {
            TestError::Target(error) => error.into_response(),
            TestError::NotTaken(_) => not_accepted(&self),
        }
    }
}
