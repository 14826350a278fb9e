//! Verifies Version 2 signatures of requests and forms.
//!
//! Order of checks: time, key, signature. The signature covers every `x-amz-*` header, so none can be added.

use std::sync::Arc;

use super::{Lifetime, read, resources, text};
use crate::auth::access_key::{self, KeyLookup};
use crate::auth::authenticate::{AuthError, MAX_SKEW, Payload, Proof, RequestHead};
use crate::auth::claim::Version;
use crate::auth::principal::Principal;
use crate::auth::signature_v4::UNSIGNED_PAYLOAD;
use crate::object::etag::unhex;

/// The parts of a request's target that Version 2 signs, in addition to its path.
#[derive(Clone, Copy)]
pub struct V2RequestTarget<'a> {
    /// The query as it was sent.
    pub query: &'a str,
    /// The bucket in the `Host` header.
    pub bucket: Option<&'a str>,
}

/// Verifies a request's Version 2 signature. `now` is in seconds since 1970.
pub fn authenticate(
    head: RequestHead<'_>,
    target: V2RequestTarget<'_>,
    keys: &dyn KeyLookup,
    now: u64,
) -> Result<Proof, AuthError> {
    let claim = read(head.headers, head.query, now)?;
    match &claim.lifetime {
        Lifetime::At { seconds, written } if seconds.abs_diff(now) > MAX_SKEW => {
            let signed = written.clone();
            return Err(AuthError::TimeSkewed { signed, now });
        }
        Lifetime::Until(at) if *at < now => return Err(AuthError::Expired { at: *at, now }),
        Lifetime::At { .. } | Lifetime::Until(_) => {}
    }
    let said = |name: &str| {
        let value = claim.headers.get(name).filter(|value| !value.is_empty());
        value.map(|value| value.to_str().unwrap_or("?"))
    };
    let payload = match said("x-amz-content-sha256") {
        None | Some(UNSIGNED_PAYLOAD) => Payload::Unsigned,
        Some(word) if word.starts_with("STREAMING-") => return Err(AuthError::StreamedV2),
        Some(word) => Payload::Sha256(unhex(word).ok_or(AuthError::PayloadHash)?),
    };
    let key = access_key::find(keys, &claim.access_key, said("x-amz-security-token"))?;
    let resources =
        resources(head.path, target.query, target.bucket).map_err(|_| AuthError::SignatureV2)?;
    let good = |date: &String| {
        resources.iter().any(|resource| {
            let text = text(head.method, &claim.headers, date, resource);
            key.sign_v2(&text).matches(&claim.signature)
        })
    };
    if !claim.dates.iter().any(good) {
        return Err(AuthError::SignatureV2);
    }
    Ok(Proof {
        principal: key.principal().clone(),
        payload,
        version: Version::V2,
        presigned: matches!(claim.lifetime, Lifetime::Until(_)),
        signed_at: match claim.lifetime {
            Lifetime::At { seconds, .. } => Some(seconds),
            Lifetime::Until(_) => None,
        },
    })
}

/// Verifies the signature of a form's policy. `field` gives a field's value by its lower-case name.
pub fn authenticate_form<'a>(
    field: impl Fn(&str) -> Option<&'a str>,
    policy: &str,
    keys: &dyn KeyLookup,
) -> Result<Arc<Principal>, AuthError> {
    let need = |name: &'static str| field(name).ok_or(AuthError::FormField(name));
    let (access_key, signature) = (need("awsaccesskeyid")?, need("signature")?);
    let key = access_key::find(keys, access_key, field("x-amz-security-token"))?;
    if !key.sign_v2(policy.as_bytes()).matches(signature) {
        return Err(AuthError::Signature);
    }
    Ok(key.principal().clone())
}
