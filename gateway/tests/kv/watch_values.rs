//! Watches that include values.

use super::signed::Key;
use super::watch::Stream;
use super::{World, basic};
use crate::groups::{cli, put_policy};

#[test]
fn event_has_the_value_of_its_own_revision_or_none() {
    let world = World::start(&[]);
    let token = world.token("demo");
    let replaced = world.put("/kv/v1/demo/1", "old");
    let sizes = [0, 1, 100_000, 100_001, 1 << 20, (1 << 20) + 1];
    for size in sizes {
        world.put(&format!("/kv/v1/demo/{size}"), &"x".repeat(size));
    }
    let mut stream = world.watch(&format!("demo?watch={token}&values=1"));
    for event in stream.events(sizes.len() + 1) {
        let size: usize = event["key"].as_str().unwrap()["demo/".len()..]
            .parse()
            .unwrap();
        let is_omitted = size > 1 << 20 || (size == 1 && event["revision"] == replaced);
        assert_eq!(
            event["value"].as_str().map(str::len),
            (!is_omitted).then_some(size)
        );
    }
    world.ask("PUT", "/kv/v1/demo/binary", &[], &[0xff, 0]);
    assert_eq!(stream.events(1)[0]["value64"], "/wA=");
}

#[test]
fn values_stop_when_the_permission_to_read_them_ends() {
    let world = World::start(&[]);
    let secret = basic(&Key::of_new_user(world.dir(), "ann", "readonly"));
    let mut stream = Stream::open(
        &world.server.http,
        "/kv/v1/demo?watch=now&values=1",
        &[("authorization", &secret)],
    );
    let mut shows = |key: &str| {
        world.put(&format!("/kv/v1/demo/{key}"), "value");
        stream.events(1)[0]["value"] == "value"
    };
    assert!(shows("a"));
    put_policy(
        world.dir(),
        "hide",
        "Deny",
        "s3:GetObject",
        "arn:aws:s3:::demo/a",
    );
    cli(world.dir(), "policy attach hide --user ann");
    assert!(!shows("a") && shows("b"));
}
