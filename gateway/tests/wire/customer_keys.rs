//! SSE-C: the client has the key.

use crate::wire::encryption::{Kind, copying, expect, reading, store, writing};
use crate::wire::world::{World, noise};

/// An SSE-C object cannot be read without its key, or with another one.
#[tokio::test(flavor = "multi_thread")]
async fn sse_c_object_requires_its_key() {
    let world = World::with_bucket().await;
    let body = noise(100_000);
    let (right, wrong) = (Kind::Customer(1), Kind::Customer(2));
    store(&world, "/bucket/key", &body, right).await;
    for uri in ["/bucket/key", "/bucket/key?attributes"] {
        let get = || world.get(uri).with("x-amz-object-attributes", "ETag");
        get().send().await.refused(400, "InvalidRequest");
        reading(get(), wrong)
            .send()
            .await
            .refused(403, "AccessDenied");
    }
    assert_eq!(world.head("/bucket/key").send().await.status, 400);
    assert_eq!(
        world.get("/bucket/key?acl").send().await.status,
        200,
        "its owner is not secret"
    );
    assert_eq!(
        reading(world.head("/bucket/key"), wrong)
            .send()
            .await
            .status,
        403
    );
    copying(world.put("/bucket/copy"), "/bucket/key", Kind::Plain)
        .send()
        .await
        .refused(400, "InvalidRequest");
    copying(world.put("/bucket/copy"), "/bucket/key", wrong)
        .send()
        .await
        .refused(403, "AccessDenied");
    // A client's key for an object that needs none.
    for kind in [Kind::Plain, Kind::S3, Kind::Kms("")] {
        store(&world, "/bucket/other", &body, kind).await;
        reading(world.get("/bucket/other"), right)
            .send()
            .await
            .refused(400, "InvalidRequest");
    }
    expect(&world, "/bucket/key", &body, right).await;
    world.stop().await;
}

/// A client's key must not be sent in plain text.
#[tokio::test(flavor = "multi_thread")]
async fn customer_keys_are_rejected_without_tls() {
    let world = World::start_with(false).await;
    assert_eq!(world.put("/bucket").send().await.status, 200);
    let put = reading(world.put("/bucket/key"), Kind::Customer(1)).body("x");
    let refused = put.send().await;
    refused.refused(400, "InvalidRequest");
    assert!(refused.text().contains("secure connection"));
    world.expect_absent("/bucket/key").await;
    store(&world, "/bucket/key", &noise(10), Kind::S3).await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn part_must_use_the_key_of_its_upload() {
    let world = World::with_bucket().await;
    let open = |kind| writing(world.post("/bucket/key?uploads"), kind);
    let upload = open(Kind::Customer(1)).send().await.one("UploadId");
    let uri = format!("/bucket/key?partNumber=1&uploadId={upload}");
    world
        .put(&uri)
        .body("x")
        .send()
        .await
        .refused(400, "InvalidRequest");
    reading(world.put(&uri), Kind::Customer(2))
        .body("x")
        .send()
        .await
        .refused(400, "InvalidRequest");
    let put = reading(world.put(&uri), Kind::Customer(1))
        .body("x")
        .send()
        .await;
    assert_eq!(put.status, 200);

    for kind in [Kind::Plain, Kind::S3] {
        let upload = open(kind).send().await.one("UploadId");
        let uri = format!("/bucket/key?partNumber=1&uploadId={upload}");
        reading(world.put(&uri), Kind::Customer(1))
            .body("x")
            .send()
            .await
            .refused(400, "InvalidRequest");
    }

    // UploadPartCopy from one key to another.
    let body = noise(400_000);
    store(&world, "/bucket/source", &body, Kind::Customer(2)).await;
    let upload = open(Kind::Customer(1)).send().await.one("UploadId");
    let uri = format!("/bucket/key?partNumber=1&uploadId={upload}");
    let copy = copying(world.put(&uri), "/bucket/source", Kind::Customer(2))
        .with("x-amz-copy-source-range", "bytes=100000-299999");
    let copied = reading(copy, Kind::Customer(1)).send().await;
    assert_eq!(copied.status, 200, "{}", copied.text());
    let list = format!(
        "<CompleteMultipartUpload xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
        copied.one("ETag")
    );
    let done = world
        .post(&format!("/bucket/key?uploadId={upload}"))
        .body(list)
        .send()
        .await;
    assert_eq!(done.status, 200, "{}", done.text());
    expect(
        &world,
        "/bucket/key",
        &body.slice(100_000..300_000),
        Kind::Customer(1),
    )
    .await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn blocked_encryption_type_rejects_new_objects_only() {
    let world = World::with_bucket().await;
    let (body, customer) = (noise(100), Kind::Customer(1));
    store(&world, "/bucket/old", &body, customer).await;
    let upload = writing(world.post("/bucket/big?uploads"), customer)
        .send()
        .await;
    let part = format!(
        "/bucket/big?partNumber=1&uploadId={}",
        upload.one("UploadId")
    );
    let configure = |default: &str, blocked: &str| {
        world.put("/bucket?encryption").body(format!(
            "<ServerSideEncryptionConfiguration><Rule>{default}<BlockedEncryptionTypes><EncryptionType>{blocked}</EncryptionType></BlockedEncryptionTypes></Rule></ServerSideEncryptionConfiguration>"
        ))
    };
    let misplaced = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule><BlockedEncryptionTypes><EncryptionType>SSE-C</EncryptionType></BlockedEncryptionTypes></ServerSideEncryptionConfiguration>";
    let rejected = world.put("/bucket?encryption").body(misplaced).send().await;
    assert_eq!(rejected.one("Code"), "MalformedXML");
    assert_eq!(configure("", "SSE-C").send().await.status, 200);
    assert_eq!(
        world
            .get("/bucket?encryption")
            .send()
            .await
            .one("EncryptionType"),
        "SSE-C"
    );
    for call in [
        world.put("/bucket/new"),
        copying(world.put("/bucket/new"), "/bucket/old", customer),
        world.post("/bucket/new?uploads"),
        world.put(&part),
    ] {
        writing(call, customer)
            .send()
            .await
            .refused(403, "AccessDenied");
    }
    expect(&world, "/bucket/old", &body, customer).await;
    store(&world, "/bucket/plain", &body, Kind::Plain).await;
    configure("", "SSE-S3")
        .send()
        .await
        .refused(400, "MalformedXML");

    let default = "<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault>";
    assert_eq!(configure(default, "NONE").send().await.status, 200);
    let read = world.get("/bucket?encryption").send().await;
    assert_eq!(
        [read.one("SSEAlgorithm"), read.one("EncryptionType")],
        ["AES256", "NONE"]
    );
    store(&world, "/bucket/new", &body, customer).await;
    world.stop().await;
}
