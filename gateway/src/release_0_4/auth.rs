//! Verification of signatures for callers that read signed values only from the headers.
//!
//! Always true: a presigned URL that has a signed header only in its query is rejected, because
//! the caller would not apply that value.

use std::sync::Arc;

use minikv_model::auth::absent_headers;
use minikv_model::auth::access_key::KeyLookup;
use minikv_model::auth::authenticate::{
    self as current, AuthError, ExpectedScope, Proof, RequestHead,
};
use minikv_model::auth::principal::Principal;

/// Verifies a request's Version 4 signature. `now` is in seconds since 1970.
pub fn authenticate(
    head: RequestHead<'_>,
    keys: &dyn KeyLookup,
    expected: ExpectedScope<'_>,
    now: u64,
) -> Result<Proof, AuthError> {
    require_headers(head, current::authenticate(head, keys, expected, now)?)
}

/// Verifies a request along with its whole body, whose hash was signed but not sent.
pub fn authenticate_with_body(
    head: RequestHead<'_>,
    body: &[u8],
    keys: &dyn KeyLookup,
    expected: ExpectedScope<'_>,
    now: u64,
) -> Result<Arc<Principal>, AuthError> {
    require_headers(
        head,
        current::authenticate_with_body(head, body, keys, expected, now)?,
    )
}

/// Like `authenticate`, for a fully buffered body. Clients need not send the hash that they signed.
pub fn authenticate_whole(
    head: RequestHead<'_>,
    body: &[u8],
    keys: &dyn KeyLookup,
    expected: ExpectedScope<'_>,
    now: u64,
) -> Result<Proof, AuthError> {
    require_headers(
        head,
        current::authenticate_whole(head, body, keys, expected, now)?,
    )
}

fn require_headers<T>(head: RequestHead<'_>, verified: T) -> Result<T, AuthError> {
    if head.query.is_empty() {
        return Ok(verified);
    }
    let mut headers = head.headers.clone();
    absent_headers::apply_query(&mut headers, head.query);
    (headers.len() == head.headers.len())
        .then_some(verified)
        .ok_or(AuthError::Signature)
}
