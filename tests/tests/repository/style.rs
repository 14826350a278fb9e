//! Checks wording and type names in the source code and the manual.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::fs;

use crate::repository::{files, root};

/// Words that have a standard replacement in every context.
const REPLACEMENTS: &[(&str, &str)] = &[
    ("anew", "again"),
    ("everybody", "the public, all users"),
    ("goes on", "continues"),
    ("lies in", "is stored in"),
    ("lies on", "is stored on"),
    ("mend", "repair"),
    ("mended", "repaired"),
    ("mends", "repairs"),
    ("nobody", "anonymous users, no client, nothing"),
    ("somebody", "a client, a user"),
    ("told of", "notified of"),
    ("whoever", "a client that, a user who"),
];

/// Apply stores this message in replicated rows, so every version must produce the same text.
const STORED_MESSAGE: &str = "let it join under an id that nobody had";

/// The comments and sentences in a line of Rust. Short string literals are names or test data.
fn prose_in_rust(line: &str) -> String {
    if line.trim_start().starts_with("//") {
        return line.to_owned();
    }
    let literals = line.split('"').skip(1).step_by(2);
    let sentences = literals.filter(|text| text.split(' ').count() > 4);
    let comment = line.split_once(" // ").map(|(_, comment)| comment);
    sentences.chain(comment).collect::<Vec<_>>().join(" ")
}

/// The rows of [`REPLACEMENTS`] whose word occurs in `prose`, outside code spans.
fn nonstandard_words(prose: &str) -> Vec<&'static (&'static str, &'static str)> {
    let outside_code = prose.split('`').step_by(2);
    let words = outside_code
        .flat_map(|text| text.split(|c: char| !c.is_alphanumeric() && !"-_".contains(c)));
    let words = format!(" {} ", words.collect::<Vec<_>>().join(" ").to_lowercase());
    REPLACEMENTS
        .iter()
        .filter(|(word, _)| words.contains(&format!(" {word} ")))
        .collect()
}

#[test]
fn prose_uses_standard_words() {
    let mut findings = Vec::new();
    for extension in ["rs", "proto", "md"] {
        for file in files(&root(), extension) {
            // These are copies of the checks for released versions.
            if file.starts_with(root().join("tests/released")) || file.ends_with(file!()) {
                continue;
            }
            for (index, line) in fs::read_to_string(&file).unwrap().lines().enumerate() {
                let line = line.replace(STORED_MESSAGE, "");
                let prose = if extension == "md" {
                    line
                } else {
                    prose_in_rust(&line)
                };
                for (word, replacement) in nonstandard_words(&prose) {
                    findings.push(format!(
                        "{}:{}: replace \"{word}\" with: {replacement}",
                        file.display(),
                        index + 1
                    ));
                }
            }
        }
    }
    assert!(findings.is_empty(), "{}", findings.join("\n"));
}

#[test]
fn words_are_found_in_prose_but_not_in_code() {
    let found = |line| nonstandard_words(&prose_in_rust(line)).len();
    assert_eq!(found("/// Whoever asks, it goes on."), 2);
    assert_eq!(
        found(r#"warn!("the log is read anew at startup"); // nobody waits"#),
        2
    );
    assert_eq!(
        found(r#"let nobody = user("nobody"); // recommend `anew`"#),
        0
    );
}

/// The name of the type that this line declares as public at the top level of its file.
fn public_type(line: &str) -> Option<&str> {
    let (kind, rest) = line.strip_prefix("pub ")?.split_once(' ')?;
    let name = rest.split(|c: char| !c.is_alphanumeric()).next()?;
    ["struct", "enum", "trait", "type"]
        .contains(&kind)
        .then_some(name)
}

#[test]
fn public_type_names_are_unique_within_each_crate() {
    let mut declarations: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for file in files(&root(), "rs") {
        let path = file.strip_prefix(root()).unwrap().to_str().unwrap();
        let Some((package, module)) = path.split_once("/src/") else {
            continue;
        };
        // Generated types have the names of their protobuf messages, one package per file.
        if module.starts_with("generated/") {
            continue;
        }
        // The facades declare only aliases, whose names earlier releases chose.
        if ["core", "gateway"].contains(&package) {
            continue;
        }
        for name in fs::read_to_string(&file)
            .unwrap()
            .lines()
            .filter_map(public_type)
        {
            let key = (package.to_owned(), name.to_owned());
            declarations.entry(key).or_default().push(module.to_owned());
        }
    }
    assert!(declarations.len() > 500, "the declarations are found");
    declarations.retain(|_, modules| modules.len() > 1);
    assert!(declarations.is_empty(), "{declarations:#?}");
}
