//! ETags: they identify the content of a version.
//!
//! Always true: an ETag is stored without quotes, and only `s3/` adds and removes them. A
//! single-part object's ETag is the hex MD5 of its bytes. A multipart object's is the hex MD5 of
//! its parts' MD5s, followed by `-N`.

use hex_simd::{AsOut, AsciiCase};
use md5::{Digest, Md5};

/// Lower-case hex.
pub fn hex(bytes: &[u8]) -> String {
    hex_simd::encode_to_string(bytes, AsciiCase::Lower)
}

/// The bytes of lower- or upper-case hex; `None` for anything else (signs, spaces, odd lengths).
pub fn unhex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut out = [0; N];
    let is_hex = text.len() == 2 * N && hex_simd::decode(text.as_bytes(), out[..].as_out()).is_ok();
    is_hex.then_some(out)
}

/// The ETag of a multipart object: the MD5 of its parts' binary MD5s, followed by the part count.
/// `None` if a part's ETag is not an MD5.
pub fn multipart_etag<'a>(parts: impl ExactSizeIterator<Item = &'a str>) -> Option<String> {
    let count = parts.len();
    let mut digest = Md5::new();
    for part in parts {
        digest.update(unhex::<16>(part)?);
    }
    Some(format!("{}-{count}", hex(&digest.finalize())))
}

/// Quotes an ETag for use in headers and XML.
pub fn quoted(etag: &str) -> String {
    format!("\"{etag}\"")
}

/// Removes any quotes. Clients send part ETags both with and without them.
pub fn unquoted(etag: &str) -> &str {
    let etag = etag.trim();
    etag.strip_prefix('"')
        .and_then(|e| e.strip_suffix('"'))
        .unwrap_or(etag)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn multipart_etag_is_the_md5_of_md5s() {
        // Two parts, "a" and "b", checked against `printf '%s' … | xxd -r -p | md5sum`.
        let parts = [
            "0cc175b9c0f1b6a831c399e269772661",
            "92eb5ffee6ae2fec3ad71c777531578f",
        ];
        let mut digest = Md5::new();
        digest.update(Md5::digest(b"a"));
        digest.update(Md5::digest(b"b"));
        let expected = format!("{}-2", hex(&digest.finalize()));
        assert_eq!(multipart_etag(parts.into_iter()).unwrap(), expected);
        assert_eq!(multipart_etag(["nonsense"].into_iter()), None);
    }

    #[test]
    fn hex_is_strict() {
        assert_eq!(unhex::<2>("0aFf"), Some([0x0a, 0xff]));
        for bad in ["0a", "0a0", "0a0g", "+a0a", "0a 0", ""] {
            assert_eq!(unhex::<2>(bad), None, "{bad}");
        }
    }

    #[test]
    fn quotes_are_removed_only_in_pairs() {
        assert_eq!(unquoted("\"abc\""), "abc");
        assert_eq!(unquoted("abc"), "abc");
        assert_eq!(unquoted("\"abc"), "\"abc");
    }
}
