//! Why a node did not start. Each message says what to do.

use std::error::Error;
use std::io;
use std::path::Path;

use crate::ids::GroupId;
use crate::log::LogError;

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Another process holds the directory.
    #[error("{dir} is in use by another minikv process; stop it, or choose another --data-dir")]
    InUse {
        /// The data directory.
        dir: String,
    },
    /// There are files, but no `identity`.
    #[error(
        "{dir} holds files but is no minikv data directory (no `identity` in it); choose an empty directory"
    )]
    Foreign {
        /// The data directory.
        dir: String,
    },
    #[error("a restore into {dir} was cut short; run `minikv restore` again")]
    HalfRestored {
        /// The data directory.
        dir: String,
    },
    /// There is no store yet, and not enough room for one.
    #[error(
        "{dir}: a new store takes {needed_mib} MiB and {free_mib} MiB are free; free some room, or choose another --data-dir"
    )]
    NoRoom {
        /// The data directory.
        dir: String,
        /// For an unprivileged process.
        free_mib: u64,
        /// What is reserved at once.
        needed_mib: u64,
    },
    /// The directory is another node's.
    #[error(
        "{dir} belongs to node {found} of another cluster or name; this is to be node {wanted}"
    )]
    OtherNode {
        /// The data directory.
        dir: String,
        /// The node that `identity` names.
        found: u64,
        /// The node that was to start.
        wanted: u64,
    },
    /// A node of a cluster was to start without the others.
    #[error(
        "{dir} belongs to node {node} of a cluster and cannot be served without it: what the other nodes have written since \
         would be missing. Start it as a node of its cluster; `node.pem` must be in the directory"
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
        /// What was found.
        what: String,
    },
    /// Written by a newer version.
    #[error(
        "{dir} has format {found}, this minikv knows up to {known}; run the newer minikv that wrote it"
    )]
    NewerFormat {
        /// The data directory.
        dir: String,
        /// Its format.
        found: u32,
        /// The newest format that this version reads.
        known: u32,
    },
    /// The disk refused.
    #[error("{what}")]
    Io {
        /// Step and path.
        what: String,
        /// The disk's answer.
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
        "this minikv was built without the rocksdb engine; build it with `--features rocksdb`, or choose another --engine (the data stays as it is)"
    )]
    NotBuilt,
    /// Rows of a group, or the table of places, cannot be read.
    #[error("the state cannot be read: {of}: {cause}")]
    State {
        /// The group, or `places`.
        of: String,
        /// What the engine says.
        #[source]
        cause: Box<dyn Error + Send + Sync>,
    },
    /// The log was purged up to a checkpoint that is not there.
    #[error(
        "the state cannot be read: {0}: the newest checkpoint is older than what the log has forgotten; a run or manifest is missing"
    )]
    CheckpointMissing(GroupId),
    /// A group did not come up.
    #[error("group {group} did not come up: {cause}")]
    Group {
        /// The group.
        group: GroupId,
        /// Why.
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

    /// For rows of `of`: a group, or `places`.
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
