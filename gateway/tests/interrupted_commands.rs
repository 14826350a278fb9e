//! Commands that get a signal, or whose output is closed.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::groups::cli;
use crate::process::signed::Key;
use crate::process::{Server, minikv};

/// The exit code of a command whose standard output and standard error are closed pipes.
pub fn with_closed_output(dir: &Path, line: &str) -> Option<i32> {
    let closed = || std::io::pipe().unwrap().1;
    let mut command = minikv(dir, &line.split(' ').collect::<Vec<_>>());
    let status = command.stdout(closed()).stderr(closed()).status();
    status.unwrap().code()
}

/// `signals` is an option of GNU env. The test itself may have been started with signals ignored.
fn spawn(dir: &Path, signals: &str, line: &str) -> Child {
    Command::new("/usr/bin/env")
        .arg(signals)
        .arg(minikv(dir, &[]).get_program())
        .args(line.split(' '))
        .env_clear()
        .current_dir(dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn()
        .unwrap()
}

fn signal_when(child: &Child, number: i32, has_begun: impl Fn() -> bool) {
    assert!((0..3_000).any(|_| {
        std::thread::sleep(Duration::from_millis(20));
        has_begun()
    }));
    minikv_tests::server_process::send_signal(child, &number.to_string()).unwrap();
}

#[test]
fn closed_output_neither_stops_a_change_nor_hides_its_failure() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let _server = Server::start(dir, &[]);
    fs::create_dir(dir.join("in")).unwrap();
    fs::write(dir.join("in/a"), "a").unwrap();
    std::os::unix::fs::symlink("missing", dir.join("in/broken")).unwrap();
    let batch = r#"{"do": [{"put": "demo/b", "value": "1"}, {"put": "absent/a", "value": "1"}]}"#;
    fs::write(dir.join("batch.json"), batch).unwrap();
    for (line, code) in [
        ("cp -r in s3://demo", 1),
        ("batch batch.json", 1),
        ("get demo/a", 0),
        ("watch demo/", 0),
        ("rm -r demo/ --yes", 0),
        ("stat demo/a", 3),
        ("user create ann", 0),
        ("access-key create --user ann", 1),
    ] {
        assert_eq!(with_closed_output(dir, line), Some(code), "{line}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs GNU env")]
fn signal_aborts_an_upload_unless_it_is_ignored() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let server = Server::start(dir, &[]);
    let root = Key::of_root(dir);
    let is_open = || {
        let (_, uploads) = root.send(&server.s3, "s3", "GET", "/demo?uploads=", b"");
        uploads.contains("<Upload>")
    };
    for (signals, is_stored) in [("--default-signal", false), ("--ignore-signal=HUP", true)] {
        let mut child = spawn(dir, signals, "put demo/large");
        let input = child.stdin.as_mut().unwrap();
        input.write_all(&vec![0; 16 << 20]).unwrap();
        signal_when(&child, 1, is_open);
        // Waiting closes the input.
        assert_eq!(child.wait().unwrap().success(), is_stored);
        assert!(!is_open());
        assert_eq!(cli(dir, "ls demo/").contains("large"), is_stored);
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs GNU env")]
fn signal_removes_a_partial_download() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path();
    let files = || fs::read_dir(dir).unwrap().count();
    for number in [1, 2, 15] {
        let stalling = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = stalling.local_addr().unwrap();
        let line = format!("get demo/k k --endpoint {address} --access-key a --secret-key b");
        let mut child = spawn(dir, "--default-signal", &line);
        let (mut socket, _) = stalling.accept().unwrap();
        let mut request = BufReader::new(socket.try_clone().unwrap()).lines();
        assert!(request.any(|line| line.unwrap().is_empty()));
        let response = b"HTTP/1.1 200 OK\r\ncontent-length: 8\r\n\r\nhalf";
        socket.write_all(response).unwrap();
        signal_when(&child, number, || files() > 0);
        assert_eq!(child.wait().unwrap().signal(), Some(number));
        assert_eq!(files(), 0);
    }
}
