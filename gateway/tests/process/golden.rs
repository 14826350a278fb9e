//! Repository files that are generated from the program's output.

use std::collections::BTreeSet;

use crate::process::repository;

/// Compares a file with its expected content, or rewrites it if the variable `update` is set.
///
/// `why` is shown if they differ.
pub fn compare(path: &str, now: &str, update: &str, why: &str) {
    let file = repository().join(path);
    if std::env::var_os(update).is_some() {
        std::fs::write(file, now).unwrap();
        return;
    }
    let written = std::fs::read_to_string(file).unwrap_or_default();
    if written == now {
        return;
    }
    let lines = |text: &str| -> BTreeSet<String> { text.lines().map(str::to_owned).collect() };
    let (before, after) = (lines(&written), lines(now));
    let mut difference = String::new();
    for line in before.difference(&after) {
        difference.push_str(&format!("  - {line}\n"));
    }
    for line in after.difference(&before) {
        difference.push_str(&format!("  + {line}\n"));
    }
    panic!("{path} does not match minikv's current output:\n{difference}\n{why}\n");
}
