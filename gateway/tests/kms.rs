//! MinIO's static key and auto-encryption, with a real server.
//!
//! Elsewhere: Vault, clusters and drives (`compat-tests/integrations/kms`).

use std::fs;
use std::path::Path;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};

use crate::import::world::Store;
use crate::notify::receiver::Receiver;
use crate::process::signed::Key;
use crate::process::{Server, fails, http, minikv, ok, text};

const VARIABLE: &str = "MINIO_KMS_SECRET_KEY";
const KEY: &str = "app-key:AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
const OTHER_KEY: &str = "app-key:AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgI=";
const AUTO: (&str, &str) = ("MINIO_KMS_AUTO_ENCRYPTION", "on");

fn key_command(dir: &Path, command: &str, variables: &[(&str, &str)]) -> Result<(), String> {
    let output = minikv(dir, &["key", command])
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    output
        .status
        .success()
        .then_some(())
        .ok_or_else(|| text(&output.stderr))
}

#[test]
fn wrong_static_key_locks_only_encrypted_objects() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let ring = || fs::read_to_string(dir.join("minikv-data/keyring.toml")).unwrap();
    fs::write(dir.join("body"), "content").unwrap();
    fs::write(dir.join("key"), format!("\u{feff}{KEY}\r\n")).unwrap();
    let server = Server::spawn(dir, &[], &[("MINIO_KMS_SECRET_KEY_FILE", "./key"), AUTO]).unwrap();
    ok(dir, &["put", "demo/encrypted", "body"]);
    ok(dir, &["user", "create", "bob", "--policy", "readwrite"]);
    let key = ok(dir, &["access-key", "create", "--user", "bob", "--json"]);
    let key: serde_json::Value = serde_json::from_str(&key).unwrap();
    let access = format!("--access-key={}", key["access_key"].as_str().unwrap());
    let secret = format!("--secret-key={}", key["secret_key"].as_str().unwrap());
    let batch = br#"{"do": [{"put": "demo/a", "value": "1"}, {"put": "demo/b", "value": "2"}]}"#;
    let basic = format!(
        "{}:{}",
        key["access_key"].as_str().unwrap(),
        key["secret_key"].as_str().unwrap()
    );
    let basic = format!("Basic {}", BASE64_STANDARD.encode(basic));
    let response = http(
        &server.http,
        "POST",
        "/kv/v1/_batch",
        &[("authorization", &basic)],
        batch,
    );
    assert_eq!(response.0, 200, "{response:?}");
    drop(server);

    let before = ring();
    let server = Server::spawn(dir, &[], &[(VARIABLE, OTHER_KEY)]).unwrap();
    for object in ["demo/encrypted", "demo/a"] {
        let error = fails(dir, &["get", object]).1;
        assert!(error.contains("key management service"), "{error}");
    }
    ok(dir, &["put", "demo/plain", "body", &access, &secret]);
    for command in ["rotate", "protect", "unprotect"] {
        let error = key_command(dir, command, &[(VARIABLE, OTHER_KEY)]).unwrap_err();
        assert!(error.contains(VARIABLE), "{error}");
    }
    assert_eq!(ring(), before);
    drop(server);

    let both = [
        (VARIABLE, OTHER_KEY),
        ("MINIKV_KMS_PREVIOUS_SECRET_KEY", KEY),
    ];
    key_command(dir, "protect", &both).unwrap();
    key_command(dir, "unprotect", &both[..1]).unwrap();
    let _server = Server::spawn(dir, &[], &[]).unwrap();
    assert_eq!(
        ok(dir, &["get", "demo/encrypted", &access, &secret]),
        "content"
    );
}

/// Sends the events of a new bucket `photos` to a target that has a secret.
fn subscribe(dir: &Path, server: &Server) -> Receiver {
    let receiver = Receiver::start();
    fs::write(dir.join("token"), "canary").unwrap();
    fs::write(dir.join("body"), "content").unwrap();
    let url = format!("--url={}", receiver.url());
    ok(dir, &["target", "add", "hooks", &url, "--token-file=token"]);
    ok(dir, &["bucket", "create", "photos"]);
    let rules = b"<NotificationConfiguration><QueueConfiguration>\
        <Queue>arn:minio:sqs::hooks:webhook</Queue><Event>s3:ObjectCreated:*</Event>\
        </QueueConfiguration></NotificationConfiguration>";
    let response = Key::of_root(dir).send(&server.s3, "s3", "PUT", "/photos?notification", rules);
    assert_eq!(response.0, 200, "{response:?}");
    receiver
}

#[test]
fn events_are_delivered_while_the_master_keys_are_locked() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::spawn(dir, &[], &[(VARIABLE, KEY)]).unwrap();
    let receiver = subscribe(dir, &server);
    drop(server);

    let _server = Server::spawn(dir, &[], &[]).unwrap();
    ok(dir, &["put", "photos/a", "body"]);
    receiver.expect(&["ObjectCreated:Put a"]);
    assert!(receiver.sent()[0].head.contains("Bearer canary"));
}

#[test]
fn target_with_a_locked_secret_resumes_when_the_key_is_loaded() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::spawn(dir, &[], &[]).unwrap();
    let receiver = subscribe(dir, &server);
    drop(server);

    // No server has had the KMS since the move, so the secret still needs its master key.
    key_command(dir, "protect", &[(VARIABLE, KEY)]).unwrap();
    let _server = Server::spawn(dir, &[], &[]).unwrap();
    ok(dir, &["put", "photos/a", "body"]);
    let error = fails(dir, &["target", "test", "hooks"]).1;
    assert!(error.contains("key management service"), "{error}");
    // Recording the target's error causes one more attempt, which must not find the key.
    std::thread::sleep(Duration::from_secs(3));
    key_command(dir, "unprotect", &[(VARIABLE, KEY)]).unwrap();
    receiver.expect(&["ObjectCreated:Put a"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn import_stops_at_once_while_the_master_keys_are_locked() {
    let source = Store::start(&[]);
    let encrypted = [("x-amz-server-side-encryption", "AES256")];
    source.put("demo/a", &encrypted, "content").await;
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    drop(Server::spawn(dir, &[], &[(VARIABLE, KEY)]).unwrap());
    let _server = Server::spawn(dir, &[], &[(VARIABLE, OTHER_KEY)]).unwrap();
    let (access, secret) = source.keys();
    let keys = [
        format!("--from-access-key={access}"),
        format!("--from-secret-key={secret}"),
    ];
    let error = fails(
        dir,
        &["import", "--from", &source.url(), &keys[0], &keys[1]],
    )
    .1;
    assert!(
        error.contains("key management service") && !error.contains("not copied"),
        "{error}"
    );
}

#[test]
fn settings_of_one_node_apply_to_the_other_servers_until_it_drops_them() {
    let [first, second, third] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let addresses = [(); 2].map(|()| format!("127.0.0.1:{}", minikv_tests::server::free_port()));
    let start = |dir: &Path, address: &str, variables: &[(&str, &str)]| {
        let args = ["--rpc-addr", address, "--advertise-addr", address];
        Server::spawn(dir, &args, variables).unwrap()
    };
    let invitation = |role| {
        let made = ok(
            first.path(),
            &["cluster", "token", "--role", role, "--json"],
        );
        let made: serde_json::Value = serde_json::from_str(&made).unwrap();
        let [token, address] = ["token", "address"].map(|name| made[name].as_str().unwrap());
        format!("{token}@{address}")
    };
    let settings = [AUTO, ("MINIKV_STRIP_LEADING_SLASHES", "true")];
    let founder = start(first.path(), &addresses[0], &settings);
    let node = start(
        second.path(),
        &addresses[1],
        &[("MINIKV_JOIN", &invitation("node"))],
    );
    let role = [
        ("MINIKV_ROLE", "gateway"),
        ("MINIKV_JOIN", &invitation("gateway")),
    ];
    let gateway = Server::spawn(third.path(), &[], &role).unwrap();
    let root = Key::of_root(first.path());
    assert_eq!(root.send(&founder.s3, "s3", "PUT", "/shared", b"").0, 200);
    // Whether the object is encrypted, and whether its key has lost the slash.
    let write_through = |server: &Server| {
        let send = |method, path| root.send(&server.s3, "s3", method, path, b"");
        send("DELETE", "/shared/b");
        send("PUT", "/shared/a");
        send("PUT", "/shared//b");
        let listing = send("GET", "/shared?prefix=a").1;
        // The ETag of an SSE-KMS object is not the MD5 of its content.
        let is_encrypted = listing.contains("<ETag>") && !listing.contains("d41d8cd98f00b204");
        (is_encrypted, send("GET", "/shared/b").0 == 200)
    };
    for server in [&node, &gateway] {
        assert_eq!(write_through(server), (true, true));
    }
    founder.stop();
    let founder = start(first.path(), &addresses[0], &[]);
    for server in [&founder, &node, &gateway] {
        crate::sso::eventually("the settings are off", || {
            write_through(server) == (false, false)
        });
    }
}
