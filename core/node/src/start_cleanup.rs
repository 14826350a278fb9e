//! Tracks the files that startup creates before a store exists, and removes them if startup is
//! rejected.
//!
//! Always true:
//! * only files created by this start are removed. A directory that already held a store loses at
//!   most a new `lock`;
//! * whether a directory is new is decided under its lock, because another process may have just
//!   created a store there;
//! * the identity is removed first. After a crash during cleanup, the next start rejects the
//!   remains instead of opening a partial store;
//! * nothing is removed once peers know the node: they remember this boot, and its vote may count.

use std::io;
use std::path::{Path, PathBuf};

use minikv_base::env::disk::{DirLock, Disk, Open, remove_all};

use super::backup::RESTORE_MARKER;
use super::boot::new_directory;
use super::{StartError, standby};

pub(super) const LOCK: &str = "lock";

/// Everything that the core creates in a data directory. A small file may have a mirror copy and a
/// temporary file: `boot`, `boot.twin`, `boot.new`.
pub(super) const NAMES: [&str; 10] = [
    "identity", "boot", "boots", "hosted", "log", "places", "groups", "incoming", "sled", "rocksdb",
];

pub(super) struct StartCleanup {
    dir: PathBuf,
    /// Directories that this start creates, innermost first.
    made: Vec<PathBuf>,
    had_lock: bool,
    /// Whether everything in the directory was created by this start.
    is_new: bool,
}

impl StartCleanup {
    /// Inspects the disk before startup changes anything.
    pub(super) fn before(disk: &dyn Disk, dir: &Path) -> StartCleanup {
        let missing = |path: &&Path| !path.as_os_str().is_empty() && is_missing(disk, path);
        StartCleanup {
            dir: dir.to_owned(),
            made: dir
                .ancestors()
                .take_while(missing)
                .map(Into::into)
                .collect(),
            had_lock: !is_missing(disk, &dir.join(LOCK)),
            is_new: false,
        }
    }

    /// Call once the directory is locked. Returns whether a store still has to be created there.
    pub(super) fn locked(&mut self, disk: &dyn Disk) -> Result<bool, StartError> {
        let entries = disk.list(&self.dir);
        let entries = entries.map_err(StartError::io("list", &self.dir))?;
        if entries.iter().any(|one| one.path.ends_with(RESTORE_MARKER)) {
            let dir = self.dir.display().to_string();
            return Err(StartError::HalfRestored { dir });
        }
        if entries.iter().any(standby::is_marker) {
            return Err(StartError::Io {
                what: format!("{} is a standby", self.dir.display()),
                cause: io::Error::other(
                    "a server can start there only after `minikv restore --promote` has finished",
                ),
            });
        }
        let is_new = new_directory::is_new(disk, &self.dir);
        self.is_new = is_new.map_err(StartError::io("list", &self.dir))?;
        Ok(self.is_new)
    }

    /// Whether there was no store, in which case a rejected start may remove everything that the
    /// core created.
    pub(super) fn is_new(&self) -> bool {
        self.is_new
    }

    /// Keeps the new store even if the start fails. Call before peers learn of this node.
    pub(super) fn keep(&mut self) {
        self.is_new = false;
    }

    /// Removes the files that the rejected start created. Nothing else may still be writing to the
    /// directory. `lock` is the directory lock, if it was acquired.
    pub(super) async fn remove(self, disk: &dyn Disk, lock: Option<Box<dyn DirLock>>) {
        if let Err(error) = self.try_remove(disk, lock.is_some()).await {
            let dir = self.dir.display();
            tracing::warn!(%error, "could not remove the files that the failed start created in {dir}");
        }
        // Unlock last, so that no other start sees a partial store.
        drop(lock);
    }

    async fn try_remove(&self, disk: &dyn Disk, is_locked: bool) -> io::Result<()> {
        if is_locked && self.is_new {
            for name in NAMES {
                self.remove_named(disk, name)?;
                if name == "identity" {
                    disk.sync_dir(&self.dir).await?;
                }
            }
        }
        if is_locked && !self.had_lock {
            disk.remove(&self.dir.join(LOCK))?;
        }
        for made in &self.made {
            match disk.list(made) {
                Ok(entries) if entries.is_empty() => disk.remove(made)?,
                // The directory is not empty, so something else is using it now.
                Ok(_) => break,
                // Startup failed before creating it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Removes a file or directory, with its mirror copy and temporary file.
    fn remove_named(&self, disk: &dyn Disk, name: &str) -> io::Result<()> {
        for entry in disk.list(&self.dir)? {
            let found = entry.path.file_name().and_then(|found| found.to_str());
            if found.and_then(|found| found.split('.').next()) != Some(name) {
                continue;
            }
            match entry.is_dir {
                true => remove_all(disk, &entry.path)?,
                false => disk.remove(&entry.path)?,
            }
        }
        Ok(())
    }
}

/// Whether the path does not exist. A path that cannot be inspected is treated as present, so it is
/// never removed.
fn is_missing(disk: &dyn Disk, path: &Path) -> bool {
    let opened = disk.open(path, Open::Read);
    opened.is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
}
