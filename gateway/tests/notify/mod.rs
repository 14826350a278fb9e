//! Bucket events reach webhooks even if either side crashes. The tests start all servers on this
//! machine.

use crate::process;
pub mod receiver;
use crate::process::signed;

mod brokers;
mod dead_connections;
mod event_fields;
mod kafka_quota;
mod manual;
mod mqtt;
mod proxy_variables;
mod rules;
mod takeover;
mod tenants;

use std::collections::BTreeMap;

use process::{Server, fails, ok};
use receiver::Receiver;
use serde_json::Value;
use signed::Key;
use tempfile::TempDir;

/// A server with a bucket `photos`.
struct World {
    home: TempDir,
    server: Server,
    root: Key,
}

impl World {
    fn start() -> World {
        let home = tempfile::tempdir().unwrap();
        let server = Server::start(home.path(), &[]);
        let root = Key::of_root(home.path());
        let world = World { home, server, root };
        world.run(&["bucket", "create", "photos"]);
        world
    }

    fn run(&self, args: &[&str]) -> String {
        ok(self.home.path(), args)
    }

    fn fails(&self, args: &[&str]) -> (i32, String) {
        fails(self.home.path(), args)
    }

    fn define(&self, target: &str, url: &str) {
        self.run(&["target", "add", target, "--url", url]);
    }

    fn s3(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        let body = body.as_bytes();
        self.root.send(&self.server.s3, "s3", method, path, body)
    }

    fn put(&self, path: &str, body: &str) {
        let (status, said) = self.s3("PUT", path, body);
        assert_eq!(status, 200, "{said}");
    }

    fn delete(&self, path: &str) {
        let (status, said) = self.s3("DELETE", path, "");
        assert_eq!(status, 204, "{said}");
    }

    /// Replaces the rules of `photos`. Each is given as a target and the rest of the rule.
    fn rules(&self, rules: &[(&str, &str)]) {
        self.put("/photos?notification", &document(rules));
    }

    /// What `minikv target ls` shows of a target.
    fn target(&self, name: &str) -> Value {
        let lines = self.run(&["target", "ls", "--json"]);
        let mut lines = lines
            .lines()
            .map(|line| serde_json::from_str(line).unwrap());
        lines.find(|line: &Value| line["name"] == name).unwrap()
    }

    /// Kills the process and restarts it.
    fn kill_and_start(self) -> World {
        let World { home, server, root } = self;
        server.signal("KILL");
        server.end();
        let server = Server::start(home.path(), &[]);
        World { home, server, root }
    }
}

const ALL: &str = "<Event>s3:ObjectCreated:*</Event><Event>s3:ObjectRemoved:*</Event>";

fn document(rules: &[(&str, &str)]) -> String {
    let rule = |(target, rest): &(&str, &str)| {
        format!(
            "<QueueConfiguration><Queue>arn:minio:sqs::{target}:webhook</Queue>{rest}</QueueConfiguration>"
        )
    };
    let rules: String = rules.iter().map(rule).collect();
    format!("<NotificationConfiguration>{rules}</NotificationConfiguration>")
}

/// The receiver is down while keys are written and deleted, and the server is killed. Once both are
/// back, every event arrives, in order per key.
#[test]
fn offline_receiver_gets_every_event_even_after_a_server_kill() {
    let world = World::start();
    let receiver = Receiver::start();
    let port = receiver.port;
    world.define("hooks", &receiver.url());
    world.rules(&[("hooks", ALL)]);
    world.put("/photos/first", "1");
    receiver.expect(&["ObjectCreated:Put first"]);
    drop(receiver);

    let mut expected = Vec::new();
    for number in 0..30 {
        let key = format!("k{}", number % 7);
        world.put(&format!("/photos/{key}"), &"x".repeat(number));
        expected.push(format!("ObjectCreated:Put {key}"));
    }
    let world = world.kill_and_start();
    world.delete("/photos/k3");
    expected.push("ObjectRemoved:Delete k3".to_owned());

    let receiver = Receiver::start_at(port);
    let expected: Vec<&str> = expected.iter().map(|event| &**event).collect();
    receiver.expect(&expected);
    let mut of_keys: BTreeMap<String, Vec<(String, Value)>> = BTreeMap::new();
    for sent in receiver.sent() {
        let object = &sent.body["Records"][0]["s3"]["object"];
        let key = object["key"].as_str().unwrap().to_owned();
        let events = of_keys.entry(key).or_default();
        // Redeliveries keep the same order.
        if events.iter().all(|(known, _)| *known != sent.sequencer()) {
            events.push((sent.sequencer(), object["size"].clone()));
        }
    }
    for number in 0..7 {
        let events = &of_keys[&format!("k{number}")];
        assert!(
            events.is_sorted_by(|one, next| one.0 < next.0),
            "{events:?}"
        );
        let mut sizes: Vec<Value> = (number..30).step_by(7).map(Value::from).collect();
        if number == 3 {
            sizes.push(Value::Null);
        }
        let came: Vec<Value> = events.iter().map(|(_, size)| size.clone()).collect();
        assert_eq!(came, sizes, "k{number}");
    }
}

/// One receiver always returns 500. The other receiver and all writers are unaffected.
#[test]
fn failing_receiver_blocks_nothing_and_is_reported() {
    let world = World::start();
    let (dead, lives) = (Receiver::start(), Receiver::start());
    dead.answer(500);
    world.define("dead", &dead.url());
    world.define("lives", &lives.url());
    let created = "<Event>s3:ObjectCreated:*</Event>";
    world.rules(&[
        ("dead", created),
        ("lives", "<Event>s3:ObjectRemoved:*</Event>"),
    ]);
    for number in 0..20 {
        world.put(&format!("/photos/{number}"), "x");
        world.delete(&format!("/photos/{number}"));
    }
    lives.expect(&["ObjectRemoved:Delete 0", "ObjectRemoved:Delete 19"]);
    let until = std::time::Instant::now() + std::time::Duration::from_secs(30);
    while world.target("dead")["error"].is_null() {
        assert!(
            std::time::Instant::now() < until,
            "the failure is not reported"
        );
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    let shown = world.target("dead");
    assert!(shown["error"].as_str().unwrap().contains("500"), "{shown}");
    assert!(shown["waiting_since"].is_string(), "{shown}");
    assert!(world.target("lives")["error"].is_null());
    let metrics = process::all_metrics(world.home.path(), &world.server);
    for line in [
        "minikv_notification_delivered_events_total{target=\"lives\"} 20",
        "minikv_notification_delivered_events_total{target=\"dead\"} 0",
    ] {
        assert!(metrics.contains(line), "{line} is missing in\n{metrics}");
    }
    dead.answer(200);
    dead.expect(&["ObjectCreated:Put 0", "ObjectCreated:Put 19"]);
}

#[test]
fn oversized_event_is_reported_and_does_not_block_later_ones() {
    let (world, receiver) = (World::start(), Receiver::start());
    receiver.answer(413);
    world.define("hooks", &receiver.url());
    world.rules(&[("hooks", ALL)]);
    let key = "k".repeat(500);
    world.put(&format!("/photos/{key}"), "x");
    let metrics = || process::all_metrics(world.home.path(), &world.server);
    let wait_for = |counter: &str| {
        let (started, series) = (
            std::time::Instant::now(),
            format!("{counter}{{target=\"hooks\"}} "),
        );
        while metrics()
            .split_once(&series)
            .is_none_or(|(_, value)| value.starts_with('0'))
        {
            assert!(started.elapsed().as_secs() < 60, "{counter} stays 0");
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
    };
    wait_for("dropped_events_total");
    world.put("/photos/small", "x");
    wait_for("failed_requests_total");
    assert!(metrics().contains("delivered_events_total{target=\"hooks\"} 0"));
    receiver.answer(200);
    world.delete(&format!("/photos/{key}"));
    receiver.expect(&[
        "ObjectCreated:Put small",
        &format!("ObjectRemoved:Delete {key}"),
    ]);
    assert_eq!(receiver.sent().len(), 2);
    let world = world.kill_and_start();
    assert_eq!(
        world.target("hooks")["dropped"]["last_key"],
        format!("photos/{key}")
    );
}
