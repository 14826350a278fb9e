//! The value of `--if-match`.
//!
//! Always true: a revision goes to the key-value API. It is never translated into an ETag, which
//! would also match a later write of the same bytes.

use minikv_service::kv::Revision;

/// Rejects an empty value, so that an unset variable cannot remove the condition.
pub fn parse(text: &str) -> Result<String, &'static str> {
    match text.trim() {
        "" => Err("expected an ETag or a revision, as `minikv stat` shows them"),
        text => Ok(text.to_owned()),
    }
}

pub(crate) fn is_revision(text: &str) -> bool {
    Revision::parse(text.trim_matches('"')).is_some()
}
