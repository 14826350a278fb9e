//! Maps object keys to file paths.
//!
//! ```text
//!   2026/a.jpg      2026/a.jpg           a// (trailing)  a/%/%
//!   50% off         50% off              ../x            %2E%2E/x
//!   50%25           50%2525              a name that is too long: its prefix, %~ and a hash
//!   a, beside a/b   a%                   a%, beside a/b  a%25
//! ```
//! Every part of a key has an escaped name, which no other part has. It keeps its own name instead if
//! that is usable and is not the escaped name of another part.
//!
//! Always true:
//! * two keys never map to the same file;
//! * an escaped name that exists stays in use. Releases up to 0.5 escaped every `%`, so their exports
//!   are updated in place;
//! * no path leaves the export directory, except through a symbolic link that was already in it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use minikv_model::object::etag::hex;
use sha2::{Digest, Sha256};

/// Maximum length of a file name, in bytes. Common file systems allow 255, but a file has a longer
/// name while it is being written.
const MAX_NAME: usize = 230;

fn escaped(part: &str) -> String {
    let mut name = String::with_capacity(part.len());
    for c in part.chars() {
        match c {
            '%' => name.push_str("%25"),
            c if c.is_ascii_control() => name.push_str(&format!("%{:02X}", u32::from(c))),
            c => name.push(c),
        }
    }
    match &*name {
        "" => "%".to_owned(),
        "." => "%2E".to_owned(),
        ".." => "%2E%2E".to_owned(),
        long if long.len() > MAX_NAME => {
            let hash = hex(&Sha256::digest(part));
            let most = MAX_NAME - 18;
            let end = (0..=most).rev().find(|at| long.is_char_boundary(*at));
            format!("{}%~{}", &long[..end.unwrap_or(0)], &hash[..16])
        }
        _ => name,
    }
}

/// Whether `escaped` or `beside_directory` could return this name for another part. `a%` does not
/// count, because it is taken only if `a` is a directory.
fn looks_escaped(name: &str) -> bool {
    let stem = name.strip_suffix('%').unwrap_or(name);
    let is_escape = |rest: &str| {
        matches!(
            rest.as_bytes(),
            [b'0' | b'1', b'0'..=b'9' | b'A'..=b'F', ..] | [b'2', b'5' | b'E', ..] | [b'7', b'F', ..]
        )
    };
    stem.is_empty()
        || stem.ends_with('%')
        || stem.contains("%~")
        || (stem.contains('%') && stem.split('%').skip(1).all(is_escape))
}

/// Whether a part may keep a name that `escaped` would change.
fn keeps_percent_signs(part: &str) -> bool {
    part.contains('%')
        && part.len() <= MAX_NAME
        && !part.contains(|c: char| c.is_ascii_control())
        && !looks_escaped(part)
}

/// The file or directory for a part of a key.
fn entry(parent: &Path, part: &str) -> PathBuf {
    let (own, fallback) = (parent.join(part), parent.join(escaped(part)));
    if !keeps_percent_signs(part) || fallback.exists() {
        return fallback;
    }
    let follows_directory = part
        .strip_suffix('%')
        .is_some_and(|stem| is_directory(parent, stem));
    if follows_directory && !own.is_dir() {
        fallback
    } else {
        own
    }
}

fn is_directory(parent: &Path, name: &str) -> bool {
    !matches!(name, "." | "..") && parent.join(name).is_dir()
}

/// The alternative name for a file whose name is taken by a directory.
fn beside_directory(parent: &Path, part: &str) -> PathBuf {
    let name = escaped(part) + "%";
    if is_directory(parent, &name) {
        parent.join(name + "%")
    } else {
        parent.join(name)
    }
}

/// Creates the directory for a part of a key, and renames the files that are in the way.
fn make_directory(parent: &Path, part: &str) -> io::Result<PathBuf> {
    let directory = entry(parent, part);
    if directory.is_dir() {
        return Ok(directory);
    }
    // From now on, the name `a%` is reserved for the file of `a`. If the key `a%` already has its
    // escaped name, then `a%` is not its file, and must not replace that.
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let neighbor = format!("{name}%");
    let (own, fallback) = (parent.join(&neighbor), parent.join(escaped(&neighbor)));
    if keeps_percent_signs(&neighbor) && own.is_file() && !fallback.exists() {
        fs::rename(own, fallback)?;
    }
    if directory.is_file() {
        fs::rename(&directory, beside_directory(parent, part))?;
    }
    fs::create_dir_all(&directory)?;
    Ok(directory)
}

/// Creates the parent directories of a key's file, and returns its path. Later calls for other keys may
/// rename the file, but not its directory.
pub(crate) fn create_parents(dir: &Path, key: &str) -> io::Result<PathBuf> {
    let mut parts = key.split('/');
    let last = parts.next_back().unwrap_or_default();
    let parent = parts.try_fold(dir.to_owned(), |parent, part| make_directory(&parent, part))?;
    Ok(file_in(&parent, last))
}

/// The path that a key's file has if it exists. Changes nothing.
pub(crate) fn file_path(dir: &Path, key: &str) -> PathBuf {
    let mut parts = key.split('/');
    let last = parts.next_back().unwrap_or_default();
    let parent = parts.fold(dir.to_owned(), |parent, part| entry(&parent, part));
    file_in(&parent, last)
}

fn file_in(parent: &Path, part: &str) -> PathBuf {
    let file = entry(parent, part);
    if file.is_dir() {
        beside_directory(parent, part)
    } else {
        file
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    fn export(dir: &Path, key: &str) {
        fs::write(create_parents(dir, key).unwrap(), key).unwrap();
    }

    /// As releases up to 0.5 did.
    fn export_escaped(dir: &Path, key: &str) {
        let beside = |path: &Path| PathBuf::from(format!("{}%", path.display()));
        let mut path = dir.to_owned();
        for part in key.split('/') {
            if path.is_file() {
                fs::rename(&path, beside(&path)).unwrap();
            }
            fs::create_dir_all(&path).unwrap();
            path.push(escaped(part));
        }
        fs::write(if path.is_dir() { beside(&path) } else { path }, key).unwrap();
    }

    #[test]
    fn key_maps_to_the_expected_path() {
        for (key, wanted) in [
            ("2026/a b.jpg", "2026/a b.jpg"),
            ("größe", "größe"),
            ("50% off.pdf", "50% off.pdf"),
            ("100%/100%", "100%/100%"),
            ("a%20b%25.txt", "a%20b%25.txt"),
            ("50%25 off.pdf", "50%2525 off.pdf"),
            ("folder/", "folder/%"),
            ("/a//b", "%/a/%/b"),
            ("../../etc/x", "%2E%2E/%2E%2E/etc/x"),
            ("./a\n", "%2E/a%0A"),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let place = create_parents(dir.path(), key).unwrap();
            assert_eq!(place, dir.path().join(wanted), "{key}");
        }
    }

    #[test]
    fn long_names_are_truncated_and_stay_distinct() {
        let long = |end: &str| escaped(&format!("ä{}{end}", "x".repeat(400)));
        let (one, other) = (long("1"), long("2"));
        assert_ne!(one, other);
        assert!(one.len() <= MAX_NAME && looks_escaped(&one), "{one}");
        assert!(escaped(&format!("{}ä", "x".repeat(MAX_NAME - 19))).is_char_boundary(10));
    }

    /// In a file system, a name is either a file or a directory. In a bucket it can be both.
    #[test]
    fn key_that_is_a_prefix_of_another_keeps_its_content() {
        for keys in [["a", "a%", "a/b", "a/b/c"], ["a/b/c", "a/b", "a%", "a"]] {
            let dir = tempfile::tempdir().unwrap();
            for key in keys {
                export(dir.path(), key);
            }
            let found = ["a%", "a%25", "a/b%", "a/b/c"]
                .map(|file| fs::read_to_string(dir.path().join(file)).unwrap());
            assert_eq!(found, ["a", "a%", "a/b", "a/b/c"]);
        }
    }

    #[test]
    fn removed_directory_is_exported_again_without_mixing_up_its_neighbors() {
        let dir = tempfile::tempdir().unwrap();
        let keys = ["a", "a%", "a/b"];
        for _ in 0..2 {
            for key in keys {
                export(dir.path(), key);
            }
            let found = ["a%", "a%25", "a/b"]
                .map(|file| fs::read_to_string(dir.path().join(file)).unwrap());
            assert_eq!(found, keys);
            fs::remove_dir_all(dir.path().join("a")).unwrap();
        }
    }

    proptest! {
        #[test]
        fn every_key_has_one_file_of_its_own(
            older in prop::collection::vec("(a|a%|%|%25|%2E|%0A|\n|[.]|/|/a){1,3}", 0..6),
            newer in prop::collection::vec("(a|a%|%|%25|%2E|%0A|\n|[.]|/|/a){1,3}", 0..40),
        ) {
            let dir = tempfile::tempdir().unwrap();
            for key in &older {
                export_escaped(dir.path(), key);
            }
            for key in &newer {
                export(dir.path(), key);
            }
            let keys: std::collections::BTreeSet<&String> = older.iter().chain(&newer).collect();
            for key in &keys {
                let found = file_path(dir.path(), key);
                prop_assert_eq!(&found, &create_parents(dir.path(), key).unwrap());
                let content = fs::read_to_string(found).unwrap();
                prop_assert_eq!(&content, *key);
            }
            let entries = walkdir::WalkDir::new(dir.path()).into_iter().map(Result::unwrap);
            let files = entries.filter(|found| found.file_type().is_file());
            prop_assert_eq!(files.count(), keys.len());
        }
    }
}
