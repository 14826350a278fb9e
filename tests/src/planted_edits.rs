//! Plants bugs in a copy of the source tree, so that the product's own files show only the real rules.
//!
//! Always true: an edit applies to exactly one place, or it is an error (`tests/planted.rs` checks all).
//!
//! Elsewhere: the table of bugs (`planted`), building and testing the copy (`bin/planted-bugs`).

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use crate::planted;

/// An expression that has another value while its bug is on.
#[derive(Debug)]
pub struct Edit {
    /// Relative to the workspace.
    pub file: &'static str,
    /// The expression. If it needs context to be unique, it stands between `«` and `»`. With nothing
    /// between them, `replacement` is a statement that is inserted there.
    pub original: &'static str,
    pub replacement: &'static str,
}

impl Edit {
    fn apply(&self, bug: &str, text: &str) -> io::Result<String> {
        let (before, rest) = self.original.split_once('«').unwrap_or(("", self.original));
        let (right, after) = rest.split_once('»').unwrap_or((rest, ""));
        let (site, wrong) = ([before, right, after].concat(), self.replacement);
        let count = text.matches(&site).count();
        if count != 1 {
            let why = format!("{bug}: {} contains `{site}` {count} times", self.file);
            return Err(io::Error::other(why));
        }
        let switch = if right.is_empty() {
            format!("minikv_base::planted!({bug:?} => {wrong});")
        } else {
            format!("minikv_base::planted!({bug:?}, {wrong}, {right})")
        };
        Ok(text.replace(&site, &[before, &switch, after].concat()))
    }
}

/// The text of a source file with the switches of all its bugs.
pub fn with_edits(file: &Path, mut text: String) -> io::Result<String> {
    for bug in planted::ALL {
        for edit in bug.edits().filter(|edit| file == edit.file) {
            text = edit.apply(bug.name, &text)?;
        }
    }
    Ok(text)
}

/// Makes `copy` equal to the workspace with all edits. Files that are up to date keep their modification times, so
/// that cargo does not build them again.
pub fn update_copy(workspace: &Path, copy: &Path) -> io::Result<()> {
    fs::create_dir_all(copy)?;
    update_directory(
        &workspace.canonicalize()?,
        &copy.canonicalize()?,
        Path::new(""),
    )
}

fn update_directory(workspace: &Path, copy: &Path, directory: &Path) -> io::Result<()> {
    fs::create_dir_all(copy.join(directory))?;
    let mut names = BTreeSet::new();
    for entry in fs::read_dir(workspace.join(directory))? {
        let entry = entry?;
        let path = directory.join(entry.file_name());
        let is_build_output =
            copy.starts_with(entry.path()) || entry.path().join("CACHEDIR.TAG").exists();
        if is_build_output || path.ends_with(".git") || path.ends_with("node_modules") {
            continue;
        }
        names.insert(entry.file_name());
        if entry.path().is_dir() {
            update_directory(workspace, copy, &path)?;
            continue;
        }
        let wanted = match String::from_utf8(fs::read(entry.path())?) {
            Ok(text) => with_edits(&path, text)?.into_bytes(),
            Err(binary) => binary.into_bytes(),
        };
        if !fs::read(copy.join(&path)).is_ok_and(|found| found == wanted) {
            fs::write(copy.join(&path), wanted)?;
        }
    }
    for entry in fs::read_dir(copy.join(directory))? {
        let entry = entry?;
        if names.contains(&entry.file_name()) {
            continue;
        }
        if entry.file_type()?.is_dir() {
            fs::remove_dir_all(entry.path())?;
        } else {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}
