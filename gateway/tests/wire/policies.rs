//! Bucket policies: access for users other than the owner, including anonymous users.

use minikv_model::auth::principal::Principal;

use super::world::*;

const BOB: (&str, &str) = ("BOB", "a-users-secret");

async fn world_with_bob() -> World {
    let world = World::with_bucket().await;
    let tenant = world.tenant("bobs").await;
    let bob = Principal::user("BOB", tenant, "bob");
    world.keys.put("BOB", "a-users-secret", bob);
    world.store("/bucket/site/index.html", "hello").await;
    world.store("/bucket/private/k", "secret").await;
    world
}

const SITE: &str = r#"{"Version":"2012-10-17","Statement":[
  {"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::bucket/site/*"}]}"#;

async fn set_policy(world: &World, policy: &str) {
    let reply = world
        .put("/bucket?policy")
        .body(policy.to_owned())
        .send()
        .await;
    assert_eq!(reply.status, 204, "{}", reply.text());
}

/// As for a website or a package mirror: the public can read what the policy allows, and nothing
/// else.
#[tokio::test(flavor = "multi_thread")]
async fn anonymous_users_can_read_what_a_policy_makes_public() {
    let world = world_with_bob().await;
    let site = || {
        world
            .get("/bucket/site/index.html")
            .payload(Payload::Anonymous)
    };
    site().send().await.refused(403, "AccessDenied");
    set_policy(&world, SITE).await;
    let read = site().send().await;
    assert_eq!((read.status, read.text().as_str()), (200, "hello"));
    let head = world
        .head("/bucket/site/index.html")
        .payload(Payload::Anonymous)
        .send()
        .await;
    assert_eq!(head.status, 200);
    for (method, uri) in [
        (http::Method::GET, "/bucket/private/k"),
        (http::Method::GET, "/bucket/private/none"),
        // Only a caller with list permission learns whether a key exists.
        (http::Method::GET, "/bucket/site/none"),
        (http::Method::GET, "/bucket"),
        (http::Method::GET, "/bucket?policy"),
        (http::Method::GET, "/no-such-bucket/k"),
        (http::Method::GET, "/"),
        (http::Method::PUT, "/bucket/site/new"),
        (http::Method::DELETE, "/bucket/site/index.html"),
    ] {
        let refused = world
            .request(method, uri)
            .payload(Payload::Anonymous)
            .send()
            .await;
        refused.refused(403, "AccessDenied");
    }
    let bob = world.get("/bucket/site/index.html").by(BOB).send().await;
    assert_eq!(bob.status, 200);
    let as_page = world.get("/bucket/site/index.html?response-content-type=text/html");
    as_page
        .payload(Payload::Anonymous)
        .send()
        .await
        .refused(400, "InvalidRequest");

    let status = world.get("/bucket?policyStatus").send().await;
    assert_eq!(status.one("IsPublic"), "true");
    assert_eq!(world.get("/bucket?policy").send().await.text(), SITE);
    assert_eq!(world.delete("/bucket?policy").send().await.status, 204);
    site().send().await.refused(403, "AccessDenied");
    world.stop().await;
}

/// A public access block also applies to policies that are set after it.
#[tokio::test(flavor = "multi_thread")]
async fn public_access_block_overrides_the_policy() {
    let world = world_with_bob().await;
    set_policy(&world, SITE).await;
    let block = |which: &str| {
        format!(
            "<PublicAccessBlockConfiguration><{which}>true</{which}></PublicAccessBlockConfiguration>"
        )
    };
    let put = |which| {
        world
            .put("/bucket?publicAccessBlock")
            .body(block(which))
            .send()
    };
    assert_eq!(put("RestrictPublicBuckets").await.status, 200);
    let site = || {
        world
            .get("/bucket/site/index.html")
            .payload(Payload::Anonymous)
            .send()
    };
    site().await.refused(403, "AccessDenied");
    assert_eq!(put("BlockPublicPolicy").await.status, 200);
    assert_eq!(site().await.status, 200, "an old policy stays");
    let again = world.put("/bucket?policy").body(SITE).send().await;
    again.refused(403, "AccessDenied");
    let read = world.get("/bucket?publicAccessBlock").send().await;
    assert_eq!(read.one("BlockPublicPolicy"), "true");
    assert_eq!(read.one("RestrictPublicBuckets"), "false");
    world.stop().await;
}

/// DeleteObjects is authorized per key, and a copy for both its source and its destination.
#[tokio::test(flavor = "multi_thread")]
async fn each_key_is_authorized_separately() {
    let world = world_with_bob().await;
    let account = format!("{:012}", world.tenant("bobs").await.0);
    set_policy(
        &world,
        &format!(
            r#"{{"Version":"2012-10-17","Statement":[{{"Effect":"Allow","Principal":{{"AWS":"{account}"}},
            "Action":["s3:DeleteObject","s3:PutObject"],"Resource":"arn:aws:s3:::bucket/site/*"}}]}}"#
        ),
    )
    .await;
    let both = "<Delete><Object><Key>site/index.html</Key></Object><Object><Key>private/k</Key></Object></Delete>";
    let deleted = world
        .post("/bucket?delete")
        .body(both)
        .with("content-md5", md5_base64(both.as_bytes()))
        .by(BOB)
        .send()
        .await;
    assert_eq!(deleted.status, 200, "{}", deleted.text());
    assert_eq!(deleted.one("Code"), "AccessDenied");
    assert_eq!(deleted.all("Key"), ["site/index.html", "private/k"]);
    world.expect_absent("/bucket/site/index.html").await;
    assert_eq!(world.get("/bucket/private/k").send().await.status, 200);
    let copy = world
        .put("/bucket/site/stolen")
        .with("x-amz-copy-source", "/bucket/private/k");
    copy.by(BOB).send().await.refused(403, "AccessDenied");
    world.stop().await;
}

/// Some applications, such as Mastodon, send this ACL with every upload.
#[tokio::test(flavor = "multi_thread")]
async fn public_read_acl_is_accepted_if_the_policy_grants_it() {
    let world = world_with_bob().await;
    set_policy(&world, SITE).await;
    let put = |uri| {
        world
            .put(uri)
            .body("x")
            .with("x-amz-acl", "public-read")
            .send()
    };
    assert_eq!(put("/bucket/site/new").await.status, 200);
    put("/bucket/private/new")
        .await
        .refused(400, "AccessControlListNotSupported");
    world.expect_absent("/bucket/private/new").await;
    world.stop().await;
}

/// No part of a policy that cannot be enforced is stored.
#[tokio::test(flavor = "multi_thread")]
async fn malformed_policy_is_rejected_and_the_old_one_is_kept() {
    let world = world_with_bob().await;
    set_policy(&world, SITE).await;
    for bad in [
        SITE.replace("GetObject", "GetObjekt"),
        SITE.replace("::bucket/", "::another/"),
        SITE.replace("Effect", "Efect"),
        "{".to_owned(),
        String::new(),
    ] {
        let refused = world.put("/bucket?policy").body(bad.clone()).send().await;
        refused.refused(400, "MalformedPolicy");
    }
    assert_eq!(world.get("/bucket?policy").send().await.text(), SITE);
    let windows = format!("\u{feff}{}", SITE.replace('\n', "\r\n"));
    set_policy(&world, &windows).await;
    assert_eq!(
        world
            .get("/bucket/site/index.html")
            .payload(Payload::Anonymous)
            .send()
            .await
            .status,
        200
    );
    world.stop().await;
}

/// An owner who denies all access can still remove the policy.
#[tokio::test(flavor = "multi_thread")]
async fn deny_all_policy_can_be_deleted() {
    let world = world_with_bob().await;
    set_policy(
        &world,
        r#"{"Version":"2012-10-17","Statement":[{"Effect":"Deny","Principal":"*","Action":"s3:*",
        "Resource":["arn:aws:s3:::bucket","arn:aws:s3:::bucket/*"]}]}"#,
    )
    .await;
    world
        .get("/bucket/private/k")
        .send()
        .await
        .refused(403, "AccessDenied");
    assert_eq!(world.delete("/bucket?policy").send().await.status, 204);
    assert_eq!(world.get("/bucket/private/k").send().await.status, 200);
    world.stop().await;
}

/// The policy is evaluated against the tags of the version that is read or changed.
#[tokio::test(flavor = "multi_thread")]
async fn tag_conditions_apply_to_the_version_being_read() {
    let world = world_with_bob().await;
    world.versioning("Enabled").await;
    let policy = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":"*",
      "Action":["s3:GetObject","s3:GetObjectVersion","s3:PutObjectTagging"],"Resource":"arn:aws:s3:::bucket/*",
      "Condition":{"StringEquals":{"s3:ExistingObjectTag/open":"yes"}}}]}"#;
    set_policy(&world, policy).await;
    let put = |tags: &'static str| {
        let put = world
            .put("/bucket/k")
            .body(tags)
            .with("x-amz-tagging", tags);
        async { put.send().await.header("x-amz-version-id").to_owned() }
    };
    let open = put("open=yes").await;
    let read = |uri: String| world.get(&uri).payload(Payload::Anonymous).send();
    assert_eq!(read("/bucket/k".into()).await.text(), "open=yes");
    let shut = put("open=no").await;
    read("/bucket/k".into()).await.refused(403, "AccessDenied");
    read(format!("/bucket/k?versionId={shut}"))
        .await
        .refused(403, "AccessDenied");
    assert_eq!(
        read(format!("/bucket/k?versionId={open}")).await.text(),
        "open=yes"
    );
    read("/bucket/none".into())
        .await
        .refused(403, "AccessDenied");
    let tags = "<Tagging><TagSet><Tag><Key>open</Key><Value>yes</Value></Tag></TagSet></Tagging>";
    let tag = || world.put("/bucket/k?tagging").body(tags).by(BOB).send();
    tag().await.refused(403, "AccessDenied");
    put("open=yes").await;
    assert_eq!(tag().await.status, 200);
    // The same applies to the check whether the object is public.
    let public = || {
        let acl = world.put("/bucket/k?acl").with("x-amz-acl", "public-read");
        acl.send()
    };
    assert_eq!(public().await.status, 200);
    put("open=no").await;
    public().await.refused(400, "AccessControlListNotSupported");
    world.stop().await;
}

/// A tag can grant access to an object, so copying tags requires permission to read them on the
/// source and to set them on the destination.
#[tokio::test(flavor = "multi_thread")]
async fn copying_tags_requires_tagging_permissions() {
    let world = world_with_bob().await;
    let tagged = world.put("/bucket/site/tagged").body("x");
    let tagged = tagged.with("x-amz-tagging", "public=yes").send().await;
    assert_eq!(tagged.status, 200);
    let policy = |more: &str| {
        format!(
            r#"{{"Statement":[{{"Effect":"Allow","Principal":"*","Action":["s3:GetObject","s3:PutObject"{more}],"Resource":"arn:aws:s3:::bucket/*"}}]}}"#
        )
    };
    let copy = |directive| {
        let copy = world.put("/bucket/copy").by(BOB);
        let copy = copy.with("x-amz-copy-source", "/bucket/site/tagged");
        copy.with("x-amz-tagging-directive", directive).send()
    };
    for lacking in ["", r#","s3:GetObjectTagging""#, r#","s3:PutObjectTagging""#] {
        set_policy(&world, &policy(lacking)).await;
        copy("COPY").await.refused(403, "AccessDenied");
    }
    let without = copy("REPLACE").await;
    assert_eq!(without.status, 200, "{}", without.text());
    set_policy(
        &world,
        &policy(r#","s3:GetObjectTagging","s3:PutObjectTagging""#),
    )
    .await;
    let with = copy("COPY").await;
    assert_eq!(with.status, 200, "{}", with.text());
    let tags = world.get("/bucket/copy?tagging").send().await;
    assert_eq!(tags.one("Value"), "yes");
    world.stop().await;
}
