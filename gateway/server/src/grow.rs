//! Grows a store on one disk into a mirror: `minikv server d1`, and later `minikv server d1 d2`.
//!
//! Always true: nothing is changed unless the other drives are empty, one has space for a copy, and the settings
//! allow a mirror.
//!
//! Elsewhere: moving the files (`storage::mirror`), copying them to the new drives (the job `data-mirror`).

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use minikv_base::env::disk::{DirEntry, Disk, RealDisk};
use minikv_config::{Config, Engine, ServerRole, ServerSettings};
use minikv_node::drives::TRIAL_MARKER;
use minikv_storage::mirror::{MirrorError, UNFINISHED_MIRROR, convert_to_mirror};

use super::bucket_directories::is_bucket_directory;
use super::cluster::membership::given;
use super::drives::{self, DriveSurvey};
use super::error::ServeError;

/// What a data directory contains besides drafts, and files that have a twin.
const OWN_ENTRIES: [&str; 14] = [
    "audit",
    "checksums",
    "credentials.toml",
    "groups",
    "incoming",
    "keyring.toml",
    "lock",
    "log",
    "pid",
    "places",
    "tls",
    TRIAL_MARKER,
    "usage-history.json",
    "users.toml",
];

/// Whether a single node keeps this entry in its data directory.
pub(crate) fn is_own_entry(dir: &Path, entry: &DirEntry) -> bool {
    let name = entry.path.file_name().unwrap_or_default().to_string_lossy();
    OWN_ENTRIES.contains(&&*name)
        || name.ends_with(".twin")
        || name.ends_with(".new")
        || dir.join(format!("{name}.twin")).exists()
        || is_bucket_directory(&dir.into(), entry)
}

/// Converts `dir`, which is one of the drives in `found`.
pub(crate) async fn into_mirror(
    loaded: &ServerSettings,
    dir: &Path,
    found: &[DriveSurvey],
) -> Result<(), ServeError> {
    let failed = |cause| MirrorError::Drive {
        path: dir.to_owned(),
        cause,
    };
    let mut others = found.iter().filter(|drive| drive.path != dir);
    let obstacle = obstacle_in_settings(&loaded.config, dir)
        .or_else(|| others.find_map(obstacle_on_new_drive))
        .or(obstacle_in_store(dir).map_err(failed)?);
    let obstacle = match obstacle {
        None if !is_half_converted(dir) => lack_of_space(dir, found)
            .map_err(failed)?
            .or_else(|| unmounted_drive(dir, found)),
        obstacle => obstacle,
    };
    if let Some(why) = obstacle {
        let why = format!("it holds a store, which cannot grow into a mirror because {why}");
        return Err(failed(io::Error::other(why)).into());
    }
    drives::check_parity(loaded, &[found.len()])?;
    convert_to_mirror(Arc::new(RealDisk), dir).await?;
    tracing::info!(drive = %dir.display(), "the data directory is now mirrored, and is copied to the new drives in the background");
    Ok(())
}

fn keep_separate(dir: &Path) -> String {
    format!(
        "keep it as a separate data directory: minikv server --data-dir {} --drives OTHER-DRIVES",
        dir.display()
    )
}

fn obstacle_in_settings(config: &Config, dir: &Path) -> Option<String> {
    let is_clustered = dir.join("node.pem").exists()
        || config
            .join
            .as_ref()
            .is_some_and(|join| !join.expose().is_empty())
        || !config.initial_nodes.is_empty()
        || given(&config.advertise_addr).is_some();
    if is_clustered {
        return Some(format!(
            "a cluster member has no mirror\n  fix: {}",
            keep_separate(dir)
        ));
    }
    if matches!(config.engine, Engine::Sled | Engine::Rocksdb) {
        return Some(format!(
            "sled and RocksDB cannot run on one\n  fix: use the default engine, or {}",
            keep_separate(dir)
        ));
    }
    let dir = dir.canonicalize().ok()?;
    let files = [&config.keyring, &config.tls_cert, &config.tls_key];
    let inside = files
        .into_iter()
        .flatten()
        .find(|file| file.canonicalize().is_ok_and(|file| file.starts_with(&dir)))?;
    Some(format!(
        "a setting names {}, which would move\n  fix: copy that file to another directory, and change the setting",
        inside.display()
    ))
}

fn obstacle_on_new_drive(drive: &DriveSurvey) -> Option<String> {
    let why = if drive.is_data_dir {
        "it holds a store too"
    } else if drive.has_label {
        "it is a drive of a store with a separate data directory"
    } else if drive.has_minio_files {
        "it holds MinIO's files"
    } else {
        drive.obstacle.as_deref()?
    };
    Some(format!(
        "{} cannot be added: {why}\n  fix: list only empty drives beside it",
        drive.path.display()
    ))
}

/// Everything in the directory is moved, which would break a path that something else relies on.
fn obstacle_in_store(dir: &Path) -> io::Result<Option<String>> {
    let (device, moved) = (
        dir.metadata()?.dev(),
        dir.join(UNFINISHED_MIRROR).join("data"),
    );
    for entry in RealDisk.list(dir)? {
        let name = entry.path.file_name().unwrap_or_default().to_string_lossy();
        let metadata = entry.path.symlink_metadata()?;
        let is_own = is_own_entry(dir, &entry) || moved.join(format!("{name}.twin")).exists();
        if !is_own {
            return Ok(Some(format!(
                "it contains {name:?}, which is not part of a data directory\n  fix: if minikv did not create it, or it is `sled` or `rocksdb`, move it to \
                 another directory; otherwise start and stop the server once with only this directory"
            )));
        }
        if metadata.is_symlink() || (metadata.is_dir() && metadata.dev() != device) {
            return Ok(Some(format!(
                "{name:?} is a link or a mount point\n  fix: {}",
                keep_separate(dir)
            )));
        }
    }
    Ok(None)
}

/// A first start only warns about such a drive, but a conversion cannot be undone.
fn unmounted_drive(dir: &Path, found: &[DriveSurvey]) -> Option<String> {
    let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
    let resolve = |path: &Path| path.canonicalize().or_else(|_| std::path::absolute(path));
    let dir = resolve(dir).ok()?;
    let mut paths = found.iter().filter_map(|drive| resolve(&drive.path).ok());
    let bare = paths.find(|path| is_bare_mount_point(&dir, path, device))?;
    Some(format!(
        "no disk is mounted for {}\n  fix: mount it; to use the underlying file system instead, list a subdirectory of that path",
        bare.display()
    ))
}

/// Whether `new` is laid out like `store`, but has no mount where `store` has one. `device` returns
/// `None` for a path that does not exist.
fn is_bare_mount_point(store: &Path, new: &Path, device: impl Fn(&Path) -> Option<u64>) -> bool {
    let above_mount = store.ancestors().find(|path| device(path) != device(store));
    above_mount.is_some_and(|above| {
        new.starts_with(above)
            && new.components().count() == store.components().count()
            && new.ancestors().find_map(&device) == device(above)
    })
}

fn lack_of_space(dir: &Path, found: &[DriveSurvey]) -> io::Result<Option<String>> {
    let (needed, mut free) = (bytes_in(dir)?, 0_u64);
    for drive in found.iter().filter(|drive| drive.path != dir) {
        let existing = drive.path.ancestors().find(|path| path.exists());
        free = free.max(RealDisk.space(existing.unwrap_or(Path::new(".")))?.free);
    }
    Ok((free < needed).then(|| {
        format!(
            "a copy needs {needed} bytes, and no new drive has more than {free} free\n  fix: mount a larger drive, or {}",
            keep_separate(dir)
        )
    }))
}

fn bytes_in(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in RealDisk.list(dir)? {
        bytes += if entry.is_dir {
            bytes_in(&entry.path)?
        } else {
            entry.len
        };
    }
    Ok(bytes)
}

fn is_half_converted(dir: &Path) -> bool {
    dir.join(UNFINISHED_MIRROR).exists() && !dir.join("identity").exists()
}

/// Rejects a directory from which an interrupted conversion has moved some files.
pub(crate) fn require_complete(dir: &Path) -> Result<(), MirrorError> {
    if is_half_converted(dir) {
        return Err(MirrorError::Drive {
            path: dir.to_owned(),
            cause: io::Error::other(
                "its conversion to a mirror was interrupted\n  fix: start the server with all of its drives first",
            ),
        });
    }
    Ok(())
}

/// Rejects a drive of a mirror as a server's only directory.
pub(crate) fn require_plain(config: &Config) -> Result<(), MirrorError> {
    let has = |name| config.data_dir.join(name).exists();
    let is_drive = (has("mirror/label") || has(UNFINISHED_MIRROR))
        && !has("identity")
        && !has("identity.twin");
    if config.role == ServerRole::Node && is_drive {
        return Err(MirrorError::Drive {
            path: config.data_dir.clone(),
            cause: io::Error::other(
                "it is one drive of a mirrored store\n  fix: list all of its drives: minikv server DRIVE1 DRIVE2 ...",
            ),
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_beside_a_mounted_store_needs_its_own_mount() {
        let device = |path: &Path| match path.to_str()? {
            "/mnt/d1" | "/mnt/d1/a" => Some(1),
            "/mnt/d2" => Some(2),
            "/" | "/mnt" | "/mnt/bare" => Some(0),
            _ => None,
        };
        for (store, new, is_bare) in [
            ("/mnt/d1", "/mnt/bare", true),
            ("/mnt/d1", "/mnt/mistyped", true),
            ("/mnt/d1/a", "/mnt/bare/a", true),
            ("/mnt/d1", "/mnt/d1", false),
            ("/mnt/d1/a", "/mnt/d2/a", false),
            ("/mnt/d1/a", "/mnt/d1/b", false),
            ("/mnt/d1", "/mnt/bare/a", false),
            ("/mnt/bare", "/mnt/other", false),
        ] {
            let found = is_bare_mount_point(Path::new(store), Path::new(new), device);
            assert_eq!(found, is_bare, "{store} and {new}");
        }
    }
}
