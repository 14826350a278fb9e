//! The mirror with real threads and a real clock.

#![allow(clippy::disallowed_methods, reason = "tests of real files")]

use std::time::Duration;

use futures::executor::block_on;
use minikv_base::env::disk::RealDisk;
use minikv_sim::MountHealth;

use super::*;

#[test]
fn directories_that_are_removed_while_in_use_lose_nothing() {
    let root = tempfile::tempdir().unwrap();
    let paths: Vec<_> = (1..=6)
        .map(|number| root.path().join(number.to_string()))
        .collect();
    let open = || MirroredDisk::open(Arc::new(RealDisk), &paths, MirrorOptions::default());
    block_on(async {
        let mirror = open().await.unwrap();
        assert!(matches!(open().await, Err(MirrorError::InUse(_))));
        let file = create(&mirror, "log");
        file.allocate(3 << 20).unwrap();
        file.expect_appends();
        write(&*file, b"one", 0).await.unwrap();
        paths[..2]
            .iter()
            .for_each(|path| std::fs::remove_dir_all(path).unwrap());
        write(&*file, b"two", 3).await.unwrap();
        file.sync_data().await.unwrap();
        assert_eq!(mirror.status().in_sync(), paths[2..3]);
        mirror.maintain(&paths[3..], 3).await.unwrap();
        write(&*file, b"three", 6).await.unwrap();
        file.sync_data().await.unwrap();
        assert!(!paths[0].exists() && !mirror.data_dir().exists());
        drop((file, mirror));

        let mirror = open().await.unwrap();
        assert!(mirror.status().recovered);
        assert_eq!(mirror.status().in_sync(), paths[3..]);
        assert_eq!(get(&mirror, "log")[..12], *b"onetwothree\0");
        mirror.close().await.unwrap();
    });
}

#[test]
fn thread_that_hangs_in_a_drive_does_not_block_the_caller() {
    let machine = machine(3);
    let options = MirrorOptions {
        deadline: Duration::from_secs(1),
        ..MirrorOptions::default()
    };
    block_on(async {
        let mirror = open_with(&machine, &drives(1..=3), options).await.unwrap();
        machine.set_health("/d1", MountHealth::Hanging).unwrap();
        put(&mirror, "a", b"first").await.unwrap();
        assert_eq!(mirror.status().in_sync(), drives([2, 3]));
        mirror.close().await.unwrap();
    });
    machine.heal("/d1").unwrap();
}
