//! Bit rot and unreadable sectors on single legs.

use minikv_base::env::Env;
use minikv_sim::{Fault, OpKind, run};

use super::*;
use crate::log::tests::harness::{self, G1, Waiting};
use crate::log::{CompleteUpTo, Log, Recovered};

async fn open_log(mirror: &Arc<MirroredDisk>) -> (Arc<Log>, Recovered) {
    let (env, dir) = (Env::alone(mirror.clone()), mirror.data_dir().join("log"));
    mirror.create_dir_all(&dir).unwrap();
    let opened = Log::open(
        &env,
        &dir,
        harness::small(),
        CompleteUpTo::default(),
        &mut |_| {},
    )
    .await;
    opened.unwrap()
}

/// Overwrites the start of every segment on one drive.
fn damage_segments(machine: &SimMounts, number: u64) {
    let disk = machine.disk(drive(number)).unwrap();
    for (path, bytes) in leg(machine, &drive(number)) {
        if path.extension().is_some_and(|extension| extension == "seg") {
            let used = bytes.iter().rposition(|byte| *byte != 0).unwrap();
            disk.overwrite(path, 0, &vec![0x55; used + 1]).unwrap();
        }
    }
}

#[test]
fn log_is_read_from_another_leg_and_repaired() {
    run(1, async {
        let machine = machine(2);
        let mirror = open(&machine, 2).await;
        let (log, _) = open_log(&mirror).await;
        let entries: Vec<_> = (1..=4)
            .map(|index| harness::entry(1, index, 40, 500))
            .collect();
        log.appended(G1, entries.clone()).await.unwrap();
        let place = log.framed(1, 5_000).await.unwrap();
        log.close().await.unwrap();
        drop(log);
        mirror.close().await.unwrap();

        damage_segments(&machine, 1);
        let mirror = open(&machine, 2).await;
        let (log, recovered) = open_log(&mirror).await;
        assert!(recovered.damage.is_empty(), "{:?}", recovered.damage);
        let item = harness::frame_item(1);
        assert_eq!(
            log.read(place, &item).await.unwrap(),
            harness::frame(1, 5_000).bytes
        );
        mirror.maintain(&drives(1..=2), 2).await.unwrap();

        // The repaired leg is now the only intact one. Only a scrub reads the other.
        damage_segments(&machine, 2);
        assert_eq!(log.all(G1).await.unwrap(), entries);
        let repaired = mirror.status().repaired;
        log.read_uncached(place, &item).await.unwrap();
        mirror.maintain(&drives(1..=2), 2).await.unwrap();
        assert_eq!(mirror.status().repaired, repaired + 1);
    });
}

#[test]
fn unreadable_range_is_read_from_another_leg_and_rewritten() {
    run(1, async {
        let machine = stopped_store(2).await;
        let mirror = open(&machine, 2).await;
        let first = machine.disk("/d1").unwrap();
        first.overwrite("/mirror/data/a", 0, b"xxxxx").unwrap();
        first.set_cold(true);
        first.fail_next(OpKind::Read, Fault::Eio);
        assert_eq!(get(&mirror, "a"), b"first");
        assert_eq!(get(&mirror, "a"), b"first");
        mirror.maintain(&drives(1..=2), 2).await.unwrap();
        assert_equal_legs(&machine, &mirror, 2);
    });
}

#[test]
fn repair_does_not_undo_a_later_write() {
    run(1, async {
        let machine = stopped_store(2).await;
        let mirror = open(&machine, 2).await;
        machine
            .disk("/d1")
            .unwrap()
            .flip_bit("/mirror/data/a", 0, 0)
            .unwrap();
        let file = mirror
            .open(&mirror.data_dir().join("a"), Open::ReadWrite)
            .unwrap();
        assert_eq!(
            file.read_intact(0, 5, &|bytes| bytes == b"first").unwrap(),
            "first"
        );
        write(&*file, b"later", 0).await.unwrap();
        mirror.maintain(&drives(1..=2), 2).await.unwrap();
        assert_eq!(get(&mirror, "a"), b"later");
        assert_equal_legs(&machine, &mirror, 2);
    });
}

#[test]
fn start_outvotes_bit_rot_on_the_first_leg() {
    run(1, async {
        let stopped = stopped_store(3).await;
        let (clean, _running) = (stopped.after_kill(), open(&stopped, 3).await);
        for machine in [clean, stopped.after_kill()] {
            machine
                .disk("/d1")
                .unwrap()
                .flip_bit("/mirror/data/a", 0, 0)
                .unwrap();
            let mirror = open(&machine, 3).await;
            assert_eq!(get(&mirror, "a"), b"first");
            assert_equal_legs(&machine, &mirror, 3);
        }
    });
}

const KEY_RING: &str = "/mirror/data/keyring.toml";

#[test]
fn damaged_file_without_a_checksum_is_restored_from_the_other_leg() {
    run(1, async {
        let running = machine(2);
        let mirror = open(&running, 2).await;
        put(&mirror, "keyring.toml", b"old keys").await.unwrap();
        put(&mirror, "keyring.toml", b"new keys").await.unwrap();
        let killed = running.after_kill();
        mirror.close().await.unwrap();
        for (stopped, number) in [(&killed, 1), (&killed, 2), (&running, 1), (&running, 2)] {
            for damage in [
                "new keyz",
                "\0\0\0\0\0\0\0\0",
                "",
                "new keys and more",
                "old keys",
            ] {
                let machine = stopped.after_kill();
                let disk = machine.disk(drive(number)).unwrap();
                disk.remove(Path::new(KEY_RING)).unwrap();
                disk.plant(KEY_RING, damage.as_bytes()).unwrap();
                for read_only in [true, false] {
                    let options = MirrorOptions {
                        read_only,
                        ..MirrorOptions::default()
                    };
                    let mirror = open_with(&machine, &drives(1..=2), options).await.unwrap();
                    assert_eq!(get(&mirror, "keyring.toml"), b"new keys");
                    mirror.close().await.unwrap();
                }
                assert_eq!(disk.contents(KEY_RING).unwrap(), b"new keys");
            }
        }
    });
}

#[test]
fn key_rings_that_cannot_be_judged_are_kept_and_stop_the_start() {
    run(1, async {
        let machine = stopped_store(2).await;
        let disks = [1, 2].map(|number| machine.disk(drive(number)).unwrap());
        disks[0].plant(KEY_RING, b"gold").unwrap();
        disks[1].plant(KEY_RING, b"good").unwrap();
        let error = try_open(&machine, 2).await.unwrap_err().to_string();
        assert!(error.contains("/d2/mirror/data/keyring.toml"), "{error}");
        assert_eq!(disks[0].contents(KEY_RING).unwrap(), b"gold");
        disks[0].remove(Path::new(KEY_RING)).unwrap();
        assert_eq!(get(&open(&machine, 2).await, "keyring.toml"), b"good");
        // That start has recorded a checksum.
        disks[0].flip_bit(KEY_RING, 0, 0).unwrap();
        assert_eq!(
            get(&open(&machine.after_kill(), 2).await, "keyring.toml"),
            b"good"
        );
    });
}

#[test]
fn start_after_a_crash_neither_reads_nor_overwrites_segments() {
    run(1, async {
        let machine = machine(2);
        let mirror = open(&machine, 2).await;
        put(&mirror, "1.seg", &[7; 100_000]).await.unwrap();
        let machine = machine.after_kill();
        for (_, disk) in machine.mounts() {
            disk.count_reads(true);
        }
        assert!(open(&machine, 2).await.status().recovered);
        for (_, disk) in machine.mounts() {
            assert!(disk.history().iter().any(|op| op.kind == OpKind::Read));
            assert!(!disk.history().iter().any(|op| op.path.ends_with("1.seg")));
        }
    });
}

#[test]
fn moving_the_only_good_copy_keeps_it() {
    run(1, async {
        for usable in [[1, 3], [3, 4]] {
            let machine = machine(4);
            let mirror = open(&machine, 2).await;
            put(&mirror, "1.seg", b"good").await.unwrap();
            machine
                .disk("/d1")
                .unwrap()
                .flip_bit("/mirror/data/1.seg", 0, 0)
                .unwrap();
            mirror.maintain(&drives(usable), 2).await.unwrap();
            let file = mirror
                .open(&mirror.data_dir().join("1.seg"), Open::Read)
                .unwrap();
            assert!(file.read_intact(0, 4, &|bytes| bytes == b"good").is_some());
        }
    });
}

#[test]
fn rewriting_the_tail_of_the_log_does_not_spread_damage() {
    run(1, async {
        let machine = machine(2);
        let mirror = open(&machine, 2).await;
        let (log, _) = open_log(&mirror).await;
        let entries = vec![harness::entry(1, 1, 40, 9_000)];
        log.appended(G1, entries.clone()).await.unwrap();
        let mut machine = machine.after_kill();
        // The second round reads what the first has written to the good leg.
        for _ in 0..2 {
            damage_segments(&machine, 1);
            let (log, recovered) = open_log(&open(&machine, 2).await).await;
            assert!(recovered.damage.is_empty(), "{:?}", recovered.damage);
            assert_eq!(log.all(G1).await.unwrap(), entries);
            machine = machine.after_kill();
        }
    });
}

#[test]
fn differing_key_ring_is_saved_before_it_is_erased_or_overwritten() {
    run(1, async {
        let machine = machine(2);
        let mirror = open(&machine, 2).await;
        put(&mirror, "keyring.toml", b"good").await.unwrap();
        machine
            .disk("/d1")
            .unwrap()
            .overwrite(KEY_RING, 0, b"gold")
            .unwrap();
        let has = |machine: &SimMounts, keys: &[u8]| {
            leg(machine, &drive(1)).values().any(|bytes| bytes == keys)
        };
        let restarted = machine.after_kill();
        assert_eq!(get(&open(&restarted, 2).await, "keyring.toml"), b"good");
        assert!(has(&restarted, b"gold"));

        mirror.maintain(&drives([1]), 1).await.unwrap();
        assert!(leg(&machine, &drive(2)).is_empty());
        assert!(has(&machine, b"good"));
    });
}

#[test]
fn leftover_that_does_not_fit_takes_the_space_of_the_ballast() {
    run(1, async {
        let machine = stopped_store(2).await;
        let disks = [1, 2].map(|number| machine.disk(drive(number)).unwrap());
        let bytes = vec![7_u8; 1 << 20];
        for disk in &disks {
            disk.plant("/mirror/data/log/ballast", &bytes[..]).unwrap();
        }
        disks[0].plant("/mirror/data/1.run", &bytes[..]).unwrap();
        disks[1].set_capacity(3 << 19);
        assert_equal_legs(&machine, &*open(&machine, 2).await, 2);
    });
}

#[test]
fn new_blob_segments_are_read_from_the_legs_in_turn() {
    for is_cold in [false, true] {
        run(1, async move {
            let machine = machine(3);
            let mirror = open(&machine, 3).await;
            let mut sources = Vec::new();
            for name in ["blob-1", "blob-2", "blob-3", "blob-4", "meta-2"] {
                let file = create(&mirror, &format!("{name}.seg"));
                write(&*file, &[0], 0).await.unwrap();
                file.sync_data().await.unwrap();
                // Each copy holds the position of its leg.
                for (position, drive) in (0..).zip(mirror.status().in_sync()) {
                    let disk = machine.disk(drive).unwrap();
                    let path = format!("/mirror/data/{name}.seg");
                    disk.overwrite(path, 0, &[position]).unwrap();
                    disk.set_cold(is_cold);
                }
                let mut byte = [9];
                file.read_at(&mut byte, 0).unwrap();
                sources.push(byte[0]);
            }
            assert_eq!(sources, [0, 1, 2, 0, 0]);

            mirror.close().await.unwrap();
            drop(mirror);
            let mirror = open(&machine, 3).await;
            let first = get(&mirror, "meta-2.seg");
            assert_eq!(get(&mirror, "blob-2.seg"), first);
            assert_eq!(get(&mirror, "blob-3.seg"), first);
        });
    }
}
