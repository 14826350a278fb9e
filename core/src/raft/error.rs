//! Why openraft did not do what this node asked of it.

use std::io;
use std::sync::Arc;

use openraft::ConfigError;
use openraft::errors::{ClientWriteError, Fatal, InitializeError, LinearizableReadError};
use openraft::raft::TransferLeaderError;

use super::types::{RaftVote, Types};

/// The variants say what a caller can do about it.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum RaftError {
    /// Another member leads the group, or none does.
    #[error("no leader here")]
    NotLeader,
    /// This node could not be confirmed as leader by a majority.
    #[error("no leader with a majority: {0}")]
    NoQuorum(#[source] Box<LinearizableReadError<Types>>),
    /// What was waited for may still happen.
    #[error("{0}")]
    Timeout(&'static str),
    /// Not done now, for instance because another membership change is under way.
    #[error(transparent)]
    Refused(#[from] Box<ClientWriteError<Types>>),
    /// The group was not given its first members.
    #[error(transparent)]
    NotInitialized(#[from] Box<InitializeError<Types>>),
    /// Another leader was elected in the meantime. Nothing of its predecessor's snapshot was installed.
    #[error("not taken from {from}: it is {now} by now")]
    NewerVote { from: RaftVote, now: RaftVote },
    /// Asked to take over the leadership, this member had heard of a newer leader.
    #[error(transparent)]
    TransferRefused(#[from] Box<TransferLeaderError<Types>>),
    /// The leader has found that this member lacks entries that it acknowledged.
    #[error("this member has lost log entries that it acknowledged")]
    LostEntries,
    /// A message without a part that it must have, or one of another version.
    #[error(transparent)]
    Malformed(#[from] Arc<io::Error>),
    #[error(transparent)]
    Settings(#[from] Arc<ConfigError>),
    /// openraft has ended on this node. What was under way may or may not have been committed.
    #[error(transparent)]
    Stopped(#[from] Box<Fatal<Types>>),
}

impl From<Fatal<Types>> for RaftError {
    fn from(error: Fatal<Types>) -> RaftError {
        RaftError::Stopped(Box::new(error))
    }
}

impl From<io::Error> for RaftError {
    fn from(error: io::Error) -> RaftError {
        RaftError::Malformed(Arc::new(error))
    }
}

type Failed<E> = openraft::errors::RaftError<Types, E>;

impl From<Failed<ClientWriteError<Types>>> for RaftError {
    fn from(error: Failed<ClientWriteError<Types>>) -> RaftError {
        match error {
            Failed::APIError(ClientWriteError::ForwardToLeader(_)) => RaftError::NotLeader,
            Failed::APIError(error) => RaftError::Refused(Box::new(error)),
            Failed::Fatal(error) => error.into(),
        }
    }
}

impl From<Failed<InitializeError<Types>>> for RaftError {
    fn from(error: Failed<InitializeError<Types>>) -> RaftError {
        match error {
            Failed::APIError(error) => RaftError::NotInitialized(Box::new(error)),
            Failed::Fatal(error) => error.into(),
        }
    }
}

impl From<Failed<LinearizableReadError<Types>>> for RaftError {
    fn from(error: Failed<LinearizableReadError<Types>>) -> RaftError {
        match error {
            Failed::APIError(error) => RaftError::NoQuorum(Box::new(error)),
            Failed::Fatal(error) => error.into(),
        }
    }
}

/// Of calls that openraft refuses only when it has ended.
impl From<openraft::errors::RaftError<Types>> for RaftError {
    fn from(error: openraft::errors::RaftError<Types>) -> RaftError {
        error.unwrap_fatal().into()
    }
}
