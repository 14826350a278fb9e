//! Authentication, authorization and rejected requests.

use http::header::CONTENT_TYPE;
use http::{Method, Request, Response, StatusCode};
use hyper::body::Incoming;
use minikv_proto::kv::condition::Must;
use minikv_proto::kv::{
    Condition, GetResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
};
use prost::Message;
use serde_json::Value;
use tonic::{Code, Status};

use super::client::{Client, body};
use super::keys::{get, put};
use super::process::ok;
use super::signed::Key;
use super::{World, basic};

async fn read(client: &Client, key: &str) -> Result<GetResponse, Status> {
    client.call("Get", get(key)).await
}

#[tokio::test]
async fn every_call_requires_valid_credentials() {
    let world = World::start(&[]).await;
    let made = world.client.call::<PutResponse>("Put", put("kv/a", "1"));
    made.await.unwrap();
    let wrong = Key {
        secret_key: "wrong".to_owned(),
        ..world.root.clone()
    };
    let unknown = Key {
        access_key: "NOBODY".to_owned(),
        ..world.root.clone()
    };
    let (right, wrong, unknown) = (basic(&world.root), basic(&wrong), basic(&unknown));
    let signed = world
        .root
        .sign(&world.server.http, "minikv", "POST", "/", b"");
    let signed = signed.iter().find(|(name, _)| name == "authorization");
    for (metadata, code) in [
        (&[][..], "AccessDenied"),
        (&[("authorization", &*wrong)], "SignatureDoesNotMatch"),
        (&[("authorization", &*unknown)], "InvalidAccessKeyId"),
        (&[("authorization", "Bearer x.y.z")], "InvalidToken"),
        (&[("authorization", &*signed.unwrap().1)], "AccessDenied"),
        (
            &[
                ("authorization", &*right),
                ("origin", "https://evil.example"),
            ],
            "ForeignOrigin",
        ),
    ] {
        let client = world.client.with_metadata(metadata);
        let range = RangeRequest {
            bucket: "kv".to_owned(),
            ..RangeRequest::default()
        };
        for refused in [
            read(&client, "kv/a").await.unwrap_err(),
            client
                .call::<PutResponse>("Put", put("kv/a", "2"))
                .await
                .unwrap_err(),
            client
                .call::<RangeResponse>("Range", range)
                .await
                .unwrap_err(),
        ] {
            assert_eq!(refused.code(), Code::Unauthenticated, "{refused:?}");
            assert_eq!(refused.metadata().get("minikv-code").unwrap(), code);
            assert!(!format!("{refused:?}").contains(&world.root.secret_key));
        }
    }
    assert_eq!(&read(&world.client, "kv/a").await.unwrap().value[..], b"1");

    let token = ok(world.home.path(), &["access-key", "token", "--json"]);
    let token: Value = serde_json::from_str(&token).unwrap();
    let bearer = format!("Bearer {}", token["token"].as_str().unwrap());
    assert!(read(&world.client.with(&bearer), "kv/a").await.is_ok());
}

/// The same permissions and audit records as over HTTP and S3.
#[tokio::test]
async fn policies_apply_and_calls_are_audited() {
    let world = World::start(&[]).await;
    let dir = world.home.path();
    let made = world.client.call::<PutResponse>("Put", put("kv/a", "1"));
    made.await.unwrap();
    ok(dir, &["user", "create", "ann", "--policy", "readonly"]);
    let ann = ok(dir, &["access-key", "create", "--user", "ann", "--json"]);
    let ann = Key::of(&serde_json::from_str(&ann).unwrap());
    let ann = world.client.with(&basic(&ann));
    assert_eq!(&read(&ann, "kv/a").await.unwrap().value[..], b"1");
    let refused = ann.call::<PutResponse>("Put", put("kv/a", "2")).await;
    assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);

    let anonymous = world.client.with_metadata(&[]);
    let refused = read(&anonymous, "kv/a").await.unwrap_err();
    assert_eq!(refused.code(), Code::Unauthenticated);
    let public = r#"{"Version":"2012-10-17","Statement":{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::kv/a"}}"#;
    let (s3, path) = (&world.server.s3, "/kv?policy=");
    let set = world.root.send(s3, "s3", "PUT", path, public.as_bytes());
    assert_eq!(set.0, 204);
    assert_eq!(&read(&anonymous, "kv/a").await.unwrap().value[..], b"1");

    let began = std::time::Instant::now();
    loop {
        let search = [
            "audit",
            "search",
            "--json",
            "--bucket",
            "kv",
            "--action",
            "PutObject",
        ];
        let said = ok(dir, &search);
        let records: Vec<Value> = said
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        if records.len() < 2 && began.elapsed().as_secs() < 30 {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            continue;
        }
        let errors: Vec<&Value> = records.iter().map(|record| &record["errorCode"]).collect();
        assert!(errors.contains(&&Value::from("AccessDenied")), "{said}");
        for record in &records {
            assert_eq!(record["requestParameters"]["key"], "a", "{said}");
        }
        break;
    }
}

/// Policies are evaluated on the message, even if the request's query and headers say something
/// else.
#[tokio::test]
async fn query_and_headers_cannot_bypass_policy_conditions() {
    let world = World::start(&[]).await;
    let made = world.client.call::<PutResponse>("Put", put("kv/a", "1"));
    made.await.unwrap();
    let policy = r#"{"Version":"2012-10-17","Statement":[
        {"Effect":"Allow","Principal":"*","Action":"s3:ListBucket","Resource":"arn:aws:s3:::kv",
         "Condition":{"StringEquals":{"s3:prefix":"pub/"}}},
        {"Effect":"Allow","Principal":"*","Action":"s3:PutObject","Resource":"arn:aws:s3:::kv/*",
         "Condition":{"StringEquals":{"s3:if-none-match":"*"}}}]}"#;
    let (s3, path) = (&world.server.s3, "/kv?policy=");
    let set = world.root.send(s3, "s3", "PUT", path, policy.as_bytes());
    assert_eq!(set.0, 204, "{}", set.1);
    let anonymous = world.client.with_metadata(&[("if-none-match", "*")]);
    let range = |prefix: &str| RangeRequest {
        bucket: "kv".to_owned(),
        prefix: prefix.to_owned(),
        ..RangeRequest::default()
    };
    let listed = anonymous
        .call::<RangeResponse>("Range", range("pub/"))
        .await;
    assert_eq!(listed.unwrap().items.len(), 0);
    let message = range("").encode_to_vec();
    let framed = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
    let (http, call) = (
        &world.server.http,
        "/minikv.kv.v1.KeyValue/Range?prefix=pub/",
    );
    let request = Request::builder()
        .method(Method::POST)
        .uri(format!("http://{http}{call}"))
        .header(CONTENT_TYPE, "application/grpc");
    let answer = anonymous.send(request.body(body(framed)).unwrap()).await;
    assert_eq!(status(&answer.unwrap()).code(), Code::Unauthenticated);

    let refused = anonymous.call::<PutResponse>("Put", put("kv/a", "2")).await;
    assert_eq!(refused.unwrap_err().code(), Code::Unauthenticated);
    let new = PutRequest {
        condition: Some(Condition {
            must: Some(Must::BePresent(false)),
        }),
        ..put("kv/b", "2")
    };
    anonymous.call::<PutResponse>("Put", new).await.unwrap();
    assert_eq!(&read(&world.client, "kv/a").await.unwrap().value[..], b"1");
}

/// The status of a response with an empty body.
fn status(answer: &Response<Incoming>) -> Status {
    assert_eq!(answer.status(), StatusCode::OK);
    Status::from_header_map(answer.headers()).unwrap()
}

#[tokio::test]
async fn malformed_calls_are_rejected_without_side_effects() {
    let world = World::start(&[]).await;
    let client = &world.client;
    let call = |path: &str, kind: &str, message: &[u8]| {
        let request = Request::builder()
            .method(Method::POST)
            .uri(format!("http://{}{path}", world.server.http))
            .header(CONTENT_TYPE, kind);
        let length = (message.len() as u32).to_be_bytes();
        let framed = [&[0][..], &length, message].concat();
        request.body(body(framed)).unwrap()
    };
    let (put_path, grpc) = ("/minikv.kv.v1.KeyValue/Put", "application/grpc");
    for (path, message, code) in [
        (put_path, &b"\xff\xff\xff"[..], Code::InvalidArgument),
        (put_path, b"", Code::InvalidArgument),
        ("/minikv.kv.v1.KeyValue/Drop", b"", Code::Unimplemented),
        ("/minikv.kv.v2.KeyValue/Put", b"", Code::Unimplemented),
        ("/", b"", Code::Unimplemented),
    ] {
        let answer = client.send(call(path, grpc, message)).await.unwrap();
        assert_eq!(status(&answer).code(), code, "{path}");
    }
    let mut packed = call(put_path, grpc, b"");
    let headers = packed.headers_mut();
    headers.insert("grpc-encoding", "gzip".parse().unwrap());
    let answer = client.send(packed).await.unwrap();
    assert_eq!(status(&answer).code(), Code::Unimplemented);
    // HTTP/2 is only for gRPC.
    let other = call("/kv/v1/kv/a", "application/json", b"");
    let answer = client.send(other).await.unwrap();
    assert_eq!(answer.status(), StatusCode::UNSUPPORTED_MEDIA_TYPE);

    // A 16 MiB value is too long together with its key, but a slightly shorter one fits.
    let long = put("kv/a", vec![1; 16 << 20]);
    let refused = client.call::<PutResponse>("Put", long).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert_eq!(refused.metadata().get("minikv-code").unwrap(), "TooLarge");
    let value = vec![1; (16 << 20) - 100];
    let fits = put("kv/a", value.clone());
    client.call::<PutResponse>("Put", fits).await.unwrap();
    assert!(read(client, "kv/a").await.unwrap().value == value);
    // Anonymous callers have a small size limit, which applies before authorization.
    let anonymous = client.with_metadata(&[]);
    let long = put("kv/a", vec![1; 100 << 10]);
    let refused = anonymous
        .call::<PutResponse>("Put", long)
        .await
        .unwrap_err();
    assert_eq!(refused.metadata().get("minikv-code").unwrap(), "TooLarge");
}
