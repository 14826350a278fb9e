//! The canonical form of a request, which SigV4 signs.
//!
//! ```text
//!   PUT
//!   /bucket/a%20key
//!   partNumber=1&uploadId=…                (decoded, encoded again, sorted)
//!   host:localhost:9000                     (signed headers: lower-case, trimmed, sorted)
//!   x-amz-date:20261122T000000Z
//!
//!   host;x-amz-date
//!   UNSIGNED-PAYLOAD                        (or the SHA-256 of the body, or a STREAMING- word)
//! ```
//! Always true: path and query are decoded in the same way here and where they are used, so the request that was signed
//! is the one that is executed.

use http::{HeaderMap, Method};
use percent_encoding::{AsciiSet, utf8_percent_encode};
use sha2::{Digest, Sha256};

use crate::object::percent::{self, COMPONENT};

/// A path or query that is not UTF-8 after percent-decoding.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the request URI is not valid UTF-8 after percent-decoding")]
pub struct BadUri;

const PATH: &AsciiSet = &COMPONENT.remove(b'/');

/// Percent-encodes as SigV4 requires. `/` is kept if `keep_slash` is set.
pub fn encode_into(out: &mut String, text: &str, keep_slash: bool) {
    let set = if keep_slash { PATH } else { COMPONENT };
    out.extend(utf8_percent_encode(text, set));
}

/// Percent-encodes as SigV4 requires.
pub fn encode(text: &str, keep_slash: bool) -> String {
    let mut out = String::with_capacity(text.len() + 8);
    encode_into(&mut out, text, keep_slash);
    out
}

/// Percent-decodes. A `%` without two hex digits is kept, as in URL parsers.
pub fn decode(text: &str, plus_is_space: bool) -> Result<String, BadUri> {
    if !text
        .bytes()
        .any(|b| b == b'%' || (plus_is_space && b == b'+'))
    {
        return Ok(text.to_owned());
    }
    String::from_utf8(percent::decode(text.as_bytes(), plus_is_space)).map_err(|_| BadUri)
}

/// Names and values of a query, decoded, in their order.
pub fn query_pairs(query: &str) -> Result<Vec<(String, String)>, BadUri> {
    let parts = query.split('&').filter(|part| !part.is_empty());
    let pair = |part: &str| {
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        Ok((decode(name, true)?, decode(value, true)?))
    };
    parts.map(pair).collect()
}

/// The canonical form of a path.
pub fn path(raw: &str) -> Result<String, BadUri> {
    Ok(encode(&decode(raw, false)?, true))
}

/// The canonical form of a query, without the pairs named `without`.
pub fn query(pairs: &[(String, String)], without: &str) -> String {
    let mut encoded = encoded(pairs, without);
    encoded.sort_unstable();
    joined(encoded)
}

/// Like `query`, but keeps the values of a repeated parameter in the order sent. MinIO's Go library
/// signs this form.
pub(crate) fn query_by_name(pairs: &[(String, String)], without: &str) -> String {
    let mut encoded = encoded(pairs, without);
    encoded.sort_by(|(one, _), (other, _)| one.cmp(other));
    joined(encoded)
}

fn encoded(pairs: &[(String, String)], without: &str) -> Vec<(String, String)> {
    let kept = pairs.iter().filter(|(name, _)| name != without);
    kept.map(|(name, value)| (encode(name, false), encode(value, false)))
        .collect()
}

fn joined(encoded: Vec<(String, String)>) -> String {
    let mut out = String::with_capacity(encoded.iter().map(|(n, v)| n.len() + v.len() + 2).sum());
    for (name, value) in encoded {
        if !out.is_empty() {
            out.push('&');
        }
        out.push_str(&name);
        out.push('=');
        out.push_str(&value);
    }
    out
}

/// Everything a signature covers.
pub struct CanonicalRequest<'a> {
    pub method: &'a Method,
    /// See [`path`].
    pub path: &'a str,
    /// See [`query`].
    pub query: &'a str,
    /// All headers of the request.
    pub headers: &'a HeaderMap,
    /// Names of the signed headers: lower-case, sorted, separated by semicolons.
    pub signed_headers: &'a str,
    /// The SHA-256 of the body, or a word such as `UNSIGNED-PAYLOAD`.
    pub payload: &'a str,
    /// Whether tabs in header values are kept. The AWS SDKs for Python and Java sign a space
    /// instead, and those for Rust and Go sign the tab.
    pub keeps_tabs: bool,
}

impl CanonicalRequest<'_> {
    /// The text of the canonical request, or `None` if a signed header is missing.
    pub fn text(&self) -> Option<Vec<u8>> {
        let mut out = Vec::with_capacity(512);
        for line in [self.method.as_str(), self.path, self.query] {
            out.extend_from_slice(line.as_bytes());
            out.push(b'\n');
        }
        for name in self.signed_headers.split(';') {
            out.extend_from_slice(name.as_bytes());
            out.push(b':');
            let mut values = self.headers.get_all(name).iter();
            push_trimmed(&mut out, values.next()?.as_bytes(), self.keeps_tabs);
            for value in values {
                out.push(b',');
                push_trimmed(&mut out, value.as_bytes(), self.keeps_tabs);
            }
            out.push(b'\n');
        }
        out.push(b'\n');
        out.extend_from_slice(self.signed_headers.as_bytes());
        out.push(b'\n');
        out.extend_from_slice(self.payload.as_bytes());
        Some(out)
    }

    /// SHA-256 of the text.
    pub fn hash(&self) -> Option<[u8; 32]> {
        Some(Sha256::digest(self.text()?).into())
    }
}

/// Trims whitespace around a value, and collapses inner whitespace to one space.
fn push_trimmed(out: &mut Vec<u8>, value: &[u8], keeps_tabs: bool) {
    let value = value.trim_ascii();
    if !value.contains(&b' ') && !value.contains(&b'\t') {
        return out.extend_from_slice(value);
    }
    let mut pending = false;
    for byte in value {
        if *byte == b' ' || (*byte == b'\t' && !keeps_tabs) {
            pending = true;
        } else {
            if pending {
                out.push(b' ');
                pending = false;
            }
            out.push(*byte);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn query_is_sorted_and_reencoded() {
        let pairs = query_pairs("b=2&a=%7e&a=+x&X-Amz-Signature=s&c&&=v").unwrap();
        assert_eq!(query(&pairs, "X-Amz-Signature"), "=v&a=%20x&a=~&b=2&c=");
    }

    #[test]
    fn paths_are_encoded_once_whatever_the_client_sent() {
        for raw in ["/b/a%20b", "/b/a b"] {
            assert_eq!(path(raw).unwrap(), "/b/a%20b");
        }
        assert_eq!(path("/b/a+b%2Fc//../%").unwrap(), "/b/a%2Bb/c//../%25");
        assert_eq!(path("/b/%ff"), Err(BadUri));
        assert_eq!(
            path("/b/%c0%af"),
            Err(BadUri),
            "overlong encodings are no UTF-8"
        );
    }

    #[test]
    fn header_value_whitespace_is_collapsed() {
        let mut headers = HeaderMap::new();
        headers.append("x-a", "  a   b\t c ".parse().unwrap());
        headers.append("x-a", "d".parse().unwrap());
        headers.append("host", "h".parse().unwrap());
        let request = CanonicalRequest {
            method: &Method::GET,
            path: "/",
            query: "",
            headers: &headers,
            signed_headers: "host;x-a",
            payload: "p",
            keeps_tabs: false,
        };
        assert_eq!(
            request.text().unwrap(),
            b"GET\n/\n\nhost:h\nx-a:a b c,d\n\nhost;x-a\np"
        );
        let keeps_tabs = CanonicalRequest {
            keeps_tabs: true,
            ..request
        };
        assert_eq!(
            keeps_tabs.text().unwrap(),
            b"GET\n/\n\nhost:h\nx-a:a b\t c,d\n\nhost;x-a\np"
        );
        assert_eq!(
            CanonicalRequest {
                signed_headers: "host;x-b",
                ..request
            }
            .text(),
            None
        );
    }

    proptest! {
        #[test]
        fn percent_encoding_round_trips(text in any::<String>()) {
            prop_assert_eq!(decode(&encode(&text, false), true).unwrap(), text.clone());
            prop_assert_eq!(decode(&encode(&text, true), false).unwrap(), text);
        }
    }
}
