//! Reads user-written files regardless of the editor that saved them. The rules are in
//! `object::text`.

use std::io;
use std::path::Path;

use zeroize::Zeroizing;

use minikv_model::object::text::{self, Syntax};

/// Reads and decodes a file. The text is zeroed on drop, because it might contain secrets. A
/// decoding error names the line.
pub fn read(path: &Path, syntax: Syntax) -> io::Result<Zeroizing<String>> {
    let bytes = Zeroizing::new(std::fs::read(path)?);
    match text::read(&bytes, syntax) {
        Ok(text) => Ok(Zeroizing::new(text.into_owned())),
        Err(cause) => Err(io::Error::new(io::ErrorKind::InvalidData, cause)),
    }
}
