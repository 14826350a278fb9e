//! Startup errors. Each message says what to do.

use std::error::Error;
use std::io;
use std::path::Path;

use minikv_base::ids::GroupId;
use minikv_storage::log::LogError;

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Drives(#[from] minikv_drives::OpenDrivesError),
    /// Another process holds the directory.
    #[error("{dir} is in use by another minikv process; stop it, or choose another --data-dir")]
    InUse {
        /// The data directory.
        dir: String,
    },
    /// There are files, but no `identity`.
    #[error(
        "{dir} is not empty and is not a minikv data directory (it has no `identity` file); choose an empty directory"
    )]
    Foreign {
        /// The data directory.
        dir: String,
    },
    #[error("a restore into {dir} was interrupted; run `minikv restore` again")]
    HalfRestored {
        /// The data directory.
        dir: String,
    },
    /// There is not enough free space for a new store.
    #[error(
        "{dir}: a new store needs {needed_mib} MiB, but only {free_mib} MiB are free; free up space, or choose another --data-dir"
    )]
    NoRoom {
        /// The data directory.
        dir: String,
        /// The free space that is available to an unprivileged process.
        free_mib: u64,
        /// The space that is allocated up front.
        needed_mib: u64,
    },
    /// The directory is another node's.
    #[error(
        "{dir} belongs to node {found}, whose cluster or node ID does not match the requested node {wanted}"
    )]
    OtherNode {
        /// The data directory.
        dir: String,
        /// The node ID in `identity`.
        found: u64,
        /// The requested node ID.
        wanted: u64,
    },
    /// A cluster node was started as a standalone node.
    #[error(
        "{dir} belongs to node {node} of a cluster and cannot run standalone: it would miss newer writes of the other nodes. Start it as a node of its cluster; `node.pem` must be in the directory"
    )]
    InCluster {
        /// The data directory.
        dir: String,
        /// The node's id.
        node: u64,
    },
    /// Both copies of a small file are damaged.
    #[error(
        "{dir}: both copies of `{file}` are damaged ({what}); restore `{file}` from a backup of this directory"
    )]
    Damaged {
        /// The data directory.
        dir: String,
        /// `identity`, `boot`, `boots` or `hosted`.
        file: &'static str,
        /// A description of the damage.
        what: String,
    },
    /// Written by a newer version.
    #[error(
        "{dir} has format {found}, but this minikv supports formats up to {known}; run the newer minikv that wrote it"
    )]
    NewerFormat {
        /// The data directory.
        dir: String,
        /// Its format.
        found: u32,
        /// The newest format that this version reads.
        known: u32,
    },
    /// A running peer cannot share a cluster with this release.
    #[error(
        "this release needs cluster version {needed}, but node {node} is running with version {found}. No stored data was changed. For a rolling upgrade, first {step}. Otherwise, stop all nodes, and then start this release on each. A new node can finish joining with the release that the others run"
    )]
    OldCluster {
        node: u64,
        found: u32,
        needed: u32,
        /// What a rolling upgrade still needs.
        step: &'static str,
    },
    /// A disk operation failed.
    #[error("{what}")]
    Io {
        /// The step that failed, and its path.
        what: String,
        /// The underlying error.
        #[source]
        cause: io::Error,
    },
    /// The log cannot be read.
    #[error("the log cannot be read: {0}")]
    Log(#[from] LogError),
    /// A node without peers has lost a log segment with votes or entries. The log was not changed.
    #[error(
        "{dir}: {what}, so acknowledged writes may be lost. Put the file back and start again, or run `minikv recover --data-dir {dir}` \
         to see what is lost"
    )]
    LogIncomplete {
        /// The data directory.
        dir: String,
        /// Which segments are lost.
        what: String,
    },
    /// The engine was left out when this program was built.
    #[error(
        "this minikv was built without the rocksdb engine; build it with `--features rocksdb`, or choose another --engine (the data is unchanged)"
    )]
    NotBuilt,
    /// A group's rows or the location index cannot be read.
    #[error("the state cannot be read: {of}: {cause}")]
    State {
        /// The group, or `locations`.
        of: String,
        /// The engine's error.
        #[source]
        cause: Box<dyn Error + Send + Sync>,
    },
    /// The log was purged up to a checkpoint that is missing.
    #[error(
        "the state cannot be read: {0}: the log was purged beyond the newest checkpoint; an SSTable or manifest is missing, or the group's directory is an old copy"
    )]
    CheckpointMissing(GroupId),
    /// A group failed to start.
    #[error("group {group} failed to start: {cause}")]
    Group {
        /// The group.
        group: GroupId,
        /// The underlying error.
        #[source]
        cause: Box<dyn Error + Send + Sync>,
    },
}

impl StartError {
    pub(super) fn io<'a>(
        what: &'a str,
        dir: &'a Path,
    ) -> impl Fn(io::Error) -> StartError + Copy + 'a {
        move |cause| StartError::Io {
            what: format!("{what} in {}", dir.display()),
            cause,
        }
    }

    pub(super) fn damaged(dir: &Path, file: &'static str, what: String) -> StartError {
        StartError::Damaged {
            dir: dir.display().to_string(),
            file,
            what,
        }
    }

    /// Returns a function that wraps an error from reading the rows of `of`, which is a group or
    /// `locations`.
    pub(super) fn state<E>(of: impl ToString) -> impl Fn(E) -> StartError
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        let of = of.to_string();
        move |cause| StartError::State {
            of: of.clone(),
            cause: cause.into(),
        }
    }

    pub(super) fn group<E>(group: GroupId) -> impl Fn(E) -> StartError + Copy
    where
        E: Into<Box<dyn Error + Send + Sync>>,
    {
        move |cause| StartError::Group {
            group,
            cause: cause.into(),
        }
    }
}
