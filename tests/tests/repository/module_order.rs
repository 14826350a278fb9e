//! Checks that modules import each other only in the order that ARCHITECTURE.md gives for their
//! crate. The compiler enforces the order between crates.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::fs;

use crate::repository::{files, root};

/// Parses a line such as "* core/base: `a -> {b, c} -> d`" into a directory and each module's layer.
fn layers(line: &str) -> Option<(&str, BTreeMap<&str, usize>)> {
    let (dir, order) = line
        .strip_prefix("* ")?
        .strip_suffix('`')?
        .split_once(": `")?;
    let modules = order.split("->").enumerate().flat_map(|(layer, modules)| {
        let modules = modules.split(',');
        modules.map(move |module| (module.trim_matches([' ', '{', '}']), layer))
    });
    order.contains("->").then(|| (dir, modules.collect()))
}

/// The top-level modules that production code names, as `crate::module` or through `depth` times `super::`.
fn imported(text: &str, depth: usize) -> Vec<&str> {
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let lines = code
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    let prefixes = ["crate::".to_owned(), "super::".repeat(depth)];
    let is_path = |c: char| c.is_alphanumeric() || "_:".contains(c);
    let paths = lines.flat_map(|line| line.split(move |c| !is_path(c)));
    let rests =
        paths.filter_map(|path| prefixes.iter().find_map(|prefix| path.strip_prefix(prefix)));
    rests.filter_map(|rest| rest.split("::").next()).collect()
}

#[test]
fn imports_follow_the_documented_order() {
    let architecture = fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let crates: Vec<_> = architecture.lines().filter_map(layers).collect();
    assert!(crates.len() >= 6, "ARCHITECTURE.md gives the orders");
    let mut violations = Vec::new();
    for (dir, layers) in crates {
        let is_crate = !dir.contains("/src/");
        let src = root().join(dir).join(if is_crate { "src" } else { "" });
        for file in files(&src, "rs") {
            let path = file.strip_prefix(&src).unwrap().to_str().unwrap();
            let module = path.split(['/', '.']).next().unwrap();
            // `planted` and `skipped` serve tests.
            if path.contains("test") || ["lib", "mod", "planted", "skipped"].contains(&module) {
                continue;
            }
            let own = layers
                .get(module)
                .unwrap_or_else(|| panic!("ARCHITECTURE.md lacks {dir}: {module}"));
            let depth = path.trim_end_matches("/mod.rs").split('/').count();
            for other in imported(&fs::read_to_string(&file).unwrap(), depth) {
                // An empty name is `crate::{...}`, which would hide what is imported.
                if other.is_empty()
                    || other != module && layers.get(other).is_some_and(|layer| layer <= own)
                {
                    violations.push(format!("{dir}: {path} imports `{other}`"));
                }
            }
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

/// The table imports every handler, so a handler that depends on it would form a cycle.
#[test]
fn admin_handlers_do_not_depend_on_the_route_table() {
    let order = [
        "lib",
        "router",
        "console",
        "audit_record",
        "guard",
        "routes",
    ];
    let src = root().join("gateway/admin/src");
    for file in files(&src, "rs") {
        let path = file.strip_prefix(&src).unwrap().to_str().unwrap();
        let module = path.split(['/', '.']).next().unwrap();
        let text = fs::read_to_string(&file).unwrap();
        let imports = ["use super::", "use crate::"]
            .iter()
            .flat_map(|start| text.split(start).skip(1));
        let names: Vec<&str> = imports
            .flat_map(|rest| {
                rest.split(';')
                    .next()
                    .unwrap()
                    .split([':', ',', ' ', '{', '}'])
            })
            .collect();
        for above in order.iter().take_while(|other| **other != module) {
            assert!(!names.contains(above), "{path} imports `{above}`");
        }
    }
}

#[test]
fn import_is_found_however_it_is_written() {
    let code = "use crate::log::{Item, Log};\n// crate::kv\nuse super::super::txn::driver;\n\
                use super::own;\nfn f() { crate::env::now() }\n\
                #[cfg(test)]\nmod tests {\n use crate::node::Node;\n}";
    assert_eq!(imported(code, 2), ["log", "txn", "env"]);
}
