//! Valid requests that clients spell differently from the S3 reference.

use crate::wire::world::*;

const SOURCE: &str = "x-amz-copy-source";
const PAST: &str = "Thu, 4 May 2023 10:00:00 GMT";

/// Uploads one part to `/bucket/k`. Returns the upload's URI, and the content of its `<Part>`.
async fn upload(world: &World) -> (String, String) {
    let created = world.post("/bucket/k?uploads").send().await;
    let uri = format!("/bucket/k?uploadId={}", created.one("UploadId"));
    let part = world.store(&format!("{uri}&partNumber=1"), "part").await;
    let etag = part.header("etag");
    (
        uri,
        format!("<ETag>{etag}</ETag><PartNumber>1</PartNumber>"),
    )
}

/// TensorStore sends `If-Match: ""` before it creates a key.
#[tokio::test(flavor = "multi_thread")]
async fn empty_or_binary_etag_matches_no_object() {
    let world = World::with_bucket().await;
    world.store("/bucket/k", "x").await;
    let (uri, part) = upload(&world).await;
    let list = format!("<CompleteMultipartUpload><Part>{part}</Part></CompleteMultipartUpload>");
    for etag in [&b"\"\""[..], b"W/\"\"", b"\"\", \"a\"", b"\"\xff\""] {
        for (call, status) in [
            (world.head("/bucket/absent"), 404),
            (world.put("/bucket/absent"), 404),
            (world.post("/bucket/absent?uploads"), 404),
            (world.head("/bucket/k"), 412),
            (world.put("/bucket/k"), 412),
            (world.delete("/bucket/k"), 412),
            (world.post("/bucket/k?uploads"), 412),
            (world.post(&uri).body(list.clone()), 412),
        ] {
            assert_eq!(call.with("if-match", etag).send().await.status, status);
        }
        let copy = world.put("/bucket/copy").with(SOURCE, "bucket/k");
        let copy = copy.with("x-amz-copy-source-if-match", etag);
        // The client cannot sign a binary value, and an `x-amz-*` header must be signed.
        let status = if etag.is_ascii() { 412 } else { 403 };
        assert_eq!(copy.send().await.status, status);
        let get = world.get("/bucket/k").with("if-none-match", etag);
        assert_eq!(get.send().await.text(), "x");
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn date_condition_counts_in_any_format() {
    let world = World::with_bucket().await;
    world.store("/bucket/k", "x").await;
    for (date, of_read, of_write) in [
        (PAST, 412, 412),
        ("Thu, 04 May 2023 10:00:00 +0000", 412, 412),
        ("2023-05-04T10:00:00Z", 412, 412),
        ("yesterday", 200, 400),
    ] {
        let get = world.get("/bucket/k").with("if-unmodified-since", date);
        assert_eq!(get.send().await.status, of_read, "{date}");
        let copy = world.put("/bucket/copy").with(SOURCE, "bucket/k");
        for write in [
            copy.with("x-amz-copy-source-if-unmodified-since", date),
            world
                .delete("/bucket/k")
                .with("x-amz-if-match-last-modified-time", date),
        ] {
            assert_eq!(write.send().await.status, of_write, "{date}");
        }
    }
    world.expect_absent("/bucket/copy").await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn write_rejects_a_condition_that_it_cannot_evaluate() {
    let world = World::with_bucket().await;
    world.store("/bucket/k", "x").await;
    let (uri, _) = upload(&world).await;
    for (call, name, value) in [
        (world.put("/bucket/k"), "if-unmodified-since", PAST),
        (world.delete("/bucket/k"), "if-modified-since", PAST),
        (world.put("/bucket/k"), "x-amz-if-match-size", "7"),
        (world.delete("/bucket/k?tagging"), "if-match", "a"),
        (world.delete(&uri), "x-amz-if-match-initiated-time", PAST),
    ] {
        let reply = call.with(name, value).send().await;
        reply.refused(400, "InvalidRequest");
        assert!(reply.one("Message").contains(name));
    }
    let get = world.get("/bucket/k").with("if-none-match", "");
    assert_eq!(get.send().await.text(), "x");
    let uncached = world.put("/bucket/k").with("if-modified-since", "0");
    assert_eq!(uncached.send().await.status, 200);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_ends_at_the_same_time_in_any_zone() {
    const UNTIL: &str = "x-amz-object-lock-retain-until-date";
    let world = World::start().await;
    let create = world
        .put("/bucket")
        .with("x-amz-bucket-object-lock-enabled", "true");
    assert_eq!(create.send().await.status, 200);
    for date in [
        "2060-05-03T19:00:00-05:00",
        "Tue, 4 May 2060 02:00:00 +0200",
    ] {
        world.store("/bucket/k", "x").await;
        let xml = format!(
            "<ObjectLockRetention><Mode>GOVERNANCE</Mode><RetainUntilDate>{date}</RetainUntilDate></ObjectLockRetention>"
        );
        let put = world.put("/bucket/k").with(UNTIL, date);
        for call in [
            world.put("/bucket/k?retention").body(xml),
            put.with("x-amz-object-lock-mode", "governance"),
        ] {
            assert_eq!(call.send().await.status, 200, "{date}");
            let head = world.head("/bucket/k").send().await;
            assert_eq!(head.header(UNTIL), "2060-05-04T00:00:00.000Z");
        }
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn part_list_may_have_any_root_but_loses_no_part() {
    let world = World::with_bucket().await;
    for root in ["CompletedMultipartUpload", "MultipartUpload"] {
        let (uri, part) = upload(&world).await;
        for (rest, status) in [(format!("<Prat>{part}</Prat>"), 400), (String::new(), 200)] {
            let list = format!("<{root}><Part>{part}<Size>4</Size></Part>{rest}</{root}>");
            assert_eq!(world.post(&uri).body(list).send().await.status, status);
        }
        assert_eq!(world.get("/bucket/k").send().await.text(), "part");
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn misspelled_tag_does_not_remove_the_tags() {
    let world = World::with_bucket().await;
    let xml = "<Tagging><TagSet><tag><Key>a</Key><Value>1</Value></tag></TagSet></Tagging>";
    let put = world.put("/bucket?tagging").body(xml);
    put.send().await.refused(400, "MalformedXML");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn listings_accept_other_spellings() {
    let world = World::with_bucket().await;
    world.store("/bucket/k", "x").await;
    for (sent, meant) in [
        ("//", "/"),
        ("//?prefix=x", "/?prefix=x"),
        ("/bucket?max-keys=9223372036854775807", "/bucket"),
        ("/bucket?prefix=x&prefix=x", "/bucket?prefix=x"),
        (
            "/bucket?list-type=2&fetch-owner=True&encoding-type=URL",
            "/bucket?list-type=2&fetch-owner=true&encoding-type=url",
        ),
    ] {
        let expected = world.get(meant).send().await.text();
        assert_eq!(world.get(sent).send().await.text(), expected, "{sent}");
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_body_may_be_labeled_aws_chunked() {
    let world = World::with_bucket().await;
    let put = || {
        world
            .put("/bucket/k")
            .with("content-encoding", "aws-chunked,gzip")
    };
    let sized = || put().with("x-amz-decoded-content-length", "1");
    for (call, status) in [
        (put().body("x"), 200),
        (put().body("y").payload(Payload::Anonymous), 400),
        (sized().body("x"), 200),
        (sized().body("1\r\ny\r\n0\r\n\r\n"), 400),
    ] {
        assert_eq!(call.send().await.status, status);
        let got = world.get("/bucket/k").send().await;
        assert_eq!(
            (&*got.text(), got.header("content-encoding")),
            ("x", "gzip")
        );
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leading_slashes_are_dropped_only_with_the_setting() {
    let world = World::with_bucket().await;
    let keys = async || world.get("/bucket").send().await.all("Key");
    world.store("/bucket//kept", "x").await;
    world.ops.set_strips_leading_slashes(true);

    world.store("/bucket//a%20b", "one").await;
    world.store("/bucket/%2F/c", "two").await;
    for call in [
        world.get("/bucket/a%20b"),
        world.get("/bucket//a%20b?versionId=null"),
        world.get("//a%20b").with("host", "bucket.localhost"),
    ] {
        assert_eq!(call.send().await.text(), "one");
    }
    let presigned = world.get("/bucket//c").send_in_url().await;
    assert_eq!(presigned.text(), "two");
    let copy = world.put("/bucket//d").with(SOURCE, "/bucket//c");
    assert_eq!(copy.send().await.status, 200);
    assert_eq!(keys().await, ["/kept", "a b", "c", "d"]);

    assert_eq!(world.delete("/bucket//c").send().await.status, 204);
    let list = "<Delete><Object><Key>/d</Key></Object></Delete>";
    let batch = world.post("/bucket?delete").body(list);
    let batch = batch.with("content-md5", md5_base64(list.as_bytes()));
    assert_eq!(batch.send().await.status, 200);
    // A key of only slashes must not become a request for the bucket.
    assert_eq!(world.delete("/bucket//").send().await.status, 204);
    assert_eq!(keys().await, ["/kept", "a b"]);
    world.stop().await;
}
