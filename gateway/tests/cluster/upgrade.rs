//! Upgrades one node at a time to the next version of minikv, under client load.

use std::time::Duration;

use super::load::{GOES_ON, Load};
use super::world::{Cluster, set, setup};

/// See `serve::node_options`. Only test builds support it.
const NEXT_VERSION: &str = "TEST_NEXT_CLUSTER_VERSION";

/// Shuts a node down cleanly and starts another build on its disk.
async fn exchange(cluster: &mut Cluster, load: &Load, node: usize, is_next: bool) {
    let old = cluster.servers[node].take().unwrap();
    match is_next {
        true => set(&mut cluster.setups[node], NEXT_VERSION, "1"),
        false => cluster.setups[node]
            .settings
            .retain(|(name, _)| name != NEXT_VERSION),
    }
    let restart = async {
        old.terminate().unwrap();
        let ended = old.ended(Duration::from_secs(30)).await.unwrap();
        assert!(ended.success(), "{ended}");
        cluster.setups[node].start().await.unwrap()
    };
    let others = [(node + 1) % 3, (node + 2) % 3];
    let (seen, back) = load.during(cluster, &others, restart).await;
    cluster.servers[node] = Some(back);
    // An outage shows as 503s. Without them, a gap only means that the unoptimized nodes lack CPU.
    assert!(
        seen.iter()
            .all(|seen| seen.refused == 0 || seen.gap < GOES_ON),
        "{seen:?}"
    );
}

/// Until the operator finalizes the upgrade, a node may go back to the old version. After that, the
/// old version is rejected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_upgrade_can_be_rolled_back_until_finalized() {
    let mut cluster = Cluster::start_with(|_, data_dir| {
        let mut setup = setup(data_dir);
        // Ignores `MINIKV_BINARY`, because only a test build can act as the next version.
        setup.binary = env!("CARGO_BIN_EXE_minikv").into();
        setup
    })
    .await;
    let load = Load::begin(&cluster).await;
    let upgraded = |cluster: &Cluster| cluster.any().command(&["cluster", "upgrade"]);
    let before = upgraded(&cluster).unwrap()["cluster_version"].as_u64();
    for node in [0, 1] {
        exchange(&mut cluster, &load, node, true).await;
    }
    let refused = upgraded(&cluster).unwrap_err();
    assert!(refused.contains("node 3"), "{refused}");
    exchange(&mut cluster, &load, 1, false).await;
    for node in [1, 2] {
        exchange(&mut cluster, &load, node, true).await;
    }
    let after = upgraded(&cluster).unwrap()["cluster_version"].as_u64();
    assert_eq!(after, before.map(|version| version + 1));
    load.verify(&cluster).await;

    cluster.kill(2);
    cluster.setups[2]
        .settings
        .retain(|(name, _)| name != NEXT_VERSION);
    let refused = cluster.setups[2].start().await.err().unwrap();
    assert!(refused.contains("newer minikv"), "{refused}");
    set(&mut cluster.setups[2], NEXT_VERSION, "1");
    cluster.restart(2).await;
    load.verify(&cluster).await;
}
