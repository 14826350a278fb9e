//! `minikv server --temporary` and `minikv health --wait`.

use std::fs;
use std::process::Stdio;

use crate::groups::{cli, rejected};
use crate::process::signed::Key;
use crate::process::{Server, fails, minikv, run, text};

fn flags_for(server: &Server) -> String {
    let root = Key::of(&server.ready);
    format!(
        "--endpoint {} --http-endpoint {} --access-key={} --secret-key={}",
        server.s3, server.http, root.access_key, root.secret_key
    )
}

#[test]
fn temporary_server_leaves_nothing_behind_however_it_ends() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let content = "large enough for chunks\n".repeat(100_000);
    fs::write(dir.join("file"), &content).unwrap();
    fs::create_dir(dir.join("data")).unwrap();
    fs::write(dir.join("data/mine"), "kept").unwrap();
    let path = dir.to_str().unwrap();
    let variables = [
        ("MINIKV_DATA_DIR", "data"),
        ("TMPDIR", path),
        ("HOME", path),
    ];
    for (signal, code) in [("TERM", Some(0)), ("INT", Some(0)), ("KILL", None)] {
        let flags = [
            "--temporary",
            "--create-buckets",
            "uploads",
            "--auto-encryption",
        ];
        let server = Server::spawn(dir, &flags, &variables).unwrap();
        let at = flags_for(&server);
        cli(dir, &format!("health --wait {at}"));
        rejected(dir, "ls", "for a temporary server");
        assert_eq!(cli(dir, &format!("ls uploads/ {at}")), "");
        cli(dir, &format!("put uploads/a file {at}"));
        assert!(cli(dir, &format!("get uploads/a {at}")) == content);
        server.signal(signal);
        assert_eq!(server.end().0, code, "{signal}");

        let entries = fs::read_dir(dir).unwrap();
        let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
        names.sort();
        assert_eq!(names, ["data", "file", "server.log"], "{signal}");
        assert_eq!(fs::read_dir(dir.join("data")).unwrap().count(), 1);
        assert!(!fs::exists("/minikv-temporary").unwrap());
    }
}

#[test]
fn temporary_server_is_full_at_half_of_its_memory() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let content = "four".repeat(1 << 20);
    fs::write(dir.join("file"), &content).unwrap();
    let variables = [
        ("MINIKV_LIMITS_MEMORY_MIB", "128"),
        ("MINIKV_STORE_SEGMENT_MIB", "4"),
    ];
    let server = Server::spawn(dir, &["--temporary"], &variables).unwrap();
    let at = flags_for(&server);
    let mut uploads = (0..16).map(|number| {
        let line = format!("put demo/{number} file --json {at}");
        run(dir, &line.split(' ').collect::<Vec<_>>())
    });
    let failed = uploads.find(|upload| !upload.status.success());
    let error = text(&failed.expect("64 MiB were accepted").stderr);
    assert!(error.contains("InsufficientStorage"), "{error}");
    assert!(cli(dir, &format!("get demo/0 {at}")) == content);
    cli(dir, &format!("rm demo/0 {at}"));
}

#[test]
fn temporary_server_does_not_print_a_configured_secret() {
    let home = tempfile::tempdir().unwrap();
    let variables = [
        ("MINIKV_ROOT_ACCESS_KEY", "tester"),
        ("MINIKV_ROOT_SECRET_KEY", "k7Qw2-used-elsewhere"),
    ];
    let server = Server::spawn(home.path(), &["--temporary"], &variables).unwrap();
    assert_eq!(server.ready["temporary"], true);
    assert!(!server.ready.to_string().contains("k7Qw2"));
}

#[test]
fn temporary_server_rejects_settings_that_need_a_disk_or_a_cluster() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    for flags in [
        &["data"][..],
        &["--data-dir", "data"],
        &["--drives", "a,b"],
        &["--engine", "sled"],
        &["--tls", "auto"],
        &["--advertise-addr", "127.0.0.1:1"],
        &["--cluster", "0123456789abcdef0123456789abcdef"],
    ] {
        let started = Server::spawn(dir, &[&["--temporary"][..], flags].concat(), &[]);
        let error = started.err().unwrap();
        assert!(error.contains("a temporary server"), "{flags:?}: {error}");
    }
    let variables = [("MINIKV_TEMPORARY", "true"), ("MINIKV_DATA_DIR", "data")];
    let error = Server::spawn(dir, &[], &variables).err().unwrap();
    assert!(error.contains("a temporary server"), "{error}");
    let in_image = [variables[0], ("STATE_DIRECTORY", "data")];
    let _server = Server::spawn(dir, &[], &in_image).unwrap();
    assert_eq!(fs::read_dir(dir).unwrap().count(), 1, "only the log");
}

#[test]
fn health_waits_for_a_server_that_starts_later() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let mut health = minikv(
        dir,
        &["health", "--wait", "10min", "--data-dir", "minikv-data"],
    );
    let mut waiting = health.stdout(Stdio::null()).spawn().unwrap();
    let (code, error) = fails(dir, &["health", "--wait=200ms", "--data-dir=minikv-data"]);
    assert!(
        code == 6 && error.contains("gave up after 200ms"),
        "{error}"
    );
    rejected(
        dir,
        "health --wait --timeout 1 --data-dir minikv-data",
        "gave up after 1s",
    );
    let _server = Server::spawn(dir, &[], &[]).unwrap();
    assert!(waiting.wait().unwrap().success());
}
