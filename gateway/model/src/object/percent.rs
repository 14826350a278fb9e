//! Percent-encoding, with `+` for a space where a format needs it.
//!
//! Elsewhere: the canonical form of paths and queries (`auth::canonical`).

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};

/// Encodes everything except the unreserved characters of RFC 3986.
pub(crate) const COMPONENT: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Encodes the characters in `set`, which must include `%` and `+`. A space becomes `+`.
pub(crate) fn form_encode(text: &str, set: &'static AsciiSet) -> String {
    let mut out = String::with_capacity(text.len() + 8);
    out.extend(utf8_percent_encode(text, set).map(|part| if part == "%20" { "+" } else { part }));
    out
}

/// Decodes with one allocation. A `%` without two hex digits is kept.
pub fn decode(text: &[u8], plus_is_space: bool) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let words = text.split(|byte| plus_is_space && *byte == b'+');
    for (index, word) in words.enumerate() {
        if index > 0 {
            out.push(b' ');
        }
        out.extend(percent_decode(word));
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_encoded_as_plus_and_plus_is_escaped() {
        assert_eq!(form_encode(" %20+", COMPONENT), "+%2520%2B");
        assert_eq!(decode(b"+%2B++%+5%2", true), b" +  % 5%2");
        assert_eq!(decode(b"+%2b%+5", false), b"++%+5");
    }
}
