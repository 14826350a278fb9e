//! ACLs, in buckets whose ownership controls enable them.

use minikv_model::auth::principal::Principal;

use super::world::*;

const ALICE: (&str, &str) = ("ALICE", "a-users-secret");
const BOB: (&str, &str) = ("BOB", "a-users-secret");

const EVERYBODY: &str = "http://acs.amazonaws.com/groups/global/AllUsers";

/// Two accounts, and a bucket owned by alice.
async fn world_of_alice(ownership: &str) -> World {
    let world = World::start().await;
    for (key, id) in [("ALICE", "alice"), ("BOB", "bob")] {
        let tenant = world.tenant(id).await;
        let user = Principal::user(key, tenant, id);
        world.keys.put(key, "a-users-secret", user);
    }
    let made = world
        .put("/hers")
        .with("x-amz-object-ownership", ownership)
        .by(ALICE)
        .send()
        .await;
    assert_eq!(made.status, 200, "{}", made.text());
    world
}

fn ownership(name: &str) -> String {
    format!(
        "<OwnershipControls><Rule><ObjectOwnership>{name}</ObjectOwnership></Rule></OwnershipControls>"
    )
}

async fn status(call: Call<'_>) -> u16 {
    call.send().await.status
}

async fn done(call: Call<'_>) {
    let reply = call.send().await;
    assert!((200..300).contains(&reply.status), "{}", reply.text());
}

/// Retries after a 503, as SDKs do. A request gets one if it repeatedly loses against concurrent
/// changes.
async fn done_at_last<'a>(call: impl Fn() -> Call<'a>) {
    for _ in 0..10 {
        let reply = call().send().await;
        if reply.status != 503 {
            assert!((200..300).contains(&reply.status), "{}", reply.text());
            return;
        }
    }
    panic!("the request never succeeded");
}

/// An application such as Mastodon specifies for each file whether it is public.
#[tokio::test(flavor = "multi_thread")]
async fn object_is_public_while_its_acl_says_so() {
    let world = world_of_alice("ObjectWriter").await;
    let put = |uri, acl| {
        world
            .put(uri)
            .body("hello")
            .with("x-amz-acl", acl)
            .with("x-amz-tagging", "a=1")
            .by(ALICE)
    };
    done(put("/hers/open", "public-read")).await;
    done(put("/hers/shut", "private")).await;
    let read = |uri| status(world.get(uri).payload(Payload::Anonymous));
    assert_eq!(read("/hers/open").await, 200);
    assert_eq!(read("/hers/shut").await, 403);
    assert_eq!(read("/hers").await, 403);
    let acl = world.get("/hers/open?acl").by(ALICE).send().await;
    assert_eq!(acl.all("Permission"), ["FULL_CONTROL", "READ"]);
    assert_eq!(acl.one("URI"), EVERYBODY);

    let set = |uri, acl| world.put(uri).with("x-amz-acl", acl).by(ALICE);
    done(set("/hers/open?acl", "private")).await;
    assert_eq!(read("/hers/open").await, 403);
    done(set("/hers/open?acl", "authenticated-read")).await;
    assert_eq!(read("/hers/open").await, 403);
    assert_eq!(status(world.get("/hers/open").by(BOB)).await, 200);
    let tags = world.get("/hers/open?tagging").by(ALICE).send().await;
    assert_eq!(tags.one("Value"), "1");
    let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>2</Value></Tag></TagSet></Tagging>";
    done(world.put("/hers/open?tagging").body(tags).by(ALICE)).await;
    assert_eq!(status(world.get("/hers/open").by(BOB)).await, 200);
    // Permission to read an object does not allow changing its ACL.
    let taken = world.put("/hers/open?acl").with("x-amz-acl", "public-read");
    taken.by(BOB).send().await.refused(403, "AccessDenied");
    world.stop().await;
}

/// A copy does not inherit the ACL, and a multipart upload gets its ACL when it is created.
#[tokio::test(flavor = "multi_thread")]
async fn every_write_operation_accepts_an_acl() {
    let world = world_of_alice("BucketOwnerPreferred").await;
    let put = world.put("/hers/a").body("x").by(ALICE);
    done(
        put.with("x-amz-acl", "public-read")
            .with("x-amz-tagging", "a=1"),
    )
    .await;
    let copy = |to: &str| {
        let copy = world.put(to).with("x-amz-copy-source", "/hers/a");
        copy.by(ALICE)
    };
    done(copy("/hers/private-copy")).await;
    done(copy("/hers/public-copy").with("x-amz-acl", "public-read")).await;
    let begun = world.post("/hers/parts?uploads").by(ALICE);
    let begun = begun.with("x-amz-acl", "public-read").send().await;
    let upload = begun.one("UploadId");
    let part = format!("/hers/parts?partNumber=1&uploadId={upload}");
    let part = world.put(&part).body("part").by(ALICE).send().await;
    let list = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
        part.header("etag")
    );
    let complete = world.post(&format!("/hers/parts?uploadId={upload}"));
    done(complete.body(list).by(ALICE)).await;
    for (key, expected) in [
        ("a", 200),
        ("private-copy", 403),
        ("public-copy", 200),
        ("parts", 200),
    ] {
        let read = world.get(&format!("/hers/{key}"));
        let read = read.payload(Payload::Anonymous);
        assert_eq!(status(read).await, expected, "{key}");
    }
    for copy in ["private-copy", "public-copy"] {
        let tags = world.get(&format!("/hers/{copy}?tagging")).by(ALICE);
        assert_eq!(tags.send().await.one("Value"), "1", "{copy}");
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn grants_give_access_to_their_grantees() {
    let world = world_of_alice("ObjectWriter").await;
    done(world.put("/hers/key").body("x").by(ALICE)).await;
    let list = || status(world.get("/hers").by(BOB));
    let write = || status(world.put("/hers/of-bob").body("x").by(BOB));
    assert_eq!((list().await, write().await), (403, 403));
    let set = world.put("/hers?acl").by(ALICE);
    done(set.with("x-amz-grant-read", "id=\"bob\"")).await;
    assert_eq!((list().await, write().await), (200, 403));
    let set = world.put("/hers?acl").by(ALICE);
    let set = set.with("x-amz-grant-full-control", "id=alice");
    done(set.with("x-amz-grant-write", "id=bob, id=eve")).await;
    assert_eq!((list().await, write().await), (403, 200));
    let told = world.get("/hers?acl").by(ALICE).send().await;
    assert_eq!(told.all("ID"), ["alice", "alice", "bob", "eve"]);

    // An ACL that was read can be sent back, unchanged or modified.
    let told = told.text();
    let document = told.split_once('\n').unwrap().1.to_owned();
    done(world.put("/hers?acl").body(document.clone()).by(ALICE)).await;
    let again = world.get("/hers?acl").by(ALICE).send().await;
    assert_eq!(again.text(), told);
    let stolen = document.replacen("alice", "bob", 1);
    let stolen = world.put("/hers?acl").body(stolen).by(ALICE);
    stolen.send().await.refused(403, "AccessDenied");
    let of_object = document.replace("WRITE", "READ");
    done(world.put("/hers/key?acl").body(of_object).by(ALICE)).await;
    assert_eq!(status(world.get("/hers/key").by(BOB)).await, 200);
    world.stop().await;
}

/// A bucket's owner can read objects that others wrote there only if they allow it.
#[tokio::test(flavor = "multi_thread")]
async fn writer_owns_its_object_unless_it_transfers_ownership() {
    let world = world_of_alice("ObjectWriter").await;
    let share = world.put("/hers?acl").by(ALICE);
    done(share.with("x-amz-acl", "public-read-write")).await;
    let put = |key: &str, acl| {
        let put = world.put(&format!("/hers/{key}")).body("of bob");
        put.with("x-amz-acl", acl).by(BOB)
    };
    let read = |key: &str| {
        let read = world.get(&format!("/hers/{key}"));
        status(read.by(ALICE))
    };
    done(put("his", "private")).await;
    assert_eq!(status(world.get("/hers/his").by(BOB)).await, 200);
    assert_eq!(read("his").await, 403);
    done(put("shared", "bucket-owner-full-control")).await;
    assert_eq!(read("shared").await, 200);
    let owner = |key: &str| {
        let acl = world.get(&format!("/hers/{key}?acl")).by(ALICE).send();
        async { acl.await.all("ID")[0].clone() }
    };
    assert_eq!(owner("shared").await, "bob");
    // It is still alice's bucket.
    assert_eq!(status(world.delete("/hers/his").by(ALICE)).await, 204);

    let preferred = ownership("BucketOwnerPreferred");
    done(
        world
            .put("/hers?ownershipControls")
            .body(preferred)
            .by(ALICE),
    )
    .await;
    done(put("given", "bucket-owner-full-control")).await;
    assert_eq!(owner("given").await, "alice");
    assert_eq!(status(world.get("/hers/given").by(BOB)).await, 403);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acls_have_an_effect_while_they_are_enabled() {
    let world = world_of_alice("ObjectWriter").await;
    let put = world.put("/hers/open").body("x").by(ALICE);
    done(put.with("x-amz-acl", "public-read")).await;
    let read = || status(world.get("/hers/open").payload(Payload::Anonymous));
    let set = |name| {
        let controls = world.put("/hers?ownershipControls").body(ownership(name));
        controls.by(ALICE).send()
    };
    let share = |acl| world.put("/hers?acl").with("x-amz-acl", acl).by(ALICE);
    done(share("public-read")).await;
    set("BucketOwnerEnforced")
        .await
        .refused(400, "InvalidBucketAclWithObjectOwnership");
    done(share("private")).await;
    for (name, expected) in [
        ("BucketOwnerEnforced", 403),
        ("BucketOwnerPreferred", 200),
        ("BucketOwnerEnforced", 403),
        ("ObjectWriter", 200),
    ] {
        assert_eq!(set(name).await.status, 200);
        let told = world.get("/hers?ownershipControls").by(ALICE).send().await;
        assert_eq!(told.one("ObjectOwnership"), name);
        assert_eq!(read().await, expected, "{name}");
        // Tags are stored next to the ACL, and changing them does not affect it.
        let none = "<Tagging><TagSet/></Tagging>";
        done(world.put("/hers/open?tagging").body(none).by(ALICE)).await;
    }
    done(world.delete("/hers?ownershipControls").by(ALICE)).await;
    assert_eq!(read().await, 403);
    share("public-read")
        .send()
        .await
        .refused(400, "AccessControlListNotSupported");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn public_access_block_overrides_acls() {
    let world = world_of_alice("ObjectWriter").await;
    let put = |uri| {
        let put = world.put(uri).body("x").by(ALICE);
        put.with("x-amz-acl", "public-read").send()
    };
    assert_eq!(put("/hers/open").await.status, 200);
    let read = || status(world.get("/hers/open").payload(Payload::Anonymous));
    let block = |which: &str| {
        let xml = format!(
            "<PublicAccessBlockConfiguration><{which}>true</{which}></PublicAccessBlockConfiguration>"
        );
        done(world.put("/hers?publicAccessBlock").body(xml).by(ALICE))
    };
    block("IgnorePublicAcls").await;
    assert_eq!(read().await, 403);
    block("BlockPublicAcls").await;
    assert_eq!(read().await, 200, "an old ACL stays");
    put("/hers/new").await.refused(403, "AccessDenied");
    for uri in ["/hers?acl", "/hers/open?acl"] {
        let call = world.put(uri).with("x-amz-acl", "public-read").by(ALICE);
        call.send().await.refused(403, "AccessDenied");
        done(world.put(uri).with("x-amz-acl", "private").by(ALICE)).await;
    }
    let deny = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::hers/*"}]}"#;
    done(world.delete("/hers?publicAccessBlock").by(ALICE)).await;
    assert_eq!(put("/hers/open").await.status, 200);
    assert_eq!(read().await, 200);
    done(world.put("/hers?policy").body(deny).by(ALICE)).await;
    assert_eq!(read().await, 403, "a Deny wins");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_acls_are_rejected_with_specific_errors() {
    let world = world_of_alice("ObjectWriter").await;
    let many: Vec<String> = (0..101).map(|number| format!("id=u{number}")).collect();
    for (headers, code) in [
        (
            &[("x-amz-acl", "private"), ("x-amz-grant-read", "id=bob")][..],
            "InvalidRequest",
        ),
        (
            &[("x-amz-grant-read", "emailAddress=\"a@b.c\"")],
            "UnresolvableGrantByEmailAddress",
        ),
        (
            &[("x-amz-grant-read", "uri=\"http://x\"")],
            "InvalidArgument",
        ),
        (&[("x-amz-grant-read", &many.join(","))], "InvalidRequest"),
        (
            &[("x-amz-acl", "log-delivery-write")],
            "AccessControlListNotSupported",
        ),
        (
            &[("x-amz-acl", "aws-exec-read")],
            "AccessControlListNotSupported",
        ),
    ] {
        let mut put = world.put("/hers/key").body("x").by(ALICE);
        for (name, value) in headers {
            put = put.with(name, value);
        }
        put.send().await.refused(400, code);
        let found = world.head("/hers/key").by(ALICE);
        assert_eq!(status(found).await, 404, "{headers:?}");
    }
    done(
        world
            .put("/hers?acl")
            .with("x-amz-acl", "log-delivery-write")
            .by(ALICE),
    )
    .await;
    world.stop().await;
}

/// Once a request that makes an object private has succeeded, the object is private, even if it is
/// being tagged concurrently.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_tag_changes_do_not_restore_an_old_acl() {
    let world = world_of_alice("ObjectWriter").await;
    done(world.put("/hers/key").body("x").by(ALICE)).await;
    let set = |acl| world.put("/hers/key?acl").with("x-amz-acl", acl).by(ALICE);
    let tag = || {
        let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>1</Value></Tag></TagSet></Tagging>";
        world.put("/hers/key?tagging").body(tags).by(ALICE)
    };
    let toggled = async {
        for _ in 0..20 {
            done_at_last(|| set("public-read")).await;
            done_at_last(|| set("private")).await;
            let read = world.get("/hers/key").payload(Payload::Anonymous);
            assert_eq!(status(read).await, 403);
        }
    };
    let tagged = async {
        for _ in 0..60 {
            futures::join!(done_at_last(&tag), done_at_last(&tag));
        }
    };
    futures::join!(toggled, tagged);
    let tags = world.get("/hers/key?tagging").by(ALICE).send().await;
    assert_eq!(tags.one("Value"), "1");
    world.stop().await;
}

async fn set_policy(world: &World, effect: &str, action: &str, condition: &str) {
    let policy = format!(
        r#"{{"Statement":{{"Effect":"{effect}","Principal":"*","Action":{action},"Resource":["arn:aws:s3:::hers","arn:aws:s3:::hers/*"]{condition}}}}}"#
    );
    done(world.put("/hers?policy").body(policy).by(ALICE)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bucket_owner_owns_every_object_while_acls_are_disabled() {
    let world = world_of_alice("ObjectWriter").await;
    set_policy(&world, "Allow", r#""s3:PutObject""#, "").await;
    let set = |name| {
        done(
            world
                .put("/hers?ownershipControls")
                .body(ownership(name))
                .by(ALICE),
        )
    };
    done(world.put("/hers/a").body("x").by(BOB)).await;
    set("BucketOwnerEnforced").await;
    done(world.put("/hers/b").body("x").by(BOB)).await;
    for uri in ["/hers/a?acl", "/hers/b?acl", "/hers", "/hers?versions"] {
        let reply = world.get(uri).by(ALICE).send().await;
        assert_eq!(reply.all("ID"), ["alice", "alice"], "{uri}");
    }
    set("ObjectWriter").await;
    let listed = world.get("/hers").by(ALICE).send().await;
    assert_eq!(listed.all("ID"), ["bob", "alice"]);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn write_grant_lets_only_the_initiator_list_and_abort_an_upload() {
    let world = world_of_alice("BucketOwnerPreferred").await;
    done(
        world
            .put("/hers?acl")
            .with("x-amz-acl", "public-read-write")
            .by(ALICE),
    )
    .await;
    for (initiator, acl, expected) in [
        (ALICE, "private", [403, 403]),
        (BOB, "private", [200, 204]),
        (BOB, "bucket-owner-full-control", [200, 204]),
    ] {
        let begin = world
            .post("/hers/k?uploads")
            .with("x-amz-acl", acl)
            .by(initiator);
        let uri = format!("/hers/k?uploadId={}", begin.send().await.one("UploadId"));
        assert_eq!(
            status(world.delete(&uri).payload(Payload::Anonymous)).await,
            403
        );
        let listed = status(world.get(&uri).by(BOB)).await;
        assert_eq!(
            [listed, status(world.delete(&uri).by(BOB)).await],
            expected,
            "{acl}"
        );
    }
    set_policy(&world, "Deny", r#""s3:AbortMultipartUpload""#, "").await;
    let begun = world.post("/hers/k?uploads").by(BOB).send().await;
    let uri = format!("/hers/k?uploadId={}", begun.one("UploadId"));
    assert_eq!(status(world.delete(&uri).by(BOB)).await, 403);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn caller_who_may_list_a_key_learns_that_it_is_missing() {
    for ownership in ["BucketOwnerEnforced", "ObjectWriter"] {
        let world = world_of_alice(ownership).await;
        done(world.put("/hers/team/secret").body("x").by(ALICE)).await;
        let get = |uri| status(world.get(uri).by(BOB));
        for prefix in ["team/*", "team/"] {
            let condition = format!(r#","Condition":{{"StringLike":{{"s3:prefix":"{prefix}"}}}}"#);
            set_policy(&world, "Allow", r#""s3:ListBucket""#, &condition).await;
            assert_eq!(get("/hers/team/missing").await, 404);
            assert_eq!(get("/hers/team/secret").await, 403);
            assert_eq!(get("/hers/others/missing").await, 403);
        }
        if ownership == "ObjectWriter" {
            done(
                world
                    .put("/hers?acl")
                    .with("x-amz-grant-read", "id=bob")
                    .by(ALICE),
            )
            .await;
            assert_eq!(get("/hers/others/missing").await, 404);
            set_policy(&world, "Deny", r#""s3:GetObject""#, "").await;
            assert_eq!(get("/hers/others/missing").await, 403);
        }
        world.stop().await;
    }
}
