//! Operations that share work: deletes of many keys, and reads that overlap their bucket lookup.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use minikv_model::auth::caller::Caller;

use super::lookup_count_tests::{World, put};
use super::*;
use crate::store::{Lock, Versioning};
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
    put_object(ctx, who, held).await.unwrap();
    put_object(ctx, who, put("locked", "evidence", 5))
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
    put_object(ctx, who, put("other", "0", 5)).await.unwrap();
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
