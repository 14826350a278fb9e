//! Encrypts and decrypts master keys with a key management service (KMS).
//!
//! Always true:
//! * a ciphertext is returned for storing only after the KMS has decrypted it again;
//! * a decrypted key is used only if it has the expected ID;
//! * decrypted keys stay in memory, so no client request waits for the KMS.
//!
//! Elsewhere: changing a ring (`change`), Vault's API (`vault`), the periodic check (`job`).

pub mod change;
pub(crate) mod job;
#[cfg(test)]
mod tests;
mod vault;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_config::ConfigError;
use minikv_config::kms::{
    KmsSettings, PREVIOUS_STATIC_KEY, STATIC_KEY, VAULT_ADDR_NAMES, static_key_in,
};
use minikv_model::object::encryption::keys::{MasterKey, MasterKeyId};
use minikv_model::object::encryption::ring::KeyRing;
use minikv_model::object::encryption::stored_ring::{KeyVersion, KmsKey, ProtectedKey, StoredRing};
use minikv_service::ops::random_key;
use parking_lot::Mutex;
use vault::Vault;
pub use vault::VaultError;

/// The pause after a failed attempt to use the KMS.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
pub enum KmsError {
    #[error("the key ring needs Vault; set {VAULT_ADDR_NAMES} and its credentials")]
    NoVault,
    #[error(
        "the key ring needs the static key with ID {0}; set {STATIC_KEY} to that key, or {PREVIOUS_STATIC_KEY} if you are replacing it"
    )]
    NoStaticKey(MasterKeyId),
    #[error("the entry of master key {0} is damaged; restore the key ring from a copy")]
    Damaged(MasterKeyId),
    #[error(
        "{0} is unreadable, or no longer holds the static key with ID {1}; restore it, or set {PREVIOUS_STATIC_KEY} to that key"
    )]
    KeyFile(PathBuf, MasterKeyId),
    #[error(transparent)]
    Vault(#[from] VaultError),
}

/// The configured services, and the master keys that this process has loaded.
#[derive(Default)]
pub struct Kms {
    settings: KmsSettings,
    vault: Option<Vault>,
    loaded: Mutex<BTreeMap<MasterKeyId, MasterKey>>,
    /// When and why keys stayed locked in the last attempt.
    failure: Mutex<Option<(Instant, String)>>,
}

impl Kms {
    /// Sends no request.
    pub fn new(settings: KmsSettings) -> Result<Kms, ConfigError> {
        Ok(Kms {
            vault: settings.vault.clone().map(Vault::new).transpose()?,
            settings,
            ..Kms::default()
        })
    }

    /// The key ID that MinIO's clients send.
    pub(crate) fn minio_key_name(&self) -> Option<&str> {
        Some(&self.settings.static_key.as_ref()?.name)
    }

    pub fn static_key(&self) -> Option<KmsKey> {
        Some(KmsKey::Static(self.settings.static_key.as_ref()?.key.id()))
    }

    /// The key that should protect the ring.
    pub fn configured_key(&self) -> Option<KmsKey> {
        match &self.settings.vault {
            Some(vault) => Some(KmsKey::Vault(vault.key.clone())),
            None => self.static_key(),
        }
    }

    fn vault(&self) -> Result<&Vault, KmsError> {
        self.vault.as_ref().ok_or(KmsError::NoVault)
    }

    fn find_static(&self, id: MasterKeyId) -> Result<&MasterKey, KmsError> {
        let current = self.settings.static_key.iter().map(|named| &named.key);
        let mut keys = current.chain(&self.settings.previous_keys);
        keys.find(|key| key.id() == id)
            .ok_or(KmsError::NoStaticKey(id))
    }

    /// Asks the KMS, even if the key is loaded.
    async fn decrypt(&self, version: &KeyVersion) -> Result<MasterKey, KmsError> {
        let stored = match version {
            KeyVersion::Plain(key) => return Ok(key.clone()),
            KeyVersion::Protected(stored) => stored,
        };
        let key = match &stored.kms {
            KmsKey::Static(id) => self.find_static(*id)?.decrypt_key(&stored.ciphertext),
            KmsKey::Vault(key) => Some(self.vault()?.decrypt(key, &stored.ciphertext).await?),
        };
        key.filter(|key| key.id() == stored.id)
            .ok_or(KmsError::Damaged(stored.id))
    }

    async fn encrypt(&self, key: &MasterKey, kms: &KmsKey) -> Result<KeyVersion, KmsError> {
        let ciphertext = match kms {
            KmsKey::Static(id) => self.find_static(*id)?.encrypt_key(key, &random_key()),
            KmsKey::Vault(transit) => self.vault()?.encrypt(transit, key).await?,
        };
        let version = KeyVersion::Protected(ProtectedKey {
            id: key.id(),
            kms: kms.clone(),
            ciphertext,
            credentials_key: key.credentials_key(),
        });
        self.decrypt(&version).await?;
        Ok(version)
    }

    /// Succeeds if a new process with the same settings could decrypt `stored`.
    async fn check_restart(&self, stored: &ProtectedKey) -> Result<(), KmsError> {
        match &stored.kms {
            KmsKey::Vault(key) => Ok(self.vault()?.check_restart(key, &stored.ciphertext).await?),
            KmsKey::Static(id) => {
                let files = &self.settings.key_files;
                let is_in_a_file = files
                    .iter()
                    .any(|(path, _)| static_key_in(path) == Some(*id));
                match files.iter().find(|(_, held)| held == id) {
                    Some((path, _)) if !is_in_a_file => Err(KmsError::KeyFile(path.clone(), *id)),
                    _ => Ok(()),
                }
            }
        }
    }

    /// Succeeds if this process can decrypt every key.
    pub(crate) async fn verify(&self, ring: &StoredRing) -> Result<(), KmsError> {
        for key in &ring.keys {
            for version in &key.versions {
                let derived = self.decrypt(version).await?.credentials_key();
                if version
                    .protected()
                    .is_some_and(|stored| stored.credentials_key != derived)
                {
                    return Err(KmsError::Damaged(version.id()));
                }
            }
        }
        Ok(())
    }

    /// Converts each version that does not have the protection that the ring names.
    pub(crate) async fn apply_protection(&self, ring: &mut StoredRing) -> Result<(), KmsError> {
        for key in &mut ring.keys {
            for version in &mut key.versions {
                if version.protected().map(|stored| &stored.kms) != ring.kms.as_ref() {
                    let key = self.decrypt(version).await?;
                    *version = match &ring.kms {
                        Some(kms) => self.encrypt(&key, kms).await?,
                        None => KeyVersion::Plain(key),
                    };
                }
            }
        }
        Ok(())
    }

    /// The ring with all keys that are available. `unlock_error` says why any others are locked.
    pub async fn unlock(&self, ring: &StoredRing) -> KeyRing {
        let failed_at = self.failure.lock().as_ref().map(|(at, _)| *at);
        if failed_at.is_none_or(|at| at.elapsed() >= RETRY_INTERVAL) {
            let error = self.load(ring).await.err();
            *self.failure.lock() = error.map(|error| (clock::now(), error.to_string()));
        }
        KeyRing::unlock(ring, &self.loaded.lock())
    }

    pub(crate) fn unlock_error(&self) -> Option<String> {
        self.failure.lock().as_ref().map(|(_, why)| why.clone())
    }

    async fn load(&self, ring: &StoredRing) -> Result<(), KmsError> {
        let is_missing = |version: &&KeyVersion| !self.loaded.lock().contains_key(&version.id());
        let missing: Vec<_> = ring.versions().filter(is_missing).collect();
        let mut result = Ok(());
        for version in missing {
            match self.decrypt(version).await {
                Ok(key) => _ = self.loaded.lock().insert(key.id(), key),
                Err(KmsError::Vault(error)) if !error.concerns_one_key() => {
                    return Err(error.into());
                }
                // One unreadable version must not lock the others.
                Err(error) => result = Err(error),
            }
        }
        result
    }
}
