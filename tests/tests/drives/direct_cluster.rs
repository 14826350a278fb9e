//! Large bodies that nodes and gateways write straight to the drives of three nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::ids::StageId;
use minikv_checks::PackRows;
use minikv_cluster::kv::{Conditions, KvError, NewContent, NewVersion};
use minikv_node::drives::SchemeChoice;
use minikv_node::{GatewayTokens, Node};
use minikv_proto::append::Piece;
use minikv_proto::drive::FragmentFile;
use minikv_sim::{Scope, run};
use minikv_storage::drive::SlotBlocks;
use minikv_storage::erasure::Scheme;
use minikv_tests::cluster::drive_audit::{compare, flush, settle};
use minikv_tests::cluster::nodes::fixed_limits;
use minikv_tests::cluster::three_nodes::ThreeNodes;
use minikv_tests::invariants::packs::{PackDemands, fragment_files};

use super::machine::content;
use crate::members::gateways::Gateway;

const COMPLETE: PackDemands = PackDemands::Complete { node_failures: 1 };
const LEN: u64 = 100_000;

/// Three nodes with one drive each.
async fn start(seed: u64) -> ThreeNodes {
    let (mut limits, hour) = (fixed_limits(), Duration::from_secs(3600));
    (limits.packs.pack_after, limits.packs.rebuild_after) = (hour, hour);
    limits.packs.pack_bytes = 16 << 20;
    let cluster = ThreeNodes::with_drives(seed, limits, 1).await;
    clock::sleep(Duration::from_secs(6)).await;
    flush(&cluster.nodes, 1).await.unwrap();
    cluster
}

fn access(cluster: &ThreeNodes, node: u64) -> (Arc<Node>, Scope) {
    (cluster.node(node), cluster.nodes.access(node).unwrap().1)
}

/// Writes object `n`, and calls `midway` when half of it is on the drives.
async fn put(
    cluster: &ThreeNodes,
    (node, scope): (Arc<Node>, Scope),
    (key, n): (&str, u64),
    midway: impl FnOnce() + Send + 'static,
) -> Result<(), KvError> {
    let (kv, bucket, key) = (
        node.kv(),
        cluster.bucket.clone(),
        Bytes::from(key.to_owned()),
    );
    let put = scope.enter(async move {
        let (mut body, any) = (content(n, LEN), Conditions::default());
        let mut stage = kv
            .open_direct_stage(&bucket, key.clone(), Some(LEN), &any)
            .await?;
        stage.write(body.split_to(LEN as usize / 2)).await?;
        clock::sleep(Duration::from_millis(500)).await;
        midway();
        clock::sleep(Duration::from_secs(4)).await;
        stage.write(body).await?;
        let staged = NewContent::Staged(stage.finish().await?);
        let new = NewVersion {
            size: LEN,
            ..NewVersion::default()
        };
        kv.put(&bucket, key, new, staged, any).await.map(drop)
    });
    put.await.unwrap()
}

fn counts(node: &Node) -> (u64, u64) {
    let counts = node.drives().direct_write_counts();
    (counts.bytes, counts.fallbacks)
}

#[test]
fn every_node_and_a_gateway_write_straight_to_the_drives() {
    run(1, async {
        let cluster = start(1).await;
        for node in 1..=3 {
            let valid = [1].into();
            cluster
                .node(node)
                .set_gateway_tokens(GatewayTokens { valid, next: 2 });
        }
        let gateway = Gateway::join(&cluster.net, 1).await;
        let is_ready = || gateway.node.ready().is_ok() && gateway.node.drives().has_drives();
        cluster
            .until("the gateway serves", Duration::from_secs(30), is_ready)
            .await;
        let writers = (1..=3).map(|node| access(&cluster, node));
        let writers = writers.chain([(gateway.node.clone(), gateway.scope.clone())]);
        for (n, writer) in (1..).zip(writers) {
            let key = format!("k{n}");
            put(&cluster, writer.clone(), (&key, n), || ())
                .await
                .unwrap();
            assert_eq!(counts(&writer.0), (LEN, 0), "writer {n}");
        }
        assert_eq!(compare(&cluster.nodes, COMPLETE), [""; 0]);
        cluster.nodes.crash(2, None);
        clock::sleep(Duration::from_secs(5)).await;
        for n in 1..=4 {
            assert!(cluster.get(1, &format!("k{n}")).await == content(n, LEN));
        }
    });
}

#[test]
#[ignore = "slow"]
fn upload_survives_the_loss_of_the_leader_and_its_drive() {
    run(2, async {
        let cluster = start(2).await;
        let (key, (leader, [writer, other])) = (cluster.key_in(1, "a"), cluster.roles(1));
        let nodes = cluster.nodes.clone();
        let crash = move || nodes.crash(leader, None);
        put(&cluster, access(&cluster, writer), (&key, 1), crash)
            .await
            .unwrap();
        assert_eq!(counts(&cluster.node(writer)), (0, 1));
        assert!(cluster.get(other, &key).await == content(1, LEN));
        cluster.nodes.start(leader);
        settle(&cluster.nodes, COMPLETE).await.unwrap();
    });
}

/// With 1+2, two files do not show that the pack has lost no run, so a new leader waits for the third.
#[test]
#[ignore = "slow"]
fn pack_is_rebuilt_without_waiting_for_the_drive_of_a_removed_node() {
    run(5, async {
        let cluster = start(5).await;
        let nodes = &cluster.nodes;
        let choice = SchemeChoice::Fixed(Scheme::new(1, 2).unwrap());
        let set = nodes.command(1, move |node| async move {
            node.drives().set_scheme(choice).await
        });
        set.await.unwrap().unwrap();
        put(&cluster, access(&cluster, 1), ("a", 1), || ())
            .await
            .unwrap();
        assert_eq!(counts(&cluster.node(1)), (LEN, 0));

        (1..=3).for_each(|node| nodes.crash(node, None));
        (1..=2).for_each(|node| nodes.start(node));
        clock::sleep(Duration::from_secs(20)).await;
        let removed = nodes.command(1, |node| async move { node.remove(3, true).await });
        removed.await.unwrap().unwrap();
        nodes.mark_removed(3);
        assert_eq!(nodes.join(), 4);
        clock::sleep(Duration::from_secs(30)).await;
        settle(nodes, COMPLETE).await.unwrap();
        assert!(cluster.get(4, "a").await == content(1, LEN));
    });
}

#[test]
#[ignore = "slow"]
fn gateway_cannot_append_without_the_lease() {
    run(3, async {
        let cluster = start(3).await;
        put(&cluster, access(&cluster, 1), ("a", 1), || ())
            .await
            .unwrap();
        let mut rows = PackRows::default();
        (1..=3).for_each(|node| rows.collect(&cluster.node(node).kv()).unwrap());
        let (pack, ended) = (&rows.packs[0], rows.extents[0].run.stage);
        let files = || {
            cluster
                .nodes
                .drives(1, |drives| fragment_files(&drives.disks()[0]))
        };
        let before = files();
        let mut own = pack.live_files();
        let (drive, name) = own
            .find(|(_, name)| before[0].0.ends_with(name.to_string()))
            .unwrap();
        let mut block = vec![0; 4096];
        let checksums = SlotBlocks {
            pack: pack.id,
            slot: name.slot,
            block_bytes: 4096,
        };
        checksums.stamp(pack.file_len(), &mut block);
        let invented = StageId { index: 1, ..ended };
        let piece = Piece {
            file: Some(FragmentFile {
                drive: drive.0,
                vshard: name.vshard.0.into(),
                name: name.to_string(),
            }),
            stage: Some(invented.to_row()),
            start: pack.file_len(),
            offset: pack.file_len(),
            expected_end: 0,
            last: true,
            bytes: block.into(),
        };
        let send = |node: Arc<Node>| async move { node.drives().append(piece, true).await };
        let written = cluster.nodes.command(1, send).await.unwrap();
        assert!(written.error.contains("no lease"), "{written:?}");
        assert_eq!(files(), before);
    });
}

#[test]
#[ignore = "slow"]
fn old_data_directories_on_all_nodes_truncate_no_newer_run() {
    run(4, async {
        let cluster = start(4).await;
        let nodes = &cluster.nodes;
        let restart = async |is_rolled_back: bool| {
            (1..=3).for_each(|node| nodes.crash(node, None));
            for node in 1..=3 {
                assert!(!is_rolled_back || nodes.restore_disk(node));
                nodes.start(node);
            }
            clock::sleep(Duration::from_secs(20)).await;
        };
        let files = |node| nodes.drives(node, |drives| fragment_files(&drives.disks()[0]));
        let create = cluster
            .node(1)
            .kv()
            .change_bucket("bucket", |bucket| {
                bucket.versioning = minikv_cluster::kv::Versioning::Enabled;
            })
            .await;
        create.unwrap();
        put(&cluster, access(&cluster, 1), ("a", 1), || ())
            .await
            .unwrap();
        restart(false).await;
        put(&cluster, access(&cluster, 1), ("a", 2), || ())
            .await
            .unwrap();
        let before = [1, 2, 3].map(files);
        assert!(before.iter().all(|files| files.len() == 1), "{before:?}");

        restart(true).await;
        put(&cluster, access(&cluster, 1), ("a", 3), || ())
            .await
            .unwrap();
        clock::sleep(Duration::from_secs(70)).await;
        for (node, before) in (1..).zip(before) {
            assert!(files(node).contains(&before[0]), "node {node}");
        }
        let status = nodes.command(1, |node| async move { node.drives().status().await });
        assert!(status.await.unwrap().unwrap().orphan_bytes > 0);
    });
}
