//! Snapshots after a crash, and after `recover` has truncated a group's log.

use std::collections::BTreeSet;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_cluster::kv::Bucket;
use minikv_node::recover;
use minikv_sim::{Sim, SimDisk};
use minikv_state::bucket_snapshots::catalog::SnapshotError;
use minikv_tests::cluster::bucket_snapshots::{
    erase_history, read, versioned_bucket, write_together,
};
use minikv_tests::damaged::by_kind;
use minikv_tests::on_disk::{Record, SpotKind};
use minikv_tests::world::{World, small_options_of};

use super::{disk, sleep_secs, start};

async fn with_objects() -> (World, Bucket) {
    let world = start(&disk(), &small_options_of(2)).await;
    let bucket = versioned_bucket(&world.node.kv()).await.unwrap();
    write_together(&world.node.kv(), &bucket, "pair", Some(1))
        .await
        .unwrap();
    sleep_secs(1).await;
    (world, bucket)
}

/// Restarts, and deletes all history. Snapshot "s" must be exact or fail, and no cut may be orphaned.
async fn outcome(disk: &SimDisk, bucket: &Bucket) -> &'static str {
    let world = start(disk, &small_options_of(2)).await;
    let kv = world.node.kv();
    // Before any write has finished an interrupted creation.
    let first = read(&kv, bucket, "s").await;
    write_together(&kv, bucket, "pair", Some(9)).await.unwrap();
    world.node.sweep_now().await.unwrap();
    erase_history(&kv, bucket).await.unwrap();
    let outcome = match first {
        Ok(first) => {
            assert_eq!(
                first
                    .1
                    .values()
                    .map(|(_, value)| *value)
                    .collect::<Vec<_>>(),
                [1, 1]
            );
            assert_eq!(read(&kv, bucket, "s").await.unwrap(), first);
            "exact"
        }
        Err(SnapshotError::Incomplete) => "incomplete",
        Err(SnapshotError::NotFound) => "absent",
        Err(error) => panic!("{error}"),
    };
    if outcome != "absent" {
        kv.delete_snapshot(bucket.id, "s").await.unwrap();
    }
    assert_eq!(
        minikv_checks::snapshots_with_cuts(&world.node.kv()).unwrap(),
        [].into()
    );
    kv.create_snapshot(bucket.id, Some("s")).await.unwrap();
    world.kill();
    outcome
}

#[test]
fn crash_at_any_step_leaves_a_whole_snapshot_or_none() {
    let mut outcomes = Vec::new();
    for step in 0.. {
        let (is_last, _) = Sim::new(1).run(async {
            let (world, bucket) = with_objects().await;
            let kv = world.node.kv();
            let steps = world.within(async {
                kv.create_snapshot(bucket.id, Some("s")).await.unwrap();
                kv.delete_snapshot(bucket.id, "s").await.unwrap();
            });
            let is_last = clock::timeout(Duration::from_millis(step), steps)
                .await
                .is_ok();
            outcomes.push(outcome(&world.kill(), &bucket).await);
            is_last
        });
        if is_last {
            break;
        }
    }
    outcomes.dedup();
    assert_eq!(outcomes, ["absent", "exact", "absent"]);
}

/// Truncates each group's log at each entry since the creation began.
fn outcomes_of_truncation(is_deleted: bool) -> BTreeSet<&'static str> {
    let ((disk, bucket, before), _) = Sim::new(1).run(async {
        let (world, bucket) = with_objects().await;
        let (kv, before) = (world.node.kv(), world.node.replicas());
        kv.create_snapshot(bucket.id, Some("s")).await.unwrap();
        write_together(&kv, &bucket, "pair", Some(2)).await.unwrap();
        if is_deleted {
            kv.delete_snapshot(bucket.id, "s").await.unwrap();
            erase_history(&kv, &bucket).await.unwrap();
        }
        sleep_secs(2).await;
        (world.kill(), bucket, before)
    });
    let mut entries = by_kind(&disk)
        .remove(&SpotKind::RecordHead(Record::Entry))
        .unwrap();
    entries.retain(|entry| {
        before
            .iter()
            .any(|old| old.group.0 == entry.group && old.applied < entry.index)
    });
    let outcomes = entries.iter().map(|entry| {
        let disk = disk.after_kill();
        disk.flip_bit(&entry.path, entry.at + entry.len / 2, 3)
            .unwrap();
        let (recovered, _) = Sim::new(2).run(async {
            recover(disk.env(), small_options_of(2), GroupId(entry.group), true).await
        });
        assert_eq!(recovered.unwrap().kept, entry.index - 1);
        Sim::new(3).run(outcome(&disk.after_kill(), &bucket)).0
    });
    outcomes.collect()
}

#[test]
fn snapshot_is_exact_or_fails_after_recover_truncates_its_creation() {
    assert_eq!(
        outcomes_of_truncation(false),
        ["absent", "exact", "incomplete"].into()
    );
}

#[test]
fn snapshot_stays_unreadable_after_recover_truncates_its_deletion() {
    assert_eq!(
        outcomes_of_truncation(true),
        ["absent", "incomplete"].into()
    );
}
