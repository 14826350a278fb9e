//! A write that is repeated with its `Idempotency-Key` returns its first result and changes nothing.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::{Value, json};

use super::signed::Key;
use super::{Answer, World, ask, basic};
use crate::groups::cli;

const KEY: &str = "idempotency-key";
const REUSED: (u16, &str) = (422, "IdempotencyKeyReused");

impl World {
    /// A request for `kv/…` with this idempotency key.
    fn once(&self, key: &str, method: &str, name: &str, body: &[u8]) -> Answer {
        self.ask(method, &format!("/kv/v1/kv/{name}"), &[(KEY, key)], body)
    }

    /// All keys of `kv` with their revisions.
    fn state(&self) -> Value {
        self.get("/kv/v1/kv?limit=1000").json()["items"].take()
    }
}

#[track_caller]
fn assert_fails(answer: &Answer, (status, code): (u16, &str)) {
    assert_eq!(answer.status, status, "{}", answer.body);
    assert_eq!(answer.code(), code);
}

/// Enough keys to span several groups.
fn puts(prefix: &str, count: usize) -> Vec<Value> {
    let put = |number| json!({"put": format!("kv/{prefix}{number}"), "value": "1"});
    (0..count).map(put).collect()
}

#[test]
fn repeat_returns_the_first_result_after_the_key_has_changed() {
    let world = World::start(&[]);
    let large = vec![7; 3 << 20];
    let requests: [(&str, &str, &[u8]); 5] = [
        // The bucket does not exist yet.
        ("DELETE", "a", b""),
        ("PUT", "a", b"small"),
        ("PUT", "a?ttl=1h", &large),
        ("PATCH", "a?ttl=1h", b""),
        ("DELETE", "a", b""),
    ];
    for (number, (method, name, body)) in requests.into_iter().enumerate() {
        let key = number.to_string();
        let first = world.once(&key, method, name, body);
        assert!(first.status < 300, "{}", first.body);
        let later = world.put("/kv/v1/kv/a", "later");
        let repeat = world.once(&key, method, name, body);
        assert_eq!((repeat.status, &repeat.body), (first.status, &first.body));
        let now = world.get("/kv/v1/kv/a");
        assert_eq!(now.revision(), later, "{method} {name}");
        assert_eq!(now.header("x-minikv-ttl-ms"), None);
    }
}

#[test]
fn same_key_with_another_request_is_rejected() {
    let world = World::start(&[]);
    let (large, mut other) = (vec![7; 3 << 20], vec![7; 3 << 20]);
    other[2 << 20] = 8;
    world.once("small", "PUT", "a", b"1");
    world.once("large", "PUT", "a", &large);
    let batch = |writes| world.call("_batch", &[(KEY, "batch")], &json!({"do": writes}));
    batch(puts("b", 2));
    let before = world.state();
    for rejected in [
        world.once("small", "PUT", "a", b"2"),
        world.once("small", "PUT", "a?ttl=1h", b"1"),
        world.once("small", "DELETE", "a", b""),
        world.ask(
            "PUT",
            "/kv/v1/kv/a",
            &[(KEY, "small"), ("if-match", "*")],
            b"1",
        ),
        world.ask(
            "PUT",
            "/kv/v1/kv/a",
            &[(KEY, "small"), ("content-type", "a/b")],
            b"1",
        ),
        world.call(
            "_txn",
            &[(KEY, "small")],
            &json!({"do": [{"delete": "kv/a"}]}),
        ),
        world.once("large", "PUT", "a", &other),
        batch(puts("b", 20)),
    ] {
        assert_fails(&rejected, REUSED);
    }
    for malformed in ["", "a b", &"a".repeat(256)] {
        assert_fails(
            &world.once(malformed, "PUT", "a", b"3"),
            (400, "InvalidRequest"),
        );
    }
    assert_eq!(world.state(), before);
    // The scope includes the key.
    assert_eq!(world.once("small", "PUT", "c", b"2").status, 200);
}

#[test]
fn failed_condition_is_repeated_although_it_now_holds() {
    let world = World::start(&[]);
    let create = |key, value: &[u8]| {
        world.ask(
            "PUT",
            "/kv/v1/kv/held",
            &[(KEY, key), ("if-none-match", "*")],
            value,
        )
    };
    let transact = |key, writes: Vec<Value>| {
        let checks =
            json!([{"key": "kv/x", "present": false}, {"key": "kv/held", "present": false}]);
        world.call("_txn", &[(KEY, key)], &json!({"if": checks, "do": writes}))
    };
    let attempts = || {
        for failed in [create("small", b"1"), create("large", &vec![7; 3 << 20])] {
            assert_fails(&failed, (412, "ConditionFailed"));
        }
        let failed = transact("txn", puts("t", 20));
        assert_eq!(failed.json()["error"]["at"], "if[1]", "{}", failed.body);
        assert_fails(
            &world.once("renew", "PATCH", "new?ttl=1h", b""),
            (404, "NoSuchKey"),
        );
    };
    world.put("/kv/v1/kv/held", "1");
    attempts();
    world.ask("DELETE", "/kv/v1/kv/held", &[], b"");
    world.put("/kv/v1/kv/new", "1");
    let before = world.state();
    attempts();
    assert_eq!(world.state(), before);
}

#[test]
fn concurrent_attempts_take_effect_once_and_return_the_same_result() {
    let world = World::start(&[]);
    world.put("/kv/v1/kv/renewed", "1");
    let one_key = (0..600).map(|number| match number % 7 {
        0 => json!({"delete": "kv/same"}),
        _ => json!({"put": "kv/same", "value": number.to_string()}),
    });
    let others = [
        json!({"renew": "kv/renewed", "ttl": "1h"}),
        json!({"delete": "kv/none"}),
    ];
    let absent = json!([{"key": "kv/t19", "present": false}]);
    for (call, document) in [
        ("_txn", json!({"do": puts("single", 1)})),
        (
            "_txn",
            json!({"if": absent, "do": ([&others[..], &puts("t", 20)].concat())}),
        ),
        (
            "_batch",
            json!({"do": ([puts("b", 200), one_key.collect(), others.to_vec()].concat())}),
        ),
    ] {
        let send = || world.call(call, &[(KEY, call)], &document);
        let answers = thread::scope(|scope| {
            [(); 4]
                .map(|()| scope.spawn(send))
                .map(|one| one.join().unwrap())
        });
        let (first, before) = (&answers[0], world.state());
        assert!(
            first.status == 200 && !first.body.contains("error"),
            "{}",
            first.body
        );
        for repeat in answers.iter().chain([&send()]) {
            assert_eq!(repeat.body, first.body);
        }
        assert_eq!(world.state(), before);
        // Each key has the revision of its last write.
        let writes = document["do"].as_array().unwrap().iter();
        let results = first.json()["results"].as_array().unwrap().clone();
        let last: std::collections::BTreeMap<_, _> = writes
            .zip(results)
            .filter_map(|(write, result)| Some((write["put"].as_str()?, result)))
            .collect();
        for (key, result) in last {
            assert_eq!(
                result["revision"],
                world.get(&format!("/kv/v1/{key}")).revision()
            );
        }
    }
}

#[test]
fn key_belongs_to_its_caller_and_each_repeat_is_authorized() {
    let world = World::start(&[]);
    let of_root = world.once("1", "PUT", "a", b"1").revision();
    let secret = basic(&Key::of_new_user(world.dir(), "ann", "readwrite"));
    let as_ann = || {
        let headers = [("authorization", &*secret), (KEY, "1")];
        ask(&world.server.http, "PUT", "/kv/v1/kv/a", &headers, b"1")
    };
    let of_ann = as_ann().revision();
    assert!(of_ann > of_root);
    assert_eq!(as_ann().revision(), of_ann);
    cli(world.dir(), "policy detach readwrite --user ann");
    assert_fails(&as_ann(), (403, "AccessDenied"));
}

#[test]
fn repeat_succeeds_although_its_first_attempt_has_used_up_the_quota() {
    let world = World::start(&[]);
    world.put("/kv/v1/kv/first", "");
    let large = vec![7; 3 << 20];
    let first = world.once("large", "PUT", "a", &large).revision();
    let small = world.once("small", "PUT", "b", b"1").revision();
    for name in ["a", "b"] {
        world.ask("DELETE", &format!("/kv/v1/kv/{name}"), &[], b"");
    }
    world.put("/kv/v1/kv/filler", "12");
    cli(world.dir(), "quota set --bucket kv --bytes 2");
    assert_eq!(world.once("large", "PUT", "a", &large).revision(), first);
    assert_eq!(world.once("small", "PUT", "b", b"1").revision(), small);
    assert_fails(&world.once("large", "PUT", "a", &large[1..]), REUSED);
    // This failure is not recorded.
    assert_fails(&world.once("new", "PUT", "a", b"1"), (507, "QuotaExceeded"));
    cli(world.dir(), "quota set --bucket kv --bytes 3");
    assert_eq!(world.once("new", "PUT", "a", b"1").status, 200);
}

#[test]
fn repeated_batch_completes_a_keys_writes_in_order() {
    let world = World::start(&[]);
    world.put("/kv/v1/kv/filler", "12");
    cli(world.dir(), "quota set --bucket kv --bytes 3");
    let writes =
        json!({"do": [{"put": "kv/a", "value": "too long"}, {"put": "kv/a", "value": "2"}]});
    let send = || world.call("_batch", &[(KEY, "1")], &writes).json()["results"].take();
    assert_eq!(send()[0]["error"]["code"], "QuotaExceeded");
    assert_eq!(world.get("/kv/v1/kv/a").status, 404);
    cli(world.dir(), "quota set --bucket kv --bytes 100");
    let results = send();
    assert!(results[0]["revision"].as_str().unwrap() < results[1]["revision"].as_str().unwrap());
    assert_eq!(world.get("/kv/v1/kv/a").body, "2");
}

/// Forwards a connection. Closes it instead of forwarding the first response with results.
fn relay(mut client: TcpStream, address: &str, has_lost: &AtomicBool) {
    let mut server = TcpStream::connect(address).unwrap();
    let (mut from, mut to) = (client.try_clone().unwrap(), server.try_clone().unwrap());
    thread::spawn(move || io::copy(&mut from, &mut to));
    let mut buffer = [0; 4096];
    while let Ok(len @ 1..) = server.read(&mut buffer) {
        let has_results = String::from_utf8_lossy(&buffer[..len]).contains("results");
        if has_results && !has_lost.swap(true, Ordering::Relaxed) {
            return client.shutdown(Shutdown::Both).unwrap();
        }
        client.write_all(&buffer[..len]).unwrap();
    }
}

#[test]
fn command_repeats_a_transaction_whose_response_was_lost() {
    static HAS_LOST: AtomicBool = AtomicBool::new(false);
    let world = World::start(&[]);
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let (own, address) = (proxy.local_addr().unwrap(), world.server.http.clone());
    thread::spawn(move || {
        for client in proxy.incoming() {
            let address = address.clone();
            thread::spawn(move || relay(client.unwrap(), &address, &HAS_LOST));
        }
    });
    let create = json!({"if": [{"key": "kv/a0", "present": false}], "do": puts("a", 1)});
    std::fs::write(world.dir().join("txn.json"), create.to_string()).unwrap();
    let Key {
        access_key,
        secret_key,
        ..
    } = &world.root;
    let keys = format!("--access-key {access_key} --secret-key {secret_key}");
    let printed = cli(
        world.dir(),
        &format!("txn txn.json --http-endpoint http://{own} {keys}"),
    );
    assert!(HAS_LOST.load(Ordering::Relaxed));
    assert!(
        printed.contains(&world.get("/kv/v1/kv/a0").revision()),
        "{printed}"
    );
}
