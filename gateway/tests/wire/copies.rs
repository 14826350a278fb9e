//! Copies.

use minikv_model::object::checksum::Algorithm;

use crate::wire::encryption::{Kind, copying, expect, store, writing};
use crate::wire::world::{World, checksum, md5_hex, noise};

#[tokio::test(flavor = "multi_thread")]
async fn copy_is_the_same_object_under_another_name() {
    let world = World::with_bucket().await;
    world.put("/other").send().await;
    for size in [0, 5, 200_000, 9 << 20] {
        let body = noise(size);
        world
            .put("/bucket/a%20b")
            .with("content-type", "text/plain")
            .with("x-amz-meta-k", "v")
            .body(body.clone())
            .send()
            .await;
        for target in ["/bucket/copy", "/other/copy"] {
            let copy = world
                .put(target)
                .with("x-amz-copy-source", "/bucket/a%20b")
                .send()
                .await;
            assert_eq!(
                (copy.status, copy.api),
                (200, "CopyObject"),
                "{}",
                copy.text()
            );
            assert_eq!(copy.one("ETag"), format!("\"{}\"", md5_hex(&body)));
            let got = world.get(target).send().await;
            assert!(got.body == body);
            assert_eq!(
                (got.header("content-type"), got.header("x-amz-meta-k")),
                ("text/plain", "v")
            );
        }
    }
    world.delete("/bucket/a%20b").send().await;
    assert_eq!(
        world.get("/other/copy").send().await.body.len(),
        9 << 20,
        "the copy does not need its source"
    );
    world.stop().await;
}

/// rclone sets modification times like this.
#[tokio::test(flavor = "multi_thread")]
async fn copy_onto_itself_replaces_the_metadata() {
    let world = World::with_bucket().await;
    for size in [5, 5 << 20] {
        let body = noise(size);
        world
            .put("/bucket/key")
            .with("x-amz-meta-mtime", "1")
            .body(body.clone())
            .send()
            .await;
        let onto = || {
            world
                .put("/bucket/key")
                .with("x-amz-copy-source", "bucket/key")
        };
        onto().send().await.refused(400, "InvalidRequest");
        let replaced = onto()
            .with("x-amz-metadata-directive", "REPLACE")
            .with("x-amz-meta-mtime", "2")
            .with("content-type", "text/plain")
            .send()
            .await;
        assert_eq!(replaced.status, 200, "{}", replaced.text());
        let got = world
            .get("/bucket/key")
            .with("x-amz-checksum-mode", "ENABLED")
            .send()
            .await;
        assert!(got.body == body);
        assert_eq!(
            (got.header("x-amz-meta-mtime"), got.header("content-type")),
            ("2", "text/plain")
        );
        assert_eq!(
            got.header("x-amz-checksum-crc64nvme"),
            checksum(Algorithm::Crc64Nvme, &body)
        );
    }
    world.stop().await;
}

/// As in S3, a copy has the storage class that its request specifies, and a different class counts
/// as a change.
#[tokio::test(flavor = "multi_thread")]
async fn copy_has_its_own_storage_class() {
    const CLASS: &str = "x-amz-storage-class";
    let world = World::with_bucket().await;
    let put = world.put("/bucket/key").with(CLASS, "STANDARD_IA");
    let put = put.with("x-amz-meta-a", "b").body("x").send().await;
    assert_eq!(put.status, 200, "{}", put.text());
    let copy = |to: &str| world.put(to).with("x-amz-copy-source", "bucket/key");
    let class = |uri: &'static str| async {
        let head = world.head(uri).send().await;
        assert_eq!(head.header("x-amz-meta-a"), "b");
        head.header(CLASS).to_owned()
    };
    assert_eq!(copy("/bucket/copy").send().await.status, 200);
    assert_eq!(class("/bucket/copy").await, "");
    copy("/bucket/key")
        .send()
        .await
        .refused(400, "InvalidRequest");
    for (to, shown) in [("GLACIER_IR", "GLACIER_IR"), ("STANDARD", "")] {
        assert_eq!(copy("/bucket/key").with(CLASS, to).send().await.status, 200);
        assert_eq!(class("/bucket/key").await, shown);
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_can_request_another_checksum() {
    let world = World::with_bucket().await;
    world.store("/bucket/key", "hello").await;
    let copy = world
        .put("/bucket/copy")
        .with("x-amz-copy-source", "bucket/key")
        .with("x-amz-checksum-algorithm", "SHA256");
    let copy = copy.send().await;
    assert_eq!(
        (copy.status, copy.one("ChecksumSHA256")),
        (200, checksum(Algorithm::Sha256, b"hello"))
    );
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_can_be_conditional_on_its_source_and_target() {
    let world = World::with_bucket().await;
    let etag = world
        .store("/bucket/key", "hello")
        .await
        .header("etag")
        .to_owned();
    let copy = || {
        world
            .put("/bucket/copy")
            .with("x-amz-copy-source", "bucket/key")
    };
    copy()
        .with("x-amz-copy-source-if-match", "\"x\"")
        .send()
        .await
        .refused(412, "PreconditionFailed");
    copy()
        .with("x-amz-copy-source-if-none-match", &etag)
        .send()
        .await
        .refused(412, "PreconditionFailed");
    world.expect_absent("/bucket/copy").await;
    assert_eq!(
        copy()
            .with("x-amz-copy-source-if-match", &etag)
            .with("if-none-match", "*")
            .send()
            .await
            .status,
        200
    );
    copy()
        .with("if-none-match", "*")
        .send()
        .await
        .refused(412, "PreconditionFailed");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_source_is_reported() {
    let world = World::with_bucket().await;
    let copy = |source: &str| {
        world
            .put("/bucket/copy")
            .with("x-amz-copy-source", source)
            .send()
    };
    copy("bucket/nothing").await.refused(404, "NoSuchKey");
    copy("nowhere/key").await.refused(404, "NoSuchBucket");
    copy("bucket/a?versionId=nonsense")
        .await
        .refused(400, "InvalidArgument");
    for bad in [
        "bucket",
        "",
        "arn:aws:s3:us-east-1:123456789012:accesspoint/x/object/y",
    ] {
        let status = copy(bad).await.status;
        assert!(status == 400 || bad.is_empty(), "{bad}: {status}");
    }
    world.expect_absent("/bucket/copy").await;
    world.stop().await;
}

/// The bucket `kv`, which `minikv put KEY` uses, is a valid source despite its short name.
#[tokio::test(flavor = "multi_thread")]
async fn default_bucket_can_be_a_copy_source() {
    let world = World::with_bucket().await;
    assert_eq!(world.put("/kv").send().await.status, 200);
    world.store("/kv/hello", "hi").await;
    let copy = world
        .put("/bucket/copy")
        .with("x-amz-copy-source", "kv/hello")
        .send()
        .await;
    assert_eq!(copy.status, 200, "{}", copy.text());
    assert_eq!(world.get("/bucket/copy").send().await.text(), "hi");
    world.stop().await;
}

/// With the tag, replication would treat the copy as a replica and skip it.
#[tokio::test(flavor = "multi_thread")]
async fn copy_does_not_inherit_the_replica_tag() {
    let world = World::with_bucket().await;
    let source = world.put("/bucket/key").body("x");
    let source = source.with("x-amz-tagging", "minikv-replica=mark&team=a");
    assert_eq!(source.send().await.status, 200);
    let copy = world.put("/bucket/copy");
    let copy = copy.with("x-amz-copy-source", "bucket/key");
    assert_eq!(copy.send().await.status, 200);
    let tags = world.get("/bucket/copy?tagging").send().await.text();
    assert!(tags.contains("team") && !tags.contains("replica"), "{tags}");
    world.stop().await;
}

/// An ETag that is no MD5 of the test data.
const PLANTED_ETAG: &str = "0123456789abcdef0123456789abcdef";
const ALGORITHM: &str = "x-amz-checksum-algorithm";

/// A different encryption or checksum makes a copy rewrite its data, even in its source's shard.
#[tokio::test(flavor = "multi_thread")]
async fn copy_keeps_the_etag_of_a_single_part_without_computing_it() {
    let world = World::with_bucket().await;
    let body = noise(1_300_000);
    world.store("/bucket/key", body.clone()).await;
    world.tamper("key", body.clone(), PLANTED_ETAG).await;
    for (kind, algorithm, etag) in [
        (Kind::S3, Algorithm::Crc64Nvme, PLANTED_ETAG.to_owned()),
        (Kind::Plain, Algorithm::Sha256, PLANTED_ETAG.to_owned()),
        // As a checksum, the MD5 is computed.
        (Kind::Plain, Algorithm::Md5, md5_hex(&body)),
    ] {
        let copy = copying(world.put("/bucket/copy"), "/bucket/key", Kind::Plain);
        let copy = writing(copy, kind).with(ALGORITHM, algorithm.name());
        let copy = copy.send().await;
        assert_eq!(copy.one("ETag"), format!("\"{etag}\""), "{}", copy.text());
        let element = format!("Checksum{}", algorithm.name());
        assert_eq!(copy.one(&element), checksum(algorithm, &body));
        expect(&world, "/bucket/copy", &body, kind).await;
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_has_the_md5_as_its_etag_even_if_its_source_does_not() {
    let world = World::with_bucket().await;
    let body = noise(200_000);
    store(&world, "/bucket/kms", &body, Kind::Kms("")).await;
    store(&world, "/bucket/customer", &body, Kind::Customer(1)).await;
    let history = format!("etag={PLANTED_ETAG}&id=null&time=1600000000123");
    let import = world.put("/bucket/imported").body(body.clone());
    let imported = import.with("x-amz-minikv-import", history).send().await;
    assert_eq!(imported.header("etag"), format!("\"{PLANTED_ETAG}\""));
    for (source, kind) in [
        ("/bucket/kms", Kind::Kms("")),
        ("/bucket/customer", Kind::Customer(1)),
        ("/bucket/imported", Kind::Plain),
    ] {
        let copy = copying(world.put("/bucket/copy"), source, kind);
        let etag = writing(copy, Kind::S3).send().await.one("ETag");
        assert_eq!(etag, format!("\"{}\"", md5_hex(&body)), "{source}");
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn source_that_does_not_match_its_checksum_is_not_copied() {
    let world = World::with_bucket().await;
    for len in [5, 1_300_000] {
        for recorded in [Algorithm::Crc32, Algorithm::Sha256, Algorithm::Md5] {
            let body = noise(len);
            let put = world.put("/bucket/key").body(body.clone());
            let put = put.with(recorded.header(), checksum(recorded, &body));
            assert_eq!(put.send().await.status, 200);
            let mut corrupt = body.to_vec();
            corrupt[len - 1] ^= 1;
            world.tamper("key", corrupt.into(), &md5_hex(&body)).await;
            let copy = || copying(world.put("/bucket/copy"), "/bucket/key", Kind::Plain);
            for copy in [writing(copy(), Kind::S3), copy().with(ALGORITHM, "CRC32C")] {
                let reply = copy.send().await;
                reply.refused(500, "InternalError");
                assert_eq!(reply.one("Damaged"), "bucket/key");
                world.expect_absent("/bucket/copy").await;
            }
        }
    }
    world.stop().await;
}
