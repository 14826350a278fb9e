//! A drive is identified by its label, never by its path.

use minikv_node::drives::DriveCondition;
use minikv_sim::{SimDisk, SimMounts, run};
use minikv_tests::cluster::drives::{empty_drive, path};
use minikv_tests::invariants::packs::{PackDemands, fragment_files};

use super::machine::{Machine, empty_disks, options};

#[test]
fn unmounted_drive_is_not_formatted_and_returns_with_its_data() {
    run(1, async {
        let disks = Machine::packed(options(3), 0..4).await.kill();
        let drive = disks.unmount(path(1)).unwrap();
        let machine = Machine::start(disks, options(3)).await.unwrap();
        let problem = machine.problem(1).await;
        let files = machine.disks.root().files();
        assert!(
            !files.iter().any(|(file, _)| file.starts_with("/mnt")),
            "{files:?}"
        );
        assert!(problem.contains("run `minikv drive replace"), "{problem}");
        machine.read_all(0..4).await;

        machine.disks.mount(path(1), drive).unwrap();
        assert_eq!(machine.problem(1).await, "");
        assert_eq!(machine.status().await.drive_tolerance, 1);
    });
}

#[test]
fn clone_of_a_drive_is_rejected() {
    run(2, async {
        let disks = Machine::packed(options(3), 0..4).await.kill();
        let clone = disks.disk(path(0)).unwrap().after_kill();
        disks.mount(path(3), clone).unwrap();
        let machine = Machine::start(disks, options(4)).await.unwrap();
        let problem = machine.problem(3).await;
        assert!(problem.contains("same label as /mnt/d0"), "{problem}");
        machine.read_all(0..4).await;
    });
}

#[test]
fn drives_may_change_places() {
    run(3, async {
        let disks = Machine::packed(options(3), 0..4).await.kill();
        let (first, second) = (
            disks.unmount(path(0)).unwrap(),
            disks.unmount(path(1)).unwrap(),
        );
        disks.mount(path(0), second).unwrap();
        disks.mount(path(1), first).unwrap();
        let machine = Machine::start(disks, options(3)).await.unwrap();
        machine.read_all(0..4).await;
        assert_eq!(machine.problem(0).await, "");
        let status = machine.status().await;
        assert_eq!((status.drives.len(), status.drive_tolerance), (3, 1));
    });
}

#[test]
#[ignore = "slow"]
fn drives_of_minio_and_of_another_store_are_not_touched() {
    run(4, async {
        let foreign = Machine::packed(options(2), 0..1)
            .await
            .kill()
            .disk(path(0))
            .unwrap();
        let minio = SimDisk::new(7);
        minio.plant("/.minio.sys/format.json", b"{}").unwrap();
        let (before, disks) = ((foreign.digest(), minio.digest()), empty_disks(2));
        disks.mount(path(2), foreign.clone()).unwrap();
        disks.mount(path(3), minio.clone()).unwrap();
        let machine = Machine::start(disks, options(4)).await.unwrap();
        machine.put_all(0..4).await;
        machine.flush().await;
        assert!(machine.problem(2).await.contains("another minikv cluster"));
        assert!(machine.problem(3).await.contains("MinIO"));
        assert_eq!((foreign.digest(), minio.digest()), before);
    });
}

#[test]
fn drive_at_the_path_of_a_removed_drive_is_used() {
    run(5, async {
        let machine = Machine::packed(options(4), 0..4).await;
        let drives = machine.status().await.drives;
        let first = drives.iter().find(|drive| path(0) == *drive.path).unwrap();
        machine
            .node
            .drives()
            .remove(first.number.unwrap(), true)
            .await
            .unwrap();
        machine.problem(0).await;
        let disks = machine.kill();
        disks.unmount(path(0)).unwrap();
        disks
            .mount(path(0), disks.unmount(path(3)).unwrap())
            .unwrap();
        let machine = Machine::start(disks, options(3)).await.unwrap();
        machine.problem(0).await;
        let drives = machine.status().await.drives.into_iter();
        assert_eq!(
            drives
                .filter(|drive| drive.condition == DriveCondition::Online)
                .count(),
            3
        );
        machine.read_all(0..4).await;
    });
}

#[test]
fn new_path_is_formatted_only_once_no_drive_is_missing() {
    run(6, async {
        let mut disks = Machine::packed(options(3), 0..4).await.kill();
        // Another drive takes the path of the missing one, which must not make the node forget it.
        let missing = disks.unmount(path(0)).unwrap();
        disks
            .mount(path(0), disks.unmount(path(1)).unwrap())
            .unwrap();
        disks.mount(path(3), empty_drive(9)).unwrap();
        for _ in 0..2 {
            let machine = Machine::start(disks, options(4)).await.unwrap();
            let problem = machine.problem(3).await;
            assert!(problem.contains("which is missing"), "{problem}");
            machine.node.drives().add(None, &path(1)).await.unwrap_err();
            disks = machine.kill();
            assert_eq!(disks.disk(path(3)).unwrap().files(), []);
        }
        let machine = Machine::start(disks, options(4)).await.unwrap();
        machine.disks.mount(path(1), missing).unwrap();
        assert_eq!(machine.problem(3).await, "");
    });
}

#[test]
fn removing_a_missing_drive_does_not_format_its_possible_mount_point() {
    run(7, async {
        let machine = Machine::packed(options(4), 0..4).await;
        let drives = machine.status().await.drives;
        let first = drives.iter().find(|drive| path(0) == *drive.path).unwrap();
        let disks = machine.kill();
        disks.unmount(path(0)).unwrap();
        disks.mount(path(4), empty_drive(9)).unwrap();
        let machine = Machine::start(disks, options(5)).await.unwrap();
        machine
            .node
            .drives()
            .remove(first.number.unwrap(), true)
            .await
            .unwrap();
        machine.problem(4).await;
        let machine = Machine::start(machine.kill(), options(5)).await.unwrap();
        machine.problem(4).await;
        assert_eq!(machine.disks.disk(path(4)).unwrap().files(), []);
        machine.node.drives().add(None, &path(4)).await.unwrap();
    });
}

#[test]
fn mount_point_is_not_formatted_after_the_drives_file_is_lost() {
    run(8, async {
        let mut disks = Machine::packed(options(3), 0..4).await.kill();
        let drive = disks.unmount(path(1)).unwrap();
        for name in ["drives", "drives.twin"] {
            let file = options(3).data_dir.join(name);
            disks.env().disk.remove(&file).unwrap();
        }
        for _ in 0..2 {
            let machine = Machine::start(disks, options(3)).await.unwrap();
            let problem = machine.problem(1).await;
            assert!(problem.contains("minikv drive replace"), "{problem}");
            disks = machine.kill();
            let files = disks.root().files();
            assert!(!files.iter().any(|(file, _)| file.starts_with("/mnt")));
        }
        disks.mount(path(1), drive).unwrap();
        let machine = Machine::start(disks, options(3)).await.unwrap();
        assert_eq!(machine.problem(1).await, "");
        machine.read_all(0..4).await;
    });
}

#[test]
fn drives_mounted_after_an_old_data_directory_has_caught_up_keep_their_files() {
    run(9, async {
        let machine = Machine::packed(options(3), 0..1).await;
        // The copy has the same start as the labels, so only the indexes show its age.
        let old = SimMounts::new(machine.disks.root().after_kill());
        for _ in 0..4 {
            machine.put_all(1..2).await;
        }
        machine.flush().await;
        let disks = machine.kill();
        let drives = [0, 1, 2].map(|drive| disks.unmount(path(drive)).unwrap());
        let before = drives.each_ref().map(fragment_files);

        let machine = Machine::start(old, options(3)).await.unwrap();
        for _ in 0..100 {
            machine.put(1, "small".into()).await.unwrap();
        }
        for (n, drive) in drives.into_iter().enumerate() {
            machine.disks.mount(path(n), drive).unwrap();
        }
        for (n, before) in before.iter().enumerate() {
            assert_eq!(machine.problem(n).await, "");
            let after = fragment_files(&machine.disks.disk(path(n)).unwrap());
            assert!(before.iter().all(|file| after.contains(file)), "drive {n}");
        }
        assert!(machine.status().await.orphan_bytes > 0);
    });
}

#[test]
fn pack_checker_identifies_a_drive_by_the_second_copy_of_its_label() {
    run(10, async {
        let machine = Machine::packed(options(3), 0..1).await;
        for drive in 0..3 {
            let label = path(drive).join("label");
            machine.disks.env().disk.remove(&label).unwrap();
        }
        assert_eq!(machine.violations(PackDemands::Readable), [""; 0]);
    });
}
