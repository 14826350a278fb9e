//! Segments are short in a small log. As it grows, new segments are longer, and spares are replaced
//! by longer ones.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::env::disk::Disk;
use minikv_sim::{self as sim, PowerCut, SimDisk};

use super::full_disk::{empty, fill};
use super::harness::*;
use crate::log::*;

/// Lengths double twice: with 256 KiB of segments, and with 512.
fn growing() -> LogOptions {
    LogOptions {
        first_segment_bytes: 16 << 10,
        segment_bytes: Some(64 << 10),
        ..small()
    }
}

/// Each list of steps fills about half a short segment of each stream.
fn steps(lists: std::ops::Range<u64>) -> Vec<Vec<LogOperation>> {
    let of = |n: u64| {
        let entries = (2 * n..2 * n + 2).map(|index| entry(1, index, 40, 2500));
        vec![
            LogOperation::Append(G1, entries.collect()),
            LogOperation::Frames(vec![frame(n as u32, 5000)]),
        ]
    };
    lists.map(of).collect()
}

async fn settle() {
    clock::sleep(Duration::from_millis(1500)).await;
}

/// Lengths of a stream's segments, in sequence. The last one is the spare.
fn lengths(disk: &SimDisk, stream: Stream) -> Vec<u64> {
    let files = disk.files().into_iter();
    let of_stream = files.filter(|(path, _)| {
        let name = path.file_name().unwrap().to_string_lossy();
        name.starts_with(&stream.to_string()) && name.ends_with(".seg")
    });
    of_stream.map(|(_, length)| length).collect()
}

/// A new store must not preallocate much disk space.
#[test]
fn empty_log_uses_little_space() {
    let disk = disk(1);
    sim::run(1, async {
        let opened = open_with(&disk, LogOptions::default(), CompleteUpTo::default()).await;
        let log = opened.unwrap().log;
        let space = disk.space(dir()).unwrap();
        let taken = space.capacity - space.free;
        assert!(taken <= 81 << 20, "{taken} bytes");
        // The space needed on a full disk is still reserved.
        let room = log.room();
        assert!(room.ballast_whole && room.meta_left > 6 << 20 && room.blob_left > 7 << 20);
        assert_eq!(room.soft_mark, 2 * (256 << 20) + 2 * (64 << 20));
    });
}

#[test]
fn spares_grow_with_the_log_even_in_an_idle_stream() {
    let disk = disk(1);
    let history = steps(0..60);
    sim::run(1, async {
        let opened = open_with(&disk, growing(), CompleteUpTo::default()).await;
        let log = opened.unwrap().log;
        assert_eq!(lengths(&disk, Stream::Meta), [16 << 10; 2]);
        for list in &history {
            // Write only entries, so that the blob stream, which receives compacted items, stays
            // idle.
            perform(
                &log,
                std::slice::from_ref(&list[..1].to_vec()),
                &Acked::default(),
            )
            .await
            .unwrap();
        }
        settle().await;
        let meta = lengths(&disk, Stream::Meta);
        assert!(
            meta.is_sorted() && meta.ends_with(&[32 << 10, 32 << 10]),
            "{meta:?}"
        );
        assert_eq!(lengths(&disk, Stream::Blob), [16 << 10, 32 << 10]);
        log.framed(1, 5000).await.unwrap();
    });
    reopen(&disk, async |opened| {
        assert_eq!(opened.recovered.damage, []);
        assert_eq!(opened.log.all(G1).await.unwrap().len(), 120);
    });
}

/// A crash or power failure at any operation while spares are replaced loses nothing.
#[test]
#[ignore = "slow"]
fn crash_while_replacing_a_spare_loses_nothing() {
    let disk = disk(1);
    let (before, after) = (steps(0..6), steps(6..12));
    sim::run(1, async {
        let opened = open_with(&disk, growing(), CompleteUpTo::default()).await;
        let log = opened.unwrap().log;
        perform(&log, &before, &Acked::default()).await.unwrap();
        log.close().await.unwrap();
    });
    let base = reopen(&disk.after_kill(), async |opened| {
        check(&opened, &Base::default(), &before, &[true; 12]).await
    });
    let exchanged = |disk: &SimDisk| lengths(disk, Stream::Blob).last() > Some(&(16 << 10));
    assert!(!exchanged(&disk));
    let moments = super::crashes::moments(&disk.after_kill(), &growing(), &after);
    assert!(moments.iter().any(|moment| exchanged(&moment.disk)));
    for moment in moments {
        let cuts = moment.disk.power_cuts();
        let cuts = cuts.iter().map(|cut| moment.disk.after_power_cut(cut));
        for disk in cuts.chain([moment.disk.after_kill()]) {
            sim::run(1, async {
                let opened = open_with(&disk, growing(), CompleteUpTo::default()).await;
                check(&opened.unwrap(), &base, &after, &moment.acked).await;
            });
        }
    }
}

/// On a full disk, a little space is enough to keep deleting, and the spare is replaced once more
/// is free.
#[test]
fn full_disk_falls_back_to_a_short_spare() {
    let disk = disk(1);
    disk.set_capacity(4 << 20);
    sim::run(1, async {
        let options = LogOptions {
            space_check_interval: Duration::from_millis(100),
            ..growing()
        };
        let opened = open_with(&disk, options, CompleteUpTo::default()).await;
        let log = opened.unwrap().log;
        perform(&log, &steps(0..60), &Acked::default())
            .await
            .unwrap();
        settle().await;
        let longest = 64 << 10;
        assert_eq!(lengths(&disk, Stream::Meta).last(), Some(&longest));
        fill(&disk, 0);
        let mut index = 120;
        while log.room().admits(WriteKind::Releasing) {
            log.appended(G1, vec![entry(1, index, 40, 1000)])
                .await
                .unwrap();
            index += 1;
            clock::sleep(Duration::from_millis(150)).await;
        }
        empty(&disk);
        fill(&disk, 20 << 10);
        settle().await;
        assert_eq!(lengths(&disk, Stream::Meta).last(), Some(&(16 << 10)));
        let admitted = |kind| log.room().admits(kind);
        assert!(admitted(WriteKind::Releasing) && !admitted(WriteKind::Ordinary));
        empty(&disk);
        settle().await;
        assert_eq!(lengths(&disk, Stream::Meta).last(), Some(&longest));
        assert!(admitted(WriteKind::Ordinary));
        log.appended(G1, vec![entry(1, index, 40, 1000)])
            .await
            .unwrap();
    });
    sim::run(1, async {
        let opened = open_with(&disk, growing(), CompleteUpTo::default()).await;
        let opened = opened.unwrap();
        assert_eq!(opened.recovered.damage, []);
        assert!(opened.log.all(G1).await.unwrap().len() > 121);
    });
}

/// The released version writes fixed-length segments, regardless of the log's size. New segments
/// keep that length.
#[test]
fn log_with_long_segments_continues_with_long_ones() {
    let disk = disk(1);
    sim::run(1, async {
        let fixed = LogOptions {
            first_segment_bytes: 64 << 10,
            ..growing()
        };
        let opened = open_with(&disk, fixed, CompleteUpTo::default()).await;
        let log = opened.unwrap().log;
        perform(&log, &steps(0..2), &Acked::default())
            .await
            .unwrap();
    });
    let disk = disk.after_power_cut(&PowerCut::None);
    sim::run(1, async {
        let opened = open_with(&disk, growing(), CompleteUpTo::default()).await;
        let opened = opened.unwrap();
        assert_eq!(opened.recovered.damage, []);
        perform(&opened.log, &steps(2..30), &Acked::default())
            .await
            .unwrap();
        settle().await;
    });
    for stream in Stream::ALL {
        let lengths = lengths(&disk, stream);
        assert!(
            lengths.iter().all(|length| *length == 64 << 10),
            "{lengths:?}"
        );
    }
}
