//! The log manifest: the newest segment of each stream that holds a durable batch.
//!
//! A log that has lost its newest segment looks like a complete, shorter log. Only a record outside the segment can tell the two
//! apart. Older segments need no such record, because the location index and the standing records name those that are needed.
//!
//! Always true:
//! * both copies name a segment before anything in it is acknowledged, and only after a batch in it is durable;
//! * a copy is overwritten in place, so a full disk does not prevent an update, and the second copy is written only after the first
//!   one is durable;
//! * the copies are stored beside the log directory, not in it, so they outlive the loss of the whole directory.
//!
//! Elsewhere: how recovery uses it (`loss`), the on-disk format (`docs/internals/formats/log.md`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::env::disk::{Disk, Open};
use tokio::sync::Mutex;

use super::checksum::crc32c;
use super::error::LogError;
use super::location::Stream;
use super::record::{u32_at, u64_at};
use super::reserved_space::{self, give_up_ballast};
use super::segment::{io_error, is_full};
use super::shared::Shared;

const MAGIC: [u8; 8] = *b"MINIKVLM";
const VERSION: u8 = 1;
const LENGTH: usize = 44;
/// Space needed for one copy of the manifest, including the file system's overhead for a new file.
const SPACE_FOR_A_COPY: u64 = 64 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LogManifest {
    pub log_id: u64,
    /// By stream: the newest segment with a durable batch. 0: unknown.
    pub newest: [u32; 2],
    /// The standing records already account for the loss of any meta segment up to this one.
    pub accounted: u32,
    /// First and last blob segment of the latest loss that occurred before the segments' items were
    /// indexed, or 0 if there was none. Every startup scans the existing segments in this range, in
    /// case they were restored.
    pub unindexed: [u32; 2],
}

#[derive(PartialEq, Eq, Debug)]
enum DecodeError {
    Corrupt,
    Newer { version: u8 },
}

/// The result of reading both copies.
pub(super) struct StoredManifest {
    /// `None`: the log is new, was written by a version without a manifest, or has lost both copies.
    pub manifest: Option<LogManifest>,
    /// The fault of each bad copy.
    pub faults: Vec<String>,
}

impl LogManifest {
    pub(super) fn empty(log_id: u64) -> LogManifest {
        LogManifest {
            log_id,
            newest: [0; 2],
            accounted: 0,
            unindexed: [0; 2],
        }
    }

    fn encode(&self) -> [u8; LENGTH] {
        let mut out = [0; LENGTH];
        out[0..8].copy_from_slice(&MAGIC);
        out[8] = VERSION;
        out[12..16].copy_from_slice(&self.accounted.to_le_bytes());
        out[16..24].copy_from_slice(&self.log_id.to_le_bytes());
        out[24..28].copy_from_slice(&self.newest[0].to_le_bytes());
        out[28..32].copy_from_slice(&self.newest[1].to_le_bytes());
        out[32..36].copy_from_slice(&self.unindexed[0].to_le_bytes());
        out[36..40].copy_from_slice(&self.unindexed[1].to_le_bytes());
        let crc = crc32c(&out[..40]);
        out[40..].copy_from_slice(&crc.to_le_bytes());
        out
    }

    fn decode(bytes: &[u8]) -> Result<LogManifest, DecodeError> {
        if bytes.len() != LENGTH || bytes[..8] != MAGIC || u32_at(bytes, 40) != crc32c(&bytes[..40])
        {
            return Err(DecodeError::Corrupt);
        }
        if bytes[8] != VERSION {
            return Err(DecodeError::Newer { version: bytes[8] });
        }
        Ok(LogManifest {
            accounted: u32_at(bytes, 12),
            log_id: u64_at(bytes, 16),
            newest: [u32_at(bytes, 24), u32_at(bytes, 28)],
            unindexed: [u32_at(bytes, 32), u32_at(bytes, 36)],
        })
    }

    /// Merges two copies, which can differ after a crash between their writes. Every number only
    /// grows, so the higher value is correct.
    fn merge(self, other: LogManifest) -> LogManifest {
        LogManifest {
            log_id: self.log_id,
            newest: [0, 1].map(|at| self.newest[at].max(other.newest[at])),
            accounted: self.accounted.max(other.accounted),
            unindexed: self.unindexed.max(other.unindexed),
        }
    }

    /// Reads both copies of the manifest of the log in `dir`. Changes nothing.
    pub(super) fn read(disk: &dyn Disk, dir: &Path) -> Result<StoredManifest, LogError> {
        let mut manifest: Option<LogManifest> = None;
        let (mut corrupt, mut missing, mut unreadable) = (Vec::new(), Vec::new(), None);
        for path in paths(dir) {
            let bytes = match read_copy(disk, &path) {
                Ok(bytes) => bytes,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    missing.push(format!("{} was missing", name_of(&path)));
                    continue;
                }
                Err(error) => {
                    corrupt.push(format!("{} was unreadable ({error})", name_of(&path)));
                    unreadable = Some(io_error("reading", &path, error));
                    continue;
                }
            };
            match (LogManifest::decode(&bytes), manifest) {
                (Ok(copy), None) => manifest = Some(copy),
                (Ok(copy), Some(first)) if copy.log_id == first.log_id => {
                    manifest = Some(first.merge(copy));
                }
                (Ok(_), Some(_)) => {
                    let step = format!("reading {}", path.display());
                    return Err(LogError::io(
                        step,
                        "the two copies belong to different logs",
                    ));
                }
                (Err(DecodeError::Corrupt), _) => {
                    corrupt.push(format!("{} was corrupt", name_of(&path)));
                }
                (Err(DecodeError::Newer { version }), _) => {
                    return Err(LogError::Newer {
                        location: path.display().to_string().into(),
                        what: format!("a log manifest of version {version}").into(),
                    });
                }
            }
        }
        match (manifest, unreadable) {
            // Fail rather than continue without a manifest: a later read may succeed and reveal a
            // loss.
            (None, Some(error)) => return Err(error),
            // A missing copy of the first manifest is the normal result of a crash during its creation.
            (Some(manifest), _) if manifest.newest.iter().any(|newest| *newest > 1) => {
                corrupt.append(&mut missing);
            }
            _ => {}
        }
        Ok(StoredManifest {
            manifest,
            faults: corrupt,
        })
    }

    /// Writes both copies of a log that is not open yet. Durable when it returns.
    pub(super) async fn write(&self, disk: &dyn Disk, dir: &Path) -> Result<(), LogError> {
        self.write_with(disk, dir, || give_up_ballast(disk, dir).then_some(()))
            .await
    }

    /// Writes both copies. If the disk is full, which affects only a new copy or a copy-on-write
    /// file system, calls `free_space` and holds its result until the copy is written. `free_space`
    /// returns `None` if it freed nothing.
    async fn write_with<Loan>(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        free_space: impl Fn() -> Option<Loan>,
    ) -> Result<(), LogError> {
        let bytes = Bytes::copy_from_slice(&self.encode());
        for path in paths(dir) {
            let mut written = write_copy(disk, &path, &bytes).await;
            if written.as_ref().is_err_and(is_full)
                && let Some(_loan) = free_space()
            {
                // Use a new file, because the old one's state is unknown if its fsync failed.
                written = create_copy(disk, &path, &bytes).await;
            }
            written.map_err(|error| io_error("writing", &path, error))?;
        }
        Ok(())
    }
}

/// Whether these bytes are a manifest that passes its checksum.
pub(crate) fn is_intact_manifest(bytes: &[u8]) -> bool {
    LogManifest::decode(bytes) != Err(DecodeError::Corrupt)
}

/// Whether a log has ever been opened in `dir`, even if the directory is gone.
pub fn has_manifest(disk: &dyn Disk, dir: &Path) -> bool {
    let exists = |path: &PathBuf| disk.open(path, Open::Read).is_ok();
    paths(dir).iter().any(exists)
}

fn paths(dir: &Path) -> [PathBuf; 2] {
    ["manifest", "manifest.twin"].map(|extension| dir.with_extension(extension))
}

fn name_of(path: &Path) -> std::path::Display<'_> {
    path.file_name().map_or(path, Path::new).display()
}

fn read_copy(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    // One byte more, to notice a file that is too long.
    let mut bytes = vec![0; LENGTH + 1];
    let read = disk.open(path, Open::Read)?.read_at(&mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Whether a copy exists and has the right length, so that it can be overwritten in place.
fn is_in_place(disk: &dyn Disk, path: &Path) -> io::Result<bool> {
    match disk.open(path, Open::Read) {
        Ok(file) => Ok(file.len()? == LENGTH as u64),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

async fn write_copy(disk: &dyn Disk, path: &Path, bytes: &Bytes) -> io::Result<()> {
    if !is_in_place(disk, path)? {
        return create_copy(disk, path, bytes).await;
    }
    let file = disk.open(path, Open::ReadWrite)?;
    file.write_at(std::slice::from_ref(bytes), 0).await?;
    file.sync_data().await
}

async fn create_copy(disk: &dyn Disk, path: &Path, bytes: &Bytes) -> io::Result<()> {
    let draft = path.with_added_extension("new");
    match disk.remove(&draft) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let file = disk.open(&draft, Open::CreateNew)?;
    file.write_at(std::slice::from_ref(bytes), 0).await?;
    file.sync_data().await?;
    disk.rename(&draft, path)?;
    let parent = path.parent().filter(|dir| !dir.as_os_str().is_empty());
    disk.sync_dir(parent.unwrap_or(Path::new("."))).await
}

/// The manifest of an open log, which both writers update.
pub(super) struct OpenManifest(Mutex<LogManifest>);

impl OpenManifest {
    /// `manifest` must already be durable.
    pub(super) fn new(manifest: LogManifest) -> OpenManifest {
        OpenManifest(Mutex::new(manifest))
    }

    /// Records that `number` is the newest segment of a stream.
    pub(super) async fn advance(
        &self,
        shared: &Arc<Shared>,
        stream: Stream,
        number: u32,
    ) -> Result<(), LogError> {
        let mut manifest = self.0.lock().await;
        manifest.newest[stream.at()] = number;
        // If the loan fails, the caller gets the error of the write.
        let borrow = || reserved_space::lend(shared, SPACE_FOR_A_COPY).ok();
        manifest
            .write_with(&*shared.disk, &shared.dir, borrow)
            .await
    }

    /// Rewrites copies that were deleted or truncated. Returns their names.
    pub(super) async fn restore(
        &self,
        disk: &dyn Disk,
        dir: &Path,
    ) -> Result<Vec<String>, LogError> {
        let manifest = self.0.lock().await;
        let bytes = Bytes::copy_from_slice(&manifest.encode());
        let mut restored = Vec::new();
        for path in paths(dir) {
            let failed = |error| io_error("restoring", &path, error);
            if !is_in_place(disk, &path).map_err(failed)? {
                create_copy(disk, &path, &bytes).await.map_err(failed)?;
                restored.push(name_of(&path).to_string());
            }
        }
        Ok(restored)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: LogManifest = LogManifest {
        log_id: 0x0123_4567_89AB_CDEF,
        newest: [7, 300],
        accounted: 2,
        unindexed: [290, 291],
    };

    /// Every later version reads these bytes.
    #[test]
    fn version_1_is_written_and_read_byte_for_byte() {
        let bytes = EXAMPLE.encode();
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, include_str!("golden/manifest_v1.hex").trim());
        assert_eq!(LogManifest::decode(&bytes), Ok(EXAMPLE));
    }

    #[test]
    fn any_bit_flip_or_wrong_length_is_detected() {
        let good = EXAMPLE.encode();
        for bit in 0..LENGTH * 8 {
            let mut bad = good;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(LogManifest::decode(&bad), Err(DecodeError::Corrupt));
        }
        for length in 0..LENGTH {
            assert_eq!(
                LogManifest::decode(&good[..length]),
                Err(DecodeError::Corrupt)
            );
        }
    }
}
