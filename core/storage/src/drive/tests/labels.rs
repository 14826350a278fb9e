//! Which directories become drives, and when a drive goes offline.

use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::ids::DriveId;
use minikv_sim::{Fault, MountHealth, OpKind, PowerCut};

use super::*;
use crate::drive::DriveContents;
use crate::mirrored_file::MirroredFile;

async fn inspect(disk: &SimDisk) -> DriveContents {
    let drive = drive_on(&machine_with(disk.clone()));
    drive.inspect().await.unwrap()
}

#[test]
fn missing_directory_and_new_file_system_are_formatted() {
    minikv_sim::run(1, async {
        let machine = machine();
        let disk = machine.disk(MOUNT).unwrap();
        disk.plant_dir("/lost+found").unwrap();
        assert_eq!(inspect(&disk).await, DriveContents::Empty);

        let open = |machine| Drive::new(Arc::new(machine), Path::new(MOUNT).join("new"));
        let drive = open(machine.clone());
        assert_eq!(drive.inspect().await, Ok(DriveContents::Empty));
        assert_eq!(disk.op_count(), 0, "an inspection wrote to the disk");
        drive.format(label()).await.unwrap();
        let after = open(machine.after_power_cut(|_, _| PowerCut::None));
        assert_eq!(after.inspect().await, Ok(DriveContents::Labeled(label())));
    });
}

#[test]
fn directory_with_other_files_is_not_formatted() {
    let newer = MirroredFile::new(Path::new("/"), "label", *b"minikvDL").encode(2, b"");
    let cases: [(&str, &[u8], &str); 5] = [
        ("/photos/cat.jpg", b"cat", "it contains \"photos\""),
        ("/.minio.sys/format.json", b"{}", "MinIO's files"),
        ("/fragments/00/x", b"x", "it has no label"),
        ("/label", b"not a label", "its label is corrupt"),
        ("/label", &newer, "newer version"),
    ];
    minikv_sim::run(1, async {
        for (path, bytes, expected) in cases {
            let disk = SimDisk::new(1);
            disk.plant(path, bytes).unwrap();
            let found = inspect(&disk).await;
            assert!(
                matches!(&found, DriveContents::Unusable(what) if what.contains(expected)),
                "{found:?}"
            );
            let drive = drive_on(&machine_with(disk.clone()));
            assert_unavailable(drive.format(label()).await, "no longer empty");
            assert_eq!(disk.op_count(), 0);
            assert_eq!(disk.files(), [(path.into(), bytes.len() as u64)]);
        }
    });
}

#[test]
fn drive_is_not_formatted_twice() {
    minikv_sim::run(1, async {
        let (machine, disk, drive) = new_drive().await;
        drive.close();
        let other = Label {
            drive: 9,
            ..label()
        };
        assert_unavailable(drive_on(&machine).format(other).await, "no longer empty");
        assert_eq!(inspect(&disk).await, DriveContents::Labeled(label()));
    });
}

#[test]
fn power_cut_leaves_no_label_the_old_one_or_the_new_one() {
    minikv_sim::run(1, async {
        let machine = machine();
        let (disk, drive) = (machine.disk(MOUNT).unwrap(), drive_on(&machine));
        let next = Label {
            boot: 301,
            ..label()
        };
        disk.record_states(true);
        drive.format(label()).await.unwrap();
        let formatted = disk.op_count();
        drive.attach(next.clone()).await.unwrap();
        for op in 0..disk.op_count() {
            let state = disk.state_before(op).unwrap();
            for cut in state.power_cuts() {
                let after = state.after_power_cut(&cut);
                match inspect(&after).await {
                    DriveContents::Empty if op < formatted => {
                        let drive = drive_on(&machine_with(after));
                        drive.format(label()).await.unwrap();
                    }
                    DriveContents::Labeled(found) if found == label() || found == next => {}
                    other => panic!("before operation {op}, {cut:?}: {other:?}"),
                }
            }
        }
        let after = disk.after_power_cut(&PowerCut::None);
        assert_eq!(inspect(&after).await, DriveContents::Labeled(next));
    });
}

#[test]
fn corrupt_copy_of_the_label_is_ignored_and_rewritten() {
    minikv_sim::run(1, async {
        for path in ["/label", "/label.twin"] {
            let (machine, disk, drive) = new_drive().await;
            drive.close();
            let intact = disk.contents(path).unwrap();
            disk.flip_bit(path, 40, 1).unwrap();
            assert_eq!(inspect(&disk).await, DriveContents::Labeled(label()));
            attached(&machine).await;
            assert_eq!(disk.contents(path).unwrap(), intact);
        }
    });
}

#[test]
fn drive_is_used_by_one_process_at_a_time() {
    minikv_sim::run(1, async {
        let (machine, _, first) = new_drive().await;
        let second = drive_on(&machine);
        assert_unavailable(second.attach(label()).await, "another process");
        assert_eq!(second.online_id(), None);
        first.close();
        second.attach(label()).await.unwrap();
        assert_eq!(second.online_id(), Some(DriveId(label().drive)));
    });
}

#[test]
fn swapped_disk_goes_offline_and_keeps_its_label() {
    minikv_sim::run(1, async {
        let other = machine();
        let foreign = Label {
            drive: 9,
            ..label()
        };
        drive_on(&other).format(foreign.clone()).await.unwrap();
        let other = other.unmount(MOUNT).unwrap();

        let (machine, _, drive) = new_drive().await;
        machine.unmount(MOUNT).unwrap();
        machine.mount(MOUNT, other.clone()).unwrap();
        let (before, file) = (other.op_count(), small_fragment().1);
        assert_unavailable(store(&drive, name(0), &file).await, "a different drive");
        assert_unavailable(drive.attach(label()).await, "a different drive");
        assert_eq!((drive.online_id(), other.op_count()), (None, before));
        assert_eq!(inspect(&other).await, DriveContents::Labeled(foreign));
    });
}

#[test]
fn disk_that_replaces_a_hanging_one_keeps_its_label() {
    minikv_sim::run(1, async {
        let other = machine();
        let foreign = Label {
            drive: 9,
            ..label()
        };
        drive_on(&other).format(foreign.clone()).await.unwrap();
        let other = other.unmount(MOUNT).unwrap();

        let ((machine, _, drive), file) = (new_drive().await, small_fragment().1);
        machine.set_health(MOUNT, MountHealth::Hanging).unwrap();
        let writes = join_all((0..8).map(|slot| store(&drive, name(slot), &file)));
        let attach = async {
            clock::sleep(Duration::from_secs(1)).await;
            drive.attach(label()).await
        };
        let swap = async {
            clock::sleep(Duration::from_secs(2)).await;
            machine.unmount(MOUNT).unwrap();
            machine.mount(MOUNT, other.clone()).unwrap();
        };
        let (_, attached, ()) = futures::join!(writes, attach, swap);
        assert_eq!(inspect(&other).await, DriveContents::Labeled(foreign));
        assert_unavailable(attached, "a different drive");
    });
}

#[test]
fn unmounted_drive_goes_offline_and_nothing_is_written_to_its_mount_point() {
    minikv_sim::run(1, async {
        let ((machine, _, drive), file) = (new_drive().await, small_fragment().1);
        store(&drive, name(0), &file).await.unwrap();
        let disk = machine.unmount(MOUNT).unwrap();
        assert_unavailable(store(&drive, name(1), &file).await, "is empty");
        assert_unavailable(drive.attach(label()).await, "is empty");
        assert_eq!(machine.root().files(), []);

        machine.mount(MOUNT, disk.after_kill()).unwrap();
        drive.attach(label()).await.unwrap();
        assert!(drive.take_suspects().1, "a drive that returns is checked");
        assert_eq!(drive.verify(name(0)).await, Ok(file.len() as u64));
        store(&drive, name(1), &file).await.unwrap();
    });
}

#[test]
fn read_only_drive_is_still_read() {
    minikv_sim::run(1, async {
        let ((machine, _, drive), file) = (new_drive().await, small_fragment().1);
        store(&drive, name(0), &file).await.unwrap();
        drive.close();
        machine.set_health(MOUNT, MountHealth::ReadOnly).unwrap();
        let drive = attached(&machine).await;
        assert_unavailable(store(&drive, name(1), &file).await, "cannot be written");
        assert_eq!(drive.verify(name(0)).await, Ok(file.len() as u64));

        machine.set_health(MOUNT, MountHealth::Healthy).unwrap();
        drive.attach(label()).await.unwrap();
        store(&drive, name(1), &file).await.unwrap();
    });
}

#[test]
fn drive_wiped_between_the_copies_of_its_label_stays_empty() {
    check_wipe_during_attach(1);
}

#[test]
fn drive_wiped_while_it_is_attached_can_be_replaced() {
    check_wipe_during_attach(2);
}

/// Wipes a drive once `attach` has replaced this many copies of its label.
fn check_wipe_during_attach(copies: u32) {
    minikv_sim::run(1, async move {
        let (machine, disk, first) = new_drive().await;
        first.close();
        // Each copy ends with an fsync of the directory.
        let fsync = Duration::from_millis(400);
        for _ in 0..copies {
            disk.fail_next(OpKind::SyncDir, Fault::Delay(fsync));
        }
        let wipe = async {
            clock::sleep(fsync * copies - fsync / 2).await;
            machine.wipe(MOUNT).unwrap();
        };
        let drive = drive_on(&machine);
        let (attached, ()) = futures::join!(drive.attach(label()), wipe);
        assert_eq!(drive.inspect().await, Ok(DriveContents::Empty));
        assert_unavailable(attached, "is empty");
        drive.format(label()).await.unwrap();
    });
}
