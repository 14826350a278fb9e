//! Reads user-written files regardless of the editor that saved them. The rules are in
//! `object::text`.
//!
//! Always true: reading stops at a limit, even for a pipe or a device.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use zeroize::Zeroizing;

use minikv_model::object::text::{self, Syntax};

/// The usual limit, in MiB.
pub const MAX_MIB: u64 = 16;

/// Reads and decodes a file. The text is zeroed on drop, because it might contain secrets. A
/// decoding error names the line.
pub fn read(path: &Path, syntax: Syntax) -> io::Result<Zeroizing<String>> {
    decode(&Zeroizing::new(read_bytes(path, MAX_MIB)?), syntax)
}

pub fn decode(bytes: &[u8], syntax: Syntax) -> io::Result<Zeroizing<String>> {
    match text::read(bytes, syntax) {
        Ok(text) => Ok(Zeroizing::new(text.into_owned())),
        Err(cause) => Err(io::Error::new(io::ErrorKind::InvalidData, cause)),
    }
}

/// Fails with `FileTooLarge` above the limit.
pub fn read_bytes(path: &Path, max_mib: u64) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let len = file.metadata()?.len();
    read_to_end(&mut file, len, max_mib)
}

/// Like `read_bytes`. The path `-` stands for standard input.
pub fn read_argument(path: &Path, max_mib: u64) -> io::Result<Vec<u8>> {
    if path.as_os_str() == "-" {
        read_to_end(&mut io::stdin(), 0, max_mib)
    } else {
        read_bytes(path, max_mib)
    }
}

/// Like `read_bytes`, for any source.
pub fn read_to_end(source: &mut dyn Read, expected_len: u64, max_mib: u64) -> io::Result<Vec<u8>> {
    let limit = max_mib << 20;
    if expected_len <= limit {
        // A buffer that grows would leave copies of a secret behind.
        let mut bytes = Vec::with_capacity(expected_len as usize);
        if source.take(limit + 1).read_to_end(&mut bytes)? as u64 <= limit {
            return Ok(bytes);
        }
    }
    let what = format!("it exceeds the limit of {max_mib} MiB");
    Err(io::Error::new(io::ErrorKind::FileTooLarge, what))
}
