//! Backups of simulated nodes, restored on a new disk.
#![allow(clippy::unwrap_used, reason = "tests")]

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::disk::Disk;
use minikv_base::env::{clock, random, task};
use minikv_base::ids::{GroupId, VShard};
use minikv_base::types::{
    Bucket, NewContent, TransactChange, TransactWrite, VersionSelector, Versioning,
};
use minikv_cluster::kv::Kv;
use minikv_proto::backup::{self as wire, Read, Row, backup_request::What};
use minikv_sim::{SimDisk, run};

use super::holds::{HOLD_FOR, MAX_HELD, MAX_PAUSE};
use super::{BackupPoint, Restore, RestoreError, live_items_of, needed_by, spaces_of};
use crate::tests::cluster::Nodes;
use crate::tests::simulated::{disk, options};
use crate::tests::single_node::{get, keys, make_bucket, new, put};
use crate::{Node, StartError};

#[derive(Clone)]
pub(crate) struct Backup {
    pub moment: BackupPoint,
    pub rows: Vec<(u32, Vec<Row>)>,
    pub items: Vec<(Bytes, Bytes)>,
}

pub(crate) async fn read_all(node: &Node, moment: BackupPoint) -> Backup {
    let (mut rows, mut items) = (Vec::new(), Vec::new());
    for at in &moment.groups {
        for space in spaces_of(GroupId(at.group as u16), 2) {
            let mut read = Read {
                group: at.group,
                node: at.node,
                from: space.to_be_bytes().to_vec().into(),
                to: (space + 1).to_be_bytes().to_vec().into(),
                items: Vec::new(),
            };
            let answer = node.read_backup(moment.id, read.clone()).await.unwrap();
            for needed in answer.rows.iter().flat_map(|row| needed_by(row).unwrap()) {
                read.items = vec![needed.name.clone()];
                let mut answer = node.read_backup(moment.id, read.clone()).await.unwrap();
                items.push((needed.name, answer.items.remove(0).bytes.unwrap()));
            }
            rows.push((at.group, answer.rows));
        }
    }
    node.end_backup(moment.id).await;
    Backup {
        moment,
        rows,
        items,
    }
}

async fn filled(backup: Backup, disk: &SimDisk) -> Result<Restore, RestoreError> {
    let BackupPoint {
        version, groups, ..
    } = backup.moment;
    let mut restore = Restore::begin(disk.env(), options(), version, groups).await?;
    for (group, rows) in backup.rows {
        restore.add_rows(group, rows).await?;
    }
    restore.add_items(backup.items).await?;
    Ok(restore)
}

pub(crate) async fn restored(backup: Backup, disk: &SimDisk) -> Arc<Node> {
    filled(backup, disk).await.unwrap().finish().await.unwrap();
    let node = Node::start(disk.env(), options()).await.unwrap();
    assert_eq!(minikv_checks::wrong_digests(&node.kv()).unwrap(), [""; 0]);
    assert_eq!(
        minikv_checks::damaged_contents(&node.kv()).await.unwrap(),
        [""; 0]
    );
    node
}

async fn one_object() -> (Arc<Node>, Bucket) {
    let node = Node::start(disk(1).env(), options()).await.unwrap();
    let bucket = make_bucket(&node.kv(), "b").await;
    put(&node.kv(), &bucket, "a", Bytes::from("first")).await;
    (node, bucket)
}

/// Writes 1, 2, 3, ... to both keys in one transaction each.
async fn count(kv: Kv, bucket: Bucket, pair: [String; 2], acknowledged: Arc<AtomicU64>) {
    for number in 1..u64::MAX {
        let writes = pair.iter().map(|key| {
            let content = NewContent::Inline(number.to_be_bytes().to_vec().into());
            TransactWrite {
                bucket: bucket.clone(),
                key: key.clone().into(),
                change: TransactChange::Put(new(8, "etag"), content),
            }
        });
        kv.transact(Vec::new(), writes.collect()).await.unwrap();
        acknowledged.store(number, Ordering::Relaxed);
    }
}

/// Groups have different leaders, and clients of all nodes write pairs of keys without a pause.
#[test]
#[ignore = "slow"]
fn backup_of_a_busy_cluster_has_no_partial_transaction() {
    run(3, async {
        let nodes = Nodes::start(3, 3, |_| {}, |_| {}).await;
        let bucket = make_bucket(&nodes.node(1).kv(), "b").await;
        nodes.lead(GroupId(1), 2).await;
        nodes.lead(GroupId(2), 3).await;
        let mut clients = Vec::new();
        for node in 1..=3 {
            let pair = [0, 1].map(|half| {
                let mut all = (0..).map(|number| format!("{node}-{number}"));
                let found = all.find(|key| VShard::of(bucket.id, key.as_bytes()).0 % 2 == half);
                found.unwrap()
            });
            let (kv, done) = (nodes.node(node).kv(), Arc::<AtomicU64>::default());
            task::spawn(count(kv, bucket.clone(), pair.clone(), done.clone()));
            clients.push((pair, done));
        }
        clock::sleep(Duration::from_millis(300)).await;
        for round in 0..6 {
            clock::sleep(Duration::from_millis(random::below(30))).await;
            let done = clients.iter().map(|(_, done)| done.load(Ordering::Relaxed));
            let done: Vec<u64> = done.collect();
            let through = nodes.node(1 + round % 3);
            let moment = through.begin_backup().await.unwrap();
            assert!(moment.paused < Duration::from_millis(200), "{moment:?}");
            let copy = restored(read_all(through, moment).await, &disk(round)).await;
            for (([one, other], _), done) in clients.iter().zip(done) {
                let value = get(&copy.kv(), &bucket, one).await;
                assert_eq!(value, get(&copy.kv(), &bucket, other).await);
                assert!(value[..] >= done.to_be_bytes()[..]);
            }
        }
    });
}

#[test]
fn backup_during_the_creation_of_a_bucket_snapshot_has_all_of_it_or_none() {
    let has_snapshot = [0, 3, 6, 9, 12, 100].map(|delay_ms| {
        run(1, async move {
            let (node, _) = one_object().await;
            let kv = node.kv();
            let bucket = kv
                .change_bucket("b", |bucket| bucket.versioning = Versioning::Enabled)
                .await
                .unwrap();
            task::spawn(async move { kv.create_snapshot(bucket.id, Some("s")).await });
            clock::sleep(Duration::from_millis(delay_ms)).await;
            let copy = restored(
                read_all(&node, node.begin_backup().await.unwrap()).await,
                &disk(2),
            )
            .await;
            let kv = copy.kv();
            put(&kv, &bucket, "a", Bytes::from("second")).await;
            let removed = kv
                .delete(
                    &bucket,
                    "a".into(),
                    VersionSelector::Null,
                    Default::default(),
                )
                .await;
            if kv.bucket_snapshots(bucket.id).await.unwrap().is_empty() {
                removed.unwrap();
                return false;
            }
            let view = kv.open_snapshot(bucket.id, "s").await.unwrap();
            for (which, is_included) in [
                (VersionSelector::Null, true),
                (VersionSelector::Current, false),
            ] {
                let version = kv.head(&bucket, b"a", &which).await.unwrap().unwrap();
                assert_eq!(view.includes(&version), is_included);
            }
            true
        })
    });
    assert!(
        matches!(has_snapshot, [false, .., true]),
        "{has_snapshot:?}"
    );
}

#[test]
fn backup_can_be_read_through_a_node_that_does_not_hold_it() {
    run(4, async {
        let nodes = Nodes::start(4, 3, |_| {}, |_| {}).await;
        let bucket = make_bucket(&nodes.node(1).kv(), "b").await;
        let large = Bytes::from(vec![7; 100_000]);
        put(&nodes.node(1).kv(), &bucket, "a", large.clone()).await;
        let moment = nodes.node(2).begin_backup().await.unwrap();
        let copy = restored(read_all(nodes.node(3), moment).await, &disk(9)).await;
        assert_eq!(get(&copy.kv(), &bucket, "a").await, large);
        put(&copy.kv(), &bucket, "b", large.clone()).await;
        assert_eq!(
            minikv_checks::unsettled_storage(&copy.kv(), &[]).unwrap(),
            [""; 0]
        );
    });
}

#[test]
fn values_that_share_an_entry_are_copied_once_and_only_while_they_are_live() {
    run(1, async {
        let node = Node::start(disk(1).env(), options()).await.unwrap();
        let bucket = make_bucket(&node.kv(), "b").await;
        let value = |key: u8| Bytes::from(vec![key; 100]);
        let writes = (0..20).map(|key: u8| TransactWrite {
            bucket: bucket.clone(),
            key: key.to_string().into(),
            change: TransactChange::Put(new(100, "etag"), NewContent::Inline(value(key))),
        });
        node.kv()
            .transact(Vec::new(), writes.collect())
            .await
            .unwrap();
        for key in 0..10 {
            put(&node.kv(), &bucket, &key.to_string(), value(key)).await;
        }
        let Backup { moment, rows, .. } = read_all(&node, node.begin_backup().await.unwrap()).await;
        let (held, target) = (node.begin_backup().await.unwrap(), disk(2));
        let mut restore = Restore::begin(target.env(), options(), moment.version, moment.groups)
            .await
            .unwrap();
        restore.expect_pieces();
        let mut copied = 0;
        for (group, rows) in rows {
            restore.add_rows(group, rows.clone()).await.unwrap();
            for item in rows.iter().flat_map(|row| live_items_of(row).unwrap()) {
                let read = Read {
                    group,
                    node: held.groups[0].node,
                    items: vec![item.name.clone()],
                    ..Read::default()
                };
                let mut answer = node.read_backup(held.id, read).await.unwrap();
                let bytes = answer.items.remove(0).bytes.unwrap();
                copied += bytes.len();
                restore.add_items(vec![(item.name, bytes)]).await.unwrap();
            }
        }
        assert_eq!(copied, 20 * 100);
        restore.finish().await.unwrap();
        let copy = Node::start(target.env(), options()).await.unwrap();
        assert_eq!(
            minikv_checks::damaged_contents(&copy.kv()).await.unwrap(),
            [""; 0]
        );
        for key in 0..20 {
            assert_eq!(get(&copy.kv(), &bucket, &key.to_string()).await, value(key));
            put(&copy.kv(), &bucket, &key.to_string(), value(0)).await;
        }
        assert_eq!(minikv_checks::wrong_digests(&copy.kv()).unwrap(), [""; 0]);
    });
}

#[test]
fn value_that_two_pages_share_is_restored_once() {
    run(1, async {
        let (node, _) = one_object().await;
        let kv = node.kv();
        let bucket = kv
            .change_bucket("b", |bucket| bucket.versioning = Versioning::Enabled)
            .await
            .unwrap();
        let source = kv.head(&bucket, b"a", &VersionSelector::Current).await;
        let (source, version) = (source.unwrap().unwrap(), new(5, "etag"));
        let copied = kv.copy_within(&source, &bucket, "a".into(), version, Default::default());
        copied.await.unwrap().unwrap();
        let Backup { moment, rows, .. } = read_all(&node, node.begin_backup().await.unwrap()).await;

        let target = disk(2);
        let mut restore = Restore::begin(target.env(), options(), moment.version, moment.groups)
            .await
            .unwrap();
        restore.expect_pieces();
        let mut was_restored = Vec::new();
        for (group, rows) in rows {
            for row in rows {
                restore.add_rows(group, vec![row.clone()]).await.unwrap();
                for item in live_items_of(&row).unwrap() {
                    was_restored.push(restore.has_item(&item.name).unwrap());
                    let items = vec![(item.name, Bytes::from("first"))];
                    restore.add_items(items).await.unwrap();
                }
            }
        }
        assert_eq!(was_restored, [false, true]);
        restore.finish().await.unwrap();

        let copy = Node::start(target.env(), options()).await.unwrap();
        let kv = copy.kv();
        let original = VersionSelector::Null;
        let deleted = kv.delete(&bucket, "a".into(), original, Default::default());
        deleted.await.unwrap();
        clock::sleep(Duration::from_secs(120)).await;
        assert_eq!(get(&kv, &bucket, "a").await, "first");
        assert_eq!(minikv_checks::wrong_digests(&copy.kv()).unwrap(), [""; 0]);
    });
}

#[test]
fn every_standby_can_hold_the_node_at_once() {
    run(1, async {
        let (node, _) = one_object().await;
        for count in 1..=MAX_HELD + 1 {
            node.begin_backup().await.unwrap();
            assert_eq!(node.condition().holds.len(), count.min(MAX_HELD));
        }
        assert!(node.condition().holds.len() > 64);
    });
}

#[test]
fn renewal_keeps_a_hold_but_does_not_count_as_a_read() {
    run(1, async {
        let (node, _) = one_object().await;
        let id = node.begin_backup().await.unwrap().id;
        for _ in 0..10 {
            clock::sleep(Duration::from_secs(60)).await;
            node.keep_backup(id).await;
        }
        let hold = node.condition().holds[0];
        assert_eq!((hold.id, hold.idle_seconds), (id, 600));
    });
}

#[test]
fn slow_backup_keeps_the_old_values_of_overwritten_objects() {
    run(1, async {
        let mut soon = options();
        soon.limits.release_after = Duration::ZERO;
        let node = Node::start(disk(1).env(), soon).await.unwrap();
        let bucket = make_bucket(&node.kv(), "b").await;
        let value = |key: usize, fill| Bytes::from(vec![fill; [3000, 200_000][key % 2]]);
        for key in 0..20 {
            put(&node.kv(), &bucket, &key.to_string(), value(key, 1)).await;
        }
        let moment = node.begin_backup().await.unwrap();
        for key in 0..21 {
            put(&node.kv(), &bucket, &key.to_string(), value(key, 2)).await;
        }
        node.sweep_now().await.unwrap();
        node.checkpoint_now().await.unwrap();
        node.compact_now().await.unwrap();
        let segments = node.log.segments().len();
        let copy = restored(read_all(&node, moment).await, &disk(2)).await;
        assert_eq!(keys(&copy.kv(), &bucket).await.len(), 20);
        for key in 0..20 {
            let read = get(&copy.kv(), &bucket, &key.to_string()).await;
            assert!(read == value(key, 1), "key {key}");
        }
        node.compact_now().await.unwrap();
        assert!(
            node.log.segments().len() < segments,
            "the space was reclaimed"
        );
    });
}

#[test]
fn backup_hold_expires_after_its_client_dies() {
    run(1, async {
        let (node, bucket) = one_object().await;
        let (round, groups) = (1, vec![1]);
        let what = Some(What::Hold(wire::Hold { round, groups }));
        let held = super::answer(&node.host, wire::BackupRequest { id: 1, what }).await;
        assert_eq!(held.unwrap().groups.len(), 1);
        let began = clock::now();
        put(&node.kv(), &bucket, "a", Bytes::from("second")).await;
        assert_eq!(began.elapsed().as_secs(), MAX_PAUSE.as_secs());
        assert!(node.host.holds.any());
        clock::sleep(HOLD_FOR).await;
        assert!(!node.host.holds.any());
    });
}

#[test]
fn backup_with_a_missing_row_is_not_restored() {
    run(1, async {
        let (node, _) = one_object().await;
        let mut backup = read_all(&node, node.begin_backup().await.unwrap()).await;
        backup.rows[0].1.pop().unwrap();
        let new = disk(2);
        let finished = filled(backup, &new).await.unwrap().finish().await;
        assert!(matches!(finished, Err(RestoreError::OtherRows(0))));
        assert_eq!(new.list(Path::new("/")).unwrap(), []);
    });
}

#[test]
fn impossible_log_position_or_size_is_not_restored() {
    run(1, async {
        let (node, _) = one_object().await;
        let backup = read_all(&node, node.begin_backup().await.unwrap()).await;
        for position in [(u64::MAX, 1), (1, u64::MAX)] {
            let mut backup = backup.clone();
            let at = &mut backup.moment.groups[1];
            (at.term, at.index) = position;
            let error = filled(backup, &disk(2)).await.err().unwrap();
            assert!(error.to_string().contains("out of range"), "{error}");
        }
        let room = filled(backup, &disk(2)).await.unwrap().check_room(u64::MAX);
        assert!(matches!(room, Err(RestoreError::NoRoom { .. })));
    });
}

#[test]
fn partial_restore_is_never_served_and_can_be_repeated() {
    run(1, async {
        let (node, bucket) = one_object().await;
        let backup = read_all(&node, node.begin_backup().await.unwrap()).await;
        let new = disk(2);
        drop(filled(backup.clone(), &new).await.unwrap());
        let started = Node::start(new.env(), options()).await;
        assert!(matches!(started, Err(StartError::HalfRestored { .. })));
        let copy = restored(backup.clone(), &new).await;
        assert_eq!(get(&copy.kv(), &bucket, "a").await, "first");
        copy.shutdown(Duration::from_secs(5)).await;
        let again = filled(backup, &new).await;
        assert!(matches!(again, Err(RestoreError::NotEmpty(_))));
    });
}

#[test]
fn files_copied_into_an_interrupted_restore_are_not_erased() {
    run(1, async {
        let (node, _) = one_object().await;
        let backup = read_all(&node, node.begin_backup().await.unwrap()).await;
        let other = disk(3);
        let _other = Node::start(other.env(), options()).await.unwrap();
        let identity = other.contents("/data/identity").unwrap();
        for path in [
            "/data/identity",
            "/data/thesis.txt",
            "/data/keyring.toml.bak",
            "/data/log.txt",
        ] {
            let new = disk(2);
            drop(filled(backup.clone(), &new).await.unwrap());
            let new = new.after_kill();
            new.plant(path, &identity).unwrap();
            let before = new.files();
            let again = filled(backup.clone(), &new).await;
            assert!(matches!(again, Err(RestoreError::NotEmpty(_))), "{path}");
            assert_eq!(new.files(), before);
        }
    });
}

#[test]
fn empty_restore_marker_owns_no_files() {
    run(1, async {
        let (node, _) = one_object().await;
        let backup = read_all(&node, node.begin_backup().await.unwrap()).await;
        let other = disk(3);
        let _other = Node::start(other.env(), options()).await.unwrap();
        let identity = other.contents("/data/identity").unwrap();
        let new = disk(2);
        new.plant("/data/identity", &identity).unwrap();
        new.plant("/data/minikv-restore.unfinished", &[]).unwrap();
        let again = filled(backup.clone(), &new).await;
        assert!(matches!(again, Err(RestoreError::NotEmpty(_))));
        assert_eq!(new.contents("/data/identity").unwrap(), identity);

        let new = disk(4);
        new.plant("/data/minikv-restore.unfinished", &[]).unwrap();
        drop(filled(backup, &new).await.unwrap());
    });
}
