//! Starts and stops: a second process, a signal, wrong settings, other credentials.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use crate::process::{Server, fails, http, minikv, ok, run};

#[test]
fn banner_warns_only_if_the_build_is_not_optimized() {
    let dir = tempfile::tempdir().unwrap();
    // Unlike `MINIKV_BINARY`, this binary has the profile of the test.
    let mut server = Command::new(env!("CARGO_BIN_EXE_minikv"))
        .args(["--s3-addr", "127.0.0.1:0", "--http-addr", "127.0.0.1:0"])
        .current_dir(dir.path())
        .env_clear()
        .env("MINIKV_STORE_SEGMENT_MIB", "8")
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let mut stdout = BufReader::new(server.stdout.take().unwrap());
    let mut banner = String::new();
    stdout.read_line(&mut banner).unwrap();
    kill_process(Pid::from_child(&server), Signal::TERM).unwrap();
    stdout.read_to_string(&mut banner).unwrap();
    assert!(server.wait().unwrap().success(), "{banner}");
    let warns = banner.contains("WARNING  this build is not optimized");
    assert_eq!(warns, cfg!(debug_assertions), "{banner}");
}

/// The error names the process that serves the directory.
#[test]
fn second_process_on_a_directory_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = Server::start(dir, &[]);
    ok(dir, &["put", "k", "server.log"]);
    std::fs::create_dir(dir.join("second")).unwrap();
    let data = dir.join("minikv-data");
    let words =
        match Server::try_start(&dir.join("second"), &["--data-dir", data.to_str().unwrap()]) {
            Ok(_) => panic!("a second process was let in"),
            Err(words) => words,
        };
    assert!(words.contains("exit status: 1"), "{words}");
    assert!(
        words.contains(&format!("process {}", server.child.id())) && words.contains("--data-dir"),
        "{words}"
    );
    // The same applies when the second process fails on the port.
    let taken = [
        "server",
        "--s3-addr",
        &server.s3,
        "--data-dir",
        data.to_str().unwrap(),
    ];
    let (code, words) = fails(dir, &taken);
    assert!(
        code == 1 && words.contains(&format!("process {}", server.child.id())),
        "{words}"
    );
    assert!(run(dir, &["get", "k"]).status.success());
}

/// After SIGTERM, the in-flight request completes, the process exits with 0, and the next start has
/// all data.
#[test]
fn sigterm_completes_in_flight_requests() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = Server::start(dir, &["--demo", "--log", "debug"]);
    ok(
        dir,
        &[
            "put",
            "k",
            concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"),
        ],
    );
    ok(dir, &["bucket", "delete", "demo"]);
    // The signal comes in the middle of this body.
    let mut upload = TcpStream::connect(&server.http).unwrap();
    let head = format!(
        "PUT /s3/slow/object HTTP/1.1\r\nhost: {}\r\ncontent-length: 10\r\n\r\nfirst",
        server.http
    );
    upload.write_all(head.as_bytes()).unwrap();
    let mut idle = TcpStream::connect(&server.s3).unwrap();
    std::thread::sleep(Duration::from_millis(300));
    server.signal("TERM");
    std::thread::sleep(Duration::from_millis(300));
    upload.write_all(b"-last").unwrap();
    let mut answer = String::new();
    upload.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    let mut nothing = String::new();
    idle.read_to_string(&mut nothing).unwrap();
    let (code, took) = server.end();
    assert_eq!(code, Some(0));
    assert!(took < Duration::from_secs(10), "{took:?}");

    let server = Server::start(dir, &["--demo"]);
    assert_eq!(
        http(&server.http, "GET", "/s3/slow/object", &[], b"").1,
        "first-last"
    );
    ok(dir, &["get", "k"]);
    // The second start does not recreate the deleted bucket.
    assert!(!ok(dir, &["bucket", "ls"]).contains("demo"));
}

/// Invalid settings are rejected before anything is created.
#[test]
fn invalid_config_exits_with_78() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    std::fs::write(dir.join("odd.toml"), "s3_addr = \"127.0.0.1:9000\"\n").unwrap();
    let (code, words) = fails(dir, &["--config", "odd.toml"]);
    assert!(
        code == 78 && words.contains("did you mean `s3-addr`"),
        "{words}"
    );
    for args in [
        &[
            "--s3-addr",
            "0.0.0.0:0",
            "--root-access-key",
            "minioadmin",
            "--root-secret-key",
            "minioadmin",
        ][..],
        &["--s3-addr", "0.0.0.0:0", "--demo"],
        &["--fsync", "sometimes"],
        &["--log", "==="],
        &["--config", "absent.toml"],
        &["--root-access-key", "alone"],
    ] {
        let (code, words) = fails(dir, args);
        assert_eq!(code, 78, "{args:?}: {words}");
        assert!(!words.contains("minioadmin"), "{words}");
    }
    assert!(!dir.join("minikv-data").exists(), "nothing was made");
    // Weak credentials stored by an earlier start are checked again.
    let weak = [
        "--root-access-key",
        "minioadmin",
        "--root-secret-key",
        "minioadmin",
    ];
    drop(Server::start(dir, &weak));
    let (code, words) = fails(
        dir,
        &["--s3-addr", "0.0.0.0:0", "--http-addr", "127.0.0.1:0"],
    );
    assert!(
        code == 78 && words.contains("well-known default"),
        "{words}"
    );
}

/// Neither a lock file among the user's documents nor an unused store is left behind.
#[test]
fn failed_start_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    std::fs::create_dir(dir.join("documents")).unwrap();
    std::fs::write(dir.join("documents/thesis.txt"), "years").unwrap();
    for args in [
        ["--data-dir", "documents", "--log", "info"],
        ["--data-dir", "new/store", "--keyring", "absent.toml"],
    ] {
        let ports = ["--s3-addr", "127.0.0.1:0", "--http-addr", "127.0.0.1:0"];
        let (code, words) = fails(dir, &[&["server"], &args[..], &ports[..]].concat());
        assert_eq!(code, 1, "{words}");
    }
    let names = |dir: &std::path::Path| -> Vec<_> {
        let entries = std::fs::read_dir(dir).unwrap();
        entries.map(|entry| entry.unwrap().file_name()).collect()
    };
    assert_eq!(names(dir), ["documents"]);
    assert_eq!(names(&dir.join("documents")), ["thesis.txt"]);
}

/// They persist when later starts specify none.
#[test]
fn configured_credentials_replace_the_stored_ones() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let first = Server::start(dir, &[]);
    let random = first.ready["access_key"].clone();
    assert_eq!(first.stop().0, Some(0));
    let given = [
        "--root-access-key",
        "operator",
        "--root-secret-key",
        "a-secret-of-our-own",
    ];
    let second = Server::start(dir, &given);
    assert_eq!(second.ready["access_key"], "operator");
    assert_ne!(second.ready["access_key"], random);
    ok(dir, &["bucket", "ls"]);
    assert_eq!(second.stop().0, Some(0));
    let third = Server::start(dir, &[]);
    assert_eq!(third.ready["access_key"], "operator");
    ok(
        dir,
        &[
            "bucket",
            "ls",
            "--access-key",
            "operator",
            "--secret-key",
            "a-secret-of-our-own",
        ],
    );
    drop(third);
}

/// The disk with the log is full, or the program that read the log has exited. The server keeps
/// serving.
#[test]
fn unwritable_output_does_not_stop_the_server() {
    let dir = tempfile::tempdir().unwrap();
    let full = || std::fs::File::options().write(true).open("/dev/full");
    let mut command = minikv(dir.path(), &["server", "--log", "debug"]);
    command.args(["--s3-addr", "127.0.0.1:0", "--http-addr", "127.0.0.1:0"]);
    let mut server = command
        .stdout(full().unwrap())
        .stderr(full().unwrap())
        .spawn()
        .unwrap();
    let began = Instant::now();
    let credentials = dir.path().join("minikv-data/credentials.toml");
    let is_running = |server: &mut Child| {
        server.try_wait().unwrap().is_none() && began.elapsed() < Duration::from_secs(30)
    };
    while !credentials.exists() && is_running(&mut server) {
        std::thread::sleep(Duration::from_millis(20));
    }
    let put = run(dir.path(), &["put", "k", "minikv-data/credentials.toml"]);
    let ended = server.try_wait().unwrap();
    let _ = server.kill();
    let _ = server.wait();
    assert!(put.status.success(), "{ended:?}: {put:?}");
}

#[test]
fn tilde_means_the_home_directory_unless_a_store_exists_at_the_literal_path() {
    let temporary = tempfile::tempdir().unwrap();
    let dir = temporary.path();
    let home = dir.join("home");
    let variables = [("HOME", home.to_str().unwrap())];
    let start = || Server::start_with(dir, &["--data-dir=~/store"], &variables).unwrap();
    let client = |args: &[&str]| {
        let mut command = minikv(dir, args);
        let output = command.arg("--data-dir=~/store").envs(variables).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let server = start();
    client(&["put", "kept"]);
    client(&["key", "list", "--keyring=~/store/keyring.toml"]);
    assert_eq!(server.stop().0, Some(0));
    assert!(!dir.join("~").exists());

    std::fs::rename(&home, dir.join("~")).unwrap();
    let _server = start();
    assert!(client(&["ls"]).contains("kept"));
    assert!(!home.exists());
    let log = std::fs::read_to_string(dir.join("server.log")).unwrap();
    assert!(log.contains("using ./~/store in the working"), "{log}");
}
