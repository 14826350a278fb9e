//! Looks at a node's drives before its store is opened, and rejects a start that does not fit them.
//!
//! Always true: nothing here writes to a drive, and a drive that hangs only causes a bounded delay.
//!
//! Elsewhere: choosing the data directory (`data_dir`), using the drives (`minikv-drives`).

use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use minikv_base::env::disk::{DiskPath, is_system_entry};
use minikv_base::env::task;
use minikv_config::drives::DATA_DIR_ON_DRIVE;
use minikv_config::{ConfigError, ServerSettings};
use minikv_node::drives::plan::scheme::why_not;
use minikv_node::drives::plan::topology::Topology;
use minikv_node::drives::{SchemeChoice, paths_in_use};
use minikv_storage::mirror::UNFINISHED_MIRROR;

use super::error::ServeError;

/// Long enough for a sleeping hard disk to spin up.
pub(crate) const SURVEY_TIMEOUT: Duration = Duration::from_secs(15);

/// A start would create a new store next to the drives of an existing one.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data directory {data_dir} is empty, but {drive} is a drive of an existing store\n  fix: mount the disk with the data \
     directory. If it is lost, run `minikv drive snapshot restore` on a single node, rejoin the cluster with --join \
     TOKEN@HOST:9002 --replace NODE, or restore a backup to empty drives. To create a new store, list only empty drives"
)]
pub struct MissingDataDir {
    pub data_dir: PathBuf,
    pub drive: PathBuf,
}

/// What a path holds. A missing directory holds nothing.
#[derive(Clone, Default, Debug)]
pub(crate) struct DriveSurvey {
    pub path: PathBuf,
    pub has_label: bool,
    pub has_mirror: bool,
    /// The data directory of a cluster member.
    pub has_data_dir: bool,
    /// Whether the path is itself a data directory, or is being converted from one.
    pub is_data_dir: bool,
    pub has_minio_files: bool,
    /// Why a new data directory must not be created here.
    pub obstacle: Option<String>,
}

/// Looks at all paths in parallel.
pub(crate) fn survey(paths: &[PathBuf], timeout: Duration) -> Vec<DriveSurvey> {
    let deadline = Instant::now() + timeout;
    let start = |path: &PathBuf| {
        let ((sender, receiver), path) = (mpsc::channel(), path.clone());
        // The receiver is gone if the drive took too long.
        let thread =
            task::spawn_thread("drive-survey", async move { _ = sender.send(look(&path)) });
        (thread, receiver)
    };
    let started: Vec<_> = paths.iter().map(start).collect();
    let surveys = paths
        .iter()
        .zip(started)
        .map(|(path, (_thread, receiver))| {
            let found = receiver.recv_timeout(deadline.saturating_duration_since(Instant::now()));
            let found = found.unwrap_or_else(|_| Err(io::Error::other("it is not responding")));
            found.unwrap_or_else(|error| DriveSurvey {
                path: path.clone(),
                obstacle: Some(error.to_string()),
                ..DriveSurvey::default()
            })
        });
    surveys.collect()
}

fn look(path: &Path) -> io::Result<DriveSurvey> {
    let mut survey = DriveSurvey {
        path: path.to_owned(),
        ..DriveSurvey::default()
    };
    let entries = match std::fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(survey),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let has = |name: &str| entry.path().join(name).try_exists();
        match &*entry.file_name().to_string_lossy() {
            "label" => survey.has_label = true,
            "mirror" if entry.path().is_dir() => {
                survey.has_mirror = has("label")? || has("label.twin")?
            }
            DATA_DIR_ON_DRIVE => survey.has_data_dir = has("identity")? || has("node.pem")?,
            "identity" | "identity.twin" | UNFINISHED_MIRROR => survey.is_data_dir = true,
            ".minio.sys" => survey.has_minio_files = true,
            "label.new" | "lock" | "fragments" | "tmp" => {}
            name if is_system_entry(name.as_ref()) => {}
            name => {
                survey.obstacle = Some(format!("it contains {name:?}, which minikv did not create"))
            }
        }
    }
    // A labeled drive is ours, whatever else it holds.
    if survey.has_label {
        survey.obstacle = None;
    }
    Ok(survey)
}

/// Call this before a new store is created in `data_dir`. Its drives would reject it, and clients
/// would find an empty store.
pub(crate) fn require_unused(
    data_dir: &Path,
    drives: &[DriveSurvey],
) -> Result<(), MissingDataDir> {
    match drives.iter().find(|drive| drive.has_label) {
        Some(drive) => Err(MissingDataDir {
            data_dir: data_dir.to_owned(),
            drive: drive.path.clone(),
        }),
        None => Ok(()),
    }
}

/// Rejects a parity that nodes with these numbers of drives cannot hold.
pub(crate) fn check_parity(loaded: &ServerSettings, per_node: &[usize]) -> Result<(), ConfigError> {
    let parity = loaded.config.parity as usize;
    let Some(most) = per_node.iter().copied().max().filter(|_| parity > 0) else {
        return Ok(());
    };
    let mut topology = Topology::uniform(per_node.len() as u64, most as u64);
    let mut left = per_node.to_vec();
    topology.drives.retain(|_, drive| {
        let left = &mut left[drive.node as usize - 1];
        left.checked_sub(1).map(|fewer| *left = fewer).is_some()
    });
    topology.choice = SchemeChoice::Parity(parity);
    match why_not(&topology) {
        Some(why) => {
            let origin = loaded.origin("parity");
            Err(ConfigError::ParityDoesNotFit { origin, why })
        }
        None => Ok(()),
    }
}

/// Like `check_parity`, for a single node, which may also have drives that were added at run time.
pub(crate) fn check_parity_alone(
    loaded: &ServerSettings,
    dir: &DiskPath,
) -> Result<(), ServeError> {
    if loaded.config.parity == 0 {
        return Ok(());
    }
    let mut paths = paths_in_use(&*dir.disk, &dir.path).map_err(|cause| ServeError::Io {
        what: format!("cannot read {}", dir.join("drives").display()),
        cause,
    })?;
    paths.retain(|path| !loaded.drives.paths.contains(path));
    Ok(check_parity(
        loaded,
        &[paths.len() + loaded.drives.paths.len()],
    )?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_config::sources::ConfigArguments;
    use minikv_config::{Environment, check, load};
    use minikv_node::drives::{PackLimits, Scheme};

    use super::*;

    /// The settings cannot import these from the storage crates.
    #[test]
    fn settings_agree_with_the_storage_layer() {
        assert_eq!(DATA_DIR_ON_DRIVE, minikv_storage::drive::DATA_DIR_ON_DRIVE);
        let most = check::MAX_PARITY as usize;
        assert!(Scheme::new(1, most).is_some() && Scheme::new(1, most + 1).is_none());
        let loaded = load(&ConfigArguments::default(), &Environment::default()).unwrap();
        let packs = crate::node_options::node_options(&loaded).limits.packs;
        assert_eq!(packs.pack_after, PackLimits::default().pack_after);
        assert_eq!(packs.rebuild_after, PackLimits::default().rebuild_after);
    }

    #[test]
    fn parity_must_survive_the_loss_of_a_node() {
        let environment = Environment::of(&[("MINIKV_DRIVES", "/d"), ("MINIKV_PARITY", "3")]);
        let loaded = load(&ConfigArguments::default(), &environment).unwrap();
        for fits in [&[4][..], &[3, 3, 3], &[2, 1, 1], &[]] {
            assert!(check_parity(&loaded, fits).is_ok(), "{fits:?}");
        }
        for too_few in [&[3][..], &[1, 1, 1]] {
            let error = check_parity(&loaded, too_few).unwrap_err().to_string();
            assert!(
                error.contains("the largest scheme that fits is 2+1"),
                "{error}"
            );
        }
    }
}
