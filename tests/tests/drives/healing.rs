//! A single node heals although something else has gone wrong too.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_cluster::kv::{KvError, VersionSelector};
use minikv_node::drives::SchemeChoice;
use minikv_sim::{Fault, MountHealth, OpKind, SimDisk, run};
use minikv_tests::cluster::drives::{leave_free, path};
use minikv_tests::invariants::packs::fragment_files;

use super::machine::{Machine, content, options};
use super::snapshots::restored;

async fn seconds(count: u64) {
    clock::sleep(Duration::from_secs(count)).await;
}

impl Machine {
    fn drive(&self, drive: usize) -> SimDisk {
        self.disks.disk(path(drive)).unwrap()
    }

    async fn replace_dead(&self, drive: usize, force: bool) {
        let mut drives = self.status().await.drives.into_iter();
        let number = drives.find(|one| path(drive) == *one.path).unwrap().number;
        self.disks.wipe(path(drive)).unwrap();
        self.node
            .drives()
            .replace(number.unwrap(), &path(drive), force)
            .await
            .unwrap();
    }

    /// The drive with this slot of the only pack.
    fn drive_of_slot(&self, slot: usize) -> usize {
        let name = |drive| {
            fragment_files(&self.drive(drive))[0]
                .0
                .display()
                .to_string()
        };
        (0..)
            .find(|drive| name(*drive).contains(&format!("-{slot:02}-")))
            .unwrap()
    }

    fn damage_block(&self, drive: usize, offset: impl Fn(u64) -> u64) {
        let (file, len) = fragment_files(&self.drive(drive)).remove(0);
        self.drive(drive).flip_bit(file, offset(len), 1).unwrap();
    }
}

#[test]
fn bad_sector_during_a_rebuild_costs_only_its_object() {
    run(1, async {
        let machine = Machine::ready(options(3)).await;
        let keys = machine.keys_of_one_shard(3);
        machine.append_all(&keys).await;
        // This block also has the footer that leads to the other runs.
        machine.damage_block(machine.drive_of_slot(1), |len| len - 100);
        machine.replace_dead(machine.drive_of_slot(0), true).await;
        seconds(30).await;
        let status = machine.status().await;
        assert_eq!(
            (status.unreadable_bytes, status.degraded_bytes),
            (status.packed_bytes / 3, 0)
        );
        machine.delete(keys[2]).await;
        machine.settle().await;
        machine.expect(&keys[..2]).await;
    });
}

#[test]
fn bad_sectors_in_different_blocks_beside_a_dead_drive_cost_nothing() {
    run(2, async {
        let machine = Machine::ready(options(4)).await;
        machine.append_all(&[0]).await;
        machine.damage_block(machine.drive_of_slot(1), |_| 100);
        machine.damage_block(machine.drive_of_slot(2), |_| 5000);
        machine.replace_dead(machine.drive_of_slot(0), true).await;
        machine.settle().await;
        machine.expect(&[0]).await;
    });
}

#[test]
fn fragment_with_extra_bytes_is_not_taken_for_an_old_data_directory() {
    run(3, async {
        // With 1+1, a single file could hold a whole run.
        let machine = Machine::ready(options(2)).await;
        let keys = machine.keys_of_one_shard(2);
        machine.append_all(&keys[..1]).await;
        let disks = machine.kill();
        let drive = disks.disk(path(0)).unwrap();
        let file = fragment_files(&drive).remove(0).0;
        let twice = drive.contents(&file).unwrap().repeat(2);
        drive.env().disk.remove(&file).unwrap();
        drive.plant(&file, &twice).unwrap();

        let machine = Machine::start(disks, options(2)).await.unwrap();
        seconds(2).await;
        machine.append_all(&keys[1..]).await;
        machine.settle().await;
        machine.expect(&keys).await;
    });
}

#[test]
fn crashed_upload_does_not_block_a_replacement() {
    run(4, async {
        let machine = Machine::packed(options(3), 0..1).await;
        let _upload = machine.begin(1).await;
        let machine = Machine::start(machine.kill(), options(3)).await.unwrap();
        for drive in 0..2 {
            machine.replace_dead(drive, false).await;
            seconds(10).await;
        }
        machine.read_all(0..1).await;
    });
}

#[test]
fn failed_pack_leaves_no_unfinished_files() {
    run(5, async {
        let machine = Machine::ready(options(3)).await;
        machine.put_all(0..1).await;
        machine
            .drive(0)
            .fail_next_on(OpKind::Write, "tmp", Fault::Eio);
        machine.flush().await;
        seconds(5).await;
        assert_eq!(machine.status().await.drives[0].errors, 1);
        for drive in 0..3 {
            assert_eq!(fragment_files(&machine.drive(drive)).len(), 1);
        }
    });
}

#[test]
fn loose_objects_are_packed_when_they_keep_a_snapshot_from_fitting() {
    run(6, async {
        let machine = Machine::ready(options(6)).await;
        (0..6).for_each(|drive| leave_free(&machine.drive(drive), 3 << 20));
        for n in 0..6 {
            machine.put(n, content(n, 500_000)).await.unwrap();
        }
        machine
            .node
            .drives()
            .set_snapshots(Some(1), None)
            .await
            .unwrap();
        seconds(70).await;
        assert_eq!(machine.snapshots().lag_ms, 0, "{:?}", machine.snapshots());
    });
}

#[test]
fn healing_after_a_restore_deletes_the_packs_that_it_replaces_but_no_lost_run() {
    run(7, async {
        let mut options = options(6);
        options.limits.packs.rebuild_after = Duration::from_secs(3);
        let machine = Machine::packed(options.clone(), 1..4).await;
        let (keys, packed) = (machine.keys_of_one_shard(2), machine.bytes_on_drives());
        machine.append_all(&keys[..1]).await;
        machine.catch_up().await;
        machine
            .node
            .drives()
            .set_snapshots(Some(3600), None)
            .await
            .unwrap();
        machine.append_all(&keys[1..]).await;
        let with_lost_run = machine.bytes_on_drives() - packed;
        let disks = machine.kill();
        disks.wipe(path(0)).unwrap();

        let machine = restored(&disks, options).await;
        seconds(60).await;
        let status = machine.status().await;
        assert_eq!(
            (status.degraded_bytes, status.orphan_bytes),
            (0, with_lost_run / 6 * 5)
        );
        machine.read_all(1..4).await;
        machine.expect(&keys[..1]).await;
    });
}

#[test]
fn object_that_moved_after_the_snapshot_is_not_called_damaged() {
    run(8, async {
        let machine = Machine::packed(options(3), 0..1).await;
        machine.catch_up().await;
        // No later snapshot fits, but a new pack does.
        (0..3).for_each(|drive| leave_free(&machine.drive(drive), 150 << 10));
        for _ in 0..100 {
            machine.put(1, content(1, 3000)).await.unwrap();
        }
        let scheme = SchemeChoice::Fixed("1+2".parse().unwrap());
        machine.node.drives().set_scheme(scheme).await.unwrap();
        seconds(25).await;
        assert!(
            machine.snapshots().lag_ms > 20_000,
            "{:?}",
            machine.snapshots()
        );

        let machine = restored(&machine.kill(), options(3)).await;
        machine.set_health(&[0, 1, 2], MountHealth::Slow(Duration::from_millis(5)));
        let early = machine.get(0).await.map(drop);
        assert!(matches!(early, Err(KvError::Unavailable(_))), "{early:?}");
        seconds(15).await;
        machine.read_all(0..1).await;
    });
}

#[test]
fn second_restore_of_a_snapshot_issues_later_version_ids() {
    run(9, async {
        let machine = Machine::packed(options(3), 0..1).await;
        machine.catch_up().await;
        (0..3).for_each(|drive| leave_free(&machine.drive(drive), 8 << 10));
        let (mut disks, mut revisions) = (machine.kill(), Vec::new());
        for writes in [20, 1] {
            let machine = restored(&disks, options(3)).await;
            for _ in 0..writes {
                machine.put(1, content(1, 100)).await.unwrap();
            }
            let kv = machine.node.kv();
            let version = kv.head(&machine.bucket, b"1", &VersionSelector::Current);
            revisions.push(version.await.unwrap().unwrap().revision());
            disks = machine.kill();
        }
        assert!(revisions[0] < revisions[1], "{revisions:?}");
    });
}
