//! Saves a file with keys before its last copy is erased.
//!
//! The copies that remain may be damaged without anyone knowing, because a server reads its keys only once.
//!
//! Elsewhere: saving a copy that a start overwrites (`recovery`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::env::disk::{File, Open};

use super::checksums::checksum;
use super::drive::{Drive, if_found, leg_dir};
use super::evidence::{self, KEY_FILES};
use super::legs::Mirror;

/// The name in the root directory for these contents of `path`. `None` if they cannot hold keys.
pub(super) fn saved_name(path: &Path, bytes: &[u8]) -> Option<PathBuf> {
    let name = path.file_name()?.to_str()?;
    (evidence::holds_keys(path) && bytes.iter().any(|byte| *byte != 0))
        .then(|| format!("{name}.saved-{:016x}", checksum(bytes)).into())
}

fn read(mirror: &Mirror, drive: &Drive, path: &Path) -> io::Result<Bytes> {
    let (disk, path) = (mirror.disk.clone(), leg_dir(&drive.path).join(path));
    let job = drive
        .workers
        .job(async move { evidence::read_whole(&*disk, &path) });
    job.call(mirror.options.deadline)
}

/// Saves the key files of the former leg on `drive` whose contents no in-sync leg has.
pub(super) async fn save_unique(mirror: &Arc<Mirror>, drive: &Drive) -> io::Result<()> {
    for name in KEY_FILES {
        let path = Path::new(name);
        let bytes = match read(mirror, drive, path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::TimedOut => return Err(error),
            // A missing or unreadable file has nothing to save.
            Err(_) => continue,
        };
        let legs = mirror.in_sync().legs;
        let is_kept = legs
            .iter()
            .any(|leg| read(mirror, &leg.drive, path).is_ok_and(|copy| copy == bytes));
        let Some(saved) = saved_name(path, &bytes).filter(|_| !is_kept) else {
            continue;
        };
        let existing = if_found(mirror.open_path(&saved, Open::ReadWrite))?;
        let file = existing.map_or_else(|| mirror.open_path(&saved, Open::CreateNew), Ok)?;
        file.write_at(&[bytes], 0).await?;
        file.sync_data().await?;
        mirror.sync_dir(Path::new("")).await?;
        tracing::warn!(
            drive = %drive.path.display(),
            saved = %saved.display(),
            "a former copy of the data directory has a different {name}; it was saved in case the current one is damaged"
        );
    }
    Ok(())
}
