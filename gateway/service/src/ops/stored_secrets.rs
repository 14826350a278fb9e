//! Makes the secrets that were stored before a KMS protected the key ring readable without the KMS.
//!
//! Always true: a row is replaced only if it has not changed since it was read, and it decrypts to
//! the same secret before and after. Several nodes may therefore do this at once, and stop anywhere.

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_cluster::kv::{IdentityChange, IdentityView, Kv, KvError, SharedTable};
use minikv_model::object::encryption::ring::KeyRing;

use crate::tenancy::identity::rows::KINDS_WITH_SECRETS;
use crate::tenancy::identity::sealed::delegate_row;
use crate::tenancy::paging::TableReader;

/// Returns the number of rows that depended on a master key.
pub fn delegate_all<'a>(kv: &'a Kv, ring: &'a KeyRing) -> BoxFuture<'a, Result<usize, KvError>> {
    Box::pin(async move {
        let mut found = 0;
        for kind in KINDS_WITH_SECRETS {
            let mut reader = TableReader::unlimited(kv);
            while let Some(rows) = reader
                .read(|view, window| view.kind_page(kind, window))
                .await?
            {
                for (name, row) in rows {
                    if delegate_row(&row, ring).is_some() {
                        found += 1;
                        delegate_identity(kv, ring, [&[kind], &name[..]].concat().into()).await?;
                    }
                }
            }
        }
        for table in [SharedTable::Targets, SharedTable::Sites] {
            for (key, _) in kv.shared_rows(table).await? {
                if let Some(row) = kv.shared_row(table, &key).await?
                    && let Some(new) = delegate_row(&row.value, ring)
                {
                    // The caller repeats until nothing is found, which covers a lost race.
                    found += 1;
                    kv.put_shared_row(table, key, row.revision, Some(new))
                        .await?;
                }
            }
        }
        Ok(found)
    })
}

async fn delegate_identity(kv: &Kv, ring: &KeyRing, key: Bytes) -> Result<(), KvError> {
    let plan = |view: &IdentityView<'_>| {
        let change = match view.get(&key)?.and_then(|row| delegate_row(&row, ring)) {
            Some(row) => IdentityChange::Put(key.clone(), row),
            None => IdentityChange::Nothing,
        };
        Ok(Ok((change, ())))
    };
    kv.change_identity(plan).await
}
