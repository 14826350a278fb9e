//! Another program fills the disk of one node, or of two.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use http::StatusCode;
use minikv_tests::load::Known;
use minikv_tests::s3::Answer;

use super::apart::apart;
use super::load::{GOES_ON, Load};
use super::world::{Cluster, setup, verify};

/// Three nodes, of which these have their data on the small disk.
async fn start(small: &Path, nodes: &'static [usize]) -> Cluster {
    let small = small.to_owned();
    Cluster::start_with(move |node, data_dir| {
        if nodes.contains(&node) {
            // What it prints stays on the other disk.
            let there = small.join(format!("node-{node}"));
            std::fs::create_dir(&there).unwrap();
            std::os::unix::fs::symlink(there, &data_dir).unwrap();
        }
        setup(data_dir)
    })
    .await
}

/// To the last byte. Returns the file that takes the room.
fn fill_up(small: &Path) -> PathBuf {
    let filler = small.join("filler");
    let mut file = std::fs::File::create(&filler).unwrap();
    while file.write_all(&[1; 4096]).is_ok() {}
    filler
}

/// Repeats a request until it is answered with this status, and returns how long that took. Meanwhile only `before` and 503 may come.
async fn until(
    wanted: StatusCode,
    before: &[StatusCode],
    request: impl AsyncFn() -> Answer,
) -> Duration {
    let began = Instant::now();
    loop {
        let answer = request().await;
        let status = answer
            .status()
            .unwrap_or_else(|| panic!("{}", answer.tell()));
        if status == wanted {
            return began.elapsed();
        }
        let may_come = status == StatusCode::SERVICE_UNAVAILABLE || before.contains(&status);
        let is_early = began.elapsed() < Duration::from_secs(30);
        assert!(may_come && is_early, "not {wanted}: {}", answer.tell());
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// It is the disk of the leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_of_one_node_stops_nobody() {
    let test = "full_disks::a_full_disk_of_one_node_stops_nobody";
    let Some(small) = apart(test) else { return };
    let mut cluster = start(&small, &[0]).await;
    let load = Load::begin(&cluster).await;
    let fills = async {
        let filler = fill_up(&small);
        tokio::time::sleep(Duration::from_secs(6)).await;
        filler
    };
    let (seen, filler) = load.during(&cluster, &[1, 2], fills).await;
    println!("a full disk: {seen:.1?}");
    assert!(seen.iter().all(|seen| seen.gap < GOES_ON), "{seen:?}");
    std::fs::remove_file(&filler).unwrap();
    if cluster.server(0).http_get("/livez").await.is_none() {
        println!("the node with the full disk has ended, and is started again");
        cluster.kill(0);
        cluster.restart(0).await;
    }
    println!("all copies equal after {:.1?}", cluster.equal().await);
    load.verify(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_full_disks_refuse_uploads_and_still_read_and_delete() {
    let test = "full_disks::two_full_disks_refuse_uploads_and_still_read_and_delete";
    let Some(small) = apart(test) else { return };
    let (ok, full) = (StatusCode::OK, StatusCode::INSUFFICIENT_STORAGE);
    let cluster = start(&small, &[1, 2]).await;
    let known = Known::default();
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
    println!("two full disks: 507 after {noticed:.1?}; uploads {back:.1?} after there is room");
    cluster.equal().await;
    for node in 0..3 {
        verify(&known, cluster.server(node)).await;
    }
}
