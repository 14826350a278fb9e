//! Operations that share work: deletes of many keys, and reads that overlap their bucket lookup.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use bytes::Bytes;
use minikv_model::auth::caller::Caller;
use minikv_model::object::compression::Codec;

use super::lookup_count_tests::{World, put};
use super::*;
use crate::kv::{self, KeyName};
use crate::store::{Lock, VersionSelector, Versioning};
use crate::tenancy::bucket::BucketRef;

fn entries(world: &World) -> u64 {
    world
        .node
        .replicas()
        .iter()
        .map(|replica| replica.applied)
        .sum()
}

async fn fill(world: &World, keys: usize, versions: usize) {
    let puts = (0..keys * versions).map(|number| {
        put_object(
            &world.ctx,
            &world.who,
            put("other", &(number % keys).to_string(), 3),
            None,
        )
    });
    futures::future::try_join_all(puts).await.unwrap();
}

pub(super) fn get(key: &str) -> GetObject {
    GetObject {
        bucket: BucketRef::named("other"),
        key: key.into(),
        ..GetObject::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_objects_shares_entries_and_reports_each_marker() {
    let world = World::start().await;
    let (ctx, who, bucket) = (&world.ctx, &world.who, BucketRef::named("other"));
    fill(&world, 200, 1).await;
    put_bucket_versioning(ctx, who, &bucket, Versioning::Enabled)
        .await
        .unwrap();
    // Key 0 is listed twice, and gets two markers.
    let targets = (0..=200).map(|key| DeleteTarget {
        key: (key % 200).to_string(),
        ..DeleteTarget::default()
    });
    let request = DeleteObjects {
        bucket: bucket.clone(),
        targets: targets.collect(),
        bypass_governance: false,
    };
    let before = entries(&world);
    let outcomes = delete_objects(ctx, who, request).await.unwrap();
    assert!(
        entries(&world) - before < 40,
        "{}",
        entries(&world) - before
    );

    let listed = list_object_versions(
        ctx,
        who,
        ListVersions {
            bucket,
            ..ListVersions::default()
        },
    )
    .await
    .unwrap();
    let markers = listed.versions.iter().filter(|line| line.is_marker);
    let mut markers: Vec<_> = markers
        .map(|line| (line.key.to_vec(), line.version.to_string()))
        .collect();
    let reported = outcomes.into_iter().map(|outcome| {
        (
            outcome.key.into_bytes(),
            outcome.result.unwrap().version.unwrap(),
        )
    });
    let mut reported: Vec<_> = reported.collect();
    markers.sort();
    reported.sort();
    assert_eq!(markers, reported);
    world.node.shutdown(Duration::from_secs(5)).await;
}

async fn force_delete(world: &World, bucket: &str) -> Result<u64, OpError> {
    let (mut deleted, mut after) = (0, None);
    loop {
        let step =
            force_delete_bucket(&world.ctx, &world.who, &BucketRef::named(bucket), after).await?;
        (deleted, after) = (deleted + step.deleted, step.after);
        if step.is_done {
            return Ok(deleted);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn forced_delete_removes_all_versions_but_respects_object_lock() {
    let world = World::start().await;
    let (ctx, who, bucket) = (&world.ctx, &world.who, BucketRef::named("other"));
    fill(&world, 3, 1).await;
    put_bucket_versioning(ctx, who, &bucket, Versioning::Enabled)
        .await
        .unwrap();
    // The first page ends within the versions of the third key.
    fill(&world, 3, 350).await;
    assert_eq!(force_delete(&world, "other").await.unwrap(), 1053);
    let again = force_delete(&world, "other").await;
    assert!(
        matches!(again, Err(OpError::NoSuchBucket { .. })),
        "{again:?}"
    );

    let lock = Lock {
        hold: Some(true),
        ..Lock::default()
    };
    let mut held = PutObject {
        lock,
        ..put("locked", "evidence", 3)
    };
    let crc = minikv_model::object::checksum::Algorithm::Crc64Nvme;
    held.payload.claims.checksum = Some((crc, crc.of(b"aaa")));
    put_object(ctx, who, held, None).await.unwrap();
    put_object(ctx, who, put("locked", "evidence", 5), None)
        .await
        .unwrap();
    let error = force_delete(&world, "locked")
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("object lock") && error.contains("evidence"),
        "{error}"
    );
    let current = GetObject {
        bucket: BucketRef::named("locked"),
        ..get("evidence")
    };
    assert_eq!(head_object(ctx, who, current).await.unwrap().size, 5);
    world.node.shutdown(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn read_with_a_cached_bucket_follows_every_change() {
    let world = World::clustered().await;
    let (ctx, who, bucket) = (&world.ctx, &world.who, BucketRef::named("other"));
    let anonymous = Caller::alone((**Principal::nobody()).clone());
    let size = async |caller| {
        head_object(ctx, caller, get("0"))
            .await
            .map(|head| head.size)
    };
    fill(&world, 1, 1).await;
    for _ in 0..2 {
        assert_eq!(size(who).await.unwrap(), 3);
        assert!(matches!(size(&anonymous).await, Err(OpError::Denied)));
    }
    // The name now refers to another bucket.
    force_delete(&world, "other").await.unwrap();
    let create = CreateBucketCall {
        name: "other".into(),
        ..CreateBucketCall::default()
    };
    create_bucket(ctx, who, create).await.unwrap();
    put_object(ctx, who, put("other", "0", 5), None)
        .await
        .unwrap();
    assert_eq!(size(who).await.unwrap(), 5);
    put_bucket_versioning(ctx, who, &bucket, Versioning::Enabled)
        .await
        .unwrap();
    let head = head_object(ctx, who, get("0")).await.unwrap();
    assert!(
        head.version.is_some(),
        "the cached bucket has no versioning"
    );
    let missing = head_object(ctx, who, get("1")).await;
    assert!(
        matches!(missing, Err(OpError::NoSuchKey { .. })),
        "{missing:?}"
    );
    world.node.shutdown(Duration::from_secs(5)).await;
}

/// Writes one value alone, and several in a batch.
async fn write_values(world: &World, bucket: &str, len: usize) -> Vec<KeyName> {
    let name = |key: usize| KeyName::parse(&format!("{bucket}/{len}-{key}")).unwrap();
    let value = Bytes::from(vec![b'v'; len]);
    let headers = kv::content_headers(Some("text/plain".to_owned())).unwrap();
    let alone = kv::Put {
        headers: headers.clone(),
        ..kv::Put::of_value(name(0), value.clone())
    };
    kv::put(&world.ctx, &world.who, alone).await.unwrap();
    let writes = (1..40).map(|key| kv::Write {
        name: name(key),
        change: kv::KvMutation::Put {
            value: value.clone(),
            headers: headers.clone(),
            ttl: None,
        },
    });
    let results = kv::batch(&world.ctx, &world.who, &writes.collect::<Vec<_>>()).await;
    assert!(results.unwrap().iter().all(Result::is_ok));
    (0..40).map(name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_stores_and_reads_what_single_calls_do() {
    let world = World::start().await;
    let (ctx, who, other) = (&world.ctx, &world.who, BucketRef::named("other"));
    for (len, codec) in [
        (0, None),
        (100, None),
        (2_000, None),
        (1_000, Some(Codec::Zstd)),
    ] {
        put_bucket_compression(ctx, who, &other, codec)
            .await
            .unwrap();
        let mut names = write_values(&world, "other", len).await;
        let store = world.node.kv();
        let bucket = store.bucket("other").await.unwrap().unwrap();
        let mut stored = Vec::new();
        for name in &names {
            let version = store.head(&bucket, name.key.as_bytes(), &VersionSelector::Current);
            stored.push(version.await.unwrap().unwrap());
        }
        assert!(stored.iter().all(|one| one.new == stored[0].new), "{len}");

        names.insert(0, KeyName::parse("other/absent").unwrap());
        let items = kv::get_many(ctx, who, names.clone(), u64::MAX)
            .await
            .unwrap();
        assert!(items[0].is_none());
        for (item, version) in items.iter().flatten().zip(&stored) {
            assert_eq!(item.revision, version.revision());
            assert_eq!(item.value.as_deref(), Some(&vec![b'v'; len][..]));
        }
        let items = kv::get_many(ctx, who, names, 3 * len as u64).await.unwrap();
        let values = items.iter().flatten().filter(|item| item.value.is_some());
        assert_eq!(values.count(), if len == 0 { 40 } else { 3 });
    }
    world.node.shutdown(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_of_a_thousand_keys_takes_one_entry_per_group() {
    let world = World::start().await;
    let writes = (0..1_000).map(|key| kv::Write {
        name: KeyName::parse(&format!("other/{key}")).unwrap(),
        change: kv::KvMutation::Put {
            value: vec![b'v'; 100].into(),
            headers: Default::default(),
            ttl: None,
        },
    });
    let writes: Vec<_> = writes.collect();
    // The first call also opens sessions.
    kv::batch(&world.ctx, &world.who, &writes).await.unwrap();
    let before = entries(&world);
    let results = kv::batch(&world.ctx, &world.who, &writes).await.unwrap();
    assert_eq!(results.iter().flatten().count(), 1_000);
    assert_eq!(
        entries(&world) - before,
        u64::from(world.node.data_groups())
    );
    world.node.shutdown(Duration::from_secs(5)).await;
}
