//! `users.toml` in the data directory: the owner IDs of the users that were configured at the last
//! start.
//!
//! It contains no secrets. If it is missing or damaged, the server still starts, but cannot detect
//! that a user would lose buckets.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use minikv_base::env::disk::DiskPath;
use minikv_config::User;
use serde::{Deserialize, Serialize};

use crate::atomic_file;

const HEAD: &str = "\
# Under which ids the [[users]] of the last start own their buckets. The server writes this file; changes here have no effect
# on the users themselves.
";

/// The known users, keyed by access key.
pub type All = BTreeMap<String, KnownUser>;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct KnownUser {
    pub id: String,
    pub tenant: String,
}

impl KnownUser {
    pub fn of(user: &User) -> KnownUser {
        KnownUser {
            id: user.owner_id(),
            tenant: user.tenant_name(),
        }
    }
}

pub fn path(data_dir: &Path) -> PathBuf {
    data_dir.join("users.toml")
}

pub fn read(path: impl Into<DiskPath>) -> io::Result<All> {
    let path = path.into();
    let text = match path.read() {
        Ok(text) => text,
        Err(cause) if cause.kind() == io::ErrorKind::NotFound => return Ok(All::new()),
        Err(cause) => return Err(cause),
    };
    Ok(toml::from_slice(&text).unwrap_or_else(|cause| {
        let (path, cause) = (path.display(), cause.message());
        tracing::warn!(%path, cause, "the list of earlier users is damaged and will be rewritten");
        All::new()
    }))
}

/// Writes the file if its content has changed.
pub fn write(path: impl Into<DiskPath>, all: &All) -> io::Result<()> {
    let path = path.into();
    if read(&path)? == *all {
        return Ok(());
    }
    let text = toml::to_string(all).map_err(io::Error::other)?;
    atomic_file::write(path, format!("{HEAD}\n{text}").as_bytes(), 0o600)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn users_are_remembered_by_access_key() {
        let dir = tempfile::tempdir().unwrap();
        let path = path(dir.path());
        assert!(read(&path).unwrap().is_empty());
        write(&path, &All::new()).unwrap();
        assert!(!path.exists(), "without users there is no file");
        let known = KnownUser {
            id: "a".into(),
            tenant: "t".into(),
        };
        let all = All::from([("KEY.with@signs".to_owned(), known)]);
        write(&path, &all).unwrap();
        assert_eq!(read(&path).unwrap(), all);
        std::fs::write(&path, b"damaged \xff").unwrap();
        write(&path, &all).unwrap();
        assert_eq!(read(&path).unwrap(), all);
    }
}
