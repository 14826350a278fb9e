//! Redacts secrets from URLs before they are logged: signatures, session tokens and customer keys.
//!
//! Always true:
//! * a value is hidden if its name suggests a secret, however the name and separators are encoded;
//! * a URL's path is unchanged unless it contains an encoded query: clients that encode the `?` of
//!   a presigned URL send its signature as part of the key.

use std::borrow::Cow;

use super::percent;

/// Lowercase substrings of secret parameter names.
const SECRETS: [&str; 5] = ["signature", "token", "customer-key", "secret", "password"];
/// Matches `SECRETS`, but is not a secret.
const HARMLESS: &str = "continuation-token";
/// The replacement value, as AWS shows it.
const HIDDEN: &str = "XXXXXXXX";
/// Maximum encoding depth: a URL within a URL within a URL.
const DEPTH: usize = 3;

/// Hides the secrets in `text`, which is a URL, a path with a query, or an object key,
/// percent-encoded or not.
pub fn redact(text: &str) -> Cow<'_, str> {
    // Most inputs have no query.
    if !text.bytes().any(|byte| matches!(byte, b'?' | b'%')) {
        return Cow::Borrowed(text);
    }
    let mut out = String::new();
    let (mut copied, mut at) = (0, 0);
    let mut is_query = false;
    while at < text.len() {
        let (end, next, begins_query) = separator(text, at);
        if is_query && let Some(name) = secret(&text[at..end]) {
            out.push_str(&text[copied..at]);
            out.push_str(&name);
            out.push('=');
            out.push_str(HIDDEN);
            copied = end;
        }
        at = next;
        is_query |= begins_query;
    }
    match copied {
        0 => Cow::Borrowed(text),
        _ => {
            out.push_str(&text[copied..]);
            Cow::Owned(out)
        }
    }
}

/// Finds the next `?`, `&`, `;` or `#`, encoded or not. Returns its start, its end, and whether it
/// is a `?`.
fn separator(text: &str, from: usize) -> (usize, usize, bool) {
    let bytes = text.as_bytes();
    let mut at = from;
    while at < bytes.len() {
        match bytes[at] {
            byte @ (b'?' | b'&' | b';' | b'#') => return (at, at + 1, byte == b'?'),
            b'%' => {
                // `%3F`, `%253F`, `%25253F`
                let mut digits = at + 1;
                while bytes[digits..].starts_with(b"25") {
                    digits += 2;
                }
                match bytes.get(digits..digits + 2) {
                    Some(b"3F" | b"3f") => return (at, digits + 2, true),
                    Some(b"26" | b"3B" | b"3b" | b"23") => return (at, digits + 2, false),
                    _ => at += 1,
                }
            }
            _ => at += 1,
        }
    }
    (at, at, false)
}

/// The name of a pair whose value must not be shown.
fn secret(pair: &str) -> Option<String> {
    let mut pair = Cow::Borrowed(pair.as_bytes());
    for _ in 0..DEPTH {
        if !pair.contains(&b'%') {
            break;
        }
        pair = Cow::Owned(percent::decode(&pair, false));
    }
    let end = pair.iter().position(|byte| *byte == b'=')?;
    let name = String::from_utf8_lossy(&pair[..end]).to_ascii_lowercase();
    let is_secret = SECRETS.iter().any(|part| name.contains(part));
    let shown = |byte: &u8| match byte {
        b'!'..=b'~' => char::from(*byte),
        _ => '_',
    };
    (is_secret && name != HARMLESS).then(|| pair[..end].iter().map(shown).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_values_are_hidden_and_the_rest_is_unchanged() {
        for (url, shown) in [
            ("/b/k", "/b/k"),
            (
                "/b/a%20b?versionId=1&x-user=jo",
                "/b/a%20b?versionId=1&x-user=jo",
            ),
            (
                "/b?list-type=2&continuation-token=abc",
                "/b?list-type=2&continuation-token=abc",
            ),
            (
                "/b/k?X-Amz-Date=1&X-Amz-Signature=abc&X-Amz-SignedHeaders=host",
                "/b/k?X-Amz-Date=1&X-Amz-Signature=XXXXXXXX&X-Amz-SignedHeaders=host",
            ),
            (
                "/b/k?AWSAccessKeyId=AK&Expires=5&Signature=a%2Bb%3D",
                "/b/k?AWSAccessKeyId=AK&Expires=5&Signature=XXXXXXXX",
            ),
            (
                "?X-Amz-Security-Token=a=b==",
                "?X-Amz-Security-Token=XXXXXXXX",
            ),
            (
                "/k?x-amz-server-side-encryption-customer-key=a2V5",
                "/k?x-amz-server-side-encryption-customer-key=XXXXXXXX",
            ),
            // The server understands an encoded name, too.
            (
                "/k?X%2DAmz%2DSign%61ture=abc",
                "/k?X-Amz-Signature=XXXXXXXX",
            ),
            // A presigned URL that was encoded again, or embedded in another URL.
            (
                "/b/k%3FX-Amz-Signature%3Dabc%26b%3Dc",
                "/b/k%3FX-Amz-Signature=XXXXXXXX%26b%3Dc",
            ),
            ("k?X-Amz-Signature=abc", "k?X-Amz-Signature=XXXXXXXX"),
            (
                "https://a/?next=https%253A%252F%252Fs3%252Fk%253FSignature%253Dabc",
                "https://a/?next=https%253A%252F%252Fs3%252Fk%253FSignature=XXXXXXXX",
            ),
            // This is a legitimate object key.
            (
                "/b/R%26D/token=1/a.pdf?versionId=2",
                "/b/R%26D/token=1/a.pdf?versionId=2",
            ),
            ("/k?signature", "/k?signature"),
            ("/k?signature=", "/k?signature=XXXXXXXX"),
            ("%", "%"),
            ("?%ff%=&é=1", "?%ff%=&é=1"),
        ] {
            assert_eq!(redact(url), shown, "{url}");
        }
    }
}
