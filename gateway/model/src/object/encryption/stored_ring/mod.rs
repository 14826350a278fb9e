//! The key ring as it is stored in its file, in group 0 and in backups. Each key version is in
//! plain text, or encrypted by a key management service (KMS).
//!
//! Always true:
//! * copies can be listed, compared and merged without the KMS;
//! * a merge loses no version, and the copy with the higher generation decides how versions are
//!   protected. An old copy therefore cannot turn a protected ring back into plain text.
//!
//! Elsewhere: the text (`format`), the keys in use (`ring`), requests to the KMS (`server/kms`).

mod format;
#[cfg(test)]
mod tests;

use std::fmt;

use super::keys::{MasterKey, MasterKeyId};
use super::ring::{RingError, is_name};

/// A key outside the store that encrypts master keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KmsKey {
    /// The key in `MINIO_KMS_SECRET_KEY`.
    Static(MasterKeyId),
    Vault(TransitKey),
}

/// A key in the transit engine of Vault or OpenBao.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransitKey {
    pub mount: String,
    pub name: String,
}

/// Whether `path` can be put in a URL as it is, and stays below its prefix.
pub fn is_vault_path(path: &str) -> bool {
    path.split('/')
        .all(|segment| is_name(segment) && !segment.starts_with('.'))
}

impl fmt::Display for KmsKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KmsKey::Static(id) => write!(f, "static:{id}"),
            KmsKey::Vault(key) => write!(f, "vault:{}/{}", key.mount, key.name),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeyVersion {
    Plain(MasterKey),
    Protected(ProtectedKey),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProtectedKey {
    pub id: MasterKeyId,
    pub kms: KmsKey,
    pub ciphertext: String,
    /// In plain text, so that users can sign in while the KMS is unavailable.
    pub credentials_key: MasterKey,
}

impl KeyVersion {
    pub fn id(&self) -> MasterKeyId {
        match self {
            KeyVersion::Plain(key) => key.id(),
            KeyVersion::Protected(key) => key.id,
        }
    }

    pub fn protected(&self) -> Option<&ProtectedKey> {
        match self {
            KeyVersion::Plain(_) => None,
            KeyVersion::Protected(key) => Some(key),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredKey {
    pub name: String,
    /// Oldest first, and never empty.
    pub versions: Vec<KeyVersion>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredRing {
    pub current: String,
    /// How often the protection has changed. With 0, releases without KMS support can read the ring.
    pub generation: u64,
    /// The key that must protect every version.
    pub kms: Option<KmsKey>,
    pub keys: Vec<StoredKey>,
}

impl StoredRing {
    pub fn new(name: &str, key: MasterKey) -> Result<StoredRing, RingError> {
        let mut ring = StoredRing {
            current: name.to_owned(),
            generation: 0,
            kms: None,
            keys: Vec::new(),
        };
        ring.add(name, key)?;
        Ok(ring)
    }

    pub fn named(&self, name: &str) -> Option<&StoredKey> {
        self.keys.iter().find(|key| key.name == name)
    }

    pub fn versions(&self) -> impl Iterator<Item = &KeyVersion> {
        self.keys.iter().flat_map(|key| &key.versions)
    }

    pub fn version(&self, id: MasterKeyId) -> Option<&KeyVersion> {
        self.versions().find(|version| version.id() == id)
    }

    /// Whether this is the ID of one of its master keys, or of their credentials keys.
    pub fn has_key(&self, id: MasterKeyId) -> bool {
        self.version(id).is_some() || self.version(id.counterpart()).is_some()
    }

    pub fn has_plain_keys(&self) -> bool {
        self.versions().any(|version| version.protected().is_none())
    }

    /// A version of `other` that this ring lacks.
    pub fn first_missing(&self, other: &StoredRing) -> Option<MasterKeyId> {
        let mut ids = other.versions().map(KeyVersion::id);
        ids.find(|id| self.version(*id).is_none())
    }

    pub fn add(&mut self, name: &str, key: MasterKey) -> Result<(), RingError> {
        if !is_name(name) {
            return Err(RingError::Name(name.to_owned()));
        }
        if self.named(name).is_some() {
            return Err(RingError::Exists(name.to_owned()));
        }
        self.keys.push(StoredKey {
            name: name.to_owned(),
            versions: vec![KeyVersion::Plain(key)],
        });
        Ok(())
    }

    pub fn rotate(&mut self, name: &str, key: MasterKey) -> Result<(), RingError> {
        let found = self.keys.iter_mut().find(|key| key.name == name);
        let found = found.ok_or_else(|| RingError::Absent(name.to_owned()))?;
        found.versions.push(KeyVersion::Plain(key));
        Ok(())
    }

    /// Takes over the protection of `other`, if that is newer. Adds no version.
    pub fn adopt_protection(&mut self, other: &StoredRing) {
        if other.generation <= self.generation {
            return;
        }
        self.generation = other.generation;
        self.kms.clone_from(&other.kms);
        for version in self.keys.iter_mut().flat_map(|key| &mut key.versions) {
            if let Some(newer) = other.version(version.id()) {
                version.clone_from(newer);
            }
        }
    }

    /// Adds the versions of another copy. If it has any new ones, its current key is adopted too.
    /// A version that only one copy has keeps its form, which may differ from `kms`.
    pub fn merge(&mut self, other: &StoredRing) {
        self.adopt_protection(other);
        let has_more = self.first_missing(other).is_some();
        for key in &other.keys {
            let mut new = key.clone();
            new.versions
                .retain(|version| self.version(version.id()).is_none());
            match self.keys.iter_mut().find(|known| known.name == key.name) {
                Some(known) => known.versions.extend(new.versions),
                None if new.versions.is_empty() => {}
                None => self.keys.push(new),
            }
        }
        if has_more && self.named(&other.current).is_some() {
            self.current.clone_from(&other.current);
        }
    }
}
