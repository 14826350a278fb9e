//! A full disk: nothing acknowledged is lost, deletes work, and writes work again without a restart.
//!
//! The test needs a small file system. As root, it mounts a tmpfs in its own mount namespace and
//! reruns itself there. Otherwise it is reported as skipped. `tests/scripts/disk_full.sh [SIZE]` does the
//! same at full size, and also requires root. `MINIKV_FULL_DIR` selects the file system, and
//! `MINIKV_FULL_ROUNDS` sets how many times it is filled.

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::StreamExt;
use http::StatusCode;
use minikv_tests::Poller;
use minikv_tests::load::{BUCKET, LoadHistory};
use minikv_tests::rerun::{self, NOT_POSSIBLE};
use minikv_tests::s3::{S3, S3Attempt};
use minikv_tests::server::{self, Server, Setup};

/// Requests in flight.
const CLIENTS: usize = 8;
/// From the deletes to the first PUT that succeeds.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Small objects: their bytes are in Raft entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn disk_full_of_small_objects_loses_none_and_recovers() {
    match std::env::var_os("MINIKV_FULL_DIR") {
        Some(dir) => fill_and_empty(dir.into(), "small", 4096).await,
        None => on_a_disk_of_its_own("64M"),
    }
}

/// Large objects: their bytes are in chunks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn disk_full_of_large_objects_loses_none_and_recovers() {
    match std::env::var_os("MINIKV_FULL_DIR") {
        Some(dir) => fill_and_empty(dir.into(), "large", 8 << 20).await,
        None => on_a_disk_of_its_own("256M"),
    }
}

/// Reruns the named test on a private tmpfs.
fn on_a_disk_of_its_own(size: &str) {
    let dir = tempfile::tempdir().unwrap();
    let script = format!(
        "mount -t tmpfs -o size={size},mode=700 minikv-disk-full \"$1\" || exit {NOT_POSSIBLE}; shift; exec \"$@\""
    );
    let ran = Command::new("unshare")
        .args(["--mount", "sh", "-c", &script, "sh"])
        .arg(dir.path())
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", &rerun::current_test()])
        .args(["--include-ignored", "--nocapture"])
        .env("MINIKV_FULL_DIR", dir.path())
        .env("MINIKV_FULL_ROUNDS", "2")
        .output();
    rerun::check(ran);
}

async fn fill_and_empty(dir: PathBuf, what: &str, size: u64) {
    let data_dir = dir.join(what);
    let setup = Setup {
        binary: server::binary(env!("CARGO_BIN_EXE_minikv")),
        data_dir: data_dir.clone(),
        settings: vec![(
            "MINIKV_STORE_RELEASE_AFTER_SECONDS".to_owned(),
            "0".to_owned(),
        )],
    };
    let known = LoadHistory::default();
    let mut server = setup.start().await.unwrap();
    known.create_bucket(&server.s3()).await.unwrap();
    let next = AtomicU64::new(0);
    let rounds = std::env::var("MINIKV_FULL_ROUNDS");
    let rounds: u32 = rounds.map_or(5, |rounds| rounds.parse().unwrap());
    for round in 1..=rounds {
        let s3 = server.s3();
        let written = fill(&known, &s3, &next, size).await;
        let brim = match round {
            _ if round == rounds.div_ceil(2) => {
                server.kill();
                server = setup.start().await.unwrap();
                ", killed while full"
            }
            _ => "",
        };
        let s3 = server.s3();
        let read = known
            .verify(&s3)
            .await
            .unwrap_or_else(|what| panic!("round {round}: {what}"));
        let deleted = delete_half(&known, &s3).await;
        let again = accepted_again(&known, &s3, size).await;
        println!(
            "{what}, round {round}{brim}: {written} written until 507, {read} keys read back, {deleted} deleted, \
             a PUT accepted {again:.1?} later"
        );
        still_up(&server).await;
    }
    drop(server);
    std::fs::remove_dir_all(data_dir).unwrap();
}

/// Writes new objects until the disk is full.
async fn fill(known: &LoadHistory, s3: &S3, next: &AtomicU64, size: u64) -> u64 {
    let written = AtomicU64::new(0);
    let writer = || async {
        loop {
            let key = format!("o{:08}", next.fetch_add(1, Ordering::Relaxed));
            let answer = known.put(s3, &key, size).await.unwrap();
            match answer.status() {
                Some(StatusCode::OK) => written.fetch_add(1, Ordering::Relaxed),
                Some(StatusCode::INSUFFICIENT_STORAGE) => return,
                _ => panic!("PUT {key} while the disk fills: {}", answer.tell()),
            };
        }
    };
    futures::future::join_all((0..CLIENTS).map(|_| writer())).await;
    written.into_inner()
}

/// Deletes every second object.
async fn delete_half(known: &LoadHistory, s3: &S3) -> u64 {
    let keys = s3.list(BUCKET).await.unwrap();
    let deletes = keys.iter().step_by(2).map(|key| async move {
        let answer = known.delete(s3, key).await.unwrap();
        assert!(
            answer.ok().is_some(),
            "DELETE {key} on a full disk: {}",
            answer.tell()
        );
    });
    futures::stream::iter(deletes)
        .buffer_unordered(CLIENTS)
        .count()
        .await as u64
}

async fn accepted_again(known: &LoadHistory, s3: &S3, size: u64) -> Duration {
    let began = Instant::now();
    Poller::within(RECOVERY_TIMEOUT)
        .every_ms(200)
        .until_async("writes are accepted again", || async {
            let answer: S3Attempt = known.put(s3, "again", size).await.unwrap();
            if answer.ok().is_some() {
                return Ok(began.elapsed());
            }
            assert_eq!(
                answer.status(),
                Some(StatusCode::INSUFFICIENT_STORAGE),
                "{}",
                answer.tell()
            );
            Err(answer.tell())
        })
        .await
}

async fn still_up(server: &Server) {
    let ready = server.http_get("/readyz").await;
    assert_eq!(ready.map(|(status, _)| status), Some(200));
}
