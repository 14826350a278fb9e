//! Renewing several keys with one request, and the value that a failed condition returns.

use serde_json::{Value, json};

use super::signed::Key;
use super::{World, ask, basic};
use crate::groups::put_policy;

const HOUR_MS: u64 = 3_600_000;

fn remaining_ms(world: &World, key: &str) -> Option<u64> {
    let head = world.ask("HEAD", &format!("/kv/v1/{key}"), &[], b"");
    head.header("x-minikv-ttl-ms").map(|ms| ms.parse().unwrap())
}

#[test]
fn one_request_renews_several_keys_without_changing_their_revisions() {
    let world = World::start(&[]);
    let keys: Vec<String> = (0..20).map(|number| format!("kv/{number}")).collect();
    let put = |key| json!({"revision": world.put(&format!("/kv/v1/{key}?ttl=1h"), "1")});
    let revisions: Vec<Value> = keys.iter().map(put).collect();
    let renew = |keys: &[String], ttl: &str| -> Vec<Value> {
        keys.iter()
            .map(|key| json!({"renew": key, "ttl": ttl}))
            .collect()
    };
    for (call, count, ttl, hours) in [
        ("_txn", 1, "2h", Some(2)),
        ("_txn", 20, "3h", Some(3)),
        ("_batch", 20, "4h", Some(4)),
        ("_txn", 20, "never", None),
    ] {
        let renewed = world.call(call, &[], &json!({"do": renew(&keys[..count], ttl)}));
        assert_eq!(
            renewed.json()["results"],
            json!(revisions[..count]),
            "{}",
            renewed.body
        );
        for key in keys[..count].iter().rev() {
            assert_eq!(
                remaining_ms(&world, key).map(|ms| ms.div_ceil(HOUR_MS)),
                hours
            );
        }
    }

    let mut writes = renew(&keys, "1h");
    writes.insert(0, json!({"put": "kv/new", "value": "1"}));
    writes.insert(5, json!({"renew": "kv/gone", "ttl": "1h"}));
    let checks = json!([{"key": keys[0], "present": true}]);
    let failed = world.call("_txn", &[], &json!({"if": checks, "do": writes}));
    assert_eq!((failed.status, &*failed.code()), (404, "NoSuchKey"));
    assert_eq!(failed.json()["error"]["at"], "do[5]");
    assert!(keys.iter().all(|key| remaining_ms(&world, key).is_none()));
    assert_eq!(world.get("/kv/v1/kv/new").status, 404);
    let partly = world.call("_batch", &[], &json!({"do": writes})).json();
    assert_eq!(partly["results"][5]["error"]["code"], "NoSuchKey");
    assert!(keys.iter().all(|key| remaining_ms(&world, key).is_some()));
}

#[test]
fn failed_condition_returns_a_small_value_only_to_a_caller_that_may_read_it() {
    let world = World::start(&[]);
    let create = [("if-none-match", "*")];
    for (value, field, expected) in [
        (&b""[..], "value", json!("")),
        (b"\xff", "value64", json!("/w==")),
        (&[b'x'; 4097], "value", Value::Null),
        (&[b'x'; 4096], "value", json!("x".repeat(4096))),
    ] {
        let revision = world.ask("PUT", "/kv/v1/kv/a", &[], value).revision();
        let checks = json!({"if": [{"key": "kv/a", "present": false}]});
        for failed in [
            world.ask("PUT", "/kv/v1/kv/a", &create, b"1"),
            world.call("_txn", &[], &checks),
        ] {
            let error = &failed.json()["error"];
            assert_eq!(
                (&error["revision"], &error[field]),
                (&json!(revision), &expected)
            );
        }
    }

    put_policy(
        world.dir(),
        "writer",
        "Allow",
        "s3:PutObject",
        "arn:aws:s3:::kv/*",
    );
    let secret = basic(&Key::of_new_user(world.dir(), "ann", "writer"));
    let as_ann = |method, path, body: &str| {
        let headers = [("authorization", &*secret), create[0]];
        ask(&world.server.http, method, path, &headers, body.as_bytes())
    };
    let failed = as_ann("PUT", "/kv/v1/kv/a", "1");
    assert!(
        failed.status == 412 && !failed.body.contains("value"),
        "{}",
        failed.body
    );
    // A TTL deletes the key.
    for call in ["/kv/v1/_txn", "/kv/v1/_batch"] {
        let renewed = as_ann("POST", call, r#"{"do": [{"renew": "kv/a", "ttl": "1s"}]}"#);
        assert!(renewed.body.contains("AccessDenied"), "{}", renewed.body);
    }
}

/// The console saves metadata in this way.
#[test]
fn copy_takes_the_ttl_in_its_query() {
    let world = World::start(&[]);
    world.put("/kv/v1/kv/a", "1");
    let s3 = &world.server.s3;
    let copy = |ttl: &str| {
        let path = format!("/kv/b?x-minikv-ttl-ms={ttl}");
        let request = ::http::Request::put(&path).header("x-amz-copy-source", "kv/a");
        let signed = world.root.sign_request(request, s3, "s3", b"");
        let headers: Vec<_> = signed
            .iter()
            .map(|(name, value)| (&**name, &**value))
            .collect();
        ask(s3, "PUT", &path, &headers, b"").status
    };
    assert_eq!((copy("0"), copy("3600000")), (400, 200));
    assert_eq!(
        remaining_ms(&world, "kv/b").map(|ms| ms.div_ceil(HOUR_MS)),
        Some(1)
    );
}
