//! *System entries* are the files and directories that file systems, NAS systems and desktops create
//! unasked, such as `.zfs`, `@eaDir` and `.DS_Store`. They can appear in any directory.
//!
//! Always true:
//! * a disk does not list them, so they are never read, copied, or taken for a directory's contents;
//! * they are never deleted.

use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::path::Path;

use super::Disk;
use crate::env::random;

/// How the name of a removed directory begins if it still holds system entries.
const SET_ASIDE: &str = ".minikv-removed-";

const NAMES: &[&str] = &[
    // File systems and their snapshots
    "lost+found",
    "aquota.group",
    "aquota.user",
    "quota.group",
    "quota.user",
    ".ckpt",
    ".etc",
    ".snap",
    ".snapshot",
    ".snapshots",
    ".sujournal",
    ".zfs",
    "~snapshot",
    // NAS systems and file servers
    "#recycle",
    "#snapshot",
    "#Recycle",
    "@eaDir",
    "@Recently-Snapshot",
    "@Recycle",
    "@sharebin",
    "@tmp",
    "@Transcode",
    ".recycle",
    ".streams",
    ".wdmc",
    ".windows",
    "Network Trash Folder",
    "Temporary Items",
    // macOS
    ".apdisk",
    ".DS_Store",
    ".fseventsd",
    ".localized",
    ".metadata_never_index",
    ".TemporaryItems",
    ".VolumeIcon.icns",
    "Icon\r",
    // Windows
    "$RECYCLE.BIN",
    "$Recycle.Bin",
    "desktop.ini",
    "Desktop.ini",
    "RECYCLER",
    "System Volume Information",
    "Thumbs.db",
    // Linux desktops, and markers for other tools
    ".directory",
    ".gitkeep",
    ".hidden",
    ".keep",
    ".nobackup",
    ".nomedia",
    ".stfolder",
    ".xdg-volume-info",
];

const PREFIXES: &[&str] = &[
    "._",
    ".@",
    ".Apple",
    ".com.apple.",
    ".DocumentRevisions-",
    ".fuse_hidden",
    ".nfs",
    ".Recycle",
    ".smbdelete",
    ".Spotlight-",
    ".Syno",
    ".SYNO",
    ".Trash",
    "@Syno",
    "@syno",
    SET_ASIDE,
];

/// This is a list and not every hidden name, so that a home directory does not look empty.
pub fn is_system_entry(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    NAMES.contains(&&*name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Like [`Disk::remove`], but a directory that holds only system entries is renamed to become one.
pub fn remove_or_set_aside(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.remove(path) {
        Err(error)
            if error.kind() == ErrorKind::DirectoryNotEmpty && disk.names(path)?.is_empty() =>
        {
            let name = format!("{SET_ASIDE}{:016x}", random::u64());
            disk.rename(path, &path.with_file_name(name))
        }
        removed => removed,
    }
}

/// Removes a directory, if it exists, and all of its contents except system entries.
pub fn remove_all(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let entries = match disk.list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        if entry.is_dir {
            remove_all(disk, &entry.path)?;
        } else {
            disk.remove(&entry.path)?;
        }
    }
    remove_or_set_aside(disk, dir)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::disallowed_methods, reason = "tests the real disk")]
    use std::fs;

    use super::*;
    use crate::env::disk::RealDisk;

    #[test]
    fn data_of_users_and_other_stores_is_no_system_entry() {
        for name in [".minio.sys", ".ssh", ".git", "@home", "snapshots", "tmp"] {
            assert!(!is_system_entry(name.as_ref()), "{name}");
        }
    }

    #[test]
    fn system_entries_outlive_their_directory() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("ours");
        fs::create_dir(&dir).unwrap();
        for name in [".DS_Store", "file"] {
            fs::write(dir.join(name), "x").unwrap();
        }
        assert_eq!(RealDisk.names(&dir).unwrap(), ["file"]);
        assert!(remove_or_set_aside(&RealDisk, &dir).is_err());
        remove_all(&RealDisk, &dir).unwrap();
        assert!(RealDisk.list(home.path()).unwrap().is_empty());
        let kept = fs::read_dir(home.path())
            .unwrap()
            .next()
            .unwrap()
            .unwrap()
            .path();
        assert!(kept.join(".DS_Store").exists() && !kept.join("file").exists());
    }
}
