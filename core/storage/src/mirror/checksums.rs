//! The file `checksums`, for the files of a mirror that contain none, such as the key ring
//! ([mirror.md](../../../../docs/internals/formats/mirror.md#checksums)).
//!
//! Always true:
//! * a file that was renamed into place is recorded when the fsync of its directory returns, unless a drive is full;
//! * a checksum only chooses between copies that differ, so an outdated one never makes a file unreadable.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use minikv_base::env::disk::{File, Open};

use super::evidence::{self, FileKind};
use super::file::read_bytes;
use super::legs::Mirror;
use super::rules::Outcome;
use crate::mirrored_file::MirroredFile;

pub(super) const NAME: &str = "checksums";
const MAGIC: [u8; 8] = *b"minikvMC";
const FORMAT: u32 = 1;
/// What fits into the file. A data directory has about ten such files.
const MAX_FILES: usize = 4000;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Checksums {
    pub generation: u64,
    /// The checksum of each file's contents, by the checksum of its path.
    files: BTreeMap<u64, u64>,
}

pub(super) fn checksum(bytes: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(bytes)
}

/// The checksum to record for a file, if it needs one.
pub(super) fn needed_for(bytes: &Bytes) -> Option<u64> {
    (!bytes.is_empty() && evidence::intact_generation(bytes).is_none()).then(|| checksum(bytes))
}

fn frame() -> MirroredFile {
    MirroredFile::new(Path::new(""), NAME, MAGIC)
}

impl Checksums {
    pub(super) fn get(&self, path: &Path) -> Option<u64> {
        self.files
            .get(&checksum(path.as_os_str().as_bytes()))
            .copied()
    }

    pub(super) fn set(&mut self, path: &Path, sum: Option<u64>) {
        let key = checksum(path.as_os_str().as_bytes());
        self.files.remove(&key);
        if let Some(sum) = sum.filter(|_| self.files.len() < MAX_FILES) {
            self.files.insert(key, sum);
        }
    }

    fn encode(&self) -> Bytes {
        let mut body = self.generation.to_be_bytes().to_vec();
        for (path, contents) in &self.files {
            body.put_u64(*path);
            body.put_u64(*contents);
        }
        frame().encode(FORMAT, &body)
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Checksums> {
        let body = frame().decode(bytes).ok();
        let mut body = body.filter(|body| body.format == FORMAT)?.bytes;
        let (generation, mut files) = (body.try_get_u64().ok()?, BTreeMap::new());
        while body.has_remaining() {
            files.insert(body.try_get_u64().ok()?, body.try_get_u64().ok()?);
        }
        Some(Checksums { generation, files })
    }
}

/// Records the current contents of these files.
pub(super) async fn record(mirror: &Arc<Mirror>, paths: &[PathBuf]) -> io::Result<()> {
    if paths.is_empty() {
        return Ok(());
    }
    let mut stored = mirror.checksums.lock().await;
    let mut wanted = stored.clone();
    for path in paths {
        let sum = match read(mirror, path) {
            // It was removed again, or is a directory.
            gone if Outcome::of(&gone) == Outcome::Rejected => None,
            Err(error) => return unless_exhausted(Err(error)),
            Ok(sum) => sum,
        };
        wanted.set(path, sum);
    }
    replace(mirror, &mut stored, wanted).await
}

fn read(mirror: &Arc<Mirror>, path: &Path) -> io::Result<Option<u64>> {
    let file = mirror.open_path(path, Open::Read)?;
    let len = file.len()?;
    if FileKind::new(path, len) != FileKind::Whole {
        return Ok(None);
    }
    Ok(needed_for(&read_bytes(&*file, 0, len as usize, false)?))
}

/// Writes the file if `wanted` differs from `stored`.
pub(super) async fn replace(
    mirror: &Arc<Mirror>,
    stored: &mut Checksums,
    wanted: Checksums,
) -> io::Result<()> {
    if wanted.files == stored.files {
        return Ok(());
    }
    (stored.files, stored.generation) = (wanted.files, stored.generation + 1);
    unless_exhausted(write(mirror, stored.encode()).await)
}

/// Writes in place, which works on a full drive. If a crash tears the file, the start computes it again.
async fn write(mirror: &Arc<Mirror>, bytes: Bytes) -> io::Result<()> {
    let file = match mirror.open_path(Path::new(NAME), Open::ReadWrite) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let file = mirror.open_path(Path::new(NAME), Open::CreateNew)?;
            mirror.sync_dir(Path::new("")).await?;
            file
        }
        opened => opened?,
    };
    let len = bytes.len() as u64;
    file.write_at(&[bytes], 0).await?;
    file.set_len(len)?;
    file.sync_data().await
}

/// A store must start on a full drive, or nothing could be deleted.
fn unless_exhausted(result: io::Result<()>) -> io::Result<()> {
    if let (Outcome::Exhausted, Err(error)) = (Outcome::of(&result), &result) {
        tracing::warn!(%error, "cannot record the checksums of the data directory; the next start tries again");
        return Ok(());
    }
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_matches_the_golden_file_and_the_documentation() {
        let golden = include_str!("golden/checksums.hex");
        let mut checksums = Checksums {
            generation: 7,
            ..Checksums::default()
        };
        checksums.set(Path::new("keyring.toml"), Some(checksum(b"keys")));
        let bytes = checksums.encode();
        let digits: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(
            digits.concat(),
            golden.split_whitespace().collect::<String>()
        );
        assert_eq!(Checksums::decode(&bytes), Some(checksums));
        assert!(include_str!("../../../../docs/internals/formats/mirror.md").contains(golden));
    }
}
