//! A data directory that is mirrored over several drives, like RAID 1 at the level of files.
//!
//! ```text
//!   log, engines, key ring ── MirroredDisk ──┬── /mnt/d1/mirror/data      a leg: one complete copy
//!                                            ├── /mnt/d2/mirror/data
//!                                            └── /mnt/d3/mirror/data
//!   /mnt/d1 ... /mnt/d6/mirror/label         on every drive: the drives, and which legs are in sync
//! ```
//! As on the real disk, operations block the calling thread, also inside `poll`. `open`, `maintain`, `forget` and
//! `close` use a thread of their own, and can be awaited anywhere.
//!
//! Always true:
//! * an fsync returns when every in-sync leg has the data. A leg that fails is first struck out in the labels of at
//!   least half of the drives;
//! * a start writes only if it finds the labels of more than half of the drives, or if the operator accepts a loss;
//! * a start reconciles the legs before anything is read, and overwrites no copy without evidence against it;
//! * a new leg counts only after a complete, durable copy;
//! * nothing outside `DRIVE/mirror` is written, except by callers: other paths pass through to the underlying disk.
//!
//! Elsewhere: the format ([mirror.md](../../../../docs/internals/formats/mirror.md)), the decisions (`rules`).

mod checksums;
mod convert;
mod drive;
mod error;
mod evidence;
mod file;
mod inode;
mod keys;
mod label;
mod legs;
mod maintenance;
mod namespace;
mod recovery;
mod resync;
mod rules;
mod start;
mod survey;
#[cfg(test)]
mod tests;
mod workers;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use convert::{UNFINISHED_MIRROR, convert_to_mirror};
pub use error::MirrorError;
pub use label::reencode_label;
use legs::Mirror;
use minikv_base::env::disk::Disk;
use minikv_base::env::task;

/// The maximum number of legs, except while one is being moved.
pub const MAX_COPIES: usize = 3;
/// How long requests wait for a drive that hangs, if the others are fast and suffice.
pub const MAX_LAG: Duration = Duration::from_secs(3);

#[derive(Clone, Debug)]
pub struct MirrorOptions {
    /// The path of the mirrored directory. It exists only on the `MirroredDisk`.
    pub data_dir: PathBuf,
    /// Whether to create a mirror if all drives are empty.
    pub create: bool,
    /// The number of legs of a new mirror, if it has that many drives.
    pub copies: usize,
    /// Changes nothing, and therefore opens with any number of labels. Writes fail with EROFS.
    pub read_only: bool,
    /// The operator's confirmation to start with too few labels, or from an outdated leg. It has no effect on a start
    /// that does not need it.
    pub accept_loss: bool,
    /// How the operator sets `accept_loss`, for error messages.
    pub accept_loss_hint: String,
    /// How long a leg may lag behind the fastest one in a single operation before it is struck out. The limit is
    /// lower while requests wait, if the other drives suffice.
    pub deadline: Duration,
    /// The delay before a failed drive is tried again. It doubles with each failure, up to 32 times this value.
    pub retry_after: Duration,
}

impl Default for MirrorOptions {
    fn default() -> MirrorOptions {
        MirrorOptions {
            data_dir: PathBuf::from("/minikv-mirror"),
            create: true,
            copies: MAX_COPIES,
            read_only: false,
            accept_loss: false,
            accept_loss_hint: "start with --accept-loss".to_owned(),
            deadline: Duration::from_secs(20),
            retry_after: Duration::from_secs(30),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LegState {
    /// The drive holds only a label.
    None,
    Copying,
    InSync,
    /// The leg was struck out, and its files have not been removed yet.
    Outdated,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirrorDriveStatus {
    pub path: PathBuf,
    /// Whether the drive's label is being kept up to date.
    pub online: bool,
    pub leg: LegState,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MirrorStatus {
    /// The drives that count for the quorum, including those that were added at run time.
    pub drives: Vec<MirrorDriveStatus>,
    /// Paths that cannot be used, each with the reason.
    pub problems: Vec<(PathBuf, String)>,
    /// Whether enough drives are online for a start without `accept_loss`.
    pub has_quorum: bool,
    /// Why writes are rejected, if they are.
    pub stopped: Option<String>,
    /// Whether this start followed a crash, or found legs with different files.
    pub recovered: bool,
    /// Bytes copied and bytes in total, while a leg is being copied.
    pub copying: Option<(u64, u64)>,
    /// The number of damaged ranges that were rewritten since the start.
    pub repaired: u64,
}

impl MirrorStatus {
    /// The drives with an in-sync leg.
    pub fn in_sync(&self) -> Vec<PathBuf> {
        let legs = self
            .drives
            .iter()
            .filter(|drive| drive.leg == LegState::InSync);
        legs.map(|drive| drive.path.clone()).collect()
    }
}

/// A disk on which one directory is mirrored. Dropping it without `close` is equivalent to a crash.
pub struct MirroredDisk {
    mirror: Arc<Mirror>,
}

impl fmt::Debug for MirroredDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.status().fmt(f)
    }
}

impl MirroredDisk {
    /// Opens or creates the mirror on `drives`, which may be in any order and at other paths than before. Drives that
    /// are not listed are looked for where they were last seen.
    pub async fn open(
        disk: Arc<dyn Disk>,
        drives: &[PathBuf],
        options: MirrorOptions,
    ) -> Result<Arc<MirroredDisk>, MirrorError> {
        let mirror = on_thread(start::open(disk, absolute(drives)?, options)).await?;
        Ok(Arc::new(MirroredDisk { mirror }))
    }

    /// The directory of an in-sync leg on the underlying disk. It takes no lock, so that a command can read a file such
    /// as `credentials.toml` while the server runs. Never write there.
    pub async fn locate(
        disk: Arc<dyn Disk>,
        drives: &[PathBuf],
        options: MirrorOptions,
    ) -> Result<PathBuf, MirrorError> {
        on_thread(start::locate(disk, absolute(drives)?, options)).await
    }

    pub fn data_dir(&self) -> &Path {
        &self.mirror.options.data_dir
    }

    /// Does no I/O.
    pub fn status(&self) -> MirrorStatus {
        self.mirror.status()
    }

    /// Whether the drive has files of a former leg, which a new one would replace. Does no I/O.
    pub fn has_leftovers(&self, drive: &Path) -> bool {
        let state = self.mirror.state.lock();
        state
            .drive_at(drive)
            .is_some_and(|drive| state.leftovers.contains(&drive.id))
    }

    /// Adds the drives in `usable` to the quorum, repairs damage that reads have found, and arranges for `copies` legs
    /// on usable drives. A leg elsewhere is dropped only once they exist. Returns when nothing is left to do, which can
    /// take as long as copying the directory. Does no I/O if nothing has changed.
    ///
    /// An error means that redundancy is lower than requested. Call again to retry.
    pub async fn maintain(&self, usable: &[PathBuf], copies: usize) -> Result<(), MirrorError> {
        let goal = maintenance::Goal::new(absolute(usable)?, copies)?;
        if maintenance::has_work(&self.mirror, &goal)? {
            on_thread(maintenance::run(self.mirror.clone(), goal.clone())).await?;
        }
        maintenance::check(&self.mirror, &goal)
    }

    /// Removes the drive at `path` from the quorum, and erases its part of the mirror if it is online. Does nothing if
    /// the mirror has no drive there.
    pub async fn forget(&self, path: &Path) -> Result<(), MirrorError> {
        on_thread(maintenance::forget(
            self.mirror.clone(),
            absolute_path(path)?,
        ))
        .await
    }

    /// Tests the drive at `path`. If it has failed, closes its files so that it can be unmounted.
    pub async fn release_if_failed(&self, path: &Path) -> Result<(), MirrorError> {
        let path = absolute_path(path)?;
        let Some(drive) = self.mirror.state.lock().drive_at(&path).cloned() else {
            return Ok(());
        };
        on_thread(maintenance::release_if_failed(self.mirror.clone(), drive)).await
    }

    /// Makes everything durable, records that the legs are equal, and releases the drives. Stop the node first: later
    /// operations fail.
    pub async fn close(&self) -> Result<(), MirrorError> {
        on_thread(maintenance::close(self.mirror.clone())).await
    }
}

fn absolute(paths: &[PathBuf]) -> Result<Vec<PathBuf>, MirrorError> {
    paths.iter().map(|path| absolute_path(path)).collect()
}

/// Labels record paths, and the next start may have another working directory.
fn absolute_path(path: &Path) -> Result<PathBuf, MirrorError> {
    let absolute = std::path::absolute(path).map_err(MirrorError::drive(path))?;
    Ok(absolute.components().collect())
}

async fn on_thread<T: Send + 'static>(
    work: impl Future<Output = Result<T, MirrorError>> + Send + 'static,
) -> Result<T, MirrorError> {
    let joined = task::spawn_thread("mirror", work).await;
    joined.unwrap_or_else(|error| Err(MirrorError::Io(std::io::Error::other(error))))
}
