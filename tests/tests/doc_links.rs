//! Checks that every link target and source file mentioned in the manual exists.

#![allow(clippy::unwrap_used)]

use std::fs;

use crate::repository::{files, root};

/// Every substring between `open` and `close`.
fn between<'a>(text: &'a str, open: &str, close: char) -> Vec<&'a str> {
    let starts = text
        .match_indices(open)
        .map(|(at, _)| &text[at + open.len()..]);
    starts
        .filter_map(|rest| rest.split_once(close))
        .map(|(inner, _)| inner)
        .collect()
}

#[test]
fn every_link_and_source_file_in_the_manual_exists() {
    let root = root();
    let mut all = files(&root.join("docs"), "md");
    for page in [
        "README.md",
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "CHANGELOG.md",
    ] {
        all.push(root.join(page));
    }
    let mut missing = Vec::new();
    for page in all {
        let text = fs::read_to_string(&page).unwrap();
        let links = between(&text, "](", ')').into_iter();
        let links = links.filter(|link| !link.contains("://") && !link.starts_with('#'));
        let linked = links.map(|link| page.parent().unwrap().join(link.split('#').next().unwrap()));
        let words = text.split(|c: char| c.is_whitespace() || "`()[],;:|".contains(c));
        let sources = words.filter(|word| {
            ["core/", "gateway/", "tests/"]
                .iter()
                .any(|start| word.starts_with(start))
                && (word.contains("/src/") || word.contains("/tests/"))
                && !word.contains(['{', '*', '<'])
        });
        let sources = sources.map(|word| root.join(word.trim_end_matches('.')));
        let gone = linked.chain(sources).filter(|path| !path.exists());
        missing.extend(gone.map(|path| format!("{}: {}", page.display(), path.display())));
    }
    assert!(
        missing.is_empty(),
        "pages refer to files that do not exist:\n{}",
        missing.join("\n")
    );
}

/// A defense without a test does not last.
#[test]
fn every_test_named_on_the_threats_page_exists() {
    let root = root();
    let sources = files(&root, "rs");
    let code: String = sources
        .iter()
        .map(|file| fs::read_to_string(file).unwrap())
        .collect();
    let page = fs::read_to_string(root.join("docs/threats.md")).unwrap();
    let (threats, _) = page.split_once("## Not covered").unwrap();
    let rows = threats.lines().filter(|line| line.starts_with("| "));
    let rows: Vec<&str> = rows
        .filter(|line| !line.starts_with("| Threat |"))
        .collect();
    assert!(rows.len() > 30, "the table is found");
    for row in rows {
        let (_, tests) = row.trim_end_matches(" |").rsplit_once(" | ").unwrap();
        let tests = between(tests, "`", '`');
        let named = tests.iter().step_by(2);
        let missing: Vec<_> = named
            .filter(|test| !code.contains(&format!("fn {test}(")))
            .collect();
        assert!(
            missing.is_empty() && !tests.is_empty(),
            "{missing:?} in: {row}"
        );
    }
}
