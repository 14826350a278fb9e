//! Decides whether a planted bug was caught, from what its test or simulation printed.
//!
//! Always true: a bug is caught only if the same test or seed ran twice, passed without the bug and failed with it. A test that does not
//! exist, is skipped, hangs or cannot start catches nothing.
//!
//! Elsewhere: the table (`planted`), building and running (`bin/planted-bugs.rs`).

/// The result of one test or one seed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Run {
    Passed,
    Failed,
    /// Neither, and why.
    Invalid(&'static str),
}

/// Exit code of `timeout` when the time is up.
const TIMED_OUT: i32 = 124;
/// Exit code of a Rust program that panicked, and of a test binary with a failed test.
const PANICKED: i32 = 101;

impl Run {
    /// Interprets the output of a test binary that was run for one test.
    pub fn of_test(code: Option<i32>, output: &str) -> Run {
        let summary = output
            .lines()
            .rfind(|line| line.starts_with("test result: "));
        let says = |words| summary.is_some_and(|line| line.contains(words));
        match code {
            Some(0) if output.contains("skipped test ") => Run::Invalid("the test was skipped"),
            Some(0) if says("ok. 1 passed; 0 failed") => Run::Passed,
            Some(0) => Run::Invalid("there is no such test"),
            Some(PANICKED) if says("FAILED. 0 passed; 1 failed") => Run::Failed,
            Some(TIMED_OUT) => Run::Invalid("the test timed out"),
            _ => Run::Invalid("the test binary ended without a result"),
        }
    }

    /// Interprets the output of `simulate --one`.
    pub fn of_seed(code: Option<i32>, output: &str) -> Run {
        let has = |start| output.lines().any(|line| line.starts_with(start));
        match code {
            Some(0) if has("FIGURES ") => Run::Passed,
            Some(1) if has("BROKEN ") => Run::Failed,
            // An assertion of the core.
            Some(PANICKED) if output.contains("panicked at") => Run::Failed,
            Some(TIMED_OUT) => Run::Invalid("the simulation timed out"),
            _ => Run::Invalid("the simulation ended without a result"),
        }
    }
}

/// `Ok`: the bug was caught.
pub fn verdict(without_bug: Run, with_bug: Run) -> Result<(), String> {
    match (without_bug, with_bug) {
        (Run::Passed, Run::Failed) => Ok(()),
        (Run::Invalid(why), _) => Err(format!("without the bug, {why}")),
        (Run::Failed, _) => Err("it fails without the bug".to_owned()),
        (Run::Passed, Run::Passed) => Err("it passes with the bug".to_owned()),
        (Run::Passed, Run::Invalid(why)) => Err(format!("with the bug, {why}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSED: &str = "test result: ok. 1 passed; 0 failed; 0 ignored";
    const FAILED: &str = "test result: FAILED. 0 passed; 1 failed; 0 ignored";

    #[test]
    fn bug_is_caught_only_if_its_test_passes_without_it_and_fails_with_it() {
        let passed = Run::of_test(Some(0), PASSED);
        let failed = Run::of_test(Some(101), FAILED);
        assert_eq!(verdict(passed, failed), Ok(()));
        assert!(verdict(passed, passed).is_err());
        assert!(verdict(failed, failed).is_err());
    }

    #[test]
    fn test_that_did_not_run_to_its_end_catches_nothing() {
        let skipped = format!("skipped test a: needs root\n{PASSED}");
        for run in [
            Run::of_test(Some(0), "test result: ok. 0 passed; 0 failed; 0 ignored"),
            Run::of_test(Some(0), &skipped),
            Run::of_test(Some(101), "error: could not compile `minikv-node`"),
            Run::of_test(Some(124), "running 1 test"),
            Run::of_test(None, "running 1 test"),
            Run::of_seed(Some(2), "error: unexpected argument"),
            Run::of_seed(Some(1), ""),
        ] {
            assert!(verdict(Run::Passed, run).is_err(), "{run:?}");
            assert!(verdict(run, Run::Failed).is_err(), "{run:?}");
        }
    }
}
