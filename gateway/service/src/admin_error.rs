//! The admin API's error responses for failed changes to users, policies, sites and targets.
//!
//! Rust requires these conversions to be in the crate that defines the errors.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::CONTENT_TYPE;
use minikv_cluster::kv::{KvError, Refusal};

use crate::outbound::TestError;
use crate::outbound::site::SiteError;
use crate::tenancy::identity::change::ChangeError;

/// An error response in the standard format of the HTTP port.
pub fn refusal(status: StatusCode, code: &str, message: &str) -> Response {
    let body = serde_json::json!({ "error": { "code": code, "message": message } });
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

impl IntoResponse for ChangeError {
    fn into_response(self) -> Response {
        let (status, code) = match &self {
            ChangeError::NotFound(_) => (StatusCode::NOT_FOUND, "NotFound"),
            ChangeError::Exists(_) => (StatusCode::CONFLICT, "Exists"),
            ChangeError::InUse(_) => (StatusCode::CONFLICT, "InUse"),
            ChangeError::Invalid(_) => (StatusCode::BAD_REQUEST, "InvalidArgument"),
            ChangeError::Denied(_) => (StatusCode::FORBIDDEN, "AccessDenied"),
            // The cluster version is too old, or a node runs an older build.
            ChangeError::Kv(KvError::Refused(Refusal::Unsupported(_))) => {
                (StatusCode::CONFLICT, "Unsupported")
            }
            ChangeError::Kv(_) => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
        };
        refusal(status, code, &self.to_string())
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
