//! Errors of the log, by what the caller can do.

use std::error::Error;
use std::fmt;
use std::sync::Arc;

use super::loss::LostSegment;
use crate::ids::GroupId;

/// Can be cloned, because one failed fsync fails every caller that waits.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum LogError {
    /// A write or an fsync failed. Nothing is known of what was not acknowledged. The process must exit and recover.
    #[error("the log has stopped: {0}")]
    Failed(Arc<str>),
    /// `close` was called, or the last handle was dropped.
    #[error("the log is closed")]
    Closed,
    /// The disk has no room for the next segment. Frames and moved items get this at once, and the log goes on. Entries wait for room,
    /// and get it only when the log is closed meanwhile.
    #[error("the disk is full")]
    Full,
    #[error("a record of {len} bytes was refused, at most {max} are taken")]
    TooLarge { len: usize, max: usize },
    /// The entry does not follow the last one of its group.
    #[error("entry {index} of {group} was refused: {expected} comes next")]
    OutOfOrder {
        group: GroupId,
        index: u64,
        expected: u64,
    },
    /// The entry was purged or truncated, or is not written yet.
    #[error("{group} has no entry {index} here")]
    NoEntry { group: GroupId, index: u64 },
    /// The entry was durable here and does not verify any more. Other members have it.
    #[error("entry {index} of {group} is damaged: {what}")]
    EntryDamaged {
        group: GroupId,
        index: u64,
        what: Arc<str>,
    },
    /// A file could not be read or written, or does not belong here. The log goes on, if it was open.
    #[error("log I/O, {step}: {cause}")]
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
    /// An intact record, batch or segment of a kind or version that only a newer program knows. Nothing was changed.
    #[error("{place} holds {what}, which a newer minikv wrote; start that one")]
    Newer { place: Arc<str>, what: Arc<str> },
}

/// Names the first few.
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
}

/// The error below another one, shared by all its clones. Two causes are equal if they have the same text.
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

/// Why an item could not be read at a place.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReadError {
    /// The bytes there do not verify, or belong to another item. Other members have the item.
    #[error("damaged: {0}")]
    Damaged(Arc<str>),
    /// The segment was deleted, because compaction moved the item. Look up its place again, once.
    #[error("the segment is gone")]
    Gone,
    /// The process cannot open the segment now. That says nothing about the item.
    #[error("cannot open the segment: {0}")]
    Unavailable(Arc<str>),
    #[error("read failed: {0}")]
    Io(Arc<str>),
}
