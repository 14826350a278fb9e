//! `minikv dev-cluster`, as a real process.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use minikv_tests::server::binary;
use rustix::process::{Pid, Signal, kill_process};

fn minikv() -> Command {
    Command::new(binary(env!("CARGO_BIN_EXE_minikv")))
}

/// Stops its nodes when dropped.
struct DevCluster(Child);

impl DevCluster {
    fn start(dir: &Path, base_port: u16) -> DevCluster {
        let mut command = minikv();
        command.args(["dev-cluster", "3", "--base-port", &base_port.to_string()]);
        command.arg("--dir").arg(dir).stdout(Stdio::piped());
        let mut cluster = DevCluster(command.spawn().unwrap());
        let mut line = String::new();
        let mut output = BufReader::new(cluster.0.stdout.as_mut().unwrap());
        output.read_line(&mut line).unwrap();
        let is_ready = line.contains(&format!(":{base_port} "));
        let log = |node| std::fs::read_to_string(dir.join(format!("node-{node}.log")));
        assert!(is_ready, "{line}{:#?}", [0, 1, 2].map(log));
        cluster
    }
}

impl Drop for DevCluster {
    fn drop(&mut self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        self.0.wait().unwrap();
    }
}

/// Above the range of `free_port` and below the ephemeral range, both of which other tests use.
fn free_base_port(from: u16) -> u16 {
    let is_free = |port| TcpListener::bind(("127.0.0.1", port)).is_ok();
    let mut bases = (from..32_700).step_by(100);
    bases.find(|base| (*base..base + 30).all(is_free)).unwrap()
}

fn run(node: &Path, args: &[&str]) -> String {
    let output = minikv().args(args).arg("--data-dir").arg(node).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn dev_cluster_restarts_on_a_different_base_port() {
    let dir = tempfile::tempdir().unwrap();
    let (first, last) = (dir.path().join("node-0"), dir.path().join("node-2"));
    let value = dir.path().join("value");
    std::fs::write(&value, "kept").unwrap();
    let mut base_port = free_base_port(31_000);
    let cluster = DevCluster::start(dir.path(), base_port);
    run(&first, &["put", "key", value.to_str().unwrap()]);
    drop(cluster);
    // With 10, each node gets the previous address of another one.
    for shift in [10, 1_000] {
        base_port = free_base_port(base_port + shift);
        let _cluster = DevCluster::start(dir.path(), base_port);
        assert_eq!(run(&last, &["get", "key"]), "kept");
    }
}
