//! Turns a drive back into an empty directory.
//!
//! Always true:
//! * only a drive with the label of the given cluster is changed, and only the files that minikv wrote;
//! * the label is removed last, so that an interrupted erasure can be repeated.

use std::io::{self, ErrorKind};
use std::path::Path;

use minikv_base::env::disk::{Disk, remove_all};

use super::label::{self, DriveContents};
use super::name::FRAGMENTS;
use super::write::TMP;

/// Deletes all fragments and the label, if `path` is a drive of this cluster. Fails if it is in use.
/// Blocks the calling thread.
pub async fn erase(disk: &dyn Disk, path: &Path, cluster: u128) -> io::Result<()> {
    match label::inspect(disk, path)? {
        DriveContents::Labeled(label) if label.cluster[..] == cluster.to_be_bytes() => {}
        _ => return Ok(()),
    }
    let _lock = disk.lock(&path.join(label::LOCK))?;
    for dir in [FRAGMENTS, TMP, super::SNAPSHOTS] {
        remove_all(disk, &path.join(dir))?;
    }
    disk.sync_dir(path).await?;
    for name in [
        "label.twin.new",
        "label.new",
        "label.twin",
        label::LABEL,
        label::LOCK,
    ] {
        match disk.remove(&path.join(name)) {
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            removed => removed?,
        }
    }
    disk.sync_dir(path).await
}
