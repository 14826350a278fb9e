//! Names of buckets and objects, and which of them S3 allows.
//!
//! Always true: an `ObjectKey` has 1 to 1024 bytes of UTF-8 and is opaque. It never becomes part of a path, so `..`, `//`,
//! NUL or a newline in it have no meaning.

use bytes::Bytes;

/// Longest object key, in bytes.
pub const MAX_KEY_BYTES: usize = 1024;

/// Bucket names that would collide with paths of minikv or MinIO on the S3 port.
const RESERVED_BUCKETS: [&str; 2] = ["minio", "minikv"];

/// The bucket used when a key is given without one (`minikv put KEY`). S3 requires at least three
/// characters, so no other bucket can have such a short name.
pub const KV_BUCKET: &str = "kv";

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NameError {
    #[error("`{}` is not a valid bucket name: {why}{}", .name.escape_debug(), would_work(.name))]
    Bucket { name: String, why: String },
    #[error("the object key is empty")]
    EmptyKey,
    #[error("the object key is longer than {MAX_KEY_BYTES} bytes")]
    KeyTooLong,
}

/// An object's key, decoded.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ObjectKey(String);

impl ObjectKey {
    pub fn new(key: impl Into<String>) -> Result<ObjectKey, NameError> {
        let key = key.into();
        match key.len() {
            0 => Err(NameError::EmptyKey),
            1..=MAX_KEY_BYTES => Ok(ObjectKey(key)),
            _ => Err(NameError::KeyTooLong),
        }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn to_bytes(&self) -> Bytes {
        Bytes::copy_from_slice(self.0.as_bytes())
    }
}

/// Checks the name of a new bucket: S3's rules for general purpose buckets, and reserved names.
///
/// Names that are only looked up need no check: no bucket has an invalid name, so the result is
/// NoSuchBucket.
pub fn check_bucket_name(name: &str) -> Result<(), NameError> {
    match broken_rule(name) {
        None => Ok(()),
        Some(why) => Err(NameError::Bucket {
            name: name.to_owned(),
            why,
        }),
    }
}

/// Splits `TENANT:BUCKET` or `TENANT/BUCKET`, the names that root has for a tenant's bucket.
pub fn split_tenant(name: &str) -> Option<(&str, &str)> {
    name.split_once([':', '/'])
}

/// The name that a bucket has within its tenant.
pub fn without_tenant(name: &str) -> &str {
    split_tenant(name).map_or(name, |(_, bucket)| bucket)
}

/// Whether the name consists of a tenant and a valid bucket name.
pub fn is_tenant_bucket(name: &str) -> bool {
    split_tenant(name)
        .is_some_and(|(tenant, bucket)| !tenant.is_empty() && broken_rule(bucket).is_none())
}

/// Prefixes and suffixes that S3 reserves.
const RESERVED_STARTS: [&str; 2] = ["xn--", "sthree-"];
const RESERVED_ENDS: [&str; 5] = ["-s3alias", "--ol-s3", ".mrap", "--x-s3", "--table-s3"];

fn broken_rule(name: &str) -> Option<String> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    if name == KV_BUCKET {
        return None;
    }
    if let Some(odd) = name.chars().find(|c| !is_plain(*c) && !"-.".contains(*c)) {
        let odd = match odd {
            ' ' => "a space".to_owned(),
            odd if odd.is_ascii_uppercase() => format!("the capital letter `{odd}`"),
            odd => format!("the character `{}`", odd.escape_debug()),
        };
        return Some(format!(
            "it has {odd}, and only lower-case letters, digits, hyphens and dots are allowed"
        ));
    }
    if !(3..=63).contains(&name.len()) {
        let len = name.len();
        return Some(format!("it must have 3 to 63 characters and has {len}"));
    }
    if let Some(edge) = [name.chars().next(), name.chars().last()]
        .into_iter()
        .flatten()
        .find(|c| !is_plain(*c))
    {
        return Some(format!(
            "it must begin and end with a letter or digit, not with `{edge}`"
        ));
    }
    if name.contains("..") {
        return Some("it must not contain two dots in a row".to_owned());
    }
    if name.parse::<std::net::Ipv4Addr>().is_ok() {
        return Some("it must not look like an IP address".to_owned());
    }
    if let Some(start) = RESERVED_STARTS
        .iter()
        .find(|start| name.starts_with(**start))
    {
        return Some(format!("S3 reserves names that begin with `{start}`"));
    }
    if let Some(end) = RESERVED_ENDS.iter().find(|end| name.ends_with(**end)) {
        return Some(format!("S3 reserves names that end with `{end}`"));
    }
    RESERVED_BUCKETS
        .contains(&name)
        .then(|| "the name is reserved for the server itself".to_owned())
}

/// The end of the error message, which suggests the closest valid name.
fn would_work(name: &str) -> String {
    let plain: String = name
        .chars()
        .map(|c| c.to_ascii_lowercase())
        .map(|c| {
            if c.is_ascii_alphanumeric() || c == '.' {
                c
            } else {
                '-'
            }
        })
        .take(63)
        .collect();
    let near = RESERVED_STARTS.iter().fold(plain.as_str(), |near, start| {
        near.strip_prefix(start).unwrap_or(near)
    });
    let near = RESERVED_ENDS
        .iter()
        .fold(near, |near, end| near.strip_suffix(end).unwrap_or(near));
    let near = near.trim_matches(['-', '.']);
    let candidates = [
        near.to_owned(),
        near.replace('.', "-"),
        format!("{near}-bucket"),
    ];
    let found = candidates
        .into_iter()
        .find(|name| broken_rule(name).is_none());
    found.map_or_else(String::new, |found| format!("; `{found}` would be valid"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn bucket_names_follow_the_rules_of_s3() {
        for good in [
            "abc",
            "my-bucket",
            "my.bucket.2",
            "0ab",
            "a".repeat(63).as_str(),
            "metrics",
            "livez",
            "kv",
        ] {
            assert_eq!(check_bucket_name(good), Ok(()), "{good}");
        }
        let long = "a".repeat(64);
        for bad in [
            "ab",
            long.as_str(),
            "Abc",
            "a_b",
            "-ab",
            "ab-",
            ".ab",
            "ab.",
            "a..b",
            "192.168.1.1",
            "xn--abc",
            "abc-s3alias",
            "abc--ol-s3",
            "abc--x-s3",
            "sthree-abc",
            "abc/",
            "ab c",
            "äbc",
            "",
            "minio",
            "minikv",
        ] {
            assert!(check_bucket_name(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn invalid_name_error_states_the_rule_and_suggests_a_valid_name() {
        for (name, why, valid) in [
            ("my_bucket", "the character `_`", "my-bucket"),
            ("MyBucket", "the capital letter `M`", "mybucket"),
            ("my bucket", "a space", "my-bucket"),
            ("photos/2024", "the character `/`", "photos-2024"),
            ("büro", "the character `ü`", "b-ro"),
            ("ab", "has 2", "ab-bucket"),
            ("-logs-", "not with `-`", "logs"),
            ("a..b", "two dots", "a--b"),
            ("192.168.1.1", "IP address", "192-168-1-1"),
            ("xn--abc", "begin with `xn--`", "abc"),
            ("logs--ol-s3", "end with `--ol-s3`", "logs"),
            ("minio", "reserved", "minio-bucket"),
            (&"a".repeat(70), "has 70", &"a".repeat(63)),
        ] {
            let said = check_bucket_name(name).unwrap_err().to_string();
            assert!(said.contains(why), "{said}");
            assert!(
                said.ends_with(&format!("; `{valid}` would be valid")),
                "{said}"
            );
            assert_eq!(check_bucket_name(valid), Ok(()));
        }
        let nothing = check_bucket_name("___").unwrap_err().to_string();
        assert!(nothing.ends_with("are allowed"), "{nothing}");
    }

    /// Exactly the limit is accepted, and one more byte is rejected. The limit counts bytes, not
    /// characters.
    #[test]
    fn key_has_1_to_1024_bytes() {
        assert_eq!(ObjectKey::new(""), Err(NameError::EmptyKey));
        assert!(ObjectKey::new("k".repeat(1024)).is_ok());
        assert_eq!(ObjectKey::new("k".repeat(1025)), Err(NameError::KeyTooLong));
        assert!(ObjectKey::new("ä".repeat(512)).is_ok());
        assert_eq!(ObjectKey::new("ä".repeat(513)), Err(NameError::KeyTooLong));
    }

    /// Strings that would be dangerous in a path are ordinary keys.
    #[test]
    fn keys_are_opaque() {
        for key in [
            "../../etc/passwd",
            "/",
            "//",
            "a\0b",
            "a\r\nb",
            ".",
            "a/",
            "%2e%2e",
        ] {
            assert_eq!(ObjectKey::new(key).unwrap().as_str(), key);
        }
    }
}
