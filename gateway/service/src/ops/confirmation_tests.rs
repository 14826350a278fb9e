//! Requests that begin with a cached bucket.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::Duration;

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
    put_bucket_policy(ctx, who, &bucket, PUBLIC.as_bytes())
        .await
        .unwrap();
    let kv = world.node.kv();
    let public = kv.bucket("other").await.unwrap().unwrap();
    put_object(ctx, &anonymous, put("other", "key", 3))
        .await
        .unwrap();
    delete_bucket_policy(ctx, who, &bucket).await.unwrap();
    assert_eq!(*kv.cached_bucket("other").unwrap().bucket, public);
    anonymous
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
    let written = put_object(&world.ctx, &anonymous, put("other", "key", 5)).await;
    assert!(matches!(written, Err(OpError::Denied)), "{written:?}");
    let head = head_object(&world.ctx, &world.who, get("key")).await;
    assert_eq!(head.unwrap().size, 3);
    world.node.shutdown(Duration::from_secs(5)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn early_read_returns_the_requested_version() {
    let world = World::clustered().await;
    let (ctx, who, bucket) = (&world.ctx, &world.who, BucketRef::named("other"));
    put_object(ctx, who, put("other", "key", 3)).await.unwrap();
    put_bucket_versioning(ctx, who, &bucket, Versioning::Enabled)
        .await
        .unwrap();
    put_object(ctx, who, put("other", "key", 5)).await.unwrap();
    let old = GetObject {
        version: Some("null".into()),
        ..get("key")
    };
    assert_eq!(head_object(ctx, who, old).await.unwrap().size, 3);
    world.node.shutdown(Duration::from_secs(5)).await;
}
