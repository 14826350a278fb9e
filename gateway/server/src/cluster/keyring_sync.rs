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
//! * keys are only ever added;
//! * a protected ring in group 0 gets no key in plain text, and its protection changes only after a
//!   node has decrypted every key in the new form.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::disk::DiskPath;
use minikv_base::jobs::JobError;
use minikv_cluster::kv::{Kv, KvError, SharedSecret};
use minikv_model::object::encryption::ring::{KeyRing, RingError};
use minikv_model::object::encryption::stored_ring::StoredRing;
use minikv_service::ops::OpContext;

use crate::keyring::{self, KeyringError};
use crate::kms::Kms;

const CHECK_INTERVAL: Duration = Duration::from_secs(3);
const STARTUP_ATTEMPTS: usize = 5;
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

/// The result of `synchronize`.
pub struct Synchronized {
    pub ring: StoredRing,
    /// Why a change in this node's file is not part of `ring` yet.
    pub postponed: Option<JobError>,
}

/// Like `synchronize`, but outlasts an election or a busy leader, which would otherwise end the process.
pub(crate) async fn synchronize_at_startup(
    kv: &Kv,
    data_dir: Option<&DiskPath>,
    kms: &Kms,
) -> Result<Synchronized, SharedRingError> {
    for _ in 1..STARTUP_ATTEMPTS {
        match synchronize(kv, data_dir, kms).await {
            Err(SharedRingError::Store(
                error @ (KvError::Unavailable(_) | KvError::SlowDown(_) | KvError::Unknown(_)),
            )) => {
                tracing::warn!(%error, "cannot read the cluster's key ring; retrying");
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            result => return result,
        }
    }
    synchronize(kv, data_dir, kms).await
}

/// Merges the rings of group 0 and of this node's file, and stores the result in both.
pub async fn synchronize(
    kv: &Kv,
    data_dir: Option<&DiskPath>,
    kms: &Kms,
) -> Result<Synchronized, SharedRingError> {
    let Some(data_dir) = data_dir else {
        let ring = read_row(kv).await?.0.ok_or(SharedRingError::None)?;
        return Ok(Synchronized {
            ring,
            postponed: None,
        });
    };
    let file = keyring::file_in(data_dir, None);
    for _ in 0..8 {
        let own = keyring::read_stored(&file)?;
        let (shared, revision) = read_row(kv).await?;
        let mut ring = match shared.as_ref().or(own.as_ref()) {
            Some(ring) => ring.clone(),
            None => keyring::first_ring(&file, kms).await?,
        };
        if let Some(own) = own.as_ref().filter(|own| **own != ring) {
            ring.merge(own);
        }
        if shared.as_ref() != Some(&ring) {
            if let Some(shared) = shared
                && let Err(why) = prepare(kms, &shared, &mut ring).await
            {
                return Ok(Synchronized {
                    ring: shared,
                    postponed: Some(why),
                });
            }
            if !write_row(kv, revision, &ring).await? {
                continue;
            }
        }
        if own.as_ref() == Some(&ring) || keyring::replace(&file, own.as_ref(), &ring)? {
            return Ok(Synchronized {
                ring,
                postponed: None,
            });
        }
    }
    Err(SharedRingError::Busy)
}

/// Makes `new` safe to store in place of `old`.
async fn prepare(kms: &Kms, old: &StoredRing, new: &mut StoredRing) -> Result<(), JobError> {
    fn postponed(cause: impl std::fmt::Display) -> JobError {
        JobError::persistent(format!(
            "the cluster does not use this node's changed key ring yet: {cause}"
        ))
    }
    if new.generation != old.generation {
        kms.verify(new).await.map_err(postponed)?;
    }
    kms.apply_protection(new).await.map_err(postponed)
}

/// Gives the ring in group 0 the protection of `used`. A store keeps that row when it no longer
/// shares its ring, for example after a restore from a cluster's backup.
pub(crate) async fn protect_leftover(
    kv: &Kv,
    kms: &Kms,
    used: &StoredRing,
) -> Result<(), JobError> {
    while let (Some(old), revision) = read_row(kv).await.map_err(job_error)?
        && old.generation < used.generation
    {
        let mut new = old.clone();
        new.adopt_protection(used);
        prepare(kms, &old, &mut new).await?;
        write_row(kv, revision, &new).await?;
    }
    Ok(())
}

/// The ring in group 0, and its revision.
async fn read_row(kv: &Kv) -> Result<(Option<StoredRing>, u64), SharedRingError> {
    let found = kv.secret(SharedSecret::KEYRING).await?;
    if found.revision == 0 {
        return Ok((None, 0));
    }
    let text = std::str::from_utf8(&found.value)
        .map_err(|_| RingError::Form("it is not valid UTF-8".to_owned()))?;
    Ok((Some(StoredRing::parse(text)?), found.revision))
}

async fn write_row(kv: &Kv, revision: u64, ring: &StoredRing) -> Result<bool, KvError> {
    let text = Bytes::copy_from_slice(ring.text().as_bytes());
    kv.set_secret(SharedSecret::KEYRING, revision, text).await
}

/// False if the file cannot be read, so that `synchronize` reports the error.
fn is_in_file(data_dir: Option<&DiskPath>, ring: &StoredRing) -> bool {
    let own = data_dir.map(|dir| keyring::read_stored(&keyring::file_in(dir, None)));
    matches!(own, Some(Ok(Some(own))) if own == *ring)
}

fn job_error(error: SharedRingError) -> JobError {
    match error {
        SharedRingError::Store(error) => error.into(),
        error => JobError::persistent(error),
    }
}

/// Keeps the file, group 0 and the running server in sync. `data_dir` is `None` for a gateway.
pub(crate) async fn follow(
    kv: Kv,
    data_dir: Option<DiskPath>,
    ops: OpContext,
    mut used: KeyRing,
    kms: Arc<Kms>,
) {
    let job = kv.jobs().register("key-ring");
    let (mut stored, mut read_at) = (used.stored(), None);
    loop {
        minikv_base::env::clock::next_poll(CHECK_INTERVAL).await;
        let idle_at = kv.idle_directory();
        if idle_at.is_some() && idle_at == read_at && is_in_file(data_dir.as_ref(), &stored) {
            job.succeeded();
        } else {
            match synchronize(&kv, data_dir.as_ref(), &kms).await {
                Ok(Synchronized { ring, postponed }) => {
                    (stored, read_at) = (ring, idle_at);
                    job.report(postponed.map_or(Ok(()), Err));
                }
                Err(error) => job.failed(job_error(error)),
            }
        }
        let ring = kms.unlock(&stored).await;
        if ring == used {
            continue;
        }
        if used.stored().first_missing(&stored).is_some() {
            // All nodes must be able to decrypt with the new keys before any node encrypts with
            // them.
            ops.replace_ring(used.opening(&ring));
            tokio::time::sleep(PROPAGATION).await;
        }
        tracing::info!("using the changed key ring");
        ops.replace_ring(ring.clone());
        used = ring;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::env::Env;
    use minikv_node::{Node, NodeOptions};

    use super::*;
    use crate::keyring::new_key;

    /// `minikv key add` may run between two reads of the file. Its key is kept, but is not used
    /// until group 0 has it.
    #[tokio::test]
    async fn key_is_used_only_once_the_cluster_has_it() {
        let dir = tempfile::tempdir().unwrap();
        let node = Node::start(Env::real(), NodeOptions::new(dir.path().join("store")));
        let node = node.await.unwrap();
        let (kv, kms, dir) = (node.kv(), Kms::default(), DiskPath::from(dir.path()));
        let ring_of = async |dir| synchronize(&kv, dir, &kms).await.unwrap().ring;
        let (first, file) = (ring_of(Some(&dir)).await, keyring::file_in(&dir, None));
        let mut added = first.clone();
        added.add("payroll", new_key()).unwrap();
        assert!(keyring::replace(&file, Some(&first), &added).unwrap());
        assert!(!keyring::replace(&file, Some(&first), &first).unwrap());
        assert_eq!(ring_of(None).await, first);
        assert_eq!(ring_of(Some(&dir)).await, added);
        assert_eq!(ring_of(None).await, added);
        node.shutdown(Duration::from_secs(10)).await;
    }
}
