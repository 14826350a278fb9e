//! Several keys in one call.

use std::thread;

use minikv_tests::Poller;
use serde_json::{Value, json};

use super::process::{fails, ok};
use super::signed::Key;
use super::{Answer, World, ask, basic};

impl World {
    fn post(&self, path: &str, document: &Value) -> Answer {
        self.ask("POST", path, &[], document.to_string().as_bytes())
    }

    fn txn(&self, document: &Value) -> Answer {
        self.post("/kv/v1/_txn", document)
    }
}

/// The keys are in several groups, and the first of them creates the bucket `kv`.
#[test]
fn transaction_writes_all_keys_or_none() {
    let world = World::start(&[]);
    let puts: Vec<Value> = (0..20)
        .map(|number| json!({"put": format!("kv/{number}"), "value": "1"}))
        .collect();
    let none = json!({"key": "kv/0", "present": false});
    let done = world.txn(&json!({"if": [none], "do": puts}));
    assert_eq!(done.status, 200, "{}", done.body);
    let results = done.json()["results"].as_array().unwrap().clone();
    assert_eq!(results.len(), 20);
    assert_eq!(world.get("/kv/v1/kv/7").revision(), results[7]["revision"]);

    let again = world.txn(&json!({"if": [{"key": "kv/1", "present": true}, none], "do": puts}));
    assert_eq!((again.status, &*again.code()), (412, "ConditionFailed"));
    let error = &again.json()["error"];
    assert_eq!(
        (&error["at"], &error["revision"]),
        (&json!("if[1]"), &results[0]["revision"])
    );
    assert_eq!(world.get("/kv/v1/kv/7").revision(), results[7]["revision"]);

    let same = json!({"key": "kv/1", "revision": results[1]["revision"]});
    let moved = json!({
        "if": [same, {"key": "kv/x", "present": false}],
        "do": [{"delete": "kv/1"}, {"put": "kv/x", "value64": "/wA=", "content_type": "image/x"}],
    });
    let done = world.txn(&moved);
    assert_eq!(done.status, 200, "{}", done.body);
    assert_eq!(done.json()["results"][0], json!({}));
    assert_eq!(world.get("/kv/v1/kv/1").status, 404);
    assert_eq!(
        world.get("/kv/v1/kv/x").header("content-type"),
        Some("image/x")
    );
    let gone = world.txn(&json!({"if": [same], "do": [{"put": "kv/y", "value": "1"}]}));
    assert_eq!(gone.status, 412);
    assert_eq!(gone.json()["error"]["revision"], Value::Null);
}

/// Transactions move money between accounts, and the total stays the same.
#[test]
fn no_transfer_is_lost_or_partially_applied() {
    let world = World::start(&[]);
    let account = |number: usize| format!("kv/account-{number}");
    let begin: Vec<Value> = (0..4)
        .map(|number| json!({"put": account(number), "value": "100"}))
        .collect();
    assert_eq!(world.txn(&json!({"do": begin})).status, 200);
    let transfer = |from: usize, to: usize| {
        loop {
            let now = [from, to].map(|number| {
                let got = world.get(&format!("/kv/v1/{}", account(number)));
                (got.revision(), got.body.parse::<i64>().unwrap())
            });
            let checks = [from, to].into_iter().zip(&now);
            let checks: Vec<Value> = checks
                .map(
                    |(number, (revision, _))| json!({"key": account(number), "revision": revision}),
                )
                .collect();
            let moved = world.txn(&json!({"if": checks, "do": [
                {"put": account(from), "value": (now[0].1 - 1).to_string()},
                {"put": account(to), "value": (now[1].1 + 1).to_string()},
            ]}));
            match moved.status {
                200 => return,
                412 => {}
                status => panic!("{status}: {}", moved.body),
            }
        }
    };
    thread::scope(|scope| {
        for client in 0..4 {
            scope.spawn(move || {
                (0..5).for_each(|step| transfer(client, (client + 1 + step % 3) % 4))
            });
        }
    });
    let balance = |number| world.get(&format!("/kv/v1/{}", account(number))).body;
    let sum: i64 = (0..4)
        .map(|number| balance(number).parse::<i64>().unwrap())
        .sum();
    assert_eq!(sum, 400);
}

/// Values are stored like any object: the bucket's settings apply, and S3 can read them.
#[test]
fn bucket_settings_apply_in_a_transaction() {
    let world = World::start(&[]);
    ok(world.dir(), &["bucket", "create", "safe"]);
    let rule = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm>\
                </ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>";
    assert_eq!(world.s3("PUT", "/safe?encryption=", rule.as_bytes()).0, 200);
    let on = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    assert_eq!(world.s3("PUT", "/safe?versioning=", on.as_bytes()).0, 200);
    // Together they exceed the inline limit of a transaction, and the last one exceeds that of any
    // entry.
    let mut puts: Vec<Value> = (0..14)
        .map(|number| json!({"put": format!("safe/{number}"), "value": "x".repeat(60_000)}))
        .collect();
    let long = "y".repeat(3_000_000);
    puts.push(json!({"put": "safe/long", "value": long}));
    let done = world.txn(&json!({"do": puts}));
    assert_eq!(done.status, 200, "{}", done.body);
    assert!(world.get("/kv/v1/safe/long").body == long);
    assert_eq!(world.get("/kv/v1/safe/13").body.len(), 60_000);
    let path = "/safe/13";
    let headers = world.root.sign(&world.server.s3, "s3", "HEAD", path, b"");
    let headers: Vec<(&str, &str)> = headers.iter().map(|(n, v)| (&**n, &**v)).collect();
    let head = ask(&world.server.s3, "HEAD", path, &headers, b"");
    assert_eq!(head.header("x-amz-server-side-encryption"), Some("AES256"));
    // A delete leaves a marker, which is a write of the key.
    let gone = world.txn(&json!({"do": [{"delete": "safe/13"}]})).json();
    assert!(gone["results"][0]["revision"].is_string(), "{gone}");
    let (_, versions) = world.s3("GET", "/safe?versions=&prefix=13", b"");
    assert!(
        versions.contains("<DeleteMarker>") && versions.contains("<Version>"),
        "{versions}"
    );
}

#[test]
fn batch_applies_each_write_independently() {
    let world = World::start(&[]);
    let done = world.post(
        "/kv/v1/_batch",
        &json!({"do": [
            {"put": "kv/a", "value": "1"},
            {"put": "nowhere/a", "value": "1"},
            {"put": "kv/a", "value": "2"},
            {"delete": "kv/b"},
        ]}),
    );
    assert_eq!(done.status, 200, "{}", done.body);
    let results = &done.json()["results"];
    assert_eq!(results[1]["error"]["code"], "NoSuchBucket");
    assert!(results[2]["revision"].as_str() > results[0]["revision"].as_str());
    assert_eq!(results[3], json!({}));
    assert_eq!(
        world.get("/kv/v1/kv/a").body,
        "2",
        "in the order of the call"
    );

    let many: Vec<Value> = (0..1001)
        .map(|number| json!({"put": format!("kv/many/{number}"), "value": ""}))
        .collect();
    let refused = world.post("/kv/v1/_batch", &json!({"do": many}));
    assert_eq!((refused.status, &*refused.code()), (413, "TooLarge"));
    let done = world.post("/kv/v1/_batch", &json!({"do": many[..1000]}));
    assert_eq!(done.json()["results"].as_array().unwrap().len(), 1000);
    assert_eq!(world.get("/kv/v1/kv/many/999").status, 200);
}

#[test]
fn audit_trail_has_one_record_for_each_key_of_a_batch() {
    let world = World::start(&[]);
    let put = |name| json!({"put": name, "value": "1"});
    let delete = |name| json!({"delete": name});
    let writes = [
        put("kv/k1"),
        put("kv/k\t2"),
        put("missing/k3"),
        delete("kv/k4"),
        delete("kv/k5"),
    ];
    assert_eq!(
        world.post("/kv/v1/_batch", &json!({"do": writes})).status,
        200
    );
    let search = || ok(world.dir(), &["audit", "search", "--key", "k*", "--json"]);
    Poller::within_secs(30)
        .every_ms(200)
        .until_blocking("the batch is audited", || search().contains("k5"));
    let summary = |line: &str| {
        let record: Value = serde_json::from_str(line).unwrap();
        json!([
            record["eventName"],
            record["requestParameters"]["key"],
            record["errorCode"].is_null()
        ])
    };
    let expected = json!([
        ["PutObject", "k1", true],
        ["PutObject", "k\t2", true],
        ["PutObject", "k3", false],
        ["DeleteObject", "k4", true],
        ["DeleteObject", "k5", true],
    ]);
    assert_eq!(search().lines().map(summary).collect::<Value>(), expected);
}

#[test]
fn keys_of_a_transaction_may_have_a_time_to_live() {
    let world = World::start(&[]);
    let lock = json!({"put": "kv/lock", "value": "me", "ttl": "700ms"});
    let held = json!({"if": [{"key": "kv/lock", "present": false}], "do": [lock]});
    assert_eq!(world.txn(&held).status, 200);
    assert_eq!(world.txn(&held).status, 412);
    while world.txn(&held).status == 412 {
        thread::sleep(std::time::Duration::from_millis(100));
    }
}

/// Nothing is written unless the caller may write all of it, and the audit trail names each key.
#[test]
fn every_item_is_authorized() {
    let world = World::start(&[]);
    world.put("/kv/v1/kv/a", "1");
    ok(
        world.dir(),
        &["user", "create", "ann", "--policy", "readonly"],
    );
    let made = ok(
        world.dir(),
        &["access-key", "create", "--user", "ann", "--json"],
    );
    let ann = basic(&Key::of(&serde_json::from_str(&made).unwrap()));
    let as_ann = |path: &str, document: Value| {
        let headers = [("authorization", &*ann)];
        ask(
            &world.server.http,
            "POST",
            path,
            &headers,
            document.to_string().as_bytes(),
        )
    };
    let check = json!([{"key": "kv/a", "present": true}]);
    let write = json!([{"put": "kv/a", "value": "2"}]);
    let refused = as_ann("/kv/v1/_txn", json!({"if": check, "do": write}));
    assert_eq!((refused.status, &*refused.code()), (403, "AccessDenied"));
    assert_eq!(refused.json()["error"]["at"], "do[0]");
    assert_eq!(as_ann("/kv/v1/_txn", json!({"if": check})).status, 200);
    let refused = as_ann("/kv/v1/_batch", json!({"do": write})).json();
    assert_eq!(refused["results"][0]["error"]["code"], "AccessDenied");
    assert_eq!(world.get("/kv/v1/kv/a").body, "1");
}

#[test]
fn invalid_document_is_rejected_with_the_error_location() {
    let world = World::start(&[]);
    for (document, why) in [
        (
            "{\"do\": [\n{\"put\": \"kv/a\", \"vlaue\": \"secret\"}]}",
            "vlaue",
        ),
        (
            "{\"do\": [\n{\"put\": \"kv/a\", \"value\": \"secret\", \"value64\": \"\"}]}",
            "value64",
        ),
        (
            "{\"do\": [\n{\"put\": \"kv/a\", \"value\": \"secret\", \"value\": \"\"}]}",
            "duplicate",
        ),
        (
            "{\"do\": [\n{\"put\": \"kv/a\", \"value\": [\"secret\"]}]}",
            "a string",
        ),
        (
            "{\"do\": [\n{\"put\": \"kv/a\", \"value\": \"secret\"}",
            "line 2",
        ),
    ] {
        let refused = world.ask("POST", "/kv/v1/_txn", &[], document.as_bytes());
        assert_eq!(
            (refused.status, &*refused.code()),
            (400, "InvalidRequest"),
            "{document}"
        );
        let said = refused.json()["error"]["message"]
            .as_str()
            .unwrap()
            .to_owned();
        assert!(said.contains(why) && said.contains("line 2"), "{said}");
        assert!(!said.contains("secret"), "{said}");
    }
    let twice = json!({"do": [{"put": "kv/a", "value": "1"}, {"delete": "kv/a"}]});
    let refused = world.txn(&twice);
    assert_eq!(
        (refused.status, &refused.json()["error"]["at"]),
        (400, &json!("do[1]"))
    );
    let many: Vec<Value> = (0..65)
        .map(|number| json!({"delete": format!("kv/{number}")}))
        .collect();
    assert_eq!(world.txn(&json!({"do": many})).status, 413);
}

#[test]
fn commands_accept_documents_with_a_bom_and_crlf() {
    let world = World::start(&[]);
    let file = world.dir().join("commit.json");
    let text = "\u{feff}{\r\n\"if\": [{\"key\": \"kv/a\", \"present\": false}],\r\n\"do\": [{\"put\": \"kv/a\", \"value\": \"1\"}]}\r\n";
    std::fs::write(&file, text).unwrap();
    let said = ok(world.dir(), &["txn", "commit.json"]);
    let revision = world.get("/kv/v1/kv/a").revision();
    assert_eq!(said, format!("{revision}  put kv/a\n"));
    let (code, why) = fails(world.dir(), &["txn", "commit.json"]);
    assert_eq!(code, 5, "{why}");
    assert!(why.contains(&revision), "{why}");

    std::fs::write(
        &file,
        r#"{"do": [{"put": "kv/b", "value": "1"}, {"delete": "nowhere/a"}]}"#,
    )
    .unwrap();
    let (code, why) = fails(world.dir(), &["batch", "commit.json"]);
    assert_eq!(code, 1, "{why}");
    assert!(why.contains("1 of 2"), "{why}");
    assert_eq!(world.get("/kv/v1/kv/b").body, "1");
}
