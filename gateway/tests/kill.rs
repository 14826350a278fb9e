//! A server that was killed in the middle of its work still has everything it acknowledged.
//!
//! `MINIKV_KILL_ROUNDS` sets the number of kills; by default 10.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use minikv_tests::load::LoadHistory;
use minikv_tests::server::{self, Setup};

fn setup(dir: &tempfile::TempDir) -> Setup {
    Setup {
        binary: server::binary(env!("CARGO_BIN_EXE_minikv")),
        data_dir: dir.path().join("data"),
        settings: Vec::new(),
    }
}

fn rounds(default: u32) -> u32 {
    std::env::var("MINIKV_KILL_ROUNDS").map_or(default, |rounds| rounds.parse().unwrap())
}

/// After kill -9 during overwrites, deletes and uploads, reads see every acknowledged write and no
/// deleted object, and uploads resume with their existing parts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_server_has_everything_it_acknowledged() {
    let dir = tempfile::tempdir().unwrap();
    let setup = setup(&dir);
    let known = LoadHistory::default();
    let server = setup.start().await.unwrap();
    known.create_bucket(&server.s3()).await.unwrap();
    let mut running = Some(server);
    let mut slowest = Duration::ZERO;
    for round in 0..rounds(10) {
        let server = running.take().unwrap();
        let s3 = server.s3();
        let stop = AtomicBool::new(false);
        let until = || stop.load(Ordering::Relaxed);
        let killer = async {
            // Each kill happens at a different time.
            tokio::time::sleep(Duration::from_millis(400 + u64::from(round) * 137 % 900)).await;
            server.kill();
            stop.store(true, Ordering::Relaxed);
        };
        let (worked, ()) = tokio::join!(known.work(&s3, 8, 12, &until), killer);
        worked.unwrap();
        known.ledger.lock().crash();

        let server = setup.start().await.unwrap();
        slowest = slowest.max(server.ready_after);
        let s3 = server.s3();
        let read = known
            .verify(&s3)
            .await
            .unwrap_or_else(|what| panic!("round {round}: {what}"));
        known
            .finish_uploads(&s3)
            .await
            .unwrap_or_else(|what| panic!("round {round}: {what}"));
        assert!(round == 0 || read > 0);
        running = Some(server);
    }
    println!(
        "{} rounds, {} writes acknowledged, slowest restart {slowest:?}",
        rounds(10),
        known.acknowledged.load(Ordering::Relaxed)
    );
}

/// A clean shutdown completes the in-flight requests, takes less than 10 s, and leaves nothing to
/// replay.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn clean_shutdown_completes_requests_and_replays_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let setup = setup(&dir);
    let known = LoadHistory::default();
    let server = setup.start().await.unwrap();
    let s3 = server.s3();
    known.create_bucket(&s3).await.unwrap();
    let stop = AtomicBool::new(false);
    let until = || stop.load(Ordering::Relaxed);
    // This request takes longest, so it is in flight when the signal comes.
    let large = async {
        let answer = known.put(&s3, "large", 64 << 20).await.unwrap();
        assert!(
            answer.ok().is_some(),
            "a PUT was aborted: {}",
            answer.tell()
        );
        Instant::now()
    };
    let stopper = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        server.terminate().unwrap();
        let at = Instant::now();
        tokio::time::sleep(Duration::from_millis(50)).await;
        stop.store(true, Ordering::Relaxed);
        at
    };
    let (worked, answered, signalled) =
        tokio::join!(known.work(&s3, 8, 12, &until), large, stopper);
    worked.unwrap();
    assert!(
        answered > signalled,
        "the large PUT was over before the signal"
    );
    drop(s3);
    let status = server.ended(Duration::from_secs(12)).await.unwrap();
    assert!(status.success(), "{status}");
    let took = signalled.elapsed();
    assert!(took < Duration::from_secs(10), "it took {took:?} to stop");
    println!("stopped {took:?} after the signal");
    known.ledger.lock().crash();

    let server = setup.start().await.unwrap();
    known.verify(&server.s3()).await.unwrap();
    let status = server.status().unwrap();
    assert_eq!(
        status["replayed_entries"], 0,
        "entries were replayed after a graceful stop: {status}"
    );
}
