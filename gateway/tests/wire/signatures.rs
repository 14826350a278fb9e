//! Signature Version 2, as boto3 uses it by default: in URLs, headers and forms.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request};
use minikv_base::env::clock;
use minikv_model::auth::canonical;
use minikv_model::auth::signature_v2::{self, V2Signature};
use minikv_model::object::dates;
use minikv_s3::service::S3Options;

use crate::wire::world::*;

const HOST: &str = "127.0.0.1:9000";

/// A request that has not been signed yet.
struct Draft {
    method: Method,
    uri: String,
    headers: HeaderMap,
    body: &'static str,
}

fn draft(method: Method, uri: &str) -> Draft {
    let headers = HeaderMap::new();
    let uri = uri.to_owned();
    let body = "";
    Draft {
        method,
        uri,
        headers,
        body,
    }
}

fn now() -> u64 {
    clock::wall_ms() / 1_000
}

impl Draft {
    fn with(mut self, name: &'static str, value: impl AsRef<[u8]>) -> Draft {
        let value = HeaderValue::from_bytes(value.as_ref()).unwrap();
        self.headers.insert(name, value);
        self
    }

    fn body(mut self, body: &'static str) -> Draft {
        self.body = body;
        self
    }

    fn signature(&self, date: &str) -> V2Signature {
        let (path, query) = self.uri.split_once('?').unwrap_or((&self.uri, ""));
        let resource = &signature_v2::resources(path, query, None).unwrap()[0];
        let text = signature_v2::text(&self.method, &self.headers, date, resource);
        V2Signature::of(SECRET_KEY, &text)
    }

    /// Signs the `Authorization` header.
    async fn send(mut self, world: &World) -> Reply {
        let date = dates::http_date(now());
        let signature = self.signature(&date);
        let authorization = format!("AWS {ACCESS_KEY}:{}", signature.as_str());
        self = self.with("authorization", &authorization);
        let sent = self.with("date", &date);
        let (uri, headers) = (sent.uri.clone(), sent.headers.clone());
        sent.deliver(world, &uri, headers).await
    }

    /// Builds a presigned URL as boto3 does, with the headers in the query.
    fn url(&self, seconds: u64) -> String {
        let expires = (now() + seconds).to_string();
        let signature = self.signature(&expires);
        let sign = if self.uri.contains('?') { '&' } else { '?' };
        let mut url = format!("{}{sign}AWSAccessKeyId={ACCESS_KEY}", self.uri);
        let of_signature = [
            ("Signature", signature.as_str()),
            ("Expires", expires.as_str()),
        ];
        let headers = self.headers.iter();
        let headers = headers.map(|(name, value)| (name.as_str(), value.to_str().unwrap()));
        for (name, value) in of_signature.into_iter().chain(headers) {
            url.push_str(&format!("&{name}={}", canonical::encode(value, false)));
        }
        url
    }

    async fn deliver(self, world: &World, uri: &str, mut headers: HeaderMap) -> Reply {
        headers.insert("host", HeaderValue::from_static(HOST));
        headers.insert("content-length", HeaderValue::from(self.body.len()));
        let mut request = Request::new(());
        *request.method_mut() = self.method;
        *request.uri_mut() = uri.parse().unwrap();
        *request.headers_mut() = headers;
        send(world, request, vec![Bytes::from(self.body)]).await
    }

    /// Sends the request to its presigned URL, adding headers that were not signed.
    async fn visit(self, world: &World, more: &[(&'static str, &str)]) -> Reply {
        let uri = self.url(60);
        let mut headers = HeaderMap::new();
        for (name, value) in more {
            let value = HeaderValue::try_from(*value).unwrap();
            headers.insert(HeaderName::from_static(name), value);
        }
        self.deliver(world, &uri, headers).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn urls_that_boto3_presigns_by_default_work() {
    let world = World::with_bucket().await;
    let put = draft(Method::PUT, "/bucket/a%20b%2Bc")
        .with("content-type", "text/plain")
        .with("x-amz-meta-a", "b c")
        .body("hello");
    let stored = put.visit(&world, &[("content-type", "text/plain")]).await;
    assert_eq!(stored.status, 200, "{}", stored.text());
    let get = draft(
        Method::GET,
        "/bucket/a%20b%2Bc?response-content-disposition=attachment%3B%20filename%3D%22a%26b%22",
    );
    let got = get.visit(&world, &[]).await;
    assert_eq!(got.text(), "hello");
    for (name, value) in [
        ("content-type", "text/plain"),
        ("x-amz-meta-a", "b c"),
        ("content-disposition", "attachment; filename=\"a&b\""),
    ] {
        assert_eq!(got.header(name), value);
    }
    let list = draft(Method::GET, "/bucket?list-type=2&prefix=a").visit(&world, &[]);
    assert_eq!(list.await.all("Key"), ["a b+c"]);
    let removed = draft(Method::DELETE, "/bucket/a%20b%2Bc").visit(&world, &[]);
    assert_eq!(removed.await.status, 204);
    world.stop().await;
}

/// Covers everything that an older client does with an object.
#[tokio::test(flavor = "multi_thread")]
async fn requests_signed_in_the_header_work() {
    let world = World::start().await;
    let create = draft(Method::PUT, "/bucket").send(&world).await;
    assert_eq!(create.status, 200, "{}", create.text());
    let begun = draft(Method::POST, "/bucket/big?uploads")
        .send(&world)
        .await;
    let upload = format!("/bucket/big?uploadId={}", begun.one("UploadId"));
    let part = draft(Method::PUT, &format!("{upload}&partNumber=1"))
        .with("content-md5", md5_base64(b"part"))
        .body("part");
    let part = part.send(&world).await;
    assert_eq!(part.status, 200, "{}", part.text());
    let xml = "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>\"d3bf8bd48a3bd69ff0bc6e90c1e5d9c5\"</ETag></Part></CompleteMultipartUpload>";
    let xml = xml.replace("d3bf8bd48a3bd69ff0bc6e90c1e5d9c5", &md5_hex(b"part"));
    let complete = draft(Method::POST, &upload).body(Box::leak(xml.into_boxed_str()));
    let complete = complete.send(&world).await;
    assert_eq!(complete.status, 200, "{}", complete.text());
    let copy = draft(Method::PUT, "/bucket/copy").with("x-amz-copy-source", "/bucket/big");
    assert_eq!(copy.send(&world).await.status, 200);
    let tags = "<Tagging><TagSet><Tag><Key>a</Key><Value>1</Value></Tag></TagSet></Tagging>";
    let tagged = draft(Method::PUT, "/bucket/copy?tagging").body(tags);
    assert_eq!(tagged.send(&world).await.status, 200);
    let both = "<Delete><Object><Key>big</Key></Object><Object><Key>copy</Key></Object></Delete>";
    let gone = draft(Method::POST, "/bucket?delete").body(both);
    assert_eq!(gone.send(&world).await.all("Key").len(), 2);
    assert_eq!(
        draft(Method::DELETE, "/bucket").send(&world).await.status,
        204
    );
    world.stop().await;
}

/// A presigned upload URL allows only what was signed.
#[tokio::test(flavor = "multi_thread")]
async fn presigned_upload_url_cannot_lock_or_copy() {
    let world = World::with_bucket().await;
    world.store("/bucket/secret", "secret").await;
    let link = || draft(Method::PUT, "/bucket/key").body("x");
    for (name, value) in [
        ("x-amz-copy-source", "/bucket/secret"),
        ("x-amz-object-lock-mode", "COMPLIANCE"),
        ("x-amz-tagging", "a=b"),
        ("x-amz-meta-a", "b"),
    ] {
        let reply = link().visit(&world, &[(name, value)]).await;
        reply.refused(403, "SignatureDoesNotMatch");
        let uri = format!("{}&{name}={value}", link().url(60));
        let reply = link().deliver(&world, &uri, HeaderMap::new()).await;
        reply.refused(403, "SignatureDoesNotMatch");
    }
    for name in ["retention", "legal-hold", "encryption", "renameObject"] {
        let uri = format!("{}&{name}", link().url(60));
        let reply = link().deliver(&world, &uri, HeaderMap::new()).await;
        reply.refused(400, "InvalidRequest");
        assert!(reply.one("Message").contains(name), "{}", reply.text());
    }
    for (method, name) in [
        (Method::GET, "attributes"),
        (Method::PUT, "retention"),
        (Method::GET, "legal-hold"),
    ] {
        let reply = draft(method, &format!("/bucket/secret?{name}"))
            .send(&world)
            .await;
        reply.refused(400, "InvalidRequest");
    }
    world.expect_absent("/bucket/key").await;
    assert_eq!(world.get("/bucket/secret").send().await.text(), "secret");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn version_2_urls_expire_within_a_week() {
    let world = World::with_bucket().await;
    world.store("/bucket/key", "x").await;
    let get = || draft(Method::GET, "/bucket/key");
    let server = &world;
    let visit = |uri: String| async move { get().deliver(server, &uri, HeaderMap::new()).await };
    assert_eq!(visit(get().url(7 * 86_400)).await.text(), "x");
    let long = visit(get().url(8 * 86_400)).await;
    long.refused(400, "AuthorizationQueryParametersError");
    let over = get().url(0).replace("Expires=1", "Expires=0");
    visit(over).await.refused(403, "AccessDenied");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn both_versions_in_one_request_are_rejected() {
    let world = World::with_bucket().await;
    let v2 = draft(Method::GET, "/bucket").url(60);
    let (presigned, _) = world.get("/bucket").payload(Payload::Presigned(60)).build();
    let v4 = presigned.uri().query().unwrap();
    let both = format!("{v2}&{v4}");
    let reply = draft(Method::GET, "/bucket").deliver(&world, &both, HeaderMap::new());
    reply.await.refused(400, "InvalidArgument");
    world.get(&v2).send().await.refused(400, "InvalidArgument");
    let uri = format!("/bucket?{v4}");
    let reply = draft(Method::GET, &uri).send(&world).await;
    reply.refused(400, "InvalidArgument");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn binary_header_values_cause_no_server_error() {
    let world = World::with_bucket().await;
    for name in crate::wire::bad_input::PARSED {
        for method in [Method::GET, Method::PUT, Method::DELETE] {
            let call = draft(method, "/bucket/key").with(name, b"\xff\xfe");
            let reply = call.send(&world).await;
            assert!(reply.status < 500, "{name}: {}", reply.text());
        }
    }
    world.stop().await;
}

/// `signature-v2 = false`.
#[tokio::test(flavor = "multi_thread")]
async fn version_2_can_be_disabled() {
    let options = S3Options {
        signature_v2: false,
        ..S3Options::default()
    };
    let world = World::set_up(None, options).await;
    assert_eq!(world.put("/bucket").send().await.status, 200);
    let get = || draft(Method::GET, "/bucket");
    for reply in [get().visit(&world, &[]).await, get().send(&world).await] {
        reply.refused(400, "InvalidRequest");
        let message = reply.one("Message");
        assert!(message.contains("signature-v2 = false"), "{message}");
        assert!(message.contains("AWS4-HMAC-SHA256"), "{message}");
    }
    world.stop().await;
}

/// The signature is the same for a header and a parameter, so both must have the same effect.
#[tokio::test(flavor = "multi_thread")]
async fn checksum_in_a_version_2_url_is_verified() {
    let world = World::with_bucket().await;
    let put = draft(Method::PUT, "/bucket/key").with("x-amz-checksum-crc32", "AAAAAA==");
    put.body("x")
        .visit(&world, &[])
        .await
        .refused(400, "BadDigest");
    world.stop().await;
}
