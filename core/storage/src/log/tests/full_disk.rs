//! A full disk rejects writes that consume space, accepts those that free space, and recovers
//! without a restart.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_sim::{self as sim, SimDisk};

use super::harness::*;
use crate::log::*;

const SEGMENT: u64 = 32 << 10;

fn options() -> LogOptions {
    LogOptions {
        overlay_budget: 16 << 10,
        space_check_interval: Duration::from_millis(100),
        ..small()
    }
}

async fn settle() {
    clock::sleep(Duration::from_millis(300)).await;
}

/// Fills the disk with another file, leaving `left` bytes free.
pub fn fill(disk: &SimDisk, left: u64) {
    use minikv_base::env::disk::Disk;
    let free = disk.space(dir()).unwrap().free;
    let file = disk.open(
        std::path::Path::new("/node/filler"),
        minikv_base::env::disk::Open::CreateNew,
    );
    file.unwrap().allocate(free - left).unwrap();
}

pub fn empty(disk: &SimDisk) {
    use minikv_base::env::disk::Disk;
    disk.remove(std::path::Path::new("/node/filler")).unwrap();
}

fn small_disk() -> SimDisk {
    let disk = disk(1);
    disk.set_capacity(4 << 20);
    disk
}

#[test]
fn full_disk_rejects_only_ordinary_writes() {
    let disk = small_disk();
    sim::run(1, async {
        let log = open_with(&disk, options(), CompleteUpTo::default())
            .await
            .unwrap()
            .log;
        let room = log.room();
        assert!(room.above_soft_mark());
        assert_eq!(room.soft_mark, 2 * SEGMENT + 2 * (16 << 10));
        let admitted = |log: &Log| {
            use WriteKind::{Ordinary, Releasing, Vital};
            [Ordinary, Releasing, Vital].map(|kind| log.room().admits(kind))
        };
        fill(&disk, room.soft_mark - 1);
        settle().await;
        assert_eq!(admitted(&log), [false, true, true]);
        empty(&disk);
        settle().await;
        assert_eq!(admitted(&log), [true, true, true]);

        // The disk is full. Writes use the reserved space, part of which is kept for votes.
        fill(&disk, 0);
        settle().await;
        let mut index = 0;
        while log.room().admits(WriteKind::Releasing) {
            log.appended(G1, vec![entry(1, index, 100, 1000)])
                .await
                .unwrap();
            index += 1;
            settle().await;
        }
        assert!(index > 30, "two segments' worth, not {index} entries");
        assert_eq!(admitted(&log), [false, false, true]);
        for _ in 0..5 {
            log.voted(G1, b"votes always find room").await.unwrap();
        }

        // Space is available again: the reserved space is restored first, then ordinary writes are
        // accepted. No restart is needed.
        empty(&disk);
        settle().await;
        assert_eq!(admitted(&log), [true, true, true]);
        log.appended(G1, vec![entry(1, index, 100, 1000)])
            .await
            .unwrap();
    });
    reopen(&disk, async |opened| {
        assert!(opened.log.group_damage(G1).is_whole())
    });
}

/// Free space is measured only periodically. A burst of deletes in between must not use up the
/// space that votes need.
#[test]
fn delete_burst_on_a_full_disk_leaves_space_for_votes() {
    let disk = small_disk();
    sim::run(1, async {
        let options = LogOptions {
            space_check_interval: Duration::from_secs(60),
            ..options()
        };
        let opened = open_with(&disk, options, CompleteUpTo::default()).await;
        let log = opened.unwrap().log;
        fill(&disk, 0);
        clock::sleep(Duration::from_secs(61)).await;
        let mut index = 0;
        while log.room().admits(WriteKind::Releasing) {
            let written = log.appended(G1, vec![entry(1, index, 100, 1000)]);
            let written = clock::timeout(Duration::from_secs(1), written).await;
            written.expect("must not wait for space").unwrap();
            index += 1;
        }
        for _ in 0..5 {
            let voted = clock::timeout(Duration::from_secs(1), log.voted(G1, b"a vote")).await;
            voted.expect("must not wait for space").unwrap();
        }
    });
}

/// Admission should prevent this. If it happens anyway, nothing fails and nothing is lost.
#[test]
fn entries_without_a_segment_wait_for_space() {
    let disk = small_disk();
    sim::run(1, async {
        let log = open_with(&disk, options(), CompleteUpTo::default())
            .await
            .unwrap()
            .log;
        fill(&disk, 0);
        settle().await;
        let mut waiting = Vec::new();
        for index in 0..80 {
            let (ack, done) = ack();
            log.append(G1, vec![entry(1, index, 100, 1000)], ack)
                .unwrap();
            waiting.push(done);
        }
        settle().await;
        assert!(waiting[79].try_recv().is_err());
        assert!(!log.is_stalled());
        empty(&disk);
        for done in waiting {
            done.await.unwrap().unwrap();
        }
    });
}

/// Another program fills the disk after these frames were admitted. Their uploads must still get a
/// response.
#[test]
fn frames_are_rejected_on_a_full_disk_and_the_log_continues() {
    const LEN: usize = 5000;
    let disk = small_disk();
    let written = sim::run(1, async {
        let opened = open_with(&disk, options(), CompleteUpTo::default()).await;
        let log = opened.unwrap().log;
        fill(&disk, 0);
        // In threes, so that one of the jobs is written in part.
        let jobs = (0..10).map(|job| (0..3).map(|at| frame(3 * job + at, LEN)).collect());
        let queued: Vec<_> = jobs.map(|frames| log.append_frames(frames)).collect();
        let all = futures::future::join(futures::future::join_all(queued), log.sync());
        let answered = clock::timeout(Duration::from_millis(50), all).await;
        let (answers, synced) = answered.expect("must not wait for space");
        synced.unwrap();
        let fitted = answers.iter().take_while(|answer| answer.is_ok()).count();
        assert_eq!(fitted, 3, "two segments' worth");
        let is_full = |answer: &Result<_, _>| matches!(answer, Err(LogError::Full));
        assert!(answers[fitted..].iter().all(is_full), "{answers:?}");
        let locations = answers.into_iter().flatten().flat_map(|job| job.locations);
        let mut written: Vec<(u32, LogLocation)> = (0..).zip(locations).collect();

        empty(&disk);
        written.push((99, log.framed(99, LEN).await.unwrap()));
        written
    });
    reopen(&disk, async |opened| {
        for (ordinal, location) in written {
            let read = opened.log.read(location, &frame_item(ordinal)).await;
            assert_eq!(read.unwrap(), frame(ordinal, LEN).bytes);
        }
    });
}

#[test]
fn log_waiting_for_space_can_be_closed() {
    let disk = small_disk();
    let acknowledged = sim::run(1, async {
        let opened = open_with(&disk, options(), CompleteUpTo::default()).await;
        let log = opened.unwrap().log;
        fill(&disk, 0);
        let queue = |index| {
            let (ack, done) = ack();
            let entries = vec![entry(1, index, 100, 1000)];
            log.append(G1, entries, ack).unwrap();
            done
        };
        let waiting: Vec<_> = (0..80).map(queue).collect();
        settle().await;
        let closed = clock::timeout(Duration::from_millis(50), log.close()).await;
        assert_eq!(
            closed.expect("must not wait for space"),
            Err(LogError::Full)
        );
        let answers = futures::future::try_join_all(waiting).await.unwrap();
        assert_eq!(answers[79], Err(LogError::Full));
        answers.iter().take_while(|answer| answer.is_ok()).count()
    });
    empty(&disk);
    reopen(&disk, async |opened| {
        assert_eq!(opened.log.all(G1).await.unwrap().len(), acknowledged);
    });
}

#[test]
fn close_writes_all_queued_jobs_across_segments() {
    let disk = small_disk();
    sim::run(1, async {
        let opened = open_with(&disk, options(), CompleteUpTo::default()).await;
        let log = opened.unwrap().log;
        let written = log.append_frames((0..40).map(|at| frame(at, 5000)).collect());
        let closed = clock::timeout(Duration::from_secs(5), log.close()).await;
        closed
            .expect("must not wait for a segment forever")
            .unwrap();
        assert_eq!(written.await.unwrap().locations.len(), 40);
    });
}

/// A checkpoint on a full disk uses the reserved space.
#[test]
fn reserved_checkpoint_space_is_lent_and_reclaimed() {
    let disk = small_disk();
    let free = |disk: &SimDisk| {
        use minikv_base::env::disk::Disk;
        disk.space(dir()).unwrap().free
    };
    sim::run(1, async {
        let log = open_with(&disk, options(), CompleteUpTo::default())
            .await
            .unwrap()
            .log;
        assert!(log.room_for_checkpoint().unwrap().is_none());
        fill(&disk, 0);
        assert_eq!(free(&disk), 0);
        let loan = log.room_for_checkpoint().unwrap();
        assert!(loan.is_some());
        assert_eq!(free(&disk), 16 << 10);
        settle().await;
        assert_eq!(free(&disk), 16 << 10, "not taken back while it is lent");
        assert!(!log.room().admits(WriteKind::Ordinary));
        empty(&disk);
        drop(loan);
        settle().await;
        assert!(log.room().ballast_whole && log.room().above_soft_mark());
    });
}

/// On a small disk, the two budgets must leave space for other files.
#[test]
fn segments_and_budgets_fit_the_disk() {
    let options = LogOptions::default();
    let longest = |capacity| options.segment_lengths(capacity).longest;
    assert_eq!(longest(1 << 40), 256 << 20);
    assert_eq!(longest(2 << 30), 32 << 20);
    assert_eq!(longest(64 << 20), 4 << 20);
    let disk = disk(1);
    disk.set_capacity(1 << 30);
    sim::run(1, async {
        let log = open_with(&disk, options, CompleteUpTo::default())
            .await
            .unwrap()
            .log;
        assert_eq!(log.overlay_budget(), 16 << 20);
        assert!(log.room().above_soft_mark());
    });
}
