//! Writes an uncompressed ZIP file in pieces, without seeking.
//!
//! Always true:
//! * no entry's name leads out of the directory that the archive is extracted to;
//! * no file has the name of a folder, and a file that is renamed keeps its extension.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;

use bytes::Bytes;
use minikv_model::object::dates;
use minikv_model::object::etag::hex;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use zip::result::ZipResult;
use zip::write::{SimpleFileOptions, StreamWriter};
use zip::{CompressionMethod, DateTime, ZipWriter};

const PIECE_BYTES: usize = 64 << 10;

#[derive(Clone, Default)]
struct SharedBuffer(Arc<Mutex<Vec<u8>>>);

impl SharedBuffer {
    fn take(&self) -> Bytes {
        std::mem::take(&mut *self.0.lock()).into()
    }
}

impl Write for SharedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub struct ZipStream {
    writer: ZipWriter<StreamWriter<SharedBuffer>>,
    output: SharedBuffer,
    /// The safe name of every key, and whether it is taken.
    names: BTreeMap<String, bool>,
}

impl ZipStream {
    /// `keys` are those of all entries that will be added.
    pub fn new<'a>(keys: impl Iterator<Item = &'a str>) -> ZipStream {
        let mut names = BTreeMap::new();
        for key in keys {
            // A key that is safe as it is has the first claim to its name.
            let name = safe_name(key);
            let is_unchanged = name == key;
            *names.entry(name).or_default() |= is_unchanged;
        }
        let output = SharedBuffer::default();
        ZipStream {
            writer: ZipWriter::new_stream(output.clone()),
            output,
            names,
        }
    }

    /// `modified` is in seconds since 1970.
    pub fn start_entry(&mut self, key: &str, size: u64, modified: u64) -> ZipResult<()> {
        let (year, month, day) = dates::civil_date(modified);
        let [hour, minute, second] =
            [modified / 3_600 % 24, modified / 60 % 60, modified % 60].map(|part| part as u8);
        let options = SimpleFileOptions::default()
            .compression_method(CompressionMethod::Stored)
            .large_file(size >= u64::from(u32::MAX))
            .last_modified_time(
                DateTime::from_date_and_time(year as u16, month, day, hour, minute, second)
                    .unwrap_or_default(),
            );
        match (key.strip_suffix('/'), size) {
            // The marker of the folder that is being downloaded.
            (_, 0) if key.is_empty() => Ok(()),
            (Some(folder), 0) => {
                let name = safe_name(folder) + "/";
                if self.names.insert(name.clone(), true).is_some() {
                    return Ok(());
                }
                self.writer.add_directory(name, options)
            }
            _ => {
                let name = self.file_name(key);
                self.writer.start_file(name, options)
            }
        }
    }

    fn file_name(&mut self, key: &str) -> String {
        let mut name = safe_name(key);
        let mut is_taken = name != key && !self.claim(&name);
        // The new name can be in use too, if an earlier download was extracted and uploaded again.
        while is_taken || self.is_folder(&name) {
            let base = name.rfind('/').map_or(0, |slash| slash + 1);
            let extension = name.rfind('.').filter(|dot| *dot > base);
            let suffix = format!("~{}", hex(&Sha256::digest(key)[..4]));
            name.insert_str(extension.unwrap_or(name.len()), &suffix);
            is_taken = !self.claim(&name);
        }
        name
    }

    /// Returns false if the name was already taken.
    fn claim(&mut self, name: &str) -> bool {
        self.names.insert(name.to_owned(), true) != Some(true)
    }

    fn is_folder(&self, name: &str) -> bool {
        let folder = format!("{name}/");
        let next = self.names.range(folder.clone()..).next();
        next.is_some_and(|(other, _)| other.starts_with(&folder))
    }

    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.writer.write_all(bytes)
    }

    /// Whether enough output has accumulated to send it.
    pub(crate) fn has_output(&self) -> bool {
        self.output.0.lock().len() >= PIECE_BYTES
    }

    pub fn take_output(&self) -> Bytes {
        self.output.take()
    }

    pub fn finish(self) -> ZipResult<Bytes> {
        self.writer.finish()?;
        Ok(self.output.take())
    }
}

fn safe_name(key: &str) -> String {
    let segments = key.split('/').map(|segment| match segment {
        "" | "." | ".." => "_".repeat(segment.len().max(1)),
        _ => segment.replace(['\\', '\0'], "_"),
    });
    let name = segments.collect::<Vec<_>>().join("/");
    // A drive letter on Windows.
    if name.get(1..2) == Some(":") {
        name.replacen(':', "_", 1)
    } else {
        name
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn archive_entries_stay_inside_their_directory_and_never_collide() {
        let names = [
            ("ü/100% a", "ü/100% a"),
            ("../a", "__/a"),
            ("/etc/a", "_/etc/a"),
            ("./etc/a", "_/etc/a~d181e845"),
            ("..\\a.txt", ".._a~45e59e2b.txt"),
            (".._a.txt", ".._a.txt"),
            ("C:/a", "C_/a"),
            ("C_", "C_~21e070b5"),
            ("Q: answers.txt", "Q_ answers.txt"),
            ("data/", "data/_"),
            ("empty", "empty~2e1cfa82"),
            ("v1.0/a", "v1.0/a~accbbaa9"),
            ("v1.0/a/b", "v1.0/a/b"),
            ("b", "b~3e23e816~3e23e816"),
            ("b/c", "b/c"),
            ("b~3e23e816", "b~3e23e816"),
        ];
        let folders = ["empty/", "x\\/", "x_/"];
        let keys = names.iter().map(|(key, _)| *key).chain(folders);
        let (mut zip, mut file) = (ZipStream::new(keys), Vec::new());
        for folder in folders {
            zip.start_entry(folder, 0, 0).unwrap();
        }
        for (key, _) in names {
            zip.start_entry(key, key.len() as u64, 1_800_000_000)
                .unwrap();
            zip.write(key.as_bytes()).unwrap();
            file.extend(zip.take_output());
        }
        file.extend(zip.finish().unwrap());
        let mut archive = zip::ZipArchive::new(io::Cursor::new(file)).unwrap();
        assert!(archive.by_name("empty/").unwrap().is_dir());
        for (key, name) in names {
            assert_eq!(
                io::read_to_string(archive.by_name(name).unwrap()).unwrap(),
                key
            );
        }
    }
}
