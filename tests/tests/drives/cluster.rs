//! Packs on three nodes.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::DriveId;
use minikv_checks::PackRows;
use minikv_node::drives::DriveCondition;
use minikv_sim::{MountHealth, Poller, run};
use minikv_tests::cluster::drive_audit::{compare, flush, restore_if_all_failed, settle};
use minikv_tests::cluster::drives::empty_drive;
use minikv_tests::cluster::nodes::fixed_limits;
use minikv_tests::cluster::objects::content;
use minikv_tests::cluster::three_nodes::{LARGE, ThreeNodes};
use minikv_tests::invariants::packs::{PackDemands, fragment_files};

const COMPLETE: PackDemands = PackDemands::Complete { node_failures: 1 };

/// Three nodes with one drive each, and a packed object `a`.
async fn packed(seed: u64) -> ThreeNodes {
    let (mut limits, hour) = (fixed_limits(), Duration::from_secs(3600));
    (
        limits.scrub_every,
        limits.packs.check_every,
        limits.packs.rebuild_after,
    ) = (hour, hour, hour);
    let cluster = ThreeNodes::with_drives(seed, limits, 1).await;
    cluster.put(1, "a", LARGE).await;
    flush(&cluster.nodes, 1).await.unwrap();
    settle(&cluster.nodes, COMPLETE).await.unwrap();
    cluster
}

/// Starts node 4 with a copy of this node's drive.
async fn join_with_the_drive_of(cluster: &ThreeNodes, node: u64) {
    let nodes = &cluster.nodes;
    let drive = nodes.drives(node, |drives| drives.disks()[0].after_kill());
    assert_eq!(nodes.join(), 4);
    nodes.crash(4, None);
    nodes.drives(4, |drives| drives.swap(0, drive));
    nodes.start(4);
    let is_ready = || nodes.running(4).is_some_and(|node| node.ready().is_ok());
    cluster
        .until("node 4 is ready", Duration::from_secs(60), is_ready)
        .await;
}

/// The hedged read is loading the drive map, under the node's lock, when the direct read fails.
#[test]
fn failed_read_does_not_wait_for_its_own_hedged_read() {
    run(1, async {
        let cluster = packed(1).await;
        let (node, mut rows) = (cluster.node(1), PackRows::default());
        for node in 1..=3 {
            rows.collect(&cluster.node(node).kv()).unwrap();
        }
        let kv = node.kv();
        let (drives, mut pack) = (&kv.router().drives, rows.packs.remove(0));
        let mut own_slot = 0;
        for (number, slot) in pack.row.slots.iter_mut().enumerate() {
            let file = slot.current.as_mut().unwrap();
            if drives.local(DriveId(file.drive)).is_some() {
                (own_slot, file.nonce) = (number, !file.nonce);
            } else {
                file.drive = !file.drive;
            }
        }
        cluster.isolate(1);
        let slow = MountHealth::Slow(Duration::from_secs(2));
        cluster.nodes.drives(1, |drives| drives.set_health(0, slow));
        let read = drives.read_blocks(&pack, own_slot, 0..1);
        let read = clock::timeout(Duration::from_secs(120), read).await;
        assert!(read.expect("the read hangs").is_err());
    });
}

#[test]
#[ignore = "slow"]
fn replacement_node_takes_over_the_drives_without_a_rebuild() {
    run(1, async {
        let cluster = packed(1).await;
        let nodes = &cluster.nodes;
        let files = |node| nodes.drives(node, |drives| fragment_files(&drives.disks()[0]));
        nodes.crash(3, None);
        clock::sleep(Duration::from_secs(10)).await;
        let removed = nodes.command(1, |node| async move { node.remove(3, true).await });
        removed.await.unwrap().unwrap();
        nodes.mark_removed(3);
        join_with_the_drive_of(&cluster, 3).await;
        clock::sleep(Duration::from_secs(30)).await;

        let status = nodes.command(1, |node| async move { node.drives().status().await });
        let status = status.await.unwrap().unwrap();
        let drives = status
            .drives
            .iter()
            .filter(|drive| drive.condition == DriveCondition::Online);
        assert_eq!(
            drives.map(|drive| drive.node).sum::<u64>(),
            1 + 2 + 4,
            "{status:#?}"
        );
        assert_eq!((status.degraded_bytes, files(4)), (0, files(3)));
        assert_eq!(cluster.get(4, "a").await, content(LARGE));
    });
}

#[test]
#[ignore = "slow"]
fn every_node_reports_the_progress_and_the_end_of_a_rebuild() {
    run(1, async {
        let cluster = packed(1).await;
        let nodes = &cluster.nodes;
        for n in 0..40 {
            cluster.put(1, &n.to_string(), LARGE).await;
        }
        flush(nodes, 1).await.unwrap();
        settle(nodes, COMPLETE).await.unwrap();
        nodes.drives(3, |drives| {
            drives.swap(0, empty_drive(3));
            drives.set_health(0, MountHealth::Slow(Duration::from_millis(200)));
        });
        clock::sleep(Duration::from_secs(30)).await;
        let replaced = nodes.command(3, |node| async move { restore_if_all_failed(&node).await });
        assert!(replaced.await.unwrap().unwrap());

        let estimates = || async move {
            let mut estimates = Vec::new();
            for node in 1..=3 {
                let overview =
                    nodes.command(node, |node| async move { node.drives().overview().await });
                estimates.push(overview.await.unwrap().unwrap().rebuild);
            }
            estimates
        };
        let has_progress = || async move {
            estimates().await.into_iter().all(|estimate| {
                estimate.is_some_and(|one| one.done_bytes > 0 && one.seconds_left > Some(0))
            })
        };
        let poller = Poller::within_secs(60);
        poller
            .until_async("all nodes report progress", has_progress)
            .await;
        settle(nodes, COMPLETE).await.unwrap();
        assert_eq!(estimates().await, [None, None, None]);
    });
}

#[test]
#[ignore = "slow"]
fn clone_on_another_node_is_not_used() {
    run(2, async {
        let cluster = packed(2).await;
        let nodes = &cluster.nodes;
        join_with_the_drive_of(&cluster, 3).await;
        clock::sleep(Duration::from_secs(10)).await;
        let clone = nodes.drives(4, |drives| drives.disks().remove(0));
        let files = fragment_files(&clone);
        // The owner's drive gains a pack that the clone lacks, and loses the one that it has.
        cluster.put(1, "a", LARGE + 5).await;
        flush(nodes, 1).await.unwrap();
        clock::sleep(Duration::from_secs(40)).await;
        let scrubbed = nodes.command(4, |node| async move { node.drives().scrub_now().await });
        assert_eq!(scrubbed.await.unwrap().unwrap(), (0, Vec::new()));
        assert_eq!(fragment_files(&clone), files);
        assert_eq!(cluster.get(4, "a").await, content(LARGE + 5));
    });
}

#[test]
#[ignore = "slow"]
fn lagging_node_deletes_no_fragment() {
    run(3, async {
        let cluster = packed(3).await;
        let (nodes, key) = (&cluster.nodes, cluster.key_in(1, "b"));
        let (leader, [lagging, _]) = cluster.roles(1);
        cluster.slow_fsyncs(lagging, Duration::from_secs(1));
        cluster.put(leader, &key, LARGE).await;
        let files = || nodes.drives(lagging, |drives| fragment_files(&drives.disks()[0]));
        let is_written = || {
            files()
                .iter()
                .filter(|(path, _)| path.starts_with("/fragments"))
                .count()
                == 2
        };
        cluster
            .until(
                "the fragment is written",
                Duration::from_secs(30),
                is_written,
            )
            .await;
        // The node has not applied the entry that placed the file.
        let scrubbed = nodes.command(
            lagging,
            |node| async move { node.drives().scrub_now().await },
        );
        scrubbed.await.unwrap().unwrap();
        assert!(is_written());
        let status = nodes.command(lagging, |node| async move { node.drives().status().await });
        assert_eq!(status.await.unwrap().unwrap().orphan_bytes, 0);
        assert_eq!(compare(nodes, PackDemands::Readable), [""; 0]);
    });
}

#[test]
#[ignore = "slow"]
fn old_data_directories_on_all_nodes_delete_no_newer_fragment() {
    run(4, async {
        let cluster = packed(4).await;
        let nodes = &cluster.nodes;
        let restart = async |is_rolled_back: bool| {
            (1..=3).for_each(|node| nodes.crash(node, None));
            for node in 1..=3 {
                assert!(!is_rolled_back || nodes.restore_disk(node));
                nodes.start(node);
            }
            clock::sleep(Duration::from_secs(20)).await;
        };
        let write = async |name: &str, count: u64| {
            for n in 0..count {
                cluster
                    .put(1, &cluster.key_in(1, &format!("{name}{n}")), LARGE)
                    .await;
            }
            flush(nodes, 1).await.unwrap();
        };
        let files = |node| nodes.drives(node, |drives| fragment_files(&drives.disks()[0]));
        restart(false).await;
        write("lost", 4).await;
        settle(nodes, COMPLETE).await.unwrap();
        let before = [1, 2, 3].map(files);

        restart(true).await;
        // The files stay protected after the group has reused their indexes.
        write("later", 8).await;
        restart(false).await;
        for (node, before) in (1..).zip(before) {
            assert!(
                before.iter().all(|file| files(node).contains(file)),
                "node {node}"
            );
        }
        assert_eq!(cluster.get(1, "a").await, content(LARGE));
        let status = nodes.command(1, |node| async move { node.drives().status().await });
        assert!(status.await.unwrap().unwrap().orphan_bytes > 0);
    });
}
