//! The drives of a store that `minikv restore` is filling.
//!
//! Always true: no background job packs. The store has all its rows before it has their data, so only
//! the restore knows which runs are complete.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::disk::Disk;
use minikv_base::ids::VShard;
use minikv_base::types::KvError;

use super::{DriveCommandError, DriveCondition, DriveManager, FoundDrives};
use crate::local::known;
use crate::local::open::OpenDrivesError;

/// The paths at which the node with this data directory has had a drive.
pub fn known_paths(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<PathBuf>> {
    let drives = known::read(disk, dir)?.drives.into_iter();
    Ok(drives.map(|drive| drive.path.into()).collect())
}

impl FoundDrives {
    /// Formats and attaches the drives, without starting the background jobs.
    pub fn open_for_restore(
        self,
    ) -> BoxFuture<'static, Result<Arc<DriveManager>, OpenDrivesError>> {
        Box::pin(async move {
            let (manager, inspection) = (self.manager, self.inspection);
            // Nothing starts the jobs once this is set.
            manager.has_pack_jobs.store(true, Ordering::Relaxed);
            let local = &manager.local;
            local
                .open(&mut *local.known.lock().await, inspection)
                .await?;
            Ok(manager)
        })
    }
}

impl DriveManager {
    /// Registers the drives. Fails unless all of them work, and have space for this many bytes of objects.
    pub fn prepare_restore(
        self: &Arc<Self>,
        bytes: u64,
    ) -> BoxFuture<'_, Result<(), DriveCommandError>> {
        Box::pin(async move {
            let rejected = DriveCommandError::Rejected;
            let registered = self.local.register(true).await;
            registered.map_err(|error| rejected(error.to_string()))?;
            let status = self.status().await?;
            let mut drives = status.drives.iter();
            if let Some(drive) = drives.find(|drive| drive.condition != DriveCondition::Online) {
                let why = drive.problem.as_deref().unwrap_or(drive.condition.name());
                return Err(rejected(format!("cannot use {}: {why}", drive.path)));
            }
            let scheme = status
                .scheme
                .ok_or_else(|| rejected(status.warnings.join("; ")))?;
            let needed = (bytes as f64 * scheme.overhead()) as u64;
            let free: u64 = status.drives.iter().filter_map(|drive| drive.free).sum();
            if needed > free {
                return Err(rejected(format!(
                    "the drives are too small: with the scheme {scheme}, the backup needs {} MiB, and {} MiB are free",
                    needed.div_ceil(1 << 20),
                    free >> 20
                )));
            }
            Ok(())
        })
    }

    /// The length from which inline contents can be packed.
    pub fn min_packed_len(&self) -> u32 {
        self.node.min_packed_len()
    }

    /// Packs the contents of the rows with these keys, and releases their frames and payloads.
    pub fn pack_rows(
        &self,
        rows: BTreeMap<VShard, Vec<Bytes>>,
    ) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(self.packer.pack_rows(rows))
    }
}
