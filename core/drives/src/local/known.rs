//! The file `drives` in the data directory: the paths at which this node has had a drive.
//!
//! Without it, the mount point of an unmounted disk would look like a new, empty drive.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use minikv_base::env::disk::Disk;
use minikv_base::env::{clock, task};
use minikv_base::ids::DriveId;
use minikv_proto::drive::{KnownDrive, KnownDrives};
use minikv_storage::mirrored_file::{MirroredFile, MirroredRead};
use prost::Message;

use super::LocalDrives;

const FORMAT: u32 = 1;
const MAGIC: [u8; 8] = *b"minikvDR";
/// The file holds this many paths of `MAX_PATH` bytes.
pub(crate) const MAX_DRIVES: usize = 200;
pub(crate) const MAX_PATH: usize = 255;

fn file(dir: &Path) -> MirroredFile {
    MirroredFile::new(dir, "drives", MAGIC)
}

pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> io::Result<KnownDrives> {
    match file(dir).read(disk)? {
        MirroredRead::Absent => Ok(KnownDrives::default()),
        MirroredRead::Damaged(what) => Err(io::Error::new(io::ErrorKind::InvalidData, what)),
        // If the copies differ, the first is the newer one.
        MirroredRead::Intact { bodies, .. } => match bodies.into_iter().next() {
            Some(body) if body.format == FORMAT => Ok(KnownDrives::decode(body.bytes)?),
            _ => Err(io::Error::other(
                "it was written by a newer version of minikv",
            )),
        },
    }
}

/// If a start has found the drives to be newer than this data directory: the incarnation that every
/// group must exceed. Otherwise 0.
pub fn behind_incarnation(disk: &dyn Disk, dir: &Path) -> io::Result<u32> {
    Ok(read(disk, dir)?.behind_incarnation)
}

/// Keeps a node from starting until `recover` has raised its groups above this incarnation.
pub(crate) async fn require_recovery(
    disk: &dyn Disk,
    dir: &Path,
    incarnation: u32,
) -> io::Result<()> {
    let mut known = read(disk, dir)?;
    known.behind_incarnation = known.behind_incarnation.max(incarnation);
    file(dir).write(disk, FORMAT, &known.encode_to_vec()).await
}

/// The paths of the drives that the node with this data directory uses, including unlisted ones.
pub fn paths_in_use(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<std::path::PathBuf>> {
    let drives = read(disk, dir)?.drives.into_iter();
    let mut seen = BTreeSet::new();
    Ok(drives
        .filter(|one| seen.insert(one.path.clone()) && !one.removed)
        .map(|one| one.path.into())
        .collect())
}

/// Records that `drive` is now at `path`, and nowhere else.
pub(crate) fn record(
    known: &mut KnownDrives,
    path: &str,
    drive: DriveId,
    is_listed: impl Fn(&Path) -> bool,
) {
    let earlier = known.drives.iter().find(|one| one.drive == drive.0);
    let record = KnownDrive {
        path: path.to_owned(),
        drive: drive.0,
        removed: false,
        scrubbed_ms: earlier.map_or_else(clock::wall_ms, |one| one.scrubbed_ms),
        scrub_from: earlier.map_or(0, |one| one.scrub_from),
    };
    // A listed path keeps its record, because its own disk may be unmounted.
    known
        .drives
        .retain(|one| one.drive != drive.0 || one.path == path || is_listed(Path::new(&one.path)));
    let first = known.drives.iter().position(|one| one.path == path);
    known
        .drives
        .insert(first.unwrap_or(known.drives.len()), record);
}

/// The first record of a path names the drive that is there. A later one remembers a drive whose place was taken, until
/// that drive is found or removed.
fn drop_superseded(known: &mut KnownDrives) {
    let mut paths = BTreeSet::new();
    let (mut kept, displaced): (Vec<_>, Vec<_>) = known
        .drives
        .drain(..)
        .partition(|one| paths.insert(one.path.clone()));
    for one in displaced {
        if !one.removed
            && kept.len() < MAX_DRIVES
            && kept.iter().all(|other| other.drive != one.drive)
        {
            kept.push(one);
        }
    }
    known.drives = kept;
}

impl LocalDrives {
    /// Records the possible mount points of a drive as removed with it, so that only a command formats them.
    pub(super) fn retire_mount_points(&self, known: &mut KnownDrives, removed: DriveId) {
        for path in self.paths() {
            if path.expected().is_none() && path.awaits_mount.load(Ordering::Relaxed) {
                tracing::warn!(
                    path = path.text(),
                    "this empty directory stays unused; run `minikv drive add` if it is a new disk"
                );
                known.drives.push(KnownDrive {
                    path: path.text(),
                    drive: removed.0,
                    removed: true,
                    ..KnownDrive::default()
                });
            }
        }
    }

    /// Changes the file, unless `change` leaves it as it is. `known` changes only once that is durable.
    pub(crate) async fn update_known(
        &self,
        known: &mut KnownDrives,
        change: impl FnOnce(&mut KnownDrives),
    ) -> io::Result<()> {
        let mut changed = known.clone();
        change(&mut changed);
        drop_superseded(&mut changed);
        changed
            .drives
            .retain(|one| !one.removed || self.is_listed(Path::new(&one.path)));
        if changed.drives.len() > MAX_DRIVES
            || changed.drives.iter().any(|one| one.path.len() > MAX_PATH)
        {
            let limit = format!(
                "a node has at most {MAX_DRIVES} drives, with paths of at most {MAX_PATH} bytes"
            );
            return Err(io::Error::other(limit));
        }
        if changed != *known {
            let (disk, file) = (Arc::clone(&self.node.disk), file(&self.node.data_dir));
            let body = changed.encode_to_vec();
            let write = async move { file.write(&*disk, FORMAT, &body).await };
            task::spawn_thread("drives-file", write)
                .await
                .map_err(io::Error::other)??;
            *known = changed;
        }
        self.follow(known);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use minikv_sim::SimDisk;

    use super::*;

    const GOLDEN: &str = include_str!("golden/drives.hex");

    fn read_from(bytes: &[u8]) -> io::Result<KnownDrives> {
        let disk = SimDisk::new(1);
        disk.plant("/data/drives", bytes)?;
        read(&disk, Path::new("/data"))
    }

    #[test]
    fn file_matches_the_golden_file_and_the_documentation() {
        let digits: String = GOLDEN.split_whitespace().collect();
        let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
        let golden: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect();
        let in_use = KnownDrive {
            path: "/mnt/d1".to_owned(),
            drive: 0x0102_0304_0506_0708,
            removed: false,
            scrubbed_ms: 1_700_000_000_123,
            scrub_from: 42,
        };
        let removed = KnownDrive {
            path: "/mnt/d2".to_owned(),
            drive: 9,
            removed: true,
            ..KnownDrive::default()
        };
        let known = KnownDrives {
            drives: vec![in_use, removed],
            behind_incarnation: 3,
        };
        assert_eq!(read_from(&golden).unwrap(), known);
        assert_eq!(
            file(Path::new("")).encode(FORMAT, &known.encode_to_vec()),
            golden
        );
        assert!(include_str!("../../../../docs/internals/formats/data-dir.md").contains(GOLDEN));
    }

    /// Without its paths, every unmounted drive would be formatted.
    #[test]
    fn damaged_or_newer_file_is_not_taken_for_an_empty_one() {
        assert!(read_from(b"minikvDR").is_err());
        assert!(read_from(&file(Path::new("")).encode(FORMAT + 1, b"")).is_err());
    }

    #[test]
    fn file_holds_the_most_drives_with_the_longest_paths() {
        let largest = KnownDrive {
            path: "x".repeat(MAX_PATH),
            drive: u64::MAX,
            removed: true,
            scrubbed_ms: u64::MAX,
            scrub_from: u32::MAX,
        };
        let known = KnownDrives {
            drives: vec![largest; MAX_DRIVES],
            behind_incarnation: u32::MAX,
        };
        let bytes = file(Path::new("")).encode(FORMAT, &known.encode_to_vec());
        assert_eq!(read_from(&bytes).unwrap(), known);
    }
}
