//! Reruns a test in private mount and network namespaces, with a small file system. Requires root;
//! otherwise the test is reported as skipped.
//!
//! Always true: the isolated test can reach only the network that it creates itself.

use std::ffi::OsStr;
use std::io::Write;
use std::path::PathBuf;
use std::process::Command;

use minikv_tests::rerun::{self, NOT_POSSIBLE};

const DIR: &str = "APART_DIR";

/// In the isolated process, returns the small file system. Otherwise starts that process, and
/// returns `None` once it has passed.
pub fn rerun_in_namespaces() -> Option<PathBuf> {
    if let Some(dir) = std::env::var_os(DIR) {
        let devices = std::fs::read_to_string("/proc/self/net/dev").unwrap();
        let others = devices.lines().skip(2).find(|line| !line.contains("lo:"));
        assert_eq!(others, None, "{DIR} is set, but this network is not ours");
        return Some(dir.into());
    }
    let dir = tempfile::tempdir().unwrap();
    let script = format!(
        "mount -t tmpfs -o size=128M,mode=700 minikv-apart \"$1\" && ip link set lo up || exit {NOT_POSSIBLE}; shift; exec \"$@\""
    );
    let ran = Command::new("unshare")
        .args(["--mount", "--net", "sh", "-c", &script, "sh"])
        .arg(dir.path())
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", &rerun::current_test()])
        .args(["--include-ignored", "--nocapture"])
        .env(DIR, dir.path())
        .output();
    rerun::check(ran);
    None
}

/// Exits the isolated process because this machine lacks something that the test needs.
pub fn not_possible(what: &str, why: &dyn std::fmt::Display) -> ! {
    let _ = writeln!(std::io::stderr(), "{what}: {why}");
    std::process::exit(NOT_POSSIBLE)
}

/// Runs a program that must succeed.
pub fn run<S: AsRef<OsStr>>(program: &str, args: &[S]) {
    let output = Command::new(program).args(args).output();
    let output = output.unwrap_or_else(|error| not_possible(program, &error));
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program}: {said}");
}
