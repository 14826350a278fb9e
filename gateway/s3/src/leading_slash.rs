//! The setting `strip-leading-slashes`: MinIO reads the key `/a/b` as `a/b`.
//!
//! Always true:
//! * keys change after the signature is verified and before authorization, so that a policy sees
//!   the key that takes effect;
//! * a key never becomes empty, which would turn a request for an object into one for its bucket.
//!
//! As in MinIO, the prefixes of listings do not change.

use http::header::HOST;
use http::request::Parts;
use minikv_model::auth::canonical;
use minikv_service::ops::OpContext;

use super::audited::{named, text};
use super::copy_source::SourceName;
use super::error::WireError;
use super::host::Hosts;

const COPY_SOURCE: &str = "x-amz-copy-source";

/// `None` if the key does not change. MinIO also merges repeated slashes, but only in these keys.
fn stripped(key: &str) -> Option<String> {
    let segments = key.strip_prefix('/')?.split_inclusive('/');
    let key: String = segments.filter(|segment| *segment != "/").collect();
    (!key.is_empty()).then_some(key)
}

/// The key that takes effect for one in a form or an XML document.
pub(crate) fn effective_key(ctx: &OpContext, key: String) -> String {
    if ctx.strips_leading_slashes() {
        stripped(&key).unwrap_or(key)
    } else {
        key
    }
}

/// Rewrites the keys in the path and in the source of a copy.
pub fn strip(parts: &mut Parts, hosts: &Hosts) -> Result<(), WireError> {
    let invalid = || WireError::bad("InvalidURI", "Couldn't parse the specified URI.");
    let host = text(parts.headers.get(HOST));
    let (bucket, key) = named(hosts, host, parts.uri.path());
    if let Some(key) = stripped(&key) {
        let path = match hosts.bucket(host) {
            Some(_) => format!("/{key}"),
            None => format!("/{bucket}/{key}"),
        };
        let mut uri = canonical::encode(&path, true);
        if let Some(query) = parts.uri.query() {
            uri.push('?');
            uri.push_str(query);
        }
        parts.uri = uri.parse().map_err(|_| invalid())?;
    }
    // The copy itself reports an invalid source.
    if let Some(header) = parts.headers.get_mut(COPY_SOURCE)
        && let Ok(source) = SourceName::parse(text(Some(&*header)))
        && let Some(key) = stripped(&source.key)
    {
        let source = SourceName { key, ..source };
        *header = source.text().parse().map_err(|_| invalid())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_with_a_leading_slash_and_a_name_change() {
        for (key, expected) in [
            ("/a/b", Some("a/b")),
            ("///a//b//", Some("a/b/")),
            ("a//b", None),
            ("/", None),
            ("//", None),
            ("", None),
        ] {
            assert_eq!(stripped(key).as_deref(), expected, "{key}");
        }
    }
}
