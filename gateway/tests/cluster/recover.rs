//! Two of three machines are permanently lost.

use std::process::Command;
use std::time::{Duration, Instant};

use minikv_tests::load::LoadHistory;
use minikv_tests::server::free_port;

use super::world::{Cluster, invitation, set, setup, verify};

/// The third continues with everything that was acknowledged while all three were up, even if it
/// was restarted earlier. A lost node that returns is rejected, and new nodes replace the lost
/// ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_node_continues_after_the_others_are_lost() {
    let mut cluster = Cluster::start().await;
    let known = LoadHistory::default();
    known.create_bucket(&cluster.any().s3()).await.unwrap();
    for key in 0..12 {
        let size = [100, 90_000, 1_500_000][key % 3];
        let s3 = cluster.any().s3();
        let put = known.put(&s3, &format!("k{key}"), size).await;
        assert!(put.unwrap().ok().is_some());
    }
    // The last copy of a large object may arrive after the response.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let recover = ["cluster", "recover", "--lost", "1,2", "--yes"];
    let refused = cluster.server(2).command(&recover).unwrap_err();
    assert!(refused.contains("is not lost"), "{refused}");
    cluster.kill(0);
    cluster.kill(1);

    let shown = cluster.server(2).command(&recover[..4]).unwrap();
    assert_eq!(shown["survivors"], serde_json::json!([3]), "{shown}");
    let began = Instant::now();
    cluster.server(2).command(&recover).unwrap();
    verify(&known, cluster.server(2)).await;
    let took = began.elapsed();
    println!("it serves again after {took:?}");
    assert!(took < Duration::from_secs(15), "{took:?}");

    let returned = cluster.setups[0].start().await;
    let why = match returned {
        Err(why) => why,
        Ok(server) => {
            server.ended(Duration::from_secs(30)).await.unwrap();
            std::fs::read_to_string(cluster.setups[0].log()).unwrap()
        }
    };
    assert!(
        why.contains("was given up") && why.contains("--join"),
        "{why}"
    );

    for (number, lost) in [(3, "1"), (4, "2")] {
        let dir = cluster.setups[0]
            .data_dir
            .with_file_name(format!("node-{number}"));
        let mut new = setup(dir);
        set(&mut new, "MINIKV_JOIN", &invitation(cluster.any()));
        set(&mut new, "MINIKV_REPLACE", lost);
        cluster.servers.push(Some(new.start().await.unwrap()));
        cluster.setups.push(new);
    }
    cluster.whole().await;
    cluster.kill(2);
    verify(&known, cluster.any()).await;
}

/// The operator first restarts the last node, as is common. It then waits for a majority, but still
/// accepts this one command.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn node_waiting_for_a_majority_accepts_recover() {
    let mut cluster = Cluster::start().await;
    let known = LoadHistory::default();
    known.create_bucket(&cluster.any().s3()).await.unwrap();
    let put = known.put(&cluster.any().s3(), "k", 100).await;
    assert!(put.unwrap().ok().is_some());
    // The write needed only two nodes, which may be the two that are about to be lost.
    cluster.equal().await;
    (0..3).for_each(|node| cluster.kill(node));
    let mut last = cluster.setups[2].clone();
    let http = format!("127.0.0.1:{}", free_port());
    set(&mut last, "MINIKV_HTTP_ADDR", &http);
    // Uses the keys in the node's data directory.
    let recover = || {
        Command::new(&last.binary)
            .args(["cluster", "recover", "--lost", "1,2", "--yes", "--json"])
            .args(["--http-endpoint", &format!("http://{http}")])
            .args(["--data-dir".as_ref(), last.data_dir.as_os_str()])
            .output()
            .unwrap()
    };
    let starting = tokio::spawn({
        let last = last.clone();
        async move { last.start().await }
    });
    let deadline = Instant::now() + Duration::from_secs(40);
    loop {
        let output = tokio::task::block_in_place(recover);
        if output.status.success() {
            break;
        }
        let why = String::from_utf8_lossy(&output.stderr);
        assert!(Instant::now() < deadline, "{why}");
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    let server = starting.await.unwrap().unwrap();
    verify(&known, &server).await;
}
