//! Which buckets and shared rows have changed, for work that the leader of group 0 derives from them.
//!
//! Always true: after a linearizable read of group 0, the result covers every change that was
//! acknowledged before that read.

use std::collections::BTreeSet;

use bytes::Bytes;
use minikv_base::types::{KvError, SharedTable};
use minikv_state::keys;

use super::Kv;
use crate::directory::tables;

/// Rows of group 0 that were written or deleted.
pub struct DirectoryChanges(Vec<Bytes>);

impl DirectoryChanges {
    /// The names of the changed buckets.
    pub fn buckets(&self) -> BTreeSet<String> {
        self.names(&keys::directory_bucket(""))
    }

    /// The keys of the changed rows in a table.
    pub fn rows(&self, table: SharedTable) -> BTreeSet<String> {
        self.names(&keys::opaque(tables::number(table), b""))
    }

    fn names(&self, prefix: &[u8]) -> BTreeSet<String> {
        let names = self.0.iter().filter_map(|key| key.strip_prefix(prefix));
        names
            .map(|name| String::from_utf8_lossy(name).into_owned())
            .collect()
    }
}

impl Kv {
    /// Returns `led_directory`, and the changes since it had an earlier value. `None` means that
    /// anything may have changed.
    pub fn directory_changes(
        &self,
        since: Option<u64>,
    ) -> Result<(u64, Option<DirectoryChanges>), KvError> {
        let not_here = || KvError::Unavailable("another node leads group 0 now".to_owned());
        let applied = self.led_directory().ok_or_else(not_here)?;
        let directory = self.router().directory()?;
        let recent = directory.replica.recent_keys.lock();
        let keys = since.and_then(|since| recent.between(since, applied));
        Ok((applied, keys.map(DirectoryChanges)))
    }
}
