//! `mkdir DATA/BUCKET` before a start. Mount points are tested in `compat-tests/deployment/containers`.

use std::fs;
use std::path::{Path, PathBuf};

use crate::process::{Server, ok};

fn make_directories(dir: &Path, names: &[&str]) {
    for name in names {
        fs::create_dir_all(dir.join("minikv-data").join(name)).unwrap();
    }
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir.join("minikv-data")).unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

fn start(dir: &Path, args: &[&str]) -> Server {
    Server::spawn(dir, args, &[]).unwrap()
}

fn assert_rejected(dir: &Path, args: &[&str], expected: &str) {
    let before = entries(dir);
    let Err(error) = Server::spawn(dir, args, &[]) else {
        panic!("started with {before:?}");
    };
    assert!(error.contains(expected), "{before:?}: {error}");
    assert_eq!(entries(dir), before);
}

#[test]
fn empty_directories_become_buckets_only_at_the_first_start() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let names = ["chunks", "rules", "demo", "lost+found"];
    make_directories(dir, &names);
    let server = start(dir, &[]);
    fs::write(dir.join("file"), "kept").unwrap();
    assert!(ok(dir, &["bucket", "ls"]).contains("chunks"));
    ok(dir, &["put", "chunks/a", "file"]);
    ok(dir, &["bucket", "delete", "rules"]);
    drop(server);

    make_directories(dir, &names);
    make_directories(dir, &["later", "Not_A_Bucket"]);
    let server = start(dir, &[]);
    assert_eq!(ok(dir, &["get", "chunks/a"]), "kept");
    let buckets = ok(dir, &["bucket", "ls"]);
    assert!(!buckets.contains("rules") && !buckets.contains("later"));
    assert_eq!(server.stop().0, Some(0));
    let log = fs::read_to_string(dir.join("server.log")).unwrap();
    assert_eq!(log.matches("only at the first start").count(), 2, "{log}");
}

#[test]
fn interrupted_first_start_still_creates_the_buckets() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    drop(start(dir, &[]));
    // The state after a crash between creating the store and creating its buckets.
    fs::remove_file(dir.join("minikv-data/credentials.toml")).unwrap();
    make_directories(dir, &["chunks"]);
    let _server = start(dir, &[]);
    assert!(ok(dir, &["bucket", "ls"]).contains("chunks"));
}

#[test]
fn bucket_directory_does_not_make_a_wrong_directory_look_new() {
    for (other, expected) in [
        ("photos/2024", "is not empty"),
        (".minio.sys", "MinIO"),
        ("Documents", "capital letter"),
        ("fragments", "remains of a store"),
        ("minikv-data", "remains of a store"),
    ] {
        let home = tempfile::tempdir().unwrap();
        make_directories(home.path(), &["chunks", other]);
        assert_rejected(home.path(), &[], expected);
    }
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    make_directories(dir, &["chunks"]);
    let cluster = "0f3c5a6b7d8e9fa0b1c2d3e4f5061728";
    assert_rejected(dir, &["--cluster", cluster], cluster);
    std::os::unix::fs::symlink("chunks", dir.join("minikv-data/link")).unwrap();
    assert_rejected(dir, &[], "is not empty");
}

#[test]
fn bucket_directory_does_not_make_a_damaged_store_look_new() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let args = ["--drives", "d1,d2", "--tls", "auto"];
    for drive in ["d1", "d2"] {
        fs::create_dir(dir.join(drive)).unwrap();
    }
    assert_eq!(start(dir, &args).stop().0, Some(0));
    let own = entries(dir);
    make_directories(dir, &["chunks"]);
    for name in ["identity", "identity.twin"] {
        fs::remove_file(dir.join("minikv-data").join(name)).unwrap();
    }
    assert_rejected(dir, &[], "no `identity` file");

    // As if the disk were not mounted.
    fs::remove_dir_all(dir.join("minikv-data")).unwrap();
    make_directories(dir, &["chunks"]);
    assert_rejected(dir, &args, "a drive of an existing store");

    for path in own.iter().filter(|path| !path.ends_with("lock")) {
        fs::create_dir(path).unwrap();
        assert_rejected(dir, &[], "remains of a store");
        fs::remove_dir(path).unwrap();
    }
}

#[test]
fn store_with_bucket_directories_grows_into_a_mirror() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    for name in ["d1/chunks", "d2"] {
        fs::create_dir_all(dir.join(name)).unwrap();
    }
    assert_eq!(start(dir, &["d1"]).stop().0, Some(0));
    let foreign = dir.join("d1/chunks/notes");
    fs::write(&foreign, "").unwrap();
    let error = Server::spawn(dir, &["d1", "d2"], &[]).err().unwrap();
    assert!(error.contains("cannot grow"), "{error}");

    fs::remove_file(foreign).unwrap();
    let _server = start(dir, &["d1", "d2"]);
    assert!(ok(dir, &["bucket", "ls", "--data-dir", "d1,d2"]).contains("chunks"));
}
