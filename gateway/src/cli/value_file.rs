//! A token, key or certificate that a flag names by its file, so that it is not seen in `ps`.

use std::path::Path;

use super::exit::{Exit, Failure};
use crate::config::text_file;
use crate::object::text::Syntax;

/// The value, whatever editor saved it, without the spaces and line ends around it.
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
    fn a_secret_is_the_same_from_notepad_and_powershell() {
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
