//! The text of a key ring (docs/internals/formats/keyring.md).
//!
//! Always true: errors quote nothing that could be a key, because they reach the log and
//! `minikv status`.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::{KeyVersion, KmsKey, ProtectedKey, StoredKey, StoredRing, TransitKey, is_vault_path};
use crate::object::encryption::keys::{MasterKey, MasterKeyId};
use crate::object::encryption::ring::{RingError, is_name};
use crate::object::etag::unhex;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    current: String,
    generation: Option<u64>,
    kms: Option<String>,
    keys: Vec<FileKey>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct FileKey {
    name: String,
    versions: Vec<FileVersion>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged, deny_unknown_fields, rename_all_fields = "kebab-case")]
enum FileVersion {
    Plain(Zeroized),
    Protected {
        id: String,
        kms: String,
        ciphertext: String,
        credentials_key: Zeroized,
    },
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

fn parse_kms(text: &str) -> Result<KmsKey, RingError> {
    let key = match text.split_once(':') {
        Some(("static", id)) => unhex(id).map(MasterKeyId).map(KmsKey::Static),
        Some(("vault", path)) if is_vault_path(path) => {
            path.rsplit_once('/').map(|(mount, name)| {
                KmsKey::Vault(TransitKey {
                    mount: mount.to_owned(),
                    name: name.to_owned(),
                })
            })
        }
        _ => None,
    };
    key.ok_or_else(|| RingError::Form("`kms` must be static:ID or vault:MOUNT/KEY".to_owned()))
}

impl FileVersion {
    fn new(version: &KeyVersion) -> FileVersion {
        let text = |key: &MasterKey| Zeroized(key.text().to_string());
        match version {
            KeyVersion::Plain(key) => FileVersion::Plain(text(key)),
            KeyVersion::Protected(key) => FileVersion::Protected {
                id: key.id.to_string(),
                kms: key.kms.to_string(),
                ciphertext: key.ciphertext.clone(),
                credentials_key: text(&key.credentials_key),
            },
        }
    }

    fn parse(&self, name: &str) -> Result<KeyVersion, RingError> {
        let key = |text: &Zeroized| {
            MasterKey::parse(&text.0).ok_or_else(|| RingError::Versions(name.to_owned()))
        };
        match self {
            FileVersion::Plain(text) => key(text).map(KeyVersion::Plain),
            FileVersion::Protected {
                id,
                kms,
                ciphertext,
                credentials_key,
            } => {
                let invalid = || RingError::Form(format!("key `{name}` has an invalid `id`"));
                let id = unhex(id).map(MasterKeyId).ok_or_else(invalid)?;
                Ok(KeyVersion::Protected(ProtectedKey {
                    id,
                    kms: parse_kms(kms)?,
                    ciphertext: ciphertext.clone(),
                    credentials_key: key(credentials_key)?.into_credentials_key_of(id),
                }))
            }
        }
    }
}

impl StoredRing {
    pub fn parse(text: &str) -> Result<StoredRing, RingError> {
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
        let mut ring = StoredRing {
            current: file.current,
            generation: file.generation.unwrap_or(0),
            kms: file.kms.as_deref().map(parse_kms).transpose()?,
            keys: Vec::new(),
        };
        for FileKey { name, versions } in file.keys {
            if versions.is_empty() {
                return Err(RingError::Versions(name));
            }
            if ring.named(&name).is_some() {
                return Err(RingError::Exists(name));
            }
            let versions = versions.iter().map(|version| version.parse(&name));
            let versions = versions.collect::<Result<_, _>>()?;
            ring.keys.push(StoredKey { name, versions });
        }
        ring.validate()?;
        Ok(ring)
    }

    fn validate(&self) -> Result<(), RingError> {
        let mut ids = BTreeSet::new();
        if let Some(twice) = self.versions().find(|version| !ids.insert(version.id())) {
            return Err(RingError::Twice(twice.id()));
        }
        let is_protected =
            self.kms.is_some() || self.versions().any(|version| version.protected().is_some());
        if is_protected && (self.kms.is_none() || self.generation == 0) {
            let rule = "a protected ring must have `kms` and `generation`";
            return Err(RingError::Form(rule.to_owned()));
        }
        match self.named(&self.current) {
            Some(_) => Ok(()),
            None => Err(RingError::Absent(self.current.clone())),
        }
    }

    pub fn text(&self) -> Zeroizing<String> {
        let key = |key: &StoredKey| FileKey {
            name: key.name.clone(),
            versions: key.versions.iter().map(FileVersion::new).collect(),
        };
        let file = File {
            current: self.current.clone(),
            generation: (self.generation > 0).then_some(self.generation),
            kms: self.kms.as_ref().map(KmsKey::to_string),
            keys: self.keys.iter().map(key).collect(),
        };
        Zeroizing::new(
            toml::to_string(&file).expect("strings, numbers and lists serialize to TOML"),
        )
    }
}
