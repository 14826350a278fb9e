//! Where keys without a bucket name are stored when several tenants share a server.

use std::time::{Duration, Instant};

use serde_json::json;

use super::process::{fails, ok};
use super::signed::Key;
use super::{World, ask, basic};

/// Creates a tenant with one user, and a file `value` to store.
fn tenant_user(world: &World, tenant: &str, own_names: bool) -> Key {
    let dir = world.dir();
    std::fs::write(dir.join("value"), "1").unwrap();
    let mut create = vec!["tenant", "create", tenant];
    create.extend(own_names.then_some("--own-names"));
    ok(dir, &create);
    let in_tenant = |args: &[&str]| ok(dir, &[args, &["--tenant", tenant]].concat());
    in_tenant(&["user", "create", "u", "--policy", "readwrite"]);
    let key = in_tenant(&["access-key", "create", "--user", "u", "--json"]);
    Key::of(&serde_json::from_str(&key).unwrap())
}

fn with_key<'a>(key: &'a Key, args: &[&'a str]) -> Vec<&'a str> {
    let (access, secret) = (key.access_key.as_str(), key.secret_key.as_str());
    [args, &["--access-key", access, "--secret-key", secret]].concat()
}

/// Stores a bare key and returns the bucket that it went to.
fn put(world: &World, key: &Key, args: &[&str]) -> String {
    let args = [&["put", "--json"], args, &["value"]].concat();
    let stored = ok(world.dir(), &with_key(key, &args));
    let stored: serde_json::Value = serde_json::from_str(&stored).unwrap();
    stored["bucket"].as_str().unwrap().to_owned()
}

#[test]
fn first_user_to_store_a_key_does_not_get_roots_default_bucket() {
    let world = World::start(&[]);
    let dir = world.dir();
    let ann = tenant_user(&world, "acme", false);
    assert_eq!(ok(dir, &with_key(&ann, &["ls"])), "");
    // Naming `kv` does not create it either.
    let (code, error) = fails(dir, &with_key(&ann, &["put", "kv/a", "value"]));
    assert!(code == 3 && error.contains("bucket create kv"), "{error}");
    let secret = basic(&ann);
    let as_ann = |method, path, body: &[u8]| {
        let headers = [("authorization", secret.as_str())];
        ask(&world.server.http, method, path, &headers, body)
    };
    assert_eq!(as_ann("PUT", "/kv/v1/kv/a", b"1").code(), "NoSuchBucket");
    let writes = br#"{"do":[{"put":"kv/a","value":"1"}]}"#;
    assert_eq!(as_ann("POST", "/kv/v1/_txn", writes).code(), "NoSuchBucket");

    let hers = put(&world, &ann, &["mine"]);
    assert!(hers.starts_with("kv-0000"), "{hers}");
    assert_eq!(put(&world, &world.root, &["secret"]), "kv");
    assert_eq!(put(&world, &ann, &["--ttl", "1h", "lease"]), hers);
    assert_eq!(ok(dir, &with_key(&ann, &["get", "mine"])), "1");
    assert_eq!(fails(dir, &with_key(&ann, &["get", "secret"])).0, 3);
    assert_eq!(fails(dir, &with_key(&ann, &["get", "kv/secret"])).0, 4);
    ok(dir, &with_key(&ann, &["delete", "lease"]));
    for command in ["ls", "range"] {
        let listed = ok(dir, &with_key(&ann, &[command]));
        assert!(
            listed.lines().count() == 1 && listed.contains("mine"),
            "{listed}"
        );
    }
    let separate = tenant_user(&world, "globex", true);
    assert_eq!(put(&world, &separate, &["theirs"]), "kv");
    assert_eq!(fails(dir, &["get", "theirs"]).0, 3);
    let anonymous = ask(&world.server.s3, "GET", "/_minikv/default-bucket", &[], b"");
    assert_eq!(anonymous.status, 403);
}

#[test]
fn tenant_that_owns_kv_keeps_it_and_receives_no_bare_keys_of_others() {
    let port = format!("127.0.0.1:{}", minikv_tests::server::free_port());
    let world = World::start(&["--kv-addr", &port]);
    let dir = world.dir();
    let ann = tenant_user(&world, "acme", false);
    let as_ann = |method, path, body: &str| {
        let address = &world.server.s3;
        ann.send(address, "s3", method, path, body.as_bytes()).0
    };
    assert_eq!(as_ann("PUT", "/kv", ""), 200);
    let open = r#"{"Statement":{"Effect":"Allow","Principal":"*","Action":"s3:*","Resource":"arn:aws:s3:::kv/*"}}"#;
    assert_eq!(as_ann("PUT", "/kv?policy=", open), 204);
    world.put("/kv/v1/kv/old", "from before");

    assert_eq!(ask(&port, "DELETE", "/old", &[], b"").status, 204);
    assert_eq!(ask(&port, "PUT", "/alias", &[], b"2").status, 200);
    assert_eq!(put(&world, &world.root, &["secret"]), "kv-000000000001");
    assert_eq!(ask(&port, "GET", "/secret", &[], b"").body, "1");
    assert_eq!(ok(dir, &["get", "alias"]), "2");
    for path in ["/kv/secret", "/kv/alias"] {
        assert_eq!(as_ann("GET", path, ""), 404);
    }
    assert_eq!(ok(dir, &with_key(&ann, &["get", "old"])), "from before");
    assert!(fails(dir, &["get", "old"]).1.contains("write kv/old"));
    assert_eq!(ok(dir, &["get", "kv/old"]), "from before");

    // Root's keys stay where they are when the name becomes available.
    assert_eq!(as_ann("DELETE", "/kv/old", ""), 204);
    assert_eq!(as_ann("DELETE", "/kv", ""), 204);
    world.put("/kv/v1/kv/new", "3");
    assert_eq!(ok(dir, &["get", "secret"]), "1");
}

#[test]
fn bare_key_is_rejected_when_another_tenant_owns_both_names() {
    let world = World::start(&[]);
    let ann = tenant_user(&world, "acme", false);
    for bucket in ["/kv", "/kv-000000000001"] {
        assert_eq!(ann.send(&world.server.s3, "s3", "PUT", bucket, b"").0, 200);
    }
    let (code, error) = fails(world.dir(), &["put", "secret", "value"]);
    assert!(code == 4 && error.contains("another tenant"), "{error}");
}

#[test]
fn config_file_user_in_the_default_tenant_has_a_separate_default_bucket() {
    let config = tempfile::NamedTempFile::new().unwrap();
    let text = "[[users]]\naccess-key = \"ANNSKEY\"\nsecret-key = \"anns-secret-8812\"\ntenant = \"default\"\n";
    std::fs::write(config.path(), text).unwrap();
    let world = World::start(&["--config", config.path().to_str().unwrap()]);
    std::fs::write(world.dir().join("value"), "1").unwrap();
    let ann = Key {
        access_key: "ANNSKEY".to_owned(),
        secret_key: "anns-secret-8812".to_owned(),
    };
    assert!(put(&world, &ann, &["mine"]).starts_with("kv-000000000001-"));
    assert_eq!(put(&world, &world.root, &["secret"]), "kv");
    assert_eq!(ok(world.dir(), &with_key(&ann, &["get", "mine"])), "1");
}

#[test]
fn default_bucket_is_empty_before_its_first_write() {
    let world = World::start(&[]);
    world.put("/kv/v1/demo/cfg/other", "1");
    let page = world.get("/kv/v1/kv?prefix=cfg/&values=1").json();
    assert_eq!(page["items"], json!([]), "{page}");
    let keys = json!({"keys": ["kv/cfg/a", "demo/cfg/other", "kv/cfg/b"]});
    let items = world.call("_get", &[], &keys).json()["items"].take();
    assert_eq!(items[0], json!({"key": "kv/cfg/a", "present": false}));
    assert_eq!(
        (&items[1]["value"], &items[2]["present"]),
        (&json!("1"), &json!(false))
    );
    let watch = |token: &str| world.watch(&format!("kv?prefix=cfg/&values=1&watch={token}"));
    let listed = page["watch"].as_str().unwrap();
    let early = [watch(listed), watch("now")];
    world.put("/kv/v1/demo/cfg/other", "2");
    assert_eq!(
        world.s3("HEAD", "/kv", b"").0,
        404,
        "a read creates nothing"
    );

    let revision = world.put("/kv/v1/kv/cfg/a", "first");
    for mut stream in early.into_iter().chain([watch(listed)]) {
        let event = &stream.events(1)[0];
        assert_eq!(
            (&event["revision"], &event["value"]),
            (&json!(revision), &json!("first"))
        );
    }
    assert_eq!(world.get("/kv/v1/other").code(), "NoSuchBucket");
}

/// Otherwise, a caller could spell the keys of other tenants by trying prefixes.
#[test]
fn watch_of_a_missing_default_bucket_begins_whether_or_not_other_buckets_match_its_prefix() {
    let world = World::start(&[]);
    world.put("/kv/v1/demo/other", "1");
    let opened = Instant::now();
    let mut streams = ["x/", "y/"].map(|prefix| {
        let mut stream = world.watch(&format!("kv?prefix={prefix}&watch=now"));
        assert_eq!(stream.json()["type"], "token");
        stream
    });
    assert_eq!(world.s3("PUT", "/kv", b"").0, 200);
    world.put("/kv/v1/demo/x/secret", "1");
    for stream in &mut streams {
        assert_eq!(stream.json()["type"], "token");
    }
    assert!(
        opened.elapsed() < Duration::from_secs(10),
        "a watch sent only its periodic token"
    );
}
