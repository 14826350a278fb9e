//! A simulated node whose data directory is mirrored over six drives.
#![allow(clippy::unwrap_used)]

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::disk::{Disk, Open};
use minikv_base::env::{Env, clock, random, task};
use minikv_sim::{Latency, MountHealth, PowerCut, Scope, SimDisk, SimMounts, run};
use minikv_storage::mirror::{MirrorOptions, MirroredDisk};

use super::simulated::{History, check, options, writer};
use super::single_node::{get, make_bucket, put};
use crate::{EngineKind, Node};

fn drives() -> Vec<PathBuf> {
    (1..=6).map(|number| format!("/d{number}").into()).collect()
}

fn machine() -> SimMounts {
    let machine = SimMounts::new(SimDisk::new(0));
    for (seed, path) in (1..).zip(drives()) {
        let (disk, range) = (
            SimDisk::new(seed),
            (Duration::from_millis(1), Duration::from_millis(4)),
        );
        disk.set_latency(Latency {
            write: range,
            sync: range,
        });
        machine.mount(path, disk).unwrap();
    }
    machine
}

async fn open(machine: &SimMounts) -> Arc<MirroredDisk> {
    let options = MirrorOptions {
        data_dir: options().data_dir,
        ..MirrorOptions::default()
    };
    MirroredDisk::open(machine.env().disk, &drives(), options)
        .await
        .unwrap()
}

async fn start(mirror: &Arc<MirroredDisk>) -> Arc<Node> {
    Node::start(Env::alone(mirror.clone()), options())
        .await
        .unwrap()
}

/// In each life, two drives with legs are lost under load, and the power fails while or after they are replaced.
#[test]
#[ignore = "slow"]
fn acknowledged_writes_survive_lost_drives_and_power_cuts() {
    run(1, async {
        let (mut machine, history) = (machine(), History::default());
        for life in 0..4 {
            let scope = Scope::new(format!("life {life}"));
            let begun = scope.enter({
                let (machine, history) = (machine.clone(), history.clone());
                async move {
                    let mirror = open(&machine).await;
                    let node = start(&mirror).await;
                    let kv = node.kv();
                    let bucket = match kv.bucket("b").await.unwrap() {
                        Some(bucket) => bucket,
                        None => make_bucket(&kv, "b").await,
                    };
                    check(&kv, &bucket, &history).await;
                    assert_eq!(node.status().await.damage, Vec::<String>::new());
                    for number in 0..3 {
                        task::spawn(writer(kv.clone(), bucket.clone(), number, history.clone()));
                    }
                    for path in drives() {
                        let disk = machine.disk(path).unwrap();
                        if disk.contents("/label").is_err() {
                            disk.plant("/label", b"").unwrap();
                        }
                    }
                    mirror.maintain(&drives(), 3).await.unwrap();
                    let lost = mirror.status().in_sync();
                    machine.wipe(&lost[0]).unwrap();
                    machine.set_health(&lost[1], MountHealth::Failing).unwrap();
                    clock::sleep(Duration::from_millis(100)).await;
                    assert_eq!(mirror.status().in_sync(), lost[2..]);
                    let left: Vec<_> = drives()
                        .into_iter()
                        .filter(|path| !lost[..2].contains(path))
                        .collect();
                    task::spawn(async move { mirror.maintain(&left, 3).await.unwrap() });
                    node
                }
            });
            let node = begun.await.unwrap();
            clock::sleep(Duration::from_millis(random::below(500))).await;
            scope.kill();
            drop(node);
            machine = machine.after_power_cut(|_, _| PowerCut::Random(random::u64()));
        }
    });
}

/// Damages about half of the files of a leg, each in a random way.
fn damage_leg(disk: &SimDisk) {
    for (path, len) in disk.files() {
        if !path.starts_with("/mirror/data") || path.ends_with("ballast") || len == 0 {
            continue;
        }
        let bytes = disk.contents(&path).unwrap();
        let used = 1 + bytes.iter().rposition(|byte| *byte != 0).unwrap_or(0) as u64;
        let at = random::below(used);
        let resize = |len| disk.open(&path, Open::ReadWrite)?.set_len(len);
        let damaged = match random::below(12) {
            0 => disk.flip_bit(&path, at, 3),
            1 => disk.overwrite(&path, at, &vec![0; (used - at) as usize]),
            2 => disk.overwrite(&path, 0, &vec![0x55; used as usize]),
            3 => resize(at),
            4 => resize(len + 100),
            5 => disk.remove(&path),
            _ => Ok(()),
        };
        damaged.unwrap();
    }
}

/// A node with two legs crashes under load, and one of its legs is damaged each time. Finally that leg's drive hangs or
/// is lost, so that the other must have everything. No write may fail.
async fn crash_with_a_damaged_leg() {
    const LIVES: u64 = 5;
    let (mut machine, history) = (machine(), History::default());
    let bad = drives().swap_remove(random::below(2) as usize);
    for life in 1..=LIVES {
        let scope = Scope::new(format!("life {life}"));
        let begun = scope.enter({
            let (machine, history, bad) = (machine.clone(), history.clone(), bad.clone());
            async move {
                let mirror = open(&machine).await;
                if life == 1 {
                    mirror.maintain(&drives(), 2).await.unwrap();
                }
                let mut options = options();
                // Until then, the node must not add a third leg.
                if life >= LIVES - 1 {
                    options.drives.mirror = Some(mirror.clone());
                    options.drives.paths = drives();
                }
                let node = Node::start(Env::alone(mirror), options).await.unwrap();
                let kv = node.kv();
                let bucket = match kv.bucket("b").await.unwrap() {
                    Some(bucket) => bucket,
                    None => make_bucket(&kv, "b").await,
                };
                check(&kv, &bucket, &history).await;
                assert_eq!(node.status().await.damage, Vec::<String>::new());
                if life == LIVES - 1 && random::below(2) == 0 {
                    machine.set_health(bad, MountHealth::Hanging).unwrap();
                    put(&kv, &bucket, "frozen", vec![1; 90_000].into()).await;
                }
                for number in 0..3 {
                    task::spawn(writer(kv.clone(), bucket.clone(), number, history.clone()));
                }
                node
            }
        });
        let node = begun.await.unwrap();
        clock::sleep(Duration::from_millis(random::below(900))).await;
        scope.kill();
        drop(node);
        machine = if random::below(3) == 0 {
            machine.after_kill()
        } else {
            machine.after_power_cut(|_, _| PowerCut::Random(random::u64()))
        };
        damage_leg(&machine.disk(&bad).unwrap());
        if life == LIVES - 1 {
            machine.wipe(&bad).unwrap();
        }
    }
}

#[test]
#[ignore = "slow"]
fn damage_on_one_leg_never_reaches_the_other() {
    let seeds = std::env::var("MIRROR_SEEDS").map_or(4, |count| count.parse().unwrap());
    for seed in 1..=seeds {
        println!("seed {seed}");
        run(seed, crash_with_a_damaged_leg());
    }
}

#[test]
fn damaged_object_is_read_from_another_leg() {
    run(1, async {
        let machine = machine();
        let mirror = open(&machine).await;
        let node = start(&mirror).await;
        let (kv, value) = (node.kv(), Bytes::from(vec![0xab; 90_000]));
        let bucket = make_bucket(&kv, "b").await;
        put(&kv, &bucket, "key", value.clone()).await;
        let (first, mut damaged) = (machine.disk("/d1").unwrap(), Vec::new());
        for (path, _) in first.files() {
            let bytes = first.contents(&path).unwrap();
            if let Some(at) = bytes
                .as_chunks::<512>()
                .0
                .iter()
                .position(|sector| *sector == [0xab; 512])
            {
                first.flip_bit(&path, at as u64 * 512, 0).unwrap();
                damaged.push(path);
            }
        }
        assert_eq!(damaged.len(), 1);
        assert_eq!(get(&kv, &bucket, "key").await, value);
        mirror.maintain(&drives(), 3).await.unwrap();
        let path = &damaged[0];
        node.shutdown(Duration::from_secs(10)).await;
        assert_eq!(mirror.status().repaired, 1);
        assert!(
            first.contents(path).unwrap() == machine.disk("/d2").unwrap().contents(path).unwrap()
        );
    });
}

#[test]
fn damaged_sstables_are_read_from_another_leg() {
    run(1, async {
        let machine = machine();
        let mirror = open(&machine).await;
        mirror.maintain(&drives(), 2).await.unwrap();
        let node = start(&mirror).await;
        let bucket = make_bucket(&node.kv(), "b").await;
        put(&node.kv(), &bucket, "key", Bytes::from_static(b"value")).await;
        node.shutdown(Duration::from_secs(10)).await;
        mirror.close().await.unwrap();

        let first = machine.disk("/d1").unwrap();
        for (path, len) in first.files() {
            if path.to_string_lossy().contains(".run") {
                first.overwrite(path, 0, &vec![0x55; len as usize]).unwrap();
            }
        }
        let mirror = open(&machine).await;
        let node = start(&mirror).await;
        assert_eq!(get(&node.kv(), &bucket, "key").await, "value");
        mirror.maintain(&drives(), 2).await.unwrap();
        assert!(mirror.status().repaired > 0);
    });
}

#[test]
fn engine_with_its_own_files_is_rejected() {
    run(1, async {
        let mut options = options();
        options.engine = EngineKind::Sled;
        let started = Node::start(Env::alone(open(&machine()).await), options).await;
        assert!(
            started
                .err()
                .unwrap()
                .to_string()
                .contains("mirrored data directory")
        );
    });
}
