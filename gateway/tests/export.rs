//! `minikv export`: plain files from a running server, a stopped server and a damaged disk.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use process::{Server, fails, ok};

use crate::process;
use crate::process::damage;

/// The modification times of this directory and everything in it.
fn changes(path: &Path) -> BTreeMap<PathBuf, SystemTime> {
    let changed = path.metadata().unwrap().modified().unwrap();
    let mut all = BTreeMap::from([(path.to_owned(), changed)]);
    if path.is_dir() {
        for entry in path.read_dir().unwrap() {
            all.extend(changes(&entry.unwrap().path()));
        }
    }
    all
}

/// Users can take their data out as plain files, even from a machine whose server no longer runs.
#[test]
fn export_works_from_a_running_and_from_a_killed_server() {
    if process::five_nodes::skips("exports from the data directory") {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    ok(dir, &["bucket", "create", "photos"]);
    for key in ["a", "a/b", "100%/größe", "../x"] {
        std::fs::write(dir.join("file"), key).unwrap();
        ok(dir, &["put", &format!("photos/{key}"), "file"]);
    }
    let files = ["a%", "a/b", "100%25/größe", "%2E%2E/x"];
    let exported =
        |to: &str| files.map(|file| std::fs::read_to_string(dir.join(to).join(file)).unwrap());
    let said = ok(dir, &["export", "photos", "running"]);
    assert!(said.contains("4 written"), "{said}");
    assert_eq!(exported("running"), ["a", "a/b", "100%/größe", "../x"]);
    std::fs::write(dir.join("file"), "new").unwrap();
    ok(dir, &["put", "photos/a", "file"]);
    let said = ok(dir, &["export", "photos", "running"]);
    assert!(
        said.contains("1 written") && said.contains("3 already present"),
        "{said}"
    );
    assert_eq!(exported("running")[0], "new");

    let stopped = ["export", "photos/a", "stopped", "--stopped"];
    let (code, says) = fails(dir, &stopped);
    assert!(code == 5 && says.contains("omit --stopped"), "{says}");
    server.signal("KILL");
    server.end();
    let before = changes(&dir.join("minikv-data"));
    ok(dir, &stopped);
    assert_eq!(changes(&dir.join("minikv-data")), before);
    let stopped = |file| std::fs::read_to_string(dir.join("stopped").join(file)).unwrap();
    assert_eq!(
        (stopped("a%"), stopped("a/b")),
        ("new".to_owned(), "a/b".to_owned())
    );
    let names: Vec<_> = std::fs::read_dir(dir.join("stopped")).unwrap().collect();
    assert_eq!(names.len(), 2, "nothing else is left: {names:?}");
}

/// A server on this disk would reject every listing until an operator accepts the loss of an entry.
#[test]
#[ignore = "slow"]
fn damaged_disk_exports_intact_objects_and_reports_the_rest() {
    if process::five_nodes::skips("damages the only copy") {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    std::fs::write(dir.join("file"), "some words").unwrap();
    for number in 0..10 {
        ok(dir, &["put", &format!("demo/kept-{number}"), "file"]);
    }
    std::fs::write(dir.join("large"), "a rotten frame".repeat(20_000)).unwrap();
    ok(dir, &["put", "demo/large", "large"]);
    ok(dir, &["put", "demo/the-lost-entry", "file"]);
    // The next batch proves that this one was durable. Until then, damage looks like a torn tail.
    std::thread::sleep(Duration::from_secs(1));
    server.signal("KILL");
    server.end();
    let data_dir = dir.join("minikv-data");
    damage::flip_a_bit(&data_dir, "the-lost-entry");
    damage::flip_a_bit(&data_dir, "a rotten frame");

    let before = changes(&data_dir);
    let (code, says) = fails(dir, &["export", "demo", "out", "--stopped"]);
    assert_eq!(code, 1, "{says}");
    assert!(says.contains("demo/large: "), "{says}");
    assert!(says.contains("lost: entry"), "{says}");
    assert_eq!(dir.join("out").read_dir().unwrap().count(), 10);
    for number in 0..10 {
        let kept = std::fs::read_to_string(dir.join(format!("out/kept-{number}")));
        assert_eq!(kept.unwrap(), "some words");
    }
    assert_eq!(changes(&data_dir), before);
}

#[test]
fn missing_store_is_reported_and_not_created() {
    let home = tempfile::tempdir().unwrap();
    let (code, says) = fails(home.path(), &["export", "demo", "out", "--stopped"]);
    assert!(code == 3 && says.contains("--data-dir"), "{says}");
    assert_eq!(home.path().read_dir().unwrap().count(), 0);
}
