//! Reads a document or a secret from a file or standard input, where `ps` cannot show it.

use std::path::Path;

use minikv_config::text_file;
use minikv_model::object::text::{self, Syntax};

use minikv_client::exit::{Exit, Failure};

/// Reads a file, or standard input if the path is `-`.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>, Failure> {
    let read = text_file::read_argument(path, text_file::MAX_MIB);
    read.map_err(|cause| Failure::io(format!("cannot read {}", name(path).display()), &cause))
}

/// What messages call the file.
pub fn name(path: &Path) -> &Path {
    if path.as_os_str() == "-" {
        Path::new("standard input")
    } else {
        path
    }
}

/// Like `read_bytes`, for text in any of the encodings that editors use.
pub fn read_text(path: &Path, syntax: Syntax) -> Result<String, Failure> {
    match text::read(&read_bytes(path)?, syntax) {
        Ok(text) => Ok(text.into_owned()),
        Err(cause) => Err(Failure::new(
            Exit::Failure,
            format!("cannot read {}: {cause}", name(path).display()),
        )),
    }
}

/// Returns the value without surrounding whitespace, regardless of which editor saved it.
pub fn read(path: &Path) -> Result<String, Failure> {
    let text = read_text(path, Syntax::Plain)?;
    match text.trim() {
        "" => Err(Failure::new(
            Exit::Usage,
            format!("{} is empty", name(path).display()),
        )),
        value => Ok(value.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn secret_saved_by_notepad_or_powershell_is_accepted() {
        let dir = tempfile::tempdir().unwrap();
        let saved = |bytes: &[u8]| {
            let path = dir.path().join("secret");
            std::fs::write(&path, bytes).unwrap();
            read(&path).ok()
        };
        let marked = "\u{feff}s3cret\r\n";
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [&b"s3cret\n"[..], marked.as_bytes(), &wide] {
            assert_eq!(saved(bytes).as_deref(), Some("s3cret"));
        }
        assert_eq!(saved("\u{feff}\r\n".as_bytes()), None);
    }
}
