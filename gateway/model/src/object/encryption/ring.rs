//! The key ring: named master keys, each with one or more versions.
//!
//! ```toml
//! current = "minikv"           # for SSE-S3, and for SSE-KMS without a key id
//!
//! [[keys]]
//! name = "minikv"
//! versions = ["base64 of 32 bytes", "base64 of 32 bytes"]      # the last one encrypts, all of them decrypt
//! ```
//! Always true:
//! * a ring has a current key, and every key has a version;
//! * a rotation adds a version and removes none, so old objects stay readable.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::EncryptionError;
use super::keys::{MasterKey, MasterKeyId};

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

    /// The IDs of the key's versions, oldest first.
    pub fn ids(&self) -> impl Iterator<Item = MasterKeyId> + '_ {
        self.versions.iter().map(MasterKey::id)
    }
}

/// All master keys of a server.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KeyRing {
    current: String,
    keys: Vec<NamedKey>,
    /// Keys that other nodes might already be encrypting with. This node uses them only to decrypt.
    announced: Vec<MasterKey>,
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

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    current: String,
    keys: Vec<FileKey>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct FileKey {
    name: String,
    versions: Vec<Zeroized>,
}

/// A key's text, wiped when it is dropped.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct Zeroized(String);

impl Drop for Zeroized {
    fn drop(&mut self) {
        zeroize::Zeroize::zeroize(&mut self.0);
    }
}

/// Whether `name` is a valid key name. Key material in base64 ends with `=`, so it is never a valid
/// name.
fn is_name(name: &str) -> bool {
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

    /// Parses the file.
    pub fn parse(text: &str) -> Result<KeyRing, RingError> {
        // Errors reach the log and `minikv status`, so they quote nothing that could be a key.
        let file: File = toml::from_str(text).map_err(|cause: toml::de::Error| {
            let at = cause.span().map_or(0, |span| span.start);
            let line = text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1;
            RingError::Form(format!(
                "line {line} has a syntax error, or a wrong or missing field"
            ))
        })?;
        if !is_name(&file.current) || !file.keys.iter().all(|key| is_name(&key.name)) {
            let rule = "`current` and each `name` must be 1 to 64 letters, digits, `-`, `_` or `.`";
            return Err(RingError::Form(rule.to_owned()));
        }
        let mut ring = KeyRing {
            current: file.current,
            ..KeyRing::default()
        };
        let mut ids = BTreeSet::new();
        for key in &file.keys {
            let mut versions = key.versions.iter().map(|text| MasterKey::parse(&text.0));
            let wrong = || RingError::Versions(key.name.clone());
            ring.add(&key.name, versions.next().flatten().ok_or_else(wrong)?)?;
            for version in versions {
                ring.rotate(&key.name, version.ok_or_else(wrong)?)?;
            }
        }
        for id in ring.keys.iter().flat_map(NamedKey::ids) {
            if !ids.insert(id) {
                return Err(RingError::Twice(id));
            }
        }
        match ring.named(&ring.current) {
            Some(_) => Ok(ring),
            None => Err(RingError::Absent(ring.current)),
        }
    }

    /// The text of the file.
    pub fn text(&self) -> Zeroizing<String> {
        let key = |key: &NamedKey| FileKey {
            name: key.name.clone(),
            versions: key
                .versions
                .iter()
                .map(|version| Zeroized(version.text().to_string()))
                .collect(),
        };
        let file = File {
            current: self.current.clone(),
            keys: self.keys.iter().map(key).collect(),
        };
        Zeroizing::new(
            toml::to_string(&file).expect("strings and string lists always serialize to TOML"),
        )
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

    /// Adds the keys and versions from another copy of this ring. If that copy adds any, its
    /// current key is adopted too.
    pub fn merge(&mut self, other: &KeyRing) {
        let mut has_more = false;
        for key in &other.keys {
            let Some(known) = self.keys.iter_mut().find(|known| known.name == key.name) else {
                self.keys.push(key.clone());
                has_more = true;
                continue;
            };
            for version in &key.versions {
                if known
                    .versions
                    .iter()
                    .all(|known| known.id() != version.id())
                {
                    known.versions.push(version.clone());
                    has_more = true;
                }
            }
        }
        if has_more {
            self.current.clone_from(&other.current);
        }
    }

    /// Returns this ring, extended to decrypt what `newer` encrypts.
    pub fn opening(&self, newer: &KeyRing) -> KeyRing {
        let versions = newer.keys.iter().flat_map(|key| &key.versions);
        let new = versions.filter(|version| self.master(version.id()).is_none());
        KeyRing {
            announced: new.cloned().collect(),
            ..self.clone()
        }
    }

    /// A key version of `other` with which this ring cannot decrypt.
    #[doc(hidden)]
    pub fn first_missing(&self, other: &KeyRing) -> Option<MasterKeyId> {
        let mut ids = other.keys.iter().flat_map(NamedKey::ids);
        ids.find(|id| self.master(*id).is_none())
    }

    /// The name of the current key.
    pub fn current_name(&self) -> &str {
        &self.current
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
        let resource = match asked.strip_prefix("arn:") {
            Some(arn) => arn.rsplit(':').next().unwrap_or(arn),
            None => asked,
        };
        let name = resource
            .strip_prefix("alias/")
            .or_else(|| resource.strip_prefix("key/"))
            .unwrap_or(resource);
        self.named(name).ok_or_else(|| EncryptionError::NoSuchKey {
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

    /// Each node of a cluster has a copy of the ring, and keys may be added on any of them.
    #[test]
    fn merging_two_copies_loses_no_key_and_keeps_the_newest_in_use() {
        let old = KeyRing::new("minikv", key(1)).unwrap();
        let mut changed = old.clone();
        changed.add("payroll", key(2)).unwrap();
        changed.rotate("minikv", key(3)).unwrap();
        let (mut behind, mut ahead) = (old.clone(), changed.clone());
        behind.merge(&changed);
        ahead.merge(&old);
        assert_eq!((&behind, &ahead), (&changed, &changed));
        // A store that had its own ring before it joined a cluster.
        let mut own = KeyRing::new("minikv", key(9)).unwrap();
        own.merge(&changed);
        for fill in [1, 2, 3, 9] {
            assert!(own.master(key(fill).id()).is_some());
        }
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
