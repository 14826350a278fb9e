//! Nodes that are started as the pods of a StatefulSet leave the cluster, and return.

use std::path::Path;
use std::time::Duration;

use minikv_tests::server::{Setup, free_port};

use super::world::{invitation, set, setup};

/// A pod that the other nodes know as `localhost`, and that lists itself and the node at `first`.
fn pod(dir: &Path, first: &str) -> Setup {
    let mut pod = setup(dir.join("pod"));
    let (rpc, http) = (free_port(), format!("127.0.0.1:{}", free_port()));
    set(&mut pod, "MINIKV_RPC_ADDR", &format!("127.0.0.1:{rpc}"));
    set(
        &mut pod,
        "MINIKV_ADVERTISE_ADDR",
        &format!("localhost:{rpc}"),
    );
    set(&mut pod, "MINIKV_HTTP_ADDR", &http);
    set(&mut pod, "MINIKV_INITIAL_NODES", &format!("{first},{http}"));
    set(&mut pod, "POD_UID", "first");
    pod
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_node_exits_until_a_scale_up_reuses_its_volume() {
    let dir = tempfile::tempdir().unwrap();
    let first = setup(dir.path().join("first")).start().await.unwrap();
    let mut pod = pod(dir.path(), &first.http_addr().to_string());
    let running = pod.start().await.unwrap();
    first
        .command(&["cluster", "drain", "localhost", "--wait"])
        .unwrap();
    let removed = first.command(&["cluster", "remove", "localhost"]).unwrap();
    assert_eq!(removed["node"], 2);
    running.ended(Duration::from_secs(30)).await.unwrap();

    let notes = pod.data_dir.join("notes.txt");
    std::fs::write(&notes, "not written by minikv").unwrap();
    for (uid, fix) in [
        ("first", "lower `replicas`"),
        ("", "stop running"),
        ("second", "notes.txt"),
    ] {
        set(&mut pod, "POD_UID", uid);
        let said = pod.start().await.err().unwrap();
        assert!(
            said.contains("node 2 was removed") && said.contains(fix),
            "{said}"
        );
        assert!(pod.data_dir.join("identity").exists());
    }
    assert!(
        !std::fs::read_to_string(pod.log())
            .unwrap()
            .contains("cluster recover")
    );

    std::fs::remove_file(notes).unwrap();
    let back = pod.start().await.unwrap();
    assert_eq!(back.command(&["cluster", "status"]).unwrap()["this"], 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_node_is_replaced_by_its_host_name() {
    let dir = tempfile::tempdir().unwrap();
    let first = setup(dir.path().join("first")).start().await.unwrap();
    pod(dir.path(), &first.http_addr().to_string())
        .start()
        .await
        .unwrap()
        .kill();
    let mut new = setup(dir.path().join("new"));
    set(&mut new, "MINIKV_JOIN", &invitation(&first));
    set(&mut new, "MINIKV_REPLACE", "localhost");
    let _new = new.start().await.unwrap();
    let status = first.command(&["cluster", "status"]).unwrap();
    assert_eq!(status["nodes"][1]["state"], "gone", "{status:#}");
    let said = first
        .command(&["cluster", "drain", "127.0.0.1"])
        .unwrap_err();
    assert!(said.contains("several nodes"), "{said}");
}
