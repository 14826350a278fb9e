//! Writes an uncompressed ZIP file in pieces, without seeking.
//!
//! Always true: no entry's name leads out of the directory that the archive is extracted to.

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
}

impl ZipStream {
    pub fn new() -> ZipStream {
        let output = SharedBuffer::default();
        ZipStream {
            writer: ZipWriter::new_stream(output.clone()),
            output,
        }
    }

    /// `modified` is in seconds since 1970.
    pub(crate) fn start_entry(&mut self, key: &str, size: u64, modified: u64) -> ZipResult<()> {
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
            (Some(folder), 0) => self.writer.add_directory(entry_name(folder), options),
            _ => self.writer.start_file(entry_name(key), options),
        }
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

fn entry_name(key: &str) -> String {
    let segments = key.split('/').map(|segment| match segment {
        "" => "%".to_owned(),
        "." | ".." => segment.replace('.', "%2E"),
        _ => segment.replace('\\', "%5C").replace('\0', "%00"),
    });
    let name = segments.collect::<Vec<_>>().join("/");
    // A drive letter on Windows.
    let name = if name.get(1..2) == Some(":") {
        name.replacen(':', "%3A", 1)
    } else {
        name
    };
    // An escaped name could be that of another key.
    if name == key {
        name
    } else {
        format!("{name}~{}", hex(&Sha256::digest(key)[..4]))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn archive_entries_stay_inside_their_directory() {
        let names = [
            ("ü/100% a", "ü/100% a"),
            ("../a", "%2E%2E/a~61b4c98b"),
            ("/etc/a", "%/etc/a~5016c3c3"),
            ("..\\a", "..%5Ca~8fa64e25"),
            ("..%5Ca", "..%5Ca"),
            ("C:/a", "C%3A/a~87332d5a"),
            ("data/", "data/%~a451b6e6"),
        ];
        let (mut zip, mut file) = (ZipStream::new(), Vec::new());
        zip.start_entry("empty/", 0, 0).unwrap();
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
