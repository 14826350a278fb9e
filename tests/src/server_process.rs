//! Spawns a `minikv server` process, waits until it is ready, and stops or kills it.
//!
//! Always true: the process does not outlive the `ServerProcess`.
//!
//! Elsewhere: its settings and clients (`server` for a data directory with fixed root keys, and
//! `gateway/tests/process` for a working directory and flags, as a user starts it).

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use serde_json::Value;

use crate::Poller;

pub struct ServerProcess {
    child: Child,
}

/// What `minikv server --json` prints when it is ready.
pub struct ReadyLine {
    /// Host and port of the S3 port.
    pub s3: String,
    /// Host and port of the HTTP port.
    pub http: String,
    pub json: Value,
}

impl ReadyLine {
    fn parse(line: &str) -> Option<ReadyLine> {
        let json: Value = serde_json::from_str(line).ok()?;
        let address = |name: &str| Some(json[name].as_str()?.split_once("://")?.1.to_owned());
        Some(ReadyLine {
            s3: address("s3")?,
            http: address("http")?,
            json,
        })
    }
}

/// Sends a signal, given by its name or number.
pub fn send_signal(child: &Child, signal: &str) -> Result<(), String> {
    // The shell's own command, because a minimal system has no program named `kill`.
    let line = format!("kill -{signal} {}", child.id());
    match Command::new("sh").args(["-c", &line]).status() {
        Ok(status) if status.success() => Ok(()),
        other => Err(format!("{line}: {other:?}")),
    }
}

impl ServerProcess {
    /// Runs `command` with its standard error in `log`.
    pub fn spawn(command: &mut Command, log: File) -> io::Result<ServerProcess> {
        command
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log);
        command.spawn().map(|child| ServerProcess { child })
    }

    /// Blocks until the server is ready. The error is what it printed instead, if anything.
    pub fn wait_until_ready(&mut self, timeout: Duration) -> Result<ReadyLine, String> {
        let stdout = self
            .child
            .stdout
            .take()
            .expect("only one call reads the ready line");
        let (sender, receiver) = mpsc::channel();
        // A pipe has no read timeout. The thread ends with the process at the latest.
        std::thread::spawn(move || {
            let mut line = String::new();
            let read = BufReader::new(stdout).read_line(&mut line);
            sender.send(read.map_or_else(|error| error.to_string(), |_| line))
        });
        let line = receiver.recv_timeout(timeout).unwrap_or_default();
        ReadyLine::parse(&line).ok_or(line)
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends the named signal, such as TERM.
    pub fn signal(&self, name: &str) -> Result<(), String> {
        send_signal(&self.child, name)
    }

    /// Sends SIGKILL, and blocks until the process has exited.
    pub fn kill(&mut self) -> io::Result<ExitStatus> {
        self.child.kill()?;
        self.wait()
    }

    /// Blocks until the process has exited.
    pub fn wait(&mut self) -> io::Result<ExitStatus> {
        self.child.wait()
    }

    /// Waits until the process has exited, without blocking the runtime.
    pub async fn wait_within(&mut self, timeout: Duration) -> Result<ExitStatus, String> {
        let exited = || {
            std::future::ready(match self.child.try_wait() {
                Ok(status) => status.ok_or_else(|| format!("still running after {timeout:?}")),
                Err(error) => Err(error.to_string()),
            })
        };
        Poller::within(timeout)
            .every_ms(20)
            .try_until_async(exited)
            .await
    }
}

impl Drop for ServerProcess {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}
