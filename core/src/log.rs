//! The append-only log.

pub use minikv_storage::log::{
    Ack, Cause, CompleteUpTo, Damage, DamageScope, EntryPart, FSYNC_BOUNDS, FileCheck, FoundItem,
    Frame, FsyncPolicy, GroupDamage, Hold, IfRecordsLost, Liveness, Log, LogEntry, LogError, LogId,
    LogItem, LogLocation, LogOptions, LogSpace, LogState, LostSegment, Moved, OverlayLoan, Permit,
    Position, ReadError, Recovered, ScrubbedEntries, SegmentFault, SegmentInfo, Stream, StreamEnd,
    StreamMetrics, WriteKind, WrittenItems, give_up_ballast, has_manifest, longest_record,
    packed_len, usable_len,
};

#[deprecated(note = "use `LogItem`")]
pub use self::LogItem as Item;
#[deprecated(note = "use `LogLocation`")]
pub type Place = LogLocation;
#[deprecated(note = "use `LogSpace`")]
pub type Room = LogSpace;
