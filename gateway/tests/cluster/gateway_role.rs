//! `--role gateway`: a stateless process that serves S3 for all data.

use std::path::PathBuf;
use std::time::Duration;

use minikv_tests::Poller;
use minikv_tests::load::LoadHistory;
use minikv_tests::s3::S3;
use minikv_tests::server::{Server, Setup};

use super::world::{Cluster, fill, invitation, set, setup, verify};

/// TOKEN@HOST:PORT,HOST:PORT
pub fn gateway_invitation(server: &Server) -> String {
    let token = ["cluster", "token", "--role", "gateway"];
    let made = server.command(&token).unwrap();
    let text = |name: &str| made[name].as_str().unwrap().to_owned();
    format!("{}@{}", text("token"), text("address"))
}

pub fn gateway(beside: &Setup, invitation: &str) -> Setup {
    let mut gateway = Setup {
        data_dir: beside.data_dir.with_file_name("gateway"),
        settings: Vec::new(),
        ..beside.clone()
    };
    set(&mut gateway, "MINIKV_ROLE", "gateway");
    set(&mut gateway, "MINIKV_JOIN", invitation);
    gateway
}

fn open_files(process: &str) -> Vec<PathBuf> {
    let open = std::fs::read_dir(format!("/proc/{process}/fd")).unwrap();
    let open = open.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
    let files = open.filter(|path| path.is_absolute() && !path.starts_with("/dev"));
    files.collect()
}

/// The files that a server has opened itself, besides its log.
fn own_files(server: &Server, setup: &Setup) -> Vec<PathBuf> {
    let inherited = open_files("self");
    let mut files = open_files(&server.pid().to_string());
    files.retain(|path| *path != setup.log() && !inherited.contains(path));
    files
}

fn gateways(server: &Server) -> usize {
    let status = server.command(&["cluster", "status"]).unwrap();
    status["gateways"].as_array().unwrap().len()
}

async fn wait_for_gateways(server: &Server, count: usize) {
    Poller::within_secs(30)
        .every_ms(500)
        .until(&format!("there are {count} gateways"), || {
            gateways(server) == count
        })
        .await;
}

/// A gateway runs next to the application. Nodes fail, and the gateway may restart at any time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn gateway_serves_and_restarts_while_any_node_is_offline() {
    let mut cluster = Cluster::start().await;
    let known = LoadHistory::default();
    known.create_bucket(&cluster.any().s3()).await.unwrap();
    fill(cluster.any(), &known, 0).await;
    let setup = gateway(&cluster.setups[0], &gateway_invitation(cluster.any()));
    let mut serving = setup.start().await.unwrap();
    for away in 0..3 {
        cluster.kill(away);
        fill(&serving, &known, 12 * (1 + away as u32)).await;
        verify(&known, &serving).await;
        if away == 0 {
            // The offline node's address is the first one in the gateway's settings.
            serving.kill();
            serving = setup.start().await.unwrap();
            verify(&known, &serving).await;
        }
        cluster.restart(away).await;
        cluster.whole().await;
    }
    assert_eq!(own_files(&serving, &setup), [""; 0].map(PathBuf::from));
    assert!(!setup.data_dir.exists());
    // The process that was killed above is listed until it has been silent for long enough.
    wait_for_gateways(cluster.any(), 1).await;
    wait_for_gateways(&serving, 1).await;
    let nodes = cluster.status()["nodes"].as_array().unwrap().len();
    assert_eq!(nodes, 3, "a gateway is not a node");

    serving.kill();
    wait_for_gateways(cluster.any(), 0).await;
}

/// The token is stored in the settings of many machines. Anyone who finds it can start only a
/// gateway, and only until it is revoked.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gateway_token_cannot_add_a_node_and_can_be_revoked() {
    let dir = tempfile::tempdir().unwrap();
    let first = setup(dir.path().join("node-0"));
    let node = first.start().await.unwrap();
    let invitation_for_gateways = gateway_invitation(&node);

    let mut storage = setup(dir.path().join("node-1"));
    set(&mut storage, "MINIKV_JOIN", &invitation_for_gateways);
    let refused = storage.start().await.err().unwrap();
    assert!(refused.contains("admits gateways only"), "{refused}");
    let expiring = gateway(&first, &invitation(&node));
    let refused = expiring.start().await.err().unwrap();
    assert!(refused.contains("--role gateway"), "{refused}");

    let setup = gateway(&first, &invitation_for_gateways);
    let serving = setup.start().await.unwrap();
    let known = LoadHistory::default();
    known.create_bucket(&serving.s3()).await.unwrap();
    fill(&serving, &known, 0).await;
    verify(&known, &node).await;
    let left = serving.command(&["cluster", "drain", "1"]).unwrap_err();
    assert!(left.contains("send the command to a node"), "{left}");

    let list = node.command(&["cluster", "token", "--list"]).unwrap();
    let number = list["tokens"][0]["number"].to_string();
    let revoke = ["cluster", "token", "--revoke", &number];
    node.command(&revoke).unwrap();
    let ended = serving.ended(Duration::from_secs(30)).await.unwrap();
    assert!(!ended.success(), "{ended}");
    let log = std::fs::read_to_string(setup.log()).unwrap();
    assert!(log.contains("was revoked"), "{log}");
    let refused = setup.start().await.err().unwrap();
    assert!(refused.contains("revoked"), "{refused}");
    verify(&known, &node).await;
}

/// Each server has cached the previous state when the next request arrives.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn suspension_applies_to_the_next_request_on_every_node_and_gateway() {
    let cluster = Cluster::start().await;
    let setup = gateway(&cluster.setups[0], &gateway_invitation(cluster.any()));
    let serving = setup.start().await.unwrap();
    let command = |node: usize, line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        cluster.server(node).command(&words).unwrap()
    };
    command(0, "tenant create acme");
    command(0, "user create boss --tenant acme --policy tenant-admin");
    let key = command(0, "access-key create --user boss --tenant acme");
    let [access_key, secret_key] =
        ["access_key", "secret_key"].map(|name| key[name].as_str().unwrap());
    let servers = (0..3).map(|node| cluster.server(node)).chain([&serving]);
    let clients: Vec<S3> = servers
        .map(|server| S3::new(server.s3_addr(), access_key, secret_key))
        .collect();
    assert!(clients[0].create_bucket("files").await.ok().is_some());
    for node in 0..3 {
        for (line, status) in [("tenant resume acme", 200), ("tenant suspend acme", 403)] {
            command(node, line);
            for client in &clients {
                let put = client.put("files", "a", "x".into()).await;
                assert_eq!(put.status().map(u16::from), Some(status), "{}", put.tell());
            }
        }
    }
    let purged = command(1, "tenant delete acme --purge --yes");
    assert_eq!(purged["done"], "deleted", "{purged}");
}
