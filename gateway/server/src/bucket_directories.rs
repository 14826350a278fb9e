//! Finds the empty subdirectories of a data directory that stand for buckets, as after `mkdir /data/BUCKET`.
//!
//! Always true:
//! * nothing here writes, so a rejected start changes nothing, and an interrupted one finds the directories again;
//! * only a first start creates buckets, so a deleted bucket stays deleted;
//! * a subdirectory never prevents the start of an existing store.
//!
//! Elsewhere: whether the directory is new (`minikv_node::new_directory`), creating the buckets (`declared`).

use std::io;
use std::path::Path;

use minikv_base::env::disk::{DirEntry, DiskPath};
use minikv_model::object::name::{NameError, check_bucket_name};
use minikv_node::{StartError, new_directory};

use crate::mounts::mount_points;
use crate::{ServeError, credentials};

/// What is mounted, and what should be.
const MOUNT_TABLES: [&str; 2] = ["/proc/self/mounts", "/etc/fstab"];

/// Why an empty directory does not stand for a bucket.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error(
        "minikv uses that name itself, so it may be what remains of a store\n  fix: check the path and its mounts. For a bucket \
         with that name, remove the directory and set MINIKV_CREATE_BUCKETS"
    )]
    Reserved,
    #[error(
        "it is a mount point\n  fix: choose a directory on that file system, or one that contains no mount points"
    )]
    MountPoint,
    #[error("{0}\n  fix: rename or remove the directory, or choose an empty data directory")]
    Name(#[from] NameError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

#[derive(Default)]
pub(crate) struct BucketDirectories {
    /// The buckets that this start creates.
    pub new: Vec<String>,
    /// The directories of a store that has started before.
    pub old: Vec<String>,
}

impl BucketDirectories {
    /// Call this before anything is written to `dir`.
    pub fn find(dir: &DiskPath) -> Result<BucketDirectories, ServeError> {
        let unreadable = |cause| {
            let what = format!("list in {}", dir.display());
            ServeError::of_start(StartError::Io { what, cause }, &dir.path)
        };
        let mut found = BucketDirectories::default();
        // Opening the store creates a missing directory, or reports what is wrong with the path.
        if dir.is_mirrored() || !dir.path.is_dir() {
            return Ok(found);
        }
        let entries = new_directory::contents(&*dir.disk, &dir.path).map_err(unreadable)?;
        let has_started = credentials::file_in(dir).try_exists().map_err(unreadable)?;
        let (empty, others): (Vec<_>, Vec<_>) = entries
            .into_iter()
            .partition(|entry| new_directory::is_empty_directory(&*dir.disk, entry));
        for entry in empty {
            match bucket_name(dir, &entry) {
                Ok(name) if has_started => found.old.push(name),
                Ok(name) => found.new.push(name),
                Err(obstacle) if others.is_empty() => {
                    return Err(ServeError::Io {
                        what: format!(
                            "{} is not a minikv data directory, and {:?} cannot become a bucket",
                            dir.display(),
                            entry.path
                        ),
                        cause: io::Error::other(obstacle),
                    });
                }
                // Either a store exists, or the node rejects the directory because of the other entries.
                Err(_) => {}
            }
        }
        Ok(found)
    }
}

/// Whether an entry of `dir` stands for a bucket, which may have been deleted since.
pub(crate) fn is_bucket_directory(dir: &DiskPath, entry: &DirEntry) -> bool {
    new_directory::is_empty_directory(&*dir.disk, entry) && bucket_name(dir, entry).is_ok()
}

fn bucket_name(dir: &DiskPath, entry: &DirEntry) -> Result<String, Obstacle> {
    if new_directory::is_reserved(entry) {
        return Err(Obstacle::Reserved);
    }
    if dir.disk.device(&entry.path)? != dir.disk.device(&dir.path)?
        || is_in_mount_table(&entry.path)?
    {
        return Err(Obstacle::MountPoint);
    }
    let name = entry.path.file_name().unwrap_or_default().to_string_lossy();
    check_bucket_name(&name)?;
    Ok(name.into_owned())
}

/// A bind mount and an unmounted disk have the device number of their parent.
fn is_in_mount_table(path: &Path) -> io::Result<bool> {
    let spellings = [path.canonicalize()?, std::path::absolute(path)?];
    // Containers, sandboxes and other platforms lack these files or hide them.
    let mut tables = MOUNT_TABLES.iter().flat_map(std::fs::read);
    Ok(tables.any(|table| {
        mount_points(&String::from_utf8_lossy(&table)).any(|point| spellings.contains(&point))
    }))
}
