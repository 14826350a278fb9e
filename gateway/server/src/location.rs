//! Decides whether a directory is a safe location for a new data directory, standby or drive.
//!
//! It is not if it belongs on a disk that is not mounted, or if MinIO would take it for a bucket. MinIO
//! lists every folder of its drives as a bucket, unless the name begins with a dot. It sees no objects in
//! minikv's files, so `mc rb` deletes the folder without `--force`.
//!
//! A file system that loses its contents is not rejected, because tests and dev containers use one on
//! purpose. Such a store is never reported as healthy.
//!
//! Always true: a store that already exists is never rejected.
//!
//! Elsewhere: finding unmounted disks (`mounts`), rejecting MinIO's drives themselves (`minikv_config::minio`).

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use minikv_base::env::disk::DiskPath;
use minikv_config::drives::is_in_use;
use minikv_node::Node;

use crate::mounts;

const MINIO_METADATA: &str = ".minio.sys";

/// Fails if `dir` is unused, and nothing may be created there.
pub fn require_safe(dir: &Path) -> io::Result<()> {
    if is_in_use(dir) {
        return Ok(());
    }
    require_safe_for_new(dir)
}

/// Fails if nothing may be created in `dir`, whatever it holds.
pub fn require_safe_for_new(dir: &Path) -> io::Result<()> {
    mounts::require_file_system(dir)?;
    match minio_drive_above(dir) {
        Some(drive) => Err(io::Error::other(format!(
            "{}\n  fix: use a folder that MinIO ignores, such as {}",
            danger(dir, &drive),
            drive.join(".minikv").display()
        ))),
        None => Ok(()),
    }
}

/// Logs the directories of a running node that are in danger. Returns the first warning of each kind,
/// with the name of its health check.
pub(crate) fn warnings(node: &Node, data_dir: &DiskPath) -> Vec<(&'static str, String)> {
    // A drive that is offline may hang.
    let drives = node.drives().metrics().drives.into_iter();
    let online = drives.filter(|(_, drive)| drive.offline.is_empty());
    let plain = (!data_dir.is_mirrored()).then(|| data_dir.path.clone());
    let dirs = plain
        .into_iter()
        .chain(online.map(|(_, drive)| drive.path.into()));
    // The tests must also pass where the temporary directory is such a file system.
    let is_checked = std::env::var_os("MINIKV_TEST_ANY_FILE_SYSTEM").is_none_or(|it| it.is_empty());
    let mut first = BTreeMap::new();
    for dir in dirs {
        let of_minio = minio_drive_above(&dir).map(|drive| ("location", danger(&dir, &drive)));
        let volatile = volatile_file_system(&dir).filter(|_| is_checked);
        for (check, warning) in of_minio
            .into_iter()
            .chain(volatile.map(|why| ("volatile", why)))
        {
            tracing::warn!("{warning}");
            first.entry(check).or_insert(warning);
        }
    }
    first.into_iter().collect()
}

/// Says when the directory's file system loses its contents, if it does.
pub fn volatile_file_system(dir: &Path) -> Option<String> {
    // The magic numbers of statfs(2).
    let (name, when) = match rustix::fs::statfs(dir).ok()?.f_type as u64 & 0xFFFF_FFFF {
        0x0102_1994 => ("tmpfs", "at a reboot"),
        0x8584_58F6 => ("ramfs", "at a reboot"),
        0x794C_7630 => ("overlayfs", "with its container"),
        _ => return None,
    };
    Some(format!(
        "{} is on {name}: its data is lost {when}",
        dir.display()
    ))
}

fn danger(dir: &Path, drive: &Path) -> String {
    format!(
        "{} is inside MinIO's drive {}, where MinIO can delete it, for example as an empty bucket",
        dir.display(),
        drive.display()
    )
}

/// The drive of MinIO that manages a folder on the way to `dir`.
fn minio_drive_above(dir: &Path) -> Option<PathBuf> {
    let dir = std::path::absolute(dir).ok()?;
    let spellings = [mounts::resolve_links(&dir), dir];
    let mut folders = spellings.iter().flat_map(|path| path.ancestors());
    folders.find_map(|folder| {
        let (drive, name) = (folder.parent()?, folder.file_name()?);
        let is_ignored = name.as_encoded_bytes().starts_with(b".") && name != MINIO_METADATA;
        (!is_ignored && drive.join(MINIO_METADATA).is_dir()).then(|| drive.to_owned())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hidden_folders_of_a_minio_drive_are_safe() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        for dir in ["d1/.minio.sys", "d1/photos"] {
            std::fs::create_dir_all(root.join(dir)).unwrap();
        }
        std::os::unix::fs::symlink("d1/photos", root.join("link")).unwrap();
        for (dir, is_safe) in [
            ("d1/.minikv", true),
            ("d1/.minikv/data", true),
            ("d1/../d2", true),
            ("d1/minikv", false),
            ("d1/photos/a/.minikv", false),
            ("d1/.minio.sys/minikv", false),
            ("link/minikv", false),
        ] {
            assert_eq!(require_safe(&root.join(dir)).is_ok(), is_safe, "{dir}");
        }
    }
}
