//! The exit code and the advice for each error of a restore or a standby.

use minikv_node::StartError;
use minikv_node::backup::RestoreError;
use minikv_node::drives::SnapshotRestoreError;
use minikv_node::standby::StandbyError;

use crate::exit::{Exit, Failure, chain};

/// Adds the entry that is in the way to the error of a restore.
pub(crate) fn not_empty(dir: &std::path::Path, error: &dyn std::error::Error) -> Failure {
    let found =
        minikv_node::new_directory::describe_contents(&minikv_base::env::disk::RealDisk, dir);
    Failure::new(Exit::Precondition, format!("{found}: {error}"))
        .fix("specify a new directory: --data-dir DIR")
}

impl From<RestoreError> for Failure {
    fn from(error: RestoreError) -> Failure {
        match error {
            RestoreError::NotEmpty(ref dir) => not_empty(dir, &error),
            RestoreError::Start(StartError::InUse { .. }) => {
                Failure::new(Exit::Precondition, chain(&error))
                    .fix("specify a new directory: --data-dir DIR")
            }
            RestoreError::DriveNotEmpty { .. } => Failure::new(Exit::Precondition, chain(&error)),
            RestoreError::NoRoom { .. } => Failure::new(Exit::Failure, chain(&error))
                .fix("choose a larger disk. With --drives, it needs space only for metadata, small objects and the largest object or part"),
            _ => Failure::new(Exit::Failure, chain(&error)),
        }
    }
}

pub const AFTER_A_STOP: &str = "the copy is intact. Bring back the original primary and follow again, stop this store and take over with `minikv restore --promote`, or follow into a new directory";

pub fn standby_failure(error: &StandbyError) -> Failure {
    let refused = Failure::new(Exit::Precondition, chain(error));
    match error {
        StandbyError::NotEmpty(dir) => not_empty(dir, error),
        StandbyError::NotStandby(_) => refused.fix("specify the follower's directory: --data-dir DIR"),
        StandbyError::Stopped(_) => refused.fix(AFTER_A_STOP),
        StandbyError::NoCompleteRound => refused.fix("let the follower finish, or restore a backup"),
        StandbyError::DataMissing(_) => refused.fix("`minikv status --data-dir DIR` names the objects; to take over without them, add --accept-loss"),
        StandbyError::Promoting => refused,
        StandbyError::Damaged(_) => refused.fix("follow into a new directory, or restore a backup"),
        StandbyError::Storage(RestoreError::Start(StartError::InUse { .. })) => refused.fix("stop the follower or server that uses the directory"),
        StandbyError::Storage(RestoreError::NoRoom { .. }) => Failure::new(Exit::Failure, refused.what).fix("enlarge the disk: the old and new data of an update must fit together"),
        StandbyError::Primary(_) => Failure::new(Exit::Unavailable, refused.what),
        _ => Failure::new(Exit::Failure, refused.what),
    }
}

impl From<StandbyError> for Failure {
    fn from(error: StandbyError) -> Failure {
        standby_failure(&error)
    }
}

pub const START_OVER: &str = "run the same command again to start over";

impl From<SnapshotRestoreError> for Failure {
    fn from(error: SnapshotRestoreError) -> Failure {
        let (exit, fix) = match &error {
            SnapshotRestoreError::NotEmpty(dir) => {
                return not_empty(dir, &error);
            }
            SnapshotRestoreError::InUse(_) => {
                (Exit::Precondition, "stop the server, then run this again")
            }
            SnapshotRestoreError::DifferentStores(..) => {
                (Exit::Usage, "list only the drives of one store")
            }
            SnapshotRestoreError::NoSnapshot(_) => (
                Exit::NotFound,
                "mount and list all drives, or restore a backup with `minikv restore`",
            ),
            SnapshotRestoreError::Io(_) => (Exit::Failure, START_OVER),
        };
        Failure::new(exit, error.to_string()).fix(fix)
    }
}
