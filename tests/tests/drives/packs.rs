//! Packed data on one node, with drives that fail, hang, fill up or lose bits.

use std::time::Duration;

use futures::StreamExt;
use minikv_base::env::clock;
use minikv_cluster::kv::{KvError, VersionSelector};
use minikv_node::drives::SchemeChoice;
use minikv_sim::{MountHealth, PowerCut, run};
use minikv_tests::cluster::drives::path;
use minikv_tests::cluster::objects::put_in_parts;
use minikv_tests::invariants::packs::{PackDemands, fragment_files};

use super::machine::{COMPLETE, Machine, content, empty_disks, options};

#[test]
#[ignore = "slow"]
fn any_m_drives_may_fail() {
    run(1, async {
        let machine = Machine::packed(options(6), 0..3).await;
        for (first, second) in
            (0..6).flat_map(|second| (0..second).map(move |first| (first, second)))
        {
            for drive in [first, second] {
                machine
                    .disks
                    .set_health(path(drive), MountHealth::Failing)
                    .unwrap();
            }
            machine.read_all(0..3).await;
            for drive in [first, second] {
                machine.disks.heal(path(drive)).unwrap();
            }
            assert_eq!(machine.problem(first).await, "");
        }
    });
}

#[test]
fn data_returns_with_its_drives_after_more_than_m_have_failed() {
    run(2, async {
        let mut options = options(3);
        options.limits.packs.rebuild_after = Duration::from_secs(4);
        let machine = Machine::packed(options, 0..4).await;
        for drive in 0..2 {
            machine
                .disks
                .set_health(path(drive), MountHealth::Failing)
                .unwrap();
        }
        assert!(matches!(machine.get(0).await, Err(KvError::Unavailable(_))));
        machine.put_all(4..6).await;
        machine.read_all(4..6).await;
        clock::sleep(Duration::from_secs(30)).await;
        assert!(machine.status().await.unreadable_bytes > 0);
        for drive in 0..2 {
            machine.disks.heal(path(drive)).unwrap();
        }
        assert_eq!(machine.problem(0).await, "");
        machine.read_all(0..6).await;
        machine.settle().await;
    });
}

#[test]
#[ignore = "slow"]
fn hanging_drive_delays_neither_reads_nor_writes() {
    run(3, async {
        let machine = Machine::packed(options(6), 0..12).await;
        machine
            .disks
            .set_health(path(2), MountHealth::Hanging)
            .unwrap();
        let began = clock::now();
        machine.read_all(0..12).await;
        machine.put_all(12..16).await;
        assert!(
            began.elapsed() < Duration::from_secs(3),
            "{:?}",
            began.elapsed()
        );
        // No reader has waited for the drive's deadline.
        clock::sleep(Duration::from_secs(25)).await;
        assert_ne!(machine.node.drives().metrics().drives[2].1.errors, 0);
    });
}

#[test]
#[ignore = "slow"]
fn scrub_finds_and_rebuilds_a_corrupt_fragment() {
    run(4, async {
        let mut options = options(3);
        options.limits.scrub_every = Duration::from_secs(60);
        let machine = Machine::packed(options, 0..4).await;
        machine.settle().await;
        let disk = machine.disks.disk(path(1)).unwrap();
        disk.flip_bit(&fragment_files(&disk)[0].0, 100, 1).unwrap();
        assert_ne!(machine.violations(COMPLETE), [""; 0]);
        machine.settle().await;
    });
}

/// Seed 570368 with `--nodes 3 --drives 2`.
#[test]
fn download_ends_with_its_small_last_part_although_the_object_is_overwritten() {
    run(5, async {
        let mut options = options(3);
        options.limits.sweep_every = Duration::from_secs(1);
        let machine = Machine::ready(options).await;
        let (kv, bytes) = (machine.node.kv(), content(1, 972));
        put_in_parts(&kv, &machine.bucket, "1".into(), bytes.clone(), "etag")
            .await
            .unwrap();
        let version = kv.head(&machine.bucket, b"1", &VersionSelector::Current);
        let mut pieces = kv.content(&version.await.unwrap().unwrap(), 0..972);
        let first = pieces.next().await.unwrap().unwrap();
        machine.put(1, content(2, 100)).await.unwrap();
        clock::sleep(Duration::from_secs(5)).await;
        let last = pieces.next().await.unwrap().unwrap();
        assert!([first, last].concat() == bytes);
    });
}

#[test]
fn download_follows_its_data_to_a_new_pack() {
    run(5, async {
        let machine = Machine::packed(options(6), 0..0).await;
        let bytes = content(1, 1 << 20);
        machine.put(1, bytes.clone()).await.unwrap();
        let kv = machine.node.kv();
        let version = kv
            .head(&machine.bucket, b"1", &VersionSelector::Current)
            .await
            .unwrap()
            .unwrap();
        let mut pieces = kv.content(&version, 0..version.new.size);
        let mut read = pieces.next().await.unwrap().unwrap().to_vec();

        machine.flush().await;
        while read.len() < bytes.len() / 2 {
            read.extend(pieces.next().await.unwrap().unwrap());
        }
        let scheme = SchemeChoice::Fixed("2+1".parse().unwrap());
        machine.node.drives().set_scheme(scheme).await.unwrap();
        clock::sleep(Duration::from_secs(20)).await;
        assert_eq!(machine.status().await.packs, 1);
        while let Some(piece) = pieces.next().await {
            read.extend(piece.unwrap());
        }
        assert!(read == bytes);
    });
}

#[test]
#[ignore = "slow"]
fn client_that_retries_stores_three_times_the_capacity_of_the_data_directory() {
    run(6, async {
        let disks = empty_disks(3);
        disks.root().set_capacity(8 << 20);
        for (_, drive) in disks.mounts() {
            drive.set_write_rate(200 << 10);
        }
        let machine = Machine::start(disks, options(3)).await.unwrap();
        machine.flush().await;
        clock::sleep(Duration::from_secs(2)).await;
        for n in 0..96 {
            while let Err(error) = machine.put(n, content(n, 256 << 10)).await {
                assert!(matches!(error, KvError::SlowDown(_)), "object {n}: {error}");
                clock::sleep(Duration::from_secs(1)).await;
            }
        }
        for n in 0..96 {
            assert!(machine.get(n).await.unwrap() == content(n, 256 << 10));
        }
    });
}

#[test]
fn deletes_free_space_although_the_smallest_drive_is_full() {
    run(9, async {
        let machine = Machine::packed(options(6), 0..0).await;
        // Objects of one shard share a pack, and only a rewrite frees part of it.
        let other = (1..)
            .find(|n| machine.shard(*n) == machine.shard(0))
            .unwrap();
        machine.put_all(0..1).await;
        machine.put_all(other..other + 1).await;
        machine.flush().await;
        assert_eq!(machine.status().await.packs, 1);
        machine.disks.disk(path(0)).unwrap().set_capacity(0);
        machine.status().await;
        machine.delete(other).await;
        clock::sleep(Duration::from_secs(60)).await;
        assert_ne!(machine.node.drives().metrics().repacked_bytes, 0);
        machine
            .disks
            .set_health(path(1), MountHealth::Failing)
            .unwrap();
        machine
            .disks
            .set_health(path(2), MountHealth::Failing)
            .unwrap();
        machine.read_all(0..1).await;
    });
}

#[test]
#[ignore = "slow"]
fn idle_node_does_not_access_its_drives() {
    run(7, async {
        let machine = Machine::packed(options(3), 0..4).await;
        clock::sleep(Duration::from_secs(30)).await;
        let drives = machine.disks.mounts();
        drives.iter().for_each(|(_, disk)| disk.count_reads(true));
        let operations = || drives.iter().map(|(_, disk)| disk.op_count()).sum::<u64>();
        let before = operations();
        clock::sleep(Duration::from_secs(300)).await;
        assert_eq!(operations(), before);
        machine.read_all(0..4).await;
        assert!(operations() > before);
    });
}

/// `MINIKV_PACK_CRASHES=all` tries every state instead of a sample.
#[test]
#[ignore = "slow"]
fn power_cut_at_any_step_of_packing_loses_nothing_and_leaves_no_file() {
    let is_full = std::env::var("MINIKV_PACK_CRASHES").is_ok_and(|value| value == "all");
    run(8, async move {
        let machine = Machine::packed(options(3), 0..0).await;
        machine.put_all(0..1).await;
        machine.disks.record_states();
        machine.flush().await;
        let scheme = SchemeChoice::Fixed("1+1".parse().unwrap());
        machine.node.drives().set_scheme(scheme).await.unwrap();
        clock::sleep(Duration::from_secs(10)).await;
        let states = machine.disks.take_states();
        machine.kill();
        assert!(states.len() > 50, "{}", states.len());
        let step = if is_full { 1 } else { states.len() / 12 };
        for (n, state) in (0..).zip(states).step_by(step) {
            let disks = state.after_power_cut(|_, _| PowerCut::Random(n));
            let machine = Machine::start(disks, options(3)).await.unwrap();
            assert_eq!(
                machine.violations(PackDemands::Readable),
                [""; 0],
                "state {n}"
            );
            machine.read_all(0..1).await;
            machine.flush().await;
            machine.settle().await;
            machine.read_all(0..1).await;
            machine.kill();
        }
    });
}

#[test]
#[ignore = "slow"]
fn unreadable_loose_run_does_not_make_new_data_due() {
    run(20, async {
        let mut options = options(3);
        options.limits.packs.pack_after = Duration::from_secs(60);
        let machine = Machine::packed(options, 0..0).await;
        let bytes = content(1, 50_000);
        machine.put(1, bytes.clone()).await.unwrap();
        let root = machine.disks.root();
        let mut copies = root.files().into_iter().filter_map(|(file, _)| {
            let contents = root.contents(&file).unwrap();
            let at = contents.windows(32).position(|it| it == &bytes[1000..1032]);
            Some((file, at? as u64))
        });
        let (file, at) = copies.next().unwrap();
        root.flip_bit(file, at, 0).unwrap();
        clock::sleep(Duration::from_secs(66)).await;

        assert_ne!(machine.shard(1), machine.shard(2));
        machine.put(2, content(2, 50_000)).await.unwrap();
        clock::sleep(Duration::from_secs(15)).await;
        assert_eq!(machine.status().await.loose_bytes, 100_000);
        clock::sleep(Duration::from_secs(60)).await;
        assert_eq!(machine.status().await.loose_bytes, 50_000);
    });
}
