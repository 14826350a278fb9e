//! Several keys at a time.

use serde_json::{Value, json};

use super::World;

fn keys(page: &Value) -> Vec<&str> {
    let items = page["items"].as_array().unwrap().iter();
    items.map(|item| item["key"].as_str().unwrap()).collect()
}

/// The keys are spread over eight groups.
#[test]
fn range_is_sorted_and_complete() {
    let world = World::start(&[]);
    for number in 0..60 {
        world.put(&format!("/kv/v1/kv/j/{number:02}"), &number.to_string());
    }
    world.put("/kv/v1/kv/k", "no job");
    let name = |number| format!("kv/j/{number:02}");
    let all: Vec<String> = (0..60).map(name).collect();
    let page = world.get("/kv/v1/kv?prefix=j/").json();
    assert_eq!(keys(&page), all);
    assert_eq!(page.get("next"), None);

    let mut seen = Vec::new();
    let mut next = String::new();
    let mut watches = Vec::new();
    loop {
        let page = world
            .get(&format!("/kv/v1/kv?prefix=j/&limit=7{next}"))
            .json();
        seen.extend(keys(&page).into_iter().map(str::to_owned));
        watches.push(page["watch"].is_string());
        let Some(token) = page["next"].as_str() else {
            break;
        };
        assert!(
            token
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_')
        );
        next = format!("&next={token}");
    }
    assert_eq!(seen, all);
    // A watch token from a later page would miss changes made while the earlier pages were read.
    assert!(watches[0] && !watches[1..].contains(&true), "{watches:?}");

    let page = world
        .get("/kv/v1/kv?prefix=j/&start=j/10&end=j/13&values=1")
        .json();
    assert_eq!(keys(&page), all[10..13]);
    assert_eq!(
        (&page["items"][1]["value"], &page["items"][1]["size"]),
        (&json!("11"), &json!(2))
    );
    let page = world.get("/kv/v1/kv?end=j/00").json();
    assert_eq!(page["items"], json!([]));
    for wrong in [
        "limit=0",
        "limit=1001",
        "limit=x",
        "next=x",
        "values=2",
        "prefx=j",
        "limit=1&limit=2",
    ] {
        let refused = world.get(&format!("/kv/v1/kv?{wrong}"));
        assert_eq!(
            (refused.status, &*refused.code()),
            (400, "InvalidRequest"),
            "{wrong}"
        );
    }
    assert_eq!(world.get("/kv/v1/none").status, 404);
}

#[test]
fn several_keys_are_returned_in_one_response() {
    let world = World::start(&[]);
    let revision = world.put("/kv/v1/kv/a", "1");
    world.ask("PUT", "/kv/v1/demo/b", &[], b"\xff\x00");
    let long = "x".repeat((1 << 20) + 1);
    world.put("/kv/v1/demo/long", &long);
    let body = json!({ "keys": ["demo/b", "kv/none", "kv/a", "demo/long"] }).to_string();
    let got = world.ask("POST", "/kv/v1/_get", &[], body.as_bytes());
    assert_eq!(got.status, 200, "{}", got.body);
    let items = got.json()["items"].clone();
    assert_eq!(items[0]["value64"], "/wA=");
    assert_eq!(items[0].get("value"), None);
    assert_eq!(items[1], json!({ "key": "kv/none", "present": false }));
    assert_eq!(
        items[2],
        json!({ "key": "kv/a", "revision": revision, "size": 1, "value": "1" })
    );
    // Too long for a multi-key response. It must be read with a GET.
    assert_eq!(
        (&items[3]["size"], items[3].get("value")),
        (&json!((1 << 20) + 1), None)
    );
    for wrong in [
        "",
        "{}",
        "{\"keys\":[\"a\"]}",
        "{\"keys\":[],\"x\":1}",
        "[]",
    ] {
        let refused = world.ask("POST", "/kv/v1/_get", &[], wrong.as_bytes());
        assert_eq!(
            (refused.status, &*refused.code()),
            (400, "InvalidRequest"),
            "{wrong}"
        );
    }
}

#[test]
fn bucket_may_be_followed_by_a_slash() {
    let world = World::start(&[]);
    world.put("/kv/v1/kv/j/1", "job");
    for path in ["/kv/v1/kv/", "/kv/v1/kv/?prefix=j/"] {
        assert_eq!(keys(&world.get(path).json()), ["kv/j/1"], "{path}");
    }
    for method in ["PUT", "DELETE"] {
        assert_eq!(world.ask(method, "/kv/v1/kv/", &[], b"").status, 405);
    }
}

#[test]
fn error_for_a_delimiter_says_how_to_list_folders() {
    let refused = World::start(&[]).get("/kv/v1/demo?delimiter=/").json();
    let fix = refused["error"]["fix"].as_str().unwrap();
    assert!(fix.contains("ListObjectsV2"), "{fix}");
}
