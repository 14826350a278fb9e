//! Browser forms: POST Object with a policy.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use minikv_base::env::clock;
use minikv_model::auth::signature_v2::V2Signature;
use minikv_model::auth::signature_v4::{SigningKey, SigningScope};
use minikv_model::object::dates;
use minikv_s3::service::S3Options;

use super::world::*;

const DAY: &str = "2099-01-01T00:00:00.000Z";

/// A form that has not been sent yet.
struct Form {
    fields: Vec<(String, String)>,
    file: Vec<u8>,
}

impl Form {
    /// Signs these conditions as root. Conditions for the signature fields are added.
    fn signed(conditions: &str, fields: &[(&str, &str)]) -> Form {
        Form::signed_until(DAY, conditions, fields)
    }

    fn signed_until(end: &str, conditions: &str, fields: &[(&str, &str)]) -> Form {
        let amz_date = dates::amz_date(clock::wall_ms() / 1_000);
        let scope = SigningScope {
            date: amz_date[..8].to_owned(),
            region: "auto".to_owned(),
            service: "s3".to_owned(),
        };
        let credential = format!("{ACCESS_KEY}/{}", scope.text());
        let policy = format!(
            "{{\"expiration\":\"{end}\",\"conditions\":[{conditions}{{\"bucket\":\"bucket\"}},{{\"x-amz-algorithm\":\"AWS4-HMAC-SHA256\"}},{{\"x-amz-credential\":\"{credential}\"}},{{\"x-amz-date\":\"{amz_date}\"}}]}}"
        );
        let policy = BASE64.encode(policy);
        let signature = SigningKey::derive(SECRET_KEY, &scope).sign_policy(&policy);
        let mut all: Vec<(String, String)> = fields
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        for (name, value) in [
            ("policy", policy.as_str()),
            ("X-Amz-Algorithm", "AWS4-HMAC-SHA256"),
            ("X-Amz-Credential", &credential),
            ("X-Amz-Date", &amz_date),
            ("X-Amz-Signature", signature.as_str()),
        ] {
            all.push((name.to_owned(), value.to_owned()));
        }
        Form {
            fields: all,
            file: b"picture".to_vec(),
        }
    }

    /// Signs a form with Signature Version 2, as boto3 does by default.
    fn signed_by_v2(conditions: &str, fields: &[(&str, &str)]) -> Form {
        let policy = format!(
            "{{\"expiration\":\"{DAY}\",\"conditions\":[{conditions}{{\"bucket\":\"bucket\"}}]}}"
        );
        let policy = BASE64.encode(policy);
        let signature = V2Signature::of(SECRET_KEY, policy.as_bytes());
        let of_signature = [
            ("AWSAccessKeyId", ACCESS_KEY),
            ("policy", &policy),
            ("signature", signature.as_str()),
        ];
        let all = fields.iter().copied().chain(of_signature);
        Form {
            fields: all
                .map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
            file: b"picture".to_vec(),
        }
    }

    fn file(mut self, file: impl Into<Vec<u8>>) -> Form {
        self.file = file.into();
        self
    }

    fn set(mut self, name: &str, value: &str) -> Form {
        self.fields.retain(|(there, _)| there != name);
        self.fields.push((name.to_owned(), value.to_owned()));
        self
    }

    fn without(mut self, name: &str) -> Form {
        self.fields.retain(|(there, _)| there != name);
        self
    }

    async fn post(self, world: &World) -> Reply {
        self.post_to(world, "/bucket").await
    }

    async fn post_to(self, world: &World, uri: &str) -> Reply {
        self.request(world, uri).send().await
    }

    fn request<'a>(self, world: &'a World, uri: &str) -> Call<'a> {
        let mut body = Vec::new();
        for (name, value) in &self.fields {
            body.extend_from_slice(
                format!(
                    "--X\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n"
                )
                .as_bytes(),
            );
        }
        body.extend_from_slice(b"--X\r\nContent-Disposition: form-data; name=\"file\"; filename=\"C:\\dir\\cat.png\"\r\nContent-Type: image/png\r\n\r\n");
        body.extend_from_slice(&self.file);
        body.extend_from_slice(b"\r\n--X--\r\n");
        world
            .post(uri)
            .with("content-type", "multipart/form-data; boundary=X")
            .pieces(body, 10_000)
            .payload(Payload::Anonymous)
    }
}

const KEY: &str = "[\"starts-with\",\"$key\",\"up/\"],";

/// Visitors of a page with a signed policy can upload what the policy allows.
#[tokio::test(flavor = "multi_thread")]
async fn form_with_a_policy_creates_an_object() {
    let world = World::with_bucket().await;
    let conditions = format!(
        "{KEY}[\"starts-with\",\"$Content-Type\",\"image/\"],{{\"x-amz-meta-a\":\"b\"}},[\"content-length-range\",1,9000000],"
    );
    let file = noise(3 << 20);
    let fields = [
        ("key", "up/${filename}"),
        ("Content-Type", "image/png"),
        ("x-amz-meta-a", "b"),
        ("x-ignore-this", "x"),
    ];
    let reply = Form::signed(&conditions, &fields)
        .file(file.clone())
        .post(&world)
        .await;
    assert_eq!(
        (reply.status, reply.body.len(), reply.api),
        (204, 0, "PostObject"),
        "{}",
        reply.text()
    );
    assert_eq!(reply.header("etag"), format!("\"{}\"", md5_hex(&file)));
    assert_eq!(
        reply.header("location"),
        "http://127.0.0.1:9000/bucket/up/cat.png"
    );
    let got = world.get("/bucket/up/cat.png").send().await;
    assert_eq!(
        (
            got.body,
            got.headers["content-type"].as_bytes(),
            got.headers["x-amz-meta-a"].as_bytes()
        ),
        (file, b"image/png".as_slice(), b"b".as_slice())
    );
    world.stop().await;
}

/// Form fields select the response.
#[tokio::test(flavor = "multi_thread")]
async fn form_selects_success_status_or_redirect() {
    let world = World::with_bucket().await;
    let status = |status: &'static str| {
        Form::signed(
            &format!("{KEY}[\"starts-with\",\"$success_action_status\",\"\"],"),
            &[("key", "up/a&b"), ("success_action_status", status)],
        )
    };
    let created = status("201").post(&world).await;
    assert_eq!(created.status, 201);
    assert_eq!(
        (
            created.one("Bucket"),
            created.one("Key"),
            created.one("ETag")
        ),
        (
            "bucket".into(),
            "up/a&b".into(),
            format!("\"{}\"", md5_hex(b"picture"))
        )
    );
    assert_eq!(
        created.one("Location"),
        "http://127.0.0.1:9000/bucket/up/a%26b"
    );
    assert_eq!(status("200").post(&world).await.status, 200);
    assert_eq!(status("404").post(&world).await.status, 204);
    let redirect = Form::signed(
        &format!("{KEY}[\"starts-with\",\"$success_action_redirect\",\"\"],"),
        &[
            ("key", "up/c"),
            ("success_action_redirect", "https://page.test/done?x=1"),
        ],
    );
    let seen = redirect.post(&world).await;
    assert_eq!(seen.status, 303);
    assert_eq!(
        seen.header("location"),
        format!(
            "https://page.test/done?x=1&bucket=bucket&key=up%2Fc&etag=%22{}%22",
            md5_hex(b"picture")
        )
    );
    world.stop().await;
}

/// An upload that violates the policy is rejected and stores nothing.
#[tokio::test(flavor = "multi_thread")]
async fn form_that_violates_its_policy_is_rejected() {
    let world = World::with_bucket().await;
    let range = format!("{KEY}[\"content-length-range\",5,10],");
    let form = |conditions: &str| Form::signed(conditions, &[("key", "up/k")]);
    form(KEY)
        .set("key", "elsewhere")
        .post(&world)
        .await
        .refused(403, "AccessDenied");
    form(KEY)
        .set("x-amz-meta-extra", "1")
        .post(&world)
        .await
        .refused(403, "AccessDenied");
    form(KEY)
        .set("Content-Type", "text/html")
        .post(&world)
        .await
        .refused(403, "AccessDenied");
    form(&format!("{KEY}{{\"x-amz-meta-a\":\"b\"}},"))
        .post(&world)
        .await
        .refused(403, "AccessDenied");
    Form::signed_until("2026-01-01T00:00:00Z", KEY, &[("key", "up/k")])
        .post(&world)
        .await
        .refused(403, "AccessDenied");
    form(&range)
        .file(b"1234".as_slice())
        .post(&world)
        .await
        .refused(400, "EntityTooSmall");
    form(&range)
        .file(noise(200_000).to_vec())
        .post(&world)
        .await
        .refused(400, "EntityTooLarge");
    form(&format!("{KEY}[\"content-length-range\",5],"))
        .post(&world)
        .await
        .refused(400, "InvalidPolicyDocument");
    form(KEY)
        .without("key")
        .post(&world)
        .await
        .refused(400, "InvalidArgument");
    form(KEY)
        .without("policy")
        .post(&world)
        .await
        .refused(403, "AccessDenied");
    form(KEY)
        .without("X-Amz-Signature")
        .post(&world)
        .await
        .refused(400, "InvalidArgument");
    form(KEY)
        .without("X-Amz-Date")
        .post(&world)
        .await
        .refused(400, "InvalidArgument");
    form(KEY)
        .set("X-Amz-Signature", &"0".repeat(64))
        .post(&world)
        .await
        .refused(403, "SignatureDoesNotMatch");
    form(KEY)
        .set("AWSAccessKeyId", ACCESS_KEY)
        .post(&world)
        .await
        .refused(400, "InvalidArgument");
    form(KEY)
        .set(
            "X-Amz-Credential",
            "NOBODY/20260101/us-east-1/s3/aws4_request",
        )
        .post(&world)
        .await
        .refused(400, "InvalidArgument");
    form(KEY)
        .post_to(&world, "/other-bucket")
        .await
        .refused(403, "AccessDenied");
    form(KEY)
        .post_to(&world, "/bucket/key")
        .await
        .refused(405, "MethodNotAllowed");
    let sum = |value: &str| {
        Form::signed(
            &format!("{KEY}[\"starts-with\",\"$x-amz-checksum-crc32\",\"\"],"),
            &[("key", "up/k"), ("x-amz-checksum-crc32", value)],
        )
    };
    sum("AAAAAA==").post(&world).await.refused(400, "BadDigest");
    let acl = Form::signed(
        &format!("{KEY}{{\"acl\":\"public-read\"}},"),
        &[("key", "up/k"), ("acl", "public-read")],
    );
    acl.post(&world)
        .await
        .refused(400, "AccessControlListNotSupported");
    world.expect_absent("/bucket/up/k").await;
    for algorithm in minikv_model::object::checksum::Algorithm::ALL {
        let right = checksum(algorithm, b"picture");
        let form = Form::signed(
            &format!("{KEY}[\"starts-with\",\"${}\",\"\"],", algorithm.header()),
            &[("key", "up/k"), (algorithm.header(), &right)],
        );
        assert_eq!(form.post(&world).await.status, 204, "{algorithm:?}");
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn form_signed_with_version_2_creates_an_object() {
    let world = World::with_bucket().await;
    let form = || Form::signed_by_v2(KEY, &[("key", "up/k")]);
    let wrong = form().set("signature", "c2lnbmF0dXJl").post(&world).await;
    wrong.refused(403, "SignatureDoesNotMatch");
    let elsewhere = form().set("key", "elsewhere").post(&world).await;
    elsewhere.refused(403, "AccessDenied");
    let locked = form().set("x-amz-object-lock-mode", "COMPLIANCE");
    locked.post(&world).await.refused(403, "AccessDenied");
    let half = form().without("signature").post(&world).await;
    half.refused(400, "InvalidArgument");
    world.expect_absent("/bucket/up/k").await;
    let good = form().post(&world).await;
    assert_eq!(good.status, 204, "{}", good.text());
    assert_eq!(world.get("/bucket/up/k").send().await.text(), "picture");
    world.stop().await;

    let options = S3Options {
        signature_v2: false,
        ..S3Options::default()
    };
    let without = World::set_up(None, options).await;
    let refused = form().post(&without).await;
    refused.refused(400, "InvalidRequest");
    assert!(refused.text().contains("signature-v2 = false"));
    without.stop().await;
}

/// Templates emit fields without a value. They are ignored, and the policy need not list them.
#[tokio::test(flavor = "multi_thread")]
async fn empty_form_fields_are_ignored() {
    let world = World::with_bucket().await;
    let mut form = Form::signed(KEY, &[("key", "up/k")]);
    for name in [
        "acl",
        "tagging",
        "success_action_redirect",
        "success_action_status",
        "x-amz-security-token",
        "Content-Type",
        "AWSAccessKeyId",
    ] {
        form = form.set(name, "");
    }
    let good = form.post(&world).await;
    assert_eq!(good.status, 204, "{}", good.text());
    for name in ["key", "x-amz-object-lock-mode"] {
        let form = Form::signed(KEY, &[("key", "up/k")]).set(name, "");
        let refused = form.post(&world).await;
        refused.refused(400, "InvalidArgument");
        assert_eq!(refused.one("ArgumentName"), name);
    }
    world.stop().await;
}

/// Covers a body that is not a form, and a truncated one.
#[tokio::test(flavor = "multi_thread")]
async fn truncated_form_stores_nothing() {
    let world = World::with_bucket().await;
    let post = |kind: &str, body: &[u8]| {
        world
            .post("/bucket")
            .with("content-type", kind)
            .body(body.to_vec())
            .payload(Payload::Anonymous)
    };
    post("multipart/form-data", b"x")
        .send()
        .await
        .refused(400, "MalformedPOSTRequest");
    post("Multipart/Form-Data; boundary=X", b"no form")
        .send()
        .await
        .refused(400, "MalformedPOSTRequest");
    post("multipart/form-data; boundary=X", b"--X--")
        .send()
        .await
        .refused(400, "InvalidArgument");
    let long = format!(
        "--X\r\nContent-Disposition: form-data; name=\"key\"\r\n\r\n{}",
        "k".repeat(30_000)
    );
    post("multipart/form-data; boundary=X", long.as_bytes())
        .send()
        .await
        .refused(400, "MaxPostPreDataLengthExceededError");
    world.stop().await;
}

/// The policy can set a retention.
#[tokio::test(flavor = "multi_thread")]
async fn form_can_set_object_lock() {
    let world = World::with_bucket().await;
    let md5 = crate::wire::world::md5_base64(b"picture");
    let date = "2099-01-01T00:00:00.000Z";
    let fields = [
        ("x-amz-object-lock-mode", "GOVERNANCE"),
        ("x-amz-object-lock-retain-until-date", date),
        ("content-md5", md5.as_str()),
    ];
    let allowed: String = fields
        .iter()
        .map(|(name, value)| format!("{{\"{name}\":\"{value}\"}},"))
        .collect();
    let mut all = vec![("key", "up/k")];
    all.extend(fields);
    let form = Form::signed(&format!("{KEY}{allowed}"), &all);
    form.post(&world).await.refused(400, "InvalidRequest");
    world.expect_absent("/bucket/up/k").await;
    world.versioning("Enabled").await;
    let enable = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
    let enabled = world.put("/bucket?object-lock").body(enable).send().await;
    assert_eq!(enabled.status, 200, "{}", enabled.text());
    let reply = Form::signed(&format!("{KEY}{allowed}"), &all)
        .post(&world)
        .await;
    assert_eq!(reply.status, 204, "{}", reply.text());
    let head = world.head("/bucket/up/k").send().await;
    assert_eq!(head.header("x-amz-object-lock-mode"), "GOVERNANCE");
    assert_eq!(head.header("x-amz-object-lock-retain-until-date"), date);
    world.stop().await;
}

/// Tags in a form are set on the object. Invalid tags are rejected, and nothing is stored.
#[tokio::test(flavor = "multi_thread")]
async fn form_can_tag_its_object() {
    let world = World::with_bucket().await;
    let conditions = format!("{KEY}[\"starts-with\",\"$tagging\",\"\"],");
    let form = |tagging: &str| Form::signed(&conditions, &[("key", "up/a"), ("tagging", tagging)]);
    for (bad, code) in [
        ("<Tagging><TagSet><Tag><Key>k</Key>", "MalformedXML"),
        ("k=v", "MalformedXML"),
        (
            "<Tagging><TagSet><Tag><Key>aws:k</Key><Value>v</Value></Tag></TagSet></Tagging>",
            "InvalidTag",
        ),
        (
            "<Tagging><TagSet><Tag><Key>k</Key><Value>1</Value></Tag><Tag><Key>k</Key><Value>2</Value></Tag></TagSet></Tagging>",
            "InvalidTag",
        ),
    ] {
        form(bad).post(&world).await.refused(400, code);
        world.expect_absent("/bucket/up/a").await;
    }
    let tagging = "<Tagging><TagSet><Tag><Key>one + two</Key><Value>a+b=c/ä</Value></Tag><Tag><Key>x</Key><Value></Value></Tag></TagSet></Tagging>";
    assert_eq!(form(tagging).post(&world).await.status, 204);
    let tags = world.get("/bucket/up/a?tagging").send().await;
    assert_eq!(
        (tags.all("Key"), tags.all("Value")),
        (
            vec!["one + two".to_owned(), "x".to_owned()],
            vec!["a+b=c/ä".to_owned(), String::new()]
        )
    );
    assert_eq!(form(" ").post(&world).await.status, 204);
    assert!(
        world
            .get("/bucket/up/a?tagging")
            .send()
            .await
            .all("Key")
            .is_empty()
    );
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn form_without_credentials_is_an_anonymous_upload() {
    let world = World::with_bucket().await;
    let anonymous = |key: &str| Form {
        fields: vec![("key".to_owned(), key.to_owned())],
        file: b"picture".to_vec(),
    };
    anonymous("up/a")
        .post(&world)
        .await
        .refused(403, "AccessDenied");
    let policy = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:PutObject","Resource":"arn:aws:s3:::bucket/up/*"}}"#;
    assert_eq!(
        world.put("/bucket?policy").body(policy).send().await.status,
        204
    );
    assert_eq!(anonymous("up/a").post(&world).await.status, 204);
    assert_eq!(world.get("/bucket/up/a").send().await.text(), "picture");
    anonymous("elsewhere")
        .post(&world)
        .await
        .refused(403, "AccessDenied");
    for credential in ["AWSAccessKeyId", "X-Amz-Credential", "X-Amz-Signature"] {
        let without_policy = anonymous("up/b").set(credential, ACCESS_KEY);
        without_policy
            .post(&world)
            .await
            .refused(403, "AccessDenied");
    }
    let fan_out = anonymous("up/b").set("x-minio-fanout-list", "{}");
    fan_out.post(&world).await.refused(400, "NotImplemented");

    let from = |origin| {
        anonymous("up/b")
            .request(&world, "/bucket")
            .with("origin", origin)
    };
    from("https://app.example")
        .send()
        .await
        .refused(403, "AccessDenied");
    let cors = "<CORSConfiguration><CORSRule><AllowedOrigin>https://app.example</AllowedOrigin><AllowedMethod>POST</AllowedMethod></CORSRule></CORSConfiguration>";
    world.store("/bucket?cors", cors).await;
    for other in ["https://other.example", "null"] {
        from(other).send().await.refused(403, "AccessDenied");
    }
    world.expect_absent("/bucket/up/b").await;
    assert_eq!(from("https://app.example").send().await.status, 204);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn form_key_loses_its_leading_slash_with_the_setting() {
    let world = World::with_bucket().await;
    world.ops.set_strips_leading_slashes(true);
    let form = Form::signed("{\"key\":\"/up/a\"},", &[("key", "/up/a")]);
    assert_eq!(form.post(&world).await.status, 204);
    assert_eq!(world.get("/bucket").send().await.all("Key"), ["up/a"]);
    world.stop().await;
}
