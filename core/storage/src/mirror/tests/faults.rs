//! Drives that fail, hang or fill up while the mirror runs.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_sim::{Fault, MountHealth, OpKind, run};

use super::*;

#[test]
fn failed_leg_that_returns_alone_does_not_look_current() {
    run(1, async {
        let machine = stopped_store(6).await;
        let mirror = open(&machine, 6).await;
        machine.set_health("/d1", MountHealth::Failing).unwrap();
        put(&mirror, "a", b"second").await.unwrap();
        let machine = machine.after_kill();
        machine.unmount("/d2").unwrap();
        machine.unmount("/d3").unwrap();
        let error = try_open(&machine, 6).await.unwrap_err();
        assert!(
            matches!(error, MirrorError::OnlyOutdatedCopy { .. }),
            "{error}"
        );
        let mirror = open_with(&machine, &drives(1..=6), accepting_loss())
            .await
            .unwrap();
        assert_eq!(get(&mirror, "a"), b"first");
    });
}

#[test]
fn fsync_fails_while_too_few_labels_can_be_written() {
    run(1, async {
        let machine = stopped_store(3).await;
        let mirror = open(&machine, 3).await;
        machine.set_health("/d1", MountHealth::ReadOnly).unwrap();
        machine.unmount("/d2").unwrap();
        let error = put(&mirror, "b", b"").await.unwrap_err().to_string();
        assert!(error.contains("only 1 of 3 drives"), "{error}");
        assert_eq!(machine.list(&drive(2)).unwrap(), []);
        machine.heal("/d1").unwrap();
        put(&mirror, "c", b"").await.unwrap();
    });
}

#[test]
fn hanging_leg_delays_one_fsync_and_rejoins_later() {
    run(1, async {
        let machine = stopped_store(3).await;
        let mirror = open(&machine, 3).await;
        machine.set_health("/d1", MountHealth::Hanging).unwrap();
        let start = clock::now();
        for version in 0..5 {
            put(&mirror, "a", &[version]).await.unwrap();
        }
        assert_eq!(start.elapsed().as_secs(), crate::mirror::MAX_LAG.as_secs());
        clock::sleep(Duration::from_secs(60)).await;
        let error = mirror
            .maintain(&drives(1..=3), 3)
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("/d1: the drive is not responding"),
            "{error}"
        );
        machine.heal("/d1").unwrap();
        clock::sleep(Duration::from_secs(120)).await;
        mirror.maintain(&drives(1..=3), 3).await.unwrap();
        assert_equal_legs(&machine, &mirror, 3);
        assert_eq!(mirror.status().problems, []);
    });
}

#[test]
fn legs_are_synced_in_parallel_and_stay_if_all_are_slow() {
    run(1, async {
        let machine = machine(3);
        let mirror = open(&machine, 3).await;
        let file = create(&mirror, "f");
        for path in drives(1..=3) {
            machine
                .set_health(path, MountHealth::Slow(Duration::from_secs(50)))
                .unwrap();
        }
        let start = clock::now();
        file.sync_data().await.unwrap();
        assert_eq!(start.elapsed().as_secs(), 50);
        assert_equal_legs(&machine, &mirror, 3);
    });
}

#[test]
fn full_leg_fails_the_write_and_stays_equal() {
    run(1, async {
        let machine = machine(3);
        let mirror = open(&machine, 3).await;
        let (file, full) = (create(&mirror, "f"), machine.disk("/d2").unwrap());
        let assert_full = |result: io::Result<()>| {
            assert_eq!(result.unwrap_err().kind(), io::ErrorKind::StorageFull);
            assert_equal_legs(&machine, &mirror, 3);
        };
        full.set_capacity((128 + 40) << 10);
        assert_eq!(mirror.space(mirror.data_dir()).unwrap().free, 40 << 10);
        assert_full(file.allocate(1 << 20));
        assert_full(write(&*file, &[1; 100_000], 0).await);
        full.fail_next(OpKind::Write, Fault::Partial(100));
        assert_full(write(&*file, &[2; 9_000], 0).await);
        full.fail_next(OpKind::Create, Fault::Enospc);
        assert_full(
            mirror
                .open(&mirror.data_dir().join("g"), Open::CreateNew)
                .map(drop),
        );
        // The full drive still takes the label, without which there would be no quorum.
        machine.set_health("/d1", MountHealth::Failing).unwrap();
        file.sync_data().await.unwrap();
    });
}

#[test]
fn leg_that_loses_an_open_file_is_struck_out_at_its_next_fsync() {
    run(1, async {
        let machine = machine(3);
        let mirror = open(&machine, 3).await;
        let (kept, removed) = (create(&mirror, "kept"), create(&mirror, "removed"));
        mirror.remove(&mirror.data_dir().join("removed")).unwrap();
        removed.sync_data().await.unwrap();
        assert_equal_legs(&machine, &mirror, 3);
        machine.remove(Path::new("/d1/mirror/data/kept")).unwrap();
        kept.sync_data().await.unwrap();
        assert_eq!(mirror.status().in_sync(), drives([2, 3]));
        machine.wipe("/d2").unwrap();
        mirror.maintain(&drives([3]), 1).await.unwrap();
        assert_eq!(
            mirror.status().in_sync(),
            drives([3]),
            "noticed without a write"
        );
    });
}

#[test]
fn failure_of_all_legs_stops_writes_until_the_next_start() {
    run(1, async {
        let machine = stopped_store(2).await;
        let mirror = open(&machine, 2).await;
        for (_, disk) in machine.mounts() {
            disk.fail_next(OpKind::Sync, Fault::Eio);
        }
        put(&mirror, "b", b"1").await.unwrap_err();
        put(&mirror, "c", b"1").await.unwrap_err();
        mirror.close().await.unwrap_err();
        let mirror = open(&machine, 2).await;
        assert!(mirror.status().recovered);
        assert_equal_legs(&machine, &mirror, 2);
    });
}

#[test]
fn hanging_drive_without_a_leg_delays_a_label_only_briefly() {
    run(1, async {
        let machine = stopped_store(4).await;
        let mirror = open(&machine, 4).await;
        machine.set_health("/d4", MountHealth::Hanging).unwrap();
        let start = clock::now();
        mirror.maintain(&drives(1..=3), 2).await.unwrap();
        assert_eq!(start.elapsed().as_secs(), crate::mirror::MAX_LAG.as_secs());
    });
}

#[test]
fn slow_leg_is_kept_if_the_labels_need_its_drive() {
    run(1, async {
        let machine = stopped_store(3).await;
        machine.unmount("/d3").unwrap();
        let mirror = open(&machine, 3).await;
        machine
            .set_health("/d1", MountHealth::Slow(Duration::from_secs(10)))
            .unwrap();
        put(&mirror, "a", b"second").await.unwrap();
        assert_equal_legs(&machine, &mirror, 2);
    });
}

#[test]
fn only_a_failed_drive_is_released() {
    run(1, async {
        let machine = stopped_store(5).await;
        let mirror = open(&machine, 5).await;
        machine.set_health("/d5", MountHealth::Failing).unwrap();
        for path in drives(4..=5) {
            mirror.release_if_failed(&path).await.unwrap();
        }
        machine.heal("/d5").unwrap();
        assert!(machine.lock(Path::new("/d4/mirror/lock")).is_err());
        assert!(machine.lock(Path::new("/d5/mirror/lock")).is_ok());
    });
}

#[test]
fn one_fast_leg_does_not_strike_out_two_slow_ones() {
    run(1, async {
        let machine = stopped_store(6).await;
        let mirror = open(&machine, 6).await;
        for path in ["/d1", "/d2"] {
            machine
                .set_health(path, MountHealth::Slow(Duration::from_secs(10)))
                .unwrap();
        }
        put(&mirror, "a", b"second").await.unwrap();
        assert_equal_legs(&machine, &mirror, 3);
    });
}

#[test]
fn outdated_leg_is_reported_as_leftovers_once_its_drive_is_back() {
    run(1, async {
        let machine = stopped_store(2).await;
        let mirror = open(&machine, 2).await;
        machine.set_health("/d1", MountHealth::Failing).unwrap();
        put(&mirror, "a", b"second").await.unwrap();
        mirror.close().await.unwrap();
        drop(mirror);
        machine.heal("/d1").unwrap();
        let mirror = open(&machine, 2).await;
        assert!(mirror.has_leftovers(&drive(1)) && !mirror.has_leftovers(&drive(2)));
    });
}

#[test]
fn leg_that_stalls_again_gets_the_full_deadline() {
    run(1, async {
        let machine = stopped_store(2).await;
        let mirror = open(&machine, 2).await;
        for legs in [1, 2] {
            machine
                .set_health("/d1", MountHealth::Slow(Duration::from_secs(10)))
                .unwrap();
            put(&mirror, "a", b"second").await.unwrap();
            assert_equal_legs(&machine, &mirror, legs);
            machine.heal("/d1").unwrap();
            clock::sleep(Duration::from_secs(600)).await;
            mirror.maintain(&drives(1..=2), 2).await.unwrap();
        }
    });
}

#[test]
fn short_nonblocking_read_is_not_the_end_of_the_file() {
    run(1, async {
        let (machine, bytes) = (machine(2), vec![7_u8; 10_000]);
        let mirror = open(&machine, 2).await;
        put(&mirror, "a", &bytes).await.unwrap();
        mirror.close().await.unwrap();
        drop(mirror);
        for (_, disk) in machine.mounts() {
            disk.set_short_reads(true);
        }
        let mirror = open(&machine, 2).await;
        for _ in 0..6 {
            assert!(get(&mirror, "a") == bytes);
        }
        assert_equal_legs(&machine, &mirror, 2);
    });
}
