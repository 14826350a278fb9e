//! Basic authentication: access key and secret key as user name and password, as `curl -u` sends
//! them.
//!
//! Always true: the secret is compared in constant time. It is sent in the clear, so the caller
//! must ensure that it cannot be read in transit (`http/kv/caller`).

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use zeroize::Zeroizing;

use super::access_key::KeyLookup;
use super::authenticate::AuthError;
use super::principal::Principal;

/// The request's user name and password, in base64.
pub fn of_headers(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(AUTHORIZATION)?.to_str().ok()?;
    let (kind, credentials) = value.trim().split_once(' ')?;
    kind.eq_ignore_ascii_case("basic")
        .then(|| credentials.trim())
}

/// Returns the principal for these credentials, or `AuthError::Signature` if the secret is wrong.
pub fn authenticate(credentials: &str, keys: &dyn KeyLookup) -> Result<Arc<Principal>, AuthError> {
    let decoded = BASE64
        .decode(credentials)
        .map_err(|_| AuthError::Signature)?;
    let decoded = Zeroizing::new(decoded);
    let text = std::str::from_utf8(&decoded).map_err(|_| AuthError::Signature)?;
    let (access_key, secret) = text.split_once(':').ok_or(AuthError::Signature)?;
    check(access_key, secret, keys)
}

/// Returns the key's principal if the secret is correct.
pub fn check(
    access_key: &str,
    secret: &str,
    keys: &dyn KeyLookup,
) -> Result<Arc<Principal>, AuthError> {
    let key = keys.get(access_key);
    let key = key.ok_or_else(|| AuthError::UnknownKey(access_key.to_owned()))?;
    match key.has_secret(secret) {
        true => Ok(key.principal().clone()),
        false => Err(AuthError::Signature),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::auth::access_key::KeyStore;

    #[test]
    fn only_the_exact_secret_authenticates() {
        let keys = KeyStore::new();
        keys.put("ALICE", "se:cret", Principal::root("ALICE"));
        let opens = |text: &str| authenticate(&BASE64.encode(text), &keys).map(drop);
        assert_eq!(opens("ALICE:se:cret"), Ok(()));
        assert_eq!(
            opens("BOB:se:cret"),
            Err(AuthError::UnknownKey("BOB".into()))
        );
        for wrong in [
            "ALICE:",
            "ALICE:se",
            "ALICE:se:cret ",
            "ALICE:SE:CRET",
            "ALICE",
        ] {
            assert_eq!(opens(wrong), Err(AuthError::Signature), "{wrong}");
        }
        assert_eq!(
            authenticate("no base64", &keys).map(drop),
            Err(AuthError::Signature)
        );
    }
}
