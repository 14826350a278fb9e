//! A minikv process on a real directory that a test starts, kills and stops.
//!
//! Always true: the process does not outlive the `Server`.
//!
//! Elsewhere: control of the process (`server_process`).

use std::ffi::OsStr;
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::{Duration, Instant};

use crate::s3::S3;
use crate::server_process::ServerProcess;

pub const ACCESS_KEY: &str = "testroot";
pub const SECRET_KEY: &str = "a-secret-of-these-tests";

#[derive(Clone, Debug)]
pub struct Setup {
    /// See [`binary`].
    pub binary: PathBuf,
    pub data_dir: PathBuf,
    /// More settings, as environment variables.
    pub settings: Vec<(String, String)>,
}

pub struct Server {
    child: ServerProcess,
    binary: PathBuf,
    s3_addr: SocketAddr,
    http_addr: SocketAddr,
    /// Time from exec to the "ready" line.
    pub ready_after: Duration,
}

/// The binary to test: the one that was built with the test, or the one that `MINIKV_BINARY` names (for example a release build).
pub fn binary(built: &str) -> PathBuf {
    std::env::var_os("MINIKV_BINARY").map_or_else(|| PathBuf::from(built), PathBuf::from)
}

/// A port that no other process takes before the node listens on it, because the system never
/// assigns ephemeral ports below 32768.
pub fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    loop {
        let offset = NEXT.fetch_add(1, Ordering::Relaxed) + (std::process::id() % 200) as u16 * 100;
        let port = 11_000 + offset % 20_000;
        if TcpListener::bind(("127.0.0.1", port)).is_ok() {
            return port;
        }
    }
}

impl Setup {
    /// Starts the server and waits until it is ready.
    pub async fn start(&self) -> Result<Server, String> {
        self.start_under(&[]).await
    }

    /// Like `start`, but under a wrapper command that runs the server with the wrapper's process
    /// ID.
    pub async fn start_under(&self, runner: &[String]) -> Result<Server, String> {
        let began = Instant::now();
        let mut child = self.spawn(runner)?;
        let waiting = tokio::task::spawn_blocking(move || {
            (child.wait_until_ready(Duration::from_secs(60)), child)
        });
        let (ready, mut child) = waiting.await.map_err(|error| error.to_string())?;
        let Ok(ready) = ready else {
            let status = child.kill().map_err(|error| error.to_string())?;
            let log = std::fs::read_to_string(self.log()).unwrap_or_default();
            let last: Vec<&str> = log.lines().rev().take(5).collect();
            return Err(format!(
                "minikv did not become ready ({status}): {}",
                last.join(" | ")
            ));
        };
        let parse = |addr: &str| {
            addr.parse::<SocketAddr>()
                .map_err(|error| format!("{addr}: {error}"))
        };
        Ok(Server {
            child,
            binary: self.binary.clone(),
            s3_addr: parse(&ready.s3)?,
            http_addr: parse(&ready.http)?,
            ready_after: began.elapsed(),
        })
    }

    fn spawn(&self, runner: &[String]) -> Result<ServerProcess, String> {
        let log = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.log());
        let log = log.map_err(|error| format!("{}: {error}", self.log().display()))?;
        let mut line: Vec<&OsStr> = runner.iter().map(OsStr::new).collect();
        line.push(self.binary.as_os_str());
        let mut command = Command::new(line[0]);
        command
            .args(&line[1..])
            .args(["server", "--json"])
            .env("MINIKV_DATA_DIR", &self.data_dir)
            .env("MINIKV_S3_ADDR", "127.0.0.1:0")
            .env("MINIKV_HTTP_ADDR", "127.0.0.1:0")
            .env("MINIKV_TEST_ANY_FILE_SYSTEM", "1")
            .env("MINIKV_ROOT_ACCESS_KEY", ACCESS_KEY)
            .env("MINIKV_ROOT_SECRET_KEY", SECRET_KEY)
            .envs(self.settings.iter().cloned());
        ServerProcess::spawn(&mut command, log)
            .map_err(|error| format!("{}: {error}", self.binary.display()))
    }

    /// The server's log, next to the data directory.
    pub fn log(&self) -> PathBuf {
        self.data_dir.with_extension("log")
    }
}

impl Server {
    pub fn s3(&self) -> S3 {
        S3::new(self.s3_addr, ACCESS_KEY, SECRET_KEY)
    }

    pub fn s3_addr(&self) -> SocketAddr {
        self.s3_addr
    }

    pub fn http_addr(&self) -> SocketAddr {
        self.http_addr
    }

    /// SIGKILL, and waits until the process is gone.
    pub fn kill(self) {
        drop(self);
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// SIGTERM. The process may take a while to end.
    pub fn terminate(&self) -> Result<(), String> {
        self.signal("TERM")
    }

    /// Sends a signal. STOP pauses the process, and CONT resumes it.
    pub fn signal(&self, name: &str) -> Result<(), String> {
        self.child.signal(name)
    }

    /// Waits until the process has ended.
    pub async fn ended(mut self, within: Duration) -> Result<ExitStatus, String> {
        self.child.wait_within(within).await
    }

    /// An unsigned GET on the HTTP port: status and body.
    pub async fn http_get(&self, path: &str) -> Option<(u16, String)> {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let mut socket = tokio::net::TcpStream::connect(self.http_addr).await.ok()?;
        let request = format!(
            "GET {path} HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n\r\n",
            self.http_addr
        );
        socket.write_all(request.as_bytes()).await.ok()?;
        let mut answer = String::new();
        socket.read_to_string(&mut answer).await.ok()?;
        let status = answer.split(' ').nth(1)?.parse().ok()?;
        let body = answer
            .split_once("\r\n\r\n")
            .map(|(_, body)| body.to_owned());
        Some((status, body.unwrap_or_default()))
    }

    /// What `minikv status --json` prints.
    pub fn status(&self) -> Result<serde_json::Value, String> {
        self.command(&["status"])
    }

    /// The output of a minikv command run against this server.
    pub fn command(&self, args: &[&str]) -> Result<serde_json::Value, String> {
        let output = Command::new(&self.binary)
            .args(args)
            .args(["--json", "--http-endpoint"])
            .arg(format!("http://{}", self.http_addr))
            .env("MINIKV_ROOT_ACCESS_KEY", ACCESS_KEY)
            .env("MINIKV_ROOT_SECRET_KEY", SECRET_KEY)
            .output()
            .map_err(|error| error.to_string())?;
        let told = || String::from_utf8_lossy(&output.stderr).into_owned();
        serde_json::from_slice(&output.stdout).map_err(|error| format!("{error}: {}", told()))
    }

    /// Resident memory in bytes.
    pub fn resident(&self) -> Option<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).ok()?;
        let line = status.lines().find(|line| line.starts_with("VmRSS:"))?;
        line.split_whitespace()
            .nth(1)?
            .parse::<u64>()
            .ok()
            .map(|kib| kib * 1024)
    }
}

/// A directory's disk usage in bytes, counted by blocks because segments are preallocated.
pub fn disk_usage(dir: &Path) -> std::io::Result<u64> {
    use std::os::unix::fs::MetadataExt;
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        // The file may have just been deleted.
        let Ok(about) = entry.metadata() else {
            continue;
        };
        bytes += match about.is_dir() {
            true => disk_usage(&entry.path())?,
            false => about.blocks() * 512,
        };
    }
    Ok(bytes)
}
