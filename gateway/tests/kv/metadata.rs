//! Revisions and remaining TTLs, as commands and responses show them.

use minikv_tests::Poller;
use serde_json::Value;

use super::World;
use crate::groups::{cli, rejected};

fn json(world: &World, line: &str) -> Value {
    serde_json::from_str(&cli(world.dir(), &format!("{line} --json"))).unwrap()
}

#[test]
fn stale_revision_fails_even_if_the_value_is_the_same() {
    let world = World::start(&[]);
    let revision = |line: &str| json(&world, line)["revision"].as_str().unwrap().to_owned();
    world.put("/kv/v1/kv/a", "");
    let first = revision("range kv/a");
    let second = revision(&format!("put a /dev/null --if-match {first}"));
    for command in ["put a /dev/null", "put a /dev/null --ttl 1h", "rm a"] {
        rejected(
            world.dir(),
            &format!("{command} --if-match {first}"),
            &second,
        );
        rejected(world.dir(), &format!("{command} --if-match="), "expected");
    }
    assert_eq!(revision("stat a"), second);
    cli(world.dir(), &format!("rm a --if-match \"{second}\""));
    assert_eq!(world.get("/kv/v1/kv/a").status, 404);
}

#[test]
fn remaining_ttl_counts_down_and_follows_renewals() {
    let world = World::start(&[]);
    let remaining = |method| {
        let response = world.ask(method, "/kv/v1/kv/a", &[], b"");
        Some(response.header("x-minikv-ttl-ms")?.parse::<u64>().unwrap())
    };
    world.put("/kv/v1/kv/a?ttl=1h", "me");
    let first = remaining("HEAD").unwrap();
    assert!((3_000_000..=3_600_000).contains(&first));
    Poller::within_secs(60)
        .until_blocking("the TTL decreases", || remaining("GET").unwrap() < first);
    world.ask("PATCH", "/kv/v1/kv/a?ttl=7d", &[], b"");
    assert!(json(&world, "stat a")["ttl_ms"].as_u64().unwrap() > 600_000_000);
    world.ask("PATCH", "/kv/v1/kv/a?ttl=never", &[], b"");
    assert_eq!(remaining("GET"), None);
}
