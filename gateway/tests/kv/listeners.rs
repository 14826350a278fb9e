//! What MinIO's clients hear: filters, user agents, and listening to all buckets.
//!
//! Elsewhere: the comparison with MinIO, and the real `mc` (`compat-tests/other_stores/events`).

use std::fs;

use serde_json::{Value, json};

use super::World;
use super::process::{http, ok};
use super::signed::Key;
use super::watch::Stream;

const EVENTS: &str =
    "events=s3:BucketCreated:*&events=s3:ObjectCreated:*&events=s3:ObjectRemoved:*&ping=1";
const MIRROR: &str = "MinIO (linux; amd64) minio-go/v7.0.88 mc-mirror:there/RELEASE";

fn listen(world: &World, key: &Key, path: &str) -> Stream {
    let signed = key.sign(&world.server.s3, "s3", "GET", path, b"");
    let signed: Vec<(&str, &str)> = signed.iter().map(|(n, v)| (&**n, &**v)).collect();
    Stream::open(&world.server.s3, path, &signed)
}

fn send(world: &World, method: &str, path: &str, agent: &str) {
    let signed = world.root.sign(&world.server.s3, "s3", method, path, b"");
    let mut headers: Vec<(&str, &str)> = signed.iter().map(|(n, v)| (&**n, &**v)).collect();
    headers.push(("user-agent", agent));
    let (status, body) = http(&world.server.s3, method, path, &headers, b"");
    assert!(status < 300, "{method} {path}: {body}");
}

/// The next record as `NAME BUCKET/KEY AGENT`.
fn next(stream: &mut Stream) -> String {
    let mut records = (0..12).filter_map(|_| stream.json()["Records"].get(0).cloned());
    let record = records.next().expect("an event");
    let text = |path| record.pointer(path).and_then(Value::as_str).unwrap();
    let [name, bucket, key, agent] = [
        "/eventName",
        "/s3/bucket/name",
        "/s3/object/key",
        "/source/userAgent",
    ]
    .map(text);
    format!("{name} {bucket}/{key} {agent}")
}

fn user(world: &World, name: &str, statements: Value) -> Key {
    let policy = json!({ "Version": "2012-10-17", "Statement": statements });
    let state = format!(
        "policies = [{{ name = '{name}', dialect = 'minio', document = '{policy}' }}]\n\
         users = [{{ name = '{name}', policies = ['{name}'] }}]"
    );
    fs::write(world.dir().join("user.toml"), state).unwrap();
    ok(world.dir(), &["apply", "user.toml"]);
    let made = ok(
        world.dir(),
        &["access-key", "create", "--user", name, "--json"],
    );
    Key::of(&serde_json::from_str(&made).unwrap())
}

fn may_list(bucket: &str) -> Value {
    json!({ "Effect": "Allow", "Action": "s3:ListBucket", "Resource": format!("arn:aws:s3:::{bucket}") })
}

#[test]
fn listener_gets_minio_names_and_the_user_agent_for_keys_that_match_its_wildcards() {
    let world = World::start(&[]);
    let path = format!("/demo?{EVENTS}&prefix=a/*/in/&suffix=*.jp%3F");
    let mut stream = listen(&world, &world.root, &path);
    send(&world, "PUT", "/demo/a/b/out/c.jpg", "other");
    for (method, query, name) in [
        ("PUT", "", "Created:Put"),
        ("DELETE", "?tagging", "Created:DeleteTagging"),
        ("DELETE", "", "Removed:Delete"),
    ] {
        send(
            &world,
            method,
            &format!("/demo/a/b/in/c.jpg{query}"),
            "app/1",
        );
        assert_eq!(
            next(&mut stream),
            format!("s3:Object{name} demo/a/b/in/c.jpg app/1")
        );
    }
}

#[test]
fn wildcard_in_a_prefix_does_not_widen_a_policy() {
    let world = World::start(&[]);
    let mut statement = may_list("demo");
    statement["Condition"] = json!({ "StringLike": { "s3:prefix": "home/?/*" } });
    let ann = user(&world, "ann", statement);
    for (prefix, status) in [("home/a/*/x", " 200 "), ("home/*/", " 403 ")] {
        let head = listen(&world, &ann, &format!("/demo?{EVENTS}&prefix={prefix}")).head;
        assert!(head.contains(status), "{prefix}: {head}");
    }
}

#[test]
fn listener_to_all_buckets_hears_only_those_that_it_may_list() {
    let world = World::start(&[]);
    // The public bucket `files` belongs to another tenant.
    crate::suspension::create_tenants(world.dir());
    send(&world, "PUT", "/private", "");
    let path = format!("/?{EVENTS}");
    let denial = json!({ "Effect": "Deny", "Action": "s3:ListenNotification", "Resource": "arn:aws:s3:::*" });
    for (name, statements) in [
        ("bob", may_list("none")),
        ("cy", json!([may_list("demo"), denial])),
    ] {
        let head = listen(&world, &user(&world, name, statements), &path).head;
        assert!(head.contains(" 403 "), "{name}: {head}");
    }
    let ann = user(&world, "ann", may_list("demo*"));
    let mut stream = listen(&world, &ann, &path);
    // Changes to different keys may arrive in any order.
    for number in 0..20 {
        send(&world, "PUT", &format!("/files/{number}"), "");
        send(&world, "PUT", &format!("/private/{number}"), "");
    }
    // She may not see who made a request, unless it was a mirror.
    send(&world, "PUT", "/demo/k", "app/1");
    assert_eq!(next(&mut stream), "s3:ObjectCreated:Put demo/k ");
    send(&world, "PUT", "/demo-new", "");
    send(&world, "PUT", "/demo-new/k", "");
    send(&world, "DELETE", "/demo-new/k", MIRROR);
    assert_eq!(next(&mut stream), "s3:BucketCreated:* demo-new/ ");
    assert_eq!(next(&mut stream), "s3:ObjectCreated:Put demo-new/k ");
    assert_eq!(
        next(&mut stream),
        format!("s3:ObjectRemoved:Delete demo-new/k {MIRROR}")
    );

    ok(world.dir(), &["user", "disable", "ann"]);
    send(&world, "PUT", "/demo/hidden", "");
    assert!(!stream.rest().contains("hidden"));
}
