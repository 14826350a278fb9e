//! The standby's copy of the primary's key ring.
//!
//! Always true:
//! * the standby never loses a master key, even if the primary does;
//! * the promoted server starts neither with an outdated ring nor with a new one.

use std::io;
use std::path::{Path, PathBuf};

use minikv_base::env::clock;
use minikv_base::env::disk::DiskPath;
use minikv_model::object::encryption::stored_ring::StoredRing;
use minikv_node::drives::KEY_RING_REQUIRED;
use minikv_server::{atomic_file, keyring};

const OLD_PREFIX: &str = "keyring.toml.old-";

/// `ring` is `None` if the primary's is external. Returns the file that keeps the previous ring, if that may be needed.
pub async fn save(dir: &Path, ring: Option<StoredRing>) -> io::Result<Option<PathBuf>> {
    let root = DiskPath::from(dir);
    if !root.join(KEY_RING_REQUIRED).try_exists()? {
        atomic_file::write(root.join(KEY_RING_REQUIRED), b"", 0o600)?;
    }
    let file = keyring::file_in(&root, None);
    let covers = |a: &StoredRing, b| a.first_missing(b).is_none();
    let stored = keyring::read_stored(&file);
    let old = match (&stored, &ring) {
        (Ok(stored), ring) if stored == ring => return Ok(None),
        (Ok(None), _) => None,
        (Ok(Some(stored)), Some(ring)) if covers(ring, stored) => None,
        (Ok(Some(stored)), Some(ring)) if covers(stored, ring) => return Ok(None),
        _ => {
            let old = dir.join(format!("{OLD_PREFIX}{}", clock::wall_ms()));
            atomic_file::write(old.as_path(), &file.read_short()?, 0o600)?;
            Some(old)
        }
    };
    if let Some(ring) = &ring {
        keyring::write(&file, ring).map_err(io::Error::other)?;
    } else {
        root.disk.remove(&file.path)?;
        root.disk.sync_dir(dir).await?;
    }
    Ok(old)
}

pub fn old_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut entries = dir.read_dir()?.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| entry.file_name().to_string_lossy().starts_with(OLD_PREFIX));
    Ok(entries.iter().map(std::fs::DirEntry::path).collect())
}
