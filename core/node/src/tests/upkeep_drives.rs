//! `verify` and `repair` on a simulated node with packed data.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use minikv_base::env::clock;
use minikv_base::env::disk::Disk;
use minikv_base::types::{Bucket, VersionSelector};
use minikv_sim::{SimDisk, SimMounts, run};

use super::backup_drives::pack_all;
use super::cluster::Nodes;
use super::drives::{OBJECTS, fill, fragment_files, read_all, six_drives, wait_for, with_drives};
use crate::{Node, Upkeep, UpkeepReport};

pub(crate) async fn finish(node: &Arc<Node>, what: Upkeep) -> UpkeepReport {
    let mut report = node.begin_upkeep(what);
    while report.running {
        clock::sleep(Duration::from_millis(100)).await;
        report = node.upkeep(what).unwrap();
    }
    assert_eq!(report.error, None);
    report
}

/// The objects of `fill` that a client cannot read.
pub(crate) async fn unreadable(node: &Node, bucket: &Bucket) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for key in (0..OBJECTS).map(|n| format!("key-{n}")) {
        let kv = node.kv();
        let version = kv
            .head(bucket, key.as_bytes(), &VersionSelector::Current)
            .await;
        let version = version.unwrap().unwrap();
        let content = kv.content(&version, 0..version.new.size);
        if content.try_collect::<Vec<_>>().await.is_err() {
            names.insert(format!("b/{key}"));
        }
    }
    names
}

pub(crate) fn named(report: &UpkeepReport) -> BTreeSet<String> {
    report
        .damage
        .iter()
        .filter_map(|damage| damage.object.clone())
        .collect()
}

async fn packed_store(seed: u64) -> (SimMounts, Arc<Node>, Bucket) {
    let (machine, node) = six_drives(seed).await;
    let bucket = fill(&node).await;
    pack_all(&node).await;
    (machine, node, bucket)
}

/// The files of the largest pack, by slot.
fn largest_pack(machine: &SimMounts) -> Vec<(SimDisk, PathBuf)> {
    let mut files = Vec::new();
    for (_, disk) in machine.mounts() {
        let fragments = disk
            .files()
            .into_iter()
            .filter(|(path, _)| path.starts_with("/fragments"));
        let (path, _) = fragments.max_by_key(|(_, len)| *len).unwrap();
        files.push((disk, path));
    }
    files.sort_by_key(|(_, path)| path.clone());
    files
}

#[test]
#[ignore = "slow"]
fn packed_objects_are_not_damaged_because_their_frames_are_gone() {
    run(1, async {
        let nodes = Nodes::start(1, 3, |_| {}, |options| with_drives(options, 1)).await;
        let (node, bucket) = (nodes.node(2), fill(nodes.node(1)).await);
        wait_for(node, |status| {
            status.drives.iter().all(|drive| drive.number.is_some())
        })
        .await;
        pack_all(node).await;
        let on_drive = wait_for(node, |_| true).await.fragment_bytes / 3;
        for what in [Upkeep::Verify, Upkeep::VerifyDeep, Upkeep::Repair] {
            let report = finish(node, what).await;
            assert_eq!(
                (report.objects, report.damage, report.waits),
                (OBJECTS, vec![], vec![])
            );
            assert_eq!(report.read_bytes >= on_drive, what != Upkeep::Verify);
        }
        clock::sleep(Duration::from_secs(5)).await;
        assert_eq!(node.status().await.log_live_bytes, 0, "no frame came back");
        read_all(node, &bucket).await;
    });
}

#[test]
fn repair_rebuilds_missing_and_corrupt_fragments() {
    run(2, async {
        let (machine, node, bucket) = packed_store(2).await;
        let files = largest_pack(&machine);
        files[0].0.remove(&files[0].1).unwrap();
        let report = finish(&node, Upkeep::Verify).await;
        assert_eq!(report.damage.len(), 1, "{report:#?}");
        assert!(report.damage[0].what.contains("is missing"), "{report:#?}");
        wait_for(&node, |status| status.degraded_bytes == 0).await;

        for (disk, path) in [&files[1], &files[5]] {
            disk.flip_bit(path, 700, 1).unwrap();
        }
        let report = finish(&node, Upkeep::Repair).await;
        let found: Vec<_> = report
            .damage
            .iter()
            .map(|damage| (damage.repaired, &damage.object))
            .collect();
        assert_eq!(found, [(true, &None); 2], "{report:#?}");
        assert_eq!(finish(&node, Upkeep::VerifyDeep).await.damage, []);
        for (disk, path) in &files[2..4] {
            disk.flip_bit(path, 700, 1).unwrap();
        }
        read_all(&node, &bucket).await;
    });
}

#[test]
#[ignore = "slow"]
fn offline_drives_are_reported_and_nothing_is_given_up() {
    run(3, async {
        let (machine, node, bucket) = packed_store(3).await;
        let (files, paths) = (fragment_files(&machine), ["/mnt/d1", "/mnt/d3", "/mnt/d6"]);
        let mut disks: Vec<_> = paths[..2]
            .iter()
            .map(|path| machine.unmount(path).unwrap())
            .collect();
        let report = finish(&node, Upkeep::VerifyDeep).await;
        assert_eq!(
            (report.damage.len(), named(&report).len()),
            (2, 0),
            "{report:#?}"
        );

        disks.push(machine.unmount(paths[2]).unwrap());
        let report = finish(&node, Upkeep::Repair).await;
        assert!(!named(&report).is_empty());
        assert_eq!(named(&report), unreadable(&node, &bucket).await);
        for damage in &report.damage {
            let fix = damage.fix.as_ref().unwrap();
            assert!(
                fix.contains("reconnect") && !fix.contains("delete"),
                "{damage:?}"
            );
        }

        for (path, disk) in paths.iter().zip(disks) {
            machine.mount(path, disk).unwrap();
        }
        wait_for(&node, |status| status.drive_tolerance == 2).await;
        assert_eq!(finish(&node, Upkeep::VerifyDeep).await.damage, []);
        assert_eq!(fragment_files(&machine), files);
        read_all(&node, &bucket).await;
    });
}

#[test]
#[ignore = "slow"]
fn object_is_named_only_if_the_same_block_is_corrupt_in_too_many_fragments() {
    run(4, async {
        let (machine, node, bucket) = packed_store(4).await;
        for (block, (disk, path)) in (0..3).zip(largest_pack(&machine)) {
            disk.flip_bit(path, block * 512, 1).unwrap();
        }
        let report = finish(&node, Upkeep::Repair).await;
        assert_eq!(
            (report.damage.len(), named(&report).len()),
            (3, 0),
            "{report:#?}"
        );
        assert!(
            report.damage.iter().all(|damage| damage.repaired),
            "{report:#?}"
        );

        // The replaced files are deleted in the meantime.
        clock::sleep(Duration::from_secs(2)).await;
        for (disk, path) in &largest_pack(&machine)[..3] {
            disk.flip_bit(path, 0, 1).unwrap();
        }
        let report = finish(&node, Upkeep::Repair).await;
        assert_eq!(named(&report).len(), 1, "{report:#?}");
        assert_eq!(named(&report), unreadable(&node, &bucket).await);
        let fix = report.damage[0].fix.as_ref().unwrap();
        assert!(fix.contains("restore it from a backup"), "{fix}");
    });
}
