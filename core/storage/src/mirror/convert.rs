//! Turns a plain data directory into the only drive of a mirror, without copying it.
//!
//! ```text
//!   write labels in mirror.new ─ move the identity into mirror.new/data ─ move the rest ─ rename mirror.new to mirror
//! ```
//! Always true:
//! * the identity moves first, so no server of any version starts on a part of the files;
//! * until the last rename there is no mirror, and the conversion can be repeated.
//!
//! Elsewhere: adding further drives and legs, as for any mirror (`maintenance`).

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::env::disk::Disk;
use minikv_base::env::random;

use super::MirrorError;
use super::drive::{DATA, LABELS, LOCK, MIRROR, open_or_create};
use super::evidence::read_whole;
use super::label::{FILE_BYTES, Label, Layout, Member, Phase};
use crate::log::give_up_ballast;
use crate::mirrored_file::is_full;

/// The mirror's directory while a data directory is being moved into it.
pub const UNFINISHED_MIRROR: &str = "mirror.new";

/// Converts the data directory `dir`, or completes an interrupted conversion.
pub async fn convert_to_mirror(disk: Arc<dyn Disk>, dir: &Path) -> Result<(), MirrorError> {
    let dir = super::absolute_path(dir)?;
    super::on_thread(async move {
        convert(&*disk, &dir)
            .await
            .map_err(|error| match error.kind() {
                ErrorKind::WouldBlock => MirrorError::InUse(dir.clone()),
                _ => MirrorError::drive(&dir)(error),
            })
    })
    .await
}

async fn convert(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let _lock = disk.lock(&dir.join(LOCK))?;
    let moved = move_files(disk, dir).await;
    let logs = [
        dir.join("log"),
        dir.join(UNFINISHED_MIRROR).join(DATA).join("log"),
    ];
    if moved.as_ref().is_err_and(is_full) && logs.iter().any(|log| give_up_ballast(disk, log)) {
        return move_files(disk, dir).await;
    }
    moved
}

async fn move_files(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    let mut names = disk.names(dir)?;
    if names.iter().any(|name| name == MIRROR) {
        return Err(io::Error::other("it already contains a mirror"));
    }
    let unfinished = dir.join(UNFINISHED_MIRROR);
    let leg = unfinished.join(DATA);
    disk.create_dir_all(&leg)?;
    write_labels(disk, &unfinished, dir.to_owned()).await?;
    disk.sync_dir(dir).await?;

    names.retain(|name| !matches!(name.to_str(), Some(LOCK | UNFINISHED_MIRROR)));
    let (identity, rest): (Vec<_>, Vec<_>) = names
        .into_iter()
        .partition(|name| name == "identity" || name == "identity.twin");
    let moved = disk.list(&leg)?;
    for names in [identity, rest] {
        for name in names {
            let (from, to) = (dir.join(&name), leg.join(&name));
            // A crash can leave one file under both names. A rename never replaces a directory that has files.
            let is_taken = moved
                .iter()
                .any(|entry| !entry.is_dir && entry.path.ends_with(&name));
            if is_taken && !are_equal(disk, &from, &to)? {
                return Err(io::Error::other(format!(
                    "{} was created after the original had moved to {}; move it to another directory, and start again",
                    from.display(),
                    to.display()
                )));
            }
            disk.rename(&from, &to)?;
        }
        disk.sync_dir(&leg).await?;
        disk.sync_dir(dir).await?;
    }
    disk.rename(&unfinished, &dir.join(MIRROR))?;
    disk.sync_dir(dir).await
}

fn are_equal(disk: &dyn Disk, one: &Path, other: &Path) -> io::Result<bool> {
    let read = |path: &Path| {
        read_whole(disk, path).map_err(|error| {
            let (one, other) = (one.display(), other.display());
            io::Error::other(format!("cannot compare {one} with {other}: {error}"))
        })
    };
    Ok(read(one)? == read(other)?)
}

async fn write_labels(disk: &dyn Disk, dir: &Path, path: PathBuf) -> io::Result<()> {
    if let Err(error) = disk.disable_copy_on_write(dir) {
        tracing::warn!(drive = %path.display(), %error, "cannot disable copy-on-write for the mirror");
    }
    let id = random::u64();
    let layout = Layout {
        phase: Phase::Open,
        legs: vec![id],
        ..Layout::new(vec![Member { id, path }])
    };
    let label = Label {
        drive: id,
        reserved: layout.epoch.start,
        layout,
    };
    let parts = [label
        .encode()
        .map(Bytes::from)
        .ok_or(ErrorKind::InvalidFilename)?];
    for name in LABELS {
        let file = open_or_create(disk, &dir.join(name))?;
        file.allocate(FILE_BYTES as u64)?;
        file.write_at(&parts, 0).await?;
        file.sync_data().await?;
    }
    disk.sync_dir(dir).await
}
