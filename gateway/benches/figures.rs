//! `cargo bench` prints the cost of each operation, as listed in `docs/reference/performance.md`.
//! `cargo bench -- 10` measures each for ten seconds.
#![allow(
    clippy::disallowed_methods,
    reason = "it runs programs, and measures real time"
)]

use std::path::Path;
use std::process::{Command, exit};

/// Short, but still several seconds of CPU time per operation.
const SECONDS: &str = "3";

fn run(command: &mut Command) {
    match command.status() {
        Ok(status) if status.success() => {}
        Ok(status) => exit(status.code().unwrap_or(1)),
        Err(cause) => {
            eprintln!("{command:?}: {cause}");
            exit(1);
        }
    }
}

fn main() {
    let project = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    // Cargo adds its own arguments.
    let seconds = std::env::args().find(|word| word.parse::<u32>().is_ok());
    let tools = ["-p", "minikv", "-p", "s3load", "-p", "null-s3"];
    let mut build = Command::new(env!("CARGO"));
    run(build
        .current_dir(&project)
        .args(["build", "--release"])
        .args(tools));
    let mut measure = Command::new("bash");
    run(measure
        .current_dir(&project)
        .arg("bench/requests.sh")
        .arg(seconds.as_deref().unwrap_or(SECONDS)));
}
