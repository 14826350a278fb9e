//! The key ring file: created at the first start, read at every start, and watched while the server
//! runs.
//!
//! Always true:
//! * only the owner can read the file, from the moment it is created. It is replaced atomically,
//!   and is durable before any of its keys is used to encrypt;
//! * every change holds a lock on the directory, so concurrent `minikv key` commands cannot lose a
//!   key. A mirrored directory needs none, because only one process can open it;
//! * if the file becomes unreadable, a running server keeps its current ring, and the `key-ring`
//!   job reports a failure until the file can be read again;
//! * a running server forgets no key, and its backups have them all. If an older copy replaces the
//!   file in the data directory, the server adds the newer keys to it again. If the file loses a key in
//!   another way, that job fails too, and the key only decrypts.
//!
//! Elsewhere: a ring that lacks a key at startup (`key_check`).

use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::disk::DiskPath;
use minikv_base::env::host;
use minikv_base::jobs::JobError;
use minikv_config::text_file;
use minikv_model::object::encryption::keys::MasterKey;
use minikv_model::object::encryption::ring::RingError;
use minikv_model::object::encryption::stored_ring::StoredRing;
use minikv_model::object::text::Syntax;
use minikv_node::drives::KEY_RING_REQUIRED;
use minikv_service::ops::{OpContext, random_key};
use rustix::fs::{FlockOperation, StatVfsMountFlags};

use super::kms::Kms;
use super::kms::change::RingChangeError;
use super::{atomic_file, credentials};

/// Name of the key in a new ring.
pub const FIRST_KEY: &str = "minikv";

/// How often a running server checks whether the file has changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

const HEAD: &str = "\
# Master keys for server-side encryption. Encrypted objects cannot be read without them, so keep a copy of this file in a
# separate location. Anyone with this file and the data can read everything except SSE-C objects. Use `minikv key` to change it.
";

const PROTECTED_HEAD: &str = "\
# Master keys for server-side encryption, encrypted by a KMS. Encrypted objects need both this file and the KMS key, so keep a
# copy of each in a separate location. The credentials keys are secret. Use `minikv key` to change this file.
";

#[derive(Debug, thiserror::Error)]
pub enum KeyringError {
    #[error("the key ring {0} does not exist; create it with: minikv key add NAME --keyring {0}")]
    Missing(PathBuf),
    #[error(
        "the key ring {0} is missing, and encrypted objects and the secrets of access keys cannot be read without it; restore it, or \
         set `keyring` if it is stored elsewhere. To accept the loss, create a new one: minikv key add {FIRST_KEY} --keyring {0}"
    )]
    Lost(PathBuf),
    #[error(
        "other users have access to the key ring {0}; run chmod 600 on it, or chmod 640 if root owns it"
    )]
    Exposed(PathBuf),
    #[error("the key ring {path}: {cause}")]
    Bad {
        path: PathBuf,
        #[source]
        cause: RingError,
    },
    #[error("the key ring {path}: {cause}")]
    Io {
        path: PathBuf,
        #[source]
        cause: io::Error,
    },
}

/// `named` is the setting `keyring`.
pub fn path(data_dir: &Path, named: Option<&Path>) -> PathBuf {
    self::named(named).map_or_else(|| data_dir.join("keyring.toml"), Path::to_owned)
}

/// Like [`path`], but on the data directory's disk.
pub fn file_in(data_dir: &DiskPath, named: Option<&Path>) -> DiskPath {
    data_dir.with_path(path(&data_dir.path, named))
}

/// An empty setting, as in the example file, counts as unset.
fn named(setting: Option<&Path>) -> Option<&Path> {
    setting.filter(|named| !named.as_os_str().is_empty())
}

/// Whether the setting `keyring` names a file.
pub fn is_named(setting: Option<&Path>) -> bool {
    named(setting).is_some()
}

/// Fails before anything is started if the configured ring is missing or unreadable.
pub fn check(named: Option<&Path>) -> Result<(), KeyringError> {
    match self::named(named) {
        Some(path) if read_stored(&path.into())?.is_none() => {
            Err(KeyringError::Missing(path.to_owned()))
        }
        _ => Ok(()),
    }
}

/// Fails if other users have access to the configured ring. As for PostgreSQL's key file, root may
/// let a group read it.
pub(crate) fn require_private(named: Option<&Path>) -> Result<(), KeyringError> {
    let Some(path) = self::named(named) else {
        return Ok(());
    };
    let found = std::fs::metadata(path).map_err(|cause| io_error(&path.into(), cause))?;
    let is_read_only =
        || rustix::fs::statvfs(path).is_ok_and(|it| it.f_flag.contains(StatVfsMountFlags::RDONLY));
    let forbidden = match (host::is_container(), found.uid()) {
        // A mounted secret has mode 0644 or 0444 by default, and is hidden from the host's users.
        (true, _) if is_read_only() => 0,
        // Kubernetes gives the pod's `fsGroup` access to every file of a volume.
        (true, _) => 0o007,
        (false, 0) => 0o037,
        (false, _) => 0o077,
    };
    if found.is_file() && found.mode() & forbidden != 0 {
        return Err(KeyringError::Exposed(path.to_owned()));
    }
    Ok(())
}

/// `None` when there is no such file.
pub fn read_stored(file: &DiskPath) -> Result<Option<StoredRing>, KeyringError> {
    let path = &file.path;
    let io = |cause| KeyringError::Io {
        path: path.to_owned(),
        cause,
    };
    let text = match read_text(file) {
        Ok(text) => text,
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(cause) => return Err(io(cause)),
    };
    let ring = StoredRing::parse(&text).map_err(|cause| KeyringError::Bad {
        path: path.to_owned(),
        cause,
    })?;
    Ok(Some(ring))
}

/// Whether only the file's `Disk` can reach it, so that no other process can change it.
fn is_private(file: &DiskPath) -> bool {
    file.is_mirrored() || file.disk.is_in_memory()
}

fn read_text(file: &DiskPath) -> io::Result<zeroize::Zeroizing<String>> {
    // A configured ring may be a pipe, which a `Disk` cannot read.
    if !is_private(file) {
        return text_file::read(&file.path, Syntax::Toml);
    }
    text_file::decode(&zeroize::Zeroizing::new(file.read_short()?), Syntax::Toml)
}

/// The ring that a server starts with.
pub(crate) async fn open_stored(
    data_dir: &DiskPath,
    named: Option<&Path>,
    kms: &Kms,
) -> Result<StoredRing, KeyringError> {
    let file = file_in(data_dir, named);
    loop {
        if let Some(ring) = read_stored(&file)? {
            if !is_named(named) {
                make_private(&file.real_path());
            }
            return Ok(ring);
        }
        require_first_start(data_dir, named)?;
        if replace(&file, None, &first_ring(&file, kms).await?)? {
            tracing::info!(path = %file.real_path().display(), "created a key ring for server-side encryption; keep a copy of it in a separate location");
        }
    }
}

/// A new store's ring, which is not stored yet.
pub(crate) async fn first_ring(file: &DiskPath, kms: &Kms) -> Result<StoredRing, KeyringError> {
    let failed = |error: RingChangeError| {
        io_error(file, io::Error::other(format!("cannot create it: {error}")))
    };
    kms.new_ring(kms.first_key_name()).await.map_err(failed)
}

/// Only the first start creates a ring, and only in the data directory: a new ring could not decrypt
/// what the old one encrypted.
fn require_first_start(data_dir: &DiskPath, named: Option<&Path>) -> Result<(), KeyringError> {
    let path = path(&data_dir.path, named);
    if is_named(named) {
        return Err(KeyringError::Missing(path));
    }
    // The first start writes the credentials file after the ring. If only the credentials file or
    // the mark of a restore exists, the ring was lost.
    for witness in [
        credentials::file_in(data_dir),
        data_dir.join(KEY_RING_REQUIRED),
    ] {
        match witness.try_exists() {
            Ok(false) => {}
            Ok(true) => return Err(KeyringError::Lost(path)),
            Err(cause) => return Err(KeyringError::Io { path, cause }),
        }
    }
    Ok(())
}

pub fn new_key() -> MasterKey {
    MasterKey::of_random(random_key())
}

/// Durably replaces the file if it still holds `old`. Returns whether it did.
pub(crate) fn replace(
    file: &DiskPath,
    old: Option<&StoredRing>,
    new: &StoredRing,
) -> Result<bool, KeyringError> {
    let _lock = lock(file).map_err(|cause| io_error(file, cause))?;
    let is_unchanged = read_stored(file)?.as_ref() == old;
    if is_unchanged {
        write(file, new)?;
    }
    Ok(is_unchanged)
}

/// The caller must hold the lock, or be creating the directory.
pub fn write(file: &DiskPath, ring: &StoredRing) -> Result<(), KeyringError> {
    let head = ring.kms.as_ref().map_or(HEAD, |_| PROTECTED_HEAD);
    // `concat` allocates once: a buffer that grows leaves copies of the keys in memory.
    let text = zeroize::Zeroizing::new([head, "\n", &ring.text()].concat());
    atomic_file::write(file, text.as_bytes(), 0o600).map_err(|cause| io_error(file, cause))
}

fn io_error(file: &DiskPath, cause: io::Error) -> KeyringError {
    KeyringError::Io {
        path: file.path.clone(),
        cause,
    }
}

fn lock(file: &DiskPath) -> io::Result<Option<File>> {
    if is_private(file) {
        return Ok(None);
    }
    let dir = file.path.parent().filter(|dir| !dir.as_os_str().is_empty());
    let dir = File::open(dir.unwrap_or(Path::new(".")))?;
    rustix::fs::flock(&dir, FlockOperation::LockExclusive)?;
    Ok(Some(dir))
}

/// Repairs the mode of the server's own ring, for example after it was put back from a copy.
fn make_private(path: &Path) {
    let mode = std::fs::metadata(path).map_or(0, |found| found.mode());
    if mode & 0o077 != 0
        && let Err(error) = std::fs::set_permissions(path, Permissions::from_mode(0o600))
    {
        tracing::warn!(path = %path.display(), %error, "cannot make the key ring private; run chmod 600 on it");
    }
}

/// A value that changes whenever the file is modified.
fn version(path: &Path) -> Option<(u64, i64, i64)> {
    let found = std::fs::metadata(path).ok()?;
    Some((found.ino(), found.mtime(), found.mtime_nsec()))
}

/// Reloads the ring in the running server when the file changes, and unlocks the keys once the KMS is
/// available. A file that the setting `keyring` names (`is_named`) is never written.
pub async fn follow(file: DiskPath, ops: OpContext, kms: Arc<Kms>, is_named: bool) {
    let job = ops.outbound().kv().jobs().register("key-ring");
    let mut stored = ops.ring().stored();
    let mut all_loaded = stored.clone();
    let mut may_repair = !is_named;
    // The file may have changed while the start waited for the KMS. A pipe cannot be read again.
    let mut loaded = version(&file.path).filter(|_| !file.path.is_file());
    loop {
        let mut ring = kms.unlock(&stored).await;
        if stored.first_missing(&all_loaded).is_some() {
            ring = ring.opening(&kms.unlock(&all_loaded).await);
        }
        if ring != *ops.ring() {
            tracing::info!(path = %file.real_path().display(), "using the changed key ring");
            crate::key_check::announce(ops.outbound().kv(), &ring).await;
            ops.replace_ring(ring);
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
        let now = version(&file.path);
        if is_private(&file) || (now.is_some() && now == loaded) {
            continue;
        }
        // A failure is retried at every check, because `chmod` does not change the version.
        loaded = job
            .report(reload(&file, &mut may_repair, &mut stored, &mut all_loaded))
            .and(now);
    }
}

fn reload(
    file: &DiskPath,
    may_repair: &mut bool,
    stored: &mut StoredRing,
    all_loaded: &mut StoredRing,
) -> Result<(), JobError> {
    let unreadable = |why: String| {
        JobError::persistent(format!(
            "{why}; the server keeps using the ring it has loaded"
        ))
    };
    // Even if it lacks a key: new objects must not depend on a key that is only in memory.
    *stored = read_stored(file)
        .map_err(|error| unreadable(error.to_string()))?
        .ok_or_else(|| unreadable(format!("the key ring {} is missing", file.display())))?;
    all_loaded.merge(stored);
    let Some(id) = stored.first_missing(all_loaded) else {
        return Ok(());
    };
    let lost = |fix: &str| {
        JobError::persistent(format!(
            "the key ring {} no longer has the key {id}, so data that it encrypted will be \
             unreadable after a restart; {fix}",
            file.display()
        ))
    };
    // The ring of another store must not get this store's keys. Its own keys are now the newest in
    // `all_loaded`, so a later repair would make one of them current.
    let oldest = all_loaded.versions().next().map(|version| version.id());
    let is_older_copy = oldest.is_some_and(|oldest| stored.version(oldest).is_some());
    *may_repair &= is_older_copy;
    if !*may_repair {
        return Err(lost(
            "put the key back, or restart if you removed it on purpose",
        ));
    }
    match replace(file, Some(stored), all_loaded) {
        Ok(true) => {
            tracing::warn!(path = %file.real_path().display(), "the key ring had lost keys, which were added again");
            stored.clone_from(all_loaded);
            Ok(())
        }
        Ok(false) => Err(JobError::transient("the key ring keeps changing")),
        Err(error) => Err(lost(&format!("it cannot be added again: {error}"))),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    async fn open(dir: &Path, named: Option<&Path>) -> Result<StoredRing, KeyringError> {
        open_stored(&dir.into(), named, &Kms::default()).await
    }

    #[tokio::test]
    async fn first_start_creates_a_ring_readable_only_by_its_owner() {
        let dir = tempfile::tempdir().unwrap();
        let ring = open(dir.path(), None).await.unwrap();
        let file = path(dir.path(), None);
        let mode = std::fs::metadata(&file).unwrap().mode();
        assert_eq!(mode & 0o777, 0o600);
        assert_eq!(open(dir.path(), None).await.unwrap(), ring, "and keeps it");
        assert_eq!(ring.current, FIRST_KEY);
    }

    /// A mistyped path must not create a second ring.
    #[tokio::test]
    async fn configured_ring_must_exist() {
        let dir = tempfile::tempdir().unwrap();
        let named = dir.path().join("keys.toml");
        let error = open(dir.path(), Some(&named)).await.unwrap_err();
        assert!(error.to_string().contains("minikv key add"), "{error}");
        std::fs::write(&named, "current = \"a\"").unwrap();
        assert!(matches!(
            open(dir.path(), Some(&named)).await,
            Err(KeyringError::Bad { .. })
        ));
    }
}
