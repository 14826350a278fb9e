//! Backups of packed data, and restores onto drives.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::env::disk::Disk;
use minikv_base::ids::GroupId;
use minikv_base::types::{Bucket, Conditions, KvError, VersionSelector};
use minikv_cluster::pack::all_packed_runs;
use minikv_drives::SchemeChoice;
use minikv_proto::backup::Read;
use minikv_sim::{Scope, SimMounts, run};

use super::cluster::Nodes;
use super::drives::{
    OBJECTS, fill, flush, fragment_files, read_all, six_drives, wait_for, with_drives,
};
use super::simulated;
use super::single_node::{get, make_bucket, put};
use crate::backup::tests::{self as backups, Backup, restored};
use crate::backup::{
    BackupItemRef, BackupPoint, Restore, RestoreError, RestoreOntoDrives, needed_by,
};
use crate::{ClusterVersion, Node, NodeOptions, StartError};

/// Packs everything, and waits until the data directory has no frame left.
pub(crate) async fn pack_all(node: &Node) {
    flush(node).await;
    clock::sleep(Duration::from_secs(5)).await;
    assert_eq!(node.status().await.log_live_bytes, 0);
}

pub(crate) async fn delete_all(node: &Node, bucket: &Bucket) {
    for n in 0..OBJECTS {
        let (kv, key) = (node.kv(), format!("key-{n}").into());
        let deleted = kv.delete(bucket, key, VersionSelector::Current, Conditions::default());
        deleted.await.unwrap();
    }
}

async fn backup_of(node: &Node) -> Backup {
    backups::read_all(node, node.begin_backup().await.unwrap()).await
}

fn needed(backup: &Backup) -> Vec<(u32, BackupItemRef)> {
    let rows = backup
        .rows
        .iter()
        .flat_map(|(group, rows)| rows.iter().map(move |row| (*group, row)));
    let items = rows.flat_map(|(group, row)| {
        needed_by(row)
            .unwrap()
            .into_iter()
            .map(move |item| (group, item))
    });
    items.collect()
}

async fn read_item(
    node: &Node,
    moment: &BackupPoint,
    (group, item): (u32, BackupItemRef),
) -> Result<Option<Bytes>, KvError> {
    let read = Read {
        group,
        node: node.id(),
        items: vec![item.name],
        ..Read::default()
    };
    Ok(node
        .read_backup(moment.id, read)
        .await?
        .items
        .remove(0)
        .bytes)
}

fn new_machine(seed: u64) -> (SimMounts, NodeOptions) {
    let (machine, mut options) = (SimMounts::new(simulated::disk(seed)), simulated::options());
    with_drives(&mut options, 6);
    for (n, path) in (1..).zip(&options.drives.paths) {
        machine.mount(path, simulated::disk(seed + n)).unwrap();
    }
    (machine, options)
}

async fn filled(
    backup: Backup,
    machine: SimMounts,
    options: NodeOptions,
) -> Result<RestoreOntoDrives, RestoreError> {
    let BackupPoint {
        version, groups, ..
    } = backup.moment;
    let mut restore = Restore::begin(machine.env(), options, version, groups).await?;
    for (group, rows) in &backup.rows {
        restore.add_rows(*group, rows.clone()).await?;
    }
    let mut restore = restore.onto_drives().await?;
    let items: BTreeMap<Bytes, Bytes> = backup.items.into_iter().collect();
    for (_, rows) in &backup.rows {
        restore.expect(rows)?;
        let names = rows.iter().flat_map(|row| needed_by(row).unwrap());
        let mut of_page: Vec<_> = names
            .filter_map(|item| Some((item.name.clone(), items.get(&item.name)?.clone())))
            .collect();
        // The frames of a run can arrive in any order, and in several calls.
        of_page.reverse();
        for some in of_page.chunks(7) {
            restore.add_items(some.to_vec()).await?;
        }
    }
    Ok(restore)
}

async fn restored_onto(backup: Backup, machine: &SimMounts, options: NodeOptions) -> Arc<Node> {
    let restore = filled(backup, machine.clone(), options.clone())
        .await
        .unwrap();
    restore.finish().await.unwrap();
    let node = Node::start(machine.env(), options).await.unwrap();
    assert_eq!(minikv_checks::wrong_digests(&node.kv()).unwrap(), [""; 0]);
    node
}

fn all_files(machine: &SimMounts) -> usize {
    let drives = machine.mounts().into_iter().map(|(_, disk)| disk);
    drives
        .chain([machine.root()])
        .map(|disk| disk.files().len())
        .sum()
}

#[test]
#[ignore = "slow"]
fn backup_completes_although_its_pack_is_deleted() {
    run(1, async {
        let (machine, node) = six_drives(1).await;
        let bucket = fill(&node).await;
        pack_all(&node).await;
        let moment = node.begin_backup().await.unwrap();
        delete_all(&node, &bucket).await;
        clock::sleep(Duration::from_secs(20)).await;
        let backup = backups::read_all(&node, moment).await;

        // The copy has no drives.
        let copy = restored(backup, &simulated::disk(20)).await;
        read_all(&copy, &bucket).await;
        assert_eq!(
            minikv_checks::unsettled_storage(&copy.kv(), &[]).unwrap(),
            [""; 0]
        );
        wait_for(&node, |status| {
            status.packs == 0 && fragment_files(&machine) == 0
        })
        .await;
    });
}

#[test]
#[ignore = "slow"]
fn backup_on_a_follower_keeps_the_leader_from_releasing_packed_data() {
    run(2, async {
        let nodes = Nodes::start(
            2,
            3,
            |_| {},
            |options| {
                with_drives(options, 1);
                options.limits.release_after = Duration::from_secs(4);
            },
        )
        .await;
        let (leader, follower) = (nodes.node(1), nodes.node(2));
        let bucket = fill(leader).await;
        wait_for(leader, |status| {
            status.drives.iter().all(|drive| drive.number.is_some())
        })
        .await;
        pack_all(follower).await;
        for group in [1, 2] {
            nodes.lead(GroupId(group), 1).await;
        }
        let moment = follower.begin_backup().await.unwrap();
        delete_all(leader, &bucket).await;
        clock::sleep(Duration::from_secs(15)).await;
        let backup = backups::read_all(follower, moment).await;
        read_all(&*restored(backup, &simulated::disk(20)).await, &bucket).await;
    });
}

#[test]
#[ignore = "slow"]
fn backup_fails_if_its_packed_data_is_released() {
    run(3, async {
        let (_machine, node) = six_drives(3).await;
        let bucket = fill(&node).await;
        pack_all(&node).await;
        let first = needed(&backup_of(&node).await).remove(0);
        let moment = node.begin_backup().await.unwrap();
        // A leader on another node forgets the pin if it cannot hear from this one.
        for group in node.router.groups.data() {
            group.memory.unpin(all_packed_runs(group.id));
        }
        delete_all(&node, &bucket).await;
        wait_for(&node, |status| status.packs == 0).await;
        let error = read_item(&node, &moment, first).await.unwrap_err();
        assert!(error.to_string().contains("lost contact"), "{error}");
    });
}

#[test]
#[ignore = "slow"]
fn packing_and_repacking_do_not_change_the_items_of_a_backup() {
    run(4, async {
        let (_machine, node) = six_drives(4).await;
        fill(&node).await;
        let loose = backup_of(&node).await;
        pack_all(&node).await;
        let moment = node.begin_backup().await.unwrap();
        let packs = wait_for(&node, |_| true).await.packs;
        let choice = SchemeChoice::Fixed("2+1".parse().unwrap());
        node.drives().set_scheme(choice).await.unwrap();
        wait_for(&node, |status| {
            status.converting_bytes == 0 && status.packs == packs
        })
        .await;
        let repacked = backups::read_all(&node, moment).await;
        assert_eq!(needed(&repacked), needed(&loose));
        assert!(repacked.items == loose.items);
    });
}

#[test]
#[ignore = "slow"]
fn backup_copies_the_readable_objects_while_too_many_drives_are_offline() {
    run(5, async {
        let (machine, node) = six_drives(5).await;
        let bucket = fill(&node).await;
        pack_all(&node).await;
        put(&node.kv(), &bucket, "loose", vec![1; 50_000].into()).await;
        let whole = backup_of(&node).await;
        for path in ["/mnt/d1", "/mnt/d2", "/mnt/d3"] {
            machine.unmount(path).unwrap();
        }
        let (moment, mut missing) = (node.begin_backup().await.unwrap(), 0);
        for (item, (_, expected)) in needed(&whole).into_iter().zip(&whole.items) {
            match read_item(&node, &moment, item).await.unwrap() {
                Some(bytes) => assert!(bytes == expected),
                None => missing += 1,
            }
        }
        assert!((1..whole.items.len()).contains(&missing), "{missing}");
    });
}

/// The backup is from before the cluster version that has drives.
#[test]
fn store_that_is_larger_than_the_data_directory_is_restored_onto_drives() {
    run(6, async {
        let mut old = simulated::options();
        old.newest_version = ClusterVersion(7);
        let node = Node::start(simulated::disk(6).env(), old).await.unwrap();
        let bucket = make_bucket(&node.kv(), "b").await;
        let value = |n: usize| Bytes::from(vec![n as u8; [700_000, 100][n % 2]]);
        for n in 0..48 {
            put(&node.kv(), &bucket, &n.to_string(), value(n)).await;
        }
        let backup = backup_of(&node).await;

        let (machine, mut options) = new_machine(20);
        machine.root().set_capacity(14 << 20);
        options.limits.packs = Default::default();
        let copy = restored_onto(backup, &machine, options).await;
        let status = wait_for(&copy, |_| true).await;
        assert_eq!((status.packed_bytes, status.loose_bytes), (24 * 700_000, 0));
        assert_eq!(
            minikv_checks::unsettled_storage(&copy.kv(), &[]).unwrap(),
            [""; 0]
        );
        for path in ["/mnt/d1", "/mnt/d4"] {
            machine.unmount(path).unwrap();
        }
        for n in 0..48 {
            assert!(
                get(&copy.kv(), &bucket, &n.to_string()).await == value(n),
                "{n}"
            );
        }
    });
}

#[test]
#[ignore = "slow"]
fn interrupted_restore_onto_drives_is_never_served_and_can_be_repeated() {
    run(7, async {
        let (_machine, node) = six_drives(7).await;
        let bucket = fill(&node).await;
        pack_all(&node).await;
        let backup = backup_of(&node).await;
        let (machine, mut options) = new_machine(20);
        options.limits.packs.pack_bytes = 1 << 20;

        let restore = filled(backup.clone(), machine.clone(), options.clone())
            .await
            .unwrap();
        assert!(fragment_files(&machine) > 0);
        restore.abandon().await;
        assert_eq!(all_files(&machine), 0);

        let scope = Scope::new("restore");
        let restore = scope.spawn(filled(backup.clone(), machine.clone(), options.clone()));
        let _restore = restore.await.unwrap().unwrap();
        scope.kill();
        let machine = machine.after_kill();
        let started = Node::start(machine.env(), options.clone()).await;
        assert!(matches!(started, Err(StartError::HalfRestored { .. })));
        let copy = restored_onto(backup, &machine, options).await;
        read_all(&copy, &bucket).await;
        // The background jobs take over.
        put(&copy.kv(), &bucket, "new", vec![1; 50_000].into()).await;
        pack_all(&copy).await;
    });
}

#[test]
#[ignore = "slow"]
fn restore_rejects_drives_that_are_in_use_or_too_small() {
    run(8, async {
        let (machine, node) = six_drives(8).await;
        let bucket = fill(&node).await;
        pack_all(&node).await;
        let backup = backup_of(&node).await;
        let mut options = node.options.clone();
        options.data_dir = "/restored".into();
        let rejected = filled(backup.clone(), machine.clone(), options).await;
        assert!(matches!(rejected, Err(RestoreError::DriveNotEmpty { .. })));
        assert!(machine.list(Path::new("/restored")).is_err());
        read_all(&node, &bucket).await;

        let (small, options) = new_machine(20);
        for (_, disk) in small.mounts() {
            disk.set_capacity(256 << 10);
        }
        let error = filled(backup, small.clone(), options).await.err().unwrap();
        assert!(error.to_string().contains("too small"), "{error}");
        assert_eq!(all_files(&small), 0);
    });
}

#[test]
#[ignore = "slow"]
fn restore_packs_small_objects_that_do_not_fit_into_the_data_directory() {
    run(30, async {
        let (_, node) = six_drives(30).await;
        let (kv, value) = (node.kv(), |n: u32| {
            Bytes::from(n.to_le_bytes().repeat(1000))
        });
        let bucket = make_bucket(&kv, "bucket").await;
        for n in 0..3000 {
            put(&kv, &bucket, &n.to_string(), value(n)).await;
        }
        // The backup was begun before the objects moved.
        let moment = node.begin_backup().await.unwrap();
        node.drives().move_small_objects().unwrap();
        wait_for(&node, |status| status.packed_bytes == 3000 * 4000).await;
        let backup = backups::read_all(&node, moment).await;

        let (machine, options) = new_machine(40);
        machine.root().set_capacity(14 << 20);
        let copy = restored_onto(backup, &machine, options).await;
        assert_eq!(copy.status().await.log_live_bytes, 0);
        for n in (0..3000).step_by(7) {
            assert_eq!(get(&copy.kv(), &bucket, &n.to_string()).await, value(n));
        }
    });
}

#[test]
#[ignore = "slow"]
fn recovery_finds_small_objects_whose_move_it_has_discarded() {
    run(31, async {
        let (machine, mut options) = new_machine(31);
        options.limits.checkpoint_entries = u64::MAX;
        let scope = Scope::new("node");
        let started = scope.enter(Node::start(machine.env(), options.clone()));
        let node = started.await.unwrap().unwrap();
        let (kv, value) = (node.kv(), Bytes::from(vec![7; 3000]));
        let bucket = make_bucket(&kv, "bucket").await;
        put(&kv, &bucket, "a small object", value.clone()).await;
        flush(&node).await;
        node.checkpoint_now().await.unwrap();
        node.drives().move_small_objects().unwrap();
        clock::sleep(Duration::from_secs(5)).await;
        assert_eq!(node.status().await.log_live_bytes, 0);
        node.store.checkpoint_places().await.unwrap();
        scope.kill();

        let machine = machine.after_kill();
        let (segment, root) = ("/data/log/meta-0000000001.seg", machine.root());
        let log = root.contents(segment).unwrap();
        let attach = log.windows(14).rposition(|it| it == b"a small object");
        root.flip_bit(segment, attach.unwrap() as u64, 0).unwrap();
        let recovered = crate::recover_all(machine.env(), options.clone(), true);
        assert!(recovered.await.unwrap().iter().any(|group| group.accepted));
        let node = Node::start(machine.env(), options).await.unwrap();
        clock::sleep(Duration::from_secs(40)).await;
        assert_eq!(get(&node.kv(), &bucket, "a small object").await, value);
    });
}
