//! Exports plain files from the disk of one node, without the other nodes.

use std::process::Command;

use minikv_tests::load::{self, BUCKET, LoadHistory};

use super::world::{Cluster, fill, verify};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn any_node_can_be_exported_and_then_rejoin_its_cluster() {
    let known = LoadHistory::default();
    let mut cluster = Cluster::start().await;
    known.create_bucket(&cluster.any().s3()).await.unwrap();
    fill(cluster.any(), &known, 0).await;
    cluster.equal().await;
    // The founding node, and a node that joined.
    for node in [0, 2] {
        cluster.kill(node);
        let (setup, files) = (&cluster.setups[node], tempfile::tempdir().unwrap());
        let mut export = Command::new(&setup.binary);
        export.args(["export", BUCKET]).arg(files.path());
        export
            .args(["--stopped", "--data-dir"])
            .arg(&setup.data_dir);
        let exported = export.output().unwrap();
        assert!(exported.status.success(), "{exported:?}");
        cluster.restart(node).await;
        cluster.equal().await;
        verify(&known, cluster.server(node)).await;
        for key in (0..12).map(|number| format!("k{number}")) {
            let stored = load::read(&cluster.any().s3(), &key).await.unwrap();
            let file = std::fs::read(files.path().join(&key)).unwrap();
            assert!(file == stored.unwrap().bytes(), "{key} of node {node}");
        }
    }
}
