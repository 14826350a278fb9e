//! Errors of this node's calls to openraft.

use std::io;
use std::sync::Arc;

use openraft::ConfigError;
use openraft::errors::{ClientWriteError, Fatal, InitializeError, LinearizableReadError};
use openraft::raft::TransferLeaderError;

use super::types::{RaftVote, Types};

/// An error from openraft, classified by what the caller can do about it.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RaftError {
    /// Another member leads the group, or none does.
    #[error("this node is not the leader")]
    NotLeader,
    /// A majority did not confirm this node as leader.
    #[error("no leader has a majority; too many nodes are offline or unreachable")]
    NoQuorum(#[source] Box<LinearizableReadError<Types>>),
    /// The wait timed out. The awaited event can still happen.
    #[error("{0}")]
    Timeout(&'static str),
    /// Rejected for now, for instance because another membership change is in progress.
    #[error(transparent)]
    Refused(#[from] Box<ClientWriteError<Types>>),
    /// The group was not given its first members.
    #[error(transparent)]
    NotInitialized(#[from] Box<InitializeError<Types>>),
    /// Another leader was elected in the meantime. No part of the previous leader's snapshot was
    /// installed.
    #[error("rejected a snapshot from {from}: the current vote is {now}")]
    NewerVote { from: RaftVote, now: RaftVote },
    /// This member was asked to take over the leadership, but already knew of a newer leader.
    #[error(transparent)]
    TransferRefused(#[from] Box<TransferLeaderError<Types>>),
    /// The leader has found that this member lacks entries that it acknowledged.
    #[error("this member has lost log entries that it acknowledged")]
    LostEntries,
    #[error("cannot adopt term {0}: the log has entries of that term or a later one")]
    TermNotAdopted(u64),
    /// A message that lacks a required field or is from another version.
    #[error(transparent)]
    Malformed(#[from] Arc<io::Error>),
    #[error(transparent)]
    Settings(#[from] Arc<ConfigError>),
    /// openraft has stopped on this node. Commands in flight may or may not have been committed.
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

impl From<Failed<ConfigError>> for RaftError {
    fn from(error: Failed<ConfigError>) -> RaftError {
        match error {
            Failed::APIError(error) => RaftError::Settings(Arc::new(error)),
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

/// For calls that fail only if openraft has stopped.
impl From<openraft::errors::RaftError<Types>> for RaftError {
    fn from(error: openraft::errors::RaftError<Types>) -> RaftError {
        error.unwrap_fatal().into()
    }
}
