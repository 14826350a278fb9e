//! Another program fills the disk of one node, or of two.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use http::StatusCode;
use minikv_tests::Poller;
use minikv_tests::load::LoadHistory;
use minikv_tests::s3::S3Attempt;

use super::load::{GOES_ON, Load};
use super::namespaces::{rerun_in_namespaces, run};
use super::world::{Cluster, setup, verify};

/// Starts three nodes. Those in `nodes` store their data on the small disk.
async fn start(small: &Path, nodes: &'static [usize]) -> Cluster {
    let small = small.to_owned();
    Cluster::start_with(move |node, data_dir| {
        if nodes.contains(&node) {
            // The node's output stays on the other disk.
            let there = small.join(format!("node-{node}"));
            std::fs::create_dir(&there).unwrap();
            std::os::unix::fs::symlink(there, &data_dir).unwrap();
        }
        setup(data_dir)
    })
    .await
}

/// Fills the disk to the last byte. Returns the file that takes the space.
fn fill_up(small: &Path) -> PathBuf {
    let filler = small.join("filler");
    let mut file = std::fs::File::create(&filler).unwrap();
    while file.write_all(&[1; 4096]).is_ok() {}
    filler
}

/// Repeats a request until it gets this status, and returns how long that took. Until then, only
/// `before` and 503 are allowed.
async fn until(
    wanted: StatusCode,
    before: &[StatusCode],
    request: impl AsyncFn() -> S3Attempt,
) -> Duration {
    let began = Instant::now();
    Poller::within_secs(30)
        .until_async(&format!("the status is {wanted}"), || async {
            let answer = request().await;
            let status = answer
                .status()
                .unwrap_or_else(|| panic!("{}", answer.tell()));
            if status == wanted {
                return Ok(began.elapsed());
            }
            let may_come = status == StatusCode::SERVICE_UNAVAILABLE || before.contains(&status);
            assert!(may_come, "not {wanted}: {}", answer.tell());
            Err(answer.tell())
        })
        .await
}

/// The leader's disk fills up.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn one_full_disk_does_not_stop_the_cluster() {
    let Some(small) = rerun_in_namespaces() else {
        return;
    };
    let mut cluster = start(&small, &[0]).await;
    let load = Load::begin(&cluster).await;
    let fills = async {
        // On another thread, because the clients run in this task.
        let small = small.clone();
        let filler = tokio::task::spawn_blocking(move || fill_up(&small));
        let filler = filler.await.unwrap();
        tokio::time::sleep(Duration::from_secs(6)).await;
        filler
    };
    let (seen, filler) = load.during(&cluster, &[1, 2], fills).await;
    println!("a full disk: {seen:.1?}");
    assert!(seen.iter().all(|seen| seen.gap < GOES_ON), "{seen:?}");
    std::fs::remove_file(&filler).unwrap();
    // The node now copies what the clients wrote meanwhile, which on a fast machine exceeds its disk.
    run("mount", &["-o", "remount,size=4G", small.to_str().unwrap()]);
    if cluster.server(0).http_get("/livez").await.is_none() {
        println!("the node with the full disk has exited; restarting it");
        cluster.kill(0);
        cluster.restart(0).await;
    }
    println!("all copies equal after {:.1?}", cluster.equal().await);
    load.verify(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn two_full_disks_reject_uploads_but_allow_reads_and_deletes() {
    let Some(small) = rerun_in_namespaces() else {
        return;
    };
    let (ok, full) = (StatusCode::OK, StatusCode::INSUFFICIENT_STORAGE);
    let cluster = start(&small, &[1, 2]).await;
    let known = LoadHistory::default();
    known.create_bucket(&cluster.any().s3()).await.unwrap();
    let put = async |node, key: &str, size| {
        let s3 = cluster.server(node).s3();
        known.put(&s3, key, size).await.unwrap()
    };
    for node in 0..3 {
        for key in [format!("kept-{node}"), format!("deleted-{node}")] {
            until(ok, &[], async || put(node, &key, 300_000).await).await;
        }
    }

    let filler = fill_up(&small);
    let noticed = until(full, &[ok], async || put(0, "small", 100).await).await;
    for node in 0..3 {
        until(full, &[ok], async || put(node, "small", 100).await).await;
        until(full, &[ok], async || put(node, "large", 3_000_000).await).await;
        let (s3, key) = (cluster.server(node).s3(), format!("deleted-{node}"));
        let delete = async || known.delete(&s3, &key).await.unwrap();
        until(StatusCode::NO_CONTENT, &[], delete).await;
        verify(&known, cluster.server(node)).await;
    }

    std::fs::remove_file(filler).unwrap();
    let back = until(ok, &[full], async || put(0, "large", 3_000_000).await).await;
    println!(
        "two full disks: 507 after {noticed:.1?}; uploads resume {back:.1?} after space is freed"
    );
    cluster.equal().await;
    for node in 0..3 {
        verify(&known, cluster.server(node)).await;
    }
}
