//! Objects that expire on a simulated node, while clients write and the node crashes.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use minikv_base::env::{clock, random, task};
use minikv_base::ids::{GroupId, VShard};
use minikv_base::types::lifecycle::{Due, Lifecycle, Rank, Rules, StoredVersion, UnreadableRules};
use minikv_base::types::{
    Bucket, Conditions, CreateBucket, ListItem, ListRequest, Lock, NewContent, VersionSelector,
    Versioning,
};
use minikv_cluster::kv::Kv;
use minikv_cluster::leader::lifecycle::Walker;
use minikv_sim::{Latency, PowerCut, Scope, SimDisk, run};

use super::cluster::Nodes;
use super::single_node::{keys, make_bucket, new, put};
use crate::{Limits, Node, NodeOptions};

const DAY_MS: u64 = 2_000;

/// Versions under `old/` expire at the end of the day on which they were written.
#[derive(Debug)]
struct OneDay;

impl OneDay {
    fn is_over(now_ms: u64, since_ms: u64) -> bool {
        now_ms / DAY_MS > since_ms / DAY_MS
    }
}

impl Lifecycle for OneDay {
    fn rules(&self, bucket: &Bucket) -> Result<Option<Arc<dyn Rules>>, UnreadableRules> {
        Ok((bucket.settings == "rules").then(|| Arc::new(OneDay) as Arc<dyn Rules>))
    }

    fn day(&self) -> Duration {
        Duration::from_millis(DAY_MS)
    }
}

impl Rules for OneDay {
    fn prefixes(&self) -> Vec<Bytes> {
        vec![Bytes::from_static(b"old/")]
    }

    fn due(&self, now_ms: u64, version: &StoredVersion<'_>) -> Option<Due> {
        let goes = version.rank == Rank::Newest && OneDay::is_over(now_ms, version.modified_ms);
        goes.then_some(Due { newer: 0 })
    }

    fn upload_is_due(&self, now_ms: u64, _: &[u8], created_ms: u64) -> bool {
        OneDay::is_over(now_ms, created_ms)
    }
}

pub(crate) fn with_short_days(options: &mut NodeOptions) {
    options.lifecycle = Some(Arc::new(OneDay));
}

fn options() -> NodeOptions {
    let mut options = NodeOptions::new("/data");
    options.data_groups = 2;
    with_short_days(&mut options);
    options.limits = Limits {
        segment_bytes: Some(512 << 10),
        overlay_bytes: 1 << 20,
        checkpoint_entries: 40,
        ..Limits::default()
    };
    options
}

fn disk(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.plant_dir("/").unwrap();
    slow(&disk);
    disk
}

fn slow(disk: &SimDisk) {
    let ms = Duration::from_millis;
    disk.set_latency(Latency {
        write: (Duration::from_micros(50), ms(1)),
        sync: (ms(1), ms(40)),
    });
}

async fn with_rules(kv: &Kv, name: &str, versioning: Versioning) -> Bucket {
    let create = CreateBucket {
        name: name.to_owned(),
        tenant: minikv_base::ids::TenantId(1),
        owner: "owner".to_owned(),
        versioning,
        settings: Bytes::from_static(b"rules"),
        lock: false,
    };
    kv.create_bucket(create).await.unwrap()
}

/// Overwrites an object right at the end of its day, when the old version is due. The new version must stay.
async fn late_writer(kv: Kv, bucket: Bucket, number: u64) {
    for step in 0..12u64 {
        let into_the_day = clock::wall_ms() % DAY_MS;
        let wait = DAY_MS - into_the_day + random::below(400);
        clock::sleep(Duration::from_millis(wait)).await;
        let key = Bytes::from(format!("old/{number}"));
        let etag = format!("{number}-{step}");
        let content = NewContent::Inline(Bytes::from_static(b"young"));
        let written = kv
            .put(
                &bucket,
                key.clone(),
                new(5, &etag),
                content,
                Conditions::default(),
            )
            .await
            .unwrap();
        for _ in 0..3 {
            clock::sleep(Duration::from_millis(random::below(60))).await;
            let now = clock::wall_ms();
            let found = kv
                .head(&bucket, &key, &VersionSelector::Current)
                .await
                .unwrap();
            if !OneDay::is_over(now + 50, written.modified_ms) {
                let found = found.expect("an object was deleted before it was due");
                assert_eq!(found.new.etag, etag, "wrong version");
            }
        }
    }
}

/// A client overwrites an object just as its old version is due to expire. The new version
/// survives.
#[test]
#[ignore = "slow"]
fn put_that_races_with_expiration_survives() {
    let mut overtaken = 0;
    for seed in 1..=4 {
        overtaken += run(seed, async move {
            let disk = disk(seed);
            let node = Node::start(disk.env(), options()).await.unwrap();
            let kv = node.kv();
            let bucket = with_rules(&kv, "b", Versioning::Off).await;
            let writers: Vec<_> = (0..40)
                .map(|number| task::spawn(late_writer(kv.clone(), bucket.clone(), number)))
                .collect();
            for writer in writers {
                writer.await.unwrap();
            }
            // Without writers everything expires, and the counts are right.
            clock::sleep(Duration::from_millis(3 * DAY_MS)).await;
            assert_eq!(keys(&kv, &bucket).await, Vec::<String>::new());
            assert_eq!(kv.usage(&bucket).await.unwrap(), Default::default());
            let counts = node.status().await.lifecycle;
            assert!(counts.objects > 40, "{counts:?}");
            node.shutdown(Duration::from_secs(5)).await;
            counts.overtaken
        });
    }
    assert!(
        overtaken > 0,
        "no put happened between the scan and the expiration, so the race was not tested"
    );
}

/// A node is killed or loses power during expiration. Due objects expire exactly once, and all
/// others are kept.
#[test]
#[ignore = "slow"]
fn crashes_during_expiration_neither_repeat_nor_lose_anything() {
    for seed in 1..=3 {
        run(seed, async move {
            let mut disk = disk(seed);
            for life in 0..5 {
                let scope = Scope::new(format!("life {life}"));
                let begun = scope.enter({
                    let disk = disk.clone();
                    async move {
                        let node = Node::start(disk.env(), options()).await.unwrap();
                        let kv = node.kv();
                        if life == 0 {
                            fill(&kv).await;
                        }
                        node
                    }
                });
                let node = begun.await.unwrap();
                clock::sleep(Duration::from_millis(DAY_MS / 2 + random::below(600))).await;
                scope.kill();
                drop(node);
                let choices = disk.power_cuts();
                disk = match random::below(2) {
                    0 => disk.after_kill(),
                    _ => {
                        let at = random::below(choices.len() as u64) as usize;
                        let cut: &PowerCut = &choices[at];
                        disk.after_power_cut(cut)
                    }
                };
                slow(&disk);
            }
            let node = Node::start(disk.env(), options()).await.unwrap();
            clock::sleep(Duration::from_millis(3 * DAY_MS)).await;
            let kv = node.kv();
            for (name, versioned) in [("plain", false), ("versioned", true)] {
                let bucket = kv.bucket(name).await.unwrap().unwrap();
                let (old, kept) = (
                    versions(&kv, &bucket, "old/").await,
                    keys(&kv, &bucket).await,
                );
                // With versioning, each key has one version and one delete marker.
                assert_eq!(old, if versioned { 2 * OLD } else { 0 }, "{name}");
                assert_eq!(kept.len(), KEPT, "{name}");
                assert!(kept.iter().all(|key| key.starts_with("kept/")));
                let usage = kv.usage(&bucket).await.unwrap();
                assert_eq!(usage.objects, KEPT as u64);
                assert_eq!(usage.markers, if versioned { OLD as u64 } else { 0 });
                assert_eq!(usage.uploads, 1, "only the kept one");
            }
            let without = kv.bucket("without").await.unwrap().unwrap();
            assert_eq!(keys(&kv, &without).await.len(), OLD);
            assert_eq!(node.status().await.damage, Vec::<String>::new());
            node.shutdown(Duration::from_secs(5)).await;
        });
    }
}

const OLD: usize = 60;
const KEPT: usize = 20;

async fn fill(kv: &Kv) {
    let plain = with_rules(kv, "plain", Versioning::Off).await;
    let versioned = with_rules(kv, "versioned", Versioning::Enabled).await;
    let without = make_bucket(kv, "without").await;
    let data = || Bytes::from_static(b"data");
    // All within one day, so that all of it expires on the same one.
    let into_the_day = clock::wall_ms() % DAY_MS;
    clock::sleep(Duration::from_millis(DAY_MS - into_the_day)).await;
    let mut writes = Vec::new();
    for bucket in [&plain, &versioned] {
        for n in 0..KEPT {
            writes.push((bucket, format!("kept/{n}")));
        }
    }
    for bucket in [&plain, &versioned, &without] {
        for n in 0..OLD {
            writes.push((bucket, format!("old/{n}")));
        }
    }
    let puts = writes
        .iter()
        .map(|(bucket, key)| put(kv, bucket, key, data()));
    futures::future::join_all(puts).await;
    for bucket in [&plain, &versioned] {
        for key in ["kept/u", "old/u"] {
            let key = Bytes::from_static(key.as_bytes());
            kv.create_upload(bucket, key, Bytes::new(), Lock::default())
                .await
                .unwrap();
        }
    }
}

async fn versions(kv: &Kv, bucket: &Bucket, prefix: &str) -> usize {
    let request = ListRequest {
        prefix: Bytes::copy_from_slice(prefix.as_bytes()),
        max: 1000,
        versions: true,
        ..ListRequest::default()
    };
    let page = kv.list(bucket, request).await.unwrap();
    let is_version = |item: &&ListItem| matches!(item, ListItem::Version(_));
    page.items.iter().filter(is_version).count()
}

#[test]
#[ignore = "slow"]
fn objects_expire_in_groups_whose_leader_does_not_host_group_0() {
    run(1, async {
        let nodes = Nodes::five_with_three_replicas(1, with_short_days).await;
        let mut outside = Vec::new();
        for node in 1..=5 {
            let groups = &nodes.node(node).router.groups;
            if groups.find(GroupId::DIRECTORY).is_none() {
                outside.extend(groups.data().map(|group| (group.id, node)));
            }
        }
        assert!(!outside.is_empty());
        for (group, node) in outside {
            nodes.lead(group, node).await;
        }
        let kv = nodes.node(1).kv();
        let bucket = with_rules(&kv, "b", Versioning::Off).await;
        for number in 0..20 {
            put(&kv, &bucket, &format!("old/{number}"), Bytes::new()).await;
        }
        put(&kv, &bucket, "stays", Bytes::new()).await;
        clock::sleep(Duration::from_millis(3 * DAY_MS)).await;
        assert_eq!(keys(&kv, &bucket).await, ["stays"]);
        // No other job depends on a group that its node does not host, either.
        let before = nodes.job_errors();
        clock::sleep(Duration::from_secs(5)).await;
        assert_eq!(nodes.job_errors(), before);
    });
}

/// The entries that it takes to expire 100 objects of one shard.
async fn entries_to_expire() -> u64 {
    let disk = super::simulated::disk(1);
    let node = Node::start(disk.env(), options()).await.unwrap();
    let kv = node.kv();
    let bucket = with_rules(&kv, "b", Versioning::Off).await;
    let names = (0..).map(|number| format!("old/{number}"));
    let names = names.filter(|key| VShard::of(bucket.id, key.as_bytes()) == VShard(9));
    let names: Vec<String> = names.take(100).collect();
    clock::sleep(Duration::from_millis(DAY_MS - clock::wall_ms() % DAY_MS)).await;
    join_all(
        names
            .iter()
            .map(|key| put(&kv, &bucket, key, "value".into())),
    )
    .await;
    let group = node
        .router
        .route(bucket.id, names[0].as_bytes())
        .unwrap()
        .group;
    let before = group.replica.applied();
    clock::sleep(Duration::from_millis(2 * DAY_MS)).await;
    assert!(keys(&kv, &bucket).await.is_empty());
    assert_eq!(node.walker.as_ref().unwrap().counts().objects, 100);
    group.replica.applied() - before
}

#[test]
fn expirations_share_entries() {
    assert_eq!(run(1, entries_to_expire()), 4);
}

#[test]
fn empty_buckets_cost_one_row_a_day_and_nothing_in_other_rounds() {
    run(1, async {
        let (disk, mut options) = (super::simulated::disk(1), options());
        options.lifecycle = None;
        let node = Node::start(disk.env(), options).await.unwrap();
        let (kv, walker) = (node.kv(), Walker::new(Arc::new(OneDay)));
        for number in 0..10 {
            with_rules(&kv, &format!("b{number}"), Versioning::Off).await;
        }
        let rows_read = || -> u64 {
            let groups = node.router.groups.data().chain(node.router.directory());
            groups
                .map(|group| group.replica.rows_read.load(Ordering::Relaxed))
                .sum()
        };
        for day in 1..=2 {
            clock::sleep(Duration::from_millis(
                DAY_MS - clock::wall_ms() % DAY_MS + 10,
            ))
            .await;
            // A day's first round reads the 256 shards, and each bucket in three groups.
            for most in [400, 9] {
                let before = rows_read();
                walker.round(&node.router).await.unwrap();
                assert!(rows_read() - before <= most, "{}", rows_read() - before);
                assert_eq!(walker.counts().walks, day * 20);
            }
        }
        with_rules(&kv, "new", Versioning::Off).await;
        walker.round(&node.router).await.unwrap();
        assert_eq!(walker.counts().walks, 42);
    });
}
