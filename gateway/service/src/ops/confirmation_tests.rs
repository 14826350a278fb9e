//! Requests that begin with a cached bucket.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

use minikv_base::ids::BucketId;
use minikv_cluster::shard::map::ShardMap;
use minikv_model::auth::caller::Caller;

use super::batch_tests::get;
use super::lookup_count_tests::{World, put};
use super::*;
use crate::store::Versioning;
use crate::tenancy::bucket::BucketRef;

const PUBLIC: &str = r#"{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Principal": "*",
    "Action": "s3:*", "Resource": ["arn:aws:s3:::other", "arn:aws:s3:::other/*"]}]}"#;

/// Returns an anonymous caller, whom only the cached bucket still admits.
async fn revoke_public_access(world: &World) -> Caller {
    let (ctx, who, bucket) = (&world.ctx, &world.who, BucketRef::named("other"));
    let anonymous = Caller::alone((**Principal::nobody()).clone());
    // A lookup caches nothing if its first confirmation times out, as it can on a busy machine.
    for _ in 0..10 {
        put_bucket_policy(ctx, who, &bucket, PUBLIC.as_bytes())
            .await
            .unwrap();
        let kv = world.node.kv();
        let public = kv.bucket("other").await.unwrap().unwrap();
        put_object(ctx, &anonymous, put("other", "key", 3), None)
            .await
            .unwrap();
        delete_bucket_policy(ctx, who, &bucket).await.unwrap();
        if kv
            .cached_bucket("other")
            .is_some_and(|cached| *cached.bucket == public)
        {
            return anonymous;
        }
    }
    panic!("the bucket was never cached");
}

/// The applied index of the group that stores "key".
fn applied(world: &World, bucket: BucketId) -> u64 {
    let replicas = world.node.replicas();
    let (_, home) = ShardMap::initial(replicas.len() as u16 - 1).home_of(bucket, b"key");
    replicas
        .iter()
        .find(|replica| replica.group == home.group)
        .unwrap()
        .applied
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_key_is_not_reported_after_access_is_revoked() {
    let world = World::clustered().await;
    let anonymous = revoke_public_access(&world).await;
    let head = head_object(&world.ctx, &anonymous, get("missing")).await;
    assert!(matches!(head, Err(OpError::Denied)), "{head:?}");
    world.node.shutdown(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn write_is_not_proposed_after_access_is_revoked() {
    let world = World::clustered().await;
    let anonymous = revoke_public_access(&world).await;
    let bucket = world.node.kv().cached_bucket("other").unwrap().bucket.id;
    let before = applied(&world, bucket);
    let written = put_object(&world.ctx, &anonymous, put("other", "key", 5), None).await;
    assert!(matches!(written, Err(OpError::Denied)), "{written:?}");
    // The error alone proves little, because apply also rejects an entry with an outdated bucket.
    assert_eq!(applied(&world, bucket), before);
    world.node.shutdown(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn early_read_returns_the_requested_version() {
    let world = World::clustered().await;
    let (ctx, who, bucket) = (&world.ctx, &world.who, BucketRef::named("other"));
    put_object(ctx, who, put("other", "key", 3), None)
        .await
        .unwrap();
    put_bucket_versioning(ctx, who, &bucket, Versioning::Enabled)
        .await
        .unwrap();
    put_object(ctx, who, put("other", "key", 5), None)
        .await
        .unwrap();
    let old = GetObject {
        version: Some("null".into()),
        ..get("key")
    };
    assert_eq!(head_object(ctx, who, old).await.unwrap().size, 3);
    world.node.shutdown(Duration::from_secs(5)).await;
}
