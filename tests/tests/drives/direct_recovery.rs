//! Runs that were written straight to the drives, after a crash or beside an old data directory.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_node::{FsyncPolicy, recover_all};
use minikv_sim::{MountHealth, PowerCut, SimMounts, run};
use minikv_tests::cluster::drives::path;
use minikv_tests::invariants::packs::{PackDemands, fragment_files};

use super::machine::{Machine, content, options};

#[test]
fn old_data_directory_is_detected_although_no_file_is_new() {
    run(17, async {
        let machine = Machine::ready(options(3)).await;
        let keys = machine.keys_of_one_shard(2);
        machine.append_all(&keys[..1]).await;
        let old = SimMounts::new(machine.disks.root().after_kill());
        machine.append_all(&keys[1..]).await;
        let newer = machine.bytes_on_drives();
        let disks = machine.with_data_directory(old);
        let error = Machine::start(disks.clone(), options(3))
            .await
            .err()
            .unwrap();
        assert!(error.to_string().contains("minikv recover"), "{error}");

        recover_all(disks.env(), options(3), true).await.unwrap();
        let machine = Machine::start(disks, options(3)).await.unwrap();
        clock::sleep(Duration::from_secs(20)).await;
        assert_eq!(machine.bytes_on_drives(), newer);
        assert_eq!(machine.status().await.orphan_bytes, newer / 2);
        machine.node.drives().purge().await.unwrap();
        machine.settle().await;
        machine.expect(&keys[..1]).await;
    });
}

#[test]
#[ignore = "slow"]
fn recovery_adopts_fragments_that_grew_and_moved_afterwards() {
    run(18, async {
        let machine = Machine::ready(options(3)).await;
        let keys = machine.keys_of_one_shard(2);
        machine.append_all(&keys[..1]).await;
        let old = SimMounts::new(machine.disks.root().after_kill());
        machine.append_all(&keys[1..]).await;
        for drive in 0..2 {
            let disk = machine.disks.disk(path(drive)).unwrap();
            disk.flip_bit(&fragment_files(&disk)[0].0, 100, 1).unwrap();
            machine.node.drives().scrub_now().await.unwrap();
            machine.settle().await;
        }
        let disks = machine.with_data_directory(old);
        assert!(Machine::start(disks.clone(), options(3)).await.is_err());
        recover_all(disks.env(), options(3), true).await.unwrap();
        let machine = Machine::start(disks, options(3)).await.unwrap();
        clock::sleep(Duration::from_secs(30)).await;
        machine.expect(&keys[..1]).await;
        machine.node.drives().purge().await.unwrap();
        machine.settle().await;
    });
}

#[test]
fn power_cut_with_a_relaxed_fsync_is_not_taken_for_an_old_data_directory() {
    run(19, async {
        let mut options = options(3);
        options.fsync = FsyncPolicy::Never;
        let machine = Machine::ready(options.clone()).await;
        let keys = machine.keys_of_one_shard(3);
        machine.append_all(&keys).await;
        let disks = machine.kill().after_power_cut(|_, _| PowerCut::None);
        let machine = Machine::start(disks, options).await.unwrap();
        machine.expect(&keys[..2]).await;
    });
}

/// `MINIKV_PACK_CRASHES=all` tries every state instead of a sample.
#[test]
#[ignore = "slow"]
fn power_cut_at_any_step_of_a_direct_write_loses_nothing_and_leaves_nothing() {
    let is_full = std::env::var("MINIKV_PACK_CRASHES").is_ok_and(|value| value == "all");
    run(20, async move {
        let mut options = options(3);
        options.limits.abandon_after = Duration::from_secs(10);
        let machine = Machine::ready(options.clone()).await;
        let keys = machine.keys_of_one_shard(3);
        let small = |n| content(n, 40_000);
        let mut states = Vec::new();
        for (acknowledged, n) in keys[..2].iter().enumerate() {
            machine.disks.record_states();
            machine.put_direct(*n, small(*n)).await.unwrap();
            let during = machine.disks.take_states().into_iter();
            states.extend(during.map(|state| (acknowledged, state)));
        }
        states.push((2, machine.kill()));
        assert!(states.len() > 40, "{}", states.len());
        let step = if is_full { 1 } else { states.len() / 10 };
        for (seed, (acknowledged, state)) in (0..).zip(states.into_iter().rev()).step_by(step) {
            let disks = state.after_power_cut(|_, _| PowerCut::Random(seed));
            let machine = Machine::start(disks, options.clone()).await.unwrap();
            assert_eq!(
                machine.violations(PackDemands::Readable),
                [""; 0],
                "state {seed}"
            );
            machine.put_direct(keys[2], small(keys[2])).await.unwrap();
            machine.settle().await;
            for n in keys[..acknowledged].iter().chain(&keys[2..]) {
                assert!(machine.get(*n).await.unwrap() == small(*n), "state {seed}");
            }
            machine.kill();
        }
    });
}

#[test]
fn upload_that_precedes_the_check_of_a_drive_truncates_no_lost_run() {
    run(21, async {
        // These packs make a drive's listing slow.
        let machine = Machine::packed(options(3), 100..130).await;
        machine
            .node
            .drives()
            .set_snapshots(Some(0), None)
            .await
            .unwrap();
        let keys = machine.keys_of_one_shard(3);
        machine.append_all(&keys[..1]).await;
        let old = SimMounts::new(machine.disks.root().after_kill());
        machine.append_all(&keys[1..2]).await;
        let drives = machine.kill().mounts();
        let newer = fragment_files(&drives[0].1);

        let machine = Machine::start(old, options(3)).await.unwrap();
        for (path, drive) in &drives {
            machine.disks.mount(path, drive.clone()).unwrap();
        }
        machine.set_health(&[0, 1, 2], MountHealth::Slow(Duration::from_millis(100)));
        let is_offline =
            |(_, drive): &(_, minikv_proto::drive::DriveReport)| !drive.offline.is_empty();
        while machine
            .node
            .drives()
            .metrics()
            .drives
            .iter()
            .any(is_offline)
        {
            clock::sleep(Duration::from_millis(10)).await;
        }
        machine.append_all(&keys[2..]).await;
        clock::sleep(Duration::from_secs(90)).await;
        let files = fragment_files(&drives[0].1);
        assert!(newer.iter().all(|file| files.contains(file)));
        assert!(machine.status().await.orphan_bytes > 0);
    });
}

#[test]
fn pack_that_looks_empty_is_not_dropped_before_its_files_are_checked() {
    run(22, async {
        let mut options = options(3);
        options.limits.sweep_every = Duration::from_secs(1);
        let machine = Machine::ready(options.clone()).await;
        let manager = machine.node.drives();
        manager.set_snapshots(Some(0), None).await.unwrap();
        let keys = machine.keys_of_one_shard(2);
        machine.append_all(&keys[..1]).await;
        let old = SimMounts::new(machine.disks.root().after_kill());
        machine.append_all(&keys[1..]).await;
        let drives = machine.kill().mounts();
        let newer = fragment_files(&drives[0].1);

        let machine = Machine::start(old, options).await.unwrap();
        machine.delete(keys[0]).await;
        clock::sleep(Duration::from_secs(60)).await;
        for (path, drive) in &drives {
            machine.disks.mount(path, drive.clone()).unwrap();
        }
        clock::sleep(Duration::from_secs(90)).await;
        assert_eq!(fragment_files(&drives[0].1), newer);
    });
}
