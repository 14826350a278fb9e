//! Builds a data directory from the newest intact snapshot on a store's drives.
//!
//! ```text
//!   lock the directory and the drives ── marker ── files, verified ── `drives` demands a recovery ── identity ── marker removed
//! ```
//! Always true:
//! * the drives are only read;
//! * only an empty directory, or one with an interrupted restore, is filled. A key ring in it stays;
//! * no server starts before the identity is written, and then only after `recover`, which raises the
//!   incarnation above the drives'. Newer fragments are therefore kept.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::disk::{DirLock, Disk, File, Open};
use minikv_base::env::task;
use minikv_proto::drive::Label;
use minikv_proto::snapshot::{CopiedFile, Manifest, SmallFile};
use minikv_storage::drive::{Drive, DriveContents, SNAPSHOTS, list_snapshot_files};

use super::capture::{CA_CERTIFICATE, IDENTITY, KEY_RING, read_file, twin};
use super::copies::PIECE;
use super::format::{self, SnapshotPoint, copy_name, extend_crc64};
use crate::local::known;

const MARKER: &str = "snapshot-restore.unfinished";
/// An empty file that keeps the server from creating a new key ring in place of the lost one.
pub const KEY_RING_REQUIRED: &str = "keyring.required";
const LOCK: &str = "lock";
/// The directories that a restore fills.
const DIRECTORIES: [&str; 3] = ["log", "groups", "places"];

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestoredSnapshot {
    pub drive: PathBuf,
    pub time_ms: u64,
    /// Whether the data directory has a key ring.
    pub has_key_ring: bool,
    /// Why each newer snapshot, and each of the other listed paths, could not be used.
    pub skipped: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum SnapshotRestoreError {
    #[error("{0} is not empty; restore into an empty directory")]
    NotEmpty(PathBuf),
    #[error("{0} is in use by a running minikv server")]
    InUse(PathBuf),
    #[error("{0} and {1} are drives of different stores")]
    DifferentStores(PathBuf, PathBuf),
    #[error("the drives hold no usable snapshot of a data directory{}", reasons(.0))]
    NoSnapshot(Vec<String>),
    #[error("cannot write the data directory: {0}")]
    Io(#[from] io::Error),
}

fn reasons(skipped: &[String]) -> String {
    skipped.iter().map(|why| format!("\n  {why}")).collect()
}

/// Why one snapshot was not restored.
enum CopyError {
    Unreadable(String),
    Write(io::Error),
}

impl From<io::Error> for CopyError {
    fn from(error: io::Error) -> CopyError {
        CopyError::Write(error)
    }
}

/// What the listed paths hold.
#[derive(Default)]
struct FoundSnapshots {
    /// Oldest first.
    snapshots: Vec<(PathBuf, Manifest)>,
    /// The highest incarnation that any drive has seen.
    incarnation: u32,
    skipped: Vec<String>,
    locks: Vec<Box<dyn DirLock>>,
}

/// See the file header. Run `recover` afterwards.
pub fn restore_snapshot(
    disk: Arc<dyn Disk>,
    data_dir: PathBuf,
    drives: Vec<PathBuf>,
) -> BoxFuture<'static, Result<RestoredSnapshot, SnapshotRestoreError>> {
    let restore = async move { restore(&disk, &data_dir, &drives).await };
    let thread = task::spawn_thread("snapshot-restore", restore);
    Box::pin(async move { thread.await.map_err(io::Error::other)? })
}

async fn restore(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    drives: &[PathBuf],
) -> Result<RestoredSnapshot, SnapshotRestoreError> {
    let mut found = find(disk, drives).await?;
    let disk = &**disk;
    if found.snapshots.is_empty() {
        return Err(SnapshotRestoreError::NoSnapshot(found.skipped));
    }
    let _lock = claim(disk, dir).await?;
    while let Some((drive, manifest)) = found.snapshots.pop() {
        for inner in DIRECTORIES {
            remove_tree(disk, &dir.join(inner))?;
        }
        match copy_all(disk, &drive.join(SNAPSHOTS), &manifest, dir).await {
            Ok(()) => {}
            Err(CopyError::Write(error)) => return Err(error.into()),
            Err(CopyError::Unreadable(why)) => {
                found.skipped.push(format!("{}: {why}", drive.display()));
                continue;
            }
        }
        finish(disk, &manifest, dir, found.incarnation).await?;
        return Ok(RestoredSnapshot {
            drive,
            time_ms: manifest.time_ms,
            has_key_ring: disk.open(&dir.join(KEY_RING), Open::Read).is_ok(),
            skipped: found.skipped,
        });
    }
    Err(SnapshotRestoreError::NoSnapshot(found.skipped))
}

fn lock(disk: &dyn Disk, dir: &Path) -> Result<Box<dyn DirLock>, SnapshotRestoreError> {
    disk.lock(&dir.join(LOCK))
        .map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => SnapshotRestoreError::InUse(dir.to_owned()),
            _ => error.into(),
        })
}

async fn find(
    disk: &Arc<dyn Disk>,
    paths: &[PathBuf],
) -> Result<FoundSnapshots, SnapshotRestoreError> {
    let mut found = FoundSnapshots::default();
    let mut first: Option<(&PathBuf, Label)> = None;
    for path in paths {
        let mut skip = |why: &str| found.skipped.push(format!("{}: {why}", path.display()));
        let drive = Drive::new(disk.clone(), path.clone());
        let label = match drive.inspect().await {
            Ok(DriveContents::Labeled(label)) => Ok(label),
            Ok(DriveContents::Empty) => Err("the directory is empty".to_owned()),
            Ok(DriveContents::Unusable(what)) => Err(what),
            Err(error) => Err(error.to_string()),
        };
        let Ok(label) = label.inspect_err(|why| skip(why)) else {
            continue;
        };
        let (other, expected) = first.get_or_insert_with(|| (path, label.clone()));
        if expected.cluster != label.cluster {
            let paths = (other.to_owned(), path.clone());
            return Err(SnapshotRestoreError::DifferentStores(paths.0, paths.1));
        }
        match lock(&**disk, path) {
            Ok(lock) => found.locks.push(lock),
            // A drive that has become read-only can still be read.
            Err(SnapshotRestoreError::Io(_)) => {}
            Err(in_use) => return Err(in_use),
        }
        let mut seen = vec![label.incarnation];
        match drive.newest_files().await {
            Ok(files) => seen.extend(files.iter().map(|file| file.incarnation)),
            Err(error) => skip(&error.to_string()),
        }
        for manifest in read_manifests(&**disk, path) {
            if let Ok(manifest) = manifest.inspect_err(|error| skip(&error.to_string())) {
                seen.push(manifest.highest_incarnation);
                found.snapshots.push((path.clone(), manifest));
            }
        }
        found.incarnation = seen.into_iter().fold(found.incarnation, u32::max);
    }
    let snapshots = &mut found.snapshots;
    snapshots.sort_by_key(|(_, one)| (SnapshotPoint::of_manifest(one), one.keys, one.time_ms));
    Ok(found)
}

fn read_manifests(disk: &dyn Disk, drive: &Path) -> Vec<io::Result<Manifest>> {
    let files = match list_snapshot_files(disk, drive) {
        Ok(files) => files,
        Err(error) => return vec![Err(error)],
    };
    let names = files.iter().map(|(name, _)| name);
    let manifests = names.filter(|name| SnapshotPoint::parse(name).is_some());
    let read = manifests.map(|name| {
        let bytes = read_file(disk, &drive.join(SNAPSHOTS), name)?;
        format::decode_manifest(&bytes).map_err(|what| io::Error::other(format!("{name}: {what}")))
    });
    read.collect()
}

/// Locks and marks a directory that is empty, or holds an interrupted restore.
async fn claim(disk: &dyn Disk, dir: &Path) -> Result<Box<dyn DirLock>, SnapshotRestoreError> {
    let check = || {
        let names = disk.names(dir)?;
        let has = |name: &str| names.iter().any(|found| found == name);
        let is_harmless = |name| [LOCK, KEY_RING].iter().any(|ok| name == *ok);
        let is_interrupted = has(MARKER) && !has(IDENTITY) && !has(&twin(IDENTITY));
        if is_interrupted || names.iter().map(|name| name.as_os_str()).all(is_harmless) {
            return Ok(());
        }
        Err(SnapshotRestoreError::NotEmpty(dir.to_owned()))
    };
    disk.create_dir_all(dir)?;
    // Also before the lock, whose file must not be left among another program's.
    check()?;
    let lock = lock(disk, dir)?;
    check()?;
    match disk.open(&dir.join(MARKER), Open::CreateNew) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error.into()),
        _ => disk.sync_dir(dir).await?,
    }
    Ok(lock)
}

fn remove_tree(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let entries = match disk.list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        if entry.is_dir {
            remove_tree(disk, &entry.path)?;
        } else {
            disk.remove(&entry.path)?;
        }
    }
    Ok(())
}

fn create(disk: &dyn Disk, dir: &Path, name: &str) -> io::Result<Arc<dyn File>> {
    let path = dir.join(name);
    disk.create_dir_all(path.parent().unwrap_or(dir))?;
    disk.open(&path, Open::CreateNew)
}

/// The paths that a file is written to.
fn targets(path: &str, has_twin: bool) -> impl Iterator<Item = String> {
    std::iter::once(path.to_owned()).chain(has_twin.then(|| twin(path)))
}

async fn copy_all(
    disk: &dyn Disk,
    snapshots: &Path,
    manifest: &Manifest,
    dir: &Path,
) -> Result<(), CopyError> {
    disk.create_dir_all(&dir.join("log"))?;
    if let Err(error) = disk.disable_copy_on_write(&dir.join("log")) {
        tracing::warn!(%error, "cannot disable copy-on-write for the log; a full disk may stop the server");
    }
    for file in &manifest.copied {
        copy(disk, &snapshots.join(copy_name(file)), file, dir).await?;
    }
    Ok(())
}

async fn copy(
    disk: &dyn Disk,
    from: &Path,
    file: &CopiedFile,
    dir: &Path,
) -> Result<(), CopyError> {
    let unreadable =
        |why: String| CopyError::Unreadable(format!("its copy of {}: {why}", file.path));
    let source = disk.open(from, Open::Read);
    let source = source.map_err(|error| unreadable(error.to_string()))?;
    let targets = targets(&file.path, file.twin).map(|name| create(disk, dir, &name));
    let targets = targets.collect::<io::Result<Vec<_>>>()?;
    targets.iter().try_for_each(|one| one.allocate(file.len))?;
    let mut crc64 = 0;
    for at in (0..file.stored).step_by(PIECE as usize) {
        let mut bytes = vec![0; PIECE.min(file.stored - at) as usize];
        let read = source.read_at(&mut bytes, at);
        bytes.truncate(read.map_err(|error| unreadable(error.to_string()))?);
        crc64 = extend_crc64(crc64, &bytes);
        let bytes = [Bytes::from(bytes)];
        for target in &targets {
            target.write_at(&bytes, at).await?;
        }
    }
    if crc64 != file.crc64 {
        return Err(unreadable("checksum mismatch".to_owned()));
    }
    for target in targets {
        target.sync_data().await?;
    }
    Ok(())
}

/// Writes a file under a temporary name, so that a crash leaves all of it or nothing.
async fn write_small(disk: &dyn Disk, dir: &Path, file: &SmallFile) -> io::Result<()> {
    let draft = dir.join("restored.new");
    for name in targets(&file.path, file.twin) {
        match disk.remove(&draft) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mode = if name == CA_CERTIFICATE { 0o644 } else { 0o600 };
        let (written, path) = (disk.create_with_mode(&draft, mode)?, dir.join(name));
        written
            .write_at(std::slice::from_ref(&file.content), 0)
            .await?;
        written.sync_data().await?;
        disk.create_dir_all(path.parent().unwrap_or(dir))?;
        disk.rename(&draft, &path)?;
    }
    Ok(())
}

/// Writes the small files. `incarnation` is the highest that the drives have seen.
async fn finish(
    disk: &dyn Disk,
    manifest: &Manifest,
    dir: &Path,
    incarnation: u32,
) -> io::Result<()> {
    let is_identity = |file: &&SmallFile| file.path.starts_with(IDENTITY);
    // Even one that cannot be opened stays, because it may have newer keys.
    let has_key_ring = disk.names(dir)?.iter().any(|name| name == KEY_RING);
    for file in manifest.small.iter().filter(|file| !is_identity(file)) {
        if file.path != KEY_RING || !has_key_ring {
            write_small(disk, dir, file).await?;
        }
    }
    let required = SmallFile {
        path: KEY_RING_REQUIRED.to_owned(),
        ..SmallFile::default()
    };
    write_small(disk, dir, &required).await?;
    known::require_recovery(disk, dir, incarnation).await?;
    let small = manifest.small.iter().map(|file| &file.path);
    let paths = small.chain(manifest.copied.iter().map(|file| &file.path));
    let parents = paths.flat_map(|path| Path::new(path).ancestors().skip(1));
    for parent in parents.collect::<BTreeSet<_>>().into_iter().rev() {
        disk.sync_dir(&dir.join(parent)).await?;
    }
    for file in manifest.small.iter().filter(is_identity) {
        write_small(disk, dir, file).await?;
    }
    disk.sync_dir(dir).await?;
    disk.remove(&dir.join(MARKER))?;
    disk.sync_dir(dir).await
}
