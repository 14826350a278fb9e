//! How a store becomes a cluster, and which nodes may join it.

use std::process::Command;
use std::time::{Duration, Instant};

use minikv_tests::Poller;
use minikv_tests::load::LoadHistory;
use minikv_tests::server::free_port;

use super::world::{Cluster, fill, invitation, set, setup, verify};

/// A store that ran alone for months becomes the first of three nodes. Its data stays in place and
/// is replicated to all of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_store_becomes_a_cluster_with_one_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut alone = setup(dir.path().join("node-0"));
    let cluster_settings = std::mem::take(&mut alone.settings);
    let known = LoadHistory::default();
    let server = alone.start().await.unwrap();
    known.create_bucket(&server.s3()).await.unwrap();
    for key in 0..40 {
        let size = [100, 90_000, 3_000_000][key % 3];
        known
            .put(&server.s3(), &format!("k{key}"), size)
            .await
            .unwrap();
    }
    let refused = server.command(&["cluster", "token"]).unwrap_err();
    assert!(refused.contains("--advertise-addr"), "{refused}");
    server.terminate().unwrap();
    server.ended(Duration::from_secs(30)).await.unwrap();

    alone.settings = cluster_settings;
    let first = alone.start().await.unwrap();
    verify(&known, &first).await;
    let mut others = Vec::new();
    for number in 1..3 {
        let mut joining = setup(dir.path().join(format!("node-{number}")));
        set(&mut joining, "MINIKV_JOIN", &invitation(&first));
        others.push(joining.start().await.unwrap());
    }
    wait_for_copies(&others[0]).await;
    // A member needs no flag to rejoin, and never runs as a standalone store.
    alone
        .settings
        .retain(|(name, _)| name != "MINIKV_ADVERTISE_ADDR");
    first.kill();
    verify(&known, &others[0]).await;
    verify(&known, &others[1]).await;
    let back = alone.start().await.unwrap();
    verify(&known, &back).await;
}

async fn wait_for_copies(server: &minikv_tests::server::Server) {
    Poller::within_secs(180)
        .every_ms(200)
        .until("the data is replicated to three nodes", || {
            let status = server.command(&["cluster", "status"]).unwrap();
            let groups = status["groups"].as_array().unwrap();
            let is_whole = |group: &serde_json::Value| {
                group["settled"] == true && group["placed"].as_array().unwrap().len() == 3
            };
            groups.iter().all(is_whole)
        })
        .await;
}

/// The error output of a `minikv server` that fails to start.
fn refusal(setup: &minikv_tests::server::Setup) -> String {
    let output = Command::new(&setup.binary)
        .args([
            "server",
            "--s3-addr",
            "127.0.0.1:0",
            "--http-addr",
            "127.0.0.1:0",
        ])
        .env("MINIKV_DATA_DIR", &setup.data_dir)
        .envs(setup.settings.iter().cloned())
        .output()
        .unwrap();
    assert!(!output.status.success());
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// An unmounted disk looks like an empty directory. A cluster node must not create a new store
/// there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn node_with_a_cluster_id_creates_no_store_on_an_empty_disk() {
    let dir = tempfile::tempdir().unwrap();
    let first = setup(dir.path().join("node-0"));
    let server = first.start().await.unwrap();
    let token = server.command(&["cluster", "token"]).unwrap();
    let mut unmounted = setup(dir.path().join("unmounted"));
    set(
        &mut unmounted,
        "MINIKV_CLUSTER",
        token["cluster"].as_str().unwrap(),
    );
    let said = refusal(&unmounted);
    assert!(
        said.contains("is empty") && said.contains("--join"),
        "{said}"
    );
    assert!(!unmounted.data_dir.join("identity").exists());
}

/// The address after the token is wrong, and the operator presses Ctrl-C.
#[test]
#[ignore = "slow"]
fn server_waiting_to_join_can_be_stopped() {
    let dir = tempfile::tempdir().unwrap();
    // Accepts connections and never responds.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    let joining = setup(dir.path().join("node"));
    let mut child = Command::new(&joining.binary)
        .args(["server", "--quiet"])
        .args(["--s3-addr", "127.0.0.1:0", "--http-addr", "127.0.0.1:0"])
        .env("MINIKV_DATA_DIR", &joining.data_dir)
        .env("MINIKV_JOIN", format!("{}@{address}", "A".repeat(118)))
        .envs(joining.settings)
        .spawn()
        .unwrap();
    let began = Instant::now();
    while !joining.data_dir.join("node.pem").exists() && began.elapsed().as_secs() < 20 {
        std::thread::sleep(Duration::from_millis(20));
    }
    minikv_tests::server_process::send_signal(&child, "TERM").unwrap();
    let began = Instant::now();
    let mut ended = None;
    while ended.is_none() && began.elapsed().as_secs() < 5 {
        std::thread::sleep(Duration::from_millis(20));
        ended = child.try_wait().unwrap();
    }
    let _ = child.kill();
    let _ = child.wait();
    assert!(ended.is_some(), "it still waits");
}

/// An existing store has objects that the cluster does not have, and a guessed or modified token is
/// invalid.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn only_an_empty_disk_with_a_genuine_token_joins() {
    let dir = tempfile::tempdir().unwrap();
    let first = setup(dir.path().join("node-0"));
    let server = first.start().await.unwrap();
    let invitation = invitation(&server);

    let mut other = setup(dir.path().join("other"));
    other.start().await.unwrap().kill();
    let _ = std::fs::remove_file(other.data_dir.join("node.pem"));
    set(&mut other, "MINIKV_JOIN", &invitation);
    assert!(refusal(&other).contains("only an empty directory"));

    let (token, address) = invitation.split_once('@').unwrap();
    let mut forged = token.to_owned().into_bytes();
    let last = forged.len() - 1;
    forged[last - 5] = if forged[last - 5] == b'A' { b'B' } else { b'A' };
    let forged = String::from_utf8(forged).unwrap();
    let mut stranger = setup(dir.path().join("stranger"));
    set(&mut stranger, "MINIKV_JOIN", &format!("{forged}@{address}"));
    let said = refusal(&stranger);
    assert!(said.contains("not genuine"), "{said}");
    let nodes = server.command(&["cluster", "status"]).unwrap()["nodes"].clone();
    assert_eq!(nodes.as_array().unwrap().len(), 1, "{nodes}");
}

/// A machine is decommissioned: its data is moved first, and then it is removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn drained_node_can_be_removed_without_data_loss() {
    let mut cluster = Cluster::start().await;
    let known = LoadHistory::default();
    known.create_bucket(&cluster.any().s3()).await.unwrap();
    for key in 0..20 {
        let size = [100, 90_000, 1_500_000][key % 3];
        known
            .put(&cluster.any().s3(), &format!("k{key}"), size)
            .await
            .unwrap();
    }
    let refused = cluster
        .any()
        .command(&["cluster", "drain", "2"])
        .unwrap_err();
    assert!(refused.contains("let another node join"), "{refused}");
    cluster.grow().await;
    cluster.any().command(&["cluster", "drain", "2"]).unwrap();
    let mut left = String::new();
    for _ in 0..300 {
        match cluster.any().command(&["cluster", "remove", "2"]) {
            Ok(_) => {
                left.clear();
                break;
            }
            Err(why) => left = why,
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert!(left.is_empty(), "{left}");
    cluster.kill(1);
    cluster.whole().await;
    cluster.kill(0);
    verify(&known, cluster.any()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn three_copies_become_five_and_then_two_nodes_may_die() {
    let mut cluster = Cluster::start().await;
    let known = LoadHistory::default();
    known.create_bucket(&cluster.any().s3()).await.unwrap();
    fill(cluster.any(), &known, 0).await;
    let asked = cluster.any().command(&["cluster", "replicas", "5"]);
    asked.unwrap();
    cluster.grow().await;
    cluster.grow().await;
    cluster.has_copies(5).await;
    cluster.equal().await;
    cluster.kill(0);
    cluster.kill(1);
    fill(cluster.server(3), &known, 12).await;
    verify(&known, cluster.server(4)).await;
}

/// Starts nodes as a deployment tool does: all at once with the same settings, and again with an
/// empty disk after one is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn machines_started_together_form_one_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let http = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    let setups: Vec<_> = (0..3)
        .map(|number| {
            let mut setup = setup(dir.path().join(format!("node-{number}")));
            set(&mut setup, "MINIKV_HTTP_ADDR", &http[number]);
            set(&mut setup, "MINIKV_INITIAL_NODES", &http.join(","));
            setup
        })
        .collect();
    let start = |number: usize| {
        let setup = setups[number].clone();
        tokio::spawn(async move { setup.start().await.unwrap() })
    };
    let two = [start(0), start(1)];
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(
        two.iter().all(|starting| !starting.is_finished()),
        "one of three is missing, and may have the data"
    );
    let third = start(2).await.unwrap();
    let [first, second] = two;
    let (first, second) = (first.await.unwrap(), second.await.unwrap());
    wait_for_copies(&third).await;
    let known = LoadHistory::default();
    known.create_bucket(&first.s3()).await.unwrap();
    for key in 0..10 {
        let key = format!("k{key}");
        known.put(&second.s3(), &key, 90_000).await.unwrap();
    }

    first.kill();
    std::fs::remove_dir_all(&setups[0].data_dir).unwrap();
    let back = start(0).await.unwrap();
    verify(&known, &back).await;
    wait_for_copies(&back).await;
    let status = back.command(&["cluster", "status"]).unwrap();
    let there = status["nodes"].as_array().unwrap().iter();
    let there = there.filter(|node| node["state"] == "active").count();
    assert_eq!(
        there, 3,
        "the new disk has replaced the old one: {status:#}"
    );
}
