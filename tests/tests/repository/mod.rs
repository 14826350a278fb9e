//! Checks of the source code and the documentation.

#![allow(clippy::unwrap_used)]

mod build_profiles;
mod dashboards;
mod doc_links;
mod documented_deletions;
mod module_order;
mod style;

use std::fs;
use std::path::{Path, PathBuf};

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .unwrap()
        .to_owned()
}

/// All files below `dir` that have this extension, except in build output and hidden directories.
pub fn files(dir: &Path, extension: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy();
        if name.starts_with('.') || ["target", "node_modules"].contains(&&*name) {
            continue;
        }
        if path.is_dir() {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|end| end == extension) {
            found.push(path);
        }
    }
    found.sort();
    found
}

/// All regular files below `dir`, except in ignored directories and in hidden ones other than CI's.
/// It does not run Git, because a source archive has no repository.
pub fn all_files(dir: &Path) -> Vec<PathBuf> {
    let ignored = fs::read_to_string(root().join(".gitignore")).unwrap();
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let entry = entry.unwrap();
        let kind = entry.file_type().unwrap();
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_hidden = name.starts_with('.') && name != ".ci" && name != ".github";
        let is_ignored = ignored.lines().any(|line| line.trim_matches('/') == name);
        if kind.is_file() {
            found.push(entry.path());
        } else if kind.is_dir() && !is_hidden && !is_ignored {
            found.extend(all_files(&entry.path()));
        }
    }
    found
}
