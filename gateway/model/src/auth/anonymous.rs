//! Anonymous (unsigned) requests.
//!
//! Always true: they have no identity and no permissions of their own. Only a bucket's policy can
//! allow them anything.

use http::HeaderMap;

use super::authenticate::{AuthError, Payload, Proof};
use super::claim::Version;
use super::principal::Principal;
use super::signature_v4::{STREAMING_UNSIGNED_TRAILER, UNSIGNED_PAYLOAD};
use crate::object::etag::unhex;

/// Admits a request as anonymous. Call this only for a request without any signature.
pub fn admit(headers: &HeaderMap) -> Result<Proof, AuthError> {
    let word = headers.get("x-amz-content-sha256");
    let word = word.map_or(Ok(UNSIGNED_PAYLOAD), |word| word.to_str());
    let payload = match word.map_err(|_| AuthError::PayloadHash)? {
        "" | UNSIGNED_PAYLOAD => Payload::Unsigned,
        STREAMING_UNSIGNED_TRAILER => Payload::UnsignedChunks,
        word if word.starts_with("STREAMING-") => return Err(AuthError::Anonymous),
        word => Payload::Sha256(unhex(word).ok_or(AuthError::PayloadHash)?),
    };
    Ok(Proof {
        principal: Principal::nobody().clone(),
        payload,
        version: Version::V4,
        presigned: false,
        signed_at: None,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn unsigned_request_cannot_have_a_signed_body() {
        let admit = |word: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("x-amz-content-sha256", word.parse().unwrap());
            admit(&headers).map(|proof| proof.payload)
        };
        assert!(matches!(admit("UNSIGNED-PAYLOAD"), Ok(Payload::Unsigned)));
        assert!(matches!(
            admit("STREAMING-UNSIGNED-PAYLOAD-TRAILER"),
            Ok(Payload::UnsignedChunks)
        ));
        for word in ["STREAMING-AWS4-HMAC-SHA256-PAYLOAD", "x"] {
            assert!(admit(word).is_err(), "{word}");
        }
    }
}
