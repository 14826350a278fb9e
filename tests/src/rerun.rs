//! Interprets the result of a test that ran itself again under `unshare`, in its own namespaces.
//!
//! Always true: the outer test passes only if the inner one ran and passed, and is skipped only if this machine cannot run it.

use std::io;
use std::process::Output;

use minikv_base::skipped;

/// Exit code of the inner process: this machine lacks the namespaces, mounts or network devices that the test needs.
pub const NOT_POSSIBLE: i32 = 77;

#[derive(PartialEq, Eq, Debug)]
enum Verdict {
    Passed,
    Skipped,
    Failed,
}

fn verdict(code: Option<i32>, output: &str) -> Verdict {
    match code {
        // The test runner also succeeds if no test has the name that it was given.
        Some(0) if output.contains("test result: ok. 1 passed") => Verdict::Passed,
        Some(NOT_POSSIBLE | 126 | 127) => Verdict::Skipped,
        // `unshare` exits with 1 when it has no permission.
        Some(1) if output.starts_with("unshare") => Verdict::Skipped,
        _ => Verdict::Failed,
    }
}

/// The full name of the calling test, which the test runner gives to its thread.
pub fn current_test() -> String {
    let thread = std::thread::current();
    thread.name().expect("called on a test's thread").to_owned()
}

/// Passes, skips or fails the calling test.
pub fn check(ran: io::Result<Output>) {
    let ran = match ran {
        Ok(ran) => ran,
        Err(error) => return skipped::report(&format!("needs unshare: {error}")),
    };
    let output = [ran.stdout, ran.stderr].concat();
    let output = String::from_utf8_lossy(&output);
    match verdict(ran.status.code(), &output) {
        Verdict::Passed => println!("{output}"),
        Verdict::Skipped => {
            let why = output.lines().rfind(|line| !line.is_empty());
            let why = why.unwrap_or("no reason given");
            skipped::report(&format!("needs root and namespaces: {why}"));
        }
        Verdict::Failed => panic!("the inner test did not pass ({}): {output}", ran.status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn killed_or_missing_inner_test_fails() {
        assert_eq!(verdict(None, ""), Verdict::Failed);
        let none = "test result: ok. 0 passed; 0 failed";
        assert_eq!(verdict(Some(0), none), Verdict::Failed);
        let one = "test result: ok. 1 passed; 0 failed";
        assert_eq!(verdict(Some(0), one), Verdict::Passed);
        let denied = "unshare: unshare failed: Operation not permitted";
        assert_eq!(verdict(Some(1), denied), Verdict::Skipped);
    }
}
