//! What a restored version keeps, and restores that span several pages.

use std::time::Duration;

use futures::{StreamExt, stream};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::Principal;
use minikv_service::ops::point_in_time::{PastMoment, PastQuery, browse_past, rewind};
use minikv_service::tenancy::bucket::BucketRef;

use crate::wire::encryption::{Kind, expect, store};
use crate::wire::world::{ACCESS_KEY, World, noise};

fn root() -> Caller {
    Caller::alone(Principal::root(ACCESS_KEY))
}

async fn now(world: &World) -> PastQuery {
    let at_ms = world.ops.now_ms();
    tokio::time::sleep(Duration::from_millis(5)).await;
    PastQuery {
        bucket: BucketRef::named("bucket"),
        prefix: String::new(),
        at: PastMoment::Time(at_ms),
        after: String::new(),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_version_keeps_its_attributes_and_outlives_the_original() {
    let world = World::with_bucket().await;
    let (body, kinds) = (
        noise(200_000),
        [
            ("/bucket/a", Kind::Plain),
            ("/bucket/b", Kind::S3),
            ("/bucket/c", Kind::Customer(1)),
        ],
    );
    for (uri, kind) in kinds {
        store(&world, uri, &body, kind).await;
    }
    let upload = world
        .post("/bucket/parts?uploads")
        .with("x-amz-tagging", "a=b")
        .with("x-amz-meta-c", "d")
        .send()
        .await
        .one("UploadId");
    let part = world
        .store(
            &format!("/bucket/parts?partNumber=1&uploadId={upload}"),
            body.clone(),
        )
        .await;
    let list = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
        part.header("etag")
    );
    world
        .post(&format!("/bucket/parts?uploadId={upload}"))
        .body(list)
        .send()
        .await;
    let before = world.get("/bucket/parts").send().await;
    world.versioning("Enabled").await;
    let then = now(&world).await;
    let all = [&kinds[..], &[("/bucket/parts", Kind::Plain)]].concat();
    for (uri, _) in &all {
        world.store(uri, "ransom").await;
    }
    // Each key is restored once, whichever run gets to it first.
    let caller = root();
    let (first, second) = futures::future::try_join(
        rewind(&world.ops, &caller, &then, false),
        rewind(&world.ops, &caller, &then, false),
    )
    .await
    .unwrap();
    assert_eq!(first.restored + second.restored, 4);
    assert_eq!(
        rewind(&world.ops, &caller, &then, false)
            .await
            .unwrap()
            .unchanged,
        4
    );
    for (uri, kind) in all {
        assert_eq!(
            world
                .delete(&format!("{uri}?versionId=null"))
                .send()
                .await
                .status,
            204
        );
        expect(&world, uri, &body, kind).await;
    }
    let after = world.get("/bucket/parts").send().await;
    for name in ["etag", "x-amz-meta-c", "x-amz-tagging-count"] {
        assert!(
            !after.header(name).is_empty() && after.header(name) == before.header(name),
            "{name}"
        );
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_version_is_found_behind_more_than_a_page_of_newer_ones() {
    let world = World::with_bucket().await;
    world.versioning("Enabled").await;
    for key in ["a", "b", "b2", "old/c"] {
        world.store(&format!("/bucket/{key}"), key).await;
    }
    let mut then = now(&world).await;
    stream::iter(0..1_300)
        .map(|_| world.delete("/bucket/b").send())
        .buffer_unordered(64)
        .count()
        .await;
    world.delete("/bucket/old/c").send().await;
    world.store("/bucket/new/d", "d").await;

    let first = browse_past(&world.ops, &root(), &then, false)
        .await
        .unwrap();
    let step = rewind(&world.ops, &root(), &then, false).await.unwrap();
    assert_eq!(
        (first.objects.len(), step.restored, step.unchanged),
        (2, 1, 1)
    );
    assert_eq!(first.after, step.after);
    then.after = step.after.unwrap();
    let second = browse_past(&world.ops, &root(), &then, false)
        .await
        .unwrap();
    assert_eq!(
        (&*second.objects[0].key, second.folders),
        ("b2", vec!["old/".to_owned()])
    );
    let step = rewind(&world.ops, &root(), &then, false).await.unwrap();
    assert_eq!(
        (step.restored, step.deleted, step.unchanged, step.done),
        (1, 1, 1, true)
    );
    assert_eq!(
        world.get("/bucket?list-type=2").send().await.all("Key"),
        ["a", "b", "b2", "old/c"]
    );
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn key_that_was_overwritten_without_versioning_is_reported_and_not_hidden() {
    let world = World::with_bucket().await;
    world.store("/bucket/a", "lost").await;
    world.versioning("Enabled").await;
    world.store("/bucket/b", "older").await;
    world.versioning("Suspended").await;
    world.store("/bucket/b", "lost").await;
    let then = now(&world).await;
    for uri in ["/bucket/a", "/bucket/b"] {
        world.store(uri, "new").await;
    }
    world.versioning("Enabled").await;
    for uri in ["/bucket/a", "/bucket/c"] {
        world.store(uri, "newer").await;
    }
    let step = rewind(&world.ops, &root(), &then, false).await.unwrap();
    assert_eq!((step.skipped, step.restored, step.deleted), (1, 1, 1));
    let warned = step.changes.iter().map(|change| change.reason.is_some());
    assert!(warned.eq([true, true, false]));
    let listing = world.get("/bucket?list-type=2").send().await;
    assert_eq!(listing.all("Key"), ["a", "b"]);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn creation_time_is_accepted_to_the_second() {
    let world = World::with_bucket().await;
    world.versioning("Enabled").await;
    let created = world.get("/").send().await.one("CreationDate");
    let mut then = now(&world).await;
    let second_ms = minikv_model::object::dates::parse_rfc3339(&created).unwrap() / 1_000 * 1_000;
    then.at = PastMoment::Time(second_ms);
    assert!(rewind(&world.ops, &root(), &then, true).await.is_ok());
    then.at = PastMoment::Time(second_ms - 1);
    assert!(rewind(&world.ops, &root(), &then, true).await.is_err());
    world.stop().await;
}
