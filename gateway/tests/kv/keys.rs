//! One key at a time.

use std::thread;
use std::time::{Duration, Instant};

use super::process::ok;
use super::{World, ask, basic};

/// The first line of the manual must work on a new server.
#[test]
fn first_key_creates_its_bucket_and_is_an_s3_object() {
    let world = World::start(&[]);
    let none = world.get("/kv/v1/kv/a");
    assert_eq!((none.status, &*none.code()), (404, "NoSuchKey"));
    let json = [("content-type", "application/json")];
    let put = world.ask("PUT", "/kv/v1/kv/a", &json, b"{}");
    assert_eq!(put.status, 200, "{}", put.body);
    let revision = put.revision();
    assert_eq!(revision.len(), 16);

    let got = world.get("/kv/v1/kv/a");
    assert_eq!((got.status, &*got.body), (200, "{}"));
    assert_eq!(got.revision(), revision);
    assert_eq!(got.header("content-type"), Some("application/json"));
    let head = world.ask("HEAD", "/kv/v1/kv/a", &[], b"");
    assert_eq!((head.status, &*head.body), (200, ""));
    assert_eq!(head.header("content-length"), Some("2"));

    let listed = ok(world.dir(), &["ls", "--json"]);
    // The MD5 of `{}`, as every S3 client expects it.
    assert!(
        listed.contains("99914b932bd37a50b983c5e7c90ae93b"),
        "{listed}"
    );
    assert_eq!(ok(world.dir(), &["get", "a", "-"]), "{}");

    let gone = world.ask("DELETE", "/kv/v1/kv/a", &[], b"");
    assert_eq!((gone.status, &*gone.body), (204, ""));
    let none = world.get("/kv/v1/kv/a");
    assert_eq!((none.status, &*none.code()), (404, "NoSuchKey"));
    assert_eq!(world.ask("DELETE", "/kv/v1/kv/a", &[], b"").status, 204);
    assert!(world.put("/kv/v1/kv/a", "again") > revision);
}

/// Clients see the same bytes through both ports, including encrypted, compressed and multipart
/// objects.
#[test]
fn key_reads_whatever_s3_has_stored() {
    let world = World::start(&[]);
    let text = "all work and no play ".repeat(20_000);
    ok(world.dir(), &["bucket", "create", "packed"]);
    ok(world.dir(), &["bucket", "compression", "packed", "zstd"]);
    let rule = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
                </ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
    let set = world.s3("PUT", "/packed?encryption=", rule.as_bytes());
    assert_eq!(set.0, 200, "{}", set.1);
    assert_eq!(world.s3("PUT", "/packed/text", text.as_bytes()).0, 200);

    let (_, begun) = world.s3("POST", "/packed/parts?uploads=", b"");
    let upload = begun
        .split("<UploadId>")
        .nth(1)
        .unwrap()
        .split('<')
        .next()
        .unwrap();
    let first = "a".repeat(5 << 20);
    let mut listed = String::new();
    for (number, part) in [(1, &*first), (2, "the end")] {
        let path = format!("/packed/parts?partNumber={number}&uploadId={upload}");
        let headers = world
            .root
            .sign(&world.server.s3, "s3", "PUT", &path, part.as_bytes());
        let headers: Vec<(&str, &str)> = headers.iter().map(|(n, v)| (&**n, &**v)).collect();
        let answer = ask(&world.server.s3, "PUT", &path, &headers, part.as_bytes());
        let etag = answer.header("etag").unwrap();
        listed += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
    }
    let whole = format!("<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>");
    let path = format!("/packed/parts?uploadId={upload}");
    assert_eq!(world.s3("POST", &path, whole.as_bytes()).0, 200);

    let got = world.get("/kv/v1/packed/text");
    assert_eq!((got.status, got.body == text), (200, true));
    let range = [("range", "bytes=5242878-")];
    let part = world.ask("GET", "/kv/v1/packed/parts", &range, b"");
    assert_eq!((part.status, &*part.body), (206, "aathe end"));
    assert_eq!(
        part.header("content-range"),
        Some("bytes 5242878-5242886/5242887")
    );
    let behind = [("range", "bytes=9999999-")];
    let none = world.ask("GET", "/kv/v1/packed/parts", &behind, b"");
    assert_eq!((none.status, &*none.code()), (416, "InvalidRange"));
    assert_eq!(none.header("content-range"), Some("bytes */5242887"));

    // The other direction, with a value too long for a Raft entry.
    world.put("/kv/v1/packed/back", &text);
    let (status, read) = world.s3("GET", "/packed/back", b"");
    assert_eq!((status, read == text), (200, true));
}

#[test]
fn failed_condition_reports_the_current_revision() {
    let world = World::start(&[]);
    let none = [("if-none-match", "*")];
    let first = world.ask("PUT", "/kv/v1/kv/lock", &none, b"me");
    assert_eq!(first.status, 200, "{}", first.body);
    let revision = first.revision();
    let held = world.ask("PUT", "/kv/v1/kv/lock", &none, b"you");
    assert_eq!((held.status, &*held.code()), (412, "ConditionFailed"));
    assert_eq!(held.json()["error"]["revision"], revision);

    let quoted = format!("\"{revision}\"");
    let same = [("if-match", &*quoted)];
    let second = world.ask("PUT", "/kv/v1/kv/lock", &same, b"me");
    assert_eq!(second.status, 200, "{}", second.body);
    assert!(
        second.revision() > revision,
        "the same bytes are another write"
    );
    for method in ["PUT", "DELETE", "GET"] {
        let stale = world.ask(method, "/kv/v1/kv/lock", &same, b"");
        assert_eq!((stale.status, &*stale.code()), (412, "ConditionFailed"));
        assert_eq!(stale.json()["error"]["revision"], second.revision());
    }
    let known = format!("\"{}\"", second.revision());
    let unchanged = world.ask("GET", "/kv/v1/kv/lock", &[("if-none-match", &known)], b"");
    assert_eq!((unchanged.status, &*unchanged.body), (304, ""));
    assert_eq!(unchanged.revision(), second.revision());

    let same = [("if-match", &*known)];
    assert_eq!(
        world.ask("DELETE", "/kv/v1/kv/lock", &same, b"").status,
        204
    );
    let gone = world.ask("PUT", "/kv/v1/kv/lock", &same, b"");
    assert_eq!((gone.status, &*gone.code()), (412, "ConditionFailed"));
    assert!(gone.json()["error"]["revision"].is_null());
    let gone = world.ask("DELETE", "/kv/v1/kv/lock", &[("if-match", "*")], b"");
    assert_eq!(gone.status, 412);
}

/// Several programs increment a counter. No increment is lost or counted twice.
#[test]
fn one_of_several_writers_with_the_same_revision_wins() {
    let world = World::start(&[]);
    world.put("/kv/v1/kv/counter", "0");
    let raise = || {
        for _ in 0..10 {
            loop {
                let now = world.get("/kv/v1/kv/counter");
                let next = now.body.parse::<u64>().unwrap() + 1;
                let seen = format!("\"{}\"", now.revision());
                let next = next.to_string();
                let put = world.ask(
                    "PUT",
                    "/kv/v1/kv/counter",
                    &[("if-match", &seen)],
                    next.as_bytes(),
                );
                match put.status {
                    200 => break,
                    412 => {}
                    status => panic!("{status}: {}", put.body),
                }
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(raise);
        }
    });
    assert_eq!(world.get("/kv/v1/kv/counter").body, "40");
}

#[test]
fn keys_can_be_any_text_and_invalid_requests_are_rejected() {
    let world = World::start(&[]);
    for path in [
        "kv/a%20b",
        "kv//a//",
        "kv/%2e%2e/x",
        "kv/%C3%BC/%F0%9F%98%80",
        "kv/a+b",
    ] {
        let path = format!("/kv/v1/{path}");
        world.put(&path, &path);
        assert_eq!(world.get(&path).body, path);
    }
    let too_long = format!("/kv/v1/kv/{}", "k".repeat(1025));
    for (method, path, headers, code) in [
        ("PUT", "/kv/v1/kv/a?tll=30s", &[][..], "InvalidRequest"),
        ("PUT", &too_long, &[], "InvalidRequest"),
        (
            "PUT",
            "/kv/v1/kv/a",
            &[("x-amz-acl", "public-read")],
            "InvalidRequest",
        ),
        (
            "PUT",
            "/kv/v1/kv/a",
            &[("if-match", "\"99914b932bd37a50b983c5e7c90ae93b\"")],
            "InvalidRequest",
        ),
        (
            "PUT",
            "/kv/v1/kv/a",
            &[("content-md5", "1B2M2Y8AsgTpgAmY7PhCfg==")],
            "IncompleteBody",
        ),
        ("PUT", "/kv/v1/none/a", &[], "NoSuchBucket"),
        ("POST", "/kv/v1/kv/a", &[], "MethodNotAllowed"),
    ] {
        let refused = world.ask(method, path, headers, b"x");
        assert_eq!(refused.code(), code, "{path} {headers:?}: {}", refused.body);
    }
    assert_eq!(
        world.get("/kv/v1/kv/a").status,
        404,
        "nothing of it was stored"
    );
}

/// Quotas and the audit trail apply as they do for S3.
#[test]
fn quotas_apply_and_writes_are_audited() {
    let world = World::start(&[]);
    world.put("/kv/v1/kv/secret-plan", "x");
    ok(
        world.dir(),
        &["quota", "set", "--bucket", "kv", "--bytes", "1000"],
    );
    let full = world.ask("PUT", "/kv/v1/kv/b", &[], &[b'x'; 2000]);
    assert_eq!((full.status, &*full.code()), (507, "QuotaExceeded"));
    let secret = basic(&world.root);
    // Records reach the store about a second after the response.
    let began = Instant::now();
    let (found, record) = loop {
        let found = ok(
            world.dir(),
            &["audit", "search", "--bucket", "kv", "--json"],
        );
        let of_key = |line: &&str| line.contains("secret-plan");
        if let Some(record) = found.lines().find(of_key).map(str::to_owned) {
            break (found, record);
        }
        assert!(began.elapsed() < Duration::from_secs(30), "{found}");
        thread::sleep(Duration::from_millis(200));
    };
    let record: serde_json::Value = serde_json::from_str(&record).unwrap();
    assert_eq!(record["eventName"], "PutObject");
    assert_eq!(record["userIdentity"]["type"], "Root");
    assert!(!found.contains(secret.trim_start_matches("Basic ")));
}

/// A lock is released when its holder dies, and kept while its holder renews it.
#[test]
fn key_with_a_ttl_expires_unless_renewed() {
    let world = World::start(&[]);
    let (lock, free) = ("/kv/v1/kv/lock?ttl=2s", [("if-none-match", "*")]);
    let taken = world.ask("PUT", lock, &free, b"me");
    assert_eq!(taken.status, 200, "{}", taken.body);
    let quoted = format!("\"{}\"", taken.revision());
    let mine = [("if-match", &*quoted)];
    let mut renewed_at = Instant::now();
    for _ in 0..4 {
        thread::sleep(Duration::from_secs(1));
        renewed_at = Instant::now();
        let renewed = world.ask("PATCH", lock, &mine, b"");
        assert_eq!(renewed.status, 200, "{}", renewed.body);
        assert_eq!(renewed.revision(), taken.revision());
    }
    while world.get("/kv/v1/kv/lock").status == 200 {
        assert!(renewed_at.elapsed() < Duration::from_secs(30), "it stays");
        thread::sleep(Duration::from_millis(50));
    }
    assert!(renewed_at.elapsed() >= Duration::from_secs(2), "too early");

    let late = world.ask("PATCH", lock, &mine, b"");
    assert_eq!((late.status, &*late.code()), (412, "ConditionFailed"));
    assert!(late.json()["error"]["revision"].is_null());
    let late = world.ask("PATCH", lock, &[], b"");
    assert_eq!((late.status, &*late.code()), (404, "NoSuchKey"));
    let next = world.ask("PUT", lock, &free, b"you");
    assert!(
        next.revision() > taken.revision(),
        "the fencing token increases"
    );

    for (method, path) in [("PUT", "?ttl=30"), ("PATCH", "?ttl=soon"), ("PATCH", "")] {
        let refused = world.ask(method, &format!("/kv/v1/kv/lock{path}"), &[], b"");
        assert_eq!((refused.status, &*refused.code()), (400, "InvalidRequest"));
    }
    let stays = world.ask("PATCH", "/kv/v1/kv/lock?ttl=never", &[], b"");
    assert_eq!(stays.revision(), next.revision());
    thread::sleep(Duration::from_millis(3_500));
    assert_eq!(world.get("/kv/v1/kv/lock").body, "you");
}
