//! Settings of the log.

use std::time::Duration;

use minikv_base::ids::GroupId;

use super::growth::SegmentLengths;
use super::location::Stream;

/// When written batches are made durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FsyncPolicy {
    /// Before they are acknowledged. Only this keeps the promise "durable on 200".
    #[default]
    Always,
    /// At least this often. A power failure may lose writes acknowledged since the last fsync.
    /// Votes still wait for their fsync.
    Interval(Duration),
    /// Whenever the operating system does it. Votes still wait for their fsync.
    Never,
}

/// How recovery responds when a lost segment held votes or unpurged entries.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum IfRecordsLost {
    /// Marks the affected groups as damaged and continues. Restoring the segment afterward does not
    /// undo the loss.
    #[default]
    MarkGroups,
    /// Fails with `LogError::SegmentsLost` and changes nothing, so that the segment can still be
    /// restored.
    Fail,
}

/// The defaults are suitable for production.
#[derive(Clone, Debug)]
pub struct LogOptions {
    pub fsync: FsyncPolicy,
    /// Length of the first segments. Later ones are longer, as the log grows (`growth`).
    pub first_segment_bytes: u32,
    /// Length of the longest segments; `None`: min(256 MiB, capacity of the file system / 64), at least 4 MiB.
    pub segment_bytes: Option<u32>,
    /// Maximum batch size of the meta stream. It is limited so that a vote never waits long for the
    /// preceding batch.
    pub meta_batch_bytes: usize,
    /// The longest batch of the blob stream.
    pub blob_batch_bytes: usize,
    /// Bytes of durable entries cached in memory, across all groups.
    pub cache_bytes: usize,
    /// Total memtable size that triggers a checkpoint. The reserved space can hold one such
    /// checkpoint.
    pub overlay_budget: u64,
    /// After this much idle time, a writer appends an empty batch whose header records that the
    /// last acknowledged bytes are durable.
    pub empty_batch_delay: Duration,
    /// The disk counts as stalled when its oldest unfinished fsync is older than this.
    pub stall_timeout: Duration,
    /// Bytes of meta records in flight before `admit` makes callers wait.
    pub meta_queue_bytes: u32,
    /// Bytes of chunk frames in flight before `admit` makes callers wait.
    pub blob_queue_bytes: u32,
    pub space_check_interval: Duration,
    /// The number of sealed segments that are kept open for reading.
    pub open_segments: usize,
    /// Groups that may have written to the log. If the end of the log is lost, they are marked as
    /// damaged even if no remaining record names them.
    pub groups: Vec<GroupId>,
    pub if_records_lost: IfRecordsLost,
}

impl Default for LogOptions {
    fn default() -> LogOptions {
        LogOptions {
            fsync: FsyncPolicy::Always,
            first_segment_bytes: 4 << 20,
            segment_bytes: None,
            meta_batch_bytes: 1 << 20,
            blob_batch_bytes: 8 << 20,
            cache_bytes: 16 << 20,
            overlay_budget: 64 << 20,
            empty_batch_delay: Duration::from_millis(100),
            stall_timeout: Duration::from_secs(2),
            meta_queue_bytes: 32 << 20,
            blob_queue_bytes: 64 << 20,
            space_check_interval: Duration::from_secs(1),
            open_segments: 256,
            groups: Vec::new(),
            if_records_lost: IfRecordsLost::default(),
        }
    }
}

/// The longest record. Entries and frames have at most 1 MiB.
pub(super) const MAX_RECORD: usize = (1 << 20) + (64 << 10);

impl LogOptions {
    /// Lengths of segments on a file system of this capacity.
    pub(super) fn segment_lengths(&self, capacity: u64) -> SegmentLengths {
        let max = 256 << 20;
        let fitting = || {
            u32::try_from(capacity / 64)
                .unwrap_or(max)
                .clamp(4 << 20, max)
        };
        // Offsets of batches are multiples of 8, so the end must be one, too.
        let longest = self.segment_bytes.unwrap_or_else(fitting) / 4096 * 4096;
        SegmentLengths {
            first: longest.min(self.first_segment_bytes / 4096 * 4096),
            longest,
        }
    }

    /// The memtable budget on a file system of this capacity. It is reduced on a small file system,
    /// so that two budgets do not take up most of the space.
    pub(super) fn fitting_overlay(&self, capacity: u64) -> u64 {
        self.overlay_budget.min(capacity / 64)
    }

    /// Bytes of frames that may be queued on a file system of this capacity. Frames are admitted
    /// while free space is above the soft mark, so all queued frames must fit in the space below
    /// that mark. Otherwise they would use the space that deletes and compaction need.
    pub(super) fn fitting_blob_queue(&self, capacity: u64) -> u32 {
        let fitting = u32::try_from(capacity / 32).unwrap_or(u32::MAX);
        self.blob_queue_bytes.min(fitting.max(4 << 20))
    }

    /// Space that a new log reserves on a file system of this capacity: two segments per stream and
    /// one memtable budget.
    pub fn room_for_new(&self, capacity: u64) -> u64 {
        4 * u64::from(self.segment_lengths(capacity).first) + self.fitting_overlay(capacity)
    }

    pub(super) fn batch_bytes(&self, stream: Stream) -> usize {
        match stream {
            Stream::Meta => self.meta_batch_bytes,
            Stream::Blob => self.blob_batch_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit is half the soft mark, because frames do not fill their segments and crossing the
    /// mark is noticed one segment late.
    #[test]
    fn admitted_uploads_fit_on_a_small_disk() {
        let options = LogOptions::default();
        for capacity in (26..42).map(|power| 1u64 << power) {
            let segment = u64::from(options.segment_lengths(capacity).longest);
            let soft_mark = 2 * segment + 2 * options.fitting_overlay(capacity);
            let queued = u64::from(options.fitting_blob_queue(capacity));
            assert!(queued <= soft_mark / 2, "{queued} on a disk of {capacity}");
        }
    }
}
