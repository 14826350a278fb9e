//! How fast one node takes objects of 1 to 4 MiB, on simulated drives. Run with `--nocapture` to see the figures.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::disk::Disk;
use minikv_base::env::{Env, clock};
use minikv_node::{Node, NodeOptions};
use minikv_sim::{Machine, SimDisk, SimMounts, run, set_machine};
use minikv_storage::mirror::{MirrorOptions, MirroredDisk};
use minikv_tests::cluster::drives::path;
use minikv_tests::cluster::objects::{put_bytes, put_direct};
use minikv_tests::hard_disks::{HardDisks, Timing};
use minikv_tests::world::{DIR, small_options};

use super::machine::{bucket_of, content};

/// All clients together have this much in flight.
const IN_FLIGHT: u64 = 128 << 20;
/// Meanwhile, most shards open their first packs.
const WARM_UP: u64 = 768 << 20;
const MEASURED: u64 = 512 << 20;

#[derive(Clone, Copy, Debug)]
enum DataDir {
    Mirrored,
    OnOwnNvme,
}

async fn start(drives: usize, timing: Timing, data_dir: DataDir) -> Arc<Node> {
    set_machine(Machine {
        memory_mib: 128 << 10,
        cores: 32,
    });
    let mut options = NodeOptions {
        root: small_options().root,
        ..NodeOptions::new(DIR)
    };
    options.drives.paths = (0..drives).map(path).collect();
    let machine = SimMounts::new(SimDisk::new(100));
    for (seed, path) in (0..).zip(&options.drives.paths) {
        machine.mount(path.clone(), SimDisk::new(seed)).unwrap();
    }
    let mut disks = HardDisks::with_timing(machine, timing);
    disks.set_timing(DIR, Timing::NVME);
    let mut disk: Arc<dyn Disk> = Arc::new(disks);
    if matches!(data_dir, DataDir::Mirrored) {
        let mirrored = MirrorOptions {
            data_dir: DIR.into(),
            ..MirrorOptions::default()
        };
        let mirror = MirroredDisk::open(disk, &options.drives.paths, mirrored);
        let mirror = mirror.await.unwrap();
        options.drives.mirror = Some(mirror.clone());
        disk = mirror;
    }
    Node::start(Env::alone(disk), options).await.unwrap()
}

/// In MB/s. No shard gets enough to be packed, which flatters the log.
async fn upload_rate(node: Arc<Node>, len: u64, only_to_log: bool) -> f64 {
    let (kv, bucket, body) = (node.kv(), bucket_of(&node).await, content(1, len));
    clock::sleep(Duration::from_secs(10)).await;
    let (begun, ended) = (Cell::new(0), RefCell::new(Vec::new()));
    let client = async |_| {
        while begun.get() < (WARM_UP + MEASURED + IN_FLIGHT) / len {
            let key = begun.replace(begun.get() + 1).to_string().into();
            let put = if only_to_log {
                put_bytes(&kv, &bucket, key, body.clone(), "etag").await
            } else {
                put_direct(&kv, &bucket, key, body.clone(), "etag").await
            };
            put.unwrap();
            ended.borrow_mut().push(clock::now());
        }
    };
    join_all((0..IN_FLIGHT / len).map(client)).await;
    node.shutdown(Duration::from_secs(10)).await;
    // The log completes uploads in batches, so the time between two single uploads would be noisy.
    let ended = ended.into_inner();
    let measured = &ended[(WARM_UP / len) as usize..][..(MEASURED / len) as usize];
    let (earlier, later) = measured.split_at(measured.len() / 2);
    let lags = later.iter().zip(earlier).map(|(to, from)| to.since(*from));
    let half = lags.sum::<Duration>() / later.len() as u32;
    MEASURED as f64 / 2e6 / half.as_secs_f64()
}

/// The ratio of the actual rate to that of the log alone.
fn gain(drives: usize, timing: Timing, data_dir: DataDir, mib: u64) -> f64 {
    let [log, actual] = [true, false].map(|only_to_log| {
        run(1, async move {
            let node = start(drives, timing, data_dir).await;
            upload_rate(node, mib << 20, only_to_log).await
        })
    });
    println!(
        "{drives} drives, {data_dir:?}, {mib} MiB: {actual:.0} MB/s, {log:.0} through the log alone"
    );
    actual / log
}

#[test]
#[ignore = "slow"]
fn many_nvme_drives_take_several_times_as_much_as_the_log() {
    for data_dir in [DataDir::Mirrored, DataDir::OnOwnNvme] {
        for mib in [1, 4] {
            assert!(gain(24, Timing::NVME, data_dir, mib) >= 3.0);
        }
    }
}

#[test]
#[ignore = "slow"]
fn hard_disks_take_as_much_as_the_log() {
    for data_dir in [DataDir::Mirrored, DataDir::OnOwnNvme] {
        for mib in [1, 4] {
            assert!(gain(6, Timing::HARD_DISK, data_dir, mib) >= 0.95);
        }
    }
}
