//! Why a round of a background job failed, and whether that is expected from time to time.

use std::fmt::Display;

use crate::types::KvError;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}")]
pub struct JobError {
    message: String,
    pub(super) is_transient: bool,
}

impl JobError {
    /// An error that a healthy cluster has occasionally, such as a leader change. It is reported
    /// only if it persists.
    pub fn transient(cause: impl Display) -> JobError {
        JobError {
            message: cause.to_string(),
            is_transient: true,
        }
    }

    /// An error that needs an operator, such as corrupt data or a full disk. It is reported immediately.
    pub fn persistent(cause: impl Display) -> JobError {
        JobError {
            message: cause.to_string(),
            is_transient: false,
        }
    }
}

impl From<KvError> for JobError {
    fn from(error: KvError) -> JobError {
        match error {
            KvError::Damaged(_) | KvError::NoRoom(_) => JobError::persistent(error),
            // A background job is rejected when it loses a race with a client or with another node.
            KvError::Refused(_)
            | KvError::Unavailable(_)
            | KvError::SlowDown(_)
            | KvError::Unknown(_) => JobError::transient(error),
        }
    }
}
