//! Disks that are lost, damaged, stale, or in the wrong machine.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use minikv_tests::load::LoadHistory;
use minikv_tests::server::Setup;

use super::world::{Cluster, fill, invitation, set, setup, verify};

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp")
        .arg("-a")
        .args([from, to])
        .status()
        .unwrap();
    assert!(copied.success());
}

/// The exit message of a server that its cluster rejects. It may become ready before the other
/// nodes reject it. Until then, it serves only data that they also have.
async fn refusal(setup: &Setup) -> String {
    match setup.start().await {
        Err(why) => why,
        Ok(server) => {
            let ended = server.ended(Duration::from_secs(30)).await.unwrap();
            assert!(!ended.success(), "{ended}");
            let log = std::fs::read_to_string(setup.log()).unwrap();
            log.lines().last().unwrap_or_default().to_owned()
        }
    }
}

/// A disk is destroyed and replaced with a new one. After that, any other node may fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn lost_disk_is_replaced_by_an_empty_one() {
    let mut cluster = Cluster::start().await;
    let known = LoadHistory::default();
    known.create_bucket(&cluster.any().s3()).await.unwrap();
    fill(cluster.any(), &known, 0).await;
    let lost = cluster.setups[2].data_dir.clone();
    let mut new = setup(lost.with_file_name("new"));
    set(&mut new, "MINIKV_JOIN", &invitation(cluster.any()));
    set(&mut new, "MINIKV_REPLACE", "3");
    let refused = new.start().await.err().unwrap();
    assert!(
        refused.contains("drain"),
        "a live node cannot be replaced: {refused}"
    );
    cluster.kill(2);
    std::fs::remove_dir_all(&lost).unwrap();
    fill(cluster.any(), &known, 12).await;
    // The others notice within seconds that it is gone.
    let mut started = new.start().await;
    for _ in 0..20 {
        if started.is_ok() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
        started = new.start().await;
    }
    cluster.servers[2] = Some(started.unwrap());
    cluster.whole().await;
    cluster.kill(0);
    verify(&known, cluster.server(2)).await;
}

/// Flips the first bit of the rows in both copies of every SSTable of every group. Returns the
/// number of files.
fn damage_rows(data_dir: &Path) -> usize {
    const BLOCK_HEADER: usize = 40;
    let list = |dir| std::fs::read_dir(dir).unwrap().map(|e| e.unwrap().path());
    let files = list(data_dir.join("groups")).flat_map(list);
    let is_run = |path: &PathBuf| path.to_string_lossy().contains(".run");
    let runs: Vec<PathBuf> = files.filter(is_run).collect();
    for run in &runs {
        let mut bytes = std::fs::read(run).unwrap();
        bytes[BLOCK_HEADER] ^= 1;
        std::fs::write(run, bytes).unwrap();
    }
    runs.len()
}

/// No copy on that disk has intact rows. Until the node gets them from its leaders, it returns
/// errors, never wrong data.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn damaged_rows_are_repaired_from_the_other_nodes() {
    let mut cluster = Cluster::start().await;
    let known = LoadHistory::default();
    known.create_bucket(&cluster.any().s3()).await.unwrap();
    fill(cluster.any(), &known, 0).await;
    cluster.equal().await;
    // A clean shutdown writes the rows to SSTables.
    let node = cluster.servers[2].take().unwrap();
    node.terminate().unwrap();
    assert!(node.ended(Duration::from_secs(30)).await.unwrap().success());
    assert!(damage_rows(&cluster.setups[2].data_dir) > 0);

    let began = Instant::now();
    cluster.restart(2).await;
    verify(&known, cluster.server(0)).await;
    while let Err(why) = known.verify(&cluster.server(2).s3()).await {
        assert!(why.contains(": 500 ") || why.contains(": 503 "), "{why}");
        assert!(began.elapsed() < Duration::from_secs(60), "{why}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    println!(
        "damaged rows are read {:.1?} after the start",
        began.elapsed()
    );
    let status = cluster.server(2).status().unwrap().to_string();
    assert!(status.contains("its rows were damaged"), "{status}");
    cluster.equal().await;
    cluster.kill(0);
    verify(&known, cluster.server(2)).await;
}

/// A copy of a data directory lacks what the node has acknowledged since, so it must not rejoin.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn disk_restored_from_an_old_copy_is_rejected() {
    let mut cluster = Cluster::start().await;
    let known = LoadHistory::default();
    known.create_bucket(&cluster.any().s3()).await.unwrap();
    fill(cluster.any(), &known, 0).await;
    cluster.kill(2);
    let dir = cluster.setups[2].data_dir.clone();
    let backup = dir.with_file_name("backup");
    copy(&dir, &backup);
    cluster.restart(2).await;
    fill(cluster.any(), &known, 12).await;
    cluster.kill(2);
    std::fs::remove_dir_all(&dir).unwrap();
    copy(&backup, &dir);
    let refused = refusal(&cluster.setups[2]).await;
    assert!(
        refused.contains("is an old copy") && refused.contains("--join"),
        "{refused}"
    );
    verify(&known, cluster.any()).await;
}

/// Two disks were put back into the wrong machines. Each keeps its node identity.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn swapped_disks_keep_their_node_identities() {
    let mut cluster = Cluster::start().await;
    let known = LoadHistory::default();
    known.create_bucket(&cluster.any().s3()).await.unwrap();
    fill(cluster.any(), &known, 0).await;
    cluster.kill(1);
    cluster.kill(2);
    let (one, other) = (
        cluster.setups[1].data_dir.clone(),
        cluster.setups[2].data_dir.clone(),
    );
    let aside = one.with_file_name("aside");
    std::fs::rename(&one, &aside).unwrap();
    std::fs::rename(&other, &one).unwrap();
    std::fs::rename(&aside, &other).unwrap();
    let (one, other) = tokio::join!(cluster.setups[1].start(), cluster.setups[2].start());
    (cluster.servers[1], cluster.servers[2]) = (Some(one.unwrap()), Some(other.unwrap()));
    cluster.kill(0);
    for node in [1, 2] {
        verify(&known, cluster.server(node)).await;
    }
}
