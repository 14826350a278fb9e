//! Versions that keep their ID and time from another store.

use minikv_base::types::preserved::alias_of;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::canonical::encode;
use minikv_model::auth::principal::Principal;
use minikv_model::object::event_object::EventObject;
use minikv_model::object::s3_event::{EventName, KeyForm, S3Event};
use minikv_service::ops::{WatchObjects, watch_objects};
use minikv_service::tenancy::bucket::BucketRef;

use crate::wire::world::World;

const IMPORT: &str = "x-amz-minikv-import";
const VERSION: &str = "x-amz-version-id";
/// Shaped like the IDs of MinIO, AWS and older AWS.
const IDS: [&str; 3] = [
    "3f1e7c52-9d0b-4a6e-8c11-5b2f0d9a7e44",
    "Qm4.x_7TzLw0aPeR9sVn2KdYc8HbJu1G",
    "7/Zp0qWm+eR5tYuI8oPaSdF3gHjK+lXcVbN6mQwErTy1",
];
const TAGS: &str = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";

fn keeping(id: &str) -> String {
    format!("etag=old&id={}&time=1600000000123", encode(id, false))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_accepts_and_returns_a_preserved_id() {
    let world = World::start().await;
    world
        .put("/bucket")
        .with("x-amz-bucket-object-lock-enabled", "true")
        .send()
        .await;
    for id in IDS {
        let put = world
            .put("/bucket/k")
            .with(IMPORT, keeping(id))
            .body(id)
            .send()
            .await;
        assert_eq!((put.header(VERSION), put.header("etag")), (id, "\"old\""));
    }
    let tagged = world.put("/bucket/k?tagging").body(TAGS).send().await;
    assert_eq!(tagged.header(VERSION), IDS[2]);
    let upload = world
        .post("/bucket/copy?uploads")
        .send()
        .await
        .one("UploadId");
    let retention = "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2090-01-01T00:00:00Z</RetainUntilDate></Retention>";
    for (older, id) in IDS.into_iter().enumerate().rev() {
        let uri = format!("/bucket/k?versionId={}", encode(id, false));
        let of = |resource| format!("{uri}&{resource}");
        let got = world.get(&uri).send().await;
        assert_eq!(
            (&*got.text(), got.header("last-modified")),
            (id, "Sun, 13 Sep 2020 12:26:40 GMT")
        );
        for (call, status) in [
            (world.get("/bucket/k"), 200),
            (world.head(&uri), 200),
            (world.get(&uri).with("if-none-match", "old"), 304),
            (
                world
                    .get(&of("attributes"))
                    .with("x-amz-object-attributes", "ETag"),
                200,
            ),
            (world.put(&of("tagging")).body(TAGS), 200),
            (world.get(&of("tagging")), 200),
            (world.delete(&of("tagging")), 204),
        ] {
            let reply = call.send().await;
            assert_eq!((reply.status, reply.header(VERSION)), (status, id));
        }
        for call in [
            world.get(&of("acl")),
            world.put(&of("acl")).with("x-amz-acl", "private"),
            world.put(&of("retention")).body(retention),
            world.get(&of("retention")),
            world
                .put(&of("legal-hold"))
                .body("<LegalHold><Status>OFF</Status></LegalHold>"),
            world.get(&of("legal-hold")),
        ] {
            let reply = call.send().await;
            assert_eq!(reply.status, 200, "{}", reply.text());
        }
        for target in [
            "/bucket/copy".to_owned(),
            format!("/bucket/copy?partNumber=1&uploadId={upload}"),
        ] {
            let copied = world
                .put(&target)
                .with("x-amz-copy-source", &uri)
                .send()
                .await;
            assert_eq!(copied.header("x-amz-copy-source-version-id"), id);
        }
        assert_ne!(world.head("/bucket/copy").send().await.header(VERSION), id);
        let after = format!(
            "/bucket?versions&key-marker=k&version-id-marker={}",
            encode(id, false)
        );
        assert!(
            world
                .get(&after)
                .send()
                .await
                .all("VersionId")
                .iter()
                .rev()
                .eq(&IDS[..older])
        );

        world.delete(&uri).send().await.refused(403, "AccessDenied");
        let deleted = world
            .delete(&uri)
            .with("x-amz-bypass-governance-retention", "true")
            .send()
            .await;
        assert_eq!((deleted.status, deleted.header(VERSION)), (204, id));
        world.get(&uri).send().await.refused(404, "NoSuchVersion");
        world
            .get(&after)
            .send()
            .await
            .refused(400, "InvalidArgument");
    }
    for status in [200, 403] {
        let null = world
            .put("/bucket/k")
            .with(IMPORT, keeping("null"))
            .send()
            .await;
        assert_eq!(
            null.status, status,
            "with object lock, no write replaces a version"
        );
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_marker_has_its_preserved_id_in_responses_and_events() {
    let world = World::with_bucket().await;
    world.versioning("Enabled").await;
    let policy = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:ListBucket","Resource":"arn:aws:s3:::bucket"}}"#;
    world.put("/bucket?policy").body(policy).send().await;
    let request = WatchObjects {
        bucket: BucketRef::named("bucket"),
        prefix: String::new(),
        after: None,
    };
    let caller = Caller::alone((**Principal::nobody()).clone());
    let mut watch = watch_objects(&world.ops, &caller, request).await.unwrap();

    let uri = format!("/bucket/k?versionId={}", IDS[0]);
    for (call, status) in [
        (world.delete("/bucket/k").with(IMPORT, keeping(IDS[0])), 204),
        (world.get("/bucket/k"), 404),
        (world.get(&uri), 405),
        (world.delete(&uri), 204),
    ] {
        let reply = call.send().await;
        assert_eq!((reply.status, reply.header(VERSION)), (status, IDS[0]));
        assert_eq!(reply.header("x-amz-delete-marker"), "true");
    }
    let mut changes = Vec::new();
    while changes.len() < 2 {
        changes.extend(watch.next(&world.ops).await.unwrap().unwrap().changes);
    }
    for found in &changes {
        let event = S3Event {
            name: EventName::of(&found.change).unwrap().as_str(),
            change: &found.change,
            bucket: "bucket",
            owner: "",
            region: "",
            version: Some("internal"),
            rule: "",
        };
        assert_eq!(
            event.record(KeyForm::Plain, &EventObject::from_change(event.change))["s3"]["object"]["versionId"],
            IDS[0]
        );
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_request_for_a_preserved_version_changes_nothing() {
    let world = World::with_bucket().await;
    world.store("/bucket/k", "local").await;
    for value in [
        "",
        "id=null",
        "time=1",
        "id=x&time=1",
        "id=null&time=0",
        "id=null&time=1&time=2",
        "id=null&time=99999999999999",
        "etag=%22&id=null&time=1",
        "check",
    ] {
        world
            .put("/bucket/k")
            .with(IMPORT, value)
            .send()
            .await
            .refused(400, "InvalidArgument");
    }
    for call in [
        world.delete("/bucket/k?versionId=null"),
        world.put("/bucket/k").with("x-amz-copy-source", "bucket/k"),
    ] {
        call.with(IMPORT, keeping("null"))
            .send()
            .await
            .refused(400, "InvalidArgument");
    }
    for call in [world.put("/bucket/k"), world.delete("/bucket/k")] {
        let error = call.with(IMPORT, keeping(IDS[0])).send().await.text();
        assert!(error.contains("without versioning"), "{error}");
    }
    world
        .put("/bucket/k")
        .unsigned(IMPORT, &keeping("null"))
        .send()
        .await
        .refused(403, "AccessDenied");
    world
        .put("/bucket/k?tagging")
        .with(IMPORT, "copy")
        .body(TAGS)
        .send()
        .await
        .refused(412, "PreconditionFailed");
    assert_eq!(world.get("/bucket/k").send().await.text(), "local");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deny_on_a_version_id_covers_every_id_of_that_version() {
    let world = World::start().await;
    world
        .put("/bucket")
        .with("x-amz-bucket-object-lock-enabled", "true")
        .send()
        .await;
    let mut denied = vec![IDS[1].to_owned(), alias_of(IDS[1]).to_string()];
    world
        .put("/bucket/k")
        .with(IMPORT, keeping(IDS[0]))
        .send()
        .await;
    for id in ["null", IDS[1]] {
        world
            .put("/bucket/k")
            .with(IMPORT, keeping(id))
            .send()
            .await;
        let page = world.get("/bucket?versions&max-keys=1").send().await;
        denied.push(page.one("NextVersionIdMarker"));
    }
    let policy = serde_json::json!({"Statement": {
        "Effect": "Deny",
        "Principal": "*",
        "Action": "s3:*",
        "Resource": "arn:aws:s3:::bucket/*",
        "Condition": {"StringEquals": {"s3:VersionId": ["null", IDS[1]]}},
    }});
    let stored = world
        .put("/bucket?policy")
        .body(policy.to_string())
        .send()
        .await;
    assert!(stored.status < 300, "{}", stored.text());

    let calls = |id: &str| {
        let uri = format!("/bucket/k?versionId={id}");
        [
            world.get(&uri),
            world.put("/bucket/copy").with("x-amz-copy-source", &uri),
            world.put(&format!("{uri}&tagging")).body(TAGS),
            world
                .put(&format!("{uri}&legal-hold"))
                .body("<LegalHold><Status>OFF</Status></LegalHold>"),
            world.delete(&uri),
        ]
    };
    for id in &denied {
        for call in calls(id) {
            call.send().await.refused(403, "AccessDenied");
        }
        let list =
            format!("<Delete><Object><Key>k</Key><VersionId>{id}</VersionId></Object></Delete>");
        let reply = world.post("/bucket?delete").body(list).send().await;
        assert_eq!(reply.all("Code"), ["AccessDenied"]);
    }
    for call in calls(IDS[0]) {
        let reply = call.send().await;
        assert!(reply.status < 300, "{}", reply.text());
    }
    let left = world.get("/bucket?versions&prefix=k").send().await;
    assert_eq!(left.all("VersionId"), [IDS[1], "null"]);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listing_after_a_deleted_id_of_another_shard_fails_instead_of_skipping_versions() {
    let world = World::with_bucket().await;
    world.versioning("Enabled").await;
    let [older, newer] = ["a1", "b2"].map(|digits| digits.repeat(16));
    for id in [&older, &newer] {
        world
            .put("/bucket/k")
            .with(IMPORT, keeping(id))
            .send()
            .await;
    }
    let page = world.get("/bucket?versions&max-keys=1").send().await;
    let after = |id: &str| {
        world.get(&format!(
            "/bucket?versions&key-marker=k&version-id-marker={id}"
        ))
    };
    let delete = |id: &str| world.delete(&format!("/bucket/k?versionId={id}"));

    delete(&newer).send().await;
    after(&newer).send().await.refused(400, "InvalidArgument");
    let rest = after(&page.one("NextVersionIdMarker")).send().await;
    assert_eq!(rest.all("VersionId"), [older.as_str()]);
    delete(&older).send().await;
    assert_eq!(after(&older).send().await.status, 200);
    world.stop().await;
}
