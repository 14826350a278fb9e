//! The secret of an access key, encrypted with the cluster's key ring.
//!
//! ```text
//!   master key of the ring ──wraps──> data key ──encrypts──> secret         both bound to the access key
//! ```
//! Always true: a secret that was sealed for one access key cannot be opened for another. An
//! attacker who can write rows therefore cannot give their own key the secret of another key.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use minikv_base::env::random;
use minikv_model::object::encryption::EncryptionError;
use minikv_model::object::encryption::keys::{DataKey, GuardKey, MasterKeyId, Wrapped};
use minikv_model::object::encryption::ring::KeyRing;
use minikv_model::object::etag::{hex, unhex};
use ring::aead::{Aad, Nonce};
use secrecy::{ExposeSecret, SecretString};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// See the module documentation.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sealed {
    /// Id of the master key, in hexadecimal.
    master: String,
    /// The data key, in base64. It is unique to each secret, so it also identifies the secret.
    key: String,
    /// The secret, in base64.
    secret: String,
}

/// Why a secret cannot be decrypted.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SealError {
    #[error(transparent)]
    Ring(#[from] EncryptionError),
    #[error(
        "cannot decrypt the secret of access key {1}: master key {0} is not in the key ring; set `keyring` to the same file on all nodes"
    )]
    NoMaster(String, String),
    #[error("cannot decrypt the secret of access key {0}")]
    Damaged(String),
}

fn binding(access_key: &str) -> Vec<u8> {
    [b"minikv access key 1 ", access_key.as_bytes()].concat()
}

fn nonce() -> Nonce {
    // A fixed nonce is safe, because each data key encrypts only one secret.
    Nonce::assume_unique_for_key([0; 12])
}

impl Sealed {
    pub fn new(
        access_key: &str,
        secret: &SecretString,
        ring: &KeyRing,
    ) -> Result<Sealed, SealError> {
        let master = ring.current()?.newest();
        let mut bytes = Zeroizing::new([0; 32]);
        random::fill(bytes.as_mut_slice());
        let data_key = DataKey::of_random(bytes);
        let mut salt = [0; 32];
        random::fill(&mut salt);
        let binding = binding(access_key);
        let wrapped = GuardKey::Master(master).wrap(&data_key, &salt, &binding);
        let mut text = secret.expose_secret().as_bytes().to_vec();
        let sealed =
            data_key
                .of_object()
                .seal_in_place_append_tag(nonce(), Aad::from(&binding), &mut text);
        sealed.map_err(|_| SealError::Damaged(access_key.to_owned()))?;
        Ok(Sealed {
            master: master.id().to_string(),
            key: BASE64.encode(wrapped.as_bytes()),
            secret: BASE64.encode(text),
        })
    }

    /// Identifies the secret without revealing anything about it.
    pub fn id(&self) -> &str {
        &self.key
    }

    pub fn open(&self, access_key: &str, ring: &KeyRing) -> Result<SecretString, SealError> {
        let damaged = || SealError::Damaged(access_key.to_owned());
        let id = unhex::<8>(&self.master).ok_or_else(damaged)?;
        let master = ring
            .master(MasterKeyId(id))
            .ok_or_else(|| SealError::NoMaster(hex(&id), access_key.to_owned()))?;
        let binding = binding(access_key);
        let wrapped = BASE64.decode(&self.key).ok();
        let wrapped = wrapped.and_then(|bytes| Wrapped::of_bytes(&bytes));
        let data_key = GuardKey::Master(master).unwrap(&wrapped.ok_or_else(damaged)?, &binding);
        let data_key = data_key.map_err(|_| damaged())?;
        let mut sealed = Zeroizing::new(BASE64.decode(&self.secret).map_err(|_| damaged())?);
        let opened = data_key
            .of_object()
            .open_in_place(nonce(), Aad::from(&binding), &mut sealed);
        let opened = opened.map_err(|_| damaged())?;
        let text = std::str::from_utf8(opened).map_err(|_| damaged())?;
        Ok(SecretString::from(text))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_model::object::encryption::keys::MasterKey;

    use super::*;

    fn ring(fill: u8) -> KeyRing {
        KeyRing::new("minikv", MasterKey::of_random(Zeroizing::new([fill; 32]))).unwrap()
    }

    /// Reading the disk reveals no secret, and writing rows cannot move a secret to another key.
    #[test]
    fn secret_opens_only_with_its_own_access_key_and_ring() {
        let secret = SecretString::from("canary-secret");
        let sealed = Sealed::new("ALICE", &secret, &ring(1)).unwrap();
        let row = serde_json::to_string(&sealed).unwrap();
        assert!(!row.contains("canary") && !row.contains(&BASE64.encode("canary")[..8]));
        let opened = sealed.open("ALICE", &ring(1)).unwrap();
        assert_eq!(opened.expose_secret(), "canary-secret");
        let failed = |access_key, with| sealed.open(access_key, &ring(with)).unwrap_err();
        assert_eq!(failed("BOB", 1), SealError::Damaged("BOB".to_owned()));
        assert!(matches!(failed("ALICE", 2), SealError::NoMaster(..)));
        let again = Sealed::new("ALICE", &secret, &ring(1)).unwrap();
        assert_ne!(again.id(), sealed.id());
    }

    #[test]
    fn secrets_still_open_after_ring_rotation() {
        let mut rotated = ring(1);
        let sealed = Sealed::new("ALICE", &SecretString::from("s"), &rotated).unwrap();
        let next = MasterKey::of_random(Zeroizing::new([2; 32]));
        rotated.rotate("minikv", next).unwrap();
        assert!(sealed.open("ALICE", &rotated).is_ok());
    }
}
