//! Schedules of snapshots: their pace, their failures, and the space that rotation frees.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_cluster::kv::lifecycle::{Due, Lifecycle, Rank, Rules, StoredVersion, UnreadableRules};
use minikv_cluster::kv::{Bucket, Kv};
use minikv_node::Node;
use minikv_proto::bucket_snapshot::SnapshotSchedule;
use minikv_sim::{Scope, Sim};
use minikv_state::bucket_snapshots::catalog::MAX_SNAPSHOTS;
use minikv_tests::cluster::bucket_snapshots::{
    check_contents, pair, read, versioned_bucket, versions, write_together,
};
use minikv_tests::cluster::objects::{content, put_bytes};
use minikv_tests::cluster::three_nodes::LARGE;
use minikv_tests::world::{small_options, small_options_of};

use super::{disk, names, sleep_secs, start};

async fn schedule(kv: &Kv, bucket: &Bucket, every_seconds: u64, keep: u32) {
    kv.set_snapshot_schedule(
        bucket.id,
        Some(SnapshotSchedule {
            every_seconds,
            keep,
        }),
    )
    .await
    .unwrap();
}

#[test]
fn schedule_keeps_only_the_newest_snapshots() {
    Sim::new(1).run(async {
        let world = start(&disk(), &small_options()).await;
        let kv = world.node.kv();
        let bucket = versioned_bucket(&kv).await.unwrap();
        schedule(&kv, &bucket, 5, 3).await;
        // Names are times, so they sort by age.
        let (mut seen, mut kept) = (BTreeSet::new(), Vec::new());
        for _ in 0..45 {
            sleep_secs(1).await;
            kept = names(&kv, &bucket).await;
            seen.extend(kept.clone());
        }
        assert!(seen.len() >= 6, "{seen:?}");
        assert_eq!(kept, Vec::from_iter(seen).last_chunk::<3>().unwrap());
    });
}

#[test]
fn jumping_clock_does_not_change_the_pace() {
    // A small jump leaves the time trusted.
    for jump_ms in [25_000, 86_400_000, -3_600_000] {
        Sim::new(1).run(async {
            let scope = Scope::new("node");
            let node = scope
                .spawn(Node::start(disk().env(), small_options()))
                .await
                .unwrap()
                .unwrap();
            let bucket = versioned_bucket(&node.kv()).await.unwrap();
            schedule(&node.kv(), &bucket, 20, 100).await;
            for second in 1..=60 {
                sleep_secs(1).await;
                scope.set_wall_offset_ms(second * jump_ms);
            }
            assert_eq!(names(&node.kv(), &bucket).await.len(), 3, "{jump_ms}");
        });
    }
}

#[test]
fn frequent_restarts_do_not_change_the_pace() {
    Sim::new(1).run(async {
        let mut world = start(&disk(), &small_options()).await;
        let bucket = versioned_bucket(&world.node.kv()).await.unwrap();
        schedule(&world.node.kv(), &bucket, 40, 100).await;
        for _ in 0..6 {
            sleep_secs(20).await;
            world = start(&world.kill(), &small_options()).await;
        }
        assert_eq!(names(&world.node.kv(), &bucket).await.len(), 3);
    });
}

#[test]
fn overdue_schedule_resumes_after_a_grace_period() {
    // The last snapshot is an hour old, or was taken while the clock was a year ahead.
    for offset_ms in [0, 365 * 86_400_000] {
        Sim::new(1).run(async {
            let (disk, scope) = (disk(), Scope::new("node"));
            let node = scope
                .spawn(Node::start(disk.env(), small_options()))
                .await
                .unwrap()
                .unwrap();
            let bucket = versioned_bucket(&node.kv()).await.unwrap();
            sleep_secs(2).await;
            scope.set_wall_offset_ms(offset_ms);
            schedule(&node.kv(), &bucket, 100, 1).await;
            sleep_secs(15).await;
            let before = names(&node.kv(), &bucket).await;
            scope.kill();
            let disk = disk.after_kill();
            sleep_secs(3600).await;
            let world = start(&disk, &small_options()).await;
            world.node.confirm_time(clock::wall_ms()).await.unwrap();
            sleep_secs(20).await;
            assert_eq!(names(&world.node.kv(), &bucket).await, before);
            sleep_secs(20).await;
            assert_ne!(names(&world.node.kv(), &bucket).await, before);
        });
    }
}

#[test]
fn start_with_the_clock_ahead_displaces_no_snapshot() {
    Sim::new(1).run(async {
        let world = start(&disk(), &small_options()).await;
        let bucket = versioned_bucket(&world.node.kv()).await.unwrap();
        schedule(&world.node.kv(), &bucket, 100, 1).await;
        sleep_secs(15).await;
        let before = names(&world.node.kv(), &bucket).await;
        let disk = world.kill();
        minikv_sim::set_wall_offset_ms(6 * 86_400_000);
        let world = start(&disk, &small_options()).await;
        sleep_secs(60).await;
        assert_eq!(names(&world.node.kv(), &bucket).await, before);
        sleep_secs(45).await;
        assert_ne!(names(&world.node.kv(), &bucket).await, before);
    });
}

#[test]
fn default_name_is_the_time_in_utc() {
    Sim::new(1).run(async {
        let scope = Scope::new("node");
        let node = scope
            .spawn(Node::start(disk().env(), small_options()))
            .await
            .unwrap()
            .unwrap();
        let (kv, bucket) = (node.kv(), versioned_bucket(&node.kv()).await.unwrap());
        for (seconds, name) in [
            (1_835_481_599, "2028-02-29T23-59-59Z"),
            (1_835_481_599, "2028-02-29T23-59-59Z-2"),
            (4_107_542_400, "2100-03-01T00-00-00Z"),
        ] {
            scope.set_wall_offset_ms(seconds * 1000 - clock::wall_ms() as i64);
            let created = scope.enter(kv.create_snapshot(bucket.id, None)).await;
            assert_eq!(created.unwrap().unwrap().name, name);
        }
    });
}

#[test]
#[ignore = "slow"]
fn failing_schedule_is_reported_and_resumes() {
    Sim::new(1).run(async {
        let world = start(&disk(), &small_options()).await;
        let kv = world.node.kv();
        let bucket = versioned_bucket(&kv).await.unwrap();
        for number in 0..MAX_SNAPSHOTS {
            kv.create_snapshot(bucket.id, Some(&number.to_string()))
                .await
                .unwrap();
        }
        schedule(&kv, &bucket, 3600, 1).await;
        let failure = || {
            kv.jobs()
                .statuses()
                .into_iter()
                .flat_map(|job| job.failing)
                .next()
        };
        sleep_secs(45).await;
        assert!(failure().unwrap().error.starts_with("bucket snapshots: "));
        kv.delete_snapshot(bucket.id, "0").await.unwrap();
        sleep_secs(35).await;
        assert_eq!(failure(), None);
        assert_eq!(names(&kv, &bucket).await.len(), MAX_SNAPSHOTS);
    });
}

/// Expires noncurrent versions and lone delete markers at once.
#[derive(Debug)]
struct NoHistory;

impl Lifecycle for NoHistory {
    fn rules(&self, _: &Bucket) -> Result<Option<Arc<dyn Rules>>, UnreadableRules> {
        Ok(Some(Arc::new(NoHistory)))
    }

    fn day(&self) -> Duration {
        Duration::from_secs(2)
    }
}

impl Rules for NoHistory {
    fn prefixes(&self) -> Vec<Bytes> {
        vec![Bytes::new()]
    }

    fn due(&self, _: u64, version: &StoredVersion<'_>) -> Option<Due> {
        (version.rank != Rank::Newest).then_some(Due { newer: 0 })
    }

    fn upload_is_due(&self, _: u64, _: &[u8], _: u64) -> bool {
        false
    }
}

#[test]
fn rotation_and_lifecycle_rules_remove_deleted_keys_completely() {
    Sim::new(1).run(async {
        let mut options = small_options_of(2);
        options.lifecycle = Some(Arc::new(NoHistory));
        options.limits.sweep_every = Duration::from_secs(1);
        let world = start(&disk(), &options).await;
        let kv = world.node.kv();
        let bucket = versioned_bucket(&kv).await.unwrap();
        for key in pair(&bucket, "pair") {
            put_bytes(&kv, &bucket, key, content(LARGE), &LARGE.to_string())
                .await
                .unwrap();
        }
        schedule(&kv, &bucket, 5, 3).await;
        sleep_secs(8).await;
        let first = names(&kv, &bucket).await.remove(0);
        write_together(&kv, &bucket, "pair", None).await.unwrap();
        sleep_secs(6).await;
        assert_eq!(read(&kv, &bucket, &first).await.unwrap().1.len(), 2);
        check_contents(&kv, &bucket).await.unwrap();
        sleep_secs(30).await;
        assert_eq!(names(&kv, &bucket).await.len(), 3);
        assert_eq!(versions(&kv, &bucket).await.unwrap(), []);
        assert_eq!(kv.usage(&bucket).await.unwrap().bytes, 0);
        assert_eq!(
            minikv_checks::unsettled_storage(&world.node.kv(), &[]).unwrap(),
            [""; 0]
        );
    });
}
