//! Why a request was not authenticated or not authorized.

use minikv_model::auth::authenticate::AuthError;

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
