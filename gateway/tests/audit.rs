//! The audit trail of a real server: who did what, and who was denied.

use std::io::Write;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use minikv_model::auth::signature_v4::{EMPTY_SHA256, Signer};
use minikv_tests::Poller;
use process::{Server, fails, ok, run, text};
use serde_json::{Value, json};
use signed::Key;

use crate::process;
use crate::process::signed;

const USERS: &str = "\
[[users]]
access-key = \"ALICESKEY\"
secret-key = \"alices-secret-8812\"
display-name = \"alice\"
[[users]]
access-key = \"BOBSKEY\"
secret-key = \"bobs-secret-4431\"
display-name = \"bob\"
";

const ALICE: [&str; 4] = [
    "--access-key",
    "ALICESKEY",
    "--secret-key",
    "alices-secret-8812",
];
const BOB: [&str; 4] = [
    "--access-key",
    "BOBSKEY",
    "--secret-key",
    "bobs-secret-4431",
];

fn start(dir: &Path) -> Server {
    start_by(Server::start, dir)
}

fn start_by(start: fn(&Path, &[&str]) -> Server, dir: &Path) -> Server {
    std::fs::write(dir.join("minikv.toml"), USERS).unwrap();
    std::fs::write(dir.join("file"), "some words").unwrap();
    start(dir, &["--config", "minikv.toml"])
}

fn records(dir: &Path, args: &[&str]) -> Vec<Value> {
    let said = ok(dir, &[&["audit", "search", "--json"], args].concat());
    said.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Records reach the store about a second after the response.
fn wait_for(dir: &Path, args: &[&str]) -> Vec<Value> {
    let found = Poller::within_secs(30)
        .every_ms(200)
        .try_until_blocking(|| {
            let found = records(dir, args);
            (!found.is_empty()).then_some(found).ok_or_else(String::new)
        });
    found.unwrap_or_default()
}

/// A team wants to know who deleted a missing file. Bob had tried earlier and was denied.
#[test]
fn trail_shows_who_deleted_an_object() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = start(dir);
    ok(dir, &[&["bucket", "create", "photos"][..], &ALICE].concat());
    ok(
        dir,
        &[&["put", "photos/a b.jpg", "file"][..], &ALICE].concat(),
    );
    fails(dir, &[&["delete", "photos/a b.jpg"][..], &BOB].concat());
    let swapped = [
        "--access-key",
        "alices-secret-8812",
        "--secret-key",
        "ALICESKEY",
    ];
    fails(
        dir,
        &[&["get", "photos/a b.jpg", "-"][..], &swapped].concat(),
    );
    ok(dir, &[&["delete", "photos/a b.jpg"][..], &ALICE].concat());

    let of_it = [
        "--bucket",
        "photos",
        "--key",
        "a b.jpg",
        "--action",
        "DeleteObject",
    ];
    let done = wait_for(dir, &[&of_it[..], &["--outcome", "ok"]].concat());
    assert_eq!(done.len(), 1, "{done:?}");
    assert_eq!(done[0]["userIdentity"]["userName"], "alice");
    assert_eq!(done[0]["userIdentity"]["accessKeyId"], "ALICESKEY");
    assert_eq!(done[0]["sourceIPAddress"], "127.0.0.1");
    let refused = records(dir, &[&of_it[..], &["--outcome", "AccessDenied"]].concat());
    assert_eq!(refused.len(), 1);
    assert_eq!(refused[0]["userIdentity"]["userName"], "bob");
    let put = records(dir, &["--user", "alice", "--action", "PutObject"]);
    let received = put[0]["additionalEventData"]["bytesTransferredIn"].as_u64();
    assert!(received >= Some(10), "{put:?}");

    let shown = ok(dir, &["audit", "tail", "-n", "1", "--action", "Delete*"]);
    assert!(
        shown.contains("alice  DeleteObject  photos/a b.jpg  ok"),
        "{shown}"
    );
    // No secret, not even in the wrong field, and no signature.
    let everything = ok(dir, &["audit", "search", "--json"]);
    for secret in [
        "alices-secret-8812",
        "bobs-secret-4431",
        "ignature",
        "Credential",
    ] {
        assert!(!everything.contains(secret), "{secret} in {everything}");
    }
    // The trail is not accessible as a bucket.
    assert!(!ok(dir, &["bucket", "ls"]).contains("audit"));
    fails(dir, &["ls", ".minikv.audit/"]);
    assert_eq!(server.stop().0, Some(0));
}

#[test]
fn admin_calls_record_what_they_affected_and_no_secret() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start_node(dir, &[]);
    let root = Key::of_root(dir);
    let call = |key: &Key, method: &str, path: &str, body: Value| {
        let path = format!("/admin/v1/{path}");
        key.ask(&server, method, &path, &body.to_string())
    };
    let done = |method: &str, path: &str, body: Value| {
        let (status, response) = call(&root, method, path, body);
        assert_eq!(status, 200, "{path}: {response}");
        response
    };
    let minio = |method: &str, path: &str, body: &str| {
        let path = format!("/minio/admin/v3/{path}");
        let (status, response) = root.send(&server.s3, "s3", method, &path, body.as_bytes());
        assert_eq!(status, 200, "{path}: {response}");
    };
    done("POST", "tenants", json!({ "name": "acme" }));
    let ann = json!({ "name": "ann", "tenant": "acme", "policies": ["readonly", "tenant-admin"] });
    done("POST", "users", ann);
    let new_key = json!({ "user": "ann", "tenant": "acme" });
    let ann = Key::of(&done("POST", "access-keys", new_key));
    done("POST", "users", json!({ "name": "bob" }));
    let secret = "chosen-secret-5521";
    let chosen = json!({ "user": "bob", "access_key": "BOBSKEY", "secret_key": secret });
    done("POST", "access-keys", chosen);
    let swapped = json!({ "user": "bob", "access_key": secret, "secret_key": "BOBS" });
    assert_eq!(call(&root, "POST", "access-keys", swapped).0, 400);
    // Ann's own record must not tell her whose key that is.
    assert_eq!(
        call(&ann, "DELETE", "access-keys/BOBSKEY", json!({})).0,
        404
    );
    assert_eq!(
        call(&ann, "POST", "tenants", json!({ "name": "hers" })).0,
        403
    );
    assert_eq!(call(&ann, "POST", "users", json!({ "name": "cy" })).0, 200);
    done("DELETE", "access-keys/BOBSKEY", json!({}));
    done("PUT", "quotas/tenants/acme?bytes=5", json!({}));
    done("PUT", "quotas/buckets/demo?bytes=5", json!({}));
    let policy = r#"{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["s3:GetObject"],"Resource":["arn:aws:s3:::a/*"]}]}"#;
    minio("PUT", "add-canned-policy?name=app", policy);
    let attach = "set-user-or-group-policy?isGroup=false&policyName=app&userOrGroup=bob";
    minio("PUT", attach, "");
    minio("DELETE", "remove-user?accessKey=bob", "");

    wait_for(dir, &["--action", "DELETE /admin/v1/users/bob"]);
    let trail = ok(dir, &["audit", "search"]);
    for expected in [
        "POST /admin/v1/tenants  tenant=acme  ok",
        "POST /admin/v1/users  user=ann policy=readonly,tenant-admin tenant=acme  ok",
        &format!(
            "access-keys  user=ann key={} tenant=acme  ok",
            ann.access_key
        ),
        "POST /admin/v1/access-keys  user=bob key=BOBSKEY tenant=default  ok",
        "POST /admin/v1/access-keys  user=bob key=chosen-s… tenant=default  InvalidRequest",
        "DELETE /admin/v1/access-keys/BOBSKEY  key=BOBSKEY  InvalidRequest",
        "POST /admin/v1/tenants  tenant=hers  AccessDenied",
        "POST /admin/v1/users  user=cy tenant=acme  ok",
        "DELETE /admin/v1/access-keys/BOBSKEY  user=bob key=BOBSKEY tenant=default  ok",
        "PUT /admin/v1/quotas/tenants/acme  tenant=acme  ok",
        "PUT /admin/v1/quotas/buckets/demo  demo  ok",
        "PUT /admin/v1/policies/app  policy=app  ok",
        "POST /admin/v1/policies/app/attach  user=bob policy=app tenant=default  ok",
        "DELETE /admin/v1/users/bob  user=bob tenant=default  ok",
    ] {
        assert!(trail.contains(expected), "{expected} is not in\n{trail}");
    }
    let found = records(dir, &["--affected", "tenant-admin"]);
    let parameters: Vec<&Value> = found.iter().map(|one| &one["requestParameters"]).collect();
    let expected = json!({
        "path": "/admin/v1/users", "userName": "ann", "policyNames": ["readonly", "tenant-admin"], "tenantName": "acme",
    });
    assert_eq!(parameters, [&expected]);
    let everything = ok(dir, &["audit", "search", "--json"]);
    for hidden in [secret, &ann.secret_key, "Statement"] {
        assert!(!everything.contains(hidden), "{hidden} in {everything}");
    }
    assert!(ok(dir, &["audit", "verify"]).contains("none is missing"));
}

/// Records older than a second survive, and so do those that were not in the store yet.
#[test]
fn killed_server_keeps_its_records() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = start_by(Server::start_node, dir);
    ok(dir, &["put", "kv/early", "file"]);
    std::thread::sleep(Duration::from_millis(1_100));
    ok(dir, &["put", "kv/late", "file"]);
    std::thread::sleep(Duration::from_millis(300));
    server.signal("KILL");
    server.end();
    let server = start_by(Server::start_node, dir);
    for key in ["early", "late"] {
        let put = ["--key", key, "--action", "PutObject", "--outcome", "ok"];
        let found = wait_for(dir, &put);
        assert_eq!(found.len(), 1, "{key}: {found:?}");
    }
    assert!(ok(dir, &["audit", "verify"]).contains("none is missing"));
    // A graceful stop leaves nothing behind.
    ok(dir, &["delete", "kv/late"]);
    assert_eq!(server.stop().0, Some(0));
    let left = std::fs::read_dir(dir.join("minikv-data/audit")).unwrap();
    let left: Vec<_> = left.map(|entry| entry.unwrap().file_name()).collect();
    assert!(left.is_empty(), "{left:?}");
    let _server = start_by(Server::start_node, dir);
    assert_eq!(
        records(dir, &["--key", "late", "--action", "DeleteObject"]).len(),
        1
    );
}

#[test]
fn server_reports_that_auditing_is_disabled() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start_node(dir, &["--audit=false"]);
    let failed = run(dir, &["audit", "tail"]);
    let said = text(&failed.stderr);
    assert!(said.contains("audit = true"), "{said}");
}

/// The headers of a request without a body.
fn signed(server: &Server, method: &str, uri: &str, keys: (&str, &str)) -> Vec<(String, String)> {
    let request = ::http::Request::builder().method(method).uri(uri);
    let request = request.header("host", &server.s3).body(()).unwrap();
    let (mut parts, ()) = request.into_parts();
    let signer = Signer {
        access_key: keys.0,
        secret_key: keys.1,
        region: "us-east-1",
        service: "s3",
    };
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let (headers, now) = (&mut parts.headers, now.as_secs());
    let signed = signer.sign(&parts.method, &parts.uri, headers, EMPTY_SHA256, now);
    signed.unwrap();
    let headers = parts.headers.iter();
    headers
        .map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned()))
        .collect()
}

/// A client that disconnects during a write is still recorded.
#[test]
fn client_that_disconnects_is_in_the_trail() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = start(dir);
    ok(dir, &[&["bucket", "create", "photos"][..], &ALICE].concat());
    let keys: Vec<String> = (0..24).map(|n| format!("photos/{n}")).collect();
    for key in &keys {
        ok(dir, &[&["put", key, "file"][..], &ALICE].concat());
    }
    for (n, key) in keys.iter().enumerate() {
        let uri = format!("/{key}");
        let headers = signed(&server, "DELETE", &uri, ("ALICESKEY", "alices-secret-8812"));
        let mut head = format!("DELETE {uri} HTTP/1.1\r\n");
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        let mut socket = std::net::TcpStream::connect(&server.s3).unwrap();
        socket.write_all(format!("{head}\r\n").as_bytes()).unwrap();
        // Disconnect immediately, or up to a few milliseconds into the request.
        std::thread::sleep(Duration::from_micros(250 * n as u64));
    }
    // The last requests may still be running.
    std::thread::sleep(Duration::from_secs(2));
    let left = ok(dir, &["ls", "-r", "photos/"]);
    let left = left.lines().count();
    assert!(left < keys.len(), "some were deleted");
    let of_them = ["--bucket", "photos", "--action", "DeleteObject"];
    wait_for(dir, &of_them);
    assert_eq!(records(dir, &of_them).len(), keys.len() - left);
}

/// One team has a runaway loop. It gets SlowDown, and the other teams are unaffected.
#[test]
fn key_above_its_rate_limit_gets_slow_down() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let limit = "[limits]\nkey-requests-per-second = 2\n";
    std::fs::write(dir.join("minikv.toml"), format!("{limit}{USERS}")).unwrap();
    let server = Server::start(dir, &["--config", "minikv.toml"]);
    let list = |key: &str, secret: &str| {
        let headers = signed(&server, "GET", "/", (key, secret));
        let headers: Vec<(&str, &str)> = headers.iter().map(|(n, v)| (&**n, &**v)).collect();
        process::http(&server.s3, "GET", "/", &headers, b"")
    };
    let answers: Vec<_> = (0..50)
        .map(|_| list("ALICESKEY", "alices-secret-8812"))
        .collect();
    let refused = answers.iter().find(|(status, _)| *status == 503).unwrap();
    assert!(refused.1.contains("<Code>SlowDown</Code>"), "{}", refused.1);
    assert!(answers.iter().any(|(status, _)| *status == 200));
    assert_eq!(list("BOBSKEY", "bobs-secret-4431").0, 200);
}
