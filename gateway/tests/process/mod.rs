//! A real minikv process in its own directory, and helpers to talk to it.
//!
//! Elsewhere: control of the process (`minikv_tests::server_process`).
#![allow(
    dead_code,
    clippy::unwrap_used,
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a real process lives in real time"
)]

pub mod damage;
pub mod five_nodes;
pub mod golden;
pub mod metrics;
pub mod signed;

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use minikv_tests::server_process::ServerProcess;

/// A command of the binary under test, without the settings of this machine's user.
pub fn minikv(dir: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(minikv_tests::server::binary(env!("CARGO_BIN_EXE_minikv")));
    command.current_dir(dir).args(args).stdin(Stdio::null());
    for (name, _) in std::env::vars() {
        if name.starts_with("MINIKV_")
            || name.starts_with("AWS_")
            || name.starts_with("MINIO_")
            || name.starts_with("OTEL_")
            || name.to_ascii_uppercase().ends_with("_PROXY")
            || name == "RUST_LOG"
        {
            command.env_remove(name);
        }
    }
    // Use small segments, because unoptimized test builds scan them at each start, and 70 MiB
    // objects fill several.
    command.env("MINIKV_STORE_SEGMENT_MIB", "8");
    command.env("MINIKV_TEST_ANY_FILE_SYSTEM", "1");
    command
}

/// Runs a command to completion.
pub fn run(dir: &Path, args: &[&str]) -> Output {
    minikv(dir, args).output().unwrap()
}

/// Standard output of a command that must succeed.
pub fn ok(dir: &Path, args: &[&str]) -> String {
    let output = run(dir, args);
    assert!(
        output.status.success(),
        "{args:?}: {}{}",
        text(&output.stdout),
        text(&output.stderr)
    );
    text(&output.stdout)
}

/// Exit code and standard error of a command that must fail.
pub fn fails(dir: &Path, args: &[&str]) -> (i32, String) {
    let output = run(dir, args);
    assert!(
        !output.status.success(),
        "{args:?} succeeded: {}",
        text(&output.stdout)
    );
    (output.status.code().unwrap(), text(&output.stderr))
}

/// Reports the test as skipped, and returns true, if curl is not installed.
pub fn skips_without_curl() -> bool {
    let is_missing = Command::new("curl").arg("--version").output().is_err();
    if is_missing {
        minikv_base::skipped::report("curl is not installed");
    }
    is_missing
}

/// Runs the shell examples of a page of the manual as one script, and returns its output.
pub fn run_examples(dir: &Path, page: &str) -> String {
    let script: String = page
        .split("```sh\n")
        .skip(1)
        .filter_map(|block| block.split("```").next())
        .collect();
    let output = Command::new("bash")
        .args(["-euc", &format!("minikv() {{ \"$0\" \"$@\"; }}\n{script}")])
        .arg(minikv(dir, &[]).get_program())
        .current_dir(dir)
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap())
        .env("HOME", dir)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{script}\n{}",
        text(&output.stderr)
    );
    text(&output.stdout)
}

const IS_CHILD: &str = "RUNS_IN_ITS_OWN_PROCESS";

/// Runs the named test again in a new process and directory, because a server takes over the logging
/// and the signals of its process.
pub fn in_own_process(name: &str, variables: &[(&str, &str)], test: fn()) {
    if std::env::var_os(IS_CHILD).is_some() {
        return test();
    }
    let home = tempfile::tempdir().unwrap();
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", name])
        .current_dir(home.path())
        .env_clear()
        .env(IS_CHILD, "1")
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
    assert!(
        output.status.success() && stdout.contains("1 passed"),
        "{stdout}{stderr}"
    );
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A server; killed when dropped.
pub struct Server {
    pub child: ServerProcess,
    /// Host and port of the S3 port.
    pub s3: String,
    /// Host and port of the HTTP port.
    pub http: String,
    /// The JSON line that the server printed when it became ready.
    pub ready: serde_json::Value,
}

impl Server {
    /// Starts in `dir` on free ports and waits until it is ready.
    pub fn start(dir: &Path, args: &[&str]) -> Server {
        Server::try_start(dir, args)
            .unwrap_or_else(|words| panic!("the server did not start: {words}"))
    }

    /// Starts the server, or returns its output if it fails.
    pub fn try_start(dir: &Path, args: &[&str]) -> Result<Server, String> {
        Server::start_with(dir, args, &[])
    }

    /// The same, with these variables.
    pub fn start_with(
        dir: &Path,
        args: &[&str],
        variables: &[(&str, &str)],
    ) -> Result<Server, String> {
        // The CA of `--tls auto` is kept in a data directory, which a gateway lacks.
        if five_nodes::is_enabled() && args.windows(2).any(|pair| pair == ["--tls", "auto"]) {
            return five_nodes::start_fifth_node(dir, args, variables);
        }
        // A store that the test has restored or copied into `dir` is a single node.
        if five_nodes::is_enabled() && !dir.join("minikv-data/log").exists() {
            return five_nodes::start_gateway(dir, args, variables);
        }
        Server::spawn(dir, args, variables)
    }

    /// As `start`, for tests of what a gateway does not do: change users and keys, or keep files in a data directory.
    pub fn start_node(dir: &Path, args: &[&str]) -> Server {
        if !five_nodes::is_enabled() {
            return Server::start(dir, args);
        }
        five_nodes::start_fifth_node(dir, args, &[])
            .unwrap_or_else(|words| panic!("the server did not start: {words}"))
    }

    /// Starts exactly this server, even if the other tests run against five nodes.
    pub fn spawn(dir: &Path, args: &[&str], variables: &[(&str, &str)]) -> Result<Server, String> {
        let mut command = minikv(dir, &["server", "--json"]);
        for port in ["--s3-addr", "--http-addr"] {
            if !args.contains(&port) {
                command.args([port, "127.0.0.1:0"]);
            }
        }
        let log = std::fs::File::create(dir.join("server.log")).unwrap();
        command.args(args).envs(variables.iter().copied());
        let mut child = ServerProcess::spawn(&mut command, log).unwrap();
        match child.wait_until_ready(Duration::MAX) {
            Ok(ready) => Ok(Server {
                child,
                s3: ready.s3,
                http: ready.http,
                ready: ready.json,
            }),
            Err(line) => {
                let code = child.wait().unwrap();
                let said = std::fs::read_to_string(dir.join("server.log")).unwrap_or_default();
                Err(format!("{code}: {line}{said}"))
            }
        }
    }

    /// Sends the named signal.
    pub fn signal(&self, name: &str) {
        self.child.signal(name).unwrap();
    }

    /// Sends SIGTERM, and returns the exit code and how long the exit took.
    pub fn stop(self) -> (Option<i32>, Duration) {
        self.signal("TERM");
        self.end()
    }

    /// Waits for the server to exit.
    pub fn end(mut self) -> (Option<i32>, Duration) {
        let began = Instant::now();
        (self.child.wait().unwrap().code(), began.elapsed())
    }
}

/// Sends one plain HTTP request on a new connection, and returns the status and body.
pub fn http(
    address: &str,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> (u16, String) {
    let answer = http_whole(address, method, path, headers, body);
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, body.to_owned())
}

/// Like `http`, but returns the raw response.
pub fn http_whole(
    address: &str,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    let host = if headers.iter().any(|(name, _)| *name == "host") {
        String::new()
    } else {
        format!("host: {address}\r\n")
    };
    let mut head = format!(
        "{method} {path} HTTP/1.1\r\n{host}connection: close\r\ncontent-length: {}\r\n",
        body.len()
    );
    for (name, value) in headers {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    stream.write_all(format!("{head}\r\n").as_bytes()).unwrap();
    stream.write_all(body).unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).unwrap();
    text(&answer)
}

/// The metrics of the server in `dir`, followed by those of the other nodes if it is in a cluster of five.
pub fn all_metrics(dir: &Path, server: &Server) -> String {
    let mut addresses = vec![server.http.clone()];
    addresses.extend(
        five_nodes::other_nodes(dir)
            .into_iter()
            .map(|(_, http)| http),
    );
    let metrics = addresses.iter().map(|address| {
        let (status, metrics) = http(address, "GET", "/metrics", &[], b"");
        assert_eq!(status, 200, "{metrics}");
        metrics
    });
    metrics.collect()
}

/// The repository's root.
pub fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .unwrap()
        .to_owned()
}
