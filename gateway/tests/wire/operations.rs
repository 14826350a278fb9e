//! Every S3 operation responds as documented in docs/reference/s3.md.

use http::Method;
use minikv_model::auth::principal::Principal;
use minikv_service::tenancy::identity::rights::Rights;

use crate::process::five_nodes;
use crate::wire::world::*;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ExpectedResponse {
    /// It succeeds with this status.
    Done(u16),
    /// 404 with this code: the bucket or object has no such configuration.
    Nothing(&'static str),
    /// 403 with this code.
    Forbidden(&'static str),
    /// 400 NotImplemented; the message names the operation.
    Refused,
    /// Tested elsewhere. Here it only must not return 500.
    Other,
}
use ExpectedResponse::{Done, Forbidden, Nothing, Other, Refused};

const TAGS: &str = "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>";
const CORS: &str = "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>";
const WEBSITE: &str = "<WebsiteConfiguration><IndexDocument><Suffix>index.html</Suffix></IndexDocument></WebsiteConfiguration>";
const SSE: &str = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
const VERSIONS: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
const DELETE: &str = "<Delete><Object><Key>none</Key></Object></Delete>";
const POLICY: &str = r#"{"Version":"2012-10-17","Statement":{"Effect":"Deny","Principal":"*","Action":"s3:PutMetricsConfiguration","Resource":"arn:aws:s3:::bucket"}}"#;
const BLOCK: &str = "<PublicAccessBlockConfiguration><BlockPublicAcls>true</BlockPublicAcls><IgnorePublicAcls>true</IgnorePublicAcls><BlockPublicPolicy>true</BlockPublicPolicy><RestrictPublicBuckets>true</RestrictPublicBuckets></PublicAccessBlockConfiguration>";
const OWNER: &str = "<OwnershipControls><Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule></OwnershipControls>";
const RULES: &str = "<LifecycleConfiguration><Rule><ID>r</ID><Filter/><Status>Enabled</Status><Expiration><Days>9</Days></Expiration></Rule></LifecycleConfiguration>";
const LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
const KEEP: &str = "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2099-01-01T00:00:00.000Z</RetainUntilDate></Retention>";
const HOLD: &str = "<LegalHold><Status>ON</Status></LegalHold>";
const RESTORE: &str = "<RestoreRequest><Days>1</Days></RestoreRequest>";
const FAST: &str = "<AccelerateConfiguration><Status>Enabled</Status></AccelerateConfiguration>";
const PAYER: &str =
    "<RequestPaymentConfiguration><Payer>Requester</Payer></RequestPaymentConfiguration>";
const LOG: &str = "<BucketLoggingStatus><LoggingEnabled><TargetBucket>bucket</TargetBucket><TargetPrefix/></LoggingEnabled></BucketLoggingStatus>";
const EVENTS: &str =
    "<NotificationConfiguration><EventBridgeConfiguration/></NotificationConfiguration>";
const X: &str = "<X/>";

/// Name, request (`{upload}` is an open upload of `up`), body and expected response. The order
/// matters.
#[rustfmt::skip]
const OPERATIONS: [(&str, &str, &str, ExpectedResponse); 112] = [
    ("CreateBucket", "PUT /made", "", Done(200)),
    ("DeleteBucket", "DELETE /made", "", Done(204)),
    ("HeadBucket", "HEAD /bucket", "", Done(200)),
    ("ListBuckets", "GET /", "", Done(200)),
    ("ListDirectoryBuckets", "GET /?x-id=ListDirectoryBuckets", "", Refused),
    ("GetBucketLocation", "GET /bucket?location", "", Done(200)),

    ("GetBucketTagging", "GET /bucket?tagging", "", Nothing("NoSuchTagSet")),
    ("PutBucketTagging", "PUT /bucket?tagging", TAGS, Done(204)),
    ("DeleteBucketTagging", "DELETE /bucket?tagging", "", Done(204)),
    ("GetBucketCors", "GET /bucket?cors", "", Nothing("NoSuchCORSConfiguration")),
    ("PutBucketCors", "PUT /bucket?cors", CORS, Done(200)),
    ("DeleteBucketCors", "DELETE /bucket?cors", "", Done(204)),
    ("GetBucketEncryption", "GET /bucket?encryption", "", Nothing("ServerSideEncryptionConfigurationNotFoundError")),
    ("PutBucketEncryption", "PUT /bucket?encryption", SSE, Done(200)),
    ("DeleteBucketEncryption", "DELETE /bucket?encryption", "", Done(204)),
    ("GetBucketVersioning", "GET /bucket?versioning", "", Done(200)),
    ("PutBucketVersioning", "PUT /bucket?versioning", VERSIONS, Done(200)),

    ("GetBucketAcl", "GET /bucket?acl", "", Done(200)),
    ("PutBucketAcl", "PUT /bucket?acl", "", Done(200)),
    ("GetBucketPolicy", "GET /bucket?policy", "", Nothing("NoSuchBucketPolicy")),
    ("PutBucketPolicy", "PUT /bucket?policy", POLICY, Done(204)),
    ("DeleteBucketPolicy", "DELETE /bucket?policy", "", Done(204)),
    ("GetBucketPolicyStatus", "GET /bucket?policyStatus", "", Nothing("NoSuchBucketPolicy")),
    ("GetPublicAccessBlock", "GET /bucket?publicAccessBlock", "", Nothing("NoSuchPublicAccessBlockConfiguration")),
    ("PutPublicAccessBlock", "PUT /bucket?publicAccessBlock", BLOCK, Done(200)),
    ("DeletePublicAccessBlock", "DELETE /bucket?publicAccessBlock", "", Done(204)),
    ("GetBucketOwnershipControls", "GET /bucket?ownershipControls", "", Done(200)),
    ("PutBucketOwnershipControls", "PUT /bucket?ownershipControls", OWNER, Done(200)),
    ("DeleteBucketOwnershipControls", "DELETE /bucket?ownershipControls", "", Done(204)),
    ("GetBucketAbac", "GET /bucket?abac", "", Refused),
    ("PutBucketAbac", "PUT /bucket?abac", X, Refused),

    ("GetBucketAccelerateConfiguration", "GET /bucket?accelerate", "", Done(200)),
    ("PutBucketAccelerateConfiguration", "PUT /bucket?accelerate", FAST, Refused),
    ("GetBucketRequestPayment", "GET /bucket?requestPayment", "", Done(200)),
    ("PutBucketRequestPayment", "PUT /bucket?requestPayment", PAYER, Refused),
    ("GetBucketLogging", "GET /bucket?logging", "", Done(200)),
    ("PutBucketLogging", "PUT /bucket?logging", LOG, Done(200)),
    ("GetBucketNotificationConfiguration", "GET /bucket?notification", "", Done(200)),
    ("PutBucketNotificationConfiguration", "PUT /bucket?notification", EVENTS, Refused),
    ("GetBucketReplication", "GET /bucket?replication", "", Nothing("ReplicationConfigurationNotFoundError")),
    ("PutBucketReplication", "PUT /bucket?replication", X, Other),
    ("DeleteBucketReplication", "DELETE /bucket?replication", "", Done(204)),
    ("GetBucketWebsite", "GET /bucket?website", "", Nothing("NoSuchWebsiteConfiguration")),
    ("PutBucketWebsite", "PUT /bucket?website", WEBSITE, Done(200)),
    ("DeleteBucketWebsite", "DELETE /bucket?website", "", Done(204)),
    ("GetBucketLifecycleConfiguration", "GET /bucket?lifecycle", "", Nothing("NoSuchLifecycleConfiguration")),
    ("PutBucketLifecycleConfiguration", "PUT /bucket?lifecycle", RULES, Done(200)),
    ("DeleteBucketLifecycle", "DELETE /bucket?lifecycle", "", Done(204)),
    ("GetObjectLockConfiguration", "GET /bucket?object-lock", "", Nothing("ObjectLockConfigurationNotFoundError")),
    ("PutObjectLockConfiguration", "PUT /bucket?object-lock", LOCK, Done(200)),

    ("GetBucketAnalyticsConfiguration", "GET /bucket?analytics&id=1", "", Nothing("NoSuchConfiguration")),
    ("PutBucketAnalyticsConfiguration", "PUT /bucket?analytics&id=1", X, Refused),
    ("DeleteBucketAnalyticsConfiguration", "DELETE /bucket?analytics&id=1", "", Nothing("NoSuchConfiguration")),
    ("ListBucketAnalyticsConfigurations", "GET /bucket?analytics", "", Done(200)),
    ("GetBucketIntelligentTieringConfiguration", "GET /bucket?intelligent-tiering&id=1", "", Nothing("NoSuchConfiguration")),
    ("PutBucketIntelligentTieringConfiguration", "PUT /bucket?intelligent-tiering&id=1", X, Refused),
    ("DeleteBucketIntelligentTieringConfiguration", "DELETE /bucket?intelligent-tiering&id=1", "", Nothing("NoSuchConfiguration")),
    ("ListBucketIntelligentTieringConfigurations", "GET /bucket?intelligent-tiering", "", Done(200)),
    ("GetBucketInventoryConfiguration", "GET /bucket?inventory&id=1", "", Nothing("NoSuchConfiguration")),
    ("PutBucketInventoryConfiguration", "PUT /bucket?inventory&id=1", X, Refused),
    ("DeleteBucketInventoryConfiguration", "DELETE /bucket?inventory&id=1", "", Nothing("NoSuchConfiguration")),
    ("ListBucketInventoryConfigurations", "GET /bucket?inventory", "", Done(200)),
    ("GetBucketMetricsConfiguration", "GET /bucket?metrics&id=1", "", Nothing("NoSuchConfiguration")),
    ("PutBucketMetricsConfiguration", "PUT /bucket?metrics&id=1", X, Refused),
    ("DeleteBucketMetricsConfiguration", "DELETE /bucket?metrics&id=1", "", Nothing("NoSuchConfiguration")),
    ("ListBucketMetricsConfigurations", "GET /bucket?metrics", "", Done(200)),
    ("CreateBucketMetadataConfiguration", "POST /bucket?metadataConfiguration", X, Refused),
    ("GetBucketMetadataConfiguration", "GET /bucket?metadataConfiguration", "", Refused),
    ("DeleteBucketMetadataConfiguration", "DELETE /bucket?metadataConfiguration", "", Refused),
    ("CreateBucketMetadataTableConfiguration", "POST /bucket?metadataTable", X, Refused),
    ("GetBucketMetadataTableConfiguration", "GET /bucket?metadataTable", "", Refused),
    ("DeleteBucketMetadataTableConfiguration", "DELETE /bucket?metadataTable", "", Refused),
    ("UpdateBucketMetadataInventoryTableConfiguration", "PUT /bucket?metadataInventoryTable", X, Refused),
    ("UpdateBucketMetadataJournalTableConfiguration", "PUT /bucket?metadataJournalTable", X, Refused),
    ("CreateSession", "GET /bucket?session", "", Refused),

    ("PutObject", "PUT /bucket/key", "hello", Done(200)),
    ("GetObject", "GET /bucket/key", "", Done(200)),
    ("HeadObject", "HEAD /bucket/key", "", Done(200)),
    ("GetObjectAttributes", "GET /bucket/key?attributes", "", Done(200)),
    ("CopyObject", "PUT /bucket/copy", "", Done(200)),
    ("PutObjectTagging", "PUT /bucket/key?tagging", TAGS, Done(200)),
    ("GetObjectTagging", "GET /bucket/key?tagging", "", Done(200)),
    ("DeleteObjectTagging", "DELETE /bucket/key?tagging", "", Done(204)),
    ("GetObjectAcl", "GET /bucket/key?acl", "", Done(200)),
    ("PutObjectAcl", "PUT /bucket/key?acl", "", Done(200)),
    ("GetObjectRetention", "GET /bucket/key?retention", "", Nothing("NoSuchObjectLockConfiguration")),
    ("PutObjectRetention", "PUT /bucket/key?retention", KEEP, Done(200)),
    ("GetObjectLegalHold", "GET /bucket/key?legal-hold", "", Nothing("NoSuchObjectLockConfiguration")),
    ("PutObjectLegalHold", "PUT /bucket/key?legal-hold", HOLD, Done(200)),
    ("GetObjectTorrent", "GET /bucket/key?torrent", "", Refused),
    ("RestoreObject", "POST /bucket/key?restore", RESTORE, Forbidden("InvalidObjectState")),
    ("SelectObjectContent", "POST /bucket/key?select&select-type=2", X, Refused),
    ("RenameObject", "PUT /bucket/new?renameObject", "", Refused),
    ("UpdateObjectEncryption", "PUT /bucket/key?encryption", X, Refused),
    ("WriteGetObjectResponse", "POST /WriteGetObjectResponse", "", Refused),
    ("ListObjects", "GET /bucket", "", Done(200)),
    ("ListObjectsV2", "GET /bucket?list-type=2", "", Done(200)),
    ("ListObjectVersions", "GET /bucket?versions", "", Done(200)),

    ("CreateMultipartUpload", "POST /bucket/other?uploads", "", Done(200)),
    ("ListMultipartUploads", "GET /bucket?uploads", "", Done(200)),
    ("UploadPart", "PUT /bucket/up?uploadId={upload}&partNumber=1", "part", Done(200)),
    ("UploadPartCopy", "PUT /bucket/up?uploadId={upload}&partNumber=2", "", Done(200)),
    ("ListParts", "GET /bucket/up?uploadId={upload}", "", Done(200)),
    ("CompleteMultipartUpload", "POST /bucket/up?uploadId={upload}", "{list}", Done(200)),
    ("AbortMultipartUpload", "DELETE /bucket/up?uploadId={second}", "", Done(204)),

    ("DeleteObjects", "POST /bucket?delete", DELETE, Done(200)),
    ("DeleteObject", "DELETE /bucket/key", "", Done(204)),
    // Old names for the same requests.
    ("GetBucketLifecycle", "GET /bucket?lifecycle", "", Nothing("NoSuchLifecycleConfiguration")),
    ("PutBucketLifecycle", "PUT /bucket?lifecycle", RULES, Done(200)),
    ("GetBucketNotification", "GET /bucket?notification", "", Done(200)),
    ("PutBucketNotification", "PUT /bucket?notification", EVENTS, Refused),
    // POST with a policy is tested in `forms`.
    ("PostObject", "POST /bucket", "", Other),
];

/// The request of a row of `OPERATIONS`, for a test that expects it to change nothing.
fn sample_call<'a>(
    world: &'a World,
    name: &str,
    request: &str,
    body: &str,
    upload: &str,
) -> Call<'a> {
    let (method, uri) = request.split_once(' ').unwrap();
    let uri = uri.replace("{upload}", upload).replace("{second}", upload);
    let mut call = world.request(method.parse().unwrap(), &uri);
    if !body.is_empty() {
        let list = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>x</ETag></Part></CompleteMultipartUpload>";
        call = call.body(body.replace("{list}", list));
    }
    match name {
        "CopyObject" | "UploadPartCopy" => call.with("x-amz-copy-source", "/bucket/key"),
        "GetObjectAttributes" => call.with("x-amz-object-attributes", "ETag"),
        "PutBucketAcl" | "PutObjectAcl" => call.with("x-amz-acl", "private"),
        _ => call,
    }
}

/// No operation is left open by accident: a user of another tenant and an anonymous user are denied
/// on every call.
#[tokio::test(flavor = "multi_thread")]
async fn every_operation_denies_other_tenants_and_anonymous_users() {
    let world = World::with_bucket().await;
    world.store("/bucket/key", "x").await;
    let upload = world
        .post("/bucket/up?uploads")
        .send()
        .await
        .one("UploadId");
    let tenant = world.tenant("strangers").await;
    let stranger = Principal::user("STRANGER", tenant, "stranger");
    world.keys.put("STRANGER", "a-strangers-secret", stranger);
    for (name, request, body, answer) in OPERATIONS {
        if matches!(answer, Refused | Other) {
            continue;
        }
        let call = || sample_call(&world, name, request, body, &upload);
        let anonymous = call().payload(Payload::Anonymous).send().await;
        let stranger = call().by(("STRANGER", "a-strangers-secret")).send().await;
        // These calls concern the caller's own buckets.
        let is_own = ["ListBuckets", "CreateBucket", "DeleteBucket"].contains(&name);
        for (who, reply) in [("an anonymous user", anonymous), ("a stranger", stranger)] {
            if who == "a stranger" && is_own {
                continue;
            }
            let said = format!("{name} by {who}: {} {}", reply.status, reply.text());
            match name {
                // Authorized per key. The response itself always succeeds.
                "DeleteObjects" => assert_eq!(reply.one("Code"), "AccessDenied", "{said}"),
                _ => assert_eq!(reply.status, 403, "{said}"),
            }
        }
    }
    assert_eq!(world.get("/bucket/key").send().await.text(), "x");
    assert_eq!(world.get("/bucket?tagging").send().await.status, 404);
    world.stop().await;
}

/// The bucket is public, so only the suspension denies the requests of others.
#[tokio::test(flavor = "multi_thread")]
async fn every_operation_follows_the_suspension_of_the_bucket_owner() {
    if five_nodes::skips("a gateway cannot suspend a tenant") {
        return;
    }
    const ACME: (&str, &str) = ("ACME", "the-owners-secret");
    const BOLT: (&str, &str) = ("BOLT", "a-strangers-secret");
    let world = World::start().await;
    for (name, (key, secret)) in [("acme", ACME), ("bolt", BOLT)] {
        let admin = Principal::tenant_admin(key, world.tenant(name).await);
        world.keys.put(key, secret, admin);
    }
    let public = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":["arn:aws:s3:::bucket","arn:aws:s3:::bucket/*"]}}"#;
    for call in [
        world.put("/made"),
        world.put("/bucket"),
        world.put("/bucket?policy").body(public),
        world.put("/bucket/key").body("x"),
    ] {
        let reply = call.by(ACME).send().await;
        assert!(reply.status < 300, "{}", reply.text());
    }
    let upload = world.post("/bucket/up?uploads").by(ACME).send().await;
    let upload = upload.one("UploadId");
    let root = Principal::root(ACCESS_KEY);
    let by = Rights {
        principal: &root,
        all_tenants: true,
    };
    let identities = world.ops.identities();
    for (name, request, body, answer) in OPERATIONS {
        if matches!(answer, Refused | Other) {
            continue;
        }
        let is_read = request.starts_with("GET") || request.starts_with("HEAD");
        let has_bucket = request.contains("/bucket");
        let send = async |who: &str| {
            let call = sample_call(&world, name, request, body, &upload);
            let call = match who {
                "owner" => call.by(ACME),
                "stranger" => call.by(BOLT),
                _ => call.payload(Payload::Anonymous),
            };
            call.send().await
        };
        for read_only in [false, true] {
            let suspended = identities.suspend_tenant(by, "acme", read_only);
            suspended.await.unwrap();
            for who in ["owner", "stranger", "anonymous"] {
                if who != "owner" && !has_bucket {
                    continue;
                }
                let reply = send(who).await;
                let said = format!("{name}, {who}, read-only {read_only}: {}", reply.text());
                if read_only && is_read {
                    assert!(reply.code() != "AccountProblem", "{said}");
                    assert!(who != "owner" || reply.status != 403, "{said}");
                } else if who == "owner" || name.ends_with("Object") {
                    assert_eq!(reply.status, 403, "{said}");
                    let is_named = reply.one("Message").contains("is suspended");
                    assert!(is_named || request.starts_with("HEAD"), "{said}");
                } else {
                    // No policy can give some actions to another tenant.
                    assert!([403, 405].contains(&reply.status), "{said}");
                }
            }
        }
    }
    world.store("/bucket/by-root", "x").await;
    identities.resume_tenant(by, "acme").await.unwrap();
    let anonymous = world.put("/bucket/new").payload(Payload::Anonymous);
    assert_eq!(anonymous.body("x").send().await.status, 200);
    assert_eq!(world.get("/bucket/key").by(ACME).send().await.text(), "x");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_s3_operation_responds_as_documented() {
    let world = World::with_bucket().await;
    let documented = include_str!("../../../docs/reference/s3.md");
    let mut uploads = Vec::new();
    for _ in 0..2 {
        let begun = world.post("/bucket/up?uploads").send().await;
        uploads.push(begun.one("UploadId"));
    }
    let list = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part></CompleteMultipartUpload>",
        md5_hex(b"part")
    );
    for (name, request, body, answer) in OPERATIONS {
        let (method, uri) = request.split_once(' ').unwrap();
        let uri = uri
            .replace("{upload}", &uploads[0])
            .replace("{second}", &uploads[1]);
        let method: Method = method.parse().unwrap();
        let mut call = world.request(method, &uri);
        if !body.is_empty() {
            call = call.body(body.replace("{list}", &list));
        }
        call = match name {
            "CopyObject" | "UploadPartCopy" => call.with("x-amz-copy-source", "/bucket/key"),
            "GetObjectAttributes" => call.with("x-amz-object-attributes", "ETag"),
            "PutBucketAcl" | "PutObjectAcl" => call.with("x-amz-acl", "private"),
            "WriteGetObjectResponse" => call
                .with("x-amz-request-route", "r")
                .with("x-amz-request-token", "t"),
            _ => call,
        };
        let reply = call.send().await;
        let said = format!("{name}: {} {}", reply.status, reply.text());
        match answer {
            Done(status) => assert_eq!(reply.status, status, "{said}"),
            Nothing(code) => assert_eq!((reply.status, reply.code().as_str()), (404, code)),
            Forbidden(code) => assert_eq!((reply.status, reply.code().as_str()), (403, code)),
            Refused => {
                assert_eq!(
                    (reply.status, reply.code().as_str()),
                    (
                        if name == "RenameObject" { 501 } else { 400 },
                        "NotImplemented"
                    ),
                    "{said}"
                );
                let named = name.trim_end_matches("Configuration");
                assert!(reply.one("Message").contains(named), "{said}");
            }
            Other => assert!(reply.status != 500, "{said}"),
        }
        let first_form = matches!(name, "GetBucketNotification" | "PutBucketLifecycle");
        if let (Done(_), false) = (answer, first_form) {
            assert_eq!(reply.api, name);
        }
        assert!(
            documented.contains(name),
            "docs/reference/s3.md does not mention {name}"
        );
    }
    world.stop().await;
}
