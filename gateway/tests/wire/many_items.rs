//! Operations on many items must not take an entry or a scan for each. These tests count Raft entries
//! and rows on a simulated node.
//!
//! At the cluster version of release 0.6, each version still takes an entry of its own. Tests that run
//! at both versions therefore also show that sharing an entry changes no result.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::ids::VShard;
use minikv_cluster::kv::{
    Bucket, ClusterVersion, Conditions, Lock, NewContent, NewPart, NewVersion, VersionSelector,
    WriteBatch,
};
use minikv_cluster::leader::lifecycle::Walker;
use minikv_node::{Limits, Node, NodeOptions};
use minikv_s3::service::S3Options;
use minikv_service::store::lifecycle::LifecycleEvaluator;
use minikv_sim::{SimDisk, run};
use minikv_tests::Poller;

use crate::wire::world::{Reply, World, md5_base64, root};

const DAY: Duration = Duration::from_secs(1);
const BOTH_VERSIONS: [ClusterVersion; 2] = [ClusterVersion::OLDEST, ClusterVersion::NEWEST];

/// A node with the bucket `bucket`, which has object lock if `has_lock`.
async fn start(version: ClusterVersion, has_lock: bool) -> (World, Bucket) {
    let disk = SimDisk::new(1);
    disk.plant_dir("/").unwrap();
    let options = NodeOptions {
        root: Some(root()),
        data_groups: 2,
        max_initial_version: Some(version),
        limits: Limits {
            segment_bytes: Some(512 << 10),
            ..Limits::default()
        },
        ..NodeOptions::new("/data")
    };
    let node = Node::start(disk.env(), options).await.unwrap();
    Poller::within_secs(60)
        .until("the node is ready", || node.ready().is_ok())
        .await;
    let unused = tempfile::tempdir().unwrap();
    let world = World::serving(node, unused, None, &S3Options::default());
    let create = world.put("/bucket");
    let create = create.with("x-amz-bucket-object-lock-enabled", has_lock.to_string());
    assert_eq!(create.send().await.status, 200);
    let bucket = world.node.kv().bucket("bucket").await.unwrap().unwrap();
    (world, bucket)
}

#[derive(Debug)]
struct Work {
    entries: u64,
    rows: u64,
}

async fn measure<T>(world: &World, operation: impl Future<Output = T>) -> (T, Work) {
    let totals = || {
        let groups = world.node.kv().router().data_groups().unwrap();
        groups.iter().fold((0, 0), |(entries, rows), group| {
            let read = group.replica.rows_read.load(Ordering::Relaxed);
            (entries + group.replica.applied(), rows + read)
        })
    };
    let before = totals();
    let output = operation.await;
    let after = totals();
    let (entries, rows) = (after.0 - before.0, after.1 - before.1);
    (output, Work { entries, rows })
}

/// Writes an empty version of each key.
async fn fill(world: &World, bucket: &Bucket, keys: &[String]) {
    let kv = world.node.kv();
    let puts = keys.iter().map(|key| {
        let (key, content) = (key.clone().into(), NewContent::Inline(Bytes::new()));
        kv.put(
            bucket,
            key,
            NewVersion::default(),
            content,
            Conditions::default(),
        )
    });
    assert!(join_all(puts).await.iter().all(Result::is_ok));
}

async fn list_versions(world: &World) -> Reply {
    world.get("/bucket?versions").send().await
}

fn rule(prefix: &str, action: &str) -> String {
    format!(
        "<Rule><Filter><Prefix>{prefix}</Prefix></Filter><Status>Enabled</Status>{action}</Rule>"
    )
}

/// Sets the rules, and applies them once after two days.
async fn expire(world: &World, rules: &str) -> Work {
    let document = format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
    let reply = world.put("/bucket?lifecycle").body(document).send().await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    clock::sleep(2 * DAY).await;
    let (walker, kv) = (
        Walker::new(Arc::new(LifecycleEvaluator::new(DAY))),
        world.node.kv(),
    );
    let (result, work) = measure(world, walker.round(kv.router())).await;
    result.unwrap();
    work
}

/// `count` keys of one shard that start with `prefix`.
fn keys_in_one_shard(bucket: &Bucket, prefix: &str, count: usize) -> Vec<String> {
    let keys = (0..).map(|number| format!("{prefix}{number}"));
    keys.filter(|key| VShard::of(bucket.id, key.as_bytes()) == VShard(9))
        .take(count)
        .collect()
}

#[test]
fn objects_of_many_prefix_rules_expire_in_shared_entries() {
    run(1, async {
        let (world, bucket) = start(ClusterVersion::NEWEST, false).await;
        let (mut rules, mut keys, mut kept) = (String::new(), Vec::new(), Vec::new());
        let days = |days| format!("<Expiration><Days>{days}</Days></Expiration>");
        for customer in 0..64 {
            rules += &rule(&format!("{customer}/"), &days(1));
            // A page ends within the last prefix.
            let count = if customer == 9 { 449 } else { 1 };
            keys.extend(keys_in_one_shard(&bucket, &format!("{customer}/"), count));
            kept.extend(keys_in_one_shard(&bucket, &format!("{customer}-"), 1));
        }
        // Of nested rules, the one that is due decides.
        rules += &(rule("9/1", &days(1000)) + &rule("a/", &days(1000)) + &rule("a/b/", &days(1)));
        keys.extend(keys_in_one_shard(&bucket, "a/b/", 1));
        kept.extend(keys_in_one_shard(&bucket, "a/c/", 1));
        fill(&world, &bucket, &[keys, kept.clone()].concat()).await;

        let work = expire(&world, &rules).await;
        kept.sort_unstable();
        assert_eq!(list_versions(&world).await.all("Key"), kept);
        assert!(work.entries <= 513 / 32 + 2, "{work:?}");
    });
}

#[test]
fn uploads_of_many_prefix_rules_are_aborted_across_pages() {
    run(1, async {
        let (world, bucket) = start(ClusterVersion::NEWEST, false).await;
        let abort = |days| {
            format!(
                "<AbortIncompleteMultipartUpload><DaysAfterInitiation>{days}</DaysAfterInitiation></AbortIncompleteMultipartUpload>"
            )
        };
        let (kv, mut rules) = (world.node.kv(), String::new());
        for (prefix, count, days) in [("a/", 2, 1), ("b/", 497, 1000), ("c/", 3, 1), ("d/", 1, 1)] {
            rules += &rule(prefix, &abort(days));
            let key = Bytes::from(keys_in_one_shard(&bucket, prefix, 1).remove(0));
            let create = |_| kv.create_upload(&bucket, key.clone(), Bytes::new(), Lock::default());
            assert!(
                join_all((0..count).map(create))
                    .await
                    .iter()
                    .all(Result::is_ok)
            );
        }
        expire(&world, &rules).await;
        assert_eq!(kv.usage(&bucket).await.unwrap().uploads, 497);
    });
}

#[test]
fn versions_beyond_the_kept_ones_expire_in_shared_entries() {
    let [separate, shared] = BOTH_VERSIONS.map(|version| {
        run(1, async move {
            let (world, bucket) = start(version, true).await;
            let keys = keys_in_one_shard(&bucket, "", 2);
            for key in &keys {
                fill(&world, &bucket, &vec![key.clone(); 1 + 50 + 64]).await;
            }
            let ids = list_versions(&world).await.all("VersionId");
            let keep = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays><NewerNoncurrentVersions>50</NewerNoncurrentVersions></NoncurrentVersionExpiration>";
            let work = expire(&world, &rule("", keep)).await;
            let kept = [&ids[..51], &ids[115..166]].concat();
            assert_eq!(list_versions(&world).await.all("VersionId"), kept);
            assert_eq!(world.node.cluster_version(), version);
            work
        })
    });
    assert_eq!((separate.entries, shared.entries), (128, 4));
}

#[test]
fn delete_objects_shares_entries_and_keeps_the_result_of_each_version() {
    let [separate, shared] = BOTH_VERSIONS.map(|version| {
        run(1, async move {
            let (world, bucket) = start(version, true).await;
            let keys = Vec::from_iter((0..150).map(|number| (number % 50).to_string()));
            fill(&world, &bucket, &keys).await;
            world.delete("/bucket/0").send().await;
            let hold = world.put("/bucket/held").body("data");
            let hold = hold.with("content-md5", md5_base64(b"data"));
            hold.with("x-amz-object-lock-legal-hold", "ON").send().await;
            world.store("/bucket/other-etag", "data").await;
            let listed = list_versions(&world).await;
            let mut objects = String::new();
            for (key, id) in listed.all("Key").iter().zip(listed.all("VersionId")) {
                let etag = if key == "other-etag" {
                    "<ETag>\"0\"</ETag>"
                } else {
                    ""
                };
                objects +=
                    &format!("<Object><Key>{key}</Key><VersionId>{id}</VersionId>{etag}</Object>");
            }
            objects += "<Object><Key>plain</Key></Object>";
            objects += "<Object><Key>absent</Key><VersionId>null</VersionId></Object>";
            objects += "<Object><Key>invalid</Key><VersionId>?</VersionId></Object>";

            let request = world.post("/bucket?delete");
            let request = request.body(format!("<Delete>{objects}</Delete>"));
            let (reply, work) = measure(&world, request.send()).await;
            assert_eq!(
                reply.all("Code"),
                ["AccessDenied", "PreconditionFailed", "InvalidArgument"]
            );
            assert_eq!(reply.all("DeleteMarker"), ["true", "true"]);
            assert_eq!(
                list_versions(&world).await.all("Key"),
                ["held", "other-etag", "plain"]
            );
            assert_eq!(world.node.cluster_version(), version);
            (reply.all("Key"), work)
        })
    });
    assert_eq!(shared.0, separate.0);
    assert!(
        separate.1.entries > 150 && shared.1.entries < 12,
        "{shared:?}, {separate:?}"
    );
}

#[test]
fn attributes_read_only_the_parts_that_they_list() {
    run(1, async {
        let (world, bucket) = start(ClusterVersion::NEWEST, false).await;
        let (kv, key) = (world.node.kv(), Bytes::from_static(b"key"));
        let upload = kv.create_upload(&bucket, key.clone(), Bytes::new(), Lock::default());
        let upload = upload.await.unwrap().id;
        // Every fourth number is unused. A part's size is its position.
        let numbers = Vec::from_iter((1..=80).filter(|number| number % 4 != 0));
        for (size, number) in (1..).zip(&numbers) {
            let part = NewPart {
                etag: "etag".to_owned(),
                size,
                meta: Bytes::new(),
            };
            let content = NewContent::Inline(vec![0; size as usize].into());
            let put = kv.put_part(&bucket, key.clone(), upload, *number, part, content);
            put.await.unwrap();
        }
        let new = NewVersion {
            size: (1..=60).sum(),
            ..NewVersion::default()
        };
        let complete = kv.complete_upload(
            &bucket,
            key,
            upload,
            60,
            &numbers,
            new,
            Conditions::default(),
        );
        complete.await.unwrap();

        let pages = [
            (0, 1),
            (2, 2),
            (4, 7),
            (58, 1),
            (58, 2),
            (57, 9),
            (60, 1),
            (99, 1),
            (5, 0),
            (0, 1000),
        ];
        for (after, max) in pages {
            let request = world.get("/bucket/key?attributes");
            let request = request
                .with("x-amz-object-attributes", "ObjectParts")
                .with("x-amz-part-number-marker", after.to_string())
                .with("x-amz-max-parts", max.to_string());
            let (reply, work) = measure(&world, request.send()).await;
            let expected = Vec::from_iter((after + 1..=60).take(max).map(|at| at.to_string()));
            assert_eq!(reply.all("PartNumber"), expected, "{}", reply.text());
            assert_eq!(reply.all("Size"), expected);
            assert_eq!(reply.one("PartsCount"), "60");
            let has_more = max > 0 && after + max < 60;
            assert_eq!(reply.one("IsTruncated"), has_more.to_string());
            assert!(work.rows <= expected.len() as u64 + 4, "{work:?}");
        }
    });
}

/// The cost that `docs/internals/decisions/delete-markers.md` states.
#[test]
fn listing_reads_one_index_row_per_delete_marker() {
    run(1, async {
        let (world, bucket) = start(ClusterVersion::NEWEST, true).await;
        let kv = world.node.kv();
        let markers = (0..100).map(|number: u32| {
            let key = number.to_string().into();
            kv.delete(
                &bucket,
                key,
                VersionSelector::Current,
                Conditions::default(),
            )
        });
        assert!(join_all(markers).await.iter().all(Result::is_ok));
        world.store("/bucket/last", "data").await;
        let request = world.get("/bucket?list-type=2&max-keys=1");
        let (reply, work) = measure(&world, request.send()).await;
        assert_eq!(reply.all("Key"), ["last"]);
        assert!(work.rows <= 120, "{work:?}");
    });
}

#[test]
fn version_delete_that_was_planned_with_old_settings_is_proposed_again() {
    run(1, async {
        let (world, stale) = start(ClusterVersion::NEWEST, false).await;
        world.store("/bucket/key", "data").await;
        world.versioning("Enabled").await;
        let (kv, batch) = (world.node.kv(), WriteBatch::default());
        let (key, which) = (Bytes::from_static(b"key"), VersionSelector::Null);
        let delete =
            batch.delete_with_bypass(&kv, &stale, key, which, Conditions::default(), false);
        assert!(delete.await.unwrap().existed);
        assert!(list_versions(&world).await.all("Key").is_empty());
    });
}

#[test]
fn legal_hold_keeps_only_its_own_version_of_a_shared_expiration() {
    run(1, async {
        let (world, bucket) = start(ClusterVersion::NEWEST, true).await;
        let key = keys_in_one_shard(&bucket, "", 1).remove(0);
        fill(&world, &bucket, &vec![key.clone(); 8]).await;
        let ids = list_versions(&world).await.all("VersionId");
        let hold = world.put(&format!("/bucket/{key}?legal-hold&versionId={}", ids[5]));
        let hold = hold.body("<LegalHold><Status>ON</Status></LegalHold>");
        assert_eq!(hold.send().await.status, 200);
        let keep = "<NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays><NewerNoncurrentVersions>2</NewerNoncurrentVersions></NoncurrentVersionExpiration>";
        expire(&world, &rule("", keep)).await;
        let kept = [&ids[..3], &ids[5..6]].concat();
        assert_eq!(list_versions(&world).await.all("VersionId"), kept);
    });
}
