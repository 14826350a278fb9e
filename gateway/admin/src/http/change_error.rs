//! Maps failed changes to users, policies, sites and targets to HTTP responses.

use axum::response::{IntoResponse, Response};
use http::StatusCode;
use minikv_cluster::kv::{KvError, Refusal};
use minikv_service::outbound::TestError;
use minikv_service::outbound::site::SiteError;
use minikv_service::tenancy::identity::change::ChangeError;

use super::refusal;

#[derive(Debug)]
pub struct ChangeErrorResponse {
    status: StatusCode,
    code: &'static str,
    message: String,
}

impl ChangeErrorResponse {
    /// A site or target did not accept a test request.
    fn not_accepted(error: &dyn std::error::Error) -> Self {
        Self {
            status: StatusCode::CONFLICT,
            code: "NotTaken",
            message: error.to_string(),
        }
    }
}

impl IntoResponse for ChangeErrorResponse {
    fn into_response(self) -> Response {
        refusal(self.status, self.code, &self.message)
    }
}

impl From<ChangeError> for ChangeErrorResponse {
    fn from(error: ChangeError) -> Self {
        let (status, code) = match &error {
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
        Self {
            status,
            code,
            message: error.to_string(),
        }
    }
}

impl From<KvError> for ChangeErrorResponse {
    fn from(error: KvError) -> Self {
        ChangeError::from(error).into()
    }
}

impl From<SiteError> for ChangeErrorResponse {
    fn from(error: SiteError) -> Self {
        match error {
            SiteError::Change(error) => error.into(),
            SiteError::Store(_) => Self::not_accepted(&error),
        }
    }
}

impl From<TestError> for ChangeErrorResponse {
    fn from(error: TestError) -> Self {
        match error {
            TestError::Target(error) => error.into(),
            TestError::NotTaken(_) => Self::not_accepted(&error),
        }
    }
}
