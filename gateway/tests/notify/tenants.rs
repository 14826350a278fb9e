//! Targets that are restricted to tenants.

use super::receiver::Receiver;
use super::{ALL, Key, World, document};

#[test]
fn restricted_target_rejects_rules_and_drops_events_of_other_tenants() {
    let world = World::start();
    let receiver = Receiver::start();
    let url = receiver.url();
    world.run(&["tenant", "create", "acme"]);
    world.run(&[
        "user",
        "create",
        "alice",
        "--tenant",
        "acme",
        "--policy",
        "readwrite",
    ]);
    let made = world.run(&[
        "access-key",
        "create",
        "--user",
        "alice",
        "--tenant",
        "acme",
        "--json",
    ]);
    let alice = Key::of(&serde_json::from_str(&made).unwrap());
    let put_as_alice = |path: &str, body: &str| {
        let (status, said) = alice.send(&world.server.s3, "s3", "PUT", path, body.as_bytes());
        assert_eq!(status, 200, "{said}");
    };
    let rules = document(&[("hooks", ALL)]);
    world.define("hooks", &url);
    world.rules(&[("hooks", ALL)]);
    world.put("/photos/before", "x");
    receiver.expect(&["ObjectCreated:Put before"]);

    let add = ["target", "add", "hooks", "--url", &url, "--tenant"];
    let (_, said) = world.fails(&[&add[..], &["typo"]].concat());
    assert!(said.contains("`typo` does not exist"), "{said}");
    world.run(&[&add[..], &["acme"]].concat());
    world.put("/photos/blocked", "x");
    let (status, said) = world.s3("PUT", "/photos?notification", &rules);
    assert!(status == 400 && said.contains("restricted"), "{said}");
    put_as_alice("/own", "");
    put_as_alice("/own?notification", &rules);
    put_as_alice("/own/allowed", "x");
    receiver.expect(&["ObjectCreated:Put allowed"]);
    assert!(
        !receiver
            .events()
            .iter()
            .any(|event| event.contains("blocked"))
    );
    let shown = world.target("hooks");
    assert_eq!(shown["tenants"], serde_json::json!(["acme"]));
    assert_eq!(shown["blocked_rules"], 1);
    assert!(world.run(&["target", "ls"]).contains("acme"));
}
