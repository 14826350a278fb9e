//! Counts the keys of all users in one scan, for exports, and for long lists of users while the index
//! of keys is missing.
//!
//! The result takes 8 bytes per key, and is kept for the following pages.
//!
//! Always true: a list gets counts that are no older than its first page, on any node.

use std::sync::Arc;

use minikv_cluster::kv::{IndexTerm, KvError, ListWindow};

use super::{Identities, rows};
use crate::tenancy::paging::TableReader;

#[derive(Default)]
pub struct KeyCounts {
    /// The identity revision before the scan. At 0, there are no keys.
    revision: u64,
    /// The hash of each key's user ID, sorted. Clients cannot choose those IDs.
    owners: Vec<IndexTerm>,
}

fn hash(user_id: &str) -> IndexTerm {
    IndexTerm::new("id", user_id)
}

impl KeyCounts {
    pub fn get(&self, user_id: &str) -> usize {
        let user = hash(user_id);
        self.owners.partition_point(|owner| *owner <= user)
            - self.owners.partition_point(|owner| *owner < user)
    }
}

impl Identities {
    /// Counts that include every change up to this identity revision.
    pub async fn key_counts(&self, revision: u64) -> Result<Arc<KeyCounts>, KvError> {
        let (kv, mut cached) = (&self.kv, self.key_counts.lock().await);
        if cached.revision < revision {
            let revision = kv.identities(|view| view.revision()).await?;
            let (mut owners, mut reader) = (Vec::new(), TableReader::new(kv, ListWindow::FIRST));
            while let Some(keys) = reader.read(rows::key_page).await? {
                owners.extend(keys.iter().map(|(_, key)| hash(&key.user_id)));
            }
            owners.sort_unstable();
            *cached = Arc::new(KeyCounts { revision, owners });
        }
        Ok(cached.clone())
    }
}
