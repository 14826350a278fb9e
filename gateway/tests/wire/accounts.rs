//! Calls to other AWS APIs that Terraform makes for a bucket: caller identity (STS) and tags by ARN
//! (S3 Control).

use http::{HeaderMap, HeaderValue, Method, Request};
use minikv_base::env::clock;
use minikv_model::auth::canonical::CanonicalRequest;
use minikv_model::auth::signature_v4::{SigningKey, SigningScope};
use minikv_model::object::dates;
use minikv_model::object::etag::hex;
use sha2::{Digest, Sha256};

use crate::wire::client::{Reply, send};
use crate::wire::world::{ACCESS_KEY, SECRET_KEY, World};

async fn sts(world: &World, action: &str, secret: &str, body_sent: Option<&str>) -> Reply {
    let body = format!("Action={action}&Version=2011-06-15");
    send_to_sts(world, &body, (ACCESS_KEY, secret), None, body_sent).await
}

/// Signed as for every service except S3: without a header for the body hash. `token`: the session
/// token of temporary credentials.
pub async fn send_to_sts(
    world: &World,
    body: &str,
    (access_key, secret): (&str, &str),
    token: Option<&str>,
    body_sent: Option<&str>,
) -> Reply {
    let date = dates::amz_date(clock::wall_ms() / 1_000);
    let scope = SigningScope {
        date: date[..8].to_owned(),
        region: "eu-central-1".to_owned(),
        service: "sts".to_owned(),
    };
    let mut headers = HeaderMap::new();
    for (name, value) in [
        (
            "content-type",
            "application/x-www-form-urlencoded; charset=utf-8",
        ),
        ("host", "127.0.0.1:9000"),
        ("x-amz-date", &date),
    ] {
        headers.insert(name, HeaderValue::try_from(value).unwrap());
    }
    let mut signed_headers = "content-type;host;x-amz-date".to_owned();
    if let Some(token) = token {
        headers.insert("x-amz-security-token", token.parse().unwrap());
        signed_headers.push_str(";x-amz-security-token");
    }
    let canonical = CanonicalRequest {
        method: &Method::POST,
        path: "/",
        query: "",
        headers: &headers,
        signed_headers: &signed_headers,
        keeps_tabs: true,
        payload: &hex(&Sha256::digest(body)),
    };
    let key = SigningKey::derive(secret, &scope);
    let signature = key.sign_request(&date, &scope, &canonical.hash().unwrap());
    let authorization = format!(
        "AWS4-HMAC-SHA256 Credential={access_key}/{}, SignedHeaders={signed_headers}, Signature={}",
        scope.text(),
        signature.as_str()
    );
    headers.insert("authorization", authorization.parse().unwrap());
    let mut request = Request::new(());
    *request.method_mut() = Method::POST;
    *request.headers_mut() = headers;
    let body = body_sent.unwrap_or(body).to_owned();
    send(world, request, vec![body.into()]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn get_caller_identity_returns_the_account() {
    let world = World::start().await;
    let reply = sts(&world, "GetCallerIdentity", SECRET_KEY, None).await;
    assert_eq!(reply.status, 200, "{}", reply.text());
    assert_eq!(reply.one("Account"), "000000000001");
    assert_eq!(reply.one("Arn"), "arn:aws:iam::000000000001:root");
    let wrong_key = sts(&world, "GetCallerIdentity", "another", None).await;
    let changed = Some("Action=GetCallerIdentity&Version=2011-06-15&x=1");
    let changed = sts(&world, "GetCallerIdentity", SECRET_KEY, changed).await;
    for refused in [wrong_key, changed] {
        refused_by(&refused, 403, "SignatureDoesNotMatch");
        assert!(!refused.text().contains("000000000001"));
    }
    let other = sts(&world, "GetFederationToken", SECRET_KEY, None).await;
    refused_by(&other, 400, "NotImplemented");
    assert!(other.text().contains("GetFederationToken"));
    world.stop().await;
}

/// The error is one level deeper than in S3.
pub fn refused_by(reply: &Reply, status: u16, code: &str) {
    assert_eq!(
        (reply.status, reply.code().as_str()),
        (status, code),
        "{}",
        reply.text()
    );
    assert!(
        reply.text().contains("<ErrorResponse><Error>"),
        "{}",
        reply.text()
    );
}

/// The tags by ARN are the same as those of GetBucketTagging, whichever host the SDK uses.
#[tokio::test(flavor = "multi_thread")]
async fn bucket_tags_are_read_and_changed_by_arn() {
    let world = World::with_bucket().await;
    let arn = "/v20180820/tags/arn%3Aaws%3As3%3A%3A%3Abucket";
    let call = |method: Method, uri: &str, host: &str| {
        let call = world.request(method, uri).with("host", host);
        call.with("x-amz-account-id", "000000000001")
    };
    let tag = |key: &str, value: &str| {
        let tag = format!("<Tag><Key>{key}</Key><Value>{value}</Value></Tag>");
        let namespace = "xmlns=\"http://awss3control.amazonaws.com/doc/2018-08-20/\"";
        format!("<TagResourceRequest {namespace}><Tags>{tag}</Tags></TagResourceRequest>")
    };
    for host in ["000000000001.127.0.0.1:9000", "000000000001.s3.test"] {
        let none = call(Method::GET, arn, host).send().await;
        assert_eq!(
            (none.status, none.all("Key").len()),
            (200, 0),
            "{}",
            none.text()
        );
        for (key, value) in [("team", "one"), ("env", "dev"), ("team", "two")] {
            let done = call(Method::POST, arn, host)
                .body(tag(key, value))
                .send()
                .await;
            assert_eq!((done.status, done.text().as_str()), (204, ""));
        }
        let tags = call(Method::GET, arn, host).send().await;
        assert_eq!(
            (tags.all("Key"), tags.all("Value")),
            (
                vec!["env".into(), "team".into()],
                vec!["dev".into(), "two".into()]
            )
        );
        let same = world.get("/bucket?tagging").send().await;
        assert_eq!(same.all("Value"), tags.all("Value"));
        let gone = call(
            Method::DELETE,
            &format!("{arn}?tagKeys=team&tagKeys=env"),
            host,
        );
        assert_eq!(gone.send().await.status, 204);
    }
    let nowhere = arn.replace("bucket", "nowhere");
    let nowhere = call(Method::GET, &nowhere, "127.0.0.1:9000").send().await;
    refused_by(&nowhere, 404, "NoSuchBucket");
    let other = call(Method::GET, "/v20180820/accesspoint", "127.0.0.1:9000");
    refused_by(&other.send().await, 400, "NotImplemented");
    world.stop().await;
}
