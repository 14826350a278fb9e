//! Authenticates an admin call and decrypts its body.
//!
//! Always true:
//! * a key is derived only for callers with a valid signature;
//! * keys are derived one at a time and off the socket threads, because each takes 64 MiB and
//!   significant CPU time.

use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use minikv_base::env::{random, task};
use minikv_model::auth::access_key::{AccessKey, KeyLookup};
use minikv_model::auth::authenticate::{
    AuthError, ExpectedScope, Payload, RequestHead, authenticate,
};
use minikv_model::auth::body_key::{BodyKey, Derivation};
use minikv_model::auth::canonical;
use minikv_service::ops::OpContext;
use sha2::{Digest, Sha256};
use tokio::sync::Semaphore;

use super::AdminQuery;
use super::encrypted_body::{Sealed, seal};
use super::port::MinioAdminError;
use crate::error::WireError;
use crate::request_body::{Leftover, RequestBody};

const MAX_BODY_BYTES: usize = 1 << 20;

/// The key that signed a request, the query and the body.
pub async fn verified(
    parts: &Parts,
    leftover: &Leftover,
    ctx: &OpContext,
) -> Result<(Arc<AccessKey>, AdminQuery, Bytes), WireError> {
    let token = parts.headers.get("x-amz-security-token");
    if token.is_some_and(|token| !token.is_empty()) {
        let words = "Temporary credentials cannot be used with MinIO's admin API; use a permanent access key.";
        return Err(WireError::bad("InvalidToken", words));
    }
    let bad_uri = |_| WireError::bad("InvalidURI", "Couldn't parse the specified URI.");
    let query = canonical::query_pairs(parts.uri.query().unwrap_or_default()).map_err(bad_uri)?;
    let head = RequestHead {
        method: &parts.method,
        path: parts.uri.path(),
        query: &query,
        headers: &parts.headers,
    };
    let expected = ExpectedScope {
        service: "s3",
        region: ctx.required_region(),
    };
    let check = |keys: &dyn KeyLookup| {
        let proof = authenticate(head, keys, expected, ctx.now())?;
        let access_key = &proof.principal.access_key;
        let key = keys.get(access_key);
        let key = key.ok_or_else(|| AuthError::UnknownKey(access_key.to_string()))?;
        Ok((proof, key))
    };
    let (proof, key) = ctx
        .identities()
        .verify(check)
        .await
        .map_err(|error| WireError::from_signature(error, head))?;
    ctx.rates().take(&proof.principal)?;
    let body = match leftover.take_body() {
        Some(client) => {
            let body = RequestBody::new(client, None, None, leftover.clone());
            let collected = body.collect(MAX_BODY_BYTES).await?;
            let too_large = "The body is larger than 1 MiB.";
            collected
                .ok_or_else(|| WireError::bad("EntityTooLarge", too_large))?
                .0
        }
        None => Bytes::new(),
    };
    match proof.payload {
        Payload::Sha256(signed) if Sha256::digest(&body)[..] == signed[..] => {
            Ok((key, AdminQuery(query), body))
        }
        _ => Err(WireError::invalid(
            "x-amz-content-sha256 must be the SHA-256 of the body",
        )),
    }
}

async fn derived(key: &Arc<AccessKey>, derivation: Derivation, salt: [u8; 32]) -> BodyKey {
    static TURN: Semaphore = Semaphore::const_new(1);
    // The semaphore is never closed. The permit is held until the work ends, even if the client
    // disconnects.
    let turn = TURN.acquire().await;
    let key = key.clone();
    task::blocking(move || {
        let _turn = turn;
        key.body_key(derivation, &salt)
    })
    .await
}

pub async fn decrypted(key: &Arc<AccessKey>, body: Bytes) -> Result<Vec<u8>, MinioAdminError> {
    let unreadable = |error| MinioAdminError::invalid(format!("the body cannot be read: {error}"));
    let sealed = Sealed::read(&body).map_err(unreadable)?;
    let key = derived(key, sealed.derivation, *sealed.salt).await;
    sealed.open(&key).map_err(unreadable)
}

pub async fn encrypted(key: &Arc<AccessKey>, text: &[u8]) -> Vec<u8> {
    let (mut salt, mut nonce) = ([0; 32], [0; 8]);
    random::fill(&mut salt);
    random::fill(&mut nonce);
    let key = derived(key, Derivation::Argon2id, salt).await;
    seal(text, &key, &salt, nonce)
}
