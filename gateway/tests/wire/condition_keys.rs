//! Every condition key that a request can have, on every operation that AWS documents it for.

use std::sync::Arc;

use minikv_base::env::clock;
use minikv_model::auth::member::{AttachedPolicy, DirectoryUser};
use minikv_model::auth::policy::keys::{ConditionKeySource, KEYS};
use minikv_model::auth::policy::{Policy, PolicyKind};
use minikv_model::auth::principal::{DEFAULT_TENANT, Principal};
use minikv_model::object::dates;
use serde_json::{Value, json};

use crate::wire::encryption::{self, writing};
use crate::wire::world::{Call, Payload, World};

const ALICE: (&str, &str) = ("ALICE", "a-users-secret");

const CREATES: &[&str] = &["PutObject", "CopyObject", "CompleteMultipartUpload"];
const PREPARES: &[&str] = &["CreateMultipartUpload", "UploadPart", "UploadPartCopy"];
const WRITES: &[&str] = &[
    "PutObject",
    "CopyObject",
    "CreateMultipartUpload",
    "UploadPart",
    "UploadPartCopy",
    "CompleteMultipartUpload",
];
const SETS_ACL: &[&str] = &["CreateBucket", "PutBucketAcl", "PutObjectAcl"];
const LISTS: &[&str] = &["ListObjects", "ListObjectsV2", "ListObjectVersions"];
const SETS_BUCKET_TAGS: &[&str] = &["CreateBucket", "PutBucketTagging"];
/// Operations that name a version of an object with the tag `old=1`.
const ON_VERSION: &[&str] = &[
    "GetObject",
    "HeadObject",
    "GetObjectAttributes",
    "GetObjectAcl",
    "PutObjectAcl",
    "GetObjectTagging",
    "PutObjectTagging",
    "DeleteObjectTagging",
    "CopyFromVersion",
];
const DELETES: &[&str] = &["DeleteObject", "DeleteObjects"];
const ALL: &[&[&str]] = &[
    WRITES,
    SETS_ACL,
    LISTS,
    ON_VERSION,
    DELETES,
    &["ListBuckets", "HeadBucket", "PutObjectRetention"],
];

const GROUP: &str = "uri=\"http://acs.amazonaws.com/groups/global/AuthenticatedUsers\"";
const TAGS: &str = "<Tag><Key>new</Key><Value>2</Value></Tag>";

/// A key, the value that it must have, the headers that cause it, and the operations.
struct Case {
    key: &'static str,
    value: String,
    headers: Vec<(&'static str, String)>,
    operations: Vec<&'static str>,
}

fn case(
    key: &'static str,
    value: &str,
    headers: &[(&'static str, &str)],
    operations: &[&[&'static str]],
) -> Case {
    Case {
        key,
        value: value.to_owned(),
        headers: headers
            .iter()
            .map(|(name, value)| (*name, (*value).to_owned()))
            .collect(),
        operations: operations.concat(),
    }
}

/// A key whose value is the header of the same name.
fn header(key: &'static str, value: &str, operations: &[&[&'static str]]) -> Case {
    case(key, value, &[(&key[3..], value)], operations)
}

/// `until`: the date five and a half days from now.
fn cases(version: &str, until: &str) -> Vec<Case> {
    let lock = [
        ("x-amz-object-lock-mode", "GOVERNANCE"),
        ("x-amz-object-lock-retain-until-date", until),
    ];
    let locks = &[WRITES, &["PutObjectRetention"]];
    let tags = [
        ("x-amz-tagging", "new=2"),
        ("x-amz-tagging-directive", "REPLACE"),
    ];
    let sets_tags = &[WRITES, &["PutObjectTagging"]];
    let kms = [
        ("x-amz-server-side-encryption", "aws:kms"),
        ("x-amz-server-side-encryption-aws-kms-key-id", "payroll"),
    ];
    let hold = [("x-amz-object-lock-legal-hold", "OFF")];
    let ownership = "s3:x-amz-object-ownership";
    vec![
        case("aws:Referer", "page", &[("referer", "page")], ALL),
        case("aws:UserAgent", "agent", &[("user-agent", "agent")], ALL),
        case("aws:RequestedRegion", "us-east-1", &[], ALL),
        case("aws:ResourceAccount", "000000000001", &[], ALL),
        case("aws:SecureTransport", "false", &[], ALL),
        case("s3:ResourceAccount", "000000000001", &[], ALL),
        case("s3:authType", "REST-HEADER", &[], ALL),
        case("s3:signatureversion", "AWS4-HMAC-SHA256", &[], ALL),
        case("s3:x-amz-content-sha256", "UNSIGNED-PAYLOAD", &[], ALL),
        case("aws:RequestTag/new", "2", &[], &[SETS_BUCKET_TAGS]),
        case("aws:TagKeys", "new", &[], &[SETS_BUCKET_TAGS]),
        case("s3:ExistingObjectTag/old", "1", &[], &[ON_VERSION]),
        case("s3:ObjectCreationOperation", "true", &[], &[CREATES]),
        case("s3:ObjectCreationOperation", "false", &[], &[PREPARES]),
        case("s3:RequestObjectTag/new", "2", &tags, sets_tags),
        case("s3:RequestObjectTagKeys", "new", &tags, sets_tags),
        case("s3:delimiter", "/", &[], &[LISTS]),
        case("s3:max-keys", "7", &[], &[LISTS]),
        case("s3:prefix", "", &[], &[LISTS]),
        header("s3:if-match", "\"abc\"", &[CREATES, &["DeleteObject"]]),
        case("s3:if-match", "\"abc\"", &[], &[&["DeleteObjects"]]),
        header("s3:if-none-match", "*", &[CREATES]),
        case(
            "s3:locationconstraint",
            "eu-west-1",
            &[],
            &[&["CreateBucket"]],
        ),
        case(
            "s3:object-lock-legal-hold",
            "OFF",
            &hold,
            &[WRITES, &["PutObjectLegalHold"]],
        ),
        case("s3:object-lock-mode", "GOVERNANCE", &lock, locks),
        case("s3:object-lock-remaining-retention-days", "6", &lock, locks),
        case("s3:object-lock-retain-until-date", until, &lock, locks),
        case("s3:versionid", version, &[], &[ON_VERSION, DELETES]),
        header("s3:x-amz-acl", "authenticated-read", &[WRITES, SETS_ACL]),
        case(
            "s3:x-amz-copy-source",
            "bucket/source",
            &[],
            &[&["CopyObject", "UploadPartCopy", "CopyFromVersion"]],
        ),
        case(
            "s3:x-amz-copy-source",
            "/bucket/source",
            &[],
            &[&["CopyObject", "UploadPartCopy"]],
        ),
        header("s3:x-amz-grant-full-control", GROUP, &[WRITES, SETS_ACL]),
        header("s3:x-amz-grant-read", GROUP, &[WRITES, SETS_ACL]),
        header("s3:x-amz-grant-read-acp", GROUP, &[WRITES, SETS_ACL]),
        header(
            "s3:x-amz-grant-write",
            GROUP,
            &[&["CreateBucket", "PutBucketAcl"]],
        ),
        header("s3:x-amz-grant-write-acp", GROUP, &[WRITES, SETS_ACL]),
        header("s3:x-amz-metadata-directive", "REPLACE", &[&["CopyObject"]]),
        header(ownership, "ObjectWriter", &[&["CreateBucket"]]),
        header("s3:x-amz-server-side-encryption", "AES256", &[WRITES]),
        case(
            "s3:x-amz-server-side-encryption-aws-kms-key-id",
            "payroll",
            &kms,
            &[WRITES],
        ),
        case(CUSTOMER, "AES256", &[], &[WRITES]),
        header("s3:x-amz-storage-class", "STANDARD_IA", &[WRITES]),
        header("s3:x-amz-website-redirect-location", "/other", &[WRITES]),
    ]
}

const CUSTOMER: &str = "s3:x-amz-server-side-encryption-customer-algorithm";

/// Keys that depend on the clock, the connection or a session, and not on the operation.
const OF_CONNECTION: [&str; 6] = [
    "aws:CurrentTime",
    "aws:EpochTime",
    "aws:SourceIp",
    "aws:TokenIssueTime",
    "s3:TlsVersion",
    "s3:signatureAge",
];

/// Allows alice everything, except `action` where the condition holds.
fn deny(world: &World, action: &str, condition: Value) {
    let statements = json!([
        {"Effect": "Allow", "Action": "s3:*", "Resource": "*"},
        {"Effect": "Deny", "Action": action, "Resource": "*", "Condition": condition},
    ]);
    attach(world, &statements);
}

fn attach(world: &World, statements: &Value) {
    let text = json!({"Version": "2012-10-17", "Statement": statements});
    let policy = Policy::parse(text.to_string().as_bytes(), PolicyKind::User).unwrap();
    let member = DirectoryUser {
        user: "alice".into(),
        policies: vec![AttachedPolicy {
            name: "test".into(),
            policy: Arc::new(policy),
        }],
        narrowed_by: None,
        profile: Default::default(),
        expires_ms: None,
        secret: "".into(),
        revision: u64::MAX,
    };
    let alice = Principal::member(ALICE.0, DEFAULT_TENANT, "alice", member);
    world.keys.put(ALICE.0, ALICE.1, alice);
}

fn with_headers<'a>(call: Call<'a>, case: &Case) -> Call<'a> {
    let call = match case.key {
        CUSTOMER => writing(call, encryption::Kind::Customer(1)),
        _ => call,
    };
    let headers = case.headers.iter();
    headers.fold(call, |call, (name, value)| call.with(name, value))
}

/// The action of an operation, and a request of it in which the key has the value of the case.
async fn request<'a>(
    world: &'a World,
    operation: &str,
    case: &Case,
    version: &str,
    until: &str,
) -> (&'static str, Call<'a>) {
    let of = |resource: &str| format!("/bucket/source?versionId={version}&{resource}");
    let list = |kind: &str| world.get(&format!("/bucket?prefix=&delimiter=%2F&max-keys=7{kind}"));
    let tagging = format!("<Tagging><TagSet>{TAGS}</TagSet></Tagging>");
    let copy = |call: Call<'a>| call.with("x-amz-copy-source", "/bucket/source");
    // Headers that describe the object are sent only when its upload is created.
    let describes_object = case.key.starts_with("s3:x-amz-")
        || case.key.starts_with("s3:object-lock")
        || case.key.starts_with("s3:RequestObject");
    let upload = async || {
        let mut create = world.post("/bucket/new?uploads");
        if !case.key.starts_with("s3:if-") {
            create = with_headers(create, case);
        }
        let created = create.send().await;
        assert_eq!(created.status, 200, "{}: {}", case.key, created.text());
        format!("/bucket/new?uploadId={}", created.one("UploadId"))
    };
    let acl = |call: Call<'a>| match case.key.starts_with("s3:x-amz-grant")
        || case.key == "s3:x-amz-acl"
    {
        true => call,
        false => call.with("x-amz-acl", "private"),
    };
    let (action, call, sends_headers) = match operation {
        "ListBuckets" => ("s3:ListAllMyBuckets", world.get("/"), true),
        "HeadBucket" => ("s3:ListBucket", world.head("/bucket"), true),
        "CreateBucket" => {
            let body = format!(
                "<CreateBucketConfiguration><LocationConstraint>eu-west-1</LocationConstraint><Tags>{TAGS}</Tags></CreateBucketConfiguration>"
            );
            ("s3:CreateBucket", world.put("/other").body(body), true)
        }
        "PutBucketAcl" => ("s3:PutBucketAcl", acl(world.put("/bucket?acl")), true),
        "PutBucketTagging" => (
            "s3:PutBucketTagging",
            world.put("/bucket?tagging").body(tagging),
            true,
        ),
        "ListObjects" => ("s3:ListBucket", list(""), true),
        "ListObjectsV2" => ("s3:ListBucket", list("&list-type=2"), true),
        "ListObjectVersions" => ("s3:ListBucketVersions", list("&versions"), true),
        "PutObject" => ("s3:PutObject", world.put("/bucket/new"), true),
        "CopyObject" => ("s3:PutObject", copy(world.put("/bucket/new")), true),
        "CopyFromVersion" => {
            let source = format!("bucket/source?versionId={version}");
            let action = if case.key == "s3:x-amz-copy-source" {
                "s3:PutObject"
            } else {
                "s3:GetObjectVersion"
            };
            (
                action,
                world.put("/bucket/new").with("x-amz-copy-source", source),
                true,
            )
        }
        "CreateMultipartUpload" => ("s3:PutObject", world.post("/bucket/new?uploads"), true),
        "UploadPart" | "UploadPartCopy" => {
            let call = world.put(&format!("{}&partNumber=1", upload().await));
            let call = if operation == "UploadPart" {
                call
            } else {
                copy(call)
            };
            ("s3:PutObject", call, !describes_object)
        }
        "CompleteMultipartUpload" => {
            let body = "<CompleteMultipartUpload><Part><PartNumber>9</PartNumber><ETag>x</ETag></Part></CompleteMultipartUpload>";
            (
                "s3:PutObject",
                world.post(&upload().await).body(body),
                !describes_object,
            )
        }
        "GetObject" => (
            "s3:GetObjectVersion",
            world.get(&of("x-id=GetObject")),
            true,
        ),
        "HeadObject" => (
            "s3:GetObjectVersion",
            world.head(&of("x-id=HeadObject")),
            true,
        ),
        "GetObjectAttributes" => {
            let call = world
                .get(&of("attributes"))
                .with("x-amz-object-attributes", "ETag");
            ("s3:GetObjectVersion*", call, true)
        }
        "GetObjectAcl" => ("s3:GetObjectVersionAcl", world.get(&of("acl")), true),
        "PutObjectAcl" => ("s3:PutObjectVersionAcl", acl(world.put(&of("acl"))), true),
        "GetObjectTagging" => (
            "s3:GetObjectVersionTagging",
            world.get(&of("tagging")),
            true,
        ),
        "PutObjectTagging" => {
            let sends_headers = !case.key.starts_with("s3:RequestObject");
            (
                "s3:PutObjectVersionTagging",
                world.put(&of("tagging")).body(tagging),
                sends_headers,
            )
        }
        "DeleteObjectTagging" => (
            "s3:DeleteObjectVersionTagging",
            world.delete(&of("tagging")),
            true,
        ),
        "PutObjectRetention" => {
            let body = format!(
                "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>{until}</RetainUntilDate></Retention>"
            );
            (
                "s3:PutObjectRetention",
                world.put("/bucket/source?retention").body(body),
                !describes_object,
            )
        }
        "PutObjectLegalHold" => {
            let body = "<LegalHold><Status>OFF</Status></LegalHold>";
            (
                "s3:PutObjectLegalHold",
                world.put("/bucket/source?legal-hold").body(body),
                false,
            )
        }
        "DeleteObject" => (
            "s3:DeleteObjectVersion",
            world.delete(&format!("/bucket/absent?versionId={version}")),
            true,
        ),
        "DeleteObjects" => {
            let body = format!(
                "<Delete><Object><Key>absent</Key><VersionId>{version}</VersionId><ETag>abc</ETag></Object></Delete>"
            );
            (
                "s3:DeleteObjectVersion",
                world.post("/bucket?delete").body(body),
                true,
            )
        }
        other => panic!("no request for {other}"),
    };
    let call = if sends_headers {
        with_headers(call, case)
    } else {
        call
    };
    (action, call.payload(Payload::Unsigned).by(ALICE))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_key_has_its_value_on_every_operation() {
    let world = World::start().await;
    let bucket = world
        .put("/bucket")
        .with("x-amz-bucket-object-lock-enabled", "true");
    let bucket = bucket.with("x-amz-object-ownership", "ObjectWriter");
    assert_eq!(bucket.send().await.status, 200);
    let stored = world
        .put("/bucket/source")
        .with("x-amz-tagging", "old=1")
        .send()
        .await;
    let version = stored.header("x-amz-version-id");
    let until = dates::rfc3339((clock::wall_ms() / 1_000 + 5 * 86_400 + 43_200) * 1_000);
    let cases = cases(version, &until);
    for (key, _) in KEYS
        .iter()
        .filter(|(_, source)| *source == ConditionKeySource::FromRequest)
    {
        let is_tested = cases.iter().any(|case| case.key.starts_with(key));
        assert!(
            is_tested || OF_CONNECTION.contains(key),
            "{key} has no case"
        );
    }
    let mut wrong = Vec::new();
    let has_amz_header = |case: &&Case| {
        case.headers
            .iter()
            .any(|(name, _)| name.starts_with("x-amz-"))
    };
    let in_urls = cases.iter().filter(has_amz_header).map(|case| (case, true));
    for (case, is_in_url) in in_urls.chain(cases.iter().map(|case| (case, false))) {
        for operation in &case.operations {
            for (operator, expected) in [("StringEquals", true), ("StringNotEquals", false)] {
                let (action, call) = request(&world, operation, case, version, &until).await;
                deny(
                    &world,
                    action,
                    json!({ operator: { case.key: case.value } }),
                );
                let reply = if is_in_url {
                    call.send_in_url().await
                } else {
                    call.send().await
                };
                // DeleteObjects reports it for each key.
                let is_denied = reply.status == 403 || reply.text().contains("<Code>AccessDenied");
                if is_denied != expected {
                    wrong.push(format!(
                        "{operation}, {operator} {}, in the URL: {is_in_url}: {}",
                        case.key, reply.status
                    ));
                }
            }
            if ["PutObjectTagging", "DeleteObjectTagging"].contains(operation) {
                let old =
                    "<Tagging><TagSet><Tag><Key>old</Key><Value>1</Value></Tag></TagSet></Tagging>";
                world.store("/bucket/source?tagging", old).await;
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn header_without_an_effect_satisfies_no_condition() {
    let world = World::with_bucket().await;
    world.store("/bucket/source", "x").await;
    deny(
        &world,
        "s3:*",
        json!({"Null": {"s3:RequestObjectTag/team": "true", "s3:if-match": "true"}}),
    );
    let copy = world
        .put("/bucket/copy")
        .with("x-amz-copy-source", "bucket/source");
    let copy = copy.with("x-amz-tagging", "team=a").by(ALICE);
    copy.send().await.refused(403, "AccessDenied");
    let delete = world.post("/bucket?delete").with("if-match", "*").by(ALICE);
    let deleted = delete.body("<Delete><Object><Key>source</Key></Object></Delete>");
    deleted.send().await.refused(400, "InvalidRequest");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn white_space_around_a_header_does_not_avoid_a_deny() {
    let world = World::with_bucket().await;
    world.store("/bucket/secret", "x").await;
    deny(
        &world,
        "s3:PutObject",
        json!({"StringLike": {"s3:x-amz-copy-source": "bucket/secret"}}),
    );
    for source in [
        "\u{a0}bucket/secret",
        "bucket/secret\u{a0}",
        "%2Fbucket%2Fsecret",
        "bucket/secret?versionId=null",
    ] {
        let copy = world.put("/bucket/copy").with("x-amz-copy-source", source);
        copy.by(ALICE).send().await.refused(403, "AccessDenied");
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn recreating_a_usable_bucket_in_the_same_tenant_succeeds() {
    let world = World::with_bucket().await;
    deny(&world, "s3:DeleteBucket", json!({}));
    assert_eq!(world.put("/bucket").by(ALICE).send().await.status, 200);
    let everything_in_it = json!({"Version": "2012-10-17", "Statement": {"Effect": "Deny", "Principal": "*",
        "Action": ["s3:Get*", "s3:List*", "s3:PutObject"], "Resource": ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/*"]}});
    let closed = world
        .put("/bucket?policy")
        .body(everything_in_it.to_string());
    assert_eq!(closed.send().await.status, 204);
    world
        .put("/bucket")
        .by(ALICE)
        .send()
        .await
        .refused(409, "BucketAlreadyExists");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_completion_succeeds_under_a_policy_that_requires_a_header() {
    let world = World::with_bucket().await;
    let other_class = json!({"StringNotEquals": {"s3:x-amz-storage-class": "STANDARD_IA"}});
    deny(&world, "s3:PutObject", other_class);
    let create = || world.post("/bucket/new?uploads").by(ALICE);
    create().send().await.refused(403, "AccessDenied");
    let created = create().with("x-amz-storage-class", "STANDARD_IA");
    let upload = format!(
        "/bucket/new?uploadId={}",
        created.send().await.one("UploadId")
    );
    let part = || {
        let part = world.put(&format!("{upload}&partNumber=1"));
        part.body("x").by(ALICE)
    };
    assert_eq!(part().send().await.status, 200);
    let parts = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>9dd4e461268c8034f5c8564e155c67a6</ETag></Part></CompleteMultipartUpload>";
    let complete = || world.post(&upload).body(parts).by(ALICE);
    let etag = complete().send().await.one("ETag");
    assert_eq!(complete().send().await.one("ETag"), etag);
    part().send().await.refused(404, "NoSuchUpload");

    let that_class = json!({"StringEquals": {"s3:x-amz-storage-class": "STANDARD_IA"}});
    let allow = json!({"Effect": "Allow", "Action": "s3:PutObject", "Resource": "*", "Condition": that_class});
    attach(&world, &allow);
    assert_eq!(complete().send().await.one("ETag"), etag);
    part().send().await.refused(404, "NoSuchUpload");

    deny(&world, "s3:PutObject", json!({}));
    complete().send().await.refused(403, "AccessDenied");
    world.stop().await;
}
