//! A store that takes over from another: restored from its backup, or promoted from its standby.

use std::fs;

use serde_json::Value;

use super::Pair;
use super::existing::walked;
use super::side::{Side, until};
use crate::process;

/// Replaces the data directory of a stopped side with the result of a command.
fn replace_store(side: &mut Side, command: &[&str]) {
    let home = side.home.path().to_owned();
    side.run(&[command, &["--data-dir", "next"]].concat());
    fs::remove_dir_all(home.join("minikv-data")).unwrap();
    fs::rename(home.join("next"), home.join("minikv-data")).unwrap();
    side.start_again();
}

fn restore(side: &mut Side) {
    side.kill();
    replace_store(side, &["restore", "vault"]);
}

/// The destination's versions, once a scan of the whole bucket has found nothing more to send.
fn after_resync(pair: &Pair) -> Vec<String> {
    let before: Value = pair.status()["resync"]["begun_ms"].take();
    pair.here.run(&["replication", "resync", "photos"]);
    walked(pair, &before);
    pair.there.versions("")
}

fn replicating_pair() -> Pair {
    let pair = Pair::start();
    pair.here
        .run(&["replication", "add", "photos", "--to", "away"]);
    pair.here.put("/photos/a", "old");
    pair.here.put("/photos/gone", "x");
    pair.here.delete("/photos/gone");
    pair.equal();
    pair
}

#[test]
fn restored_store_neither_repeats_nor_hides_what_its_ancestors_sent() {
    if process::five_nodes::skips("replaces the data directory") {
        return;
    }
    let mut pair = replicating_pair();
    pair.here.run(&["backup", "vault"]);
    pair.here.put("/photos/a", "newer than the backup");
    pair.equal();
    // As after a lifecycle rule, only the newer version shows that the older one was sent.
    let oldest = pair.there.ids("a").pop().unwrap();
    pair.there.delete(&format!("/photos/a?versionId={oldest}"));
    let sent = pair.there.versions("");
    for _ in 0..2 {
        restore(&mut pair.here);
        assert_eq!(after_resync(&pair), sent);
        pair.here.run(&["backup", "vault"]);
    }
    pair.here.put("/photos/a", "newest");
    until("a new write is replicated", || {
        let (_, body) = pair.there.s3("GET", "/photos/a", "");
        (body == "newest").then_some(()).ok_or(body)
    });
}

#[test]
#[ignore = "slow"]
fn second_restore_of_a_backup_recognizes_what_the_first_one_sent() {
    if process::five_nodes::skips("replaces the data directory") {
        return;
    }
    let mut pair = replicating_pair();
    pair.there.kill();
    pair.here.put("/photos/waiting", "old");
    pair.here.run(&["backup", "vault"]);
    pair.here.kill();
    pair.there.start_again();
    replace_store(&mut pair.here, &["restore", "vault"]);
    pair.here
        .put("/photos/waiting", "written by the first restore");
    let sent = pair.equal();
    restore(&mut pair.here);
    assert_eq!(after_resync(&pair), sent);
    pair.here
        .put("/photos/waiting", "written by the second restore");
    assert_eq!(after_resync(&pair).len(), sent.len() + 1);
}

#[test]
fn promoted_standby_replicates_nothing_twice() {
    if process::five_nodes::skips("replaces the data directory") {
        return;
    }
    let mut pair = replicating_pair();
    let (primary, root) = (
        format!("http://{}", pair.here.server().http),
        &pair.here.root,
    );
    let keys = [
        "--access-key",
        &root.access_key,
        "--secret-key",
        &root.secret_key,
    ];
    let follow = [
        "restore",
        "--follow",
        &primary,
        "--once",
        "--data-dir",
        "next",
    ];
    pair.here.run(&[&follow[..], &keys[..]].concat());
    pair.here.put("/photos/a", "newer than the standby");
    let sent = pair.equal();
    pair.here.kill();
    replace_store(&mut pair.here, &["restore", "--promote", "--yes"]);
    assert_eq!(after_resync(&pair), sent);
}
