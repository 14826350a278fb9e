//! A single node's separate data directory, and its snapshots on the drives.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::select;
use minikv_base::env::clock;
use minikv_base::env::disk::Disk;
use minikv_cluster::kv::VersionSelector;
use minikv_drives::{RestoredSnapshot, SnapshotRestoreError, SnapshotState, restore_snapshot};
use minikv_node::ClusterVersion;
use minikv_node::{Cluster, Founders, FsyncPolicy, NodeOptions, recover_all};
use minikv_sim::{MountHealth, PowerCut, SimDisk, SimMounts, run};
use minikv_tests::cluster::drives::{leave_free, path};
use minikv_tests::rng::Rng;

use super::machine::{Machine, content, options};

const INTERVAL: Duration = Duration::from_secs(300);

fn snapshot_files(disk: &SimDisk) -> Vec<(PathBuf, u64)> {
    let mut files = disk.files();
    files.retain(|(path, _)| path.starts_with("/snapshots"));
    files
}

fn key_ring() -> PathBuf {
    options(0).data_dir.join("keyring.toml")
}

async fn restore_files(
    disks: &SimMounts,
    options: &NodeOptions,
) -> Result<RestoredSnapshot, SnapshotRestoreError> {
    let (dir, drives) = (options.data_dir.clone(), options.drives.paths.clone());
    restore_snapshot(disks.env().disk, dir, drives).await
}

/// The drives of `disks`, beside an empty disk.
fn without_data_directory(disks: &SimMounts) -> SimMounts {
    let fresh = SimMounts::new(SimDisk::new(200));
    for (path, drive) in disks.mounts() {
        fresh.mount(path, drive.after_kill()).unwrap();
    }
    fresh
}

pub async fn restored(disks: &SimMounts, options: NodeOptions) -> Machine {
    let disks = without_data_directory(disks);
    restore_files(&disks, &options).await.unwrap();
    recover_all(disks.env(), options.clone(), true)
        .await
        .unwrap();
    Machine::start(disks, options).await.unwrap()
}

impl Machine {
    pub fn snapshots(&self) -> SnapshotState {
        self.node.drives().snapshot_state().unwrap()
    }

    /// The drives that have snapshot files.
    fn holders(&self) -> Vec<usize> {
        let has_files = |drive: &usize| {
            let disk = self.disks.disk(path(*drive));
            disk.is_ok_and(|disk| !snapshot_files(&disk).is_empty())
        };
        (0..8).filter(has_files).collect()
    }

    /// Takes snapshots every second from now on, and waits for them.
    pub async fn catch_up(&self) {
        let drives = self.node.drives();
        drives.set_snapshots(Some(1), None).await.unwrap();
        clock::sleep(Duration::from_secs(12)).await;
        assert_eq!(self.snapshots().lag_ms, 0, "{:?}", self.snapshots());
    }

    async fn has(&self, n: u64) -> bool {
        let (kv, key) = (self.node.kv(), n.to_string());
        let found = kv.head(&self.bucket, key.as_bytes(), &VersionSelector::Current);
        found.await.unwrap().is_some()
    }

    async fn written_to_drives(&self) -> u64 {
        let drives = self.node.drives().metrics().drives;
        drives.iter().map(|(_, drive)| drive.written_bytes).sum()
    }
}

#[test]
#[ignore = "slow"]
fn store_survives_the_loss_of_its_data_directory_and_m_drives() {
    run(1, async {
        let machine = Machine::packed(options(6), 0..4).await;
        machine.put_all(4..6).await;
        machine.put(10, content(10, 500)).await.unwrap();
        machine.put_direct(11, content(11, 100_000)).await.unwrap();
        clock::sleep(INTERVAL).await;
        let overview = machine.node.drives().overview().await.unwrap();
        assert!(!overview.is_data_dir_unprotected);
        assert_eq!(overview.status.warnings, [""; 0]);
        let holders = machine.holders();
        assert_eq!((holders.len(), overview.data_dir_bytes.len()), (3, 3));
        machine.put_direct(12, content(12, 100_000)).await.unwrap();

        let disks = machine.kill();
        for drive in &holders[..2] {
            disks.unmount(path(*drive)).unwrap();
        }
        let machine = restored(&disks, options(6)).await;
        machine.read_all(0..6).await;
        assert!(machine.get(10).await.unwrap() == content(10, 500));
        assert!(machine.get(11).await.unwrap() == content(11, 100_000));
        assert!(!machine.has(12).await);
        clock::sleep(Duration::from_secs(20)).await;
        assert!(machine.status().await.orphan_bytes > 0);
        assert_eq!(machine.holders().len(), 3);
    });
}

#[test]
fn restored_directory_does_not_start_before_its_recovery() {
    run(2, async {
        let machine = Machine::packed(options(3), 0..2).await;
        machine.catch_up().await;
        let disks = without_data_directory(&machine.kill());
        restore_files(&disks, &options(3)).await.unwrap();
        let error = Machine::start(disks, options(3)).await.err().unwrap();
        assert!(error.to_string().contains("minikv recover"), "{error}");
    });
}

#[test]
fn fragments_outlive_the_snapshots_that_refer_to_them() {
    run(3, async {
        let machine = Machine::packed(options(3), 0..1).await;
        machine.catch_up().await;
        let drives = machine.node.drives();
        drives.set_snapshots(Some(300), None).await.unwrap();
        let holders = machine.holders();
        machine.set_health(&holders, MountHealth::Slow(Duration::from_millis(400)));
        machine.delete(0).await;
        machine.node.sweep_now().await.unwrap();
        let (began, mut copies) = (clock::now(), Vec::new());
        while machine.bytes_on_drives() > 0 {
            assert!(
                began.elapsed() < INTERVAL / 4,
                "the deletion waits for the interval"
            );
            copies.push(without_data_directory(&machine.disks));
            clock::sleep(Duration::from_secs(2)).await;
        }
        copies.push(machine.kill());
        let mut had_it = Vec::new();
        for disks in copies {
            let machine = restored(&disks, options(3)).await;
            had_it.push(machine.has(0).await);
            if machine.has(0).await {
                machine.read_all(0..1).await;
                assert_eq!(
                    machine.bytes_on_drives(),
                    3 * machine.status().await.drives[0].fragment_bytes
                );
            }
            machine.kill();
        }
        assert!(had_it[0] && !had_it[had_it.len() - 1], "{had_it:?}");
    });
}

#[test]
fn full_drives_do_not_keep_deleted_data_and_say_why_the_snapshot_is_old() {
    run(4, async {
        let machine = Machine::packed(options(3), 0..1).await;
        machine.catch_up().await;
        for (_, disk) in machine.disks.mounts() {
            leave_free(&disk, 0);
        }
        machine.delete(0).await;
        machine.node.sweep_now().await.unwrap();
        clock::sleep(Duration::from_secs(20)).await;
        assert_eq!(machine.bytes_on_drives(), 0);
        let warnings = machine.status().await.warnings.join("\n");
        assert!(
            warnings.contains("snapshot of the data directory has failed"),
            "{warnings}"
        );
        assert!(machine.snapshots().time_ms > 0 && machine.snapshots().lag_ms > 10_000);
    });
}

#[test]
fn snapshots_copy_only_what_is_new_and_leave_idle_drives_alone() {
    run(5, async {
        let machine = Machine::ready(options(3)).await;
        for n in 0..40 {
            machine.put(n, content(n, 30_000)).await.unwrap();
        }
        machine.catch_up().await;
        assert!(machine.written_to_drives().await > 2 * 40 * 30_000);
        let machine = Machine::start(machine.kill(), options(3)).await.unwrap();
        machine.put(50, content(50, 1000)).await.unwrap();
        machine.catch_up().await;
        let written = machine.written_to_drives().await;
        assert!((1..200_000).contains(&written), "{written}");
        clock::sleep(Duration::from_secs(60)).await;
        assert_eq!(machine.written_to_drives().await, written);
    });
}

#[test]
fn corrupt_snapshot_is_skipped_by_a_restore_and_replaced_by_the_scrub() {
    run(6, async {
        let mut options = options(3);
        options.limits.scrub_every = Duration::from_secs(60);
        let machine = Machine::packed(options.clone(), 0..2).await;
        machine.catch_up().await;
        let corrupt = |disk: &SimDisk| {
            for (file, len) in snapshot_files(disk) {
                if file.extension() == Some("copy".as_ref()) {
                    disk.flip_bit(&file, len / 2, 3).unwrap();
                }
            }
        };
        let holders = machine.holders();
        for (drive, other) in [(holders[0], holders[1]), (holders[1], holders[0])] {
            let disks = without_data_directory(&machine.disks);
            corrupt(&disks.disk(path(drive)).unwrap());
            assert_eq!(
                restore_files(&disks, &options).await.unwrap().drive,
                path(other)
            );
        }
        for drive in holders {
            corrupt(&machine.disks.disk(path(drive)).unwrap());
        }
        let error = restore_files(&without_data_directory(&machine.disks), &options).await;
        assert!(error.unwrap_err().to_string().contains("checksum mismatch"));
        clock::sleep(Duration::from_secs(80)).await;
        restored(&machine.kill(), options)
            .await
            .read_all(0..2)
            .await;
    });
}

#[test]
fn old_data_directory_replaces_no_newer_snapshot() {
    run(7, async {
        let machine = Machine::ready(options(3)).await;
        let old = SimMounts::new(machine.disks.root().after_kill());
        machine.put(0, content(0, 100)).await.unwrap();
        machine.catch_up().await;
        let disks = machine.with_data_directory(old);
        let error = Machine::start(disks.clone(), options(3))
            .await
            .err()
            .unwrap();
        assert!(error.to_string().contains("drives are newer"), "{error}");
        assert!(restored(&disks, options(3)).await.has(0).await);
    });
}

#[test]
fn data_directory_that_is_deleted_under_the_server_replaces_no_snapshot() {
    run(8, async {
        let machine = Machine::packed(options(3), 0..2).await;
        machine.catch_up().await;
        for (file, _) in machine.disks.root().files() {
            machine.disks.remove(&file).unwrap();
        }
        _ = machine.put(9, content(9, 100)).await;
        clock::sleep(Duration::from_secs(60)).await;
        restored(&machine.kill(), options(3))
            .await
            .read_all(0..2)
            .await;
    });
}

#[test]
#[ignore = "slow"]
fn snapshots_leave_a_drained_drive_and_replace_those_of_a_failed_one() {
    run(9, async {
        let machine = Machine::ready(options(7)).await;
        machine.catch_up().await;
        let before = machine.holders();
        machine.disks.unmount(path(before[0])).unwrap();
        let status = machine.status().await.drives;
        let drained = status
            .iter()
            .find(|drive| path(before[1]) == Path::new(&drive.path));
        let drives = machine.node.drives();
        drives
            .drain(drained.unwrap().number.unwrap())
            .await
            .unwrap();
        clock::sleep(Duration::from_secs(20)).await;
        let after = machine.holders();
        assert!(
            after.len() == 3 && after.contains(&before[2]),
            "{before:?} {after:?}"
        );
        assert!(!after.contains(&before[1]));

        drives.set_snapshots(Some(0), None).await.unwrap();
        clock::sleep(Duration::from_secs(2)).await;
        assert_eq!(machine.holders(), [0; 0]);
        assert!(drives.overview().await.unwrap().is_data_dir_unprotected);
    });
}

#[test]
fn snapshots_avoid_the_disk_of_the_data_directory() {
    run(14, async {
        for drives in [3, 1] {
            let mut options = options(drives);
            options.data_dir = path(0).join("minikv-data");
            let machine = Machine::ready(options).await;
            machine.catch_up().await;
            let expected: &[usize] = if drives == 1 { &[0] } else { &[1, 2] };
            assert_eq!(machine.holders(), expected);
            machine.kill();
        }
    });
}

#[test]
fn existing_store_copies_its_key_ring_only_with_consent() {
    let has_key_ring = async |machine: &Machine| {
        machine.catch_up().await;
        let disks = without_data_directory(&machine.disks);
        let restored = restore_files(&disks, &options(3)).await.unwrap();
        let contents = disks.mounts().into_iter().flat_map(|(_, disk)| {
            snapshot_files(&disk)
                .into_iter()
                .map(move |(file, _)| disk.contents(file).unwrap())
        });
        let is_on_drives =
            { contents }.any(|bytes| bytes.windows(10).any(|it| it == b"master key"));
        assert_eq!(is_on_drives, restored.has_key_ring);
        is_on_drives
    };
    run(10, async move {
        for (version, is_new) in [(13, false), (14, true)] {
            let mut options = options(3);
            options.max_initial_version = Some(ClusterVersion(version));
            let machine = Machine::ready(options).await;
            machine
                .disks
                .root()
                .plant(key_ring(), b"master key")
                .unwrap();
            machine.put(0, content(0, 100)).await.unwrap();
            assert_eq!(has_key_ring(&machine).await, is_new);
            assert_eq!(machine.snapshots().keys_undecided, !is_new);
            for keys in [true, false] {
                machine
                    .node
                    .drives()
                    .set_snapshots(None, Some(keys))
                    .await
                    .unwrap();
                assert_eq!(has_key_ring(&machine).await, keys);
                assert!(!machine.snapshots().keys_undecided);
            }
            machine.kill();
        }
    });
}

#[test]
fn first_node_of_a_cluster_takes_snapshots_only_with_its_keys() {
    run(15, async {
        let mut options = options(3);
        options.max_initial_version = Some(ClusterVersion(13));
        options.cluster = Some(Cluster::Found(Founders {
            cluster: 7,
            this: 1,
            nodes: vec![1],
        }));
        let machine = Machine::packed(options.clone(), 0..1).await;
        clock::sleep(Duration::from_secs(10)).await;
        assert_eq!(machine.holders(), [0; 0]);
        assert!(machine.snapshots().problem.contains("--keys yes"));
        let drives = machine.node.drives();
        drives.set_snapshots(None, Some(true)).await.unwrap();
        assert!(drives.set_snapshots(None, Some(false)).await.is_err());
        machine.catch_up().await;
        restored(&machine.kill(), options)
            .await
            .read_all(0..1)
            .await;
    });
}

#[test]
#[ignore = "slow"]
fn lost_key_ring_stops_snapshots_and_the_deletions_that_they_need() {
    run(13, async {
        let machine = Machine::packed(options(3), 9..10).await;
        machine
            .disks
            .root()
            .plant(key_ring(), b"master key")
            .unwrap();
        machine.put(0, content(0, 100)).await.unwrap();
        machine.catch_up().await;
        machine.disks.remove(&key_ring()).unwrap();
        machine.delete(9).await;
        machine.node.sweep_now().await.unwrap();
        for n in 1..4 {
            machine.put(n, content(n, 100)).await.unwrap();
            clock::sleep(Duration::from_secs(35)).await;
        }
        assert!(
            machine
                .snapshots()
                .problem
                .contains("keyring.toml is missing")
        );
        let machine = restored(&machine.kill(), options(3)).await;
        assert_eq!(
            machine.disks.root().contents(key_ring()).unwrap(),
            b"master key"
        );
        machine.read_all(9..10).await;
    });
}

#[test]
fn restore_touches_neither_a_running_store_nor_other_files() {
    run(11, async {
        let machine = Machine::ready(options(3)).await;
        machine.catch_up().await;
        let mut elsewhere = options(3);
        elsewhere.data_dir = "/elsewhere".into();
        let in_use = restore_files(&machine.disks, &elsewhere).await;
        assert!(
            matches!(in_use, Err(SnapshotRestoreError::InUse(_))),
            "{in_use:?}"
        );

        let disks = machine.kill();
        disks
            .root()
            .plant("/elsewhere/log/notes.txt", b"x")
            .unwrap();
        let before = disks.root().digest();
        for options in [options(3), elsewhere] {
            let rejected = restore_files(&disks, &options).await;
            assert!(
                matches!(rejected, Err(SnapshotRestoreError::NotEmpty(_))),
                "{rejected:?}"
            );
        }
        assert_eq!(disks.root().digest(), before);

        let disks = without_data_directory(&disks);
        disks.root().plant(key_ring(), b"the operator's").unwrap();
        restore_files(&disks, &options(3)).await.unwrap();
        assert_eq!(
            disks.root().contents(key_ring()).unwrap(),
            b"the operator's"
        );
    });
}

#[test]
#[ignore = "slow"]
fn interrupted_restore_starts_no_server_and_can_be_repeated() {
    run(12, async {
        let machine = Machine::packed(options(3), 0..2).await;
        machine.catch_up().await;
        let disks = without_data_directory(&machine.kill());
        disks.record_states();
        restore_files(&disks, &options(3)).await.unwrap();
        let states = disks.take_states();
        let has_identity = |disks: &SimMounts| {
            disks
                .root()
                .contents(options(3).data_dir.join("identity"))
                .is_ok()
        };
        for (seed, state) in (0..)
            .zip(states.iter().rev())
            .filter(|(n, _)| n < &14 || n % 9 == 0)
        {
            let disks = state.after_power_cut(|_, _| PowerCut::Random(seed));
            if !disks
                .root()
                .files()
                .iter()
                .all(|(file, _)| file.ends_with("lock"))
            {
                assert!(
                    Machine::start(disks.after_kill(), options(3))
                        .await
                        .is_err(),
                    "state {seed}"
                );
            }
            let repeated = restore_files(&disks, &options(3)).await;
            assert!(
                repeated.is_ok() || has_identity(&disks),
                "state {seed}: {repeated:?}"
            );
            recover_all(disks.env(), options(3), true).await.unwrap();
            let machine = Machine::start(disks, options(3)).await.unwrap();
            machine.read_all(0..2).await;
            machine.kill();
        }
    });
}

/// Each key's acknowledged values, oldest first: when, and which. `None` is a deletion.
type History = BTreeMap<u64, Vec<(u64, Option<u64>)>>;

fn value(n: u64) -> bytes::Bytes {
    content(n, [400, 20_000, 60_000, 120_000][n as usize % 4])
}

/// Runs until it is dropped. The value that it is writing has no time yet.
async fn churn(machine: &Machine, rng: &mut Rng, history: &mut History, next: &mut u64) {
    loop {
        *next += 1;
        let (key, n) = (rng.below(12), *next);
        let written = rng.percent(85).then_some(n);
        history.entry(key).or_default().push((u64::MAX, written));
        match written {
            None => machine.delete(key).await,
            Some(n) if n % 4 == 3 => machine.put_direct(key, value(n)).await.unwrap(),
            Some(n) => machine.put(key, value(n)).await.unwrap(),
        }
        history.get_mut(&key).unwrap().last_mut().unwrap().0 = clock::wall_ms();
        if rng.percent(3) {
            machine.node.drives().move_small_objects().unwrap();
        }
        clock::sleep(Duration::from_millis(rng.below(200))).await;
    }
}

/// `MINIKV_SNAPSHOT_SEEDS=N` tries more seeds.
#[test]
#[ignore = "slow"]
fn restore_after_a_power_cut_under_load_loses_only_the_last_seconds() {
    let seeds = std::env::var("MINIKV_SNAPSHOT_SEEDS").map_or(4, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        run(seed, async move {
            let (mut rng, mut options) = (Rng::named(seed, "snapshots"), options(3));
            options.data_groups = 2;
            options.fsync = [FsyncPolicy::default(), FsyncPolicy::Never][seed as usize % 2];
            let (limits, second) = (&mut options.limits, Duration::from_secs(1));
            (limits.checkpoint_entries, limits.compact_every) = (15, second);
            (limits.sweep_every, limits.packs.pack_after) = (second, 4 * second);
            let mut machine = Machine::ready(options.clone()).await;
            machine.catch_up().await;
            let (mut history, mut next) = (History::new(), 0);
            for _ in 0..3 {
                let end = Box::pin(clock::sleep(Duration::from_millis(
                    8_000 + rng.below(20_000),
                )));
                select(
                    Box::pin(churn(&machine, &mut rng, &mut history, &mut next)),
                    end,
                )
                .await;
                let safe_until = clock::wall_ms() - 6_000;
                let disks = machine
                    .kill()
                    .after_power_cut(|_, _| PowerCut::Random(seed));
                machine = restored(&disks, options.clone()).await;
                for (key, values) in &mut history {
                    let found = match machine.has(*key).await {
                        true => Some(machine.get(*key).await.unwrap()),
                        false => None,
                    };
                    values.insert(0, (0, None));
                    let oldest = values
                        .iter()
                        .rposition(|(at, _)| *at <= safe_until)
                        .unwrap();
                    let kept = values[oldest..].iter().find(|(_, n)| n.map(value) == found);
                    *values = vec![(
                        0,
                        kept.unwrap_or_else(|| panic!("seed {seed}, key {key}: {values:?}"))
                            .1,
                    )];
                }
                assert_eq!(
                    minikv_checks::wrong_digests(&machine.node.kv()).unwrap(),
                    [""; 0]
                );
                if rng.percent(50) {
                    clock::sleep(3 * second).await;
                    machine.node.drives().purge().await.unwrap();
                }
            }
        });
    }
}
