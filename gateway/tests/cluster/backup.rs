//! All machines of a cluster are lost, and only its backup remains.

use std::process::Command;

use minikv_tests::load::LoadHistory;

use super::world::{Cluster, fill, setup, verify};

/// The backup is taken while the first node is down, so its rows list missing copies.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn cluster_backup_restores_to_a_new_cluster() {
    let vault = tempfile::tempdir().unwrap();
    let known = LoadHistory::default();
    let mut old = Cluster::start().await;
    known.create_bucket(&old.any().s3()).await.unwrap();
    old.kill(0);
    fill(old.any(), &known, 0).await;
    let backup = ["backup", vault.path().to_str().unwrap()];
    old.any().command(&backup).unwrap();
    drop(old);

    let mut new = Cluster::start_with(move |number, data_dir| {
        let setup = setup(data_dir);
        if number == 0 {
            let mut restore = Command::new(&setup.binary);
            restore.arg("restore").arg(vault.path());
            restore.arg("--data-dir").arg(&setup.data_dir);
            let restored = restore.output().unwrap();
            assert!(restored.status.success(), "{restored:?}");
        }
        setup
    })
    .await;
    new.equal().await;
    new.kill(0);
    fill(new.any(), &known, 12).await;
    verify(&known, new.any()).await;
}
