//! Who may know whom: the direction that ARCHITECTURE.md states is the one that the code's imports have.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, iter};

/// Rooms (folders below `src`) with their layer: a room may import rooms of higher numbers only.
type Layers = BTreeMap<String, usize>;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Reads the line "* core: `a -> {b, c} -> d`" of ARCHITECTURE.md.
fn stated(package: &str) -> Layers {
    let text = fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let start = format!("* {package}: `");
    let line = text.lines().find_map(|line| line.strip_prefix(&start));
    let line =
        line.unwrap_or_else(|| panic!("ARCHITECTURE.md has no line that begins with {start}"));
    let layers = line[..line.find('`').unwrap()].split("->").enumerate();
    let rooms = layers.flat_map(|(layer, rooms)| {
        let rooms = rooms.trim().trim_matches(['{', '}']).split(',');
        rooms.map(move |room| (room.trim().to_owned(), layer))
    });
    rooms.collect()
}

fn files_below(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let files = entries.flat_map(|path| match path.is_dir() {
        true => files_below(&path),
        false => vec![path],
    });
    files
        .filter(|path| path.extension().is_some_and(|end| end == "rs"))
        .collect()
}

/// The code of a file without comments and without its test module, which may look anywhere.
fn production_code(text: &str) -> String {
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let lines = code
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// The rooms that a module names, as `crate::room` or through enough `super::`.
fn imported(code: &str, module_depth: usize) -> Vec<String> {
    let out_of_room = iter::repeat_n("super::", module_depth).collect::<String>();
    let mut found = Vec::new();
    for start in ["crate::", out_of_room.as_str()] {
        for (at, _) in code.match_indices(start) {
            if code[..at]
                .ends_with(|before: char| before.is_alphanumeric() || "_$:".contains(before))
            {
                continue;
            }
            let rest = &code[at + start.len()..];
            let name: String = rest
                .chars()
                .take_while(|c| c.is_alphanumeric() || *c == '_')
                .collect();
            assert!(
                !name.is_empty(),
                "import one folder in each `use`, not `{start}{{...}}`"
            );
            found.push(name);
        }
    }
    found
}

fn imports_against(package: &str, src: &str) -> Vec<String> {
    let layers = stated(package);
    let src = root().join(src);
    let mut against = Vec::new();
    for file in files_below(&src) {
        let inner = file.strip_prefix(&src).unwrap();
        let parts: Vec<&str> = inner.iter().map(|part| part.to_str().unwrap()).collect();
        let (room, is_test) = (
            parts[0].trim_end_matches(".rs"),
            inner.to_str().unwrap().contains("test"),
        );
        // `planted` and `skipped` serve tests, and `renamed` keeps released paths. They belong to no layer.
        if is_test || ["lib", "main", "planted", "renamed", "skipped"].contains(&room) {
            continue;
        }
        let depth = parts.len() - usize::from(parts.ends_with(&["mod.rs"]));
        let text = fs::read_to_string(&file).unwrap();
        let Some(own) = layers.get(room) else {
            against.push(format!(
                "{package}: ARCHITECTURE.md does not say where {room} stands"
            ));
            continue;
        };
        for other in imported(&production_code(&text), depth) {
            if layers
                .get(&other)
                .is_some_and(|layer| other != room && layer <= own)
            {
                against.push(format!("{package}: {} imports {other}", inner.display()));
            }
        }
    }
    against.sort();
    against.dedup();
    against
}

/// Whoever reads a folder needs to know those below it only: no import goes up, and no circle is left.
#[test]
fn imports_follow_the_direction_that_the_architecture_states() {
    let mut against = imports_against("core", "core/src");
    against.extend(imports_against("gateway", "gateway/src"));
    assert!(
        against.is_empty(),
        "against ARCHITECTURE.md:\n{}",
        against.join("\n")
    );
}

#[test]
fn an_import_is_found_however_it_is_written() {
    let code = production_code(
        "use crate::log::{Item, Log};\n// crate::kv\nuse super::super::txn::driver;\nuse super::own;\nfn f() { crate::env::now() }\n\
         #[cfg(test)]\nmod tests {\n use crate::node::Node;\n}",
    );
    assert_eq!(imported(&code, 2), ["log", "env", "txn"]);
}
