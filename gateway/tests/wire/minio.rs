//! Requests that only MinIO's own tools send. An unsupported feature returns an error that names it
//! and the minikv alternative.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::Principal;
use minikv_model::object::requester::Requester;
use minikv_service::ops::{WatchObjects, watch_objects};
use minikv_service::tenancy::bucket::BucketRef;

use crate::wire::world::{ACCESS_KEY, Payload, World};

/// `mc admin` and `mc support` expect JSON, and must never get a missing-bucket error.
#[tokio::test(flavor = "multi_thread")]
async fn admin_api_errors_name_the_alternative() {
    let world = World::with_bucket().await;
    for (call, status, code, instead) in [
        (
            "/minio/admin/v3/service",
            501,
            "NotImplemented",
            "systemctl",
        ),
        (
            "/minio/admin/v4/heal/a",
            501,
            "NotImplemented",
            "minikv status",
        ),
        ("/minio/admin", 501, "NotImplemented", "minikv status"),
        ("/minio/kms/v1/status", 501, "NotImplemented", "minikv key"),
        // Denied unless the configuration allows this API.
        (
            "/minio/admin/v3/add-user?accessKey=a",
            403,
            "AccessDenied",
            "minio-admin = true",
        ),
    ] {
        let reply = world.put(call).send().await;
        assert_eq!(reply.status, status, "{call}");
        assert_eq!(reply.header("content-type"), "application/json");
        let error: serde_json::Value = serde_json::from_slice(&reply.body).unwrap();
        assert_eq!(error["Code"], code);
        let message = error["Message"].as_str().unwrap();
        assert!(
            message.contains("admin API") && message.contains(instead),
            "{message}"
        );
    }
    // With virtual-hosted addressing, the path is an object key.
    let key = world
        .put("/minio/admin/v3/info")
        .with("host", "bucket.s3.test");
    assert_eq!(key.body("x").send().await.status, 200);
    world.stop().await;
}

/// `mc watch`. The events it receives are tested with real connections.
#[tokio::test(flavor = "multi_thread")]
async fn live_notifications_require_list_permission() {
    let world = World::with_bucket().await;
    let events = "events=s3:ObjectCreated:*&events=s3:ObjectAccessed:*";
    let stranger = world
        .get(&format!("/?{events}"))
        .payload(Payload::Anonymous);
    stranger.send().await.refused(403, "AccessDenied");
    let long = format!("/bucket?{events}&suffix={}", "a".repeat(1025));
    world
        .get(&long)
        .send()
        .await
        .refused(400, "InvalidArgument");
    let reply = world.get("/bucket?events=s3:ObjectMade:*").send().await;
    reply.refused(400, "InvalidArgument");
    let stranger = world
        .get(&format!("/bucket?{events}"))
        .payload(Payload::Anonymous);
    stranger.send().await.refused(403, "AccessDenied");
    world.stop().await;
}

/// A MinIO server that replicates to this one shows the reason in its own log, and nothing is
/// partially stored.
#[tokio::test(flavor = "multi_thread")]
async fn minio_replication_is_rejected_and_points_to_import() {
    let world = World::with_bucket().await;
    let put = || world.put("/bucket/key").body("x");
    let by_header = put().with("x-minio-source-replication-request", "true");
    let by_agent = put().with(
        "user-agent",
        "MinIO (linux; amd64) minio-go/v7 minio-replication-target/1",
    );
    for call in [by_header, by_agent] {
        let reply = call.send().await;
        reply.refused(501, "NotImplemented");
        assert!(
            reply.text().contains("minikv import --from"),
            "{}",
            reply.text()
        );
        assert!(reply.header("x-minio-error-desc").contains("replication"));
    }
    world.expect_absent("/bucket/key").await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn minio_extensions_are_rejected_with_an_error_that_names_them() {
    let world = World::with_bucket().await;
    world.store("/bucket/k", "x").await;
    let versioning = |element: &str| {
        let xml = format!(
            "<VersioningConfiguration><Status>Enabled</Status>{element}</VersioningConfiguration>"
        );
        world.put("/bucket?versioning").body(xml)
    };
    let (snowball, force) = ("x-amz-meta-snowball-auto-extract", "x-minio-force-delete");
    for (call, name) in [
        (world.put("/bucket/a.tar").with(snowball, "true"), snowball),
        (
            world.post("/bucket/a.tar?uploads").with(snowball, "True"),
            snowball,
        ),
        (world.delete("/bucket/k").with(force, "true"), force),
        (world.delete("/bucket").with(force, "true"), force),
        (
            world.get("/bucket/k").with("x-minio-extract", "true"),
            "x-minio-extract",
        ),
        (world.put("/bucket?replication-reset"), "replication-reset"),
        (world.get("/bucket?replication-check"), "replication-check"),
        (
            versioning("<ExcludedPrefixes><Prefix>tmp/</Prefix></ExcludedPrefixes>"),
            "ExcludedPrefixes",
        ),
        (
            versioning("<ExcludeFolders>true</ExcludeFolders>"),
            "ExcludeFolders",
        ),
        (versioning("<MFADelete>Enabled</MFADelete>"), "MFA delete"),
    ] {
        let reply = call.send().await;
        assert!(
            [400, 409].contains(&reply.status),
            "{name}: {}",
            reply.text()
        );
        assert!(reply.one("Message").contains(name), "{}", reply.text());
    }
    assert_eq!(world.get("/bucket").send().await.all("Key"), ["k"]);
    assert!(
        world
            .get("/bucket?versioning")
            .send()
            .await
            .all("Status")
            .is_empty()
    );
    let harmless =
        versioning("<ExcludeFolders>false</ExcludeFolders><MFADelete>Disabled</MFADelete>");
    assert_eq!(harmless.send().await.status, 200);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listing_shows_metadata_and_tags_that_the_caller_may_read() {
    let world = World::with_bucket().await;
    for key in ["/bucket/open", "/bucket/secret"] {
        let put = world.put(key).with("x-amz-meta-camera-model", &key[8..]);
        assert_eq!(
            put.with("x-amz-tagging", "a=b%20c").send().await.status,
            200
        );
    }
    let policy = r#"{"Statement":[{"Effect":"Allow","Principal":"*","Action":["s3:List*","s3:GetObject"],
        "Resource":["arn:aws:s3:::bucket","arn:aws:s3:::bucket/open"]}]}"#;
    assert_eq!(
        world.put("/bucket?policy").body(policy).send().await.status,
        204
    );
    for kind in ["list-type=2", "versions"] {
        let uri = format!("/bucket?{kind}&metadata=true");
        let all = world.get(&uri).send().await;
        assert_eq!(all.all("X-Amz-Meta-Camera-Model"), ["open", "secret"]);
        assert_eq!(all.all("UserTags"), ["a=b%20c"; 2]);
        let some = world.get(&uri).payload(Payload::Anonymous).send().await;
        assert_eq!(some.all("X-Amz-Meta-Camera-Model"), ["open"]);
        assert!(some.all("UserTags").is_empty());
        let plain = world.get(&format!("/bucket?{kind}")).send().await;
        assert!(!plain.text().contains("UserMetadata"));
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_hides_requester_and_metadata_from_a_caller_who_may_only_list() {
    let world = World::with_bucket().await;
    let policy = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:ListBucket","Resource":"arn:aws:s3:::bucket"}}"#;
    assert_eq!(
        world.put("/bucket?policy").body(policy).send().await.status,
        204
    );
    for (who, sees) in [
        (Principal::root(ACCESS_KEY), true),
        ((**Principal::nobody()).clone(), false),
    ] {
        let request = WatchObjects {
            bucket: BucketRef::named("bucket"),
            prefix: String::new(),
            after: None,
        };
        let caller = Caller::alone(who);
        let mut watch = watch_objects(&world.ops, &caller, request).await.unwrap();
        world.store("/bucket/k", "x").await;
        let change = loop {
            let mut page = watch.next(&world.ops).await.unwrap().unwrap();
            if let Some(found) = page.changes.pop() {
                break found.change;
            }
        };
        assert_eq!(
            Requester::decode(&change.origin).principal == ACCESS_KEY,
            sees
        );
        assert_eq!(!change.meta.is_empty(), sees);
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_listeners_only_a_mirrors_deletion_records_its_user_agent() {
    let world = World::with_bucket().await;
    let request = WatchObjects {
        bucket: BucketRef::named("bucket"),
        prefix: String::new(),
        after: None,
    };
    let root = Caller::alone(Principal::root(ACCESS_KEY));
    let mut watch = watch_objects(&world.ops, &root, request).await.unwrap();
    let mirror = "MinIO (linux; amd64) minio-go/v7.0.88 mc-mirror:there/RELEASE";
    for agent in ["app/1", mirror] {
        for call in [world.put("/bucket/k"), world.delete("/bucket/k")] {
            assert!(call.with("user-agent", agent).send().await.status < 300);
        }
    }
    let mut agents = Vec::new();
    while agents.len() < 4 {
        let page = watch.next(&world.ops).await.unwrap().unwrap();
        agents.extend(
            page.changes
                .iter()
                .map(|found| Requester::decode(&found.change.origin).user_agent),
        );
    }
    assert_eq!(agents, ["", "", "", mirror]);
    world.stop().await;
}
