//! Finds a request's header by name, for lookups that every request makes.
//!
//! Most lookups miss, and comparing against a request's few names is cheaper than the validation and
//! hashing in `HeaderMap::get`.

use http::{HeaderMap, HeaderValue};

/// Returns the first value of a header, given its lowercase name.
pub fn find<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a HeaderValue> {
    debug_assert!(
        !name.bytes().any(|byte| byte.is_ascii_uppercase()),
        "{name}"
    );
    headers.get(headers.keys().find(|sent| sent.as_str() == name)?)
}
