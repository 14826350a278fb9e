//! Descriptors, memory and startup work do not grow with the number of segments.

use minikv_sim::{self as sim, OpKind};

use super::harness::*;
use crate::log::*;

const FRAMES: u32 = 400;
const OPEN_SEGMENTS: usize = 4;

fn options() -> LogOptions {
    LogOptions {
        open_segments: OPEN_SEGMENTS,
        ..small()
    }
}

/// Fills about a hundred blob segments. Returns each frame's location.
async fn fill(log: &Log) -> Vec<LogLocation> {
    let mut locations = Vec::new();
    for ordinal in 0..FRAMES {
        locations.push(log.framed(ordinal, 6000).await.unwrap());
    }
    assert!(log.segments().len() > 90);
    locations
}

async fn read_all(log: &Log, locations: &[LogLocation]) {
    for (ordinal, location) in (0..).zip(locations) {
        let read = log.read(*location, &frame_item(ordinal)).await;
        assert_eq!(read.unwrap(), frame(ordinal, 6000).bytes);
        assert!(log.shared.segments.open_count() <= OPEN_SEGMENTS + 2);
    }
}

#[test]
fn open_files_and_batch_starts_are_bounded() {
    let disk = disk(1);
    sim::run(1, async {
        let opened = open_with(&disk, options(), CompleteUpTo::default()).await;
        let log = opened.unwrap().log;
        let locations = fill(&log).await;
        read_all(&log, &locations).await;
        let batch_starts = log.shared.stream(Stream::Blob).batch_starts.lock().count();
        assert!(batch_starts <= 12, "{batch_starts}");
    });
}

#[test]
fn startup_reads_no_sealed_segment_that_the_index_covers() {
    let disk = disk(1);
    let (locations, complete) = sim::run(1, async {
        let log = open(&disk).await.log;
        (fill(&log).await, log.complete_up_to(&[]))
    });
    let disk = disk.after_kill();
    disk.count_reads(true);
    sim::run(1, async {
        let log = open_with(&disk, options(), complete).await.unwrap().log;
        let history = disk.history();
        let reads = history.iter().filter(|op| op.kind == OpKind::Read);
        let files: std::collections::BTreeSet<_> = reads.map(|op| &op.path).collect();
        // The two manifests, the newest segment and the spare of each stream, and the oldest segment.
        assert!(files.len() <= 7, "{files:?}");
        read_all(&log, &locations).await;
    });
}

/// Startup only inspects a segment that is shorter than its predecessor. The file check must find
/// the others.
#[test]
fn file_check_finds_a_truncated_segment_that_startup_skips() {
    use minikv_base::env::disk::{Disk, Open};
    let disk = disk(1);
    let complete = sim::run(1, async {
        let log = open(&disk).await.log;
        fill(&log).await;
        log.complete_up_to(&[])
    });
    let disk = disk.after_kill();
    for name in ["blob-0000000049.seg", "blob-0000000050.seg"] {
        let file = disk.open(&dir().join(name), Open::ReadWrite);
        file.unwrap().set_len(8192).unwrap();
    }
    sim::run(1, async {
        let log = open_with(&disk, options(), complete).await.unwrap().log;
        assert!(log.segment_fault(Stream::Blob, 49).is_some());
        log.check_files(30).await.unwrap();
        assert_eq!(log.segment_fault(Stream::Blob, 50), None);
        log.check_files(30).await.unwrap();
        let lost = log.segment_fault(Stream::Blob, 50).unwrap();
        assert_eq!(lost.fault, SegmentFault::Truncated { length: 8192 });
    });
}
