//! Keeps the table of destructive steps in docs/internals/reliability.md in step with the code.
//!
//! The search is textual: it finds calls that remove, truncate or replace a file, but not writes in
//! place or deletions of rows.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::fs;

use crate::repository::{files, root};

const HEADING: &str = "\n## What can destroy data\n";

/// Without white space.
const DESTRUCTIVE_CALLS: [&str; 15] = [
    "disk.remove(",
    "disk().remove(",
    "drive.remove(",
    "remove_file(",
    "remove_dir",
    "remove_all(",
    "remove_or_set_aside(",
    ".set_len(",
    ".truncate(true)",
    ".rename(",
    "fs::rename(",
    "fs::write(",
    "fs::copy(",
    "File::create(",
    "atomic_file::",
];

fn section() -> String {
    let page = fs::read_to_string(root().join("docs/internals/reliability.md")).unwrap();
    let (_, rest) = page.split_once(HEADING).unwrap();
    rest.split("\n## ").next().unwrap().to_owned()
}

/// The text of each Rust file, by its path in the repository.
fn sources() -> BTreeMap<String, String> {
    let all = files(&root(), "rs").into_iter().map(|path| {
        let name = path.strip_prefix(root()).unwrap().display().to_string();
        (name, fs::read_to_string(path).unwrap())
    });
    all.collect()
}

fn is_product(path: &str) -> bool {
    let exempt = [
        "tests/",
        "tests.rs",
        "/conformance/",
        "core/sim/",
        "bench/",
        "/env/disk/",
    ];
    path.contains("/src/") && !exempt.iter().any(|part| path.contains(part))
}

fn destroys_files(source: &str) -> bool {
    let lines = source.lines().take_while(|line| *line != "mod tests {");
    let code = lines.filter(|line| !line.trim_start().starts_with("//"));
    let code: String = code.flat_map(str::split_whitespace).collect();
    DESTRUCTIVE_CALLS.iter().any(|call| code.contains(call))
}

#[test]
fn every_file_that_destroys_files_is_listed() {
    let (section, mut found) = (section(), sources());
    found.retain(|path, source| is_product(path) && destroys_files(source));
    assert!(found.len() > 20, "the search no longer finds the calls");
    found.retain(|path, _| !section.contains(&format!("](../../{path})")));
    assert!(
        found.is_empty(),
        "add these to docs/internals/reliability.md, with the evidence that they require: {:#?}",
        found.keys()
    );
}

#[test]
fn every_test_in_the_table_exists() {
    let (section, sources) = (section(), sources());
    let lines = sources.values().flat_map(|source| source.lines());
    let functions = lines.filter_map(|line| line.split_once("fn ")?.1.split(['(', '<']).next());
    let functions: Vec<&str> = functions.collect();
    let cells = section.lines().filter_map(|row| row.split('|').nth(3));
    let mut names: Vec<&str> = cells
        .flat_map(|cell| cell.split('`').skip(1).step_by(2))
        .collect();
    assert!(names.len() > 20, "the third column no longer has the tests");
    names.retain(|name| !functions.contains(name));
    assert_eq!(names, [""; 0]);
}
