//! Verifies the signature of a request: Version 4 here, Version 2 in `signature_v2`.
//!
//! Order of checks: time, scope, key, signature, unsigned headers. Always true:
//! * a `Proof` is returned only for a valid signature;
//! * every `x-amz-*` header is signed, except a few that have no effect, so an added header cannot
//!   turn a signed PUT into a copy;
//! * the header that says how the body is verified is also signed, and an unknown value is
//!   rejected.

use std::sync::Arc;

use http::{HeaderMap, Method};
use sha2::{Digest, Sha256};

use crate::auth::access_key::{self, KeyLookup};
use crate::auth::canonical::{self, CanonicalRequest};
use crate::auth::claim::{self, ClaimError, V4Claim, Version};
use crate::auth::principal::Principal;
use crate::auth::signature_v2;
use crate::auth::signature_v4::{
    self, ChunkSigner, STREAMING_SIGNED, STREAMING_SIGNED_TRAILER, STREAMING_UNSIGNED_TRAILER,
    SigningScope, UNSIGNED_PAYLOAD,
};
use crate::object::etag::{hex, unhex};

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

/// `body_hash` is the hash of the received body. Without it, the request specifies how its body is
/// verified.
fn verify(
    head: RequestHead<'_>,
    body_hash: Option<&str>,
    keys: &dyn KeyLookup,
    expected: ExpectedScope<'_>,
    now: u64,
) -> Result<Proof, AuthError> {
    let claim = claim::read(head.headers, head.query)?.ok_or(AuthError::Anonymous)?;
    check_time(&claim, now)?;
    check_scope(&claim, expected)?;
    let token = claim::session_token(head.headers, head.query).map_err(|_| AuthError::Token)?;
    let payload_word = match body_hash {
        Some(hash) => hash,
        None => payload_word(head, &claim)?,
    };
    let key = access_key::find(keys, &claim.access_key, token)?;
    let signing_key = key.signing_key(&claim.scope);

    let query = canonical::query(head.query, "X-Amz-Signature");
    let sign = |path: &str, query: &str, keeps_tabs: bool| {
        let request = CanonicalRequest {
            method: head.method,
            path,
            query,
            headers: head.headers,
            signed_headers: &claim.signed_headers,
            payload: payload_word,
            keeps_tabs,
        };
        let signature = signing_key.sign_request(&claim.amz_date, &claim.scope, &request.hash()?);
        signature.matches(&claim.signature).then_some(signature)
    };
    // Some clients sign the path as they send it, others its canonical form. Both name the same resource.
    let path = canonical::path(head.path).map_err(|_| AuthError::Signature)?;
    let sign_paths = |keeps_tabs| {
        sign(&path, &query, keeps_tabs).or_else(|| {
            let as_sent = head.path != path;
            as_sent
                .then(|| sign(head.path, &query, keeps_tabs))
                .flatten()
        })
    };
    let sign_as_go = || {
        let by_name = canonical::query_by_name(head.query, "X-Amz-Signature");
        let differs = by_name != query;
        differs.then(|| sign(&path, &by_name, false)).flatten()
    };
    let has_tabs = || {
        head.headers
            .values()
            .any(|value| value.as_bytes().contains(&b'\t'))
    };
    let signature = sign_paths(false)
        .or_else(|| has_tabs().then(|| sign_paths(true)).flatten())
        .or_else(sign_as_go)
        .ok_or(AuthError::Signature)?;

    let not_signed = unsigned_headers(head.headers, &claim.signed_headers);
    if !not_signed.is_empty() {
        return Err(AuthError::NotSigned(not_signed));
    }
    let streaming = |trailer| Payload::SignedChunks {
        signer: Box::new(ChunkSigner::new(
            signing_key.clone(),
            &claim.amz_date,
            &claim.scope,
            signature.clone(),
        )),
        trailer,
    };
    let presigned = claim.expires.is_some();
    let payload = match payload_word {
        UNSIGNED_PAYLOAD => Payload::Unsigned,
        word if presigned && word.starts_with("STREAMING-") => {
            return Err(AuthError::PayloadUnsupported(word.to_owned()));
        }
        STREAMING_SIGNED => streaming(false),
        STREAMING_SIGNED_TRAILER => streaming(true),
        STREAMING_UNSIGNED_TRAILER => Payload::UnsignedChunks,
        word if word.starts_with("STREAMING-AWS4-ECDSA-") => {
            return Err(AuthError::PayloadUnsupported(word.to_owned()));
        }
        word => Payload::Sha256(unhex(word).ok_or(AuthError::PayloadHash)?),
    };
    Ok(Proof {
        principal: key.principal().clone(),
        payload,
        version: Version::V4,
        presigned,
        signed_at: Some(claim.signed_at),
    })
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

fn check_time(claim: &V4Claim, now: u64) -> Result<(), AuthError> {
    match claim.expires {
        None if claim.signed_at.abs_diff(now) > MAX_SKEW => Err(AuthError::TimeSkewed {
            signed: claim.amz_date.clone(),
            now,
        }),
        None => Ok(()),
        Some(_) if claim.signed_at > now + MAX_SKEW => Err(AuthError::NotYetValid),
        Some(expires) if claim.signed_at + expires < now => Err(AuthError::Expired {
            at: claim.signed_at + expires,
            now,
        }),
        Some(_) => Ok(()),
    }
}

fn check_scope(claim: &V4Claim, expected: ExpectedScope<'_>) -> Result<(), AuthError> {
    check_scope_of(&claim.scope, expected, claim.expires.is_some())
}

fn check_scope_of(
    scope: &SigningScope,
    expected: ExpectedScope<'_>,
    presigned: bool,
) -> Result<(), AuthError> {
    if let Some(region) = expected.region
        && !scope.region.is_empty()
        && scope.region != region
    {
        let (asked, expected) = (scope.region.clone(), region.to_owned());
        return Err(AuthError::WrongRegion {
            asked,
            expected,
            presigned,
        });
    }
    if scope.service != expected.service {
        let (asked, expected) = (scope.service.clone(), expected.service.to_owned());
        return Err(AuthError::WrongService {
            asked,
            expected,
            presigned,
        });
    }
    Ok(())
}

/// Returns the last line of the canonical request: the payload hash or a keyword. A presigned
/// request can carry it in the header, in the query, or not at all.
fn payload_word<'a>(head: RequestHead<'a>, claim: &V4Claim) -> Result<&'a str, AuthError> {
    let in_header = match head.headers.get("x-amz-content-sha256") {
        Some(value) => Some(value.to_str().map_err(|_| AuthError::PayloadHash)?),
        None => None,
    };
    if claim.expires.is_none() {
        return in_header.ok_or(AuthError::NoPayloadHash);
    }
    let in_query = head
        .query
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case("x-amz-content-sha256"));
    Ok(in_header
        .or(in_query.map(|(_, value)| value.as_str()))
        .unwrap_or(UNSIGNED_PAYLOAD))
}

fn unsigned_headers(headers: &HeaderMap, signed: &str) -> Vec<String> {
    let empty_token = |name: &str| {
        name == "x-amz-security-token" && headers.get(name).is_some_and(|v| v.is_empty())
    };
    let names = headers.keys().map(|name| name.as_str());
    let amz = names.filter(|name| {
        name.starts_with("x-amz-") && !UNSIGNED_ALLOWED.contains(name) && !empty_token(name)
    });
    amz.filter(|name| !signed.split(';').any(|s| s == *name))
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
mod tests;
