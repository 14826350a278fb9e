//! The speed of a rebuild on simulated hard disks, and what it costs clients. Run with `--nocapture`
//! to see the figures.
//!
//! The disks are in memory, so each holds only about 100 MB. To collect enough requests, every round
//! starts from a copy of the same store, and replaces another drive.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use futures::{StreamExt, TryStreamExt, stream};
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::{Env, random};
use minikv_cluster::kv::VersionSelector;
use minikv_node::drives::PackLimits;
use minikv_node::{Node, NodeOptions};
use minikv_sim::{Poller, SimDisk, SimMounts, run, set_machine};
use minikv_tests::cluster::drives::path;
use minikv_tests::hard_disks::HardDisks;

use super::machine::{Machine, bucket_of, content, options};

const FRAGMENT_BYTES: u64 = 8_000_000;
const FRAGMENTS_PER_DRIVE: usize = 12;
const ROUNDS: usize = 48;
const REQUESTS_PER_SECOND: f64 = 50.0;
const READ_BYTES: u64 = 64 << 10;

fn full_size_options(drives: usize) -> NodeOptions {
    let mut options = options(drives);
    options.limits.packs = PackLimits::default();
    options
}

async fn wait_until_balanced(node: &Node) {
    let mut before = None;
    let is_quiet = || {
        let moved = node.drives().metrics().rebuilt_bytes;
        before.replace(moved) == Some(moved)
    };
    let poller = Poller::within_secs(3600).every_ms(30_000);
    poller.until("no fragment moves", is_quiet).await;
}

/// Returns the disks of a stopped store, and the number of its objects.
async fn filled(drives: usize) -> (SimMounts, u64) {
    let disks = SimMounts::new(SimDisk::new(100));
    for drive in 0..drives {
        disks
            .mount(path(drive), SimDisk::new(drive as u64))
            .unwrap();
    }
    let machine = Machine::start(disks, full_size_options(drives))
        .await
        .unwrap();
    clock::sleep(Duration::from_secs(10)).await;
    // They would delay some of the requests that give the usual latency.
    machine
        .node
        .drives()
        .set_snapshots(Some(0), None)
        .await
        .unwrap();
    let scheme = machine.status().await.scheme.unwrap();
    let body = content(1, FRAGMENT_BYTES * scheme.data() as u64);
    let objects = (FRAGMENTS_PER_DRIVE * drives / scheme.width()) as u64;
    for n in 0..objects {
        machine.put_direct(n, body.clone()).await.unwrap();
        // These disks take no time, and too much work in one instant counts as a busy loop.
        clock::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(machine.status().await.loose_bytes, 0);
    wait_until_balanced(&machine.node).await;
    (machine.kill(), objects)
}

/// Reads random ranges at random times until `work` ends. Returns when each read began, and its latency.
async fn reads_during(
    node: &Node,
    objects: u64,
    work: impl Future<Output = ()>,
) -> Vec<(Instant, Duration)> {
    let (kv, bucket) = (&node.kv(), &bucket_of(node).await);
    let next_arrival = |()| {
        let uniform = (random::below(1000) as f64 + 0.5) / 1000.0;
        clock::sleep(Duration::from_secs_f64(-uniform.ln() / REQUESTS_PER_SECOND))
    };
    let read = |()| async move {
        let (began, key) = (clock::now(), random::below(objects).to_string());
        let version = kv.head(bucket, key.as_bytes(), &VersionSelector::Current);
        let version = version.await.unwrap().unwrap();
        let start = random::below(version.new.size - READ_BYTES);
        let pieces = kv.content(&version, start..start + READ_BYTES);
        let len = pieces.try_fold(0, async |len, piece| Ok(len + piece.len() as u64));
        assert_eq!(len.await.unwrap(), READ_BYTES);
        (began, began.elapsed())
    };
    let arrivals = stream::repeat(()).then(next_arrival).take_until(work);
    arrivals.map(read).buffer_unordered(1000).collect().await
}

/// Waits for the scan that finds a rebuild, or finds none, and returns its time.
async fn scan_with(node: &Node, is_rebuilding: bool) -> Instant {
    let is_found = || {
        let groups = node.drives().metrics().groups;
        groups.iter().any(|group| group.rebuilding_bytes > 0) == is_rebuilding
    };
    let poller = Poller::within_secs(600).every_ms(1);
    poller.until("the rebuild begins or ends", is_found).await;
    clock::now()
}

/// The totals of all rounds.
#[derive(Default)]
struct Measurements {
    rebuilt_bytes: u64,
    time: Duration,
    usual: Vec<Duration>,
    during: Vec<Duration>,
}

impl Measurements {
    async fn add_round(&mut self, disks: SimMounts, objects: u64, victim: usize) {
        let options = full_size_options(disks.mounts().len());
        let env = Env::alone(Arc::new(HardDisks::new(disks.clone())));
        let node = Node::start(env, options).await.unwrap();
        wait_until_balanced(&node).await;
        let usual = reads_during(&node, objects, clock::sleep(Duration::from_secs(5))).await;
        self.usual.extend(usual.iter().map(|(_, took)| *took));

        let victim = path(victim);
        let mut drives = node.drives().status().await.unwrap().drives.into_iter();
        let lost = drives.find(|drive| victim == *drive.path).unwrap();
        let mut rebuild = clock::now()..clock::now();
        let replace = async {
            // The node has noticed the clients by then.
            clock::sleep(Duration::from_secs(2)).await;
            disks.wipe(&victim).unwrap();
            let replaced = node.drives().replace(lost.number.unwrap(), &victim, false);
            let watched = async { scan_with(&node, true).await..scan_with(&node, false).await };
            let (replaced, watched) = join(replaced, watched).await;
            replaced.unwrap();
            rebuild = watched;
        };
        let reads = reads_during(&node, objects, replace).await;
        let during = reads.iter().filter(|(began, _)| rebuild.contains(began));
        self.during.extend(during.map(|(_, took)| *took));
        self.rebuilt_bytes += lost.fragment_bytes;
        self.time += rebuild.end - rebuild.start;
        assert_eq!(node.drives().status().await.unwrap().degraded_bytes, 0);
        node.shutdown(Duration::from_secs(10)).await;
    }
}

fn p99_ms(latencies: &mut [Duration]) -> f64 {
    latencies.sort_unstable();
    latencies[latencies.len() * 99 / 100].as_secs_f64() * 1000.0
}

/// Returns the rate in MB/s, and the clients' p99 as a multiple of its usual value.
async fn measure(drives: usize, memory_mib: u64) -> (f64, f64) {
    let (disks, objects) = filled(drives).await;
    set_machine(minikv_sim::Machine {
        memory_mib,
        ..Default::default()
    });
    let mut all = Measurements::default();
    for round in 0..ROUNDS {
        all.add_round(disks.after_kill(), objects, round % drives)
            .await;
    }
    let rate = all.rebuilt_bytes as f64 / 1e6 / all.time.as_secs_f64();
    let (usual, during) = (p99_ms(&mut all.usual), p99_ms(&mut all.during));
    println!(
        "{drives} drives, {memory_mib} MiB: {rate:.0} MB/s, {:.0} hours for 20 TB; p99 {usual:.1} ms before, {during:.1} ms during the rebuild ({} requests)",
        20e6 / rate / 3600.0,
        all.during.len()
    );
    (rate, during / usual)
}

#[test]
#[ignore = "slow"]
fn twelve_hard_disks_rebuild_beside_clients() {
    let (rate, slowdown) = run(1, measure(12, 16 << 10));
    let (_, small_slowdown) = run(1, measure(12, 128));
    assert!(rate >= 50.0 && slowdown.max(small_slowdown) <= 3.0);
}

/// The disks take about 6 GB of memory.
#[test]
#[ignore = "slow"]
fn sixty_hard_disks_rebuild_beside_clients() {
    let (rate, slowdown) = run(1, measure(60, 16 << 10));
    assert!(rate >= 200.0 && slowdown <= 3.0);
}
