//! Commits the version deletes of one call with few entries.
//!
//! Always true: a delete gets a final result from its shared entry, or had no effect there and is
//! proposed by itself. Every delete therefore has the result that it would have alone.
//!
//! Elsewhere: the rules (`minikv_state::delete`), deletes of keys (`write_batch`).

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use minikv_base::env::task;
use minikv_base::ids::GroupId;
use minikv_base::types::{Bucket, Conditions, Deleted, KvError, VersionSelector};
use minikv_proto::entry::{self as wire, delete_version::Version};
use minikv_state::apply_result::{ApplyResult, Done};
use minikv_state::cluster_version::ClusterVersion;
use minikv_state::delete::MAX_DELETED;
use minikv_state::entry::{self, Body};
use minikv_storage::log::WriteKind;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::objects::unexpected;
use super::plan::CommandPlan;
use super::{Kv, WriteBatch};
use crate::group::Group;

/// `Ok(None)` if the delete had no effect, and must be proposed by itself.
type SharedDelete = Result<Option<Deleted>, KvError>;

/// For each group, the deletes that wait for an entry.
#[derive(Default)]
pub(super) struct QueuedDeletes(Mutex<BTreeMap<GroupId, Queue>>);

#[derive(Default)]
struct Queue {
    deletes: Vec<wire::DeleteVersion>,
    results: Vec<oneshot::Sender<SharedDelete>>,
}

impl WriteBatch {
    /// Like `Kv::delete_with_bypass`. Deletes that name a version share entries.
    pub fn delete_with_bypass<'a>(
        &'a self,
        kv: &'a Kv,
        bucket: &'a Bucket,
        key: Bytes,
        which: VersionSelector,
        conditions: Conditions,
        bypass_governance: bool,
    ) -> BoxFuture<'a, Result<Deleted, KvError>> {
        Box::pin(async move {
            if let Some(version) = self.shared_version(kv, bucket, &key, &which).await? {
                let route = kv.router().route(bucket.id, &key)?;
                let delete = wire::DeleteVersion {
                    target: Some(wire::Target {
                        origin: kv.origin(),
                        ..route.target(bucket, &key)
                    }),
                    conditions: entry::conditions(&conditions),
                    version: Some(version),
                    bypass_governance,
                };
                if let Some(deleted) = self.version_deletes.join(&route.group, delete).await? {
                    return Ok(deleted);
                }
            }
            let _permit = self.separate.acquire().await;
            Box::pin(kv.delete_with_bypass(bucket, key, which, conditions, bypass_governance)).await
        })
    }

    /// The version as an entry names it, if its delete can share one.
    async fn shared_version(
        &self,
        kv: &Kv,
        bucket: &Bucket,
        key: &Bytes,
        which: &VersionSelector,
    ) -> Result<Option<Version>, KvError> {
        let id = match which {
            VersionSelector::Current => return Ok(None),
            _ if !kv.router().has_version(ClusterVersion::V20) => return Ok(None),
            VersionSelector::Null => return Ok(Some(Version::Null(true))),
            VersionSelector::Id(id) => *id,
        };
        if let Some(seq) = id.open(kv.router().route(bucket.id, key)?.vshard) {
            return Ok(Some(Version::Seq(seq)));
        }
        // The ID of an imported version takes a read.
        let _permit = self.separate.acquire().await;
        let seq = CommandPlan::new(kv, bucket, key)?.seq_of(id).await?;
        Ok(seq.map(Version::Seq))
    }
}

impl QueuedDeletes {
    /// The first delete in a group's queue proposes all of them.
    async fn join(&self, group: &Group, delete: wire::DeleteVersion) -> SharedDelete {
        let (sender, result) = oneshot::channel();
        let is_first = {
            let mut queues = self.0.lock();
            let queue = queues.entry(group.id).or_default();
            queue.deletes.push(delete);
            queue.results.push(sender);
            queue.results.len() == 1
        };
        if is_first {
            // Let the call's other deletes join.
            task::yield_now().await;
            let queue = self.0.lock().remove(&group.id).unwrap_or_default();
            queue.propose(group).await;
        }
        let canceled = |_| Err(KvError::Unknown("the delete was canceled".to_owned()));
        result.await.unwrap_or_else(canceled)
    }
}

impl Queue {
    async fn propose(self, group: &Group) {
        let (mut deletes, mut entries) = (self.deletes.into_iter(), Vec::new());
        while deletes.len() > 0 {
            let items = deletes.by_ref().take(MAX_DELETED).collect();
            let body = Body::DeleteVersions(wire::DeleteVersions { items });
            entries.push(group.propose(body, &[], WriteKind::Releasing));
        }
        let results = join_all(entries).await;
        for (number, sender) in self.results.into_iter().enumerate() {
            let result = result_of_item(&results[number / MAX_DELETED], number % MAX_DELETED);
            // That delete may have been canceled.
            let _ = sender.send(result);
        }
    }
}

fn result_of_item(entry: &Result<ApplyResult, KvError>, number: usize) -> SharedDelete {
    match entry {
        Ok(ApplyResult::Done(Done::Each(results))) if number < results.len() => {
            match &results[number] {
                ApplyResult::Done(Done::Deleted(deleted)) => Ok(Some(deleted.clone())),
                ApplyResult::Done(other) => Err(unexpected(other)),
                ApplyResult::Refused(refusal) => Err(refusal.clone().into()),
                ApplyResult::TryAgain(_) => Ok(None),
            }
        }
        Ok(ApplyResult::Done(other)) => Err(unexpected(other)),
        Ok(ApplyResult::Refused(_) | ApplyResult::TryAgain(_))
        | Err(KvError::Refused(_) | KvError::NoRoom(_)) => Ok(None),
        Err(error) => Err(error.clone()),
    }
}
