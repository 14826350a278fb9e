//! Adding, draining and removing drives.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use minikv_base::env::{clock, random, task};
use minikv_sim::{Latency, PowerCut, run};

use super::*;

/// Writes, truncates, renames, removes and creates files at random.
async fn churn(mirror: Arc<MirroredDisk>, name: String, stop: Arc<AtomicBool>) {
    let dir = mirror.data_dir().join(&name);
    mirror.create_dir_all(&dir).unwrap();
    let (mut path, mut file) = (dir.join("0"), create(&mirror, &format!("{name}/0")));
    write(&*file, &[7; 9_000], 2 << 20).await.unwrap();
    for step in 1_u64.. {
        let next = dir.join(step.to_string());
        match random::below(24) {
            0 | 1 => file.set_len(random::below(2 << 20)).unwrap(),
            2 | 3 => {
                mirror.rename(&path, &next).unwrap();
                path = next;
            }
            4 => {
                mirror.remove(&path).unwrap();
                (file, path) = (mirror.open(&next, Open::CreateNew).unwrap(), next);
            }
            5 => file.sync_data().await.unwrap(),
            _ => write(&*file, &[step as u8 | 1; 3_000], random::below(2 << 20))
                .await
                .unwrap(),
        }
        if stop.load(Ordering::Relaxed) {
            return;
        }
    }
}

#[test]
fn new_leg_is_equal_although_files_change_during_the_copy() {
    for seed in 1..=6 {
        run(seed, async {
            let machine = machine(3);
            for (number, (_, disk)) in (1..).zip(machine.mounts()) {
                // The new leg is the slowest, so that many changes overlap with its copy.
                let range = (
                    Duration::from_micros(100),
                    Duration::from_millis(number * number),
                );
                disk.set_latency(Latency {
                    write: range,
                    sync: range,
                });
            }
            let options = MirrorOptions {
                copies: 2,
                ..MirrorOptions::default()
            };
            let mirror = open_with(&machine, &drives(1..=3), options).await.unwrap();
            put(&mirror, "a", b"first").await.unwrap();
            let stop = Arc::new(AtomicBool::new(false));
            let writers = ["x", "y", "z"]
                .map(|name| task::spawn(churn(mirror.clone(), name.to_owned(), stop.clone())));
            clock::sleep(Duration::from_millis(30)).await;
            mirror.maintain(&drives(1..=3), 3).await.unwrap();
            stop.store(true, Ordering::Relaxed);
            for writer in writers {
                writer.await.unwrap();
            }
            assert_equal_legs(&machine, &mirror, 3);
            mirror.close().await.unwrap();
            let machine = machine.after_power_cut(|_, _| PowerCut::None);
            let mirror = open(&machine, 3).await;
            assert!(!mirror.status().recovered);
            assert_equal_legs(&machine, &mirror, 3);
        });
    }
}

#[test]
fn store_moves_to_drives_that_the_next_start_does_not_list() {
    run(1, async {
        let machine = machine(5);
        let mirror = open(&machine, 2).await;
        put(&mirror, "a", b"first").await.unwrap();
        let held = mirror
            .open(&mirror.data_dir().join("a"), Open::Read)
            .unwrap();
        mirror.maintain(&drives(3..=5), 3).await.unwrap();
        assert_eq!(mirror.status().in_sync(), drives(3..=5));
        assert_eq!(held.len().unwrap(), 5);
        assert!(leg(&machine, &drive(1)).is_empty());
        let before = changes(&machine);
        mirror.maintain(&drives(3..=5), 3).await.unwrap();
        assert_eq!(changes(&machine), before);

        mirror.forget(&drive(1)).await.unwrap();
        assert_eq!(machine.list(&drive(1)).unwrap(), []);
        let mirror = open(&machine.after_kill(), 2).await;
        assert_eq!(get(&mirror, "a"), b"first");
        assert_eq!(mirror.status().drives.len(), 4);
    });
}

#[test]
fn leg_stays_until_it_has_a_replacement() {
    run(1, async {
        let machine = stopped_store(3).await;
        let mirror = open(&machine, 3).await;
        mirror.maintain(&drives([3]), 3).await.unwrap();
        assert_equal_legs(&machine, &mirror, 3);
        mirror.maintain(&drives([3]), 1).await.unwrap();
        assert_eq!(mirror.status().in_sync(), drives([3]));
        assert!(matches!(
            mirror.forget(&drive(3)).await,
            Err(MirrorError::OnlyCopy(_))
        ));
        machine.wipe("/d1").unwrap();
        mirror.maintain(&drives([3]), 1).await.unwrap();
        assert!(matches!(
            mirror.forget(&drive(2)).await,
            Err(MirrorError::QuorumNeedsDrive(_))
        ));
        mirror.forget(&drive(1)).await.unwrap();
        mirror.forget(&drive(2)).await.unwrap();
        assert_eq!(get(&open(&machine.after_kill(), 3).await, "a"), b"first");
    });
}

#[test]
fn empty_path_of_a_member_is_used_only_once_it_has_a_drive_label() {
    run(1, async {
        let machine = stopped_store(3).await;
        machine.unmount("/d1").unwrap();
        let mirror = open(&machine, 3).await;
        let error = mirror
            .maintain(&drives(1..=3), 3)
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("2 of 3 copies") && error.contains("not mounted"),
            "{error}"
        );
        assert_eq!(machine.list(&drive(1)).unwrap(), []);

        mirror.maintain(&drives(2..=3), 3).await.unwrap();
        machine.mount("/d1", SimDisk::new(9)).unwrap();
        machine.disk("/d1").unwrap().plant("/label", b"").unwrap();
        mirror.maintain(&drives(1..=3), 3).await.unwrap();
        assert_equal_legs(&machine, &mirror, 3);
        assert_eq!(mirror.status().drives.len(), 3);
    });
}

#[test]
fn drive_that_is_too_small_for_a_leg_is_reported() {
    run(1, async {
        let machine = machine(2);
        machine.disk("/d2").unwrap().set_capacity(200 << 10);
        let mirror = open(&machine, 1).await;
        create(&mirror, "large").allocate(1 << 20).unwrap();
        let error = mirror
            .maintain(&drives(1..=2), 2)
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("needs 1048576 bytes"), "{error}");
        let before = changes(&machine);
        mirror.maintain(&drives(1..=2), 2).await.unwrap_err();
        assert_eq!(changes(&machine), before, "the retry is delayed");
    });
}
