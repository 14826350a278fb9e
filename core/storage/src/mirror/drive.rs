//! The mirror's directory on one drive: its label files, its lock, and its leg.
//!
//! The functions here block. Callers run them as jobs of the drive's `Workers`.
//!
//! Always true:
//! * the two label files are written one after the other, so one of them is intact after a crash;
//! * a path below an attached drive is used only after `check`, so nothing is created in the mount point of a disk that
//!   was unmounted or wiped.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use minikv_base::env::disk::{Backing, DirLock, Disk, File, Open, remove_or_set_aside};
use parking_lot::Mutex;

use super::label::{BadLabel, FILE_BYTES, Label, MirrorDriveId};
use super::rules::Tree;
use super::workers::{Job, Workers};

pub(super) const MIRROR: &str = "mirror";
pub(super) const DATA: &str = "data";
pub(super) const LOCK: &str = "lock";
pub(super) const LABELS: [&str; 2] = ["label", "label.twin"];

/// What was found at a drive's path.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Contents {
    pub label: Option<Label>,
    /// The format of a label that this version cannot read.
    pub newer_format: Option<u32>,
    /// An entry that minikv did not create, in a directory that no label shows to be ours.
    pub foreign: Option<OsString>,
    /// Whether the drive has a drive label, which is not the mirror's.
    pub is_formatted: bool,
    pub has_fragments: bool,
    /// Whether the leg's directory exists, and whether it has entries.
    pub has_leg_dir: bool,
    pub has_leg_files: bool,
}

impl Contents {
    /// Why the mirror must not write here, if it must not.
    pub(super) fn obstacle(&self) -> Option<String> {
        if let Some(format) = self.newer_format {
            return Some(format!(
                "its mirror label has format {format}, which this version cannot read"
            ));
        }
        let name = self.foreign.as_ref()?.display();
        Some(format!("it contains {name}, which minikv did not create"))
    }
}

pub(super) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

pub(super) fn leg_dir(drive: &Path) -> PathBuf {
    drive.join(MIRROR).join(DATA)
}

/// Reads a drive without changing it. A path that does not exist counts as empty.
pub(super) fn inspect(disk: &dyn Disk, drive: &Path) -> io::Result<Contents> {
    let mut contents = Contents::default();
    for name in if_found(disk.names(drive))?.unwrap_or_default() {
        match name.to_str() {
            Some(MIRROR | LOCK | "tmp") => {}
            Some("fragments") => contents.has_fragments = true,
            Some("label" | "label.twin" | "label.new" | "label.twin.new") => {
                contents.is_formatted = true
            }
            _ => contents.foreign = contents.foreign.or(Some(name)),
        }
    }
    if contents.is_formatted {
        contents.foreign = None;
    }
    let dir = drive.join(MIRROR);
    for name in if_found(disk.names(&dir))?.unwrap_or_default() {
        if ![DATA, LOCK].iter().chain(&LABELS).any(|own| name == *own) {
            contents
                .foreign
                .get_or_insert(Path::new(MIRROR).join(name).into());
        }
    }
    if let Some(names) = if_found(disk.names(&leg_dir(drive)))? {
        contents.has_leg_dir = true;
        contents.has_leg_files = !names.is_empty();
    }
    let (mut labels, mut unreadable) = (Vec::new(), None);
    for name in LABELS {
        match if_found(read_label(disk, &dir.join(name))) {
            Ok(Some(Ok(label))) => labels.push(label),
            Ok(Some(Err(BadLabel::Newer(format)))) => contents.newer_format = Some(format),
            Ok(Some(Err(BadLabel::Damaged)) | None) => {}
            Err(error) => unreadable = Some(error),
        }
    }
    contents.label = labels
        .into_iter()
        .max_by_key(|label| (label.layout.epoch, label.reserved));
    if contents.label.is_some() {
        contents.foreign = None;
    }
    match unreadable {
        Some(error) if contents.label.is_none() => Err(error),
        _ => Ok(contents),
    }
}

fn read_label(disk: &dyn Disk, path: &Path) -> io::Result<Result<Label, BadLabel>> {
    let mut bytes = vec![0; FILE_BYTES];
    // After a failed fsync, the page cache can hold a label that the device does not have.
    let read = disk
        .open(path, Open::Read)?
        .read_uncached_at(&mut bytes, 0)?;
    Ok(Label::decode(&bytes[..read]))
}

pub(super) fn open_or_create(disk: &dyn Disk, path: &Path) -> io::Result<Arc<dyn File>> {
    if_found(disk.open(path, Open::ReadWrite))?.map_or_else(|| disk.open(path, Open::CreateNew), Ok)
}

/// How a drive is attached.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    Write,
    /// Keeps writers out, unless the drive is mounted read-only.
    Read,
    /// Takes no lock.
    Peek,
}

/// A drive that this process has attached.
pub(super) struct Drive {
    pub id: MirrorDriveId,
    pub path: PathBuf,
    pub disk: Arc<dyn Disk>,
    pub workers: Arc<Workers>,
    device: u64,
    pub backing: Backing,
    /// A label file, kept open to notice when the drive is wiped.
    witness: Arc<dyn File>,
    lock: Mutex<Option<Box<dyn DirLock>>>,
    /// Whether both label files are known to exist durably.
    is_prepared: AtomicBool,
}

impl Drive {
    /// Locks a drive whose label was `seen`. Fails with `WouldBlock` if another process has it or has changed it.
    pub(super) fn attach(
        disk: Arc<dyn Disk>,
        workers: Arc<Workers>,
        path: PathBuf,
        id: MirrorDriveId,
        seen: Option<Label>,
        access: Access,
    ) -> Job<Arc<Drive>> {
        workers.clone().job(async move {
            let dir = path.join(MIRROR);
            if seen.is_none() {
                disk.create_dir_all(&dir)?;
                // With copy-on-write, a full drive could not overwrite its label.
                if let Err(error) = disk.disable_copy_on_write(&dir) {
                    let drive = path.display();
                    tracing::warn!(%drive, %error, "cannot disable copy-on-write for the mirror");
                }
            }
            let lock = match (access != Access::Peek).then(|| disk.lock(&dir.join(LOCK))) {
                Some(Err(error))
                    if access == Access::Read && error.kind() == ErrorKind::ReadOnlyFilesystem =>
                {
                    None
                }
                locked => locked.transpose()?,
            };
            if lock.is_some() && inspect(&*disk, &path)?.label != seen {
                return Err(ErrorKind::WouldBlock.into());
            }
            if seen.is_none() {
                prepare_labels(&*disk, &path).await?;
            }
            let [first, second] = LABELS.map(|name| dir.join(name));
            let witness = disk
                .open(&first, Open::Read)
                .or_else(|_| disk.open(&second, Open::Read))?;
            let (device, lock) = (disk.device(&dir)?, Mutex::new(lock));
            let backing = disk.backing(&dir)?;
            let is_prepared = AtomicBool::new(seen.is_none());
            Ok(Arc::new(Drive {
                id,
                path,
                disk,
                workers,
                device,
                backing,
                witness,
                lock,
                is_prepared,
            }))
        })
    }

    /// Releases the lock, even if a hanging operation still refers to the drive.
    pub(super) fn unlock(&self) {
        self.lock.lock().take();
    }

    /// Does not access the device.
    pub(super) fn is_wiped(&self) -> bool {
        self.witness.is_deleted()
    }

    /// Fails unless `dir` still exists on the disk that was attached.
    fn check(&self, dir: &Path) -> io::Result<()> {
        if self.is_wiped() || if_found(self.disk.device(dir))? != Some(self.device) {
            return Err(io::Error::other("the drive was wiped or unmounted"));
        }
        Ok(())
    }

    /// A job that gets the mirror's directory on this drive.
    fn job<T, F>(
        self: &Arc<Self>,
        work: impl FnOnce(Arc<Drive>, PathBuf) -> F + Send + 'static,
    ) -> Job<T>
    where
        F: Future<Output = io::Result<T>> + Send,
    {
        let drive = self.clone();
        self.workers.job(async move {
            let dir = drive.path.join(MIRROR);
            drive.check(&dir)?;
            work(drive, dir).await
        })
    }

    pub(super) fn write_label(self: &Arc<Self>, label: &Label) -> Job<()> {
        let bytes = label.encode().map(Bytes::from);
        self.job(|drive, dir| async move {
            let parts = [bytes
                .ok_or_else(|| io::Error::other("the drives' paths do not fit into the label"))?];
            if !drive.is_prepared.load(Ordering::Relaxed) {
                prepare_labels(&*drive.disk, &drive.path).await?;
                drive.is_prepared.store(true, Ordering::Relaxed);
            }
            for name in LABELS {
                let file = drive.disk.open(&dir.join(name), Open::ReadWrite)?;
                file.write_at(&parts, 0).await?;
                file.sync_data().await?;
            }
            drive.check(&dir)
        })
    }

    /// Fails if the drive is gone, unreadable or mounted read-only. Writes nothing.
    pub(super) fn probe(self: &Arc<Self>) -> Job<()> {
        self.job(|drive, dir| async move {
            let read = |name| {
                drive
                    .disk
                    .open(&dir.join(name), Open::ReadWrite)?
                    .read_uncached_at(&mut [0], 0)
            };
            read(LABELS[0]).or_else(|_| read(LABELS[1])).map(drop)
        })
    }

    pub(super) fn free_space(self: &Arc<Self>) -> Job<u64> {
        self.job(|drive, dir| async move { Ok(drive.disk.space(&dir)?.free) })
    }

    /// Durably creates the leg's directory.
    pub(super) fn create_leg(self: &Arc<Self>) -> Job<()> {
        self.job(|drive, dir| async move {
            drive.disk.create_dir_all(&dir.join(DATA))?;
            drive.disk.sync_dir(&dir).await
        })
    }

    /// Removes some of the leg's files. Returns whether the leg is gone.
    pub(super) fn erase_some(self: &Arc<Self>) -> Job<bool> {
        const AT_ONCE: usize = 32;
        self.job(|drive, dir| async move {
            let mut left = AT_ONCE;
            let erased = if_found(erase(&*drive.disk, &dir.join(DATA), &mut left))?;
            Ok(erased.unwrap_or(true))
        })
    }

    /// Removes the labels, and the mirror's directory unless it has other files. The leg must be gone.
    pub(super) fn erase_labels(self: &Arc<Self>) -> Job<()> {
        self.job(|drive, dir| async move {
            for name in LABELS.into_iter().chain([LOCK]) {
                if_found(drive.disk.remove(&dir.join(name)))?;
            }
            if !drive.disk.names(&dir)?.is_empty() {
                return drive.disk.sync_dir(&dir).await;
            }
            remove_or_set_aside(&*drive.disk, &dir)?;
            drive.disk.sync_dir(&drive.path).await
        })
    }
}

/// Removes at most `left` files of a directory, and the directory if that empties it. Returns whether it did.
fn erase(disk: &dyn Disk, dir: &Path, left: &mut usize) -> io::Result<bool> {
    for entry in disk.list(dir)? {
        if *left == 0 || entry.is_dir && !erase(disk, &entry.path, left)? {
            return Ok(false);
        }
        if !entry.is_dir {
            disk.remove(&entry.path)?;
            *left -= 1;
        }
    }
    remove_or_set_aside(disk, dir)?;
    Ok(true)
}

/// Creates the label files if they are missing. Their names are fsynced even if they exist, because an earlier attempt
/// may have been killed.
async fn prepare_labels(disk: &dyn Disk, drive: &Path) -> io::Result<()> {
    let dir = drive.join(MIRROR);
    for name in LABELS {
        let file = open_or_create(disk, &dir.join(name))?;
        if file.len()? < FILE_BYTES as u64 {
            file.allocate(FILE_BYTES as u64)?;
        }
    }
    disk.sync_dir(&dir).await?;
    disk.sync_dir(drive).await
}

/// One copy of the mirrored directory.
pub(super) struct Leg {
    pub drive: Arc<Drive>,
    pub root: PathBuf,
    /// This leg's descriptor for each open file, by the number of the mirror's handle.
    pub files: Mutex<BTreeMap<u64, Arc<dyn File>>>,
}

impl Drop for Leg {
    fn drop(&mut self) {
        let files = std::mem::take(self.files.get_mut());
        if !files.is_empty() {
            self.drive.workers.discard(files);
        }
    }
}

impl Leg {
    pub(super) fn new(drive: Arc<Drive>) -> Arc<Leg> {
        Arc::new(Leg {
            root: leg_dir(&drive.path),
            drive,
            files: Mutex::default(),
        })
    }

    pub(super) fn check(&self) -> io::Result<()> {
        self.drive.check(&self.root)
    }

    pub(super) fn file(&self, handle: u64) -> Option<Arc<dyn File>> {
        self.files.lock().get(&handle).cloned()
    }

    /// A job that gets the underlying disk, and the real path of `relative` in this leg.
    pub(super) fn job<T, F>(
        self: &Arc<Self>,
        relative: &Path,
        work: impl FnOnce(Arc<dyn Disk>, PathBuf) -> F + Send + 'static,
    ) -> Job<T>
    where
        F: Future<Output = io::Result<T>> + Send,
    {
        let leg = self.clone();
        let path = self
            .root
            .components()
            .chain(relative.components())
            .collect();
        self.drive.workers.job(async move {
            leg.check()?;
            work(leg.drive.disk.clone(), path).await
        })
    }

    pub(super) fn walk(self: &Arc<Self>) -> Job<Tree> {
        self.job(Path::new(""), |disk, root| async move {
            let (mut tree, mut dirs) = (Tree::new(), vec![PathBuf::new()]);
            while let Some(dir) = dirs.pop() {
                for entry in disk.list(&root.join(&dir))? {
                    let path = dir.join(entry.path.file_name().unwrap_or_default());
                    dirs.extend(entry.is_dir.then(|| path.clone()));
                    tree.insert(path, (!entry.is_dir).then_some(entry.len));
                }
            }
            Ok(tree)
        })
    }

    pub(super) fn sync_dir(self: &Arc<Self>, relative: &Path) -> Job<()> {
        self.job(
            relative,
            |disk, path| async move { disk.sync_dir(&path).await },
        )
    }
}

/// The directories of a tree, including its root, with parents before their children.
pub(super) fn directories(tree: &Tree) -> Vec<PathBuf> {
    let dirs = tree
        .iter()
        .filter(|(_, len)| len.is_none())
        .map(|(path, _)| path.clone());
    std::iter::once(PathBuf::new()).chain(dirs).collect()
}
