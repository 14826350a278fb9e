//! Log errors, classified by what the caller can do about them.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use minikv_base::ids::GroupId;

use super::loss::LostSegment;

/// An error from the log. It is cloneable, because one failed fsync fails every waiting caller.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LogError {
    /// A write or fsync failed, so the state of unacknowledged data is unknown. The process must
    /// exit and recover.
    #[error("the log has stopped: {0}")]
    Failed(Arc<str>),
    /// `close` was called, or the last handle was dropped.
    #[error("the log is closed")]
    Closed,
    /// The disk has no space for the next segment. Frames and moved items fail with this
    /// immediately, and the log keeps running. Entries wait for space, and fail with this only if
    /// the log is closed in the meantime.
    #[error("the disk is full")]
    Full,
    #[error("record too large: {len} bytes, maximum is {max}")]
    TooLarge { len: usize, max: usize },
    /// The entry does not follow the last one of its group.
    #[error("entry {index} of {group} is out of order: expected {expected}")]
    OutOfOrder {
        group: GroupId,
        index: u64,
        expected: u64,
    },
    /// The entry was purged or truncated, or is not written yet.
    #[error("{group} has no entry {index} on this node")]
    NoEntry { group: GroupId, index: u64 },
    /// The entry was durable here but no longer passes verification. Other replicas have it.
    #[error("entry {index} of {group} is damaged: {what}")]
    EntryDamaged {
        group: GroupId,
        index: u64,
        what: Arc<str>,
    },
    /// A file could not be read or written, or does not belong to this log. An open log keeps
    /// running.
    #[error("log I/O error while {step}: {cause}")]
    Io {
        step: Arc<str>,
        #[source]
        cause: Cause,
    },
    /// Segments with votes or unpurged entries of these groups are lost. Nothing was changed.
    #[error("{}", describe_lost(segments))]
    SegmentsLost {
        segments: Arc<[LostSegment]>,
        groups: Arc<[GroupId]>,
    },
    /// An intact record, batch or segment whose kind or version requires a newer minikv. Nothing
    /// was changed.
    #[error("{location} holds {what}, which a newer minikv wrote; run that version or a later one")]
    Newer { location: Arc<str>, what: Arc<str> },
}

/// Describes lost segments, naming only the first few.
fn describe_lost(segments: &[LostSegment]) -> String {
    const NAMED: usize = 3;
    let mut parts: Vec<String> = segments
        .iter()
        .take(NAMED)
        .map(|one| one.to_string())
        .collect();
    if segments.len() > NAMED {
        parts.push(format!("{} more segments are lost", segments.len() - NAMED));
    }
    parts.join(", ")
}

impl LogError {
    pub(super) fn io(step: impl Into<Arc<str>>, cause: impl Into<Cause>) -> LogError {
        LogError::Io {
            step: step.into(),
            cause: cause.into(),
        }
    }

    /// A value that no writer produces, although its checksum is valid. `minikv recover` cannot
    /// help, because it has to open the log too.
    pub(super) fn impossible(step: impl Into<Arc<str>>, what: &str) -> LogError {
        let fix = "restore a backup, or replace the node if it belongs to a cluster";
        LogError::io(step, format!("{what}; {fix}").as_str())
    }
}

/// An error's underlying cause, shared by all its clones. Two causes are equal if their text is
/// equal.
#[derive(Clone, Debug)]
pub struct Cause(Arc<dyn Error + Send + Sync>);

impl Cause {
    pub fn new(error: impl Error + Send + Sync + 'static) -> Cause {
        Cause(Arc::new(error))
    }
}

impl From<std::io::Error> for Cause {
    fn from(error: std::io::Error) -> Cause {
        Cause::new(error)
    }
}

impl From<&str> for Cause {
    fn from(what: &str) -> Cause {
        Cause(Box::<dyn Error + Send + Sync>::from(what).into())
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Error for Cause {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.0.source()
    }
}

impl PartialEq for Cause {
    fn eq(&self, other: &Cause) -> bool {
        self.to_string() == other.to_string()
    }
}

impl Eq for Cause {}

/// Why an item could not be read from a location.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReadError {
    /// The data fails verification or belongs to another item. Other replicas have the item.
    #[error("damaged: {0}")]
    Damaged(Arc<str>),
    /// The segment was deleted because compaction moved the item. Look up the location again and
    /// retry once.
    #[error("the segment no longer exists")]
    Gone,
    /// The process cannot open the segment now. That says nothing about the item.
    #[error("cannot open the segment: {0}")]
    Unavailable(Arc<str>),
    #[error("read failed: {0}")]
    Io(Arc<str>),
}
