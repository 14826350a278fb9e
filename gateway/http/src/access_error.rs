//! Why a request was not authenticated or not authorized.

use minikv_base::steps;
use minikv_model::auth::absent_headers;
use minikv_model::auth::authenticate::{AuthError, RequestHead};
use minikv_service::trace::MESSAGE;

/// An error code and a message.
pub type AccessError = (&'static str, String);

pub fn denied(words: &str) -> AccessError {
    ("AccessDenied", words.to_owned())
}

pub fn refused(cause: &AuthError) -> AccessError {
    let code = match cause {
        AuthError::UnknownKey(_) => "InvalidAccessKeyId",
        AuthError::Signature => "SignatureDoesNotMatch",
        AuthError::TimeSkewed { .. } => "RequestTimeTooSkewed",
        AuthError::TokenExpired => "ExpiredToken",
        AuthError::Unavailable(_) => "ServiceUnavailable",
        _ => "AccessDenied",
    };
    (code, cause.to_string())
}

/// Like `refused`, but names signed headers that are missing, also for `minikv explain`.
pub(crate) fn from_signature(cause: &AuthError, head: RequestHead<'_>) -> AccessError {
    let (code, message) = refused(cause);
    let Some(explained) = absent_headers::explain(cause, head) else {
        return (code, message);
    };
    steps::note(MESSAGE, || explained.clone());
    (code, explained)
}
