//! The `kms` job: checks that a restart could load the master keys, and completes a move to the KMS.
//!
//! Always true: a copy in plain text is removed only after this process has decrypted the protected
//! form of each of its keys.
//!
//! Elsewhere: loading keys (`keyring::follow`, `cluster::keyring_sync`).

use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::env::disk::DiskPath;
use minikv_base::jobs::JobError;
use minikv_cluster::kv::Kv;
use minikv_model::object::encryption::stored_ring::StoredRing;
use minikv_service::ops::{OpContext, stored_secrets};

use super::{Kms, KmsError, RETRY_INTERVAL, VaultError};
use crate::cluster::keyring_sync;
use crate::keyring;

const TICK: Duration = Duration::from_secs(1);
/// Longer than a changed ring takes to reach every node.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);
/// During the first search for old secrets, other nodes may still be storing some.
const CLEAN_SEARCHES: u32 = 2;

struct KmsJob {
    kms: Arc<Kms>,
    kv: Kv,
    ops: OpContext,
    /// `None` on a gateway.
    data_dir: Option<DiskPath>,
    /// The last ring of which every version was decrypted.
    verified: Option<StoredRing>,
    clean_searches: u32,
}

pub(crate) async fn run(kms: Arc<Kms>, kv: Kv, ops: OpContext, data_dir: Option<DiskPath>) {
    let job = kv.jobs().register("kms");
    let mut state = KmsJob {
        kms,
        kv,
        ops,
        data_dir,
        verified: None,
        clean_searches: 0,
    };
    loop {
        let ring = state.ops.ring();
        let stored = ring.stored();
        let (result, pause) = match state.follow_ring(&stored).await {
            Ok(()) => (state.check(&stored).await, CHECK_INTERVAL),
            Err(error) => (Err(error), RETRY_INTERVAL),
        };
        job.report(result);
        let checked = clock::now();
        while checked.elapsed() < pause && Arc::ptr_eq(&ring, &state.ops.ring()) {
            clock::sleep(TICK).await;
            if let Some(vault) = &state.kms.vault {
                vault.renew_token().await;
                // Nothing else may be renewing the new token.
                if vault.token_has_changed() {
                    break;
                }
            }
        }
    }
}

impl KmsJob {
    async fn follow_ring(&mut self, ring: &StoredRing) -> Result<(), JobError> {
        if let Some(why) = self.kms.unlock_error() {
            return Err(JobError::persistent(format!(
                "encrypted objects are unavailable: {why}"
            )));
        }
        if ring.kms.is_some() {
            if self.verified.as_ref() != Some(ring) {
                self.kms.verify(ring).await.map_err(restart_warning)?;
                (self.verified, self.clean_searches) = (Some(ring.clone()), 0);
            }
            self.complete_move(ring).await?;
        }
        Ok(())
    }

    async fn check(&self, ring: &StoredRing) -> Result<(), JobError> {
        // Vault retires the oldest ciphertext first.
        if let Some(oldest) = ring.versions().find_map(|version| version.protected()) {
            self.kms
                .check_restart(oldest)
                .await
                .map_err(restart_warning)?;
        }
        match self.kms.configured_key() {
            Some(key) if ring.kms.as_ref() != Some(&key) || ring.has_plain_keys() => {
                Err(JobError::persistent(format!(
                    "{key} is configured, but does not protect the key ring; run `minikv key protect` once every server has its variables, or unset them"
                )))
            }
            _ => Ok(()),
        }
    }

    async fn complete_move(&mut self, ring: &StoredRing) -> Result<(), JobError> {
        let Some(data_dir) = &self.data_dir else {
            return Ok(());
        };
        if self.clean_searches < CLEAN_SEARCHES {
            let secrets = stored_secrets::delegate_all(&self.kv, &self.ops.ring()).await?;
            keyring_sync::protect_leftover(&self.kv, &self.kms, ring).await?;
            if secrets == 0 {
                self.clean_searches += 1;
            } else {
                tracing::info!(secrets, "stored secrets no longer depend on the KMS");
            }
        }
        remove_saved_copies(data_dir, ring)
    }
}

fn restart_warning(error: KmsError) -> JobError {
    let verb = match error {
        KmsError::Vault(VaultError::Unverified(_)) => "may",
        _ => "would",
    };
    JobError::persistent(format!(
        "encrypted objects {verb} be unavailable after a restart: {error}"
    ))
}

/// A mirror saves the old file if a crash or a missing drive kept it from being replaced everywhere.
pub(super) fn remove_saved_copies(data_dir: &DiskPath, ring: &StoredRing) -> Result<(), JobError> {
    let failed = |cause| {
        JobError::persistent(format!(
            "cannot remove saved key rings from {}: {cause}",
            data_dir.display()
        ))
    };
    for name in data_dir.disk.names(&data_dir.path).map_err(failed)? {
        if !name.to_string_lossy().starts_with("keyring.toml.saved-") {
            continue;
        }
        let file = data_dir.join(name);
        match keyring::read_stored(&file) {
            Ok(Some(saved)) if !saved.has_plain_keys() => {}
            Ok(Some(saved)) if ring.first_missing(&saved).is_none() => {
                file.disk.remove(&file.path).map_err(failed)?;
            }
            _ => {
                return Err(JobError::persistent(format!(
                    "{} may hold master keys in plain text; move it out of the data directory",
                    file.real_path().display()
                )));
            }
        }
    }
    Ok(())
}
