//! Every fsync is slow, or a node pauses for a while.

use std::process::Command;
use std::time::{Duration, Instant};

use minikv_base::skipped;
use minikv_tests::Poller;
use minikv_tests::load::BUCKET;

use super::is_full;
use super::load::{GOES_ON, Load};
use super::world::Cluster;

/// The command prefix that delays a program's fsyncs by this much. The program keeps the process
/// ID, and its other calls are not slowed.
fn strace(fsync: Duration) -> Vec<String> {
    let line = format!(
        "strace --daemonize --follow-forks --seccomp-bpf -qq --output=/dev/null --trace=fsync,fdatasync \
         --inject=fsync,fdatasync:delay_exit={}",
        fsync.as_micros()
    );
    line.split(' ').map(str::to_owned).collect()
}

/// Reports the test as skipped if disks cannot be slowed.
pub(super) fn can_slow_disks() -> bool {
    let line = strace(Duration::from_millis(1));
    let tried = Command::new(&line[0]).args(&line[1..]).arg("true").output();
    let why = match tried {
        Ok(output) if output.status.success() && output.stderr.is_empty() => return true,
        Ok(output) => String::from_utf8_lossy(&output.stderr).into_owned(),
        Err(error) => error.to_string(),
    };
    skipped::report(&format!("needs strace: {why}"));
    false
}

pub(super) async fn restart_with_slow_disk(cluster: &mut Cluster, node: usize, fsync: Duration) {
    let started = cluster.setups[node].start_under(&strace(fsync)).await;
    cluster.servers[node] = Some(started.unwrap());
}

/// Starts three nodes. Those in `slow` have a slow disk.
async fn start(slow: &[usize], fsync: Duration) -> (Cluster, Load) {
    let mut cluster = Cluster::start().await;
    let load = Load::begin(&cluster).await;
    for &node in slow {
        cluster.kill(node);
        restart_with_slow_disk(&mut cluster, node, fsync).await;
    }
    // Wait until there are leaders and the nodes have measured their disks.
    load.during(&cluster, &[0, 1, 2], tokio::time::sleep(15 * fsync))
        .await;
    (cluster, load)
}

/// Elections of all groups so far.
fn terms(cluster: &Cluster) -> u64 {
    let status = cluster.any().status().unwrap();
    let groups = status["groups"].as_array().unwrap().iter();
    groups.map(|group| group["term"].as_u64().unwrap()).sum()
}

/// The median latencies of nine small PUTs and GETs. 503 responses are not counted.
async fn usual_put_and_get(cluster: &Cluster) -> [Duration; 2] {
    let s3 = cluster.any().s3();
    let (mut puts, mut gets) = (Vec::new(), Vec::new());
    let deadline = Instant::now() + Duration::from_secs(60);
    while puts.len() < 9 {
        let (key, began) = (format!("timed-{}", puts.len()), Instant::now());
        let put = s3.put(BUCKET, &key, "x".into()).await;
        let written = Instant::now();
        let got = s3.get(BUCKET, &key).await;
        if put.ok().and(got.ok()).is_some() {
            puts.push(written - began);
            gets.push(written.elapsed());
        }
        assert!(began < deadline, "{}; {}", put.tell(), got.tell());
    }
    [puts, gets].map(|mut times| {
        times.sort();
        times[times.len() / 2]
    })
}

/// Time until the bucket can be listed, which needs a leader in every group.
async fn until_listed(cluster: &Cluster, since: Instant) -> Duration {
    let left = Duration::from_secs(60).saturating_sub(since.elapsed());
    Poller::within(left)
        .every_ms(20)
        .until_async("the bucket can be listed", || async {
            let listed = cluster.any().s3().list(BUCKET).await;
            listed.map_err(|answer| answer.tell())
        })
        .await;
    since.elapsed()
}

/// Hard disks, or three nodes on one disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn slow_disks_slow_writes_but_cause_no_election_storm() {
    if !can_slow_disks() {
        return;
    }
    let (fsyncs, seconds): (&[u64], _) = match is_full() {
        true => (&[50, 200, 500], 30),
        false => (&[200], 6),
    };
    for fsync in fsyncs.iter().copied().map(Duration::from_millis) {
        let (mut cluster, load) = start(&[0, 1, 2], fsync).await;
        let before = terms(&cluster);
        let works = tokio::time::sleep(Duration::from_secs(seconds));
        let (seen, ()) = load.during(&cluster, &[0, 1, 2], works).await;
        let elections = terms(&cluster) - before;
        let [put, get] = usual_put_and_get(&cluster).await;
        println!(
            "fsyncs of {fsync:?}: PUT {put:.0?}, GET {get:.0?}, {elections} elections, {seen:.1?}"
        );
        assert!(
            put >= fsync,
            "a PUT was acknowledged before its fsync: {put:?}"
        );
        let status = cluster.status();
        let groups = status["groups"].as_array().unwrap();
        // A busy machine may cause one in each group.
        assert!(elections <= groups.len() as u64, "{elections} elections");

        let leader = groups[0]["leader"].as_u64().unwrap() as usize - 1;
        cluster.kill(leader);
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        let listed = until_listed(&cluster, Instant::now());
        let (seen, listed) = load.during(&cluster, &others, listed).await;
        println!("every group responds {listed:.1?} after a leader was killed: {seen:.1?}");
        load.verify(&cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn one_slow_disk_does_not_set_the_pace() {
    if !can_slow_disks() {
        return;
    }
    let fsync = Duration::from_millis(500);
    let (cluster, load) = start(&[2], fsync).await;
    let [put, get] = usual_put_and_get(&cluster).await;
    println!("one disk with fsyncs of {fsync:?}: PUT {put:.0?}, GET {get:.0?}");
    assert!(put < fsync, "{put:?}");
    cluster.equal().await;
    load.verify(&cluster).await;
}

/// Simulates a hanging disk or a swapping machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn paused_node_does_not_stall_the_others_for_long() {
    let cluster = Cluster::start().await;
    let load = Load::begin(&cluster).await;
    let pauses: &[u64] = if is_full() {
        &[1, 3, 8, 20, 60]
    } else {
        &[1, 4]
    };
    for (turn, seconds) in pauses.iter().enumerate() {
        let node = turn % 3;
        let others = [(node + 1) % 3, (node + 2) % 3];
        let pause = async {
            cluster.server(node).signal("STOP").unwrap();
            tokio::time::sleep(Duration::from_secs(*seconds)).await;
            cluster.server(node).signal("CONT").unwrap();
        };
        let (seen, ()) = load.during(&cluster, &others, pause).await;
        println!(
            "node {node} paused for {seconds} s: {seen:.1?}, all copies equal {:.1?} after it",
            cluster.equal().await
        );
        assert!(seen.iter().all(|seen| seen.gap < GOES_ON), "{seen:?}");
        load.verify(&cluster).await;
    }
}
