//! Why a mirror cannot be opened or changed.

use std::io;
use std::path::{Path, PathBuf};

/// Paths that cannot be used, each with the reason.
pub(super) type Problems = Vec<(PathBuf, String)>;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MirrorError {
    #[error("no drives were specified for the mirrored data directory")]
    NoDrives,
    #[error("drive {0} is listed twice")]
    ListedTwice(PathBuf),
    #[error("the data directory can have 1 to 3 copies, not {0}")]
    Copies(usize),
    #[error("these drives contain no minikv store{}", list(.0))]
    NoMirror(Problems),
    #[error("these drives contain no minikv store, and a new one can only be created if all of them are empty{}", list(.0))]
    NotEmpty(Problems),
    #[error("drive {0} is in use by another minikv process; stop that process first")]
    InUse(PathBuf),
    #[error(
        "the mirror label on {path} has format {format}, which this version cannot read; upgrade minikv"
    )]
    NewerFormat { path: PathBuf, format: u32 },
    #[error("drives {0} and {1} belong to different stores; list the drives of only one store")]
    SeveralStores(PathBuf, PathBuf),
    #[error(
        "drives {0} and {1} hold different histories of this store, because it was started after accepting a loss; \
         unmount the drives with the history that you do not want"
    )]
    Diverged(PathBuf, PathBuf),
    #[error(
        "only {found} of the store's {total} drives are available, and more than half are needed to identify the \
         current copy of the data directory{}\n  fix: mount the missing drives. If they are permanently lost, {hint}; \
         recent writes may then be lost",
        list(problems)
    )]
    NoQuorum {
        found: usize,
        total: usize,
        problems: Problems,
        hint: String,
    },
    #[error(
        "no available drive has a current copy of the data directory{}\n  fix: mount a drive that has one. If they are \
         all permanently lost, {hint} to use the outdated copy on {outdated}; later writes are then lost",
        list(problems)
    )]
    OnlyOutdatedCopy {
        outdated: PathBuf,
        problems: Problems,
        hint: String,
    },
    #[error(
        "no available drive has a copy of the data directory{}\n  fix: mount a drive that has one, or restore a backup",
        list(.0)
    )]
    NoCopy(Problems),
    #[error(
        "the mirror label could be written to only {written} of {total} drives{}\n  fix: bring the other drives back online",
        list(problems)
    )]
    LabelsNotWritten {
        written: usize,
        total: usize,
        problems: Problems,
    },
    #[error("drive {0} has the only current copy of the data directory; drain it first")]
    OnlyCopy(PathBuf),
    #[error(
        "without drive {0}, too few drives would be online to start the store; remove or replace the offline drives first"
    )]
    QuorumNeedsDrive(PathBuf),
    #[error(
        "the data directory has {copies} of {wanted} copies on usable drives{}",
        list(problems)
    )]
    Degraded {
        copies: usize,
        wanted: usize,
        problems: Problems,
    },
    #[error("cannot use drive {path}: {cause}")]
    Drive {
        path: PathBuf,
        #[source]
        cause: io::Error,
    },
    #[error("the mirrored data directory: {0}")]
    Io(#[from] io::Error),
}

impl MirrorError {
    pub(super) fn drive(path: &Path) -> impl FnOnce(io::Error) -> MirrorError + use<> {
        let path = path.to_owned();
        move |cause| MirrorError::Drive { path, cause }
    }
}

fn list(problems: &Problems) -> String {
    let line = |(path, why): &(PathBuf, String)| format!("\n  {}: {why}", path.display());
    problems.iter().map(line).collect()
}
