//! Which sets of drives a start accepts.

use minikv_sim::run;

use super::*;

#[test]
fn any_two_of_six_drives_can_be_wiped() {
    run(1, async {
        let stopped = stopped_store(6).await;
        for (first, second) in
            (1..=6).flat_map(|first| (1..first).map(move |second| (first, second)))
        {
            for is_running in [false, true] {
                let machine = stopped.after_kill();
                let running = if is_running {
                    Some(open(&machine, 6).await)
                } else {
                    None
                };
                machine.wipe(drive(first)).unwrap();
                machine.wipe(drive(second)).unwrap();
                let mirror = match running {
                    Some(mirror) => mirror,
                    None => open(&machine, 6).await,
                };
                put(&mirror, "b", b"second").await.unwrap();
                let left = drives((1..=6).filter(|number| ![first, second].contains(number)));
                mirror.maintain(&left, 3).await.unwrap();
                let machine = machine.after_power_cut(|_, _| minikv_sim::PowerCut::None);
                let mirror = open(&machine, 6).await;
                assert_eq!(
                    [get(&mirror, "a"), get(&mirror, "b")].concat(),
                    b"firstsecond"
                );
                assert_equal_legs(&machine, &mirror, 3);
                assert_eq!(machine.list(&drive(first)).unwrap(), []);
            }
        }
    });
}

#[test]
fn half_of_the_drives_start_only_with_confirmation() {
    run(1, async {
        let machine = stopped_store(4).await;
        let missing = [3, 4].map(|number| (number, machine.unmount(drive(number)).unwrap()));
        let before = changes(&machine);
        let error = try_open(&machine, 4).await.unwrap_err().to_string();
        assert!(
            error.contains("2 of the store's 4")
                && error.contains("/d3")
                && error.contains("--accept-loss"),
            "{error}"
        );

        let options = MirrorOptions {
            read_only: true,
            ..MirrorOptions::default()
        };
        let mirror = open_with(&machine, &drives(1..=4), options).await.unwrap();
        assert_eq!(get(&mirror, "a"), b"first");
        let rejected = put(&mirror, "b", b"").await.unwrap_err();
        assert_eq!(rejected.kind(), io::ErrorKind::ReadOnlyFilesystem);
        mirror.close().await.unwrap();
        assert_eq!(changes(&machine), before);

        let mirror = open_with(&machine, &drives(1..=4), accepting_loss())
            .await
            .unwrap();
        put(&mirror, "a", b"second").await.unwrap();
        mirror.close().await.unwrap();
        for (number, disk) in missing {
            machine.mount(drive(number), disk).unwrap();
        }
        let mirror = open(&machine, 4).await;
        assert_eq!(get(&mirror, "a"), b"second");
        mirror.maintain(&drives(1..=4), 3).await.unwrap();
        assert_equal_legs(&machine, &mirror, 3);
    });
}

#[test]
fn two_confirmed_halves_are_not_merged() {
    run(1, async {
        let machine = stopped_store(2).await;
        for absent in [1, 2] {
            let disk = machine.unmount(drive(absent)).unwrap();
            let mirror = open_with(&machine, &drives(1..=2), accepting_loss())
                .await
                .unwrap();
            mirror.close().await.unwrap();
            machine.mount(drive(absent), disk).unwrap();
        }
        assert!(matches!(
            try_open(&machine, 2).await,
            Err(MirrorError::Diverged(..))
        ));
    });
}

#[test]
fn new_mirror_needs_empty_drives() {
    run(1, async {
        for file in [
            "/.minio.sys/format.json",
            "/label",
            "/mirror/data/identity",
            "/mirror/photo.jpg",
        ] {
            let machine = machine(3);
            machine
                .disk("/d1")
                .unwrap()
                .plant_dir("/lost+found")
                .unwrap();
            machine.disk("/d2").unwrap().plant(file, b"x").unwrap();
            let error = try_open(&machine, 3).await.unwrap_err();
            assert!(
                matches!(&error, MirrorError::NotEmpty(paths) if paths.len() == 1),
                "{error}"
            );
            assert_eq!(changes(&machine), 0);
        }
        let twice = open_with(
            &machine(1),
            &["/d1".into(), "/d1/".into()],
            MirrorOptions::default(),
        )
        .await;
        assert!(matches!(twice, Err(MirrorError::ListedTwice(_))));
    });
}

#[test]
fn drives_can_move_and_a_clean_stop_avoids_the_comparison() {
    run(1, async {
        let machine = stopped_store(3).await;
        let disks = [1, 2, 3].map(|number| machine.unmount(drive(number)).unwrap());
        for (number, disk) in [2, 9, 1].into_iter().zip(disks) {
            machine.mount(drive(number), disk).unwrap();
        }
        let mirror = open_with(&machine, &drives([9, 1, 2]), MirrorOptions::default())
            .await
            .unwrap();
        assert_eq!(get(&mirror, "a"), b"first");
        assert_equal_legs(&machine, &mirror, 3);
        assert!(!mirror.status().recovered);
        assert!(open(&machine.after_kill(), 2).await.status().recovered);
    });
}

#[test]
fn labeled_drives_are_used_whatever_else_they_hold() {
    run(1, async {
        let machine = stopped_store(4).await;
        let files = [
            "/.zfs/a",
            "/notes",
            "/mirror/notes",
            "/mirror/data/@eaDir/a",
        ];
        for number in 1..=4 {
            for file in files {
                machine
                    .disk(drive(number))
                    .unwrap()
                    .plant(file, b"x")
                    .unwrap();
            }
        }
        let mirror = open(&machine, 4).await;
        assert_eq!(mirror.status().in_sync().len(), 3);
        for copies in [2, 3] {
            mirror.maintain(&drives(1..=4), copies).await.unwrap();
            put(&mirror, &format!("file{copies}"), b"x").await.unwrap();
            assert_eq!(mirror.status().in_sync().len(), copies);
        }
        for (_, disk) in machine.mounts() {
            let paths = disk.files().into_iter().map(|(path, _)| path);
            let kept = paths.filter(|path| {
                [".zfs/a", "notes", "@eaDir/a"]
                    .iter()
                    .any(|end| path.ends_with(end))
            });
            assert_eq!(kept.count(), files.len());
        }
    });
}

#[test]
fn foreign_and_cloned_drives_are_left_alone() {
    run(1, async {
        let (machine, other) = (stopped_store(5).await, stopped_store(1).await);
        machine.unmount("/d5").unwrap();
        machine
            .mount("/d5", other.disk("/d1").unwrap().after_kill())
            .unwrap();
        machine
            .mount("/d6", machine.disk("/d1").unwrap().after_kill())
            .unwrap();
        let ignored = || [1, 5, 6].map(|number| machine.disk(drive(number)).unwrap().op_count());
        let before = ignored();
        let mirror = open(&machine, 6).await;
        put(&mirror, "b", b"second").await.unwrap();
        assert_eq!(mirror.status().in_sync(), drives([2, 3]));
        assert_eq!(ignored(), before);
        let error = mirror
            .maintain(&drives(1..=6), 3)
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("/d5: it belongs to another store")
                && error.contains("/d6: it has the same label"),
            "{error}"
        );
        assert_eq!(ignored()[1..], before[1..]);
        let mixed = open_with(&machine, &drives([2, 5]), MirrorOptions::default()).await;
        assert!(matches!(mixed, Err(MirrorError::SeveralStores(..))));
    });
}

#[test]
fn leg_from_an_old_image_is_not_used() {
    run(1, async {
        let machine = stopped_store(3).await;
        let image = machine.disk("/d1").unwrap().after_kill();
        let mirror = open(&machine, 3).await;
        put(&mirror, "a", b"later").await.unwrap();
        mirror.close().await.unwrap();
        machine.unmount("/d1").unwrap();
        machine.mount("/d1", image).unwrap();
        let mirror = open(&machine, 3).await;
        assert_eq!(mirror.status().in_sync(), drives([2, 3]));
        assert_eq!(get(&mirror, "a"), b"later");
    });
}

#[test]
fn partly_wiped_leg_does_not_erase_the_others() {
    run(1, async {
        let machine = stopped_store(2).await;
        machine.remove(Path::new("/d1/mirror/data/a")).unwrap();
        let mirror = open(&machine, 2).await;
        assert_eq!(get(&mirror, "a"), b"first");
        assert_equal_legs(&machine, &mirror, 2);
    });
}

#[test]
fn second_process_is_rejected_but_can_locate_a_copy() {
    run(1, async {
        let machine = stopped_store(3).await;
        let _running = open(&machine, 3).await;
        let before = changes(&machine);
        assert!(matches!(
            try_open(&machine, 3).await,
            Err(MirrorError::InUse(_))
        ));
        let found = MirroredDisk::locate(
            Arc::new(machine.clone()),
            &drives([3]),
            MirrorOptions::default(),
        )
        .await;
        assert_eq!(found.unwrap(), Path::new("/d1/mirror/data"));
        assert_eq!(changes(&machine), before);
    });
}

#[test]
fn leg_from_an_image_of_the_last_run_is_not_used() {
    run(1, async {
        let machine = stopped_store(2).await;
        let mirror = open(&machine, 2).await;
        let image = machine.disk("/d1").unwrap().after_kill();
        put(&mirror, "b", b"later").await.unwrap();
        mirror.close().await.unwrap();
        machine.unmount("/d1").unwrap();
        machine.mount("/d1", image).unwrap();
        assert_eq!(open(&machine, 2).await.status().in_sync(), drives([2]));
    });
}
