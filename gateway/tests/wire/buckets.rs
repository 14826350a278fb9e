//! Buckets: create, find, list, delete.

use minikv_model::object::checksum::Algorithm;
use minikv_s3::service::S3Options;

use crate::wire::world::{Call, Payload, World};

#[tokio::test(flavor = "multi_thread")]
async fn bucket_is_created_found_and_deleted() {
    let world = World::start().await;
    assert_eq!(
        world.head("/probe-bsign-abc").send().await.status,
        404,
        "the first request of mc alias set"
    );
    let made = world.put("/my-bucket").send().await;
    assert_eq!((made.status, made.header("location")), (200, "/my-bucket"));
    let found = world.head("/my-bucket").send().await;
    assert_eq!(
        (found.status, found.header("x-amz-bucket-region")),
        (200, "us-east-1")
    );
    assert_eq!(world.delete("/my-bucket").send().await.status, 204);
    assert_eq!(world.head("/my-bucket").send().await.status, 404);
    world
        .delete("/my-bucket")
        .send()
        .await
        .refused(404, "NoSuchBucket");
    assert_eq!(
        world.put("/my-bucket").send().await.status,
        200,
        "the name is free again"
    );
    world.stop().await;
}

fn tagged(tags: &str) -> String {
    format!("<CreateBucketConfiguration><Tags>{tags}</Tags></CreateBucketConfiguration>")
}

/// Programs create their bucket at every start. It must have the requested settings, or they would
/// rely on features that it lacks.
#[tokio::test(flavor = "multi_thread")]
async fn owner_can_create_a_bucket_again() {
    const LOCK: &str = "x-amz-bucket-object-lock-enabled";
    const OWNERSHIP: &str = "x-amz-object-ownership";
    let world = World::with_bucket().await;
    world.store("/bucket/key", "x").await;
    async fn mine(call: Call<'_>) {
        let reply = call.send().await;
        reply.refused(409, "BucketAlreadyOwnedByYou");
    }
    let again = world.put("/bucket").send().await;
    assert_eq!((again.status, again.header("location")), (200, "/bucket"));
    assert_eq!(world.get("/bucket/key").send().await.text(), "x");
    mine(world.put("/bucket").with(LOCK, "true")).await;
    let a = "<Tag><Key>a</Key><Value>1</Value></Tag>";
    let b = "<Tag><Key>b</Key><Value>2</Value></Tag>";
    mine(world.put("/bucket").body(tagged(a))).await;

    let enforced = || world.put("/bucket").with(OWNERSHIP, "BucketOwnerEnforced");
    assert_eq!(enforced().send().await.status, 200);
    let deleted = world.delete("/bucket?ownershipControls").send().await;
    assert_eq!(deleted.status, 204);
    mine(enforced()).await;

    let make = || world.put("/full").with(LOCK, "true");
    for body in [format!("{a}{b}"), format!("{b}{a}")] {
        assert_eq!(make().body(tagged(&body)).send().await.status, 200);
    }
    assert_eq!(world.put("/full").send().await.status, 200);
    mine(make().body(tagged(a))).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_is_created_with_its_tags() {
    let world = World::start().await;
    let team = "<Tag><Key>team</Key><Value>x &amp; y</Value></Tag>";
    let wrong = "<Tag><Key>team</Key><Value>x</Value></Tag>";
    for (tags, code) in [
        (team, "InvalidTag"),
        ("<Tag><Key/><Value>x</Value></Tag>", "InvalidTag"),
        ("<Tag><Key>aws:x</Key><Value>x</Value></Tag>", "InvalidTag"),
        (&wrong.repeat(2), "InvalidTag"),
        ("<Tag><Key>team</Key></Tag>", "MalformedXML"),
    ] {
        let made = world.put("/tagged").body(tagged(tags)).send().await;
        made.refused(400, code);
        world.expect_absent("/tagged").await;
    }
    for directory in [
        "<Location><Type>AvailabilityZone</Type><Name>usw2-az1</Name></Location>",
        "<Bucket><Type>Directory</Type><DataRedundancy>SingleAvailabilityZone</DataRedundancy></Bucket>",
    ] {
        let body = format!("<CreateBucketConfiguration>{directory}</CreateBucketConfiguration>");
        let made = world.put("/tagged").body(body).send().await;
        made.refused(400, "InvalidRequest");
        world.expect_absent("/tagged").await;
    }
    let body = "<CreateBucketConfiguration><LocationConstraint>us-east-1</LocationConstraint><Tags><Tag><Key>team</Key><Value>x</Value></Tag></Tags></CreateBucketConfiguration>";
    let made = world.put("/tagged").body(body).send().await;
    assert_eq!(made.status, 200, "{}", made.text());
    let told = world.get("/tagged?tagging").send().await;
    assert_eq!(
        (told.one("Key"), told.one("Value")),
        ("team".into(), "x".into())
    );
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_and_reserved_names_are_rejected() {
    let world = World::start().await;
    for name in [
        "ab",
        "Upper",
        "under_score",
        "192.168.1.1",
        "xn--x",
        "minio",
        "minikv",
        "a..b",
    ] {
        world
            .put(&format!("/{name}"))
            .send()
            .await
            .refused(400, "InvalidBucketName");
    }
    for (uri, words) in [
        (
            "/my_bucket",
            ["the character `_`", "`my-bucket` would be valid"],
        ),
        (
            "/My%20Photos/key",
            ["the capital letter `M`", "`my-photos` would be valid"],
        ),
    ] {
        let said = world.put(uri).send().await.one("Message");
        assert!(words.iter().all(|words| said.contains(words)), "{said}");
    }
    world.stop().await;
}

fn location(region: &str) -> String {
    format!(
        "<CreateBucketConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><LocationConstraint>{region}</LocationConstraint></CreateBucketConfiguration>"
    )
}

/// Applications keep the region of their previous store, in headers, URLs and chunks.
#[tokio::test(flavor = "multi_thread")]
async fn any_region_is_accepted_when_none_is_set() {
    let world = World::with_bucket().await;
    for region in ["auto", "garage", "eu-central-1", "us-east-1", ""] {
        for payload in [
            Payload::Signed,
            Payload::Presigned(60),
            Payload::SignedChunks,
            Payload::SignedChunksTrailer(Algorithm::Crc32),
        ] {
            let put = world.put("/bucket/key").body("x").payload(payload);
            let put = put.region(region).send().await;
            assert_eq!(put.status, 200, "{region} {payload:?}: {}", put.text());
        }
    }
    let head = world.head("/bucket").region("auto").send().await;
    assert_eq!(head.header("x-amz-bucket-region"), "us-east-1");
    // Clients outside us-east-1 must name their region. Others may name any.
    for (name, signed, named) in [
        ("/here", "us-east-1", "us-east-1"),
        ("/there", "eu-west-1", "eu-west-1"),
        ("/elsewhere", "us-east-1", "eu-west-1"),
        ("/auto", "", "auto"),
    ] {
        let call = world.put(name).region(signed).body(location(named));
        let made = call.send().await;
        assert_eq!(made.status, 200, "{name}: {}", made.text());
    }
    world
        .put("/broken")
        .body("<CreateBucketConfiguration>")
        .send()
        .await
        .refused(400, "MalformedXML");
    let here = world.get("/here?location").send().await;
    assert_eq!(here.status, 200);
    assert!(
        here.text().contains("<LocationConstraint xmlns="),
        "{}",
        here.text()
    );
    world
        .get("/nowhere?location")
        .send()
        .await
        .refused(404, "NoSuchBucket");
    world.stop().await;
}

/// A client that uses another region is told the correct one.
#[tokio::test(flavor = "multi_thread")]
async fn with_a_region_set_only_that_one_is_accepted() {
    let world = World::set_up(Some("eu-central-1"), S3Options::default()).await;
    let create = |name: &str, named| {
        let call = world.put(name).region("eu-central-1").body(location(named));
        call.send()
    };
    assert_eq!(create("/bucket", "eu-central-1").await.status, 200);
    create("/other", "us-east-1")
        .await
        .refused(400, "InvalidLocationConstraint");
    let wrong = world.put("/bucket/key").body("x").send().await;
    wrong.refused(400, "AuthorizationHeaderMalformed");
    assert_eq!(
        wrong.one("Region"),
        "eu-central-1",
        "s3cmd reads it from here"
    );
    assert_eq!(wrong.header("x-amz-bucket-region"), "eu-central-1");
    let url = world.get("/bucket").payload(Payload::Presigned(60));
    let url = url.send().await;
    url.refused(400, "AuthorizationQueryParametersError");
    assert_eq!(url.one("Region"), "eu-central-1");
    for region in ["", "eu-central-1"] {
        let head = world.head("/bucket").region(region).send().await;
        assert_eq!(head.status, 200);
        assert_eq!(head.header("x-amz-bucket-region"), "eu-central-1");
    }
    let list = world.get("/?bucket-region=eu-central-1");
    let list = list.region("eu-central-1").send().await;
    assert_eq!(list.one("BucketRegion"), "eu-central-1");
    let location = world.get("/bucket?location").region("").send().await;
    assert!(
        location
            .text()
            .ends_with(">eu-central-1</LocationConstraint>"),
        "{}",
        location.text()
    );
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_that_contains_a_version_is_not_deleted() {
    let world = World::with_bucket().await;
    let refuses = async || {
        let refused = world.delete("/bucket").send().await;
        refused.refused(409, "BucketNotEmpty");
    };
    world.store("/bucket/a", "x").await;
    refuses().await;
    let versioning = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    let enabled = world.put("/bucket?versioning").body(versioning).send();
    assert_eq!(enabled.await.status, 200);
    let marker = world.delete("/bucket/a").send().await;
    assert_eq!(marker.status, 204);
    refuses().await;
    let remove = async |version: &str| {
        let url = format!("/bucket/a?versionId={version}");
        assert_eq!(world.delete(&url).send().await.status, 204);
    };
    remove("null").await;
    refuses().await;
    remove(marker.header("x-amz-version-id")).await;
    assert_eq!(world.delete("/bucket").send().await.status, 204);
    world.stop().await;
}

/// Clients do not show open uploads, so a bucket that looks empty can be deleted. In-flight parts
/// then find no bucket.
#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_bucket_removes_its_open_uploads() {
    let world = World::with_bucket().await;
    let upload = world.post("/bucket/b?uploads").send().await.one("UploadId");
    let part = |number: u32| format!("/bucket/b?partNumber={number}&uploadId={upload}");
    let first = world.put(&part(1)).body("x").send().await;
    assert_eq!(first.status, 200);
    assert_eq!(world.delete("/bucket").send().await.status, 204);
    let late = world.put(&part(2)).body("x").send().await;
    late.refused(404, "NoSuchBucket");
    assert_eq!(world.put("/bucket").send().await.status, 200);
    let uploads = world.get("/bucket?uploads").send().await;
    assert_eq!(uploads.all("UploadId"), [""; 0], "they stay gone");
    let late = world.put(&part(3)).body("x").send().await;
    late.refused(404, "NoSuchUpload");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn buckets_are_listed_sorted_and_in_pages() {
    let world = World::start().await;
    for name in ["ccc", "aaa", "bbb", "abc"] {
        world.put(&format!("/{name}")).send().await;
    }
    let all = world.get("/").send().await;
    assert_eq!(
        (all.api, all.all("Name")),
        (
            "ListBuckets",
            vec!["aaa".into(), "abc".into(), "bbb".into(), "ccc".into()]
        )
    );
    assert_eq!(all.one("ID").len(), 64);
    assert_eq!(
        world.get("/?prefix=a").send().await.all("Name"),
        ["aaa", "abc"]
    );
    let first = world.get("/?max-buckets=3").send().await;
    assert_eq!(first.all("Name"), ["aaa", "abc", "bbb"]);
    let token = first.one("ContinuationToken");
    let second = world
        .get(&format!("/?max-buckets=3&continuation-token={token}"))
        .send()
        .await;
    assert_eq!(
        (second.all("Name"), second.one("ContinuationToken")),
        (vec!["ccc".to_owned()], String::new())
    );
    world
        .get("/?continuation-token=bm9uc2Vuc2U")
        .send()
        .await
        .refused(400, "InvalidArgument");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn server_can_have_a_name_under_localhost() {
    let world = World::with_bucket().await;
    for host in [
        "minio.localhost:9000",
        "s3.localhost",
        "minio.shop.localhost",
    ] {
        let put = world.put("/bucket/key").with("host", host).body(host);
        assert_eq!(put.send().await.status, 200, "{host}");
        let get = world.get("/key").with("host", format!("bucket.{host}"));
        assert_eq!(get.send().await.text(), host);
    }
    let listed = world.get("/bucket?list-type=2").send().await;
    assert_eq!(listed.all("Key"), ["key"]);
    let unknown = world.get("/bucket/key").with("host", "files.localhost");
    let unknown = unknown.send().await;
    unknown.refused(404, "NoSuchBucket");
    assert!(
        unknown.text().contains("setting domains"),
        "{}",
        unknown.text()
    );
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_can_be_named_in_the_host() {
    let world = World::with_bucket().await;
    for host in ["bucket.localhost:9000", "bucket.s3.test"] {
        assert_eq!(
            world
                .put("/key/of")
                .with("host", host)
                .body("hello")
                .send()
                .await
                .status,
            200
        );
        assert_eq!(world.get("/bucket/key/of").send().await.text(), "hello");
        assert_eq!(
            world
                .get("/?list-type=2")
                .with("host", host)
                .send()
                .await
                .all("Key"),
            ["key/of"]
        );
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn expected_owner_must_match_the_owner() {
    let world = World::with_bucket().await;
    world.store("/bucket/a", "x").await;
    let mine = world
        .get("/bucket/a")
        .with("x-amz-expected-bucket-owner", "000000000001")
        .send()
        .await;
    assert_eq!(mine.status, 200);
    let other = world
        .get("/bucket/a")
        .with("x-amz-expected-bucket-owner", "111122223333")
        .send()
        .await;
    other.refused(403, "AccessDenied");
    world.stop().await;
}
