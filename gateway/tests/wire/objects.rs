//! Objects: writing, reading, deleting.

use minikv_model::object::checksum::Algorithm;

use crate::wire::world::{Payload, World, md5_hex, noise};

#[tokio::test(flavor = "multi_thread")]
async fn objects_of_every_size_round_trip() {
    let world = World::with_bucket().await;
    for size in [
        0,
        1,
        5,
        4_096,
        65_535,
        65_536,
        65_537,
        1 << 20,
        (1 << 20) + 1,
        (5 << 20) + 3,
    ] {
        let body = noise(size);
        let put = world
            .put("/bucket/key")
            .pieces(body.clone(), 50_000)
            .send()
            .await;
        assert_eq!(
            (put.status, put.header("etag")),
            (200, format!("\"{}\"", md5_hex(&body)).as_str()),
            "{size}"
        );
        let got = world.get("/bucket/key").send().await;
        assert!(!got.broken && got.body == body, "{size}");
        assert_eq!(got.header("content-length"), size.to_string());
        let head = world.head("/bucket/key").send().await;
        assert_eq!(
            (head.status, head.header("content-length"), head.body.len()),
            (200, size.to_string().as_str(), 0)
        );
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_way_of_sending_a_body_stores_the_same_object() {
    let world = World::with_bucket().await;
    for size in [0, 11, 200_000, 3 << 20] {
        let body = noise(size);
        for payload in [
            Payload::Signed,
            Payload::Unsigned,
            Payload::SignedChunks,
            Payload::SignedChunksTrailer(Algorithm::Crc32),
            Payload::UnsignedChunksTrailer(Algorithm::Crc64Nvme),
            Payload::Presigned(60),
        ] {
            let put = world
                .put("/bucket/key")
                .pieces(body.clone(), 100_000)
                .payload(payload)
                .send()
                .await;
            assert_eq!(put.status, 200, "{payload:?} {size}: {}", put.text());
            let got = world.get("/bucket/key").send().await;
            assert!(
                got.body == body,
                "{payload:?} {size}: framing must not land in the object"
            );
            assert_eq!(got.header("content-encoding"), "", "{payload:?}");
        }
    }
    world.stop().await;
}

/// `curl -T -` sends a body without a declared length.
#[tokio::test(flavor = "multi_thread")]
async fn body_without_declared_length_is_accepted() {
    let world = World::with_bucket().await;
    for size in [0, 10, 65_536, 65_537, 2 << 20] {
        let body = noise(size);
        let call = world
            .put("/bucket/key")
            .with("transfer-encoding", "chunked")
            .payload(Payload::Unsigned);
        assert_eq!(call.pieces(body.clone(), 30_000).send().await.status, 200);
        assert!(world.get("/bucket/key").send().await.body == body);
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_and_metadata_are_kept() {
    let world = World::with_bucket().await;
    let put = world
        .put("/bucket/key")
        .with("content-type", "text/plain; charset=utf-8")
        .with("cache-control", "max-age=60")
        .with(
            "content-disposition",
            "attachment; filename=\"ä.txt\"".as_bytes(),
        )
        .with("content-encoding", "gzip")
        .with("content-language", "de")
        .with("expires", "0")
        .with("x-amz-meta-plain", "value")
        .with("x-amz-meta-query", "where id=?")
        .with("x-amz-meta-utf8", "größe".as_bytes())
        .with("x-amz-meta-word", "=?UTF-8?B?w6TDtsO8?=")
        .body("x")
        .send()
        .await;
    assert_eq!(put.status, 200, "{}", put.text());
    for reply in [
        world.get("/bucket/key").send().await,
        world.head("/bucket/key").send().await,
    ] {
        for (name, value) in [
            ("content-type", "text/plain; charset=utf-8"),
            ("cache-control", "max-age=60"),
            ("content-encoding", "gzip"),
            ("content-language", "de"),
            ("expires", "0"),
            ("accept-ranges", "bytes"),
            ("x-amz-meta-plain", "value"),
            ("x-amz-meta-query", "where id=?"),
            ("x-amz-meta-utf8", "=?UTF-8?B?Z3LDtsOfZQ==?="),
            ("x-amz-meta-word", "=?UTF-8?B?w6TDtsO8?="),
        ] {
            assert_eq!(reply.header(name), value, "{name}");
        }
        assert_eq!(
            reply.headers["content-disposition"].as_bytes(),
            "attachment; filename=\"ä.txt\"".as_bytes()
        );
        assert!(reply.header("last-modified").ends_with(" GMT"));
        assert!(
            !reply.headers.contains_key("x-amz-version-id"),
            "the bucket never had versions"
        );
    }
    world.store("/bucket/bare", "x").await;
    assert_eq!(
        world
            .head("/bucket/bare")
            .send()
            .await
            .header("content-type"),
        "binary/octet-stream"
    );
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn user_metadata_is_limited_to_2_kb() {
    let world = World::with_bucket().await;
    let put = |len: usize| {
        world
            .put("/bucket/key")
            .with("x-amz-meta-name", "v".repeat(len - 4))
            .body("x")
            .send()
    };
    assert_eq!(put(2048).await.status, 200);
    world.delete("/bucket/key").send().await;
    put(2049).await.refused(400, "MetadataTooLarge");
    world.expect_absent("/bucket/key").await;
    world.stop().await;
}

/// Keys that look like paths are ordinary keys.
#[tokio::test(flavor = "multi_thread")]
async fn any_utf8_key_up_to_1024_bytes_is_valid() {
    let world = World::with_bucket().await;
    let long = "k".repeat(1024);
    let keys = [
        "a%20b",
        "a+b",
        "a%252Bb",
        "a%25b",
        "%C3%A4%E2%82%AC%F0%9F%98%80",
        "../../etc/passwd",
        "a//b",
        "/a",
        "a/",
        "a/b",
        "a/b/c",
        ".",
        "%2e%2e",
        "a%00b",
        "a%0D%0Ab",
        "a%3Fb",
        "a%23b",
        "a%26b=c",
        "~!@$'()*,;:",
        long.as_str(),
    ];
    for key in keys {
        let uri = format!("/bucket/{key}");
        world.store(&uri, key.to_owned()).await;
    }
    for key in keys {
        let got = world.get(&format!("/bucket/{key}")).send().await;
        assert_eq!(
            (got.status, got.text()),
            (200, key.to_owned()),
            "{key}: {}",
            got.text()
        );
    }
    let listed = world
        .get("/bucket?list-type=2&encoding-type=url")
        .send()
        .await;
    assert_eq!(listed.all("Key").len(), keys.len());
    world
        .put(&format!("/bucket/{long}k"))
        .body("x")
        .send()
        .await
        .refused(400, "KeyTooLongError");
    let (mut request, body) = world.put("/bucket/a").body("x").build();
    *request.uri_mut() = "/bucket/a%ffb".parse().unwrap();
    crate::wire::world::send(&world, request, body)
        .await
        .refused(400, "InvalidURI");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn range_requests_behave_as_in_s3() {
    let world = World::with_bucket().await;
    for size in [1_000_usize, 200_000, 5 << 20] {
        let body = noise(size);
        world.store("/bucket/key", body.clone()).await;
        let last = size - 1;
        for (range, from, to) in [
            ("bytes=0-0".to_owned(), 0, 1),
            ("bytes=10-19".to_owned(), 10, 20),
            (format!("bytes={last}-"), last, size),
            ("bytes=-5".to_owned(), size - 5, size),
            (format!("bytes=500-{}", size * 2), 500, size),
            (format!("bytes=-{}", size * 2), 0, size),
        ] {
            let got = world.get("/bucket/key").with("range", &range).send().await;
            assert_eq!(got.status, 206, "{range}");
            assert!(got.body == body[from..to], "{range} of {size}");
            assert_eq!(
                got.header("content-range"),
                format!("bytes {from}-{}/{size}", to - 1)
            );
            let head = world.head("/bucket/key").with("range", &range).send().await;
            assert_eq!(
                (head.status, head.header("content-length")),
                (206, (to - from).to_string().as_str())
            );
        }
        let outside = world
            .get("/bucket/key")
            .with("range", format!("bytes={size}-"))
            .send()
            .await;
        outside.refused(416, "InvalidRange");
        assert_eq!(outside.header("content-range"), format!("bytes */{size}"));
        for whole in ["bytes=0-1,4-5", "bytes=9-5", "lines=1-2", "bytes=x"] {
            let got = world.get("/bucket/key").with("range", whole).send().await;
            assert!(got.status == 200 && got.body == body, "{whole} is no range");
        }
    }
    world.store("/bucket/empty", "").await;
    world
        .get("/bucket/empty")
        .with("range", "bytes=0-")
        .send()
        .await
        .refused(416, "InvalidRange");
    world.stop().await;
}

/// Resuming with the rest of a different version would corrupt the file.
#[tokio::test(flavor = "multi_thread")]
async fn download_resumes_only_within_the_same_version() {
    let world = World::with_bucket().await;
    let etag = world.store("/bucket/key", "0123456789").await;
    let etag = etag.header("etag").to_owned();
    let date = world.head("/bucket/key").send().await;
    let date = date.header("last-modified").to_owned();
    for (range, condition, status, body) in [
        ("bytes=5-", etag.as_str(), 206, "56789"),
        ("bytes=5-", &date, 206, "56789"),
        ("bytes=5-", "\"another\"", 200, "0123456789"),
        ("bytes=5-", &format!("W/{etag}"), 200, "0123456789"),
        (
            "bytes=5-",
            "Sun, 06 Nov 1994 08:49:37 GMT",
            200,
            "0123456789",
        ),
        // A range that only the older version had.
        ("bytes=50-", "\"another\"", 200, "0123456789"),
    ] {
        let call = world.get("/bucket/key").with("range", range);
        let got = call.with("if-range", condition).send().await;
        assert_eq!(
            (got.status, got.text().as_str()),
            (status, body),
            "{condition}"
        );
    }
    let outside = world.get("/bucket/key").with("range", "bytes=50-");
    let outside = outside.with("if-range", &etag).send().await;
    outside.refused(416, "InvalidRange");
    world.stop().await;
}

/// A cache updates its entry from the headers of the 304.
#[tokio::test(flavor = "multi_thread")]
async fn not_modified_response_has_cache_headers() {
    let world = World::with_bucket().await;
    let put = world
        .put("/bucket/key")
        .with("cache-control", "max-age=5")
        .with("expires", "Thu, 01 Dec 2033 16:00:00 GMT");
    assert_eq!(put.body("x").send().await.status, 200);
    let rule = "<CORSConfiguration><CORSRule><AllowedOrigin>http://a.test</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>";
    let ruled = world.put("/bucket?cors").body(rule).send().await;
    assert_eq!(ruled.status, 200, "{}", ruled.text());
    let get = |uri| world.get(uri).with("origin", "http://a.test");
    for uri in ["/bucket/key", "/bucket/key?response-cache-control=no-cache"] {
        let whole = get(uri).send().await;
        let unchanged = get(uri).with("if-none-match", whole.header("etag"));
        let unchanged = unchanged.send().await;
        assert_eq!((whole.status, unchanged.status), (200, 304));
        for name in ["cache-control", "expires", "etag", "last-modified", "vary"] {
            assert!(!whole.header(name).is_empty(), "{name}");
            assert_eq!(unchanged.header(name), whole.header(name), "{uri}: {name}");
        }
    }
    world.stop().await;
}

/// Sync tools set a storage class and compare it later. All objects are stored the same way.
#[tokio::test(flavor = "multi_thread")]
async fn storage_class_is_only_a_label() {
    const CLASS: &str = "x-amz-storage-class";
    const REDIRECT: &str = "x-amz-website-redirect-location";
    let world = World::with_bucket().await;
    let put = || world.put("/bucket/key").body("x");
    for (name, value, code) in [
        (CLASS, "GLACIER", "InvalidStorageClass"),
        (CLASS, "DEEP_ARCHIVE", "InvalidStorageClass"),
        (CLASS, "COLD", "InvalidStorageClass"),
        (REDIRECT, "elsewhere", "InvalidRedirectLocation"),
    ] {
        put().with(name, value).send().await.refused(400, code);
        world.expect_absent("/bucket/key").await;
    }
    for class in ["STANDARD_IA", "STANDARD"] {
        let stored = put().with(CLASS, class).with(REDIRECT, "/x").send().await;
        assert_eq!(stored.status, 200, "{}", stored.text());
        let shown = if class == "STANDARD" { "" } else { class };
        for call in [world.head("/bucket/key"), world.get("/bucket/key")] {
            let reply = call.send().await;
            assert_eq!((reply.header(CLASS), reply.header(REDIRECT)), (shown, "/x"));
        }
        for list in ["list-type=2", "", "versions"] {
            let listed = world.get(&format!("/bucket?{list}")).send().await;
            assert_eq!(listed.one("StorageClass"), class, "{list}");
        }
        let asked = world.get("/bucket/key?attributes");
        let told = asked.with("x-amz-object-attributes", "StorageClass");
        assert_eq!(told.send().await.one("StorageClass"), class);
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_support_preconditions() {
    let world = World::with_bucket().await;
    let etag = world
        .store("/bucket/key", "hello")
        .await
        .header("etag")
        .to_owned();
    let modified = world
        .head("/bucket/key")
        .send()
        .await
        .header("last-modified")
        .to_owned();
    let past = "Wed, 21 Oct 2015 07:28:00 GMT";
    for (name, value, status) in [
        ("if-match", etag.as_str(), 200),
        ("if-match", "*", 200),
        ("if-match", "\"other\"", 412),
        ("if-none-match", etag.as_str(), 304),
        ("if-none-match", "\"other\"", 200),
        ("if-none-match", "*", 304),
        ("if-modified-since", modified.as_str(), 304),
        ("if-modified-since", past, 200),
        ("if-unmodified-since", modified.as_str(), 200),
        ("if-unmodified-since", past, 412),
        ("if-modified-since", "yesterday", 200),
    ] {
        for call in [world.get("/bucket/key"), world.head("/bucket/key")] {
            let reply = call.with(name, value).send().await;
            assert_eq!(reply.status, status, "{name}: {value}");
            if status == 304 {
                assert_eq!((reply.header("etag"), reply.body.len()), (etag.as_str(), 0));
            }
        }
    }
    let both = world
        .get("/bucket/key")
        .with("if-match", &etag)
        .with("if-unmodified-since", past)
        .send()
        .await;
    assert_eq!(both.status, 200, "the ETag decides");
    world.stop().await;
}

/// Terraform's lock file relies on a PUT that does not overwrite.
#[tokio::test(flavor = "multi_thread")]
async fn writes_support_preconditions() {
    let world = World::with_bucket().await;
    for size in [5, 200_000] {
        let key = format!("/bucket/{size}");
        let put = |name: &'static str, value: &str| {
            world.put(&key).with(name, value).body(noise(size)).send()
        };
        put("if-match", "\"x\"").await.refused(404, "NoSuchKey");
        let first = put("if-none-match", "*").await;
        assert_eq!(first.status, 200);
        put("if-none-match", "*")
            .await
            .refused(412, "PreconditionFailed");
        put("if-match", "\"x\"")
            .await
            .refused(412, "PreconditionFailed");
        assert_eq!(put("if-match", first.header("etag")).await.status, 200);
        assert_eq!(put("if-match", "*").await.status, 200);
    }
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn signed_request_can_override_response_headers() {
    let world = World::with_bucket().await;
    world
        .put("/bucket/key")
        .with("content-type", "text/html")
        .body("x")
        .send()
        .await;
    let uri = "/bucket/key?response-content-type=text%2Fplain&response-content-disposition=attachment%3B%20filename%3D%22a%20b%22&response-cache-control=no-store&response-expires=Wed%2C%2021%20Oct%202015%2007%3A28%3A00%20GMT";
    for payload in [Payload::Signed, Payload::Presigned(60)] {
        for call in [world.get(uri), world.head(uri)] {
            let got = call.payload(payload).send().await;
            assert_eq!(got.status, 200, "{}", got.text());
            assert_eq!(got.header("content-type"), "text/plain");
            assert_eq!(
                got.header("content-disposition"),
                "attachment; filename=\"a b\""
            );
            assert_eq!(got.header("cache-control"), "no-store");
            assert_eq!(got.header("expires"), "Wed, 21 Oct 2015 07:28:00 GMT");
        }
    }
    // A value cannot inject header lines into the response.
    let injected = world
        .get("/bucket/key?response-content-type=a%0d%0aset-cookie:x")
        .send()
        .await;
    assert!(!injected.headers.contains_key("set-cookie"));
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_removes_the_object_and_is_idempotent() {
    let world = World::with_bucket().await;
    for size in [5, 200_000] {
        world.store("/bucket/key", noise(size)).await;
        for _ in 0..2 {
            let deleted = world.delete("/bucket/key").send().await;
            assert_eq!((deleted.status, deleted.body.len()), (204, 0));
        }
        let gone = world.get("/bucket/key").send().await;
        gone.refused(404, "NoSuchKey");
        assert_eq!(gone.one("Key"), "key");
        let head = world.head("/bucket/key").send().await;
        assert_eq!((head.status, head.body.len()), (404, 0));
    }
    world
        .get("/nowhere/key")
        .send()
        .await
        .refused(404, "NoSuchBucket");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deletes_support_preconditions() {
    let world = World::with_bucket().await;
    let etag = world
        .store("/bucket/key", "hello")
        .await
        .header("etag")
        .to_owned();
    world
        .delete("/bucket/key")
        .with("if-match", "\"x\"")
        .send()
        .await
        .refused(412, "PreconditionFailed");
    world
        .delete("/bucket/key")
        .with("x-amz-if-match-size", "4")
        .send()
        .await
        .refused(412, "PreconditionFailed");
    assert_eq!(
        world
            .delete("/bucket/key")
            .with("if-match", &etag)
            .with("x-amz-if-match-size", "5")
            .send()
            .await
            .status,
        204
    );
    world
        .delete("/bucket/key")
        .with("if-match", &etag)
        .send()
        .await
        .refused(404, "NoSuchKey");
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_objects_removes_many_keys_in_one_call() {
    let world = World::with_bucket().await;
    for key in ["a", "b", "c%20d", "e"] {
        world.store(&format!("/bucket/{key}"), "x").await;
    }
    let body = "<Delete xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Object><Key>a</Key></Object><Object><Key>c d</Key></Object><Object><Key>never</Key></Object></Delete>";
    let crc32 = crate::wire::world::checksum(Algorithm::Crc32, body.as_bytes());
    // SDKs send a CRC32 and no Content-MD5.
    let reply = world
        .post("/bucket?delete")
        .with("x-amz-checksum-crc32", crc32)
        .body(body)
        .send()
        .await;
    assert_eq!(
        (reply.status, reply.all("Key")),
        (200, vec!["a".into(), "c d".into(), "never".into()]),
        "{}",
        reply.text()
    );
    let quiet = "<Delete><Quiet>true</Quiet><Object><Key>b</Key></Object></Delete>";
    let reply = world
        .post("/bucket?delete")
        .with(
            "content-md5",
            crate::wire::world::md5_base64(quiet.as_bytes()),
        )
        .body(quiet)
        .send()
        .await;
    assert_eq!((reply.status, reply.all("Key").len()), (200, 0));
    assert_eq!(
        world.get("/bucket?list-type=2").send().await.all("Key"),
        ["e"]
    );

    let wrong = world
        .post("/bucket?delete")
        .with("x-amz-checksum-crc32", "AAAAAA==")
        .body(body.replace("never", "e"));
    wrong.send().await.refused(400, "BadDigest");
    assert_eq!(world.head("/bucket/e").send().await.status, 200);
    let errors = "<Delete><Object><Key>e</Key><VersionId>nonsense</VersionId></Object></Delete>";
    let reply = world.post("/bucket?delete").body(errors).send().await;
    assert_eq!(
        (reply.status, reply.code().as_str()),
        (200, "InvalidArgument"),
        "an error for that key alone"
    );
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn delete_objects_accepts_1_to_1000_keys() {
    let world = World::with_bucket().await;
    let key = "k".repeat(1020);
    let body = |count: usize| {
        let objects: String = (0..count)
            .map(|n| format!("<Object><Key>{key}{n:04}</Key></Object>"))
            .collect();
        format!("<Delete><Quiet>true</Quiet>{objects}</Delete>")
    };
    assert_eq!(
        world
            .post("/bucket?delete")
            .body(body(1_000))
            .send()
            .await
            .status,
        200,
        "1000 of the longest keys"
    );
    world
        .post("/bucket?delete")
        .body(body(1_001))
        .send()
        .await
        .refused(400, "InvalidRequest");
    assert_eq!(
        world
            .post("/bucket?delete")
            .body("<Delete></Delete>")
            .send()
            .await
            .status,
        400
    );
    world.stop().await;
}

/// A key that is constantly overwritten always exists: a read or copy gets one of its values.
#[tokio::test(flavor = "multi_thread")]
async fn object_overwritten_during_reads_is_never_missing() {
    let world = World::with_bucket().await;
    world.store("/bucket/key", "0").await;
    let overwriter = async {
        for round in 0..150 {
            world.store("/bucket/key", round.to_string()).await;
        }
    };
    let readers = futures::future::join_all((0..4).map(|reader| {
        let world = &world;
        async move {
            for _ in 0..100 {
                let got = world.get("/bucket/key").send().await;
                assert_eq!(got.status, 200, "{}", got.text());
                let copy = world
                    .put(&format!("/bucket/copy{reader}"))
                    .with("x-amz-copy-source", "bucket/key");
                let copy = copy.send().await;
                assert_eq!(copy.status, 200, "{}", copy.text());
            }
        }
    }));
    futures::join!(overwriter, readers);
    world.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn headers_are_returned_in_the_encoding_they_were_sent_in() {
    let world = World::with_bucket().await;
    let sent: [(&str, &[u8]); 3] = [
        (
            "content-disposition",
            b"attachment; filename=\"men\xfc.txt\"",
        ),
        ("content-type", b"text/plain; name=\xe4"),
        ("cache-control", "x=ü".as_bytes()),
    ];
    // The test client cannot sign Latin-1.
    let policy = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:PutObject","Resource":"arn:aws:s3:::bucket/k"}}"#;
    assert_eq!(
        world.put("/bucket?policy").body(policy).send().await.status,
        204
    );
    let put = world
        .put("/bucket/k")
        .payload(crate::wire::world::Payload::Anonymous);
    let put = put.with("x-amz-meta-a", b"\xe4");
    let put = sent
        .iter()
        .fold(put, |put, (name, value)| put.with(name, value));
    assert_eq!(put.send().await.status, 200);
    let copy = world
        .put("/bucket/copy")
        .with("x-amz-copy-source", "bucket/k");
    assert_eq!(copy.send().await.status, 200);
    for key in ["/bucket/k", "/bucket/copy"] {
        let head = world.head(key).send().await;
        for (name, value) in sent {
            assert_eq!(head.headers[name].as_bytes(), value, "{name}");
        }
        assert_eq!(head.header("x-amz-meta-a"), "=?UTF-8?B?w6Q=?=");
    }
    world.stop().await;
}
