//! Changes a key ring file: adds keys and versions, and moves the ring to or from a KMS.
//!
//! ```text
//!   read ── decrypt every version ── change ── encrypt, and decrypt again ── replace the file if it is unchanged
//! ```
//! Always true:
//! * the only write is one atomic replacement, so a crash or a KMS failure leaves a complete ring;
//! * a key is added only if the KMS can decrypt all existing ones, which proves that it is the
//!   right KMS.

use futures::future::BoxFuture;
use minikv_base::env::disk::DiskPath;
use minikv_model::object::encryption::ring::RingError;
use minikv_model::object::encryption::stored_ring::{KeyVersion, KmsKey, StoredRing};

use super::{Kms, KmsError};
use crate::keyring::{self, FIRST_KEY, KeyringError, new_key};

pub enum RingChange<'a> {
    /// Adds a key. Creates the ring if there is none.
    Add(&'a str),
    /// Like `Add`, and makes the key current. Does nothing if the key exists.
    EnsureKey(&'a str),
    /// Adds a version to this key, or to the current one.
    Rotate(Option<&'a str>),
    /// Encrypts all versions again, or with `None` stores them in plain text.
    Protect(Option<KmsKey>),
}

#[derive(Debug, thiserror::Error)]
pub enum RingChangeError {
    #[error(transparent)]
    File(#[from] KeyringError),
    #[error(transparent)]
    Ring(#[from] RingError),
    #[error(transparent)]
    Kms(#[from] KmsError),
}

impl Kms {
    /// The change is durable when this returns.
    pub fn change<'a>(
        &'a self,
        file: &'a DiskPath,
        change: RingChange<'a>,
    ) -> BoxFuture<'a, Result<StoredRing, RingChangeError>> {
        Box::pin(async move {
            loop {
                let old = keyring::read_stored(file)?;
                let new = match (old.clone(), &change) {
                    (Some(ring), _) => self.changed(ring, &change).await?,
                    (None, RingChange::Add(name) | RingChange::EnsureKey(name)) => {
                        self.new_ring(name).await?
                    }
                    (None, _) => return Err(KeyringError::Missing(file.path.clone()).into()),
                };
                if old.as_ref() == Some(&new) || keyring::replace(file, old.as_ref(), &new)? {
                    return Ok(new);
                }
            }
        })
    }

    /// The name of the key in a new store's ring.
    pub(crate) fn first_key_name(&self) -> &str {
        self.minio_key_name().unwrap_or(FIRST_KEY)
    }

    pub(crate) async fn new_ring(&self, name: &str) -> Result<StoredRing, RingChangeError> {
        let mut ring = StoredRing::new(name, new_key())?;
        ring.kms = self.configured_key();
        ring.generation = ring.kms.is_some().into();
        self.apply_protection(&mut ring).await?;
        Ok(ring)
    }

    async fn changed(
        &self,
        mut ring: StoredRing,
        change: &RingChange<'_>,
    ) -> Result<StoredRing, RingChangeError> {
        if !matches!(change, RingChange::Protect(_)) {
            self.verify(&ring).await?;
        }
        match change {
            RingChange::Add(name) => ring.add(name, new_key())?,
            RingChange::EnsureKey(name) if ring.named(name).is_some() => {}
            RingChange::EnsureKey(name) => {
                ring.add(name, new_key())?;
                ring.current = (*name).to_owned();
            }
            RingChange::Rotate(name) => {
                let name = name.unwrap_or(&ring.current).to_owned();
                ring.rotate(&name, new_key())?;
            }
            RingChange::Protect(None) if ring.kms.is_none() => {}
            RingChange::Protect(kms) => {
                for key in &mut ring.keys {
                    for version in &mut key.versions {
                        *version = KeyVersion::Plain(self.decrypt(version).await?);
                    }
                    // The existing versions remain in old backups, logs and freed disk blocks.
                    if ring.kms.is_none() {
                        key.versions.push(KeyVersion::Plain(new_key()));
                    }
                }
                ring.generation += 1;
                ring.kms.clone_from(kms);
            }
        }
        self.apply_protection(&mut ring).await?;
        Ok(ring)
    }
}
