//! What S3 clients see of a snapshot, and reads that race with its deletion.

use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::Principal;
use minikv_service::ops::bucket_snapshots::{self, SnapshotOpError};
use minikv_service::ops::point_in_time::{PastMoment, PastQuery, browse_past, rewind};
use minikv_service::tenancy::bucket::BucketRef;
use minikv_tests::Poller;

use crate::wire::encryption::{Kind, expect, store};
use crate::wire::world::{ACCESS_KEY, World, noise};

const NAME: &str = "monday";

fn root() -> Caller {
    Caller::alone(Principal::root(ACCESS_KEY))
}

async fn take_snapshot(world: &World) -> PastQuery {
    world.versioning("Enabled").await;
    let bucket = BucketRef::named("bucket");
    let created = bucket_snapshots::create(&world.ops, &root(), &bucket, Some(NAME))
        .await
        .unwrap();
    PastQuery {
        bucket,
        prefix: String::new(),
        at: PastMoment::Snapshot {
            name: created.name,
            id: Some(created.id),
        },
        after: String::new(),
    }
}

async fn delete_snapshot(world: &World) {
    bucket_snapshots::delete(&world.ops, &root(), &BucketRef::named("bucket"), NAME)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_requests_name_the_snapshot() {
    let world = World::with_bucket().await;
    let body = noise(1_000);
    store(&world, "/bucket/a", &body, Kind::Customer(1)).await;
    let snapshot = take_snapshot(&world).await;
    let import = |id| format!("id={id}&time=1500000000000");
    let header = "x-amz-minikv-import";
    let suspend = "<VersioningConfiguration><Status>Suspended</Status></VersioningConfiguration>";
    for (call, code) in [
        (world.delete("/bucket/a?versionId=null"), "AccessDenied"),
        (
            world
                .put("/bucket/a")
                .with(header, import("null"))
                .body("x"),
            "AccessDenied",
        ),
        (
            world.delete("/bucket/a").with(header, import("null")),
            "AccessDenied",
        ),
        (
            world.put("/bucket?versioning").body(suspend),
            "InvalidRequest",
        ),
        (world.delete("/bucket"), "BucketNotEmpty"),
    ] {
        let reply = call.send().await;
        assert_eq!(reply.one("Code"), code);
        assert!(reply.text().contains("snapshot monday"), "{}", reply.text());
    }
    // A later import is not part of the snapshot, although its time is earlier.
    for uri in ["/bucket/a", "/bucket/b"] {
        let put = world
            .put(uri)
            .with(header, import("3f1e7c52-9d0b-4a6e-8c11-5b2f0d9a7e44"))
            .body("x");
        assert_eq!(put.send().await.status, 200);
    }
    let step = rewind(&world.ops, &root(), &snapshot, false).await.unwrap();
    assert_eq!((step.restored, step.deleted), (1, 1));
    expect(&world, "/bucket/a", &body, Kind::Customer(1)).await;
    delete_snapshot(&world).await;
    assert_eq!(
        world.delete("/bucket/a?versionId=null").send().await.status,
        204
    );
    world.versioning("Suspended").await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_restores_an_object_that_lifecycle_rules_expired() {
    let world = World::with_days_of(Duration::from_secs(1)).await;
    world.store("/bucket/a", "good").await;
    let snapshot = take_snapshot(&world).await;
    let rules = "<LifecycleConfiguration><Rule><Filter/><Status>Enabled</Status><Expiration><Days>1</Days></Expiration>\
        <NoncurrentVersionExpiration><NoncurrentDays>1</NoncurrentDays></NoncurrentVersionExpiration></Rule></LifecycleConfiguration>";
    assert_eq!(
        world
            .put("/bucket?lifecycle")
            .body(rules)
            .send()
            .await
            .status,
        200
    );
    Poller::within_secs(120)
        .until_async("the rule reaches the version", || async {
            world.aged().await.protected > 0
        })
        .await;
    world.delete("/bucket?lifecycle").send().await;
    assert_eq!(
        rewind(&world.ops, &root(), &snapshot, false)
            .await
            .unwrap()
            .restored,
        1
    );
    assert_eq!(world.get("/bucket/a").send().await.text(), "good");
    world.stop().await;
}

/// Deletes a snapshot and its only version at each point where `count_objects` waits.
async fn race_with_deletion(
    count_objects: impl AsyncFn(&World, &PastQuery) -> Result<u64, SnapshotOpError>,
) {
    if crate::process::five_nodes::skips("a paused read would time out") {
        return;
    }
    let (world, mut failures) = (World::with_bucket().await, 0);
    world.versioning("Enabled").await;
    for waits in 1.. {
        let uri = format!("/bucket/{waits}");
        let old = world.store(&uri, "old").await;
        let snapshot = PastQuery {
            prefix: waits.to_string(),
            ..take_snapshot(&world).await
        };
        world.store(&uri, "new").await;
        let mut running = pin!(count_objects(&world, &snapshot));
        let mut polls = 0;
        let finished = std::future::poll_fn(|context| {
            polls += 1;
            match running.as_mut().poll(context) {
                Poll::Pending if polls == waits => Poll::Ready(None),
                result => result.map(Some),
            }
        });
        if let Some(count) = finished.await {
            assert_eq!(count.unwrap(), 1);
            break;
        }
        delete_snapshot(&world).await;
        let version = format!("{uri}?versionId={}", old.header("x-amz-version-id"));
        assert_eq!(world.delete(&version).send().await.status, 204);
        match running.await {
            Err(SnapshotOpError::NotFound { .. }) => failures += 1,
            count => assert_eq!(count.unwrap(), 1, "after {waits} waits"),
        }
    }
    assert!(failures > 0, "the deletion never overlapped the read");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rewind_is_exact_or_fails_whenever_its_snapshot_is_deleted() {
    race_with_deletion(async |world, snapshot| {
        Ok(rewind(&world.ops, &root(), snapshot, true).await?.restored)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listing_is_exact_or_fails_whenever_its_snapshot_is_deleted() {
    race_with_deletion(async |world, snapshot| {
        // Makes the listing wait for memory after it has opened the snapshot.
        let caller = root();
        let memory = world.ops.reserve_page(&caller, 1 << 40).await?;
        let release = async {
            tokio::task::yield_now().await;
            drop(memory);
        };
        let (page, ()) =
            futures::future::join(browse_past(&world.ops, &caller, snapshot, true), release).await;
        Ok(page?.objects.len() as u64)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn later_page_fails_if_the_name_was_reused() {
    let world = World::with_bucket().await;
    let first = take_snapshot(&world).await;
    delete_snapshot(&world).await;
    take_snapshot(&world).await;
    let errors = [
        browse_past(&world.ops, &root(), &first, true).await.err(),
        rewind(&world.ops, &root(), &first, false).await.err(),
    ];
    for error in errors {
        assert!(matches!(error, Some(SnapshotOpError::NotFound { .. })));
    }
    world.stop().await;
}
