//! A list of drives means the same to the server and to every command.

use std::path::Path;

use crate::process::{Server, fails, minikv, ok};

const LIST: &str = "d{1...2}";

fn store_object(dir: &Path, data_dir: &str) {
    let server = Server::spawn(dir, &[data_dir], &[]).unwrap();
    ok(dir, &["put", "kept", "--data-dir", data_dir]);
    assert_eq!(server.stop().0, Some(0));
}

fn has_object(dir: &Path) -> bool {
    ok(dir, &["ls", "--data-dir", LIST]).contains("kept")
}

#[test]
fn server_opens_the_drives_that_its_data_dir_lists() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    store_object(dir, LIST);

    let refused = Server::spawn(dir, &["--data-dir", "d1,d2"], &[]).err();
    assert!(refused.unwrap().contains("absolute path"));
    assert!(!dir.join("d1,d2").exists());

    // As after `mkdir -p "$MINIKV_DATA_DIR"`.
    std::fs::create_dir(dir.join(LIST)).unwrap();
    let _server = Server::spawn(dir, &[], &[("MINIKV_DATA_DIR", LIST)]).unwrap();
    assert!(has_object(dir));
    assert_eq!(std::fs::read_dir(dir.join(LIST)).unwrap().count(), 0);
}

#[test]
fn store_under_the_literal_name_opens_with_a_warning() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    store_object(dir, "plain");
    std::fs::rename(dir.join("plain"), dir.join(LIST)).unwrap();

    let _server = Server::spawn(dir, &["--data-dir", LIST], &[]).unwrap();
    assert!(has_object(dir) && !dir.join("d1").exists());
    let log = std::fs::read_to_string(dir.join("server.log")).unwrap();
    assert!(log.contains("with the literal name"), "{log}");
}

#[test]
fn commands_that_need_one_directory_reject_a_list() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let _server = Server::spawn(dir, &[], &[]).unwrap();
    for line in [
        "backup",
        "export demo",
        "drive add",
        "drive replace 1",
        "drive snapshot restore --drives e1,e2 --data-dir",
        "restore --follow http://127.0.0.1:1 --data-dir",
        "dev-cluster 1 --dir",
        "man",
    ] {
        let args: Vec<&str> = line.split(' ').chain([LIST]).collect();
        let (code, words) = fails(dir, &args);
        assert!(
            code == 2 && words.contains("one directory"),
            "{line}: {words}"
        );
        assert!(!dir.join(LIST).exists(), "{line}");
    }
}

#[test]
fn backup_and_restore_expand_the_home_directory() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let home = dir.join("home");
    std::fs::create_dir(&home).unwrap();
    let _server = Server::spawn(dir, &[], &[]).unwrap();
    for line in [
        "backup ~/vault",
        "restore ~/vault --data-dir restored --drives ~/d{1...2}",
    ] {
        let args: Vec<&str> = line.split(' ').collect();
        let output = minikv(dir, &args).env("HOME", &home).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }
    assert!(home.join("vault").is_dir() && home.join("d2/label").is_file());
    assert!(!dir.join("~").exists());
}
