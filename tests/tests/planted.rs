//! Checks that the table of planted bugs (`minikv_tests::planted`) matches the bugs in the core,
//! and names tests that exist. `planted-bugs` checks that these tests catch them.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use minikv_tests::planted::{self, CaughtBy};
use minikv_tests::planted_edits::with_edits;

/// The text of all Rust files at or below this path.
fn sources(path: &Path) -> String {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap();
        entries
            .map(|entry| sources(&entry.unwrap().path()))
            .collect()
    } else if path.extension().is_some_and(|end| end == "rs") {
        fs::read_to_string(path).unwrap()
    } else {
        String::new()
    }
}

/// The names in `planted!("...")`.
fn planted_in(text: &str) -> impl Iterator<Item = String> {
    text.split("planted!(").skip(1).filter_map(|site| {
        let (name, _) = site.trim_start().strip_prefix('"')?.split_once('"')?;
        Some(name.to_owned())
    })
}

/// So that renaming a test fails here, and not hours later in `.ci/run --full`.
#[test]
fn every_test_that_the_table_names_exists() {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    for bug in planted::ALL {
        let (dir, test) = match bug.caught_by {
            CaughtBy::Unit(name, test) => (planted::crate_dir(name), test),
            CaughtBy::Integration(test) => ("tests".to_owned(), test),
            CaughtBy::Simulation(_) => continue,
        };
        let text = sources(&package.join(dir));
        let name = test.rsplit("::").next().unwrap();
        let is_defined = ['(', '<']
            .iter()
            .any(|next| text.contains(&format!("fn {name}{next}")));
        assert!(is_defined, "{}: no test {test}", bug.name);
    }
}

#[test]
fn table_matches_the_planted_bugs_in_the_core() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let core = workspace.join("core");
    let service = sources(&core.join(planted::crate_dir("service")));
    let mut in_core: BTreeSet<String> = planted_in(&service).collect();
    for entry in fs::read_dir(core).unwrap() {
        let path = entry.unwrap().path();
        // `base` defines the macro and has only examples.
        if !path.ends_with("base") {
            in_core.extend(planted_in(&sources(&path)));
        }
    }
    for bug in planted::ALL {
        for edit in bug.edits() {
            let text = sources(&workspace.join(edit.file));
            in_core.extend(planted_in(&with_edits(edit.file.as_ref(), text).unwrap()));
        }
    }
    let in_table: BTreeSet<String> = planted::ALL.iter().map(|bug| bug.name.to_owned()).collect();
    assert_eq!(in_table.len(), planted::ALL.len(), "a bug is listed twice");
    let missing: Vec<_> = in_core.difference(&in_table).collect();
    let unknown: Vec<_> = in_table.difference(&in_core).collect();
    assert!(missing.is_empty(), "tests/src/planted.rs lacks {missing:?}");
    assert!(unknown.is_empty(), "nothing in core plants {unknown:?}");
}
