//! Removes, empties and truncates the files and directories of a simulated disk, as fsck, a bad copy or an operator would.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use minikv_base::env::disk::{Disk, Open};
use minikv_sim::SimDisk;

use crate::world::DIR;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Loss {
    Removed,
    /// A file of length 0, or a directory without entries.
    Emptied,
    /// Truncated to half its length. A segment may lose only space that was never written.
    Halved,
    /// Truncated a few hundred bytes before the last byte that is not zero.
    EndCut,
}

pub const LOSSES: [Loss; 4] = [Loss::Removed, Loss::Emptied, Loss::Halved, Loss::EndCut];

/// Every file and directory in the data directory, with each loss that applies to it.
pub fn all_losses(disk: &SimDisk) -> Vec<(PathBuf, Loss)> {
    let files: Vec<PathBuf> = disk.files().into_iter().map(|(path, _)| path).collect();
    let parents = files.iter().flat_map(|file| file.ancestors().skip(1));
    let dirs: BTreeSet<&Path> = parents
        .filter(|dir| dir.parent().is_some_and(|above| above.starts_with(DIR)))
        .collect();
    let of_dirs = dirs
        .into_iter()
        .flat_map(|dir| [Loss::Removed, Loss::Emptied].map(|loss| (dir.to_owned(), loss)));
    let of_files = files
        .iter()
        .flat_map(|file| LOSSES.map(|loss| (file.clone(), loss)));
    of_files.chain(of_dirs).collect()
}

/// The segments of a stream (`meta` or `blob`) that hold a batch, oldest first.
pub fn used_segments(disk: &SimDisk, stream: &str) -> Vec<PathBuf> {
    let prefix = format!("{DIR}/log/{stream}-");
    let is_used = |path: &PathBuf| {
        let name = path.to_string_lossy();
        name.starts_with(&prefix) && name.ends_with(".seg") && used_length(disk, path) > 4096
    };
    let files = disk.files().into_iter().map(|(path, _)| path);
    files.filter(is_used).collect()
}

/// The length of a file without its trailing zeros.
pub fn used_length(disk: &SimDisk, path: &Path) -> u64 {
    let bytes = disk.contents(path).unwrap_or_default();
    let last = bytes.iter().rposition(|byte| *byte != 0);
    last.map_or(0, |last| last as u64 + 1)
}

/// Applies a loss durably. Only inside a simulation.
pub async fn lose(disk: &SimDisk, path: &Path, loss: Loss) -> io::Result<()> {
    if disk.list(path).is_ok() {
        empty(disk, path)?;
        disk.sync_dir(path).await?;
    } else if loss != Loss::Removed {
        let file = disk.open(path, Open::ReadWrite)?;
        file.set_len(match loss {
            Loss::Halved => file.len()? / 2,
            Loss::EndCut => used_length(disk, path).saturating_sub(300),
            Loss::Emptied | Loss::Removed => 0,
        })?;
        file.sync_data().await?;
    }
    if loss == Loss::Removed {
        disk.remove(path)?;
        disk.sync_dir(path.parent().unwrap_or(path)).await?;
    }
    Ok(())
}

fn empty(disk: &SimDisk, dir: &Path) -> io::Result<()> {
    for entry in disk.list(dir)? {
        if entry.is_dir {
            empty(disk, &entry.path)?;
        }
        disk.remove(&entry.path)?;
    }
    Ok(())
}
