//! Reports a test that cannot run on this machine. For the tests of the whole workspace.
//!
//! Rust's test runner cannot skip a test at run time: one that returns early counts as passed. Such a test calls [`report`] first, and
//! `.ci/count` moves it from the passed tests to the skipped ones. A shell check prints a line that begins with `skipped: `.

use std::io::Write;

/// Reports the calling test as skipped. Call it once, on the test's own thread, and then return.
pub fn report(reason: &str) {
    let thread = std::thread::current();
    let line = line(thread.name().unwrap_or("unnamed"), reason);
    // Not `eprintln!`: the test runner hides that output when a test passes. One write, so that other tests cannot split the line.
    if let Err(error) = std::io::stderr().write_all(line.as_bytes()) {
        panic!("cannot report a skipped test: {error}");
    }
}

fn line(test: &str, reason: &str) -> String {
    let words: Vec<&str> = reason.split_whitespace().collect();
    format!("skipped test {test}: {}\n", words.join(" "))
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Stdio};

    use super::*;

    /// The last line that `.ci/count` prints for this log, and whether it succeeds.
    fn count(log: &str) -> (String, bool) {
        let mut child = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.ci/count"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut input = child.stdin.take().unwrap();
        input.write_all(log.as_bytes()).unwrap();
        drop(input);
        let output = child.wait_with_output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        let last = text.lines().last().unwrap().to_owned();
        (last, output.status.success())
    }

    #[test]
    fn skipped_test_is_not_counted_as_passed() {
        // The report can land in the middle of another test's line.
        let log = format!(
            "test b ... {}ok\ntest a ... ok\ntest result: ok. 2 passed; 0 failed; 0 ignored\n",
            line("a", "needs root:\nno permission")
        );
        let expected = "1 passed, 0 failed, 1 skipped".to_owned();
        assert_eq!(count(&log), (expected, true));
    }

    #[test]
    fn skipped_shell_check_is_counted_once() {
        let log = "skipped: not installed: mc\n5 passed, 0 failed, 1 skipped\nskipped: no helm\n";
        assert_eq!(count(log).0, "5 passed, 0 failed, 2 skipped");
    }

    #[test]
    fn ignored_test_is_skipped_unless_another_step_runs_it() {
        let log = "test slow ... ignored, minutes\ntest never ... ignored\n\
                   test result: ok. 0 passed; 0 failed; 2 ignored\n\
                   test slow ... ok\ntest result: ok. 1 passed; 0 failed; 0 ignored\n";
        assert_eq!(count(log).0, "1 passed, 0 failed, 1 skipped");
    }

    #[test]
    fn run_fails_if_a_test_failed_or_none_passed() {
        let failed = "test result: FAILED. 3 passed; 1 failed; 0 ignored\n";
        let expected = "3 passed, 1 failed, 0 skipped".to_owned();
        assert_eq!(count(failed), (expected, false));
        assert!(!count("skipped: no helm\n").1);
    }
}
