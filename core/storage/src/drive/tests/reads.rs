//! Reads of damaged files, and of drives that fail or hang.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{join_all, pending};
use minikv_base::env::clock;
use minikv_sim::{Fault, MountHealth, OpKind};

use super::*;
use crate::drive::queue::IoQueue;
use crate::drive::{BLOCK_BYTES, CELL_BLOCKS};

const SECOND: Duration = Duration::from_secs(1);

/// A drive that holds `small_fragment` as `name(0)`.
async fn drive_with_a_fragment() -> (SimMounts, SimDisk, Drive) {
    let (machine, disk, drive) = new_drive().await;
    store(&drive, name(0), &small_fragment().1).await.unwrap();
    (machine, disk, drive)
}

async fn read_block(drive: &Drive, name: FragmentName, block: u64) -> Result<Vec<u8>, DriveError> {
    drive
        .read_blocks(name, 512, block * 512..(block + 1) * 512)
        .await
        .map(|blocks| blocks.to_vec())
}

#[test]
fn short_nonblocking_read_is_not_damage() {
    minikv_sim::run(1, async {
        let (_, disk, drive) = drive_with_a_fragment().await;
        let expected = read_block(&drive, name(0), 1).await.unwrap();
        disk.set_short_reads(true);
        for _ in 0..6 {
            assert_eq!(read_block(&drive, name(0), 1).await.unwrap(), expected);
        }
        assert_eq!(drive.health().errors, 0);
    });
}

#[test]
fn errors_stay_with_their_drive_and_not_with_its_path() {
    minikv_sim::run(1, async {
        let (machine, disk, drive) = drive_with_a_fragment().await;
        disk.flip_bit(on_disk(name(0)), 600, 3).unwrap();
        read_block(&drive, name(0), 1).await.unwrap_err();
        drive.attach(label()).await.unwrap();
        assert_eq!(drive.health().errors, 1);

        drive.detach("it is being replaced".to_owned());
        machine.unmount(Path::new(MOUNT)).unwrap();
        machine.mount(Path::new(MOUNT), SimDisk::new(2)).unwrap();
        let replacement = Label {
            drive: 9,
            ..label()
        };
        drive.format(replacement.clone()).await.unwrap();
        drive.attach(replacement).await.unwrap();
        assert_eq!(drive.health().errors, 0);
    });
}

#[test]
fn corrupt_block_is_never_returned_and_its_file_becomes_suspect() {
    minikv_sim::run(1, async {
        let (_, disk, drive) = drive_with_a_fragment().await;
        let intact = read_block(&drive, name(0), 1).await.unwrap();
        assert!(intact == small_fragment().1[512..1024]);
        disk.flip_bit(on_disk(name(0)), 600, 3).unwrap();
        // The file is open for the first read, and closed for the second.
        for _ in 0..2 {
            assert_damaged(
                read_block(&drive, name(0), 1).await,
                "mismatch at offset 512",
            );
        }
        assert_eq!(drive.take_suspects(), ([name(0)].into(), false));
        assert_eq!(drive.health().errors, 2);
        read_block(&drive, name(0), 2).await.unwrap();
    });
}

#[test]
fn scrub_finds_a_flipped_bit_anywhere() {
    minikv_sim::run(1, async {
        let (_, disk, drive) = new_drive().await;
        let layout = layout("2+1", 500, 16, 4);
        let (_, files) = encode(layout, &[random_bytes(1, layout.len)]);
        store(&drive, name(2), &files[2]).await.unwrap();
        for at in 0..files[2].len() as u64 {
            disk.flip_bit(on_disk(name(2)), at, 0).unwrap();
            assert_damaged(drive.verify(name(2)).await, &name(2).to_string());
            disk.flip_bit(on_disk(name(2)), at, 0).unwrap();
        }
        assert_eq!(drive.verify(name(2)).await, Ok(files[2].len() as u64));
    });
}

#[test]
fn missing_truncated_and_misnamed_files_are_damaged() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), file) = (new_drive().await, small_fragment().1);
        assert_damaged(read_block(&drive, name(0), 0).await, "the file is missing");
        assert_eq!(drive.health().errors, 0, "the fragment may have moved");

        for (nonce, len) in [(1, 0), (2, 700), (3, file.len() - 1)] {
            let name = FragmentName { nonce, ..name(0) };
            disk.plant(on_disk(name), &file[..len]).unwrap();
            assert_damaged(drive.verify(name).await, "");
            assert_damaged(drive.read_trailer(name).await, "");
            assert_damaged(read_block(&drive, name, 11).await, "too short");
        }
        disk.plant(on_disk(name(1)), &file).unwrap();
        assert_damaged(drive.verify(name(1)).await, "mismatch at offset 0");
        let pack = PackId(stage(1));
        let other = FragmentName { pack, ..name(0) };
        disk.plant(on_disk(other), &file).unwrap();
        assert_damaged(drive.read_trailer(other).await, "another file");
        assert!(drive.online_id().is_some());
    });
}

#[test]
fn read_error_in_one_file_leaves_the_drive_online() {
    minikv_sim::run(1, async {
        let (_, disk, drive) = drive_with_a_fragment().await;
        disk.count_reads(true);
        disk.fail_next_on(OpKind::Read, "fragments", Fault::Eio);
        assert_damaged(read_block(&drive, name(0), 0).await, "");
        read_block(&drive, name(0), 0).await.unwrap();
    });
}

#[test]
fn files_of_an_absent_drive_are_not_reported_as_missing() {
    let faults: [fn(&SimMounts); 3] = [
        |machine| drop(machine.unmount(MOUNT).unwrap()),
        |machine| machine.wipe(MOUNT).unwrap(),
        |machine| machine.set_health(MOUNT, MountHealth::Failing).unwrap(),
    ];
    minikv_sim::run(1, async {
        for (fault, request) in faults
            .iter()
            .flat_map(|fault| (0..4).map(move |n| (fault, n)))
        {
            let (machine, _, drive) = drive_with_a_fragment().await;
            fault(&machine);
            let result = match request {
                0 => read_block(&drive, name(0), 0).await.map(drop),
                1 => drive.read_trailer(name(0)).await.map(drop),
                2 => drive.verify(name(0)).await.map(drop),
                _ => drive.list(SHARD).await.map(drop),
            };
            assert_unavailable(result, "");
            assert_eq!(drive.online_id(), None);
            assert_eq!(drive.take_suspects(), Default::default());
        }
    });
}

#[test]
fn listing_ignores_other_files_and_reads_no_fragment() {
    minikv_sim::run(1, async {
        let (machine, disk, drive) = drive_with_a_fragment().await;
        let newer = FragmentName {
            incarnation: 2,
            index: 5,
            ..name(0)
        };
        disk.plant(on_disk(newer), b"x").unwrap();
        disk.plant("/fragments/2a/notes.txt", b"x").unwrap();
        disk.plant("/fragments/README", b"x").unwrap();
        disk.count_reads(true);
        let before = disk.op_count();
        let mut listed = drive.list(SHARD).await.unwrap();
        listed.sort();
        assert_eq!(
            listed,
            [(name(0), small_fragment().1.len() as u64), (newer, 1)]
        );
        assert_eq!(drive.list(VShard(0)).await, Ok(Vec::new()));
        assert_eq!(drive_on(&machine).newest_files().await, Ok(vec![newer]));
        let mut history = disk.history().into_iter();
        assert!(!history.any(|op| op.number >= before && op.path.starts_with("/fragments")));
    });
}

#[test]
fn range_of_4_kib_reads_at_most_128_kib_from_the_disk() {
    minikv_sim::run(1, async {
        let (_, disk, drive) = new_drive().await;
        let layout = layout("2+1", 600_000, BLOCK_BYTES, CELL_BLOCKS);
        let (_, files) = encode(layout, &[random_bytes(1, layout.len)]);
        for slot in [0, 1] {
            store(&drive, name(slot), &files[usize::from(slot)])
                .await
                .unwrap();
        }
        disk.set_cold(true);
        disk.count_reads(true);
        // Within a block, across two blocks, and across two fragments.
        for start in [0, 64_000, 299_000] {
            let before = disk.op_count();
            for part in layout.locate(start..start + 4096) {
                let range = layout.file_range(&part.blocks);
                let read = drive.read_blocks(name(part.slot as u8), BLOCK_BYTES, range);
                read.await.unwrap();
            }
            let reads = disk.history().into_iter().filter(|op| op.number >= before);
            let bytes: u64 = reads.map(|op| op.len).sum();
            assert!((4096..=128 << 10).contains(&bytes), "{start}: {bytes}");
        }
        let too_long = drive.read_blocks(name(0), BLOCK_BYTES, 0..u64::MAX).await;
        assert_unavailable(too_long, "invalid range");
    });
}

#[test]
fn hanging_drive_fails_at_its_deadline_and_delays_no_other() {
    minikv_sim::run(1, async {
        let (machine, _, hanging) = drive_with_a_fragment().await;
        let ((_, _, healthy), file) = (drive_with_a_fragment().await, small_fragment().1);
        machine.set_health(MOUNT, MountHealth::Hanging).unwrap();
        let began = clock::now();
        let reads = async {
            for read in join_all((0..300).map(|_| read_block(&hanging, name(0), 0))).await {
                assert_unavailable(read, "not responding");
            }
            assert!(began.elapsed() <= 16 * SECOND);
            assert_unavailable(read_block(&hanging, name(0), 0).await, "not responding");
            assert!(
                began.elapsed() <= 16 * SECOND,
                "an offline drive fails at once"
            );
        };
        let write = async {
            assert_unavailable(store(&hanging, name(1), &file).await, "timed out");
        };
        let others = async {
            clock::sleep(SECOND).await;
            read_block(&healthy, name(0), 0).await.unwrap();
            store(&healthy, name(1), &file).await.unwrap();
            assert!(began.elapsed() < 2 * SECOND);
        };
        let all = async { futures::join!(reads, write, others) };
        clock::timeout(31 * SECOND, all).await.unwrap();

        machine.set_health(MOUNT, MountHealth::Healthy).unwrap();
        hanging.attach(label()).await.unwrap();
        read_block(&hanging, name(0), 0).await.unwrap();
    });
}

#[test]
fn file_that_stalls_the_drive_repeatedly_is_damaged() {
    minikv_sim::run(1, async {
        let (machine, _, drive) = drive_with_a_fragment().await;
        for _ in 0..2 {
            let slow = MountHealth::Slow(20 * SECOND);
            machine.set_health(MOUNT, slow).unwrap();
            assert_unavailable(drive.verify(name(0)).await, "not responding");
            machine.set_health(MOUNT, MountHealth::Healthy).unwrap();
            drive.attach(label()).await.unwrap();
        }
        let verified = drive.verify(name(0)).await;
        assert!(matches!(verified, Err(DriveError::Damaged(_))));
    });
}

#[test]
fn drive_that_is_spinning_up_stays_online() {
    minikv_sim::run(1, async {
        let (machine, _, drive) = drive_with_a_fragment().await;
        machine
            .set_health(MOUNT, MountHealth::Slow(10 * SECOND))
            .unwrap();
        read_block(&drive, name(0), 0).await.unwrap();
    });
}

#[test]
fn blocked_queue_keeps_a_bounded_amount_of_work_and_skips_it_later() {
    minikv_sim::run(1, async {
        let queue = IoQueue::new("test", 1);
        let blocker = Box::pin(async { _ = clock::timeout(60 * SECOND, pending::<()>()).await });
        assert_eq!(queue.run(SECOND, blocker).await, None);
        let started = Arc::new(AtomicUsize::new(0));
        let work = || {
            let started = started.clone();
            queue.run(
                SECOND,
                Box::pin(async move { started.fetch_add(1, Ordering::Relaxed) }),
            )
        };
        let results = join_all((0..1000).map(|_| work())).await;
        assert!(results.iter().all(Option::is_none));
        assert_eq!(Arc::strong_count(&started) - 1, 128);

        clock::sleep(60 * SECOND).await;
        assert_eq!(work().await, Some(0));
    });
}
