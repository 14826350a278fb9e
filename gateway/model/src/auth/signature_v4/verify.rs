//! Verifies the Version 4 signature of a request.
//!
//! Order of checks: time, scope, key, signature, unsigned headers. Always true:
//! * a `Proof` is returned only for a valid signature;
//! * every `x-amz-*` header is signed, except a few that have no effect, so an added header cannot
//!   turn a signed PUT into a copy;
//! * the value that says how the body is verified is also signed, and an unknown one is rejected.
//!
//! Elsewhere: signed headers that did not arrive (`absent_headers`).

use http::HeaderMap;
use http::header::CONTENT_LENGTH;

use super::{
    ChunkSigner, EMPTY_SHA256, STREAMING_SIGNED, STREAMING_SIGNED_TRAILER,
    STREAMING_UNSIGNED_TRAILER, SigningKey, SigningScope, UNSIGNED_PAYLOAD, V4Signature,
};
use crate::auth::absent_headers;
use crate::auth::access_key::{self, KeyLookup};
use crate::auth::authenticate::{
    AuthError, ExpectedScope, MAX_SKEW, Payload, Proof, RequestHead, UNSIGNED_ALLOWED,
};
use crate::auth::canonical::{self, CanonicalRequest};
use crate::auth::claim::{self, V4Claim, Version};
use crate::object::etag::unhex;
use crate::object::header_search;

/// `body_hash` is the hash of the received body. Without it, the request specifies how its body is
/// verified.
pub(in crate::auth) fn verify(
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

    let matching =
        |head: RequestHead<'_>| matching_signature(head, &claim, &signing_key, payload_word);
    let (signature, is_length_assumed) = match matching(head) {
        Some(signature) => (signature, false),
        None => {
            let headers = &absent_headers::restore(head, &claim.signed_headers)
                .ok_or(AuthError::Signature)?;
            (
                matching(RequestHead { headers, ..head }).ok_or(AuthError::Signature)?,
                headers.get(CONTENT_LENGTH) != head.headers.get(CONTENT_LENGTH),
            )
        }
    };

    let not_signed = unsigned_headers(head.headers, &claim.signed_headers, payload_word);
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
    // In HTTP/2, a request without a length can still have a body.
    let body_word = if is_length_assumed {
        EMPTY_SHA256
    } else {
        payload_word
    };
    if is_length_assumed && ![UNSIGNED_PAYLOAD, EMPTY_SHA256].contains(&payload_word) {
        return Err(AuthError::Signature);
    }
    let payload = match body_word {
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

/// The claimed signature, if it matches the request in any form that clients sign.
fn matching_signature(
    head: RequestHead<'_>,
    claim: &V4Claim,
    signing_key: &SigningKey,
    payload_word: &str,
) -> Option<V4Signature> {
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
    let path = canonical::path(head.path).ok()?;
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
    sign_paths(false)
        .or_else(|| has_tabs().then(|| sign_paths(true)).flatten())
        .or_else(sign_as_go)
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

pub(in crate::auth) fn check_scope_of(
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
    let in_header = match header_search::find(head.headers, "x-amz-content-sha256") {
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

fn unsigned_headers(headers: &HeaderMap, signed: &str, payload_word: &str) -> Vec<String> {
    let is_only = |name: &str, value: &str| headers.get_all(name).iter().all(|sent| sent == value);
    let may_be_unlisted = |name: &str| match name {
        "x-amz-security-token" => is_only(name, ""),
        // The last line of the canonical request covers it.
        "x-amz-content-sha256" => is_only(name, payload_word),
        _ => UNSIGNED_ALLOWED.contains(&name),
    };
    let names = headers.keys().map(|name| name.as_str());
    names
        .filter(|name| name.starts_with("x-amz-") && !signed.split(';').any(|s| s == *name))
        .filter(|name| !may_be_unlisted(name))
        .map(str::to_owned)
        .collect()
}
