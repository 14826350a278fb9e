//! Wrong clocks on simulated nodes, at startup and while they run.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::{Env, clock};
use minikv_base::ids::{TenantId, UploadId, VersionId};
use minikv_base::types::lifecycle::{Due, Lifecycle, Rules, StoredVersion, UnreadableRules};
use minikv_base::types::{
    Bucket, BucketLock, Conditions, CreateBucket, DefaultRetention, KvError, LockMode, NewContent,
    NewVersion, Period, Refusal, Retention, VersionSelector, Versioning,
};
use minikv_cluster::kv::Kv;
use minikv_cluster::time::{ClockProblem, ConfirmError, SavedTime};
use minikv_proto::control::Floor;
use minikv_sim::{Scope, SimDisk, SimNet, run, set_wall_offset_ms};
use prost::Message;

use super::simulated;
use super::single_node::{make_bucket, new};
use crate::{Cluster, ClusterVersion, Founders, Node};

const DAY: i64 = 86_400_000;
const AHEAD: i64 = 3_650 * DAY;
const TO_1970: i64 = -100 * 365 * DAY;
const WEEK_MS: u64 = 7 * DAY as u64;

/// Versions under `rule` expire after a week.
#[derive(Debug)]
struct OneWeek;

impl Lifecycle for OneWeek {
    fn rules(&self, _: &Bucket) -> Result<Option<Arc<dyn Rules>>, UnreadableRules> {
        Ok(Some(Arc::new(OneWeek)))
    }

    fn day(&self) -> Duration {
        Duration::from_millis(DAY as u64)
    }
}

impl Rules for OneWeek {
    fn prefixes(&self) -> Vec<Bytes> {
        vec!["rule".into()]
    }

    fn due(&self, now_ms: u64, version: &StoredVersion<'_>) -> Option<Due> {
        (version.modified_ms + WEEK_MS <= now_ms).then_some(Due { newer: 0 })
    }

    fn upload_is_due(&self, _: u64, _: &[u8], _: u64) -> bool {
        false
    }
}

struct Machines {
    net: SimNet,
    disks: Vec<SimDisk>,
    running: Vec<(Scope, Arc<Node>)>,
    version: ClusterVersion,
}

async fn seconds(count: u64) {
    clock::sleep(Duration::from_secs(count)).await;
}

async fn put(
    kv: &Kv,
    bucket: &Bucket,
    key: &'static str,
    ttl: Option<Duration>,
) -> Result<VersionId, KvError> {
    let (version, content) = (
        NewVersion { ttl, ..new(1, "x") },
        NewContent::Inline("x".into()),
    );
    Ok(kv
        .put(bucket, key.into(), version, content, Conditions::default())
        .await?
        .id)
}

impl Machines {
    async fn found(count: usize, version: ClusterVersion) -> Machines {
        let mut machines = Machines {
            net: SimNet::new(1),
            disks: (0..count as u64).map(simulated::disk).collect(),
            running: Vec::new(),
            version,
        };
        machines.reboot(&vec![0; count]).await;
        machines
            .call(|kv| async move {
                let create = CreateBucket {
                    name: "vault".to_owned(),
                    tenant: TenantId(1),
                    owner: "owner".to_owned(),
                    versioning: Versioning::Enabled,
                    settings: Bytes::new(),
                    lock: true,
                };
                kv.create_bucket(create).await.unwrap();
                let default = Some(DefaultRetention {
                    mode: LockMode::Compliance,
                    period: Period::Days(7),
                });
                kv.change_bucket("vault", |bucket| bucket.lock = Some(BucketLock { default }))
                    .await
                    .unwrap();
            })
            .await;
        machines
    }

    /// Kills all nodes, and starts one for each clock offset.
    async fn reboot(&mut self, offsets: &[i64]) {
        for ((scope, _), disk) in self.running.drain(..).zip(&mut self.disks) {
            scope.kill();
            *disk = disk.after_kill();
        }
        let count = self.disks.len() as u64;
        for ((this, disk), offset) in (1..).zip(&self.disks).zip(offsets) {
            let env = Env {
                disk: disk.env().disk,
                net: self.net.of(this),
            };
            let mut options = simulated::options();
            options.lifecycle = Some(Arc::new(OneWeek));
            options.newest_version = self.version;
            options.replicas = (count == 5).then_some(5);
            let nodes = (1..=count).collect();
            options.cluster = (count > 1).then_some(Cluster::Found(Founders {
                cluster: 7,
                this,
                nodes,
            }));
            let scope = Scope::new(format!("node {this}"));
            scope.set_wall_offset_ms(*offset);
            let node = scope.spawn(Node::start(env, options)).await;
            self.running.push((scope, node.unwrap().unwrap()));
        }
        seconds(12).await;
    }

    async fn set_clocks(&self, offset: i64) {
        for (scope, _) in &self.running {
            scope.set_wall_offset_ms(offset);
        }
        seconds(5).await;
    }

    /// Runs on the first node.
    async fn call<F: Future<Output: Send + 'static> + Send + 'static>(
        &self,
        call: impl FnOnce(Kv) -> F,
    ) -> F::Output {
        let (scope, node) = &self.running[0];
        scope.spawn(call(node.kv())).await.unwrap()
    }

    async fn problem(&self) -> Option<ClockProblem> {
        self.call(|kv| async move { kv.clock().problem() }).await
    }

    async fn confirm(&self) -> Result<(), ConfirmError> {
        let (scope, node) = self.running[0].clone();
        let confirm = async move { node.confirm_time(clock::wall_ms()).await };
        scope.spawn(confirm).await.unwrap()
    }

    /// Writes an object under a rule, a key with a TTL and an upload. Each lasts a week.
    async fn write_expiring(&self, name: &'static str) -> (Bucket, UploadId) {
        self.call(|kv| async move {
            let bucket = make_bucket(&kv, name).await;
            put(&kv, &bucket, "rule", None).await.unwrap();
            put(&kv, &bucket, "ttl", Some(Duration::from_millis(WEEK_MS)))
                .await
                .unwrap();
            let upload =
                kv.create_upload(&bucket, "upload".into(), Bytes::new(), Default::default());
            let id = upload.await.unwrap().id;
            (bucket, id)
        })
        .await
    }

    /// Which of the three exist after every job has had its turn.
    async fn remaining(&self, written: &(Bucket, UploadId)) -> [bool; 3] {
        seconds(70).await;
        let (bucket, upload) = written.clone();
        self.call(|kv| async move {
            let head = |key: &'static [u8]| kv.head(&bucket, key, &VersionSelector::Current);
            [
                head(b"rule").await.unwrap().is_some(),
                head(b"ttl").await.unwrap().is_some(),
                kv.upload(&bucket, &Bytes::from("upload"), upload)
                    .await
                    .unwrap()
                    .is_some(),
            ]
        })
        .await
    }

    async fn write_locked(&self) -> Result<VersionId, KvError> {
        self.call(
            |kv| async move { put(&kv, &kv.bucket("vault").await?.unwrap(), "key", None).await },
        )
        .await
    }

    /// Writes a version whose retention ends in this many seconds.
    async fn write_locked_for(&self, seconds: u64) -> VersionId {
        self.call(|kv| async move {
            let mut version = new(1, "x");
            version.lock.retention = Some(Retention {
                mode: LockMode::Compliance,
                until_ms: clock::wall_ms() + seconds * 1_000,
            });
            let vault = kv.bucket("vault").await.unwrap().unwrap();
            let content = NewContent::Inline("x".into());
            let put = kv.put(
                &vault,
                "key".into(),
                version,
                content,
                Conditions::default(),
            );
            put.await.unwrap().id
        })
        .await
    }

    /// Tries to delete the version.
    async fn is_locked(&self, id: VersionId) -> bool {
        self.call(|kv| async move {
            let vault = kv.bucket("vault").await.unwrap().unwrap();
            match kv
                .delete(
                    &vault,
                    "key".into(),
                    VersionSelector::Id(id),
                    Conditions::default(),
                )
                .await
            {
                Err(KvError::Refused(Refusal::Locked)) => true,
                deleted => deleted.map(|_| false).unwrap(),
            }
        })
        .await
    }

    async fn modified_ms(&self) -> u64 {
        self.call(|kv| async move {
            let vault = kv.bucket("vault").await.unwrap().unwrap();
            kv.head(&vault, b"key", &VersionSelector::Current)
                .await
                .unwrap()
                .unwrap()
                .modified_ms
        })
        .await
    }
}

#[test]
#[ignore = "slow"]
fn nothing_expires_or_unlocks_while_the_clocks_disagree() {
    for (count, offsets) in [(3, &[AHEAD, 2 * AHEAD][..]), (5, &[AHEAD, AHEAD, 0])] {
        run(1, async move {
            let mut machines = Machines::found(count, ClusterVersion::NEWEST).await;
            let written = machines.write_expiring("data").await;
            let locked = machines.write_locked().await.unwrap();
            machines.reboot(offsets).await;
            assert_eq!(machines.remaining(&written).await, [true; 3]);
            assert!(machines.is_locked(locked).await);
            assert_eq!(machines.problem().await, Some(ClockProblem::NoMajority));
            let rejected = machines.write_locked().await;
            assert!(
                matches!(rejected, Err(KvError::Unavailable(_))),
                "{rejected:?}"
            );
            machines.set_clocks(AHEAD).await;
            machines.confirm().await.unwrap();
            assert_eq!(machines.remaining(&written).await, [false; 3]);
            assert!(!machines.is_locked(locked).await);
        });
    }
}

#[test]
fn clocks_that_are_all_ahead_expire_and_unlock_only_by_the_floor() {
    for (count, days) in [(1, 6), (3, 3_650)] {
        run(9, async move {
            let mut machines = Machines::found(count, ClusterVersion::NEWEST).await;
            let written = machines.write_expiring("data").await;
            let soon = machines.write_locked_for(60).await;
            let later = machines.write_locked_for(3_600).await;
            machines.reboot(&vec![days * DAY; count]).await;
            assert!(machines.is_locked(soon).await);
            // Each start alone looks like an ordinary downtime.
            machines.reboot(&vec![2 * days * DAY; count]).await;
            assert_eq!(machines.remaining(&written).await, [true; 3]);
            assert!(!machines.is_locked(soon).await);
            assert!(machines.is_locked(later).await);
            let hours = 48 * days as u64;
            let problem = machines.problem().await;
            assert_eq!(problem, Some(ClockProblem::Unconfirmed { hours }));
            machines.write_locked().await.unwrap();
            assert!(machines.modified_ms().await > clock::wall_ms() + WEEK_MS);

            machines.confirm().await.unwrap();
            assert!(!machines.is_locked(later).await);
            assert_eq!(machines.remaining(&written).await, [false; 3]);
            assert_eq!(machines.problem().await, None);
        });
    }
}

#[test]
fn jump_of_all_clocks_releases_no_lock() {
    run(10, async {
        let machines = Machines::found(3, ClusterVersion::NEWEST).await;
        let locked = machines.write_locked().await.unwrap();
        machines.set_clocks(AHEAD).await;
        // The client may run on another node.
        let other = [192, 0, 2, 1].into();
        for (scope, node) in &machines.running {
            let kv = node.kv();
            let request = async move { kv.clock().witness_request(other, clock::wall_ms()) };
            scope.spawn(request).await.unwrap();
        }
        assert!(machines.is_locked(locked).await);
    });
}

#[test]
fn ordinary_restarts_raise_no_alert_and_lose_no_uptime() {
    run(11, async {
        let mut machines = Machines::found(1, ClusterVersion::NEWEST).await;
        seconds(600).await;
        let (scope, node) = machines.running[0].clone();
        let shutdown = async move { node.shutdown(Duration::from_secs(10)).await };
        scope.spawn(shutdown).await.unwrap();
        seconds(3_600).await;
        machines.reboot(&[0]).await;
        assert_eq!(machines.problem().await, None);
        let lag = machines.running[0].1.kv().clock().expiry_lag();
        assert_eq!(lag.as_secs(), 3_600);
    });
}

#[test]
fn writes_keep_their_age_if_all_clocks_start_behind() {
    run(12, async {
        let mut machines = Machines::found(3, ClusterVersion::NEWEST).await;
        machines.reboot(&[-400 * DAY; 3]).await;
        assert_eq!(machines.problem().await, Some(ClockProblem::BeforeFloor));
        let written = machines.write_expiring("data").await;
        seconds(2).await;
        machines.reboot(&[0; 3]).await;
        assert_eq!(machines.remaining(&written).await, [true; 3]);
    });
}

/// The nodes were off for 100 days, and their clocks have lost the time.
#[test]
#[ignore = "slow"]
fn age_of_writes_in_1970_counts_from_the_correction() {
    for count in [1, 3] {
        run(2, async move {
            let mut machines = Machines::found(count, ClusterVersion::NEWEST).await;
            machines.reboot(&vec![TO_1970; count]).await;
            assert_eq!(
                machines.confirm().await,
                Err(ConfirmError::Clock(ClockProblem::Unset))
            );
            let written = machines.write_expiring("data").await;
            for (day, exists) in [(100, true), (106, true), (108, false)] {
                machines.set_clocks(day * DAY).await;
                machines.confirm().await.unwrap();
                assert_eq!(machines.remaining(&written).await, [exists; 3], "day {day}");
            }
        });
    }
}

/// The machine was off for 100 days, and has no hardware clock.
#[test]
fn age_of_writes_after_a_boot_with_the_shutdown_time_counts_from_the_correction() {
    run(8, async {
        let mut machines = Machines::found(1, ClusterVersion::NEWEST).await;
        let old = machines.write_expiring("old").await;
        seconds(2).await;
        machines.reboot(&[0]).await;
        let new = machines.write_expiring("new").await;
        for (day, exists) in [(100, true), (108, false)] {
            // No job runs between the jump and its confirmation.
            machines.running[0].0.set_wall_offset_ms(day * DAY);
            machines.confirm().await.unwrap();
            assert_eq!(machines.remaining(&old).await, [false; 3]);
            assert_eq!(machines.remaining(&new).await, [exists; 3], "day {day}");
        }
    });
}

#[test]
fn operator_settles_a_dispute_between_two_nodes() {
    run(3, async {
        let mut machines = Machines::found(3, ClusterVersion::NEWEST).await;
        machines.reboot(&[0, AHEAD]).await;
        machines.confirm().await.unwrap();
        seconds(5).await;
        machines.running.reverse();
        assert_eq!(
            machines.confirm().await,
            Err(ConfirmError::Clock(ClockProblem::Outvoted))
        );
        machines.write_locked().await.unwrap();
        assert!(machines.modified_ms().await.abs_diff(clock::wall_ms()) < 10_000);
    });
}

#[test]
fn single_node_accepts_writes_but_expires_nothing_until_another_host_agrees() {
    run(4, async {
        let mut machines = Machines::found(1, ClusterVersion::NEWEST).await;
        let written = machines.write_expiring("data").await;
        let locked = machines.write_locked().await.unwrap();
        let before_ms = clock::wall_ms();
        set_wall_offset_ms(AHEAD);
        assert!(machines.is_locked(locked).await);
        machines.write_locked().await.unwrap();
        machines.reboot(&[0]).await;
        let (kv, other) = (machines.running[0].1.kv(), [192, 0, 2, 1].into());
        kv.clock()
            .witness_request([127, 0, 0, 1].into(), clock::wall_ms());
        kv.clock().witness_request(other, before_ms);
        assert_eq!(machines.problem().await, Some(ClockProblem::Jumped));
        // A node that joins, or a container on this machine.
        kv.clock().witness(clock::wall_ms());
        kv.clock()
            .witness_request([172, 17, 0, 2].into(), clock::wall_ms());
        assert_eq!(machines.remaining(&written).await, [true; 3]);
        kv.clock().witness_request(other, clock::wall_ms());
        assert_eq!(machines.remaining(&written).await, [false; 3]);
        machines.reboot(&[0]).await;
        assert!(!machines.is_locked(locked).await, "the floor was saved");
    });
}

#[test]
fn future_time_does_not_outlive_its_correction() {
    for (count, version) in [(1, ClusterVersion(11)), (3, ClusterVersion::NEWEST)] {
        run(5, async move {
            let mut machines = Machines::found(count, version).await;
            machines.set_clocks(AHEAD).await;
            machines.confirm().await.unwrap();
            let wrong = machines.write_locked().await.unwrap();
            seconds(2).await;
            machines.version = ClusterVersion::NEWEST;
            machines.reboot(&vec![0; count]).await;
            if count == 1 {
                machines.confirm().await.unwrap();
                seconds(5).await;
            }
            let right = machines.write_locked().await.unwrap();
            assert!(machines.modified_ms().await <= clock::wall_ms());
            assert!(machines.is_locked(right).await);
            machines.set_clocks(8 * DAY).await;
            machines.confirm().await.unwrap();
            assert!(!machines.is_locked(right).await);
            assert!(machines.is_locked(wrong).await, "stored dates stay");
        });
    }
}

#[test]
fn clock_is_judged_by_a_saved_floor_and_short_runs_count_toward_the_wait() {
    run(6, async {
        let mut machines = Machines::found(1, ClusterVersion::NEWEST).await;
        let (disk, dir) = (machines.disks[0].env().disk, simulated::options().data_dir);
        crate::time_file::save_floor(&*disk, &dir, clock::wall_ms() - 2 * WEEK_MS)
            .await
            .unwrap();
        machines.reboot(&[0]).await;
        assert_eq!(machines.problem().await, Some(ClockProblem::Jumped));
        seconds(60).await;
        machines.reboot(&[0]).await;
        assert!(machines.running[0].1.kv().clock().saved().waited_ms >= 60_000);
    });
}

#[test]
fn upgraded_node_keeps_what_it_wrote_while_its_clock_was_behind() {
    run(7, async {
        let mut machines = Machines::found(1, ClusterVersion(11)).await;
        machines.version = ClusterVersion::NEWEST;
        machines.reboot(&[-100 * DAY]).await;
        assert_eq!(machines.problem().await, Some(ClockProblem::Behind));
        let written = machines.write_expiring("data").await;
        machines.set_clocks(40 * DAY).await;
        machines.confirm().await.unwrap();
        assert_eq!(machines.remaining(&written).await, [true; 3]);
    });
}

/// The example of docs/internals/formats/data-dir.md.
#[test]
fn format_1_is_written_and_read_byte_for_byte() {
    let saved = SavedTime {
        carried_ms: 300,
        suspect_ms: Some(1_000),
        waited_ms: 5,
        floor: None,
    };
    let body = [0x08, 0xac, 0x02, 0x10, 0xe8, 0x07, 0x18, 0x05];
    assert_eq!(saved.encode_to_vec(), body);
    assert_eq!(SavedTime::decode(&body[..]), Ok(saved));
    let floor = Some(Floor {
        time_ms: 200,
        corrections: 1,
    });
    let saved = SavedTime { floor, ..saved };
    let body = [&body[..], &[0x22, 0x05, 0x08, 0xc8, 0x01, 0x10, 0x01]].concat();
    assert_eq!(saved.encode_to_vec(), body);
    assert_eq!(SavedTime::decode(&body[..]), Ok(saved));
}
