//! The life of packed data on one simulated node and on three.
//!
//! Elsewhere: faults, and checks of the disks themselves (the simulations of minikv-tests).
#![allow(clippy::unwrap_used)]

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::types::{Bucket, Conditions, VersionSelector};
use minikv_drives::{DriveCondition, ErasureStatus, FlushMark, SchemeChoice};
use minikv_sim::{Poller, SimMounts, run};

use super::cluster::Nodes;
use super::simulated;
use super::single_node::{get, make_bucket, put};
use crate::{Node, NodeOptions};

pub(crate) const OBJECTS: u64 = 30;

pub(crate) fn with_drives(options: &mut NodeOptions, count: usize) {
    options.drives.paths = (1..=count)
        .map(|n| PathBuf::from(format!("/mnt/d{n}")))
        .collect();
    options.limits.packs.block_bytes = 512;
    options.limits.packs.cell_blocks = 8;
}

pub(crate) fn content(n: u64) -> Bytes {
    let words = (0..1300 + n * 777).map(|at| (at ^ n << 20).wrapping_mul(0x9e37_79b9) as u32);
    words.flat_map(u32::to_le_bytes).collect()
}

pub(crate) async fn fill(node: &Node) -> Bucket {
    let bucket = make_bucket(&node.kv(), "b").await;
    for n in 0..OBJECTS {
        put(&node.kv(), &bucket, &format!("key-{n}"), content(n)).await;
    }
    bucket
}

pub(crate) async fn read_all(node: &Node, bucket: &Bucket) {
    for n in 0..OBJECTS {
        assert!(
            get(&node.kv(), bucket, &format!("key-{n}")).await == content(n),
            "key-{n}"
        );
    }
}

pub(crate) async fn flush(node: &Node) {
    let mut mark = FlushMark::default();
    for _ in 0..100 {
        let progress = node.drives().flush(mark).await.unwrap();
        if progress.is_done {
            return;
        }
        mark = progress.mark;
        clock::sleep(Duration::from_millis(300)).await;
    }
    panic!("the flush did not finish: {:#?}", node.status().await.jobs);
}

pub(crate) async fn wait_for(
    node: &Node,
    is_reached: impl Fn(&ErasureStatus) -> bool,
) -> ErasureStatus {
    let reached = Poller::within_secs(90)
        .every_ms(1000)
        .try_until_async(|| async {
            let status = node.drives().status().await.unwrap();
            if is_reached(&status) {
                return Ok(status);
            }
            Err(format!("{status:#?}"))
        });
    match reached.await {
        Ok(status) => status,
        Err(status) => panic!("{status}\n{:#?}", node.status().await.jobs),
    }
}

pub(crate) async fn six_drives(seed: u64) -> (SimMounts, Arc<Node>) {
    let (machine, mut options) = (SimMounts::new(simulated::disk(seed)), simulated::options());
    with_drives(&mut options, 6);
    for (n, path) in (1..).zip(&options.drives.paths) {
        machine.mount(path, simulated::disk(seed + n)).unwrap();
    }
    let node = Node::start(machine.env(), options).await.unwrap();
    (machine, node)
}

pub(crate) fn fragment_files(machine: &SimMounts) -> usize {
    let files = machine
        .mounts()
        .into_iter()
        .flat_map(|(_, disk)| disk.files());
    files
        .filter(|(path, _)| path.starts_with("/fragments"))
        .count()
}

#[test]
fn packed_objects_survive_two_wiped_drives_and_are_rebuilt() {
    run(1, async {
        let (machine, node) = six_drives(1).await;
        let bucket = fill(&node).await;
        flush(&node).await;
        let status = wait_for(&node, |_| true).await;
        assert_eq!(status.scheme.unwrap().to_string(), "4+2");
        assert_eq!((status.loose_bytes, status.drive_tolerance), (0, 2));
        clock::sleep(Duration::from_secs(5)).await;
        assert_eq!(node.status().await.log_live_bytes, 0);
        read_all(&node, &bucket).await;

        for path in ["/mnt/d2", "/mnt/d5"] {
            machine.wipe(path).unwrap();
        }
        let status = wait_for(&node, |status| status.drive_tolerance == 0).await;
        read_all(&node, &bucket).await;
        let offline = status
            .drives
            .iter()
            .filter(|drive| drive.condition == DriveCondition::Offline);
        for drive in offline {
            let path = Path::new(&drive.path);
            node.drives()
                .replace(drive.number.unwrap(), path, false)
                .await
                .unwrap();
        }
        wait_for(&node, |status| {
            status.drive_tolerance == 2 && status.drives.len() == 6
        })
        .await;

        for path in ["/mnt/d1", "/mnt/d3"] {
            machine.wipe(path).unwrap();
        }
        wait_for(&node, |status| status.drive_tolerance == 0).await;
        read_all(&node, &bucket).await;
    });
}

#[test]
#[ignore = "slow"]
fn converted_and_deleted_packs_leave_no_files() {
    run(2, async {
        let (machine, node) = six_drives(2).await;
        let bucket = fill(&node).await;
        flush(&node).await;
        let choice = SchemeChoice::Fixed("2+1".parse().unwrap());
        node.drives().set_scheme(choice).await.unwrap();
        let status = wait_for(&node, |status| status.converting_bytes == 0).await;
        assert_eq!(status.drive_tolerance, 1);
        node.drives().drain(3).await.unwrap();
        wait_for(&node, |status| {
            status.drives[2].condition == DriveCondition::Drained
        })
        .await;
        read_all(&node, &bucket).await;

        for n in 0..OBJECTS {
            let (kv, key) = (node.kv(), format!("key-{n}").into());
            kv.delete(
                &bucket,
                key,
                VersionSelector::Current,
                Conditions::default(),
            )
            .await
            .unwrap();
        }
        wait_for(&node, |status| {
            status.packs == 0 && fragment_files(&machine) == 0
        })
        .await;
    });
}

#[test]
#[ignore = "slow"]
fn three_nodes_spread_packs_so_that_one_may_fail() {
    run(3, async {
        let nodes = Nodes::start(3, 3, |_| {}, |options| with_drives(options, 3)).await;
        let bucket = fill(nodes.node(2)).await;
        wait_for(nodes.node(3), |status| {
            status.drives.iter().all(|drive| drive.number.is_some())
        })
        .await;
        flush(nodes.node(3)).await;
        let status = wait_for(nodes.node(1), |_| true).await;
        assert_eq!(status.scheme.unwrap().to_string(), "6+3");
        assert_eq!((status.loose_bytes, status.node_tolerance), (0, 1));
        clock::sleep(Duration::from_secs(5)).await;
        for node in 1..=3 {
            assert_eq!(
                minikv_checks::unsettled_storage(&nodes.node(node).kv(), &[]).unwrap(),
                Vec::<String>::new()
            );
            read_all(nodes.node(node), &bucket).await;
        }
    });
}
