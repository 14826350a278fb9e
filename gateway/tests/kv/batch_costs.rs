//! Batches share log entries, also if they repeat a key or their values exceed a kibibyte.

use serde_json::{Value, json};

use super::World;
use super::process::all_metrics;

/// The sum of a metric's series.
fn metric(world: &World, name: &str) -> u64 {
    let all = all_metrics(world.dir(), &world.server);
    let lines = all.lines().filter(|line| line.starts_with(name));
    lines
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
        .sum()
}

/// The results of a batch, and the number of entries that it took.
fn batch(world: &World, headers: &[(&str, &str)], write: impl Fn(usize) -> Value) -> (Value, u64) {
    let writes: Vec<Value> = (0..1000).map(write).collect();
    let before = metric(world, "minikv_raft_applied_index");
    let answer = world.call("_batch", headers, &json!({"do": writes}));
    assert!(!answer.body.contains("error"), "{}", answer.body);
    (
        answer.json()["results"].take(),
        metric(world, "minikv_raft_applied_index") - before,
    )
}

#[test]
fn writes_of_one_key_share_entries_and_keep_their_order() {
    let world = World::start(&[]);
    world.put("/kv/v1/kv/first", "");
    let token = world.token("kv");
    let (results, entries) = batch(&world, &[], |number| match number % 10 {
        5 => json!({"delete": "kv/a"}),
        _ => json!({"put": "kv/a", "value": number.to_string(), "ttl": "1h"}),
    });
    assert!((5..50).contains(&entries), "{entries} entries");
    assert_eq!(world.get("/kv/v1/kv/a").body, "999");
    let events = world.watch(&format!("kv?watch={token}")).events(1000);
    for (event, result) in events.iter().zip(results.as_array().unwrap()) {
        let is_put = event["type"] == "put";
        assert_eq!(result.get("revision"), is_put.then_some(&event["revision"]));
    }
}

#[test]
fn larger_values_and_writes_with_an_idempotency_key_share_entries() {
    let world = World::start(&[]);
    world.put("/kv/v1/kv/first", "");
    for (headers, size) in [(&[][..], 1100), (&[("idempotency-key", "1")], 10)] {
        let put = |number| json!({"put": format!("kv/{number}"), "value": "x".repeat(size)});
        let (_, entries) = batch(&world, headers, put);
        assert!(
            (8..200).contains(&entries),
            "{entries} entries for {size} bytes"
        );
    }
}
