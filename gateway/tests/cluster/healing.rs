//! Real processes spread their leaders and rebuild the replicas of a lost node without an operator.

use std::collections::BTreeSet;
use std::time::Duration;

use minikv_tests::load::{BUCKET, LoadHistory};
use serde_json::{Value, json};

use super::is_full;
use super::status::{all, status_when};
use super::world::{Cluster, fill, set, setup, verify};

fn is_settled(status: &Value) -> bool {
    all(&status["groups"], |group| group["settled"] == true)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn lost_node_is_rebuilt_after_its_maintenance_and_refilled_when_it_returns() {
    let (nodes, groups) = if is_full() { (12, 16) } else { (4, 4) };
    let mut cluster = Cluster::start_with(move |node, data_dir| {
        let mut setup = setup(data_dir);
        set(&mut setup, "MINIKV_STORE_REBUILD_AFTER_SECONDS", "3");
        // Only the first node's value counts.
        set(&mut setup, "MINIKV_GROUPS", &(groups + node).to_string());
        set(&mut setup, "MINIKV_WEIGHT", "7");
        setup
    })
    .await;
    for _ in 3..nodes {
        cluster.grow().await;
    }
    let is_spread = |status: &Value| {
        is_settled(status)
            && all(&status["nodes"], |node| {
                node["groups"] != json!([]) && node["weight"] == 7
            })
    };
    let status = status_when(cluster.any(), "every node has replicas", is_spread).await;
    assert_eq!(status["groups"].as_array().unwrap().len(), groups + 1);
    let known = LoadHistory::default();
    known.create_bucket(&cluster.any().s3()).await.unwrap();
    fill(cluster.any(), &known, 0).await;

    cluster
        .any()
        .command(&["cluster", "maintenance", "2"])
        .unwrap();
    cluster.kill(1);
    tokio::time::sleep(Duration::from_secs(7)).await;
    let status = status_when(cluster.any(), "a quorum", |status| status["quorum"] == true).await;
    let node = &status["nodes"][1];
    assert!(
        node["maintenance"] == true
            && node["evacuated"] == false
            && node["planned_groups"] != json!([]),
        "{node}"
    );

    cluster
        .any()
        .command(&["cluster", "maintenance", "2", "--end"])
        .unwrap();
    let is_rebuilt =
        |status: &Value| is_settled(status) && status["nodes"][1]["groups"] == json!([]);
    status_when(
        cluster.any(),
        "the replicas of node 2 are rebuilt",
        is_rebuilt,
    )
    .await;
    // The cluster tolerates another failure again.
    cluster.kill(2);
    verify(&known, cluster.any()).await;

    cluster.restart(1).await;
    cluster.restart(2).await;
    status_when(cluster.any(), "the nodes have replicas again", is_spread).await;
    verify(&known, cluster.server(1)).await;

    let deleted = cluster
        .server(1)
        .command(&["bucket", "delete", BUCKET, "--force"])
        .unwrap();
    assert_eq!(deleted["versions"], 12);
    let again = cluster
        .any()
        .command(&["bucket", "delete", BUCKET, "--force"])
        .unwrap_err();
    assert!(again.contains("does not exist"), "{again}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn leaders_spread_over_the_nodes() {
    let cluster = Cluster::start().await;
    let is_spread = |status: &Value| {
        let groups = status["groups"].as_array().unwrap().iter();
        groups
            .filter_map(|group| group["leader"].as_u64())
            .collect::<BTreeSet<_>>()
            .len()
            == 3
    };
    status_when(cluster.any(), "every node leads a group", is_spread).await;
}
