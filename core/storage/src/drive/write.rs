//! Writes and deletes the fragment files of a drive.
//!
//! ```text
//!   tmp/NAME: piece, piece, ... ── fsync ── rename into fragments/ ── fsync the directory ── acknowledge
//! ```
//! Always true:
//! * the last piece is acknowledged only when the file and its name are durable, even if an earlier
//!   attempt has already renamed it;
//! * pieces are accepted only in order and by the process that took the first one, so a crash cannot
//!   leave a hole in a file that is acknowledged later;
//! * a piece that arrives twice is written once;
//! * a file that does not fit is rejected before it is created, and that is no fault of the drive;
//! * nothing is created unless the drive's label was just read. Otherwise the files of an unmounted
//!   drive would fill the root file system.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::disk::{Disk, File, Open};
use minikv_base::ids::VShard;
use parking_lot::Mutex;

use super::device::DriveState;
use super::name::{self, FRAGMENTS};
use super::{Drive, DriveError, FragmentName};

pub(super) const TMP: &str = "tmp";
/// Files of at least this length bypass the page cache.
const DIRECT_FROM: u64 = 256 << 10;
/// Bytes between two fsyncs, so that the last one is quick.
pub(super) const SYNC_EVERY: u64 = 32 << 20;
/// An upload that has received nothing for this long is deleted.
const ABANDON_AFTER: Duration = Duration::from_secs(120);
/// The limit of `working_space`.
const MAX_WORKING_SPACE: u64 = 16 << 30;

/// The space that a drive keeps free for repacking. Files of other programs do not increase it.
pub fn working_space(free: u64, fragment_bytes: u64) -> u64 {
    (free.saturating_add(fragment_bytes) / 32).min(MAX_WORKING_SPACE)
}

type SharedUpload = Arc<tokio::sync::Mutex<Upload>>;

/// The files that are being written.
#[derive(Default)]
pub(super) struct Uploads {
    open: Mutex<BTreeMap<FragmentName, (Instant, SharedUpload)>>,
    /// Shards whose directory is known to be durable. Held while a file is published, because a failed
    /// fsync of a directory may also lose the entries of another thread.
    directories: tokio::sync::Mutex<BTreeSet<VShard>>,
    /// The free space that a new file must leave.
    min_free: AtomicU64,
    /// Held from the check of the free space until the file is allocated.
    allocating: tokio::sync::Mutex<()>,
    /// The files that were begun since `Drive::track_inherited`, while that is on.
    pub(super) written: Mutex<Option<BTreeSet<FragmentName>>>,
}

#[derive(Default)]
enum Upload {
    #[default]
    New,
    Writing {
        file: Arc<dyn File>,
        written: u64,
    },
    Durable,
    Failed(DriveError),
}

struct Piece {
    name: FragmentName,
    file_len: u64,
    offset: u64,
    bytes: Bytes,
}

fn remove_if_present(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.remove(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Creates a directory. An empty one may be left from a failed fsync of its parent, and then no later
/// fsync makes it durable. One with files is durable, because they were added after that fsync.
fn create_again_if_empty(disk: &dyn Disk, directory: &Path) -> io::Result<()> {
    if disk.names(directory).is_ok_and(|names| names.is_empty()) {
        match disk.remove(directory) {
            // It holds system entries, which are not listed.
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => {}
            removed => removed?,
        }
    }
    disk.create_dir_all(directory)
}

impl Uploads {
    pub(super) fn note_created(&self, name: FragmentName) {
        if let Some(written) = self.written.lock().as_mut() {
            written.insert(name);
        }
    }

    /// Gives up all unfinished files.
    pub(super) fn close(&self) {
        let closed = std::mem::take(&mut *self.open.lock());
        drop(closed);
    }

    /// Deletes the unfinished files of an earlier process, or of this one before the drive went
    /// offline.
    pub(super) async fn reset(&self, drive: &DriveState) -> io::Result<()> {
        self.close();
        drive.appends.close();
        let mut directories = self.directories.lock().await;
        directories.clear();
        let (disk, tmp) = (&*drive.disk, drive.path.join(TMP));
        drive.probe().map_err(io::Error::other)?;
        disk.create_dir_all(&tmp)?;
        create_again_if_empty(disk, &drive.path.join(FRAGMENTS))?;
        let unfinished = disk.names(&tmp)?;
        for name in &unfinished {
            remove_if_present(disk, &tmp.join(name))?;
        }
        // Otherwise they could return after a brief disconnect, and no other check lists them.
        if !unfinished.is_empty() {
            disk.sync_dir(&tmp).await?;
        }
        disk.sync_dir(&drive.path).await
    }
}

impl Drive {
    /// Writes the next piece of a file. After the last piece, the file is durable.
    pub async fn write(
        &self,
        name: FragmentName,
        file_len: u64,
        offset: u64,
        bytes: Bytes,
    ) -> Result<(), DriveError> {
        self.require_writable()?;
        if offset.saturating_add(bytes.len() as u64) > file_len {
            return Err(DriveError::Unavailable(
                "invalid piece of a fragment".to_owned(),
            ));
        }
        self.state.uploads.note_created(name);
        let piece = Piece {
            name,
            file_len,
            offset,
            bytes,
        };
        let state = self.state.clone();
        self.on_write_thread(Box::pin(async move { state.write(piece).await }))
            .await
    }

    pub(super) fn require_writable(&self) -> Result<(), DriveError> {
        self.require_online()?;
        let read_only = self.health().read_only;
        read_only.map_or(Ok(()), |why| Err(DriveError::Unavailable(why)))
    }

    /// Sets the free space that new files must leave to other users of the file system.
    pub fn set_min_free(&self, bytes: u64) {
        self.state.uploads.min_free.store(bytes, Ordering::Relaxed);
    }

    /// Measures the free space. Unlike a probe, this does not wake a sleeping disk.
    pub async fn measure_space(&self) -> Result<(), DriveError> {
        self.require_online()?;
        let state = self.state.clone();
        self.on_read_thread(Box::pin(async move {
            let (disk, path) = (&*state.disk, &state.path);
            let known = state.health.lock().device;
            match (disk.space(path), disk.device(path)) {
                (Ok(space), Ok(device)) if device == known => {
                    let mut health = state.health.lock();
                    (health.capacity, health.free) = (space.capacity, space.free);
                    Ok(())
                }
                _ => state.probe(),
            }
        }))
        .await
    }

    /// Deletes a file. If a crash undoes that, the next listing finds the file again.
    pub async fn remove(&self, name: FragmentName) -> Result<(), DriveError> {
        self.require_online()?;
        let state = self.state.clone();
        self.on_write_thread(Box::pin(async move {
            let path = name.path(&state.path);
            state.files.close(&name);
            state.appends.forget(&name);
            let len = state
                .disk
                .open(&path, Open::Read)
                .and_then(|file| file.len());
            remove_if_present(&*state.disk, &path).map_err(|error| state.write_failed(&error))?;
            state.note_freed(len.unwrap_or(0));
            Ok(())
        }))
        .await
    }

    /// Deletes what was written of an unfinished file, and rejects its later pieces. Does no I/O if
    /// the file is not being written.
    pub async fn abandon(&self, name: FragmentName) -> Result<(), DriveError> {
        let open = self.state.uploads.open.lock().get(&name).cloned();
        let Some((_, upload)) = open else {
            return Ok(());
        };
        let state = self.state.clone();
        self.on_write_thread(Box::pin(async move {
            let why = "the fragment is no longer needed".to_owned();
            *upload.lock().await = Upload::Failed(DriveError::Unavailable(why));
            let removed = remove_if_present(&*state.disk, &state.draft(&name));
            removed.map_err(|error| state.write_failed(&error))?;
            state.probe()
        }))
        .await
    }

    /// Deletes the files whose writers have stopped. Does no I/O if there are none.
    pub async fn remove_abandoned(&self) -> Result<(), DriveError> {
        self.state.appends.forget_idle();
        let abandoned: Vec<_> = {
            let mut open = self.state.uploads.open.lock();
            let is_idle =
                |_: &FragmentName, (used, _): &mut (Instant, _)| used.elapsed() >= ABANDON_AFTER;
            open.extract_if(.., is_idle).collect()
        };
        if abandoned.is_empty() {
            return Ok(());
        }
        let state = self.state.clone();
        self.on_write_thread(Box::pin(async move {
            for (name, _upload) in abandoned {
                let removed = remove_if_present(&*state.disk, &state.draft(&name));
                removed.map_err(|error| state.write_failed(&error))?;
            }
            Ok(())
        }))
        .await
    }
}

impl DriveState {
    fn draft(&self, name: &FragmentName) -> PathBuf {
        self.path.join(TMP).join(name.to_string())
    }

    pub(super) fn note_freed(&self, len: u64) {
        let mut health = self.health.lock();
        health.fragment_bytes = health.fragment_bytes.saturating_sub(len);
        health.free = health.capacity.min(health.free + len);
    }

    /// Checks that `len` bytes fit, beside what `kept` keeps of the free space. Allocate them before
    /// dropping the guard.
    pub(super) async fn take_space(
        &self,
        len: u64,
        kept: impl FnOnce(u64) -> u64,
    ) -> Result<tokio::sync::MutexGuard<'_, ()>, DriveError> {
        let allocating = self.uploads.allocating.lock().await;
        let space = self.disk.space(&self.path);
        let free = space.map_err(|error| self.write_failed(&error))?.free;
        let min_free = self.uploads.min_free.load(Ordering::Relaxed);
        let usable = free.saturating_sub(min_free.saturating_add(kept(free)));
        if usable < len {
            return Err(DriveError::Unavailable(format!(
                "it is full: a fragment needs {len} bytes, and {usable} are available"
            )));
        }
        self.health.lock().free = free - len;
        Ok(allocating)
    }

    /// Creates an empty file whose name is durable.
    pub(super) async fn create_empty(&self, name: &FragmentName) -> io::Result<Arc<dyn File>> {
        let draft = self.draft(name);
        remove_if_present(&*self.disk, &draft)?;
        let file = self.disk.open(&draft, Open::CreateNew)?;
        self.publish(name).await?;
        Ok(file)
    }

    async fn write(&self, piece: Piece) -> Result<(), DriveError> {
        let upload = {
            let mut open = self.uploads.open.lock();
            let (used, upload) = open
                .entry(piece.name)
                .or_insert_with(|| (clock::now(), Arc::default()));
            *used = clock::now();
            upload.clone()
        };
        let mut upload = upload.lock().await;
        let result = self.advance(&mut upload, &piece).await;
        if let Err(error) = &result {
            // A failed fsync must never be followed by an acknowledgment, so duplicates fail too.
            let failed = std::mem::replace(&mut *upload, Upload::Failed(error.clone()));
            let has_draft = !matches!(failed, Upload::Writing { file, .. } if file.is_deleted());
            if has_draft
                && let Err(error) = remove_if_present(&*self.disk, &self.draft(&piece.name))
            {
                tracing::debug!(%error, "an unfinished fragment stays until its drive is attached again");
            }
        } else if matches!(*upload, Upload::Durable) {
            self.uploads.open.lock().remove(&piece.name);
        }
        result
    }

    async fn advance(&self, upload: &mut Upload, piece: &Piece) -> Result<(), DriveError> {
        let failed = |error: io::Error| self.write_failed(&error);
        if matches!(upload, Upload::New) {
            self.probe()?;
            *upload = self.begin(piece).await?;
        }
        let (file, written) = match upload {
            Upload::Writing { file, written } => (file, written),
            Upload::Failed(error) => return Err(error.clone()),
            Upload::New | Upload::Durable => return Ok(()),
        };
        let end = piece.offset + piece.bytes.len() as u64;
        if end <= *written {
            return Ok(());
        }
        if piece.offset != *written {
            return Err(out_of_order());
        }
        let parts = std::slice::from_ref(&piece.bytes);
        file.write_at(parts, piece.offset).await.map_err(failed)?;
        *written = end;
        self.health.lock().written_bytes += piece.bytes.len() as u64;
        if end == piece.file_len {
            file.end_appends();
            file.set_len(end).map_err(failed)?;
            let began = clock::now();
            let synced =
                minikv_base::planted!("fragment-not-fsynced", Ok(()), file.sync_data().await);
            synced.map_err(failed)?;
            self.fsyncs.note(began.elapsed());
            if file.is_deleted() {
                // The upload was given up while it hung. Its name may belong to a later one by now.
                self.probe()?;
                return Err(out_of_order());
            }
            self.publish(&piece.name).await.map_err(failed)?;
            // The disk may have been unmounted or wiped during the upload.
            self.probe()?;
            self.health.lock().fragment_bytes += end;
            *upload = Upload::Durable;
        } else if end / SYNC_EVERY > piece.offset / SYNC_EVERY {
            file.sync_data().await.map_err(failed)?;
        }
        Ok(())
    }

    async fn begin(&self, piece: &Piece) -> Result<Upload, DriveError> {
        let failed = |error: io::Error| self.write_failed(&error);
        let (disk, name) = (&*self.disk, &piece.name);
        match disk.open(&name.path(&self.path), Open::Read) {
            Ok(_) => {
                // The process that renamed it may have died before it fsynced the directory.
                minikv_base::planted!("existing-fragment-not-fsynced" => return Ok(Upload::Durable));
                let directory = name::directory(&self.path, name.vshard);
                disk.sync_dir(&directory).await.map_err(failed)?;
                return Ok(Upload::Durable);
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => return Err(failed(error)),
        }
        if piece.offset > 0 {
            return Err(out_of_order());
        }
        // Whole pages, because a direct write ends with one.
        let len = piece.file_len.next_multiple_of(4096);
        let _allocating = self.take_space(len, |_| 0).await?;
        let file = disk
            .open(&self.draft(name), Open::CreateNew)
            .map_err(failed)?;
        file.allocate(len).map_err(failed)?;
        if piece.file_len >= DIRECT_FROM {
            file.expect_appends();
        }
        Ok(Upload::Writing { file, written: 0 })
    }

    async fn publish(&self, name: &FragmentName) -> io::Result<()> {
        let (disk, directory) = (&*self.disk, name::directory(&self.path, name.vshard));
        let path = name.path(&self.path);
        let mut directories = self.uploads.directories.lock().await;
        let is_known = directories.contains(&name.vshard);
        // A known directory may have been deleted since.
        if !is_known || disk.rename(&self.draft(name), &path).is_err() {
            disk.open(&self.draft(name), Open::Read)?;
            directories.remove(&name.vshard);
            create_again_if_empty(disk, &directory)?;
            disk.sync_dir(&self.path.join(FRAGMENTS)).await?;
            disk.sync_dir(&self.path).await?;
            directories.insert(name.vshard);
            disk.rename(&self.draft(name), &path)?;
        }
        minikv_base::planted!("fragment-name-not-fsynced" => return Ok(()));
        if let Err(error) = disk.sync_dir(&directory).await {
            // Otherwise a retry would find the file, and trust a second fsync.
            remove_if_present(disk, &path)?;
            return Err(error);
        }
        Ok(())
    }
}

fn out_of_order() -> DriveError {
    DriveError::Unavailable("an earlier piece of the fragment was lost".to_owned())
}
