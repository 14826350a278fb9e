//! Lifecycle rules: configuration, validation, response headers and execution.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::Principal;
use minikv_model::object::dates;
use minikv_service::ops::bucket_snapshots;
use minikv_service::tenancy::bucket::BucketRef;
use minikv_tests::Poller;

use crate::wire::world::{ACCESS_KEY, Reply, World, noise};

const POLL: Poller = Poller::within_secs(60);
const DAY: Duration = Duration::from_secs(1);

fn document(rules: &str) -> String {
    format!(
        "<LifecycleConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{rules}</LifecycleConfiguration>"
    )
}

/// Builds a rule from an ID, a filter and an action.
fn rule(id: &str, filter: &str, action: &str) -> String {
    format!("<Rule><ID>{id}</ID><Filter>{filter}</Filter><Status>Enabled</Status>{action}</Rule>")
}

fn days(days: u32) -> String {
    format!("<Expiration><Days>{days}</Days></Expiration>")
}

async fn put(world: &World, rules: &str) -> Reply {
    let body = document(rules);
    world.put("/bucket?lifecycle").body(body).send().await
}

async fn set(world: &World, rules: &str) {
    let reply = put(world, rules).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
}

async fn keys(world: &World) -> Vec<String> {
    world.get("/bucket?list-type=2").send().await.all("Key")
}

/// Versions and markers of a key, as `Version` and `DeleteMarker`, newest first.
async fn versions(world: &World, key: &str) -> Vec<&'static str> {
    let reply = world
        .get(&format!("/bucket?versions&prefix={key}"))
        .send()
        .await;
    let text = reply.text();
    let mut found: Vec<(usize, &'static str)> = Vec::new();
    for name in ["Version", "DeleteMarker"] {
        let open = format!("<{name}>");
        found.extend(text.match_indices(&open).map(|(at, _)| (at, name)));
    }
    found.sort_unstable();
    found.into_iter().map(|(_, name)| name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn lifecycle_rules_round_trip() {
    let world = World::with_bucket().await;
    let none = world.get("/bucket?lifecycle").send().await;
    none.refused(404, "NoSuchLifecycleConfiguration");
    let rules = [
        rule("all", "", &days(3)),
        rule("prefix", "<Prefix>a/</Prefix>", "<Expiration><Date>2031-05-01T00:00:00Z</Date></Expiration>"),
        rule("tag", "<Tag><Key>k</Key><Value>v</Value></Tag>", "<NoncurrentVersionExpiration><NewerNoncurrentVersions>5</NewerNoncurrentVersions><NoncurrentDays>4</NoncurrentDays></NoncurrentVersionExpiration>"),
        rule("and", "<And><Prefix>b</Prefix><Tag><Key>x</Key><Value></Value></Tag><Tag><Key>y</Key><Value>2</Value></Tag><ObjectSizeGreaterThan>1</ObjectSizeGreaterThan><ObjectSizeLessThan>9</ObjectSizeLessThan></And>", &days(1)),
        rule("rest", "<Prefix></Prefix>", "<AbortIncompleteMultipartUpload><DaysAfterInitiation>2</DaysAfterInitiation></AbortIncompleteMultipartUpload><Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>"),
        "<Rule><Filter></Filter><Status>Disabled</Status><Expiration><Days>1</Days></Expiration></Rule>".to_owned(),
    ];
    let reply = put(&world, &rules.concat()).await;
    let minimum = "x-amz-transition-default-minimum-object-size";
    assert_eq!(
        (reply.status, reply.header(minimum)),
        (200, "all_storage_classes_128K")
    );
    let shown = world.get("/bucket?lifecycle").send().await;
    assert_eq!(shown.header(minimum), "all_storage_classes_128K");
    let text = shown.text();
    let made = shown.all("ID").pop().unwrap();
    assert_eq!(made.len(), 36, "a rule without an id gets one");
    assert_eq!(
        shown.all("ID")[..5],
        ["all", "prefix", "tag", "and", "rest"]
    );
    assert_eq!(shown.all("Status")[4..], ["Enabled", "Disabled"]);
    for element in [
        "<Date>2031-05-01T00:00:00.000Z</Date>",
        "<And><Prefix>b</Prefix><Tag><Key>x</Key><Value></Value></Tag><Tag><Key>y</Key><Value>2</Value></Tag><ObjectSizeGreaterThan>1</ObjectSizeGreaterThan><ObjectSizeLessThan>9</ObjectSizeLessThan></And>",
        "<ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker>",
        "<DaysAfterInitiation>2</DaysAfterInitiation>",
        "<NewerNoncurrentVersions>5</NewerNoncurrentVersions><NoncurrentDays>4</NoncurrentDays>",
        "<Filter><Tag><Key>k</Key><Value>v</Value></Tag></Filter>",
    ] {
        assert!(text.contains(element), "{element} in {text}");
    }

    let old = "<Rule><ID>o</ID><Prefix>logs/</Prefix><Status>Enabled</Status><Expiration><Days>1</Days></Expiration></Rule>";
    let by_class = world
        .put("/bucket?lifecycle")
        .with(minimum, "varies_by_storage_class");
    assert_eq!(by_class.body(document(old)).send().await.status, 200);
    let shown = world.get("/bucket?lifecycle").send().await;
    assert_eq!(shown.header(minimum), "varies_by_storage_class");
    assert!(shown.text().contains("<Prefix>logs/</Prefix>") && !shown.text().contains("<Filter>"));

    // Other settings of the bucket do not change.
    let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>";
    assert_eq!(
        world.put("/bucket?tagging").body(tags).send().await.status,
        204
    );
    assert_eq!(world.get("/bucket?lifecycle").send().await.all("ID"), ["o"]);
    for _ in 0..2 {
        assert_eq!(world.delete("/bucket?lifecycle").send().await.status, 204);
    }
    let none = world.get("/bucket?lifecycle").send().await;
    none.refused(404, "NoSuchLifecycleConfiguration");
    assert_eq!(world.get("/bucket?tagging").send().await.all("Key"), ["a"]);
}

/// Each of these is rejected with S3's error code, and the old rules are kept.
#[tokio::test(flavor = "multi_thread")]
async fn invalid_lifecycle_rules_are_rejected() {
    let world = World::with_bucket().await;
    set(&world, &rule("kept", "", &days(300))).await;
    let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    let tag = "<Tag><Key>a</Key><Value>b</Value></Tag>";
    let date = |date: &str| {
        rule(
            "r",
            "",
            &format!("<Expiration><Date>{date}</Date></Expiration>"),
        )
    };
    let many = |count: usize| {
        let one = |n: usize| rule(&format!("r{n}"), "", &days(1));
        (0..count).map(one).collect::<String>()
    };
    for (rules, status, code) in [
        (String::new(), 400, "MalformedXML"),
        (
            "<Rule><Filter/><Expiration><Days>1</Days></Expiration></Rule>".to_owned(),
            400,
            "MalformedXML",
        ),
        (rule("r", "", &days(0)), 400, "InvalidArgument"),
        (
            rule("r", "", "<Expiration><Days>x</Days></Expiration>"),
            400,
            "MalformedXML",
        ),
        (
            rule(
                "r",
                "",
                "<Expiration><Days>1</Days><Date>2031-05-01T00:00:00Z</Date></Expiration>",
            ),
            400,
            "MalformedXML",
        ),
        (date("2031-05-01T00:00:01Z"), 400, "InvalidArgument"),
        (date("2031-05-01T00:00:00.5Z"), 400, "InvalidArgument"),
        (date("tomorrow"), 400, "MalformedXML"),
        (rule("r", "", ""), 400, "InvalidRequest"),
        (rule("r", tag, abort), 400, "InvalidRequest"),
        (rule("r", "<Wish>1</Wish>", &days(1)), 400, "MalformedXML"),
        (rule(&"x".repeat(256), "", &days(1)), 400, "InvalidArgument"),
        (rule("r", "", &days(1)).repeat(2), 400, "InvalidArgument"),
        (many(1001), 400, "InvalidRequest"),
        (
            rule(
                "r",
                "",
                "<Transition><Days>30</Days><StorageClass>GLACIER</StorageClass></Transition>",
            ),
            400,
            "InvalidRequest",
        ),
        (
            rule(
                "r",
                "",
                "<NoncurrentVersionTransition><NoncurrentDays>30</NoncurrentDays><StorageClass>GLACIER</StorageClass></NoncurrentVersionTransition>",
            ),
            400,
            "InvalidRequest",
        ),
    ] {
        let reply = put(&world, &rules).await;
        assert_eq!(
            (reply.status, reply.code().as_str()),
            (status, code),
            "{rules}: {}",
            reply.text()
        );
    }
    let wrong = world
        .put("/bucket?lifecycle")
        .with("x-amz-transition-default-minimum-object-size", "all");
    wrong
        .body(document(&rule("r", "", &days(1))))
        .send()
        .await
        .refused(400, "InvalidRequest");
    let empty = world.put("/bucket?lifecycle").send().await;
    assert_eq!(
        (empty.status, empty.code().as_str()),
        (400, "MalformedXML"),
        "{}",
        empty.text()
    );
    assert_eq!(
        world.get("/bucket?lifecycle").send().await.all("ID"),
        ["kept"]
    );
    let long = |n: usize| {
        rule(
            &n.to_string(),
            &format!("<Prefix>{n}{}</Prefix>", "p".repeat(500)),
            &days(1),
        )
    };
    let large = put(&world, &(0..900).map(long).collect::<String>()).await;
    large.refused(400, "InvalidRequest");
    assert!(
        large.one("Message").starts_with("The rules take up"),
        "{}",
        large.text()
    );
    set(&world, &many(1000)).await;
    world
        .put("/nowhere?lifecycle")
        .body(document(&many(1)))
        .send()
        .await
        .refused(404, "NoSuchBucket");
    world
        .delete("/nowhere?lifecycle")
        .send()
        .await
        .refused(404, "NoSuchBucket");
}

/// Other users cannot read or change the rules of a bucket.
#[tokio::test(flavor = "multi_thread")]
async fn other_users_cannot_access_lifecycle_rules() {
    let world = World::with_bucket().await;
    let tenant = world.tenant("one").await;
    world.keys.put(
        "MALLORY",
        "a-users-secret",
        Principal::user("MALLORY", tenant, "mallory"),
    );
    let mallory = ("MALLORY", "a-users-secret");
    let body = document(&rule("r", "", &days(1)));
    let calls = [
        world.put("/bucket?lifecycle").body(body),
        world.get("/bucket?lifecycle"),
        world.delete("/bucket?lifecycle"),
    ];
    for call in calls {
        call.by(mallory).send().await.refused(403, "AccessDenied");
    }
}

/// Headers use real days, even if the test executes rules with shorter ones.
#[tokio::test(flavor = "multi_thread")]
async fn responses_report_expiry_date_and_rule() {
    let world = World::with_days_of(DAY).await;
    let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>2000</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    let rules = rule("all of it", "", &format!("{}{abort}", days(9000)))
        + &rule(
            "red",
            "<Tag><Key>colour</Key><Value>red</Value></Tag>",
            &days(5000),
        )
        + &rule(
            "large",
            "<ObjectSizeGreaterThan>99</ObjectSizeGreaterThan>",
            &days(4000),
        );
    assert_eq!(world.put("/plain").send().await.status, 200);
    let before = world.store("/bucket/k", "v").await;
    assert_eq!(before.header("x-amz-expiration"), "");
    set(&world, &rules).await;

    // The midnight after the last day.
    let midnight = |days: u64| {
        let day = clock::wall_ms() / 86_400_000 + days + 1;
        dates::http_date(day * 86_400)
    };
    let told = |reply: &Reply, days: u64, id: &str| {
        let expected = format!("expiry-date=\"{}\", rule-id=\"{id}\"", midnight(days));
        assert_eq!(reply.header("x-amz-expiration"), expected);
    };
    told(&world.store("/bucket/k", "v").await, 9000, "all%20of%20it");
    told(&world.head("/bucket/k").send().await, 9000, "all%20of%20it");
    told(&world.get("/bucket/k").send().await, 9000, "all%20of%20it");
    let red = world
        .put("/bucket/red")
        .with("x-amz-tagging", "colour=red")
        .body("v");
    told(&red.send().await, 5000, "red");
    told(&world.get("/bucket/red").send().await, 5000, "red");
    let sealed = world
        .put("/bucket/sealed")
        .with("x-amz-server-side-encryption", "AES256");
    // Rules compare the size that clients see, not the stored size.
    told(&sealed.body(noise(99)).send().await, 9000, "all%20of%20it");
    told(
        &world.head("/bucket/sealed").send().await,
        9000,
        "all%20of%20it",
    );
    told(
        &world.store("/bucket/large", noise(100)).await,
        4000,
        "large",
    );
    let copy = |from: &'static str| world.put("/bucket/copy").with("x-amz-copy-source", from);
    told(&copy("/bucket/red").send().await, 5000, "red");
    told(&copy("/bucket/large").send().await, 4000, "large");

    let created = world.post("/bucket/mp?uploads").send().await;
    let upload = created.one("UploadId");
    let parts = world
        .get(&format!("/bucket/mp?uploadId={upload}"))
        .send()
        .await;
    for reply in [&created, &parts] {
        assert_eq!(reply.header("x-amz-abort-date"), midnight(2000));
        assert_eq!(reply.header("x-amz-abort-rule-id"), "all%20of%20it");
    }
    let part = world.put(&format!("/bucket/mp?uploadId={upload}&partNumber=1"));
    let etag = part.body(noise(200)).send().await.header("etag").to_owned();
    let list = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part></CompleteMultipartUpload>"
    );
    let done = world
        .post(&format!("/bucket/mp?uploadId={upload}"))
        .body(list)
        .send()
        .await;
    told(&done, 4000, "large");

    // Only the current version reports an expiration.
    world.versioning("Enabled").await;
    let old = world.head("/bucket/k?versionId=null").send().await;
    told(&old, 9000, "all%20of%20it");
    world.store("/bucket/k", "v2").await;
    let old = world.head("/bucket/k?versionId=null").send().await;
    assert_eq!((old.status, old.header("x-amz-expiration")), (200, ""));
    assert_eq!(
        world
            .store("/plain/k", "v")
            .await
            .header("x-amz-expiration"),
        ""
    );
}

/// Rules select objects by prefix, tag and size. Other objects are kept, as are those matched by a
/// disabled rule.
#[tokio::test(flavor = "multi_thread")]
async fn objects_expire_by_prefix_tag_and_size() {
    let world = World::with_days_of(DAY).await;
    for key in ["old/1", "old/2", "kept/1", "off/1"] {
        world.store(&format!("/bucket/{key}"), "v").await;
    }
    let tagged = |key: &str, tags: &str| {
        world
            .put(&format!("/bucket/{key}"))
            .with("x-amz-tagging", tags)
            .body("v")
            .send()
    };
    tagged("red", "colour=red&a=b").await;
    tagged("blue", "colour=blue").await;
    tagged("both/red", "colour=red&size=s").await;
    tagged("both/blue", "colour=red&size=t").await;
    world.store("/bucket/large", noise(100_000)).await;
    let sealed = world
        .put("/bucket/sealed-edge")
        .with("x-amz-server-side-encryption", "AES256");
    assert_eq!(sealed.body(noise(99_999)).send().await.status, 200);
    world.store("/bucket/tiny/a", "").await;
    world.store("/bucket/tiny/b", "12").await;
    let mut rules = [
        rule("prefix", "<Prefix>old/</Prefix>", &days(1)),
        rule("tag", "<Tag><Key>a</Key><Value>b</Value></Tag>", &days(1)),
        rule("size", "<ObjectSizeGreaterThan>99999</ObjectSizeGreaterThan>", &days(1)),
        rule("and", "<And><Prefix>both/</Prefix><Tag><Key>colour</Key><Value>red</Value></Tag><Tag><Key>size</Key><Value>s</Value></Tag></And>", &days(1)),
        rule("tiny", "<And><Prefix>tiny/</Prefix><ObjectSizeLessThan>2</ObjectSizeLessThan></And>", &days(1)),
        rule("date", "<Prefix>kept</Prefix>", "<Expiration><Date>2100-01-01T00:00:00Z</Date></Expiration>"),
    ]
    .concat();
    rules += &rule("off", "<Prefix>off</Prefix>", &days(1)).replace("Enabled", "Disabled");
    set(&world, &rules).await;
    let kept = [
        "blue",
        "both/blue",
        "kept/1",
        "off/1",
        "sealed-edge",
        "tiny/b",
    ];
    POLL.until_async("matching objects have expired", || async {
        keys(&world).await == kept
    })
    .await;
    let aged = world.aged().await;
    assert_eq!((aged.objects, aged.overtaken), (6, 0), "{aged:?}");
    // Two days later the rest is still there.
    clock::sleep(DAY * 3).await;
    assert_eq!(keys(&world).await, kept);
}

#[tokio::test(flavor = "multi_thread")]
async fn past_date_expires_objects_until_the_rule_is_deleted() {
    let world = World::with_days_of(DAY).await;
    world.store("/bucket/k", "v").await;
    let passed = "<Expiration><Date>2020-01-01T00:00:00Z</Date></Expiration>";
    set(&world, &rule("passed", "", passed)).await;
    POLL.until_async("it is gone", || async { keys(&world).await.is_empty() })
        .await;
    world.store("/bucket/new", "v").await;
    POLL.until_async("the object written later has expired too", || async {
        keys(&world).await.is_empty()
    })
    .await;
    assert_eq!(world.delete("/bucket?lifecycle").send().await.status, 204);
    world.store("/bucket/later", "v").await;
    clock::sleep(DAY * 3).await;
    assert_eq!(keys(&world).await, ["later"]);
}

/// With versioning an expired object gets a delete marker; its versions are deleted later, and the marker last.
#[tokio::test(flavor = "multi_thread")]
async fn versions_and_delete_markers_expire_in_sequence() {
    let world = World::with_days_of(DAY).await;
    world.versioning("Enabled").await;
    for key in ["hidden", "kept", "many", "whole/1"] {
        world.store(&format!("/bucket/{key}"), "1").await;
    }
    for _ in 0..3 {
        world.store("/bucket/many", "n").await;
    }
    assert_eq!(world.delete("/bucket/marked").send().await.status, 204);
    let noncurrent = |days: u32, keep: u32| {
        let keep = match keep {
            0 => String::new(),
            keep => format!("<NewerNoncurrentVersions>{keep}</NewerNoncurrentVersions>"),
        };
        format!(
            "<NoncurrentVersionExpiration>{keep}<NoncurrentDays>{days}</NoncurrentDays></NoncurrentVersionExpiration>"
        )
    };
    let marker =
        "<Expiration><ExpiredObjectDeleteMarker>true</ExpiredObjectDeleteMarker></Expiration>";
    let rules = [
        rule("hide", "<Prefix>hidden</Prefix>", &days(1)),
        rule("many", "<Prefix>many</Prefix>", &noncurrent(1, 2)),
        rule("marked", "<Prefix>marked</Prefix>", marker),
        rule(
            "whole",
            "<Prefix>whole/</Prefix>",
            &(days(1) + &noncurrent(1, 0)),
        ),
    ];
    set(&world, &rules.concat()).await;
    POLL.until_async("a marker hides it", || async {
        versions(&world, "hidden").await == ["DeleteMarker", "Version"]
    })
    .await;
    POLL.until_async("the current and two noncurrent versions remain", || async {
        versions(&world, "many").await.len() == 3
    })
    .await;
    POLL.until_async("the lone marker is gone", || async {
        versions(&world, "marked").await.is_empty()
    })
    .await;
    POLL.until_async("all versions and markers are deleted", || async {
        versions(&world, "whole/").await.is_empty()
    })
    .await;
    clock::sleep(DAY * 3).await;
    assert_eq!(versions(&world, "kept").await, ["Version"]);
    assert_eq!(versions(&world, "many").await.len(), 3);
    // There is only one marker, even after many days.
    assert_eq!(
        versions(&world, "hidden").await,
        ["DeleteMarker", "Version"]
    );
    let aged = world.aged().await;
    assert_eq!(
        (aged.objects, aged.noncurrent, aged.markers),
        (2, 2, 2),
        "{aged:?}"
    );
    let shown = world.get("/bucket/kept").send().await;
    assert_eq!(shown.text(), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn incomplete_upload_is_aborted() {
    let world = World::with_days_of(DAY).await;
    let create = |key: &str| world.post(&format!("/bucket/{key}?uploads")).send();
    let old = create("old/k").await.one("UploadId");
    let kept = create("kept/k").await.one("UploadId");
    let part = world.put(&format!("/bucket/old/k?uploadId={old}&partNumber=1"));
    assert_eq!(part.body(noise(100_000)).send().await.status, 200);
    let abort = "<AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation></AbortIncompleteMultipartUpload>";
    set(&world, &rule("abort", "<Prefix>old/</Prefix>", abort)).await;
    POLL.until_async("it is aborted", || async {
        world.get("/bucket?uploads").send().await.all("UploadId") == [kept.as_str()]
    })
    .await;
    let part = world.put(&format!("/bucket/old/k?uploadId={old}&partNumber=2"));
    part.body("late").send().await.refused(404, "NoSuchUpload");
    assert_eq!(world.aged().await.uploads, 1);
    assert_eq!(
        world
            .delete(&format!("/bucket/kept/k?uploadId={kept}"))
            .send()
            .await
            .status,
        204
    );
    // The bucket is empty and can be deleted.
    assert_eq!(world.delete("/bucket").send().await.status, 204);
}

const ALL_VERSIONS: &str = "<Expiration><Days>1</Days><ExpiredObjectAllVersions>true</ExpiredObjectAllVersions></Expiration>";
const PURGE_DELETED: &str = "<DelMarkerExpiration><Days>1</Days></DelMarkerExpiration>";
const KEEP_TWO: &str = "<NoncurrentVersionExpiration><NewerNoncurrentVersions>2</NewerNoncurrentVersions></NoncurrentVersionExpiration>";

#[tokio::test(flavor = "multi_thread")]
async fn minio_actions_round_trip_and_are_validated() {
    let world = World::with_bucket().await;
    let rules = [
        rule(
            "all",
            "<Prefix>a</Prefix>",
            &[ALL_VERSIONS, PURGE_DELETED, KEEP_TWO].concat(),
        ),
        rule(
            "off",
            "<Prefix>b</Prefix>",
            &ALL_VERSIONS.replace("true", "false"),
        ),
        rule("purge", "<Prefix>c</Prefix>", PURGE_DELETED),
    ]
    .concat();
    set(&world, &rules).await;
    let stored = world.get("/bucket?lifecycle").send().await.text();
    assert!(stored.contains(&rules), "{stored}");
    let on_date = ALL_VERSIONS.replace("<Days>1</Days>", "<Date>2030-01-01</Date>");
    for (filter, action, code) in [
        ("", &*on_date, "InvalidRequest"),
        ("", &PURGE_DELETED.replace('1', "0"), "InvalidArgument"),
        ("", &PURGE_DELETED.repeat(2), "MalformedXML"),
        ("", &KEEP_TWO.replace('2', "0"), "InvalidArgument"),
        (
            "<Tag><Key>a</Key><Value>b</Value></Tag>",
            PURGE_DELETED,
            "InvalidRequest",
        ),
        (
            "<ObjectSizeLessThan>9</ObjectSizeLessThan>",
            PURGE_DELETED,
            "InvalidRequest",
        ),
    ] {
        put(&world, &rule("r", filter, action))
            .await
            .refused(400, code);
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn minio_actions_delete_only_the_histories_that_they_select() {
    let world = World::with_days_of(DAY).await;
    world.versioning("Enabled").await;
    for key in [
        "all/live",
        "all/gone",
        "purge/live",
        "purge/gone",
        "keep",
        "tag/yes",
        "tag/no",
    ] {
        for number in 0..4 {
            // Only the tags of the current version count.
            let is_tagged = (number == 3) == (key == "tag/yes");
            let call = world
                .put(&format!("/bucket/{key}"))
                .with("x-amz-tagging", format!("on={is_tagged}"));
            assert_eq!(call.body("v").send().await.status, 200);
        }
    }
    for key in ["all/gone", "purge/gone", "purge/never"] {
        assert_eq!(
            world.delete(&format!("/bucket/{key}")).send().await.status,
            204
        );
    }
    let tagged = "<And><Prefix>tag/</Prefix><Tag><Key>on</Key><Value>true</Value></Tag></And>";
    let rules = [
        rule("all", "<Prefix>all/</Prefix>", ALL_VERSIONS),
        rule("purge", "<Prefix>purge/</Prefix>", PURGE_DELETED),
        rule("keep", "<Prefix>keep</Prefix>", KEEP_TWO),
        rule("tag", tagged, ALL_VERSIONS),
    ];
    set(&world, &rules.concat()).await;
    let expected = [
        ("all/live", 0),
        ("all/gone", 5),
        ("purge/live", 4),
        ("purge/gone", 0),
        ("purge/never", 0),
        ("keep", 3),
        ("tag/yes", 0),
        ("tag/no", 4),
    ];
    for (key, count) in expected {
        POLL.until_async(key, || async { versions(&world, key).await.len() == count })
            .await;
    }
    clock::sleep(DAY * 2).await;
    for (key, count) in expected {
        assert_eq!(versions(&world, key).await.len(), count, "{key}");
    }
    world.stop().await;
}

/// Days have their real length, so there is no second scan. The history is longer than a page.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn one_scan_deletes_a_long_history() {
    let world = World::with_bucket().await;
    world.versioning("Enabled").await;
    for number in 0..600 {
        let old = format!("id=imported-version-{number}&time=1600000000000");
        let call = world.put("/bucket/k").with("x-amz-minikv-import", old);
        assert_eq!(call.body("v").send().await.status, 200);
    }
    set(&world, &rule("all", "", ALL_VERSIONS)).await;
    let is_empty = || async { versions(&world, "k").await.is_empty() };
    Poller::within_secs(180)
        .until_async("no version is left", is_empty)
        .await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn protected_versions_outlast_their_history_but_stay_hidden() {
    let world = World::with_days_of(DAY).await;
    world.versioning("Enabled").await;
    let lock = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
    assert_eq!(
        world
            .put("/bucket?object-lock")
            .body(lock)
            .send()
            .await
            .status,
        200
    );
    let (root, bucket) = (
        Caller::alone(Principal::root(ACCESS_KEY)),
        BucketRef::named("bucket"),
    );
    world.store("/bucket/k", "in the snapshot").await;
    bucket_snapshots::create(&world.ops, &root, &bucket, Some("monday"))
        .await
        .unwrap();
    world.store("/bucket/k", "unprotected").await;
    let held = world
        .put("/bucket/k")
        .with("x-amz-object-lock-legal-hold", "ON");
    let held = held.body("held").send().await;
    world.store("/bucket/k", "current").await;
    set(&world, &rule("all", "", ALL_VERSIONS)).await;
    let remains = async |expected: &[&str]| {
        let is_reached = || async { versions(&world, "k").await == expected };
        POLL.until_async("only protected versions remain", is_reached)
            .await;
    };
    remains(&["DeleteMarker", "Version", "Version"]).await;
    let uri = format!("/bucket/k?versionId={}", held.header("x-amz-version-id"));
    assert_eq!(world.get(&uri).send().await.text(), "held");

    let release = world.put(&format!("{uri}&legal-hold"));
    let released = release
        .body("<LegalHold><Status>OFF</Status></LegalHold>")
        .send()
        .await;
    assert_eq!(released.status, 200);
    remains(&["DeleteMarker", "Version"]).await;

    // Without the rule, the marker is like any other.
    set(&world, &rule("plain", "", &days(1))).await;
    bucket_snapshots::delete(&world.ops, &root, &bucket, "monday")
        .await
        .unwrap();
    clock::sleep(DAY * 2).await;
    assert_eq!(versions(&world, "k").await, ["DeleteMarker", "Version"]);
    set(&world, &rule("all", "", ALL_VERSIONS)).await;
    remains(&[]).await;
    world.stop().await;
}
