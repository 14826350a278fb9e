//! Access keys: their principals and secrets.
//!
//! ```text
//!   fixed         root, users from the config file, the demo: always current
//!   remembered    cached directory users, as of when their key was read (`tenancy::identity`)
//! ```
//! Always true:
//! * a secret is never printed, and leaves this file only as a signature or a derived key;
//! * a fixed key takes precedence over a cached one, so the operator who writes the config file
//!   always has access, and their key cannot be taken over by creating another with the same name.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::{HeaderMap, Method, Uri};
use parking_lot::{Mutex, RwLock};
use secrecy::{ExposeSecret, SecretString};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

use super::authenticate::AuthError;
use super::bearer;
use super::body_key::{BodyKey, Derivation};
use super::principal::{Principal, PrincipalRole};
use super::session::SessionKey;
use super::signature_v2;
use super::signature_v4::{SignError, Signer, SigningKey, SigningScope};
use crate::object::encryption::keys::MasterKey;

/// Truncates an unauthenticated access key for display, because people paste secrets into the wrong
/// field.
pub fn beginning(claimed: &str) -> String {
    let all = claimed.chars().count();
    let start: String = claimed.chars().take(8.min(all / 2)).collect();
    format!("{start}…")
}

pub struct AccessKey {
    principal: Arc<Principal>,
    secret: Arc<Secret>,
}

struct Secret {
    text: SecretString,
    /// The last derived signing key. It changes once a day, and deriving it costs a tenth as much
    /// as serving a small request.
    derived: Mutex<Option<(SigningScope, SigningKey)>>,
    /// Whether it has signed a request since the last `KeyStore::take_used`.
    is_used: AtomicBool,
}

impl AccessKey {
    pub fn new(principal: Principal, secret: SecretString) -> AccessKey {
        AccessKey {
            principal: Arc::new(principal),
            secret: Arc::new(Secret {
                text: secret,
                derived: Mutex::new(None),
                is_used: AtomicBool::new(false),
            }),
        }
    }

    /// The same secret with an updated principal.
    pub fn with_principal(&self, principal: Principal) -> AccessKey {
        AccessKey {
            principal: Arc::new(principal),
            secret: self.secret.clone(),
        }
    }

    pub fn principal(&self) -> &Arc<Principal> {
        &self.principal
    }

    /// Records that the key produced a valid signature.
    pub fn mark_used(&self) {
        // Load first to avoid cache line contention between cores.
        if !self.secret.is_used.load(Ordering::Relaxed) {
            self.secret.is_used.store(true, Ordering::Relaxed);
        }
    }

    fn take_used(&self) -> bool {
        self.secret.is_used.swap(false, Ordering::Relaxed)
    }

    pub fn signing_key(&self, scope: &SigningScope) -> SigningKey {
        let mut derived = self.secret.derived.lock();
        match &*derived {
            Some((for_scope, key)) if for_scope == scope => key.clone(),
            _ => {
                let key = SigningKey::derive(self.secret.text.expose_secret(), scope);
                *derived = Some((scope.clone(), key.clone()));
                key
            }
        }
    }

    /// Signs with Signature Version 2.
    pub fn sign_v2(&self, text: &[u8]) -> signature_v2::V2Signature {
        signature_v2::V2Signature::of(self.secret.text.expose_secret(), text)
    }

    /// Checks in constant time whether a token for the HTTP port was signed with this key.
    pub(crate) fn has_signed(&self, token: &[u8], signature: &[u8]) -> bool {
        bearer::is_signed(self.secret.text.expose_secret(), token, signature)
    }

    /// Checks the secret in constant time, regardless of length.
    pub fn has_secret(&self, secret: &str) -> bool {
        let digest = |text: &str| Sha256::digest(text);
        let own = digest(self.secret.text.expose_secret());
        own.ct_eq(&digest(secret)).into()
    }

    /// The key that signs sessions created from this access key.
    pub(crate) fn session_key(&self, master: &MasterKey) -> SessionKey {
        let (access_key, secret) = (&self.principal.access_key, &self.secret.text);
        SessionKey::derive(master, access_key, secret.expose_secret())
    }

    /// Signs a request that the server sends to its own admin port on the holder's behalf.
    /// `payload` is the hex SHA-256 of the body.
    pub fn sign_admin(
        &self,
        method: &Method,
        uri: &Uri,
        headers: &mut HeaderMap,
        payload: &str,
        now: u64,
    ) -> Result<(), SignError> {
        let signer = Signer {
            access_key: &self.principal.access_key,
            secret_key: self.secret.text.expose_secret(),
            region: "us-east-1",
            service: "minikv",
        };
        signer.sign(method, uri, headers, payload, now).map(drop)
    }

    /// Returns the path and query of a presigned S3 request that anyone may send on the holder's
    /// behalf for `expires` seconds.
    pub fn presign(
        &self,
        request: &http::request::Parts,
        region: &str,
        expires: u64,
        now: u64,
    ) -> Result<String, SignError> {
        let signer = Signer {
            access_key: &self.principal.access_key,
            secret_key: self.secret.text.expose_secret(),
            region,
            service: "s3",
        };
        let (method, uri) = (&request.method, &request.uri);
        signer.presign(method, uri, &request.headers, expires, now)
    }

    /// Derives the key for bodies that the holder encrypts with its secret.
    pub fn body_key(&self, derivation: Derivation, salt: &[u8; 32]) -> BodyKey {
        derivation.derive(self.secret.text.expose_secret(), salt)
    }
}

impl fmt::Debug for AccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessKey")
            .field("principal", &self.principal)
            .finish_non_exhaustive()
    }
}

/// Looks up the key for a signature.
pub trait KeyLookup {
    fn get(&self, access_key: &str) -> Option<Arc<AccessKey>>;

    /// The key for a session token. Fails where sessions are not accepted.
    fn of_session(&self, _access_key: &str, _token: &str) -> Result<Arc<AccessKey>, AuthError> {
        Err(AuthError::Token)
    }
}

/// Finds the key that a signature refers to. `token` is the request's session token; an empty one
/// is ignored.
pub fn find(
    keys: &dyn KeyLookup,
    access_key: &str,
    token: Option<&str>,
) -> Result<Arc<AccessKey>, AuthError> {
    match token.filter(|token| !token.is_empty()) {
        Some(token) => keys.of_session(access_key, token),
        None => {
            let key = keys.get(access_key);
            key.ok_or_else(|| AuthError::UnknownKey(access_key.to_owned()))
        }
    }
}

/// Maximum number of cached directory keys. When it is exceeded, the cache is cleared and keys are
/// reloaded on use.
const MAX_REMEMBERED: usize = 10_000;

#[derive(Default, Debug)]
pub struct KeyStore {
    keys: RwLock<HashMap<String, Arc<AccessKey>>>,
    remembered: RwLock<BTreeMap<String, Arc<AccessKey>>>,
    /// Keys that were used and have since been evicted.
    left: Mutex<Vec<String>>,
    /// Display names by canonical id.
    names: RwLock<HashMap<String, String>>,
}

impl KeyStore {
    pub fn new() -> KeyStore {
        KeyStore::default()
    }

    /// Adds a key, or replaces its secret and owner.
    pub fn put(&self, access_key: &str, secret_key: &str, principal: Principal) {
        let key = AccessKey::new(principal, SecretString::from(secret_key));
        self.keys
            .write()
            .insert(access_key.to_owned(), Arc::new(key));
    }

    /// The display name of an owner.
    pub fn name_of(&self, canonical_id: &str) -> Option<String> {
        self.names.read().get(canonical_id).cloned()
    }

    /// Sets the display name of an owner.
    pub fn name(&self, canonical_id: &str, display_name: &str) {
        self.names
            .write()
            .insert(canonical_id.to_owned(), display_name.to_owned());
    }

    /// Removes a key. Requests in progress are not affected.
    pub fn remove(&self, access_key: &str) {
        self.keys.write().remove(access_key);
    }

    pub fn get(&self, access_key: &str) -> Option<Arc<AccessKey>> {
        let fixed = self.keys.read().get(access_key).cloned();
        fixed.or_else(|| self.remembered.read().get(access_key).cloned())
    }

    /// The ID of the root key.
    #[allow(
        clippy::disallowed_methods,
        reason = "the minimum does not depend on the order"
    )]
    pub fn root_access_key(&self) -> Option<String> {
        let keys = self.keys.read();
        let roots = keys
            .iter()
            .filter(|(_, key)| key.principal.role == PrincipalRole::Root);
        roots.map(|(access_key, _)| access_key.clone()).min()
    }

    /// Whether the key is fixed, and so independent of the directory.
    pub fn is_fixed(&self, access_key: &str) -> bool {
        self.keys.read().contains_key(access_key)
    }

    /// Caches a directory key, unless a newer revision is already cached.
    pub fn remember(&self, key: &Arc<AccessKey>) {
        let read_at = |key: &AccessKey| key.principal.member.as_ref().map(|member| member.revision);
        let mut remembered = self.remembered.write();
        let access_key = &key.principal.access_key;
        match remembered.get(&**access_key) {
            Some(known) if read_at(known) > read_at(key) => return,
            Some(known) if known.take_used() => key.mark_used(),
            None if remembered.len() >= MAX_REMEMBERED => {
                let all = std::mem::take(&mut *remembered).into_iter();
                let used = all.filter(|(_, key)| key.take_used());
                let mut left = self.left.lock();
                left.extend(used.map(|(access_key, _)| access_key));
            }
            Some(_) | None => {}
        }
        remembered.insert(access_key.to_string(), key.clone());
    }

    pub fn forget(&self, access_key: &str) {
        let forgotten = self.remembered.write().remove(access_key);
        if forgotten.is_some_and(|key| key.take_used()) {
            self.left.lock().push(access_key.to_owned());
        }
    }

    /// The directory keys that were used since the last call.
    pub fn take_used(&self) -> Vec<String> {
        let mut used = std::mem::take(&mut *self.left.lock());
        let remembered = self.remembered.read();
        let marked = remembered.iter().filter(|(_, key)| key.take_used());
        used.extend(marked.map(|(access_key, _)| access_key.clone()));
        used
    }
}

impl KeyLookup for KeyStore {
    fn get(&self, access_key: &str) -> Option<Arc<AccessKey>> {
        KeyStore::get(self, access_key)
    }
}

impl KeyLookup for Arc<KeyStore> {
    fn get(&self, access_key: &str) -> Option<Arc<AccessKey>> {
        KeyStore::get(self, access_key)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Log output never contains a secret.
    #[test]
    fn secrets_are_not_printed() {
        let store = KeyStore::new();
        store.put("AK", "canary-secret", Principal::root("AK"));
        let printed = format!("{store:?} {:?}", store.get("AK").unwrap());
        assert!(!printed.contains("canary"), "{printed}");
    }

    #[test]
    fn new_secret_takes_effect_immediately() {
        let store = KeyStore::new();
        let scope = |date: &str| SigningScope {
            date: date.into(),
            region: "r".into(),
            service: "s3".into(),
        };
        let sign = |secret: &str, date: &str| {
            let signature =
                SigningKey::derive(secret, &scope(date)).sign_request("d", &scope(date), &[0; 32]);
            signature.as_str().to_owned()
        };
        for (secret, date) in [("one", "1"), ("one", "2"), ("two", "2"), ("two", "1")] {
            store.put("AK", secret, Principal::root("AK"));
            for _ in 0..2 {
                let signature = store
                    .get("AK")
                    .unwrap()
                    .signing_key(&scope(date))
                    .sign_request("d", &scope(date), &[0; 32]);
                assert_eq!(signature.as_str(), sign(secret, date));
            }
        }
        store.remove("AK");
        assert!(store.get("AK").is_none());
    }
}
