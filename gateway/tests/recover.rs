//! `minikv recover` from a user's perspective, after a disk has lost an acknowledged entry.

use std::path::{Path, PathBuf};
use std::time::Duration;

use process::{Server, fails, ok};

use crate::process;
use crate::process::damage;

/// The server names the group and the command. The command shows the loss, does not run while the
/// server is running, and keeps everything else.
#[test]
#[ignore = "slow"]
fn messages_lead_the_user_from_damage_to_a_working_store() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    std::fs::write(dir.join("file"), "some words").unwrap();
    for number in 0..24 {
        ok(dir, &["put", &format!("kept-{number}"), "file"]);
    }
    let needle = "the-one-that-is-lost";
    ok(dir, &["put", needle, "file"]);
    // The next batch proves that this one was durable. Until then, damage looks like a torn tail.
    std::thread::sleep(Duration::from_secs(1));
    server.signal("KILL");
    server.end();
    damage::flip_a_bit(&dir.join("minikv-data"), needle);

    let server = Server::start(dir, &[]);
    let (code, says) = fails(dir, &["get", needle]);
    assert_eq!(code, 1, "{says}");
    let status = ok(dir, &["status"]);
    assert!(status.contains("NOT READY"), "{status}");
    let group = status.split("minikv recover --group ").nth(1).unwrap();
    let group = group.split('`').next().unwrap();
    assert!(
        status.contains(&format!("group {group}: neither reads nor writes: entry")),
        "{status}"
    );

    let (code, says) = fails(dir, &["recover", "--group", group]);
    assert_eq!(code, 5, "{says}");
    assert!(
        says.contains("is in use by a running minikv server (process "),
        "{says}"
    );
    assert_eq!(server.stop().0, Some(0));

    let shown = ok(dir, &["recover", "--group", group]);
    assert!(shown.contains("cannot be read"), "{shown}");
    assert!(
        shown.contains(&format!("minikv recover --group {group} --accept-loss")),
        "{shown}"
    );
    let json = ok(dir, &["recover", "--group", group, "--json"]);
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["accepted"], false);
    assert_eq!(json["lost"][0]["what"], serde_json::Value::Null);
    assert_eq!(json["incarnation"], 1);

    let shown = ok(dir, &["recover", "--group", group, "--accept-loss"]);
    assert!(
        shown.contains("can serve requests again (incarnation 2)"),
        "{shown}"
    );
    let shown = ok(dir, &["recover", "--group", group, "--accept-loss"]);
    assert!(shown.contains("nothing to recover"), "{shown}");

    let _server = Server::start(dir, &[]);
    assert!(ok(dir, &["status"]).contains(", ready"));
    let (code, _) = fails(dir, &["get", needle]);
    assert_eq!(code, 3, "it was given up: it is not there");
    for number in 0..24 {
        assert_eq!(ok(dir, &["get", &format!("kept-{number}")]), "some words");
    }
    ok(dir, &["put", needle, "file"]);
    assert_eq!(ok(dir, &["get", needle]), "some words");
}

#[test]
fn recover_reports_a_missing_store_or_group() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let (code, says) = fails(dir, &["recover", "--group", "1"]);
    assert_eq!(code, 3);
    assert!(says.contains("is not a minikv data directory"), "{says}");
    assert!(
        !dir.join("minikv-data").exists(),
        "it created a data directory"
    );
    Server::start(dir, &[]).stop();
    let (code, says) = fails(dir, &["recover", "--group", "9"]);
    assert_eq!(code, 3);
    assert!(says.contains("group g9 does not exist"), "{says}");
    let shown = ok(dir, &["recover"]);
    assert_eq!(shown.matches("nothing to recover").count(), 9, "{shown}");
}

fn segment(dir: &Path, name: &str) -> PathBuf {
    dir.join("minikv-data/log").join(name)
}

/// The server does not start as an older store, and one command accepts the loss for all groups.
#[test]
#[ignore = "slow"]
fn missing_meta_segment_blocks_startup_until_the_loss_is_accepted() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    std::fs::write(dir.join("file"), "some words").unwrap();
    let server = Server::start(dir, &[]);
    ok(dir, &["put", "kept", "file"]);
    assert_eq!(server.stop().0, Some(0));
    let server = Server::start(dir, &[]);
    ok(dir, &["put", "lost", "file"]);
    server.signal("KILL");
    server.end();
    std::fs::remove_file(segment(dir, "meta-0000000001.seg")).unwrap();

    let missing = "log/meta-0000000001.seg is missing";
    let (_, says) = fails(
        dir,
        &["server", "--s3-addr=127.0.0.1:0", "--http-addr=127.0.0.1:0"],
    );
    assert!(
        says.contains(missing) && says.contains("minikv recover"),
        "{says}"
    );
    let shown = ok(dir, &["recover"]);
    assert!(shown.starts_with(missing), "{shown}");
    assert!(shown.contains("minikv recover --accept-loss"), "{shown}");
    let json = ok(dir, &["recover", "--accept-loss", "--json"]);
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["groups"][8]["accepted"], true, "{json}");

    let _server = Server::start(dir, &[]);
    assert_eq!(fails(dir, &["get", "lost"]).0, 3);
    // Its row is in a checkpoint, but its contents were in the segment.
    let (code, says) = fails(dir, &["get", "kept"]);
    assert!(code == 1 && says.contains(missing), "{says}");
    ok(dir, &["put", "kept", "file"]);
    assert_eq!(ok(dir, &["get", "kept"]), "some words");
}

/// An fsync of a deleted file succeeds. The write is acknowledged only after the file is back.
#[test]
fn writes_to_segments_that_were_deleted_under_the_server_survive_a_kill() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let large = "large words ".repeat(20_000);
    std::fs::write(dir.join("small"), "some words").unwrap();
    std::fs::write(dir.join("large"), &large).unwrap();
    let server = Server::start(dir, &[]);
    ok(dir, &["put", "before", "large"]);
    for name in ["meta-0000000001.seg", "blob-0000000001.seg"] {
        std::fs::remove_file(segment(dir, name)).unwrap();
    }
    ok(dir, &["put", "after", "large"]);
    ok(dir, &["put", "small", "small"]);
    server.signal("KILL");
    server.end();

    let _server = Server::start(dir, &[]);
    assert_eq!(ok(dir, &["get", "small"]), "some words");
    for key in ["before", "after"] {
        assert!(ok(dir, &["get", key]) == large, "{key}");
    }
}
