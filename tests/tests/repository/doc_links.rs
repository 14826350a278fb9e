//! Checks that every link target and source file mentioned in the manual exists, and so does every
//! page that other files mention.

#![allow(clippy::unwrap_used)]

use std::fs;
use std::path::{Path, PathBuf};

use crate::repository::{all_files, files, root};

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

fn pages() -> Vec<PathBuf> {
    let top = [
        "README.md",
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "CHANGELOG.md",
    ];
    let mut pages = files(&root().join("docs"), "md");
    pages.extend(top.map(|page| root().join(page)));
    pages
}

#[test]
fn every_link_in_the_manual_has_a_target() {
    let mut missing = Vec::new();
    for page in pages() {
        let text = fs::read_to_string(&page).unwrap();
        let links = between(&text, "](", ')').into_iter();
        let links = links.filter(|link| !link.contains("://") && !link.starts_with('#'));
        let linked = links.map(|link| page.parent().unwrap().join(link.split('#').next().unwrap()));
        let gone = linked.filter(|path| !path.exists());
        missing.extend(gone.map(|path| format!("{}: {}", page.display(), path.display())));
    }
    assert!(
        missing.is_empty(),
        "pages link to files that do not exist:\n{}",
        missing.join("\n")
    );
}

/// The pages of the manual that `text` names, each with its anchor, which may be empty.
fn named_pages(text: &str) -> Vec<(&str, &str)> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && !"/.#-_".contains(c))
        .filter_map(|word| word.find("docs/").map(|at| &word[at..]))
        .map(|link| link.trim_end_matches('.'))
        .map(|link| link.split_once('#').unwrap_or((link, "")))
        .filter(|(page, _)| is_markdown(Path::new(page)))
        .collect()
}

fn is_markdown(path: &Path) -> bool {
    path.extension().is_some_and(|end| end == "md")
}

fn has_anchor(page: &str, anchor: &str) -> bool {
    page.lines()
        .filter(|line| line.starts_with('#'))
        .any(|heading| {
            let mut title = heading.trim_start_matches('#').trim().to_lowercase();
            title.retain(|c| c.is_alphanumeric() || " -_".contains(c));
            title.replace(' ', "-") == anchor
        })
}

#[test]
fn every_page_named_outside_the_manual_exists() {
    let root = root();
    let mut checked = 0;
    let mut missing = Vec::new();
    for file in all_files(&root).iter().filter(|file| !is_markdown(file)) {
        let bytes = fs::read(file).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        for (page, anchor) in named_pages(&text) {
            checked += 1;
            let exists = fs::read_to_string(root.join(page))
                .is_ok_and(|content| anchor.is_empty() || has_anchor(&content, anchor));
            if !exists {
                missing.push(format!("{}: {page} {anchor}", file.display()));
            }
        }
    }
    assert!(checked > 100, "the search no longer finds the pages");
    assert!(
        missing.is_empty(),
        "files name pages or headings that do not exist:\n{}",
        missing.join("\n")
    );
}

const SOURCE_EXTENSIONS: [&str; 4] = ["rs", "py", "sh", "proto"];
const SOURCE_DIRECTORIES: [&str; 10] = [
    ".ci/",
    "bench/",
    "compat-tests/",
    "core/",
    "docker/",
    "gateway/",
    "net/",
    "packaging/",
    "proto/",
    "tests/",
];
/// Placeholders, and a file that a test run writes.
const NOT_SOURCES: [&str; 3] = ["core/NAME", "gateway/NAME", "compat-tests/results.tsv"];

/// Expands `a/{b,c}.rs` as a shell does.
fn expand_braces(word: &str) -> Vec<String> {
    let parts = word
        .split_once('{')
        .and_then(|(head, rest)| Some((head, rest.split_once('}')?)));
    let Some((head, (choices, tail))) = parts else {
        return vec![word.to_owned()];
    };
    choices
        .split(',')
        .flat_map(|choice| expand_braces(&format!("{head}{choice}{tail}")))
        .collect()
}

/// The words of `text` that name a source file or directory. Patterns and relative links do not count.
fn source_paths(text: &str) -> Vec<String> {
    text.split(|c: char| c.is_whitespace() || "`()[];:|\"'".contains(c))
        .filter(|word| {
            !word.contains(['*', '<', '$']) && !word.starts_with('/') && !word.starts_with("../")
        })
        .filter(|word| !NOT_SOURCES.contains(word))
        .flat_map(|word| expand_braces(word.trim_end_matches(['.', ','])))
        .filter(|word| {
            let extension = Path::new(word).extension().unwrap_or_default();
            SOURCE_EXTENSIONS.iter().any(|known| extension == *known)
                || SOURCE_DIRECTORIES.iter().any(|top| word.starts_with(top))
        })
        .collect()
}

#[test]
fn source_paths_are_found_in_prose() {
    assert_eq!(
        source_paths("See `s3/{a,b}.rs`, bench/disk. Not `log/ballast`, `.rs` or `tests/*.rs`."),
        ["s3/a.rs", "s3/b.rs", "bench/disk"]
    );
}

/// Scripts of other products, and files that the reader creates.
const FOREIGN_FILES: [&str; 2] = ["kcadm.sh", "test_uploads.py"];

/// A page may omit the leading directories of a source file, and its `src/`.
#[test]
fn every_source_path_in_the_manual_exists() {
    let root = root();
    let sources = SOURCE_EXTENSIONS
        .map(|extension| files(&root, extension))
        .concat();
    let sources: Vec<PathBuf> = sources
        .iter()
        .flat_map(|file| {
            [
                file.clone(),
                file.iter().filter(|part| *part != "src").collect(),
            ]
        })
        .collect();
    let mut missing = Vec::new();
    for page in pages() {
        for path in source_paths(&fs::read_to_string(&page).unwrap()) {
            if FOREIGN_FILES.contains(&path.as_str()) {
                continue;
            }
            if !root.join(&path).exists() && !sources.iter().any(|file| file.ends_with(&path)) {
                missing.push(format!("{}: {path}", page.display()));
            }
        }
    }
    assert!(
        missing.is_empty(),
        "pages name source paths that do not exist:\n{}",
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
    let page = fs::read_to_string(root.join("docs/internals/threats.md")).unwrap();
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

#[test]
fn every_test_named_in_the_s3_reference_exists() {
    let root = root();
    let code: String = files(&root.join("gateway"), "rs")
        .iter()
        .map(|file| fs::read_to_string(file).unwrap())
        .collect();
    let page = fs::read_to_string(root.join("docs/reference/s3.md")).unwrap();
    let (_, tables) = page.split_once("## Invalid requests").unwrap();
    let mut names: Vec<&str> = tables
        .lines()
        .filter_map(|row| row.split('|').nth(3))
        .flat_map(|cell| cell.split('`'))
        .filter_map(|path| Some(path.rsplit_once("::")?.1))
        .collect();
    assert!(names.len() > 50, "the third column no longer has the tests");
    names.retain(|name| {
        !code.contains(&format!("fn {name}(")) && !code.contains(&format!("mod {name};"))
    });
    assert_eq!(names, [""; 0]);
}
