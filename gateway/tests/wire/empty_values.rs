//! Headers, parameters and fields with an empty value are treated as absent, or rejected if they
//! require a value.

use std::collections::BTreeMap;

use minikv_s3::inputs::{Empty, HEADERS, PARAMETERS};

use crate::wire::world::*;

/// An object's headers, without those that differ between responses.
async fn shown(world: &World, uri: &str) -> BTreeMap<String, Vec<u8>> {
    let head = world.head(uri).send().await;
    assert_eq!(head.status, 200, "{uri}");
    let of_answer = ["last-modified", "x-amz-request-id", "x-amz-id-2"];
    let headers = head.headers.iter();
    headers
        .filter(|(name, _)| !of_answer.contains(&name.as_str()))
        .map(|(name, value)| (name.to_string(), value.as_bytes().to_vec()))
        .collect()
}

/// Every header of S3, sent with an upload.
#[tokio::test(flavor = "multi_thread")]
async fn empty_header_is_ignored_or_named_in_the_error() {
    let world = World::with_bucket().await;
    world.store("/bucket/plain", "x").await;
    let plain = shown(&world, "/bucket/plain").await;
    // The client writes these itself.
    let own = ["x-amz-date", "x-amz-content-sha256", "content-length"];
    for (name, empty) in HEADERS {
        if own.contains(&name) {
            continue;
        }
        let reply = world.put("/bucket/key").with(name, "").body("x").send();
        let reply = reply.await;
        match empty {
            Empty::Absent => {
                assert_eq!(reply.status, 200, "{name}: {}", reply.text());
                assert_eq!(shown(&world, "/bucket/key").await, plain, "{name}");
                let gone = world.delete("/bucket/key").with(name, "").send().await;
                assert_eq!(gone.status, 204, "{name}: {}", gone.text());
            }
            Empty::Refused => {
                reply.refused(400, "InvalidArgument");
                assert_eq!(reply.one("ArgumentName"), name);
            }
            // An empty value is an invalid digest.
            Empty::Value => {
                assert_eq!(reply.status, 400, "{name}: {}", reply.text());
            }
        }
        world.expect_absent("/bucket/key").await;
    }
    world.stop().await;
}

/// Every S3 parameter. Those that only shape the response are tested on listings, and those that
/// select the target on an object.
#[tokio::test(flavor = "multi_thread")]
async fn empty_parameter_is_ignored_or_named_in_the_error() {
    let world = World::with_bucket().await;
    world.store("/bucket/a/b", "x").await;
    for (name, empty) in PARAMETERS {
        match empty {
            Empty::Absent => {
                for list in ["list-type=2", "versions", "uploads", "max-keys=1"] {
                    let uri = format!("/bucket?{list}");
                    let plain = world.get(&uri).send().await;
                    let with = world.get(&format!("{uri}&{name}=")).send().await;
                    assert_eq!(with.text(), plain.text(), "{name}");
                }
            }
            Empty::Refused => {
                let read = world.get(&format!("/bucket/a/b?{name}=")).send().await;
                let is_optional = ["versionId", "partNumber"].contains(&name);
                assert_eq!(read.status, if is_optional { 200 } else { 400 }, "{name}");
                for call in [
                    world.put(&format!("/bucket/a/b?{name}=")).body("y"),
                    world.delete(&format!("/bucket/a/b?{name}=")),
                ] {
                    let reply = call.send().await;
                    reply.refused(400, "InvalidArgument");
                    assert_eq!(reply.one("ArgumentName"), name);
                }
            }
            // Sub-resources have no value.
            Empty::Value => {}
        }
    }
    assert_eq!(world.get("/bucket/a/b").send().await.text(), "x");
    world.stop().await;
}

/// Clients without a session send an empty token: in a header, signed or not, and in a URL.
#[tokio::test(flavor = "multi_thread")]
async fn empty_session_token_is_ignored() {
    let world = World::with_bucket().await;
    world.store("/bucket/key", "x").await;
    let get = || world.get("/bucket/key");
    let token = "x-amz-security-token";
    for call in [
        get().with(token, ""),
        get().unsigned(token, ""),
        get().with(token, "").payload(Payload::Presigned(60)),
        world
            .get("/bucket/key?X-Amz-Security-Token=")
            .payload(Payload::Presigned(60)),
    ] {
        let reply = call.send().await;
        assert_eq!(reply.text(), "x");
    }
    get()
        .with(token, "t")
        .send()
        .await
        .refused(400, "InvalidToken");
    world.stop().await;
}

/// Proxies send an empty `Authorization` header along with a presigned URL.
#[tokio::test(flavor = "multi_thread")]
async fn empty_authorization_header_defers_to_the_url() {
    let world = World::with_bucket().await;
    world.store("/bucket/key", "x").await;
    let url = world.get("/bucket/key").payload(Payload::Presigned(60));
    let reply = url.unsigned("authorization", "").send().await;
    assert_eq!(reply.text(), "x");
    let anonymous = world.get("/bucket/key").payload(Payload::Anonymous);
    let reply = anonymous.unsigned("authorization", "").send().await;
    reply.refused(403, "AccessDenied");
    world.stop().await;
}
