//! An old copy of a single node's data directory is put back, beside drives that are newer.

use std::path::Path;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_node::drives::SchemeChoice;
use minikv_node::recover_all;
use minikv_sim::{SimMounts, run};
use minikv_tests::cluster::drives::path;

use super::machine::{Machine, content, options};

/// Objects 0 to 3 are in the old copy. They were repacked afterwards, and further objects were packed.
async fn old_data_directory() -> SimMounts {
    let machine = Machine::packed(options(3), 0..4).await;
    let old = SimMounts::new(machine.disks.root().after_kill());
    machine.put_all(4..8).await;
    machine.flush().await;
    let scheme = SchemeChoice::Fixed("1+1".parse().unwrap());
    machine.node.drives().set_scheme(scheme).await.unwrap();
    machine.delete(7).await;
    clock::sleep(Duration::from_secs(20)).await;
    machine.settle().await;
    for (path, drive) in machine.kill().mounts() {
        old.mount(path, drive).unwrap();
    }
    old
}

#[test]
#[ignore = "slow"]
fn old_data_directory_does_not_start() {
    run(1, async {
        let disks = old_data_directory().await;
        for _ in 0..2 {
            let error = Machine::start(disks.clone(), options(3))
                .await
                .err()
                .unwrap();
            assert!(error.to_string().contains("minikv recover"), "{error}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn recovery_reattaches_repacked_data_and_keeps_other_files_until_the_purge() {
    run(2, async {
        let disks = old_data_directory().await;
        assert!(Machine::start(disks.clone(), options(3)).await.is_err());
        recover_all(disks.env(), options(3), true).await.unwrap();
        let machine = Machine::start(disks, options(3)).await.unwrap();
        clock::sleep(Duration::from_secs(30)).await;
        machine.read_all(0..4).await;
        assert!(machine.status().await.orphan_bytes > 0);

        machine.node.drives().purge().await.unwrap();
        machine.settle().await;
        machine.read_all(0..4).await;
    });
}

#[test]
#[ignore = "slow"]
fn recovery_reattaches_data_whose_earlier_drives_were_replaced() {
    run(3, async {
        let machine = Machine::packed(options(3), 0..4).await;
        let old = SimMounts::new(machine.disks.root().after_kill());
        let drives = machine.node.drives();
        for number in 1..=2 {
            let status = machine.status().await.drives;
            let drive = status.iter().find(|drive| drive.number == Some(number));
            let path = Path::new(&drive.unwrap().path);
            machine.disks.wipe(path).unwrap();
            drives.replace(number, path, false).await.unwrap();
            machine.settle().await;
        }
        let scheme = SchemeChoice::Fixed("1+2".parse().unwrap());
        drives.set_scheme(scheme).await.unwrap();
        clock::sleep(Duration::from_secs(20)).await;
        machine.settle().await;
        for (path, drive) in machine.kill().mounts() {
            old.mount(path, drive).unwrap();
        }

        assert!(Machine::start(old.clone(), options(3)).await.is_err());
        recover_all(old.env(), options(3), true).await.unwrap();
        let machine = Machine::start(old, options(3)).await.unwrap();
        clock::sleep(Duration::from_secs(10)).await;
        let drives = machine.node.drives();
        for number in 1..=2 {
            drives.remove(number, true).await.unwrap();
        }
        drives.purge().await.unwrap();
        clock::sleep(Duration::from_secs(30)).await;
        machine.read_all(0..4).await;
    });
}

#[test]
#[ignore = "slow"]
fn dropping_a_pack_does_not_repeat_the_reattachment() {
    run(4, async {
        let disks = old_data_directory().await;
        assert!(Machine::start(disks.clone(), options(3)).await.is_err());
        recover_all(disks.env(), options(3), true).await.unwrap();
        let machine = Machine::start(disks, options(3)).await.unwrap();
        // The reattached packs are not converted, so their files become orphans when they are dropped.
        let scheme = SchemeChoice::Fixed("1+1".parse().unwrap());
        machine.node.drives().set_scheme(scheme).await.unwrap();
        clock::sleep(Duration::from_secs(60)).await;
        let orphans = machine.status().await.orphan_bytes;
        let drive = machine.disks.disk(path(0)).unwrap();
        drive.count_reads(true);
        let before = drive.op_count();

        machine.delete(0).await;
        clock::sleep(Duration::from_secs(60)).await;
        // A reattachment lists each of the 256 shards.
        let operations = drive.op_count() - before;
        assert!(operations < 256, "{operations}");
        assert!(machine.status().await.orphan_bytes > orphans);
    });
}

#[test]
#[ignore = "slow"]
fn old_data_directory_that_caught_up_and_restarted_without_its_drives_keeps_their_files() {
    run(5, async {
        let machine = Machine::packed(options(3), 0..1).await;
        let old = SimMounts::new(machine.disks.root().after_kill());
        machine.put_all(1..3).await;
        machine.flush().await;
        let newer = machine.bytes_on_drives();
        let drives = machine.kill().mounts();

        let machine = Machine::start(old, options(3)).await.unwrap();
        for _ in 0..60 {
            machine.put(9, content(9, 100)).await.unwrap();
        }
        let disks = machine.kill();
        for (path, drive) in drives {
            disks.mount(path, drive).unwrap();
        }
        let machine = Machine::start(disks, options(3)).await.unwrap();
        clock::sleep(Duration::from_secs(30)).await;
        assert_eq!(machine.bytes_on_drives(), newer);
        assert!(machine.status().await.orphan_bytes > 0);
        machine.node.drives().purge().await.unwrap();
        machine.settle().await;
        machine.read_all(0..1).await;
    });
}
