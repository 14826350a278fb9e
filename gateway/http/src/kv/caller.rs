//! Authenticates key-value requests, and determines how their bodies are verified.
//!
//! ```text
//!   Basic             access key and secret key, only over HTTPS or from this machine
//!   Bearer            a token from `minikv access-key token`, same restriction
//!   cookie            a console session, same restriction
//!   AWS4-HMAC-SHA256  a signature for the service `minikv`, from anywhere; temporary credentials work too
//!   nothing           an anonymous user: a bucket policy may allow public access
//! ```
//! Always true:
//! * the server never prompts for credentials (`WWW-Authenticate`), because a browser would cache
//!   them and send them for any page;
//! * a request from a web page of another origin is rejected, regardless of its credentials.
//!
//! Elsewhere: authorization (`ops/authorize`).

use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use minikv_model::auth::authenticate::{
    AuthError, ExpectedScope, Payload, Proof, RequestHead, authenticate, authenticate_whole,
};
use minikv_model::auth::bearer::{self, Audience};
use minikv_model::auth::caller::{Caller, RequestFacts, SignatureInfo, Transport};
use minikv_model::auth::principal::Principal;
use minikv_model::auth::{absent_headers, access_key, basic, canonical, claim};
use minikv_model::object::checksum::Claims;
use minikv_service::ops::public_owner;
use minikv_service::tenancy::rates::RequestCost;
use minikv_service::tenancy::request_memory::MemoryNeed;

use super::KvErrorResponse;
use super::anonymous_port::KvPortPrincipal;
use super::request::{MAX_DOCUMENT, claims};
use crate::access_error;
use crate::body::Upload;
use crate::console_token;
use crate::gate;
use crate::peer;
use crate::state::HttpState;

/// A caller and the checksums that it claims for the body.
pub struct KvCaller {
    pub caller: Caller,
    pub claims: Claims,
}

struct VerifiedIdentity {
    principal: Arc<Principal>,
    signature: Option<SignatureInfo>,
    /// SHA-256 of the body, if it is signed.
    payload: Option<[u8; 32]>,
}

impl VerifiedIdentity {
    fn by_secret(principal: Arc<Principal>) -> VerifiedIdentity {
        VerifiedIdentity {
            principal,
            signature: None,
            payload: None,
        }
    }
}

/// Authenticates a request. `upload` is the body, if a signature can cover it. It is `None` for
/// gRPC, whose clients cannot sign.
pub async fn ask(
    state: &HttpState,
    parts: &Parts,
    upload: Option<&Upload>,
) -> Result<KvCaller, KvErrorResponse> {
    admit(state, parts, upload, "").await
}

/// Like `ask`, for a call whose S3 operation name is `api`.
pub(crate) async fn admit(
    state: &HttpState,
    parts: &Parts,
    upload: Option<&Upload>,
    api: &str,
) -> Result<KvCaller, KvErrorResponse> {
    refuse_other_origins(&parts.headers)?;
    let query = canonical::query_pairs(parts.uri.query().unwrap_or_default());
    let query = query.map_err(|error| KvErrorResponse::invalid(error.to_string()))?;
    let now = gate::now();
    let proven = prove(state, parts, &query, upload, now).await?;
    let bucket = || Some(super::request::name(parts).ok()?.bucket);
    let owner = public_owner(&state.operations, &proven.principal, bucket).await;
    let rates = state.operations.rates();
    let admitted = rates
        .admit(parts, &proven.principal, owner, cost(api))
        .await;
    admitted.map_err(|error| {
        let seconds = error.0.as_secs() + 1;
        KvErrorResponse::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "SlowDown",
            error.to_string(),
        )
        .retry_after(seconds)
    })?;
    let mut headers = effective_headers(&parts.headers, &query);
    // Only the S3 port checks whether the pass of a move has expired.
    headers.remove(minikv_model::object::moving::HEADER);
    let claims = Claims {
        payload: proven.payload,
        ..claims(&headers)?
    };
    let port_has_tls =
        state.gate.speaks_tls() && parts.extensions.get::<KvPortPrincipal>().is_none();
    let (tls, tls_version) = Transport::of(&parts.extensions, port_has_tls);
    let facts = RequestFacts {
        headers,
        query,
        address: peer::client_address(&parts.extensions),
        tls,
        tls_version,
        region: state.operations.region_name(),
        now,
        signature: proven.signature,
    };
    Ok(KvCaller {
        caller: Caller::new(proven.principal, facts),
        claims,
    })
}

fn cost(api: &str) -> RequestCost {
    match api {
        "GetObjects" | "PutObjects" | "ListObjectsV2" => RequestCost::ManyKeys,
        _ => RequestCost::OneKey,
    }
}

/// The headers, including those in a presigned URL, without secrets.
fn effective_headers(headers: &HeaderMap, query: &[(String, String)]) -> HeaderMap {
    let mut headers = headers.clone();
    absent_headers::apply_query(&mut headers, query);
    headers.remove(http::header::AUTHORIZATION);
    headers.remove("x-amz-security-token");
    headers.remove(http::header::COOKIE);
    headers
}

/// Rejects requests from web pages of another origin. Otherwise another site's page could abuse the
/// access that the browser or its machine has to this server.
pub(super) fn refuse_other_origins(headers: &HeaderMap) -> Result<(), KvErrorResponse> {
    if peer::is_foreign_origin(headers) {
        let what = "web pages of other origins may not use this API";
        return Err(KvErrorResponse::denied("ForeignOrigin", what).fix(
            "send the request from a program, or have the page use the S3 port (see cors-origins)",
        ));
    }
    Ok(())
}

async fn prove(
    state: &HttpState,
    parts: &Parts,
    query: &[(String, String)],
    upload: Option<&Upload>,
    now: u64,
) -> Result<VerifiedIdentity, KvErrorResponse> {
    if let Some(KvPortPrincipal(who)) = parts.extensions.get() {
        return Ok(VerifiedIdentity::by_secret(who.clone()));
    }
    let failed = |cause: AuthError| KvErrorResponse::of_auth(access_error::refused(&cause));
    if let Some(token) = console_token::token(parts).map_err(KvErrorResponse::of_auth)? {
        let token = (Audience::Console, token.as_str());
        let who = state.gate.check_token(parts, query, token, now).await;
        return Ok(VerifiedIdentity::by_secret(
            who.map_err(KvErrorResponse::of_auth)?,
        ));
    }
    let version = claim::version(&parts.headers, query);
    if version.map_err(|cause| failed(cause.into()))?.is_none() {
        return Ok(VerifiedIdentity::by_secret(Principal::nobody().clone()));
    }
    let gate = &state.gate;
    if let Some(credentials) = basic::of_headers(&parts.headers) {
        if !gate.is_private(parts) {
            let what = "secret keys are accepted only over HTTPS or from this machine, because they could be intercepted; this one may now be compromised";
            return Err(KvErrorResponse::denied("AccessDenied", what)
                .fix("start the server with --tls auto, or sign the request; then run minikv access-key rotate KEY"));
        }
        let identities = state.operations.identities();
        let who = identities.verify(|keys| basic::authenticate(credentials, keys));
        let who = who.await.map_err(|cause| match cause {
            AuthError::UnknownKey(key) => {
                let what = format!("access key {} does not exist", access_key::beginning(&key));
                KvErrorResponse::denied("InvalidAccessKeyId", what).fix("minikv access-key ls")
            }
            AuthError::Signature => {
                let what = "incorrect secret key for this access key";
                KvErrorResponse::denied("SignatureDoesNotMatch", what)
                    .fix("curl -u $AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY")
            }
            cause => failed(cause),
        })?;
        return Ok(VerifiedIdentity::by_secret(who));
    }
    if let Some(token) = bearer::of_headers(&parts.headers) {
        let token = (Audience::Port, token);
        let who = gate.check_token(parts, query, token, now).await;
        return Ok(VerifiedIdentity::by_secret(
            who.map_err(KvErrorResponse::of_auth)?,
        ));
    }
    let Some(upload) = upload else {
        let what = "gRPC accepts an access key with its secret (Basic) or a token (Bearer), but not a signature";
        return Err(KvErrorResponse::denied("AccessDenied", what).fix("minikv access-key token"));
    };
    let proof = verify(state, parts, query, upload, now).await?;
    let payload = match proof.payload {
        Payload::Sha256(hash) => Some(hash),
        Payload::Unsigned => None,
        Payload::SignedChunks { .. } | Payload::UnsignedChunks => {
            let what = "aws-chunked bodies are supported only on the S3 port";
            return Err(
                KvErrorResponse::invalid(what).fix("x-amz-content-sha256: UNSIGNED-PAYLOAD")
            );
        }
    };
    Ok(VerifiedIdentity {
        payload,
        signature: Some(SignatureInfo {
            version: proof.version,
            kind: match proof.presigned {
                true => "REST-QUERY-STRING",
                false => "REST-HEADER",
            },
            signed_at: proof.signed_at,
        }),
        principal: proof.principal,
    })
}

/// Verifies a Signature Version 4 request.
async fn verify(
    state: &HttpState,
    parts: &Parts,
    query: &[(String, String)],
    upload: &Upload,
    now: u64,
) -> Result<Proof, KvErrorResponse> {
    let head = RequestHead {
        method: &parts.method,
        path: parts.uri.path(),
        query,
        headers: &parts.headers,
    };
    let expected = ExpectedScope {
        service: "minikv",
        region: None,
    };
    let identities = state.operations.identities();
    let says_hash = parts.headers.contains_key("x-amz-content-sha256");
    let is_presigned = !parts.headers.contains_key(http::header::AUTHORIZATION);
    let proof = match says_hash || is_presigned {
        true => {
            let check = |keys: &dyn access_key::KeyLookup| authenticate(head, keys, expected, now);
            identities.verify_with_sessions(check).await
        }
        // The hash of the body was signed and not sent, so the whole body is needed to verify the signature.
        false => {
            let need = if parts.method == http::Method::PUT {
                MemoryNeed::body
            } else {
                MemoryNeed::document
            };
            upload.reserve(MAX_DOCUMENT, need).await?;
            let body = upload.take_whole(MAX_DOCUMENT).await;
            let body = body.map_err(|error| KvErrorResponse::invalid(error.to_string()))?;
            let body = body.ok_or_else(|| {
                let what =
                    "a signed body larger than 1 MiB requires the x-amz-content-sha256 header";
                KvErrorResponse::invalid(what).fix("x-amz-content-sha256: UNSIGNED-PAYLOAD")
            })?;
            let check = |keys: &dyn access_key::KeyLookup| {
                authenticate_whole(head, &body, keys, expected, now)
            };
            identities.verify_with_sessions(check).await
        }
    };
    proof.map_err(|cause| KvErrorResponse::of_auth(access_error::from_signature(&cause, head)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_same_origin_pages_are_allowed() {
        let may = |origin: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(http::header::HOST, "localhost:9001".parse().unwrap());
            headers.insert(http::header::ORIGIN, origin.parse().unwrap());
            refuse_other_origins(&headers).is_ok()
        };
        assert!(may("http://localhost:9001") && may("https://LOCALHOST:9001"));
        for other in [
            "null",
            "http://localhost",
            "http://localhost:9001.evil.example",
            "http://evil.example",
            "localhost:9001",
            "",
        ] {
            assert!(!may(other), "{other}");
        }
        assert!(refuse_other_origins(&HeaderMap::new()).is_ok());
    }
}
