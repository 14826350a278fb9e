//! `cluster status` and `doctor` on real processes, from nodes that host only some groups and from a gateway.

use minikv_node::ClusterVersion;
use minikv_tests::Poller;
use minikv_tests::server::Server;
use serde_json::{Value, json};

use super::gateway_role::{gateway, gateway_invitation};
use super::world::Cluster;

pub(super) async fn status_when(
    server: &Server,
    what: &str,
    holds: impl Fn(&Value) -> bool,
) -> Value {
    Poller::within_secs(90)
        .every_ms(200)
        .until(what, || match server.command(&["cluster", "status"]) {
            Ok(status) if holds(&status) => Ok(status),
            other => Err(format!("{other:#?}")),
        })
        .await
}

pub(super) fn all(list: &Value, holds: impl Fn(&Value) -> bool) -> bool {
    list.as_array().unwrap().iter().all(holds)
}

fn cluster_failures(server: &Server) -> Vec<String> {
    let s3 = format!("http://{}", server.s3_addr());
    let report = server.command(&["doctor", "--endpoint", &s3]).unwrap();
    let findings = report["findings"].as_array().unwrap().iter();
    let failed = findings.filter(|found| found["name"] == "cluster" && found["verdict"] == "fails");
    failed.map(|found| found["what"].to_string()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn every_node_and_gateway_reports_the_actual_state_of_the_cluster() {
    let mut cluster = Cluster::start().await;
    cluster.grow().await;
    let setup = gateway(&cluster.setups[0], &gateway_invitation(cluster.any()));
    let gateway = setup.start().await.unwrap();
    for server in cluster.servers.iter().flatten().chain([&gateway]) {
        let status = status_when(server, "all facts are known", |status| {
            let is_known = |node: &Value| {
                node["disk"]["used_bytes"].as_u64() > Some(0) && node["groups"] != json!([])
            };
            all(&status["groups"], |group| {
                group["leader"].is_u64() && group["settled"] == true
            }) && all(&status["nodes"], is_known)
        });
        let version = ClusterVersion::NEWEST.0;
        assert_eq!(status.await["cluster_version"]["current"], version);
    }
    assert_eq!(cluster_failures(&gateway), [""; 0]);

    // As soon as a drained node shows no groups, it can be removed.
    cluster.any().command(&["cluster", "drain", "4"]).unwrap();
    let is_empty = |status: &Value| status["nodes"][3]["groups"] == json!([]);
    status_when(&gateway, "node 4 is drained", is_empty).await;
    cluster.any().command(&["cluster", "remove", "4"]).unwrap();
    cluster.kill(3);

    cluster.kill(2);
    for server in [cluster.any(), &gateway] {
        let is_down =
            |status: &Value| status["nodes"][2]["up"] == false && status["quorum"] == true;
        status_when(server, "node 3 is down", is_down).await;
        let failures = cluster_failures(server);
        assert!(
            failures
                .iter()
                .any(|what| what.contains("node 3") && what.contains("is offline")),
            "{failures:?}"
        );
    }

    cluster.kill(1);
    for server in [cluster.any(), &gateway] {
        let status = status_when(server, "no quorum", |status| status["quorum"] == false).await;
        let up = [0, 1, 2].map(|node| status["nodes"][node]["up"] == true);
        assert_eq!(up, [true, false, false]);
        assert!(all(&status["groups"], |group| group["quorum"] == false));
    }
}
