//! Reads a token, key or certificate from a file, so that it does not appear in `ps` output.

use std::path::Path;

use minikv_model::config::text_file;
use minikv_model::object::text::Syntax;

use super::exit::{Exit, Failure};

/// Returns the value without surrounding whitespace, regardless of which editor saved it.
pub fn read(path: &Path) -> Result<String, Failure> {
    let text = text_file::read(path, Syntax::Plain)
        .map_err(|cause| Failure::io(format!("cannot read {}", path.display()), &cause))?;
    match text.trim() {
        "" => Err(Failure::new(
            Exit::Usage,
            format!("{} is empty", path.display()),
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
