//! Damages the log of a stopped server.

use std::path::{Path, PathBuf};

/// Flips a bit in the last occurrence of `needle`.
pub fn flip_a_bit(data_dir: &Path, needle: &str) {
    let files = std::fs::read_dir(data_dir.join("log")).unwrap();
    let mut files: Vec<PathBuf> = files.map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| {
        let name = path.file_name().unwrap().to_string_lossy();
        name.starts_with("meta-") || name.starts_with("blob-")
    });
    files.sort();
    for path in files.iter().rev() {
        let mut bytes = std::fs::read(path).unwrap();
        let mut places = bytes.windows(needle.len());
        if let Some(at) = places.rposition(|bytes| bytes == needle.as_bytes()) {
            bytes[at] ^= 4;
            return std::fs::write(path, bytes).unwrap();
        }
    }
    panic!("{needle} is not in the log");
}
