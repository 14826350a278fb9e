//! The cryptography of a protected key ring (docs/internals/formats/keyring.md).
//!
//! Always true: a credentials key reveals nothing about its master key, and encrypts no object.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::hkdf::{HKDF_SHA256, Salt};
use zeroize::Zeroizing;

use super::{
    DataKey, GuardKey, KeyError, KeySalt, MasterKey, MasterKeyId, Secret, WRAP_PURPOSE, Wrapped,
};

const MASTER_KEY_BINDING: &[u8] = b"minikv master key 1";
const DELEGATION_BINDING: &[u8] = b"minikv delegation 1";

impl Secret {
    fn derive_secret(&self, salt: &[u8], purpose: &[u8]) -> Secret {
        let mut bytes = Zeroizing::new([0; 32]);
        Salt::new(HKDF_SHA256, salt)
            .extract(self.0.as_slice())
            .expand(&[purpose], HKDF_SHA256)
            .and_then(|derived| derived.fill(bytes.as_mut_slice()))
            .expect("SHA-256 has 32 bytes");
        Secret(bytes)
    }
}

impl MasterKeyId {
    /// Converts between the IDs of a master key and its credentials key.
    pub(crate) fn counterpart(self) -> MasterKeyId {
        MasterKeyId(self.0.map(|byte| !byte))
    }
}

impl MasterKey {
    /// The key that encrypts stored secrets and signs sessions while a KMS protects this one.
    pub fn credentials_key(&self) -> MasterKey {
        MasterKey {
            secret: self.secret.derive_secret(&[], b"minikv credentials key 1"),
            id: self.id.counterpart(),
        }
    }

    pub(crate) fn into_credentials_key_of(self, master: MasterKeyId) -> MasterKey {
        MasterKey {
            id: master.counterpart(),
            ..self
        }
    }

    /// Encrypts a master key with this static key. `salt`: random, used once.
    pub fn encrypt_key(&self, key: &MasterKey, salt: &KeySalt) -> String {
        let key = DataKey(key.secret.clone());
        BASE64.encode(
            GuardKey::Master(self)
                .wrap(&key, salt, MASTER_KEY_BINDING)
                .0,
        )
    }

    pub fn decrypt_key(&self, ciphertext: &str) -> Option<MasterKey> {
        let wrapped = Wrapped::of_bytes(&BASE64.decode(ciphertext).ok()?)?;
        let key = GuardKey::Master(self)
            .unwrap(&wrapped, MASTER_KEY_BINDING)
            .ok()?;
        Some(MasterKey::of_random(key.0.0))
    }

    /// Lets the credentials key unwrap this one data key, by wrapping the single-use key that was
    /// derived from its salt. `salt`: random, used once.
    pub fn delegate(&self, wrapped: &Wrapped, salt: &KeySalt) -> Wrapped {
        let single_use = DataKey(self.secret.derive_secret(&wrapped.0[..32], WRAP_PURPOSE));
        GuardKey::Master(&self.credentials_key()).wrap(&single_use, salt, DELEGATION_BINDING)
    }

    /// Unwraps a data key with this credentials key and the result of `delegate`.
    pub fn unwrap_delegated(
        &self,
        delegation: &Wrapped,
        wrapped: &Wrapped,
        binding: &[u8],
    ) -> Result<DataKey, KeyError> {
        let single_use = GuardKey::Master(self).unwrap(delegation, DELEGATION_BINDING)?;
        wrapped.open(&single_use.of_object(), binding)
    }
}
