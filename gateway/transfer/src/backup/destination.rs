//! A backup destination: files in a directory, or objects in a bucket.
//!
//! Always true: a file is written atomically, and is durable when `write` returns. In a directory,
//! only its owner can read it, and only `create` makes the destination itself.
//!
//! Elsewhere: `BackupDestination`, through which commands use this storage (`encryption`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use minikv_base::env::disk::is_system_entry;
use minikv_base::env::task;
use minikv_config::{Environment, home};
use minikv_server::atomic_file;

use super::bucket::{BackupBucket, BackupBucketArgs};
pub use super::encryption::BackupDestination;
use super::key_files::plain_name;
use super::manifest::{FINISHED, is_data};
use super::unreadable::{is_archived, is_file_error};
use minikv_client::connection::ServerConnection;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::visible;

/// Maximum number of bytes read or decompressed from one file. A manifest takes 4 MB per TB of
/// objects.
pub const MAX_FILE_BYTES: u64 = 4 << 30;
const DAMAGED: &str = "BackupDamaged";
const NOT_PERMITTED: &str = "BackupFileNotPermitted";

/// Paths within the destination, and their lengths.
pub type Files = BTreeMap<String, u64>;

#[derive(Default)]
pub struct Listing {
    pub files: Files,
    /// Those of them that must be retrieved before they can be read.
    pub archived: BTreeSet<String>,
    /// Those in Intelligent-Tiering, for which a listing does not show whether they are archived.
    pub tiered: BTreeSet<String>,
}

pub enum BackupStorage {
    Dir(PathBuf),
    Bucket(Box<BackupBucket>),
}

impl std::fmt::Display for BackupStorage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            BackupStorage::Dir(dir) => dir.display().fmt(f),
            BackupStorage::Bucket(bucket) => {
                write!(f, "s3://{}/{}", bucket.name, bucket.prefix)
            }
        }
    }
}

pub fn damaged(file: &str, how: impl std::fmt::Display) -> Failure {
    damage_failure(format!("{file} of the backup {how}"))
}

pub(crate) fn damage_failure(what: String) -> Failure {
    as_damage(Failure::new(Exit::Failure, what))
}

pub(crate) fn as_damage(mut failure: Failure) -> Failure {
    failure.code = Some(DAMAGED.to_owned());
    failure
}

/// Whether a file is missing, unreadable or corrupt. Other failures may be transient.
pub fn is_damage(failure: &Failure) -> bool {
    failure.code.as_deref() == Some(DAMAGED)
}

/// Whether a new backup should do without the file, because waiting would not make it readable.
pub(crate) fn is_unusable(failure: &Failure) -> bool {
    is_damage(failure) || is_archived(failure) || failure.code.as_deref() == Some(NOT_PERMITTED)
}

/// Marks the failure to read a file of a directory. A file that only this user may not read is intact.
fn classify_read(mut failure: Failure, cause: &io::Error) -> Failure {
    if cause.kind() == ErrorKind::PermissionDenied {
        failure.code = Some(NOT_PERMITTED.to_owned());
        failure.fix("run the command as the owner of the backup's files")
    } else if is_file_error(cause) {
        as_damage(failure)
    } else {
        failure
    }
}

/// The damage, if a failure of `read_raw` proves that the bytes do not exist.
pub(crate) fn absence(file: &str, failure: &Failure) -> Option<Failure> {
    match (failure.exit, failure.code.as_deref()) {
        (Exit::NotFound, _) => Some(damaged(file, "is missing")),
        (_, Some("InvalidRange")) => Some(damaged(file, "is too short")),
        _ => None,
    }
}

impl BackupStorage {
    pub fn find(
        text: &str,
        args: &BackupBucketArgs,
        environment: &Environment,
    ) -> Result<BackupStorage, Failure> {
        match text.split_once("://") {
            None if !text.is_empty() => {
                let dir = home::expand("the backup destination", Path::new(text), environment)?;
                Ok(BackupStorage::Dir(dir))
            }
            Some((scheme, path)) if scheme.eq_ignore_ascii_case("s3") => {
                let bucket = BackupBucket::find(path, args, environment)?;
                Ok(BackupStorage::Bucket(Box::new(bucket)))
            }
            _ => {
                let what = format!("`{text}` is neither a directory nor s3://BUCKET/PREFIX");
                Err(Failure::new(Exit::Usage, what))
            }
        }
    }

    /// Whether the destination would be lost together with this server, judging by path or
    /// endpoint.
    pub fn is_in(&self, server: &ServerConnection) -> bool {
        match self {
            BackupStorage::Dir(dir) => {
                let [dir, data] = [dir, &server.data_dir].map(std::path::absolute);
                dir.is_ok_and(|dir| data.is_ok_and(|data| dir.starts_with(data)))
            }
            BackupStorage::Bucket(bucket) => bucket.endpoint == server.s3,
        }
    }

    /// Its name in the server's record. Links are not resolved, so that the name stays the same
    /// while the disk is missing.
    pub fn label(&self) -> String {
        visible(&match self {
            BackupStorage::Dir(dir) => {
                let path = std::path::absolute(dir).unwrap_or_else(|_| dir.clone());
                path.components().as_path().display().to_string()
            }
            BackupStorage::Bucket(bucket) => {
                format!("{}/{}/{}", bucket.endpoint, bucket.name, bucket.prefix)
            }
        })
    }

    pub async fn create(&self) -> Result<(), Failure> {
        match self {
            BackupStorage::Bucket(_) => Ok(()),
            BackupStorage::Dir(dir) => on_file("create", dir.join(FINISHED), make_dir).await,
        }
    }

    pub async fn write(&self, file: &str, bytes: Bytes) -> Result<(), Failure> {
        match self {
            BackupStorage::Bucket(bucket) => bucket.write(file, bytes).await,
            BackupStorage::Dir(dir) => {
                let marker = dir.join(FINISHED);
                on_file("write", dir.join(file), move |at| write(&marker, at, bytes)).await
            }
        }
    }

    /// Returns fewer bytes if the file ends before the range does.
    pub async fn read(&self, file: &str, range: Option<Range<u64>>) -> Result<Bytes, Failure> {
        let read = self.read_raw(file, range).await;
        read.map_err(|failure| absence(file, &failure).unwrap_or(failure))
    }

    /// Like `read`, for a caller that tells an unreadable file from an absent one (`absence`).
    pub(crate) async fn read_raw(
        &self,
        file: &str,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, Failure> {
        match self {
            BackupStorage::Bucket(bucket) => bucket.read(file, range).await,
            BackupStorage::Dir(dir) => {
                on_file("read", dir.join(file), move |at| read(at, range)).await
            }
        }
    }

    pub async fn delete(&self, file: &str) -> Result<(), Failure> {
        match self {
            BackupStorage::Bucket(bucket) => bucket.delete(file).await,
            BackupStorage::Dir(dir) => on_file("delete", dir.join(file), delete).await,
        }
    }

    /// All files below a folder. Data that cannot be opened has length 0, so that no backup reuses it.
    pub async fn list(&self, folder: &str) -> Result<Listing, Failure> {
        match self {
            BackupStorage::Bucket(bucket) => bucket.list(folder).await,
            BackupStorage::Dir(dir) => {
                let name = folder.to_owned();
                let files = on_file("list", dir.join(folder), move |at| list(at, &name)).await?;
                Ok(Listing {
                    files,
                    ..Listing::default()
                })
            }
        }
    }
}

async fn on_file<T: Send + 'static>(
    verb: &'static str,
    path: PathBuf,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, Failure> {
    task::blocking(move || {
        work(&path).map_err(|cause| {
            let failure = Failure::io(format!("cannot {verb} {}", path.display()), &cause);
            if verb == "read" {
                classify_read(failure, &cause)
            } else {
                failure
            }
        })
    })
    .await
}

pub fn parent(path: &Path) -> &Path {
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}

/// Durably creates the directory and its parents.
fn make_dir(dir: &Path) -> io::Result<()> {
    if dir.try_exists()? {
        return Ok(());
    }
    make_dir(parent(dir))?;
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    File::open(parent(dir))?.sync_all()
}

/// `marker` is inside the destination, because a mount point remains when its disk is unmounted.
fn write(marker: &Path, path: &Path, bytes: Bytes) -> io::Result<()> {
    if !marker.try_exists()? {
        let what = "the destination has vanished; check that its disk is mounted";
        return Err(io::Error::new(ErrorKind::NotFound, what));
    }
    make_dir(parent(path))?;
    atomic_file::write_buffer(path.into(), bytes, 0o600)
}

fn read(path: &Path, range: Option<Range<u64>>) -> io::Result<Bytes> {
    let mut file = File::open(path)?;
    let Range { start, end } = range.unwrap_or(0..MAX_FILE_BYTES);
    let len = end.min(file.metadata()?.len()).saturating_sub(start);
    let mut bytes = Vec::with_capacity(len as usize);
    file.seek(SeekFrom::Start(start))?;
    file.take(len).read_to_end(&mut bytes)?;
    Ok(bytes.into())
}

/// `None` if the file does not exist. Another backup may have just renamed or deleted it.
fn if_there<T>(done: io::Result<T>) -> io::Result<Option<T>> {
    match done {
        Err(cause) if cause.kind() == ErrorKind::NotFound => Ok(None),
        done => done.map(Some),
    }
}

fn delete(path: &Path) -> io::Result<()> {
    if_there(fs::remove_file(path))?;
    let dir = parent(path);
    if !parent(dir).ends_with(super::manifest::DATA) {
        // Fsync the directory, so that a deleted manifest cannot reappear after its files have been
        // deleted.
        return File::open(dir)?.sync_all();
    }
    match if_there(fs::remove_dir(dir)) {
        Err(cause) if cause.kind() == ErrorKind::DirectoryNotEmpty => Ok(()),
        removed => removed.map(drop),
    }
}

fn list(dir: &Path, folder: &str) -> io::Result<Files> {
    let mut files = Files::new();
    for entry in if_there(fs::read_dir(dir))?.into_iter().flatten() {
        let entry = entry?;
        if is_system_entry(&entry.file_name()) {
            continue;
        }
        let name = format!("{folder}/{}", entry.file_name().to_string_lossy());
        match if_there(list_entry(&entry, &name)) {
            Ok(found) => files.extend(found.unwrap_or_default()),
            // It stays in the listing, because it may be a manifest, which pruning must not overlook.
            Err(cause) if is_file_error(&cause) => _ = files.insert(name, 0),
            Err(cause) => return Err(cause),
        }
    }
    Ok(files)
}

fn list_entry(entry: &fs::DirEntry, name: &str) -> io::Result<Files> {
    let found = entry.metadata()?;
    if found.is_dir() {
        return list(&entry.path(), name);
    }
    if found.is_file() && is_data(plain_name(name)) {
        File::open(entry.path())?;
    }
    Ok(Files::from([(name.to_owned(), found.len())]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_of_another_user_is_not_damage_and_is_not_reused() {
        let read = |code: rustix::io::Errno| {
            let cause = io::Error::from(code);
            classify_read(Failure::io("cannot read".to_owned(), &cause), &cause)
        };
        let denied = read(rustix::io::Errno::ACCESS);
        assert!(!is_damage(&denied) && is_unusable(&denied));
        assert!(is_damage(&read(rustix::io::Errno::IO)));
    }
}
