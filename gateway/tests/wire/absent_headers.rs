//! Signed headers that a proxy has dropped, or that are only in the query of a presigned URL.
//!
//! Elsewhere: such values in policy conditions (`condition_keys`).

use crate::wire::world::*;

#[tokio::test(flavor = "multi_thread")]
async fn error_names_a_missing_signed_header() {
    let world = World::with_bucket().await;
    for name in ["x-amz-meta-a", "content-type", "content-length"] {
        let (mut request, body) = world.put("/bucket/key").with(name, "1").body("x").build();
        request.headers_mut().remove(name);
        let reply = send(&world, request, body).await;
        reply.refused(403, "SignatureDoesNotMatch");
        assert!(reply.one("Message").contains(name), "{}", reply.text());
    }
    world.expect_absent("/bucket/key").await;
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn signed_value_in_a_url_acts_as_its_header() {
    let world = World::with_bucket().await;
    let put = |name, value: &str| world.put("/bucket/key").with(name, value).body("x");
    let damaged = put("x-amz-checksum-crc32", "AAAAAA==").send_in_url().await;
    damaged.refused(400, "BadDigest");
    let large = put("x-amz-unknown", &"x".repeat(9_000)).send_in_url().await;
    large.refused(400, "RequestHeaderSectionTooLarge");
    world.expect_absent("/bucket/key").await;

    let tagged = put("x-amz-meta-a", " b c ").with("x-amz-tagging", "d=e");
    assert_eq!(tagged.send_in_url().await.status, 200);
    let copy = world
        .put("/bucket/copy")
        .with("x-amz-copy-source", "bucket/key");
    assert_eq!(copy.send_in_url().await.status, 200);
    let got = world.get("/bucket/copy").send().await;
    assert_eq!(got.text(), "x");
    assert_eq!(got.header("x-amz-meta-a"), "b c");
    assert_eq!(got.header("x-amz-tagging-count"), "1");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn amz_parameter_outside_a_presigned_url_has_no_effect_and_satisfies_no_condition() {
    let world = World::with_bucket().await;
    let policy = r#"{"Version":"2012-10-17","Statement":{"Effect":"Allow","Principal":"*","Action":"s3:PutObject",
        "Resource":"arn:aws:s3:::bucket/*","Condition":{"StringEquals":{"s3:x-amz-storage-class":"STANDARD"}}}}"#;
    assert_eq!(
        world.put("/bucket?policy").body(policy).send().await.status,
        204
    );
    let put = || {
        world
            .put("/bucket/key?x-amz-storage-class=STANDARD&x-amz-meta-a=b")
            .body("x")
    };
    let anonymous = || put().payload(Payload::Anonymous);
    anonymous().send().await.refused(403, "AccessDenied");
    for call in [put(), anonymous().with("x-amz-storage-class", "STANDARD")] {
        assert_eq!(call.send().await.status, 200);
        let head = world.head("/bucket/key").send().await;
        assert!(!head.headers.contains_key("x-amz-meta-a"));
    }
    world.stop().await;
}
