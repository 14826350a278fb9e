//! `node.pem` in the data directory, with which a node proves its identity to the others.
//!
//! ```text
//!   private key | certificate of this node | certificate of the cluster's CA | on the first node, until group 0 has it: the CA's key
//! ```
//! Until a node has joined, the file holds only its key. The key identifies the disk, so a node
//! that sends two join requests gets one ID.
//!
//! Always true: only the owner can read the file, and it is written atomically.

use std::io;
use std::path::{Path, PathBuf};

use minikv_base::env::disk::DiskPath;
use zeroize::Zeroizing;

use crate::atomic_file;

/// The blocks of the file, as text.
#[derive(Default)]
pub struct MemberFile {
    pub key: Zeroizing<String>,
    pub certificate: String,
    /// The CA's certificate.
    pub authority: String,
    /// The CA's private key.
    pub authority_key: Zeroizing<String>,
}

pub fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("node.pem")
}

fn file_in(data_dir: &DiskPath) -> DiskPath {
    data_dir.with_path(path(&data_dir.path))
}

impl MemberFile {
    /// Returns `None` if the file does not exist.
    pub fn read(data_dir: impl Into<DiskPath>) -> io::Result<Option<MemberFile>> {
        let text = match file_in(&data_dir.into()).read_to_string() {
            Ok(text) => Zeroizing::new(text),
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(cause) => return Err(cause),
        };
        let mut blocks = blocks(&text);
        let mut next = || blocks.next().unwrap_or_default().to_owned();
        let file = MemberFile {
            key: Zeroizing::new(next()),
            certificate: next(),
            authority: next(),
            authority_key: Zeroizing::new(next()),
        };
        match file.key.is_empty() {
            true => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the file contains no key",
            )),
            false => Ok(Some(file)),
        }
    }

    pub fn write(&self, data_dir: impl Into<DiskPath>) -> io::Result<()> {
        let parts = [
            self.key.as_str(),
            &self.certificate,
            &self.authority,
            &self.authority_key,
        ];
        let text = Zeroizing::new(parts.concat());
        atomic_file::write(file_in(&data_dir.into()), text.as_bytes(), 0o600)
    }

    /// Whether a cluster has admitted this node.
    pub fn is_member(&self) -> bool {
        !self.certificate.is_empty() && !self.authority.is_empty()
    }
}

/// The blocks of a PEM text, including their BEGIN and END lines.
pub fn blocks(text: &str) -> impl Iterator<Item = &str> {
    const BEGIN: &str = "-----BEGIN ";
    let starts: Vec<usize> = text.match_indices(BEGIN).map(|(at, _)| at).collect();
    let ends = starts.clone().into_iter().skip(1).chain([text.len()]);
    starts
        .into_iter()
        .zip(ends)
        .map(|(from, to)| &text[from..to])
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn block(name: &str) -> String {
        format!("-----BEGIN {name}-----\nAAAA\n-----END {name}-----\n")
    }

    #[test]
    fn key_and_certificates_round_trip() {
        let dir = tempfile::tempdir().unwrap();
        assert!(MemberFile::read(dir.path()).unwrap().is_none());
        let mut file = MemberFile {
            key: Zeroizing::new(block("PRIVATE KEY")),
            ..MemberFile::default()
        };
        file.write(dir.path()).unwrap();
        assert!(!MemberFile::read(dir.path()).unwrap().unwrap().is_member());
        file.certificate = block("CERTIFICATE");
        file.authority = block("CERTIFICATE");
        file.write(dir.path()).unwrap();
        let read = MemberFile::read(dir.path()).unwrap().unwrap();
        assert!(read.is_member());
        assert_eq!(*read.key, *file.key);
        assert_eq!(
            (read.certificate, read.authority),
            (file.certificate, file.authority)
        );
        assert!(read.authority_key.is_empty());
    }
}
