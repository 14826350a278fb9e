//! The operations of the Rust API that are wrappers since release 0.4.

use minikv::auth::authenticate::{AuthError, ExpectedScope, RequestHead, authenticate};
use minikv::auth::caller::Caller;
use minikv::auth::canonical::query_pairs;
use minikv::auth::principal::Principal;
use minikv::object::acl::RequestedAcl;
use minikv::object::complete_plan::ListedPart;
use minikv::object::encryption::RequestedEncryption;
use minikv::object::tags::Tags;
use minikv::ops::{self, CopySource, OpError, VersionRef};
use minikv::store::{LockMode, Retention};
use minikv::tenancy::bucket::BucketRef;

use crate::wire::world::{ACCESS_KEY, Payload, World};

/// A bucket with object lock that holds `k`, and that object's version ID.
async fn with_object() -> (World, Caller, String) {
    let world = World::start().await;
    let create = world
        .put("/bucket")
        .with("x-amz-bucket-object-lock-enabled", "true");
    assert_eq!(create.send().await.status, 200);
    let put = world.put("/bucket/k").body("content").send().await;
    let id = put.header("x-amz-version-id").to_owned();
    (world, Caller::alone(Principal::root(ACCESS_KEY)), id)
}

fn object() -> VersionRef {
    VersionRef {
        bucket: BucketRef::named("bucket"),
        key: "k".to_owned(),
        version: None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_of_a_version_is_written_and_read() {
    let (world, root, id) = with_object().await;
    let ctx = &world.ops;
    let tags = Tags::of_header(vec![("a".into(), "1".into())]).unwrap();
    let tagged = ops::put_object_tagging(ctx, &root, object(), &tags)
        .await
        .unwrap();
    assert_eq!(tagged.unwrap().to_string(), id);
    assert_eq!(
        ops::get_object_tagging(ctx, &root, object()).await.unwrap(),
        (tags, tagged)
    );

    let retention = Retention {
        mode: LockMode::Governance,
        until_ms: 4_070_908_800_000,
    };
    ops::put_object_retention(ctx, &root, object(), Some(retention), false)
        .await
        .unwrap();
    assert_eq!(
        ops::get_object_retention(ctx, &root, object())
            .await
            .unwrap(),
        retention
    );
    assert!(
        ops::put_object_retention(ctx, &root, object(), None, false)
            .await
            .is_err()
    );
    ops::put_object_retention(ctx, &root, object(), None, true)
        .await
        .unwrap();
    ops::put_object_legal_hold(ctx, &root, object(), true)
        .await
        .unwrap();
    assert!(
        ops::get_object_legal_hold(ctx, &root, object())
            .await
            .unwrap()
    );

    let request = ops::GetObjectAttributes {
        bucket: object().bucket,
        key: object().key,
        ..Default::default()
    };
    let attributes = ops::get_object_attributes(ctx, &root, request)
        .await
        .unwrap();
    assert_eq!((attributes.size, attributes.version), (7, tagged));

    assert_eq!(world.delete("/bucket/k").send().await.status, 204);
    let read = ops::get_object_acl(ctx, &root, object()).await.map(drop);
    let written = ops::put_object_acl(ctx, &root, object(), &RequestedAcl::Nothing).await;
    for result in [read, written] {
        assert!(
            matches!(
                result,
                Err(OpError::NoSuchKey {
                    marker: Some(_),
                    ..
                })
            ),
            "{result:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn version_is_copied_whole_and_as_a_part() {
    let (world, root, id) = with_object().await;
    let (ctx, bucket) = (&world.ops, object().bucket);
    let source = CopySource {
        bucket: bucket.clone(),
        key: object().key,
        ..Default::default()
    };
    let copy = ops::CopyObject {
        source: source.clone(),
        bucket: bucket.clone(),
        key: "whole".to_owned(),
        directive: Default::default(),
        record: Default::default(),
        tags: None,
        acl: RequestedAcl::Nothing,
        lock: Default::default(),
        encryption: RequestedEncryption::Nothing,
        algorithm: None,
        conditions: Default::default(),
    };
    let copied = ops::copy_object(ctx, &root, copy).await.unwrap();
    assert_eq!(copied.source_version.unwrap().to_string(), id);

    let (key, upload) = (
        "parts".to_owned(),
        world
            .post("/bucket/parts?uploads")
            .send()
            .await
            .one("UploadId"),
    );
    let part = ops::UploadPartCopy {
        source,
        bucket: bucket.clone(),
        key: key.clone(),
        upload: upload.clone(),
        number: 1,
        ..Default::default()
    };
    let etag = ops::upload_part_copy(ctx, &root, part)
        .await
        .unwrap()
        .part
        .etag;
    let parts = vec![ListedPart {
        number: 1,
        etag,
        checksum: None,
    }];
    let complete = ops::CompleteMultipartUpload {
        bucket,
        key,
        upload,
        parts,
        ..Default::default()
    };
    ops::complete_multipart_upload(ctx, &root, complete)
        .await
        .unwrap();
    for path in ["/bucket/whole", "/bucket/parts"] {
        assert_eq!(world.get(path).send().await.text(), "content");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn authenticate_rejects_a_signed_header_that_is_only_in_the_url() {
    let world = World::start().await;
    let put = world
        .put("/bucket/k?x-amz-acl=private")
        .with("x-amz-acl", "private");
    let (mut request, _) = put.payload(Payload::Presigned(600)).build();
    let query = query_pairs(request.uri().query().unwrap()).unwrap();
    let scope = ExpectedScope {
        service: "s3",
        region: None,
    };
    let now = minikv_core::env::clock::wall_ms() / 1_000;
    for expected in [None, Some(AuthError::Signature)] {
        let head = RequestHead {
            method: request.method(),
            path: "/bucket/k",
            query: &query,
            headers: request.headers(),
        };
        assert_eq!(authenticate(head, &*world.keys, scope, now).err(), expected);
        request.headers_mut().remove("x-amz-acl");
    }
    world.stop().await;
}
