//! The node log: everything that this node has acknowledged, in two append-only streams.
//!
//! ```text
//!   callers ---- append, save_vote, truncate, purge ---> meta queue -> meta writer -> meta-0000000001.seg, ...
//!           \--- append_frames, moved items -----------> blob queue -> blob writer -> blob-0000000001.seg, ...
//!   readers <--- read(place, item), entries(group, ..) - page cache
//! ```
//! The **meta** stream holds the Raft entries of all groups with their inline payloads, plus votes,
//! truncations and purges. The **blob** stream holds chunk frames and items moved by compaction.
//! Both use the same format. Each has its own writer and fsync, so that a metadata write does not
//! wait behind large objects ([measured](../../../../docs/internals/decisions/log-writes.md)).
//!
//! A writer takes everything that is queued, writes it with one vectored write and one fdatasync,
//! and acknowledges all of it (group commit). `append` never waits. Back-pressure comes from
//! `admit`, which callers invoke before they propose.
//!
//! Always true (the named file explains why):
//! * nothing is acknowledged before it is durable, and a failed fsync is never retried (`writer`);
//! * a torn tail is truncated, but damage never is; surviving data is fsynced again before use
//!   (`scan`, `recovery`);
//! * damage affects only the object or group that it touches (`replay`, `damage`);
//! * a missing or truncated segment is never mistaken for the end of the log (`manifest`, `loss`,
//!   `file_check`);
//! * the number of open files does not grow with the log (`catalog`);
//! * a vote never waits behind large writes (`queue`);
//! * a write is admitted only if the disk has space for it (`admission`, `keeper`);
//! * preallocated space is a small fraction of the log (`growth`);
//! * a segment is deleted only when nothing needs it, and its readers can finish (`compaction`).
//!
//! Elsewhere: the on-disk format ([log.md](../../../../docs/internals/formats/log.md)), the meaning of entries
//! (`group`), an item's current location (`engine::location_index`), chunks (`chunk`).

mod admission;
mod batch;
mod block_checksums;
mod catalog;
mod checksum;
mod compaction;
mod contents;
mod damage;
mod deferred;
mod discover;
mod entry;
mod error;
mod file_check;
mod fsync_times;
#[cfg(test)]
mod golden_tests;
mod group_log;
mod groups;
mod growth;
#[cfg(all(test, feature = "interleave"))]
mod interleaved;
mod keeper;
mod ledger;
mod location;
mod loss;
mod manifest;
mod metrics;
mod node_log;
mod options;
mod queue;
mod reader;
mod record;
mod recovery;
mod replay;
mod reserved_space;
mod resume;
mod resync;
mod scan;
mod scrub;
mod segment;
mod shared;
mod spare;
#[cfg(test)]
pub(crate) mod tests;
mod window;
mod writer;

pub use admission::{LogSpace, Permit, WriteKind};
pub use compaction::{Liveness, Moved, SegmentInfo};
pub use compaction::{longest_record, packed_len, usable_len};
pub use damage::{Damage, DamageScope, FoundItem, Recovered, StreamEnd};
pub use entry::{EntryPart, GroupDamage, LogEntry, LogState};
pub use error::{Cause, LogError, ReadError};
pub use file_check::FileCheck;
pub use location::{LogItem, LogLocation, Position, Stream};
pub use loss::{LostSegment, SegmentFault};
pub use manifest::has_manifest;
pub(crate) use manifest::is_intact_manifest;
pub use metrics::{FSYNC_BOUNDS, StreamMetrics};
pub use node_log::{CompleteUpTo, Frame, Log};
pub use options::{FsyncPolicy, IfRecordsLost, LogOptions};
pub use queue::Ack;
pub use record::LogId;
pub use reserved_space::{OverlayLoan, give_up_ballast};
pub use scrub::ScrubbedEntries;
pub(crate) use segment::segment_length;
pub use shared::{Hold, WrittenItems};
