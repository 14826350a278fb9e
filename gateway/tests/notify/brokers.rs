//! Broker targets, MinIO's variables and declared targets, as far as they need no real broker.
//!
//! Elsewhere: real brokers, and the comparison with MinIO (`compat-tests/integrations/brokers`).

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use super::receiver::Receiver;
use super::{ALL, Server, World, document};
use crate::process::{five_nodes, repository, run_examples};

const PATIENCE: Duration = Duration::from_secs(120);

fn restart(world: World, variables: &[(&str, &str)]) -> World {
    let World { home, server, root } = world;
    assert_eq!(server.stop().0, Some(0));
    let server = Server::start_with(home.path(), &[], variables).unwrap();
    World { home, server, root }
}

pub fn accept(listener: &TcpListener) -> TcpStream {
    listener.set_nonblocking(true).unwrap();
    let started = Instant::now();
    loop {
        if let Ok((stream, _)) = listener.accept() {
            stream.set_nonblocking(false).unwrap();
            stream.set_read_timeout(Some(PATIENCE)).unwrap();
            return stream;
        }
        assert!(started.elapsed() < PATIENCE, "the server did not connect");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// The object size in the next event that a Redis server would receive.
fn next_size(stream: &TcpStream) -> serde_json::Value {
    let mut lines = BufReader::new(stream).lines().map(Result::unwrap);
    let entry = lines.find(|line| line.starts_with('{')).unwrap();
    let entry: serde_json::Value = serde_json::from_str(&entry).unwrap();
    entry["Records"][0]["s3"]["object"]["size"].clone()
}

#[test]
fn event_is_repeated_until_the_broker_acknowledges_it() {
    let world = World::start();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    world.run(&["target", "add", "a", "--url", &url, "--set", "key=k"]);
    world.put(
        "/photos?notification",
        &document(&[("a", ALL)]).replace("webhook", "redis"),
    );
    world.put("/photos/key", "1");
    let silent = accept(&listener);
    assert_eq!(next_size(&silent), 1);
    world.put("/photos/key", "22");
    drop(silent);

    let mut full = accept(&listener);
    assert_eq!(next_size(&full), 1);
    full.write_all(b"-OOM no memory\r\n").unwrap();

    let mut healthy = accept(&listener);
    assert_eq!(next_size(&healthy), 1);
    healthy.write_all(b":1\r\n").unwrap();
    assert_eq!(next_size(&healthy), 2);
}

#[test]
fn minio_variables_define_a_target_but_never_replace_one_that_root_defined() {
    if five_nodes::skips("a gateway ignores the variables") {
        return;
    }
    let (receiver, own) = (Receiver::start(), Receiver::start());
    let (world, url) = (World::start(), receiver.url());
    world.define("OWN", &own.url());
    let variables = [
        ("MINIO_NOTIFY_WEBHOOK_ENABLE", "on"),
        ("MINIO_NOTIFY_WEBHOOK_ENDPOINT", &*url),
        ("MINIO_NOTIFY_WEBHOOK_AUTH_TOKEN", "Splunk abc"),
        ("MINIO_NOTIFY_WEBHOOK_ENABLE_OWN", "on"),
        ("MINIO_NOTIFY_WEBHOOK_ENDPOINT_OWN", &*url),
        ("MINIO_NOTIFY_KAFKA_ENABLE_INCOMPLETE", "on"),
    ];
    let world = restart(world, &variables);
    let reads = "<Event>s3:ObjectAccessed:*</Event>";
    assert_eq!(
        world
            .s3("PUT", "/photos?notification", &document(&[("_", reads)]))
            .0,
        400
    );
    world.rules(&[("_", &format!("{ALL}{reads}")), ("OWN", ALL)]);
    assert_eq!(world.target("_")["unsent_events"][0], "s3:ObjectAccessed:*");
    assert_eq!(world.target("_")["tenants"], serde_json::json!(["default"]));

    let world = restart(world, &[]);
    world.put("/photos/a", "1");
    for (receiver, source) in [(&receiver, "minio:s3"), (&own, "aws:s3")] {
        receiver.expect(&["ObjectCreated:Put a"]);
        assert_eq!(receiver.sent()[0].body["Records"][0]["eventSource"], source);
    }
    assert!(receiver.sent()[0].head.contains(": Splunk abc"));

    let world = restart(world, &[(variables[0].0, "off"), (variables[3].0, "off")]);
    assert_eq!(world.run(&["target", "ls", "--json"]).lines().count(), 1);
    assert_eq!(world.target("OWN")["url"], own.url());
}

/// No rule uses these targets, so the server never connects to them.
#[test]
fn declared_target_keeps_its_secret_hidden_and_bound_to_its_url() {
    let world = World::start();
    let write =
        |name: &str, text: &str| std::fs::write(world.home.path().join(name), text).unwrap();
    let page = std::fs::read_to_string(repository().join("docs/guides/notifications.md")).unwrap();
    let (_, page) = page.split_once("\n## Brokers\n").unwrap();
    write("password.txt", "canary\r\n");
    write(
        "state.toml",
        page.split("```")
            .find_map(|block| block.strip_prefix("toml"))
            .unwrap(),
    );
    let mut shown = run_examples(world.home.path(), page);
    shown += &world.run(&["apply", "state.toml"]);
    assert!(shown.contains("+ target jobs:nats"), "{shown}");
    assert_eq!(world.target("jobs:nats")["secrets"][0], "password");

    let exported = world.run(&["apply", "--export"]);
    assert!(!exported.contains("targets"), "a URL can be a secret");
    let declared = std::fs::read_to_string(world.home.path().join("state.toml")).unwrap();
    let no_secret = declared.replace("options-file", "# options-file");
    write("no-secret.toml", &no_secret);
    for file in ["no-secret.toml", "state.toml"] {
        assert_eq!(world.run(&["apply", file]).trim(), "no changes");
    }
    write("moved.toml", &no_secret.replace(":4222", ":4223"));
    assert!(
        world
            .fails(&["apply", "moved.toml"])
            .1
            .contains("declare these secrets again")
    );
    write("password.txt", "canary2");
    shown += &world.run(&["apply", "state.toml"]);
    assert!(shown.contains("password: replaced"), "{shown}");
    shown += &world.run(&["target", "ls", "--json"]);
    assert!(!shown.contains("canary") && !exported.contains("canary"));

    assert!(
        world
            .fails(&["target", "delete", "jobs"])
            .1
            .contains("did you mean jobs:nats")
    );
    world.run(&["target", "delete", "jobs:nats"]);
}
