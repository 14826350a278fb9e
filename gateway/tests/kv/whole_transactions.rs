//! Readers and watchers during concurrent transactions.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::{Value, json};

use super::{Answer, World};

const PAIRS: usize = 4;

/// Keys and their values.
type View = BTreeMap<String, Value>;

fn pair(number: usize) -> [String; 2] {
    ["a", "z"].map(|side| format!("demo/pair/{side}{number}"))
}

fn post(world: &World, call: &str, body: Value) -> Answer {
    let answer = world.ask(
        "POST",
        &format!("/kv/v1/{call}"),
        &[],
        body.to_string().as_bytes(),
    );
    assert_eq!(answer.status, 200, "{}", answer.body);
    answer
}

/// Stops the writers even if the test fails.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs `read` while clients write and delete pairs, together with a key that is not watched.
fn during_transactions(world: &World, read: impl FnOnce()) {
    let is_stopped = &AtomicBool::new(false);
    thread::scope(|scope| {
        for client in 0..2 * PAIRS {
            scope.spawn(move || {
                for round in (0..).take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
                    let write = |key| match round % 3 {
                        2 => json!({"delete": key}),
                        _ => json!({"put": key, "value": format!("{client}-{round}")}),
                    };
                    let keys = pair(client % PAIRS)
                        .into_iter()
                        .chain([format!("demo/secret{client}")]);
                    post(
                        world,
                        "_txn",
                        json!({"if": [{"key": "demo/secret", "present": false}], "do": Vec::from_iter(keys.map(write))}),
                    );
                }
            });
        }
        let _stop = Stop(is_stopped);
        read();
    });
}

fn view_of(page: &Value) -> View {
    let items = page["items"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|item| item.get("value").is_some());
    items
        .map(|item| {
            (
                item["key"].as_str().unwrap().to_owned(),
                item["value"].clone(),
            )
        })
        .collect()
}

fn assert_whole(view: &View) {
    for [one, other] in (0..PAIRS).map(pair) {
        assert_eq!(view.get(&one), view.get(&other), "{view:?}");
    }
    assert!(view.values().all(Value::is_string), "{view:?}");
}

#[test]
fn multi_key_reads_never_show_part_of_a_transaction() {
    let world = World::start(&[]);
    let keys = Vec::from_iter((0..PAIRS).flat_map(pair));
    during_transactions(&world, || {
        for _ in 0..300 {
            assert_whole(&view_of(
                &post(&world, "_get", json!({"keys": keys})).json(),
            ));
            assert_whole(&view_of(
                &world.get("/kv/v1/demo?prefix=pair/&values=1").json(),
            ));
        }
    });
}

#[test]
fn paged_range_and_watch_are_whole_at_every_mark_and_across_resumes() {
    let world = World::start(&[]);
    during_transactions(&world, || {
        for _ in 0..3 {
            let range = "/kv/v1/demo?prefix=pair/&values=1&limit=1";
            let mut page = world.get(range).json();
            let (mut view, mut token) = (view_of(&page), page["watch"].clone());
            while let Some(next) = page["next"].as_str() {
                page = world.get(&format!("{range}&next={next}")).json();
                view.extend(view_of(&page));
            }
            for _ in 0..3 {
                let mut stream = world.watch(&format!(
                    "demo?prefix=pair/&values=1&watch={}",
                    token.as_str().unwrap()
                ));
                let (mut marks, mut unmarked) = (0, 0);
                // Ends in the middle of a run.
                while marks < 20 || unmarked == 0 {
                    let line = stream.json();
                    assert!(
                        !line.to_string().contains("secret") && unmarked < 5_000,
                        "{line}"
                    );
                    match (line["type"].as_str().unwrap(), line["key"].as_str()) {
                        ("put", Some(key)) => {
                            _ = view.insert(key.to_owned(), line["value"].clone())
                        }
                        ("delete", Some(key)) => _ = view.remove(key),
                        (kind, _) => assert_eq!(kind, "token"),
                    }
                    (token, unmarked) = (line["token"].clone(), unmarked + 1);
                    if line["whole"] == true {
                        assert_whole(&view);
                        (marks, unmarked) = (marks + 1, 0);
                    }
                }
            }
        }
    });
}

#[test]
fn watch_from_now_begins_between_transactions() {
    let world = World::start(&[]);
    during_transactions(&world, || {
        for _ in 0..20 {
            let mut stream = world.watch("demo?prefix=pair/&watch=now");
            let (mut events, mut is_whole) = (0, false);
            while events == 0 || !is_whole {
                let line = stream.json();
                events += usize::from(line["type"] != "token");
                is_whole = line["whole"] == true;
            }
            assert_eq!(events % 2, 0);
        }
    });
}

#[test]
fn quiet_watch_is_marked_without_waiting_for_an_event() {
    let world = World::start(&[]);
    let token = world.token("demo");
    for value in ["replaced", "current"] {
        world.put("/kv/v1/demo/a", value);
    }
    let mut stream = world.watch(&format!("demo?values=1&watch={token}"));
    let mut lines = stream.events(2);
    assert_eq!(lines[1]["value"], "current");
    // A slow server sends the first events without waiting for their mark.
    if lines[1]["whole"] != true {
        lines.push(stream.json());
    }
    assert!(lines[0].get("whole").is_none() && lines[lines.len() - 1]["whole"] == true);
    world.put("/kv/v1/demo/a", "next");
    assert_eq!(stream.events(1)[0]["whole"], true);
}

#[test]
fn transactions_that_check_one_key_all_succeed() {
    let world = &World::start(&[]);
    let revision = &world.put("/kv/v1/demo/lock", "holder");
    thread::scope(|scope| {
        for client in 0..48 {
            scope.spawn(move || {
                for round in 0..8 {
                    let (check, write) = (
                        json!({"key": "demo/lock", "revision": revision}),
                        json!({"put": format!("demo/{client}/{round}"), "value": "x"}),
                    );
                    post(world, "_txn", json!({"if": [check], "do": [write]}));
                }
            });
        }
    });
}
