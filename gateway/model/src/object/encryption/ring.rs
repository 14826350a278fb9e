//! The key ring: named master keys, each with one or more versions.
//!
//! Always true:
//! * a ring has a current key, unless that is locked because its KMS is unavailable, and
//!   every key has a version;
//! * a rotation adds a version and removes none, so old objects stay readable.
//!
//! Elsewhere: the form in which a ring is stored (`stored_ring`).

use std::collections::BTreeMap;

use zeroize::Zeroizing;

use super::EncryptionError;
use super::keys::{MasterKey, MasterKeyId};
use super::stored_ring::{KeyVersion, StoredKey, StoredRing};

/// What a client is told about a locked key. The cause is for operators only.
/// `minikv import` recognizes this text, so it never changes.
pub const LOCKED: &str = "the master key has not been loaded from the key management service (KMS); `minikv status` shows the cause";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamedKey {
    /// Letters, digits, `-`, `_`, `.`; at most 64.
    pub name: String,
    /// Oldest first; the last one wraps new data keys.
    versions: Vec<MasterKey>,
}

impl NamedKey {
    pub fn newest(&self) -> &MasterKey {
        self.versions
            .last()
            .expect("every key has at least one version")
    }
}

/// All master keys of a server.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeyRing {
    current: String,
    keys: Vec<NamedKey>,
    /// Keys that other nodes might already be encrypting with. This node uses them only to decrypt.
    announced: Vec<MasterKey>,
    /// The stored form, if it is more than `keys` in plain text. It also lists the keys that are locked.
    stored: Option<StoredRing>,
    /// Takes the place of the current key for credentials, if a KMS protects that.
    credentials_key: Option<MasterKey>,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RingError {
    #[error("invalid key ring: {0}")]
    Form(String),
    #[error("`{0}` is not a valid key name: use 1 to 64 letters, digits, `-`, `_` or `.`")]
    Name(String),
    #[error("key `{0}` already exists")]
    Exists(String),
    #[error("key `{0}` does not exist")]
    Absent(String),
    #[error("key `{0}` has no version, or one that is not 32 bytes in base64")]
    Versions(String),
    #[error("the key {0} appears twice")]
    Twice(MasterKeyId),
}

/// Whether `name` is a valid key name. Key material in base64 ends with `=`, so it is never a valid
/// name.
pub fn is_name(name: &str) -> bool {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    (1..=64).contains(&name.len()) && name.chars().all(fits)
}

impl KeyRing {
    pub fn new(name: &str, key: MasterKey) -> Result<KeyRing, RingError> {
        let mut ring = KeyRing {
            current: name.to_owned(),
            ..KeyRing::default()
        };
        ring.add(name, key)?;
        Ok(ring)
    }

    /// Parses a file that no KMS protects.
    pub fn parse(text: &str) -> Result<KeyRing, RingError> {
        let stored = StoredRing::parse(text)?;
        if let Some(kms) = &stored.kms {
            return Err(RingError::Form(format!("it is protected by {kms}")));
        }
        Ok(KeyRing {
            stored: None,
            ..KeyRing::unlock(&stored, &BTreeMap::new())
        })
    }

    /// The text of a file with these keys in plain text.
    pub fn text(&self) -> Zeroizing<String> {
        self.in_plain_text().text()
    }

    fn in_plain_text(&self) -> StoredRing {
        let key = |key: &NamedKey| StoredKey {
            name: key.name.clone(),
            versions: key
                .versions
                .iter()
                .cloned()
                .map(KeyVersion::Plain)
                .collect(),
        };
        StoredRing {
            current: self.current.clone(),
            generation: 0,
            kms: None,
            keys: self.keys.iter().map(key).collect(),
        }
    }

    /// Adds a key, for requests that name it.
    pub fn add(&mut self, name: &str, key: MasterKey) -> Result<(), RingError> {
        if !is_name(name) {
            return Err(RingError::Name(name.to_owned()));
        }
        if self.named(name).is_some() {
            return Err(RingError::Exists(name.to_owned()));
        }
        self.keys.push(NamedKey {
            name: name.to_owned(),
            versions: vec![key],
        });
        Ok(())
    }

    /// Adds a version to a key. The new version wraps all new data keys.
    pub fn rotate(&mut self, name: &str, key: MasterKey) -> Result<(), RingError> {
        let absent = || RingError::Absent(name.to_owned());
        let found = self.keys.iter_mut().find(|key| key.name == name);
        found.ok_or_else(absent)?.versions.push(key);
        Ok(())
    }

    /// Returns this ring, extended to decrypt what `newer` encrypts. Its stored form, which backups
    /// copy, is that of `newer`.
    pub fn opening(&self, newer: &KeyRing) -> KeyRing {
        let versions = newer.keys.iter().flat_map(|key| &key.versions);
        let new = versions
            .chain(&newer.announced)
            .filter(|version| self.master(version.id()).is_none());
        KeyRing {
            announced: self.announced.iter().chain(new).cloned().collect(),
            stored: Some(newer.stored()),
            ..self.clone()
        }
    }

    /// All keys, in the file's order.
    pub fn keys(&self) -> &[NamedKey] {
        &self.keys
    }

    fn named(&self, name: &str) -> Option<&NamedKey> {
        self.keys.iter().find(|key| key.name == name)
    }

    /// The current key, for SSE-S3.
    pub fn current(&self) -> Result<&NamedKey, EncryptionError> {
        self.named(&self.current).ok_or(EncryptionError::NoRing)
    }

    /// Resolves an SSE-KMS key ID: a name, `alias/NAME`, `key/NAME`, or an ARN that ends with one
    /// of these. `None` means the current key.
    pub fn kms(&self, asked: Option<&str>) -> Result<&NamedKey, EncryptionError> {
        let Some(asked) = asked.filter(|asked| !asked.is_empty()) else {
            return self.current();
        };
        self.named(key_name(asked))
            .ok_or_else(|| EncryptionError::NoSuchKey {
                name: asked.to_owned(),
            })
    }

    /// The key that a record names.
    pub fn master(&self, id: MasterKeyId) -> Option<&MasterKey> {
        let versions = self.keys.iter().flat_map(|key| &key.versions);
        let mut versions = versions.chain(&self.announced);
        versions.find(|version| version.id() == id)
    }
}

/// The name in an SSE-KMS key ID.
pub(crate) fn key_name(id: &str) -> &str {
    let resource = match id.strip_prefix("arn:") {
        Some(arn) => arn.rsplit(':').next().unwrap_or(arn),
        None => id,
    };
    resource
        .strip_prefix("alias/")
        .or_else(|| resource.strip_prefix("key/"))
        .unwrap_or(resource)
}

impl KeyRing {
    /// The keys of `stored` that are in plain text or in `loaded`. A key whose newest version is
    /// locked only decrypts, as does a loaded key that is no longer stored.
    pub fn unlock(stored: &StoredRing, loaded: &BTreeMap<MasterKeyId, MasterKey>) -> KeyRing {
        let mut available = loaded.clone();
        for version in stored.versions() {
            if let KeyVersion::Plain(key) = version {
                available.insert(key.id(), key.clone());
            }
        }
        let current = stored
            .named(&stored.current)
            .and_then(|key| key.versions.last()?.protected());
        let credentials_key = current.map(|current| match available.get(&current.id) {
            Some(master) => master.credentials_key(),
            None => current.credentials_key.clone(),
        });
        let mut keys = Vec::new();
        for StoredKey { name, versions } in &stored.keys {
            if versions
                .last()
                .is_some_and(|newest| available.contains_key(&newest.id()))
            {
                let ids = versions.iter().map(KeyVersion::id);
                keys.push(NamedKey {
                    name: name.clone(),
                    versions: ids.filter_map(|id| available.remove(&id)).collect(),
                });
            }
        }
        KeyRing {
            current: stored.current.clone(),
            keys,
            announced: available.into_values().collect(),
            stored: (stored.generation > 0).then(|| stored.clone()),
            credentials_key,
        }
    }

    /// The form in which the ring may leave this process.
    pub fn stored(&self) -> StoredRing {
        self.stored.clone().unwrap_or_else(|| self.in_plain_text())
    }

    /// Whether the key that `error` reports as missing exists, but has not been decrypted.
    pub fn is_locked(&self, error: &EncryptionError) -> bool {
        let protected = self.stored.as_ref().filter(|stored| stored.kms.is_some());
        protected.is_some_and(|stored| match error {
            EncryptionError::NoRing => true,
            EncryptionError::NoSuchKey { name } => stored.named(key_name(name)).is_some(),
            EncryptionError::MasterMissing { id, .. } => stored.version(*id).is_some(),
            _ => false,
        })
    }

    /// The key for new stored secrets and sessions. It is never locked.
    pub fn current_for_credentials(&self) -> Result<&MasterKey, EncryptionError> {
        match &self.credentials_key {
            Some(key) => Ok(key),
            None => Ok(self.current()?.newest()),
        }
    }

    /// The master key or credentials key that a stored secret or a session names.
    pub fn for_credentials(&self, id: MasterKeyId) -> Option<MasterKey> {
        let derived = || {
            self.master(id.counterpart())
                .map(MasterKey::credentials_key)
        };
        let stored = || {
            let version = self.stored.as_ref()?.version(id.counterpart())?;
            Some(version.protected()?.credentials_key.clone())
        };
        self.master(id).cloned().or_else(derived).or_else(stored)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn key(fill: u8) -> MasterKey {
        MasterKey::of_random(Zeroizing::new([fill; 32]))
    }

    #[test]
    fn key_ring_round_trips() {
        let mut ring = KeyRing::new("minikv", key(1)).unwrap();
        ring.add("payroll", key(2)).unwrap();
        ring.rotate("minikv", key(3)).unwrap();
        assert_eq!(KeyRing::parse(&ring.text()).unwrap(), ring);
    }

    #[test]
    fn old_key_still_decrypts_after_rotation() {
        let mut ring = KeyRing::new("minikv", key(1)).unwrap();
        let before = ring.current().unwrap().newest().id();
        ring.rotate("minikv", key(2)).unwrap();
        assert_ne!(ring.current().unwrap().newest().id(), before);
        assert_eq!(ring.master(before), Some(&key(1)));
        assert_eq!(ring.master(key(9).id()), None);
    }

    /// After a rotation on one node, the others must be able to read its writes before they use the
    /// new key themselves.
    #[test]
    fn announced_key_decrypts_but_does_not_encrypt() {
        let old = KeyRing::new("minikv", key(1)).unwrap();
        let mut new = old.clone();
        new.rotate("minikv", key(2)).unwrap();
        new.add("payroll", key(3)).unwrap();
        let between = old.opening(&new);
        assert_eq!(between.current().unwrap().newest(), &key(1));
        assert!(between.kms(Some("payroll")).is_err());
        for fill in [1, 2, 3] {
            assert!(between.master(key(fill).id()).is_some());
        }
        assert_eq!(*between.text(), *old.text());
    }

    #[test]
    fn kms_key_id_is_a_name_alias_or_arn() {
        let mut ring = KeyRing::new("minikv", key(1)).unwrap();
        ring.add("pay-roll", key(2)).unwrap();
        for (asked, name) in [
            (None, "minikv"),
            (Some(""), "minikv"),
            (Some("pay-roll"), "pay-roll"),
            (Some("alias/pay-roll"), "pay-roll"),
            (Some("arn:aws:kms:us-east-1:1:key/pay-roll"), "pay-roll"),
            (Some("arn:aws:kms:us-east-1:1:alias/minikv"), "minikv"),
        ] {
            assert_eq!(ring.kms(asked).unwrap().name, name, "{asked:?}");
        }
        assert_eq!(
            ring.kms(Some("alias/nobody")),
            Err(EncryptionError::NoSuchKey {
                name: "alias/nobody".into()
            })
        );
        assert_eq!(KeyRing::default().kms(None), Err(EncryptionError::NoRing));
    }

    #[test]
    fn invalid_key_ring_is_rejected() {
        let good = KeyRing::new("a", key(1)).unwrap();
        let text = key(1).text().to_string();
        for bad in [
            String::new(),
            "current = 1".to_owned(),
            "current = \"a\"\nkeys = []".to_owned(),
            "current = \"a\"\n[[keys]]\nname = \"a\"\nversions = []".to_owned(),
            "current = \"a\"\n[[keys]]\nname = \"a\"\nversions = [\"AAAA\"]".to_owned(),
            format!("current = \"a\"\n[[keys]]\nname = \"a\"\nversions = [\"{text}\", \"{text}\"]"),
            good.text().replace("current = \"a\"", "current = \"b\""),
            format!("current = \"a\"\n[[keys]]\nname = \"a\"\nversions = \"{text}\""),
            format!("current = \"a\"\n[[keys]]\nname = \"{text}\"\nversions = [\"a\"]"),
            good.text()
                .replace("current = \"a\"", &format!("current = \"{text}\"")),
            format!("{}surprise = 1", good.text().as_str()),
        ] {
            let error = KeyRing::parse(&bad).unwrap_err();
            assert!(!error.to_string().contains(&text), "{error}");
        }
        for name in ["", "a/b", "ä", &"x".repeat(65)] {
            assert!(KeyRing::new(name, key(1)).is_err(), "{name}");
        }
    }
}
