//! One key ring for all nodes of a cluster: in group 0, with a copy in each data directory.
//!
//! ```text
//!   keyring.toml changes on a node (`minikv key add`) ── merged into group 0's ── every node writes its file, and decrypts with it
//!                                                                                 └── after PROPAGATION: it encrypts with the new key
//! ```
//! A gateway reads the ring and keeps no file. A ring configured with the `keyring` setting is not
//! stored in group 0, so it must be provided to every node and gateway.
//!
//! Always true:
//! * a key is not used for encryption until a majority has it on disk, so losing one disk loses no
//!   key;
//! * keys are only ever added.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::disk::DiskPath;
use minikv_base::jobs::JobError;
use minikv_cluster::kv::{Kv, KvError, SharedSecret};
use minikv_model::object::encryption::ring::{KeyRing, RingError};
use minikv_service::ops::OpContext;

use crate::keyring::{self, FIRST_KEY, KeyringError, new_key};

const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// Every node reads a changed ring from group 0 within this time.
const PROPAGATION: Duration = Duration::from_secs(8);

#[derive(Debug, thiserror::Error)]
pub enum SharedRingError {
    #[error(transparent)]
    File(#[from] KeyringError),
    #[error("the cluster's key ring cannot be read: {0}")]
    Bad(#[from] RingError),
    #[error("cannot access the cluster's key ring: {0}")]
    Store(#[from] KvError),
    #[error("too many concurrent changes to the cluster's key ring")]
    Busy,
    #[error(
        "the cluster has no key ring of its own: its nodes use a key ring file, and this gateway needs the same one: --keyring FILE"
    )]
    None,
}

/// Returns the cluster's ring, merged with this node's keys. On return, the merged ring is stored
/// on a majority of disks and in this node's file.
pub async fn share(kv: &Kv, data_dir: impl Into<DiskPath>) -> Result<KeyRing, SharedRingError> {
    let path = keyring::file_in(&data_dir.into(), None);
    for _ in 0..8 {
        let own = keyring::read(&path)?;
        let found = kv.secret(SharedSecret::KEYRING).await?;
        let shared = match found.revision {
            0 => None,
            _ => Some(parse(&found.value)?),
        };
        let mut ring = match (&shared, &own) {
            (Some(shared), _) => shared.clone(),
            (None, Some(own)) => own.clone(),
            (None, None) => KeyRing::new(FIRST_KEY, new_key())?,
        };
        if let Some(own) = &own {
            ring.merge(own);
        }
        if shared.as_ref() != Some(&ring) {
            let text = Bytes::copy_from_slice(ring.text().as_bytes());
            let written = kv.set_secret(SharedSecret::KEYRING, found.revision, text);
            if !written.await? {
                continue;
            }
        }
        if own.as_ref() != Some(&ring) {
            keyring::change(&path, |there| Ok(with_keys_of(&ring, there)))?;
        }
        return Ok(ring);
    }
    Err(SharedRingError::Busy)
}

/// Reads the cluster's ring, for a gateway.
pub async fn read(kv: &Kv) -> Result<KeyRing, SharedRingError> {
    let found = kv.secret(SharedSecret::KEYRING).await?;
    match found.revision {
        0 => Err(SharedRingError::None),
        _ => Ok(parse(&found.value)?),
    }
}

/// The new content of the file. A key that `minikv key` has just added stays in the file, and is
/// used once the next round has merged it into group 0.
fn with_keys_of(shared: &KeyRing, file: Option<KeyRing>) -> KeyRing {
    let mut both = shared.clone();
    if let Some(file) = &file {
        both.merge(file);
    }
    both
}

fn parse(text: &[u8]) -> Result<KeyRing, RingError> {
    let text = std::str::from_utf8(text)
        .map_err(|_| RingError::Form("it is not valid UTF-8".to_owned()))?;
    KeyRing::parse(text)
}

/// Keeps the file, group 0 and the running server in sync. `data_dir` is `None` for a gateway.
pub async fn follow(kv: Kv, data_dir: Option<PathBuf>, ops: OpContext, used: KeyRing) {
    follow_in(kv, data_dir.map(DiskPath::from), ops, used).await;
}

/// Like [`follow`], but on any disk.
pub(crate) async fn follow_in(
    kv: Kv,
    data_dir: Option<DiskPath>,
    ops: OpContext,
    mut used: KeyRing,
) {
    let job = kv.jobs().register("key-ring");
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let shared = match &data_dir {
            Some(dir) => share(&kv, dir).await,
            None => read(&kv).await,
        };
        if shared.is_ok() {
            job.succeeded();
        }
        match shared {
            Ok(ring) if ring != used => {
                // All nodes must be able to decrypt with the new keys before any node encrypts with
                // them.
                ops.replace_ring(used.opening(&ring));
                tokio::time::sleep(PROPAGATION).await;
                tracing::info!("using the changed key ring");
                ops.replace_ring(ring.clone());
                used = ring;
            }
            Ok(_) => {}
            Err(SharedRingError::Store(error)) => job.failed(error),
            Err(error) => job.failed(JobError::persistent(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::env::Env;
    use minikv_node::{Node, NodeOptions};

    use super::*;

    /// `minikv key add` may run between two reads of the file. Its key is kept, but is not used
    /// until group 0 has it.
    #[tokio::test]
    async fn key_is_used_only_once_the_cluster_has_it() {
        let dir = tempfile::tempdir().unwrap();
        let node = Node::start(Env::real(), NodeOptions::new(dir.path().join("store")));
        let node = node.await.unwrap();
        let (kv, path) = (node.kv(), keyring::path(dir.path(), None));
        let first = share(&kv, dir.path()).await.unwrap();
        let add = |name: &'static str| {
            keyring::change(&path, |ring| {
                let mut ring = ring.unwrap();
                ring.add(name, new_key())?;
                Ok(ring)
            })
        };
        let added = add("payroll").unwrap();
        assert_eq!(with_keys_of(&first, Some(added.clone())), added);
        let shared = share(&kv, dir.path()).await.unwrap();
        assert_eq!(shared, added);
        assert_eq!(read(&kv).await.unwrap(), shared);
        node.shutdown(Duration::from_secs(10)).await;
    }
}
