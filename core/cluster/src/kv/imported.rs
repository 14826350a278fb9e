//! Writes and lookups of versions that keep their ID and time from another store.
//!
//! Elsewhere: the rules (`minikv_state::preserved`).

use std::sync::Arc;

use futures::future::{BoxFuture, try_join_all};
use minikv_base::ids::{BucketId, VersionId};
use minikv_base::types::KvError;
use minikv_base::types::preserved::Preserved;
use minikv_state::preserved::{history_start, seq_of_alias};

use super::Kv;
use super::plan::CommandPlan;

impl Kv {
    /// Returns a handle whose new versions and delete markers get this ID, time and ETag.
    pub fn preserving(self, preserved: Preserved) -> Kv {
        let preserved = Some(Arc::new(preserved));
        Kv { preserved, ..self }
    }

    /// The earliest time that an import has preserved in a bucket.
    pub fn history_start(&self, bucket: BucketId) -> BoxFuture<'_, Result<Option<u64>, KvError>> {
        Box::pin(async move {
            let groups = self.router().data_groups()?;
            let mut reads = Vec::new();
            for group in &groups {
                reads.push(group.query(move |view| history_start(view, bucket)));
            }
            Ok(try_join_all(reads).await?.into_iter().flatten().min())
        })
    }
}

impl CommandPlan<'_> {
    /// The sequence by which a command names this version. `None` if it cannot exist.
    pub(super) async fn seq_of(&self, id: VersionId) -> Result<Option<u64>, KvError> {
        if let Some(seq) = id.open(self.route.vshard) {
            return Ok(Some(seq));
        }
        let (bucket, key) = (self.bucket.id, self.key);
        Box::pin(
            self.route
                .group
                .query(|view| seq_of_alias(view, bucket, key, id)),
        )
        .await
    }
}
