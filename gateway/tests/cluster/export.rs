//! Exports plain files from the disk of one node, without the other nodes.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use minikv_tests::Poller;
use minikv_tests::load::{self, BUCKET, LoadHistory};

use super::world::{Cluster, fill, set, setup, verify};
use crate::process::text;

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

/// Every node is stopped, so that each export can read all drives.
async fn export_from_five_nodes(has_drives: bool) {
    let known = LoadHistory::default();
    let mut cluster = Cluster::start_with(move |_, data_dir| {
        let drive = data_dir.with_extension("drive");
        let mut setup = setup(data_dir);
        if has_drives {
            set(&mut setup, "MINIKV_DRIVES", drive.to_str().unwrap());
            set(&mut setup, "MINIKV_STORE_PACK_AFTER_SECONDS", "1");
        }
        setup
    })
    .await;
    cluster.grow().await;
    cluster.grow().await;
    cluster.any().command(&["rebalance", "--yes"]).unwrap();
    cluster.whole().await;
    known.create_bucket(&cluster.any().s3()).await.unwrap();
    fill(cluster.any(), &known, 0).await;
    let mut objects = BTreeMap::new();
    for key in (0..12).map(|number| format!("k{number}")) {
        let stored = load::read(&cluster.any().s3(), &key).await.unwrap();
        objects.insert(key, stored.unwrap().bytes().to_vec());
    }
    if has_drives {
        Poller::within_secs(90)
            .every_ms(500)
            .until("the objects are packed", || {
                let status = cluster.any().command(&["erasure", "status"])?;
                (status["loose_bytes"] == 0)
                    .then_some(())
                    .ok_or(status.to_string())
            })
            .await;
    }
    (0..5).for_each(|node| cluster.kill(node));

    let drives = cluster.setups.iter();
    let drives = drives.map(|setup| format!("{}.drive", setup.data_dir.display()));
    let drives = Vec::from_iter(drives).join(",");
    let (mut copies, mut unnamed) = (BTreeMap::<String, usize>::new(), 0);
    for setup in &cluster.setups {
        // A diverged replica does not start in a server, but must be exported.
        fs::write(setup.data_dir.join("diverged-g1"), "").unwrap();
        let files = tempfile::tempdir().unwrap();
        let export = |bucket: &str| {
            let mut export = Command::new(&setup.binary);
            export.args(["export", bucket]).arg(files.path());
            export.args(["--stopped", "--data-dir"]);
            export.arg(&setup.data_dir);
            if has_drives {
                export.args(["--drives", &drives]);
            }
            let done = export.output().unwrap();
            (done.status.code(), text(&done.stdout) + &text(&done.stderr))
        };
        let (mut code, mut said) = export(BUCKET);
        if said.contains("lacks group 0") {
            unnamed += 1;
            let (before, _) = said.split_once(", such as k").expect(&said);
            (code, said) = export(&before[before.rfind('@').unwrap()..]);
        }
        assert!(
            code == Some(1) && said.contains("(partial)") && said.contains("export is partial"),
            "{said}"
        );
        assert!(!said.contains("could not be read"), "{said}");
        for file in fs::read_dir(files.path()).unwrap().map(Result::unwrap) {
            let key = file.file_name().into_string().unwrap();
            assert!(fs::read(file.path()).unwrap() == objects[&key], "{key}");
            *copies.entry(key).or_default() += 1;
        }
    }
    assert!(unnamed > 0);
    // An acknowledged write is on a majority of its three replicas.
    let is_saved = |key| copies.get(key) >= Some(&2);
    assert!(objects.keys().all(is_saved), "{copies:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_lacks_groups_exports_its_objects_and_says_that_this_is_partial() {
    export_from_five_nodes(false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn partial_export_reads_packed_objects_without_group_0() {
    export_from_five_nodes(true).await;
}
