//! Runs the manual's example as written.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::World;
use super::process::{repository, text};
use super::receiver::Receiver;

/// Replaces values that differ between runs with a placeholder.
fn without_values(event: &mut Value) {
    let record = &mut event["Records"][0];
    for place in [
        "/eventTime",
        "/userIdentity/principalId",
        "/s3/configurationId",
        "/s3/bucket/ownerIdentity/principalId",
        "/s3/object/sequencer",
    ] {
        let value = record.pointer_mut(place).unwrap();
        assert!(
            value.as_str().is_some_and(|text| !text.is_empty()),
            "{place}"
        );
        *value = "…".into();
    }
}

#[test]
fn example_in_the_manual_works_as_written() {
    let world = World::start();
    world.run(&["bucket", "delete", "photos"]);
    let receiver = Receiver::start();
    let page = std::fs::read_to_string(repository().join("docs/guides/notifications.md")).unwrap();
    let block = |language: &str| {
        let start = format!("```{language}\n");
        let block = page.split(&start).nth(1).unwrap();
        block.split("```").next().unwrap().to_owned()
    };
    let script = block("sh").replace("127.0.0.1:8080", &format!("127.0.0.1:{}", receiver.port));
    let binary = Path::new(env!("CARGO_BIN_EXE_minikv")).parent().unwrap();
    let path = format!("{}:{}", binary.display(), std::env::var("PATH").unwrap());
    let ran = Command::new("bash")
        .args(["-euc", &script])
        .current_dir(world.home.path())
        .env("PATH", path)
        .env_remove("MINIKV_ENDPOINT")
        .output()
        .unwrap();
    assert!(ran.status.success(), "{}\n{script}", text(&ran.stderr));
    world.put("/photos?notification", &block("xml"));
    world.put("/photos/a.jpg", "hello\n");
    receiver.expect(&["ObjectCreated:Put a.jpg"]);
    let mut came = receiver.sent().remove(0).body;
    let mut shown: Value = serde_json::from_str(&block("json")).unwrap();
    without_values(&mut came);
    without_values(&mut shown);
    assert_eq!(came, shown);
}
