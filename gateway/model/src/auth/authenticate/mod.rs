//! Authenticates a request or a form: the entry points, their result and their errors.
//!
//! Elsewhere: the checks themselves (`signature_v4::verify`, `signature_v2::verify`).

use std::sync::Arc;

use http::{HeaderMap, Method};
use sha2::{Digest, Sha256};

use crate::auth::access_key::{self, KeyLookup};
use crate::auth::claim::{self, ClaimError, Version};
use crate::auth::principal::Principal;
use crate::auth::signature_v2;
use crate::auth::signature_v4::verify::{check_scope_of, verify};
use crate::auth::signature_v4::{self, ChunkSigner};
use crate::object::etag::hex;

/// Largest difference between the client's clock and ours, in seconds.
pub const MAX_SKEW: u64 = 15 * 60;

/// `x-amz-*` headers that may be unsigned: proxies or browsers add them, and they have no effect here.
pub const UNSIGNED_ALLOWED: [&str; 4] = [
    "x-amz-cf-id",
    "x-amz-user-agent",
    "x-amz-sdk-checksum-algorithm",
    "x-amz-te",
];

#[derive(Clone, Copy)]
pub struct RequestHead<'a> {
    pub method: &'a Method,
    /// Path, percent-encoded.
    pub path: &'a str,
    /// Query, decoded.
    pub query: &'a [(String, String)],
    pub headers: &'a HeaderMap,
}

/// The scope that a port accepts.
#[derive(Clone, Copy, Debug)]
pub struct ExpectedScope<'a> {
    /// `s3`, or `minikv` on the admin port.
    pub service: &'a str,
    /// `None` accepts every region. An empty one is always accepted.
    pub region: Option<&'a str>,
}

/// How the body is verified.
#[derive(Clone)]
pub enum Payload {
    /// Not signed.
    Unsigned,
    /// Its SHA-256 was signed.
    Sha256([u8; 32]),
    /// In signed chunks, with or without a signed trailer.
    SignedChunks {
        /// Starts from the request's signature.
        signer: Box<ChunkSigner>,
        trailer: bool,
    },
    /// In chunks that are not signed; a trailer follows.
    UnsignedChunks,
}

/// An authenticated request.
#[derive(Clone)]
pub struct Proof {
    pub principal: Arc<Principal>,
    pub payload: Payload,
    pub version: Version,
    /// Whether the signature was in the URL.
    pub presigned: bool,
    /// In seconds since 1970, if the signature includes a time.
    pub signed_at: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AuthError {
    /// There is no signature.
    #[error("Access Denied")]
    Anonymous,
    /// The signature's header or query is malformed.
    #[error(transparent)]
    Claim(#[from] ClaimError),
    #[error("the region '{asked}' is wrong; expecting '{expected}'")]
    WrongRegion {
        asked: String,
        expected: String,
        presigned: bool,
    },
    #[error("incorrect service \"{asked}\". This endpoint belongs to \"{expected}\".")]
    WrongService {
        asked: String,
        expected: String,
        presigned: bool,
    },
    #[error("The difference between the request time and the current time is too large.")]
    TimeSkewed { signed: String, now: u64 },
    #[error("Request is not yet valid")]
    NotYetValid,
    #[error("Request has expired")]
    Expired { at: u64, now: u64 },
    #[error("The AWS Access Key Id you provided does not exist in our records.")]
    UnknownKey(String),
    /// The key cannot be looked up, because the directory is not responding.
    #[error("{0}")]
    Unavailable(String),
    /// An invalid token, either of temporary credentials (STS) or for the HTTP port.
    #[error("The provided token is malformed or otherwise invalid.")]
    Token,
    #[error("The provided token has expired.")]
    TokenExpired,
    #[error(
        "The request signature we calculated does not match the signature you provided. Check your key and signing method."
    )]
    Signature,
    #[error(
        "The request signature we calculated does not match the signature you provided. Check your key and signing method. Signature Version 2 covers Content-Type, Content-MD5 and every x-amz-* header: send those that were signed, and no others."
    )]
    SignatureV2,
    /// These headers were added after signing.
    #[error("There were headers present in the request which were not signed")]
    NotSigned(Vec<String>),
    #[error("Missing required header for this request: x-amz-content-sha256")]
    NoPayloadHash,
    /// A field of a signed form is missing or malformed.
    #[error("Bucket POST must contain a valid field named '{0}'.")]
    FormField(&'static str),
    #[error(
        "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, STREAMING-UNSIGNED-PAYLOAD-TRAILER, STREAMING-AWS4-HMAC-SHA256-PAYLOAD, STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER or a valid sha256 value."
    )]
    PayloadHash,
    /// Signed chunks with ECDSA, or in a presigned URL.
    #[error(
        "A header you provided implies functionality that is not implemented: x-amz-content-sha256: {0}"
    )]
    PayloadUnsupported(String),
    #[error(
        "Signature Version 2 does not support streaming payloads: send the body without chunked signing, or sign with AWS4-HMAC-SHA256."
    )]
    StreamedV2,
}

/// Verifies a request's Version 4 signature. `now` is in seconds since 1970.
///
/// A presigned URL can have a signed header only as a query parameter. The caller must then apply
/// that parameter as the header.
pub fn authenticate(
    head: RequestHead<'_>,
    keys: &dyn KeyLookup,
    expected: ExpectedScope<'_>,
    now: u64,
) -> Result<Proof, AuthError> {
    verify(head, None, keys, expected, now)
}

/// Verifies a request along with its whole body. Clients of services other than S3 sign the body's
/// hash without sending it.
pub fn authenticate_with_body(
    head: RequestHead<'_>,
    body: &[u8],
    keys: &dyn KeyLookup,
    expected: ExpectedScope<'_>,
    now: u64,
) -> Result<Arc<Principal>, AuthError> {
    let hash = hex(&Sha256::digest(body));
    Ok(verify(head, Some(&hash), keys, expected, now)?.principal)
}

/// Like `authenticate`, for a fully buffered body. Clients need not send the hash that they signed.
pub fn authenticate_whole(
    head: RequestHead<'_>,
    body: &[u8],
    keys: &dyn KeyLookup,
    expected: ExpectedScope<'_>,
    now: u64,
) -> Result<Proof, AuthError> {
    let sends_hash = head.headers.contains_key("x-amz-content-sha256");
    let is_presigned = !head.headers.contains_key(http::header::AUTHORIZATION);
    if sends_hash || is_presigned {
        return authenticate(head, keys, expected, now);
    }
    let hash = hex(&Sha256::digest(body));
    verify(head, Some(&hash), keys, expected, now)
}

/// Verifies the signature of a form's policy. `field` gives a field's value by its lower-case name, if it has one. `v2`: whether
/// Signature Version 2 is allowed.
pub fn authenticate_form<'a>(
    field: impl Fn(&str) -> Option<&'a str>,
    keys: &dyn KeyLookup,
    expected: ExpectedScope<'_>,
    v2: bool,
) -> Result<Arc<Principal>, AuthError> {
    let Some(policy) = field("policy") else {
        return Err(AuthError::Anonymous);
    };
    let any = |names: &[&str]| names.iter().any(|name| field(name).is_some());
    if any(&["awsaccesskeyid", "signature"]) {
        if any(&["x-amz-algorithm", "x-amz-credential", "x-amz-signature"]) {
            return Err(ClaimError::Both.into());
        }
        if !v2 {
            return Err(ClaimError::V2TurnedOff.into());
        }
        return signature_v2::authenticate_form(field, policy, keys);
    }
    let need = |name: &'static str| field(name).ok_or(AuthError::FormField(name));
    if need("x-amz-algorithm")? != signature_v4::ALGORITHM {
        return Err(AuthError::FormField("x-amz-algorithm"));
    }
    let credential = need("x-amz-credential")?;
    let (access_key, scope) =
        claim::parse_credential(credential).ok_or(AuthError::FormField("x-amz-credential"))?;
    let date = need("x-amz-date")?;
    if crate::object::dates::parse_amz_date(date).is_none() || !date.starts_with(&scope.date) {
        return Err(AuthError::FormField("x-amz-date"));
    }
    check_scope_of(&scope, expected, true)?;
    let key = access_key::find(keys, &access_key, field("x-amz-security-token"))?;
    let signature = key.signing_key(&scope).sign_policy(policy);
    if !signature.matches(need("x-amz-signature")?) {
        return Err(AuthError::Signature);
    }
    Ok(key.principal().clone())
}

#[cfg(test)]
mod tests;
