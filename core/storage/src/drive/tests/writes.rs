//! When a fragment is acknowledged, despite crashes, duplicates and failing disks.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_sim::{Fault, OpKind, PowerCut};

use super::*;

#[track_caller]
fn assert_durable(disk: &SimDisk, name: FragmentName, file: &Bytes) {
    for cut in disk.power_cuts() {
        let found = disk.after_power_cut(&cut).contents(on_disk(name));
        assert!(found.is_ok_and(|found| found == *file), "lost by {cut:?}");
    }
}

fn drafts(disk: &SimDisk) -> usize {
    let files = disk.files();
    files
        .iter()
        .filter(|(path, _)| path.starts_with("/tmp"))
        .count()
}

/// The disk before each operation of a write, as a kill would leave it.
async fn states_during_a_write(file: &Bytes) -> Vec<SimDisk> {
    let (_, disk, drive) = new_drive().await;
    disk.record_states(true);
    let first = disk.op_count();
    store(&drive, name(0), file).await.unwrap();
    let states = (first..disk.op_count()).map(|op| disk.state_before(op).unwrap());
    states.collect()
}

#[test]
fn acknowledged_fragment_survives_a_power_cut() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), file) = (new_drive().await, small_fragment().1);
        // The first file of a shard also creates its directory.
        for slot in [0, 1] {
            store(&drive, name(slot), &file).await.unwrap();
            assert_durable(&disk, name(slot), &file);
        }
        assert_eq!(drive.health().fragment_bytes, 2 * file.len() as u64);
        assert_eq!(drafts(&disk), 0);
    });
}

#[test]
fn power_cut_at_any_step_leaves_the_whole_fragment_or_nothing() {
    minikv_sim::run(1, async {
        let (file, mut outcomes) = (small_fragment().1, [0, 0]);
        for state in states_during_a_write(&file).await {
            for cut in state.power_cuts() {
                let disk = state.after_power_cut(&cut);
                let drive = attached(&machine_with(disk.clone())).await;
                assert_eq!(drafts(&disk), 0);
                let found = disk.contents(on_disk(name(0))).ok();
                assert!(found.as_ref().is_none_or(|found| *found == file), "{cut:?}");
                outcomes[usize::from(found.is_some())] += 1;
                store(&drive, name(0), &file).await.unwrap();
                assert_durable(&disk, name(0), &file);
            }
        }
        assert!(outcomes.iter().all(|count| *count > 0), "{outcomes:?}");
    });
}

#[test]
fn last_piece_that_is_retried_after_a_kill_is_durable_or_rejected() {
    minikv_sim::run(1, async {
        let (file, mut outcomes) = (small_fragment().1, [0, 0]);
        for disk in states_during_a_write(&file).await {
            let drive = attached(&machine_with(disk.clone())).await;
            let retried = write_half(&drive, name(0), &file, 1).await;
            outcomes[usize::from(retried.is_ok())] += 1;
            match retried {
                Ok(()) => assert_durable(&disk, name(0), &file),
                failed => assert_unavailable(failed, "an earlier piece"),
            }
        }
        assert!(outcomes.iter().all(|count| *count > 0), "{outcomes:?}");
    });
}

#[test]
fn fragment_is_not_acknowledged_after_any_step_has_failed() {
    minikv_sim::run(1, async {
        let file = small_fragment().1;
        for step in 0..states_during_a_write(&file).await.len() as u64 {
            let (_, disk, drive) = new_drive().await;
            let mut changes = 0;
            disk.on_op(move |disk, op| {
                if op.kind != OpKind::Read {
                    if changes == step {
                        disk.fail_next(op.kind, Fault::Eio);
                    }
                    changes += 1;
                }
            });
            assert_unavailable(store(&drive, name(0), &file).await, "cannot be written");
            assert!(drive.health().read_only.is_some() && drive.online_id().is_some());
            assert_eq!(drafts(&disk), 0);

            drive.attach(label()).await.unwrap();
            let retried = write_half(&drive, name(0), &file, 1).await;
            assert_unavailable(retried, "an earlier piece");
            store(&drive, name(1), &file).await.unwrap();
            assert_durable(&disk, name(1), &file);
        }
    });
}

#[test]
fn fragment_is_durable_although_an_fsync_failed_when_its_drive_was_first_attached() {
    minikv_sim::run(1, async {
        let (machine, file) = (machine(), small_fragment().1);
        let (disk, drive) = (machine.disk(MOUNT).unwrap(), drive_on(&machine));
        drive.format(label()).await.unwrap();
        let mut has_failed = false;
        disk.on_op(move |disk, op| {
            if op.kind == OpKind::MakeDir && op.path.ends_with("fragments") && !has_failed {
                disk.fail_next(OpKind::SyncDir, Fault::Eio);
                has_failed = true;
            }
        });
        drive.attach(label()).await.unwrap();
        assert!(drive.health().read_only.is_some());
        drive.attach(label()).await.unwrap();
        store(&drive, name(0), &file).await.unwrap();
        assert_durable(&disk, name(0), &file);
    });
}

#[test]
fn drive_at_a_quota_has_only_the_space_that_is_freed_afterward() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), file) = (new_drive().await, small_fragment().1);
        store(&drive, name(0), &file).await.unwrap();
        assert_eq!(drive.quota_left(), None);
        let exceeded = std::io::Error::from(rustix::io::Errno::DQUOT);
        assert_unavailable::<()>(Err(drive.state.write_failed(&exceeded)), "quota");
        drive.attach(label()).await.unwrap();
        assert_eq!(drive.quota_left(), Some(0));
        drive.remove(name(0)).await.unwrap();
        assert_eq!(drive.quota_left(), Some(file.len() as u64));
        disk.set_capacity(1 << 30);
        drive.probe().await.unwrap();
        assert_eq!(drive.quota_left(), None);
    });
}

#[test]
fn duplicate_pieces_are_written_once() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), file) = (new_drive().await, small_fragment().1);
        for half in [0, 0, 1, 0, 1] {
            let write = || write_half(&drive, name(0), &file, half);
            assert_eq!(futures::join!(write(), write()), (Ok(()), Ok(())));
        }
        assert_durable(&disk, name(0), &file);
        let (health, len) = (drive.health(), file.len() as u64);
        assert_eq!((health.written_bytes, health.fragment_bytes), (len, len));
        assert_eq!(drafts(&disk), 0);
    });
}

#[test]
fn piece_after_a_gap_or_beyond_the_end_is_rejected() {
    minikv_sim::run(1, async {
        let (_, _, drive) = new_drive().await;
        let write = |offset| drive.write(name(0), 30, offset, random_bytes(1, 10));
        assert_unavailable(write(21).await, "invalid piece");
        assert_unavailable(write(u64::MAX).await, "invalid piece");
        write(0).await.unwrap();
        assert_unavailable(write(20).await, "an earlier piece");
        assert_eq!(drive.list(SHARD).await, Ok(Vec::new()));
        assert_eq!(drive.health().read_only, None);
    });
}

#[test]
fn fragment_is_not_acknowledged_if_its_drive_was_wiped_during_the_upload() {
    minikv_sim::run(1, async {
        let ((machine, disk, drive), file) = (new_drive().await, small_fragment().1);
        write_half(&drive, name(0), &file, 0).await.unwrap();
        machine.wipe(MOUNT).unwrap();
        assert!(write_half(&drive, name(0), &file, 1).await.is_err());
        assert_eq!(disk.files(), []);
    });
}

/// The last fsync outlasts its deadline, the drive is attached again, and a delayed duplicate of the
/// first piece starts a new file under the same temporary name.
#[test]
fn upload_that_timed_out_does_not_publish_the_file_of_a_later_one() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), file) = (new_drive().await, small_fragment().1);
        disk.fail_next_on(OpKind::Sync, "tmp", Fault::Hang);
        assert_unavailable(store(&drive, name(0), &file).await, "timed out");
        drive.attach(label()).await.unwrap();
        write_half(&drive, name(0), &file, 0).await.unwrap();
        disk.release_hangs();
        clock::sleep(Duration::from_secs(1)).await;
        assert_eq!(drive.list(SHARD).await, Ok(Vec::new()));

        write_half(&drive, name(0), &file, 1).await.unwrap();
        assert_durable(&disk, name(0), &file);
    });
}

#[test]
fn full_drive_is_still_read_and_takes_fragments_again_after_a_delete() {
    minikv_sim::run(1, async {
        let (_, disk, drive) = new_drive().await;
        let layout = layout("1+0", 100_000, 4096, 4);
        let (_, files) = encode(layout, &[random_bytes(1, layout.len)]);
        let (file, other) = (
            &files[0],
            FragmentName {
                nonce: 1,
                ..name(0)
            },
        );
        disk.set_capacity(180_000);
        store(&drive, name(0), file).await.unwrap();
        assert_unavailable(store(&drive, other, file).await, "it is full");
        let health = drive.health();
        assert_eq!(
            (health.errors, health.read_only, drafts(&disk)),
            (0, None, 0)
        );
        assert_eq!(drive.verify(name(0)).await, Ok(file.len() as u64));

        drive.remove(name(0)).await.unwrap();
        drive.remove(name(0)).await.unwrap();
        assert_eq!(drive.health().fragment_bytes, 0);
        drive.set_min_free(drive.health().free - file.len() as u64 / 2);
        assert_unavailable(store(&drive, name(1), file).await, "it is full");
        drive.set_min_free(0);
        store(&drive, name(0), file).await.unwrap();
    });
}

#[test]
fn abandoned_upload_is_deleted_and_an_idle_drive_is_not_accessed() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), file) = (new_drive().await, small_fragment().1);
        write_half(&drive, name(0), &file, 0).await.unwrap();
        clock::sleep(Duration::from_secs(100)).await;
        write_half(&drive, name(1), &file, 0).await.unwrap();
        clock::sleep(Duration::from_secs(100)).await;
        drive.remove_abandoned().await.unwrap();
        assert_eq!(drafts(&disk), 1);
        assert_unavailable(
            write_half(&drive, name(0), &file, 1).await,
            "an earlier piece",
        );
        write_half(&drive, name(1), &file, 1).await.unwrap();
        let after = disk.after_power_cut(&PowerCut::None);
        assert!(after.contents(on_disk(name(1))).unwrap() == file);

        disk.count_reads(true);
        let before = disk.op_count();
        drive.remove_abandoned().await.unwrap();
        drive.close_files().await.unwrap();
        assert_eq!(disk.op_count(), before);
    });
}
