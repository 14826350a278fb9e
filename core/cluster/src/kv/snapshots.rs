//! The API of bucket snapshots.
//!
//! To read one, open it, list the bucket's versions, keep for each key the newest that it includes,
//! and confirm it after each page.
//!
//! Elsewhere: what a snapshot is (`state::bucket_snapshots`), who may use one (the gateway).

use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use minikv_base::ids::{BucketId, VShard};
use minikv_base::types::{KvError, Refusal, Version, VersionSelector};
use minikv_proto::bucket_snapshot::Cuts;
pub use minikv_proto::bucket_snapshot::{BucketSnapshot, SnapshotSchedule};
pub use minikv_state::bucket_snapshots::catalog::{
    BucketSnapshots, MAX_SNAPSHOTS, SnapshotError, is_valid_name, is_valid_schedule,
};
use minikv_state::bucket_snapshots::cuts::{self, VersionAt};
use minikv_storage::engine::View;

use super::Kv;
use crate::directory::snapshot_creation::NewSnapshot;
use crate::group::Group;
use crate::txn::resolver;

/// A snapshot with the cuts of all shards.
#[derive(Clone, Debug)]
pub struct SnapshotView {
    pub snapshot: BucketSnapshot,
    bucket: BucketId,
    /// Indexed by shard.
    cuts: Vec<u64>,
}

impl SnapshotView {
    /// Whether the version was written before the snapshot.
    pub fn includes(&self, version: &Version) -> bool {
        version.id.seq() <= self.cuts[usize::from(VShard::of(self.bucket, &version.key).0)]
    }
}

impl Kv {
    /// Without a name, the snapshot is named after the current time.
    pub fn create_snapshot<'a>(
        &'a self,
        bucket: BucketId,
        name: Option<&'a str>,
    ) -> BoxFuture<'a, Result<BucketSnapshot, SnapshotError>> {
        self.router().create_snapshot(
            bucket,
            name.map_or(NewSnapshot::Unnamed, NewSnapshot::Named),
        )
    }

    pub fn bucket_snapshots(
        &self,
        bucket: BucketId,
    ) -> BoxFuture<'_, Result<BucketSnapshots, KvError>> {
        self.router().bucket_snapshots(bucket)
    }

    /// Its versions lose their protection at once, or in an offline group at its next sweep.
    pub fn delete_snapshot<'a>(
        &'a self,
        bucket: BucketId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), SnapshotError>> {
        Box::pin(self.router().delete_snapshot(bucket, name))
    }

    /// `None` removes the schedule, and keeps its snapshots.
    pub fn set_snapshot_schedule(
        &self,
        bucket: BucketId,
        schedule: Option<SnapshotSchedule>,
    ) -> BoxFuture<'_, Result<(), SnapshotError>> {
        Box::pin(self.router().set_snapshot_schedule(bucket, schedule))
    }

    pub fn open_snapshot<'a>(
        &'a self,
        bucket: BucketId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<SnapshotView, SnapshotError>> {
        Box::pin(async move {
            let known = self.bucket_snapshots(bucket).await?;
            let snapshot = known.by_name(name).ok_or(SnapshotError::NotFound)?.clone();
            let cuts = self.all_cuts(bucket, snapshot.id).await?;
            Ok(SnapshotView {
                snapshot,
                bucket,
                cuts,
            })
        })
    }

    /// Succeeds if the snapshot has protected its versions ever since it was opened.
    pub fn confirm_snapshot<'a>(
        &'a self,
        view: &'a SnapshotView,
    ) -> BoxFuture<'a, Result<(), SnapshotError>> {
        Box::pin(async move { self.all_cuts(view.bucket, view.snapshot.id).await.map(drop) })
    }

    /// The name of a snapshot that protects this version.
    pub fn snapshot_showing<'a>(
        &'a self,
        bucket: BucketId,
        key: &'a Bytes,
        which: &'a VersionSelector,
    ) -> BoxFuture<'a, Result<Option<String>, KvError>> {
        Box::pin(async move {
            let known = self.bucket_snapshots(bucket).await?;
            if known.snapshots.is_empty() {
                return Ok(None);
            }
            let state = self
                .router()
                .bucket_by_id(bucket)
                .await?
                .ok_or(Refusal::NoSuchBucket)?;
            let Some(found) = self.head(&state, key, which).await? else {
                return Ok(None);
            };
            let version = VersionAt {
                bucket,
                key,
                seq: found.id.seq(),
                is_delete_marker: found.is_delete_marker,
            };
            let look = |view: &dyn View| {
                let mut ids = cuts::ids(view, bucket)?;
                ids.retain(|id| known.by_id(*id).is_some());
                cuts::protecting_snapshot(view, &ids, &version)
            };
            let id = self.router().route(bucket, key)?.group.query(look).await?;
            Ok(id.and_then(|id| Some(known.by_id(id)?.name.clone())))
        })
    }

    async fn all_cuts(&self, bucket: BucketId, id: u64) -> Result<Vec<u64>, SnapshotError> {
        let groups = self.router().data_groups()?.into_iter();
        let found = try_join_all(groups.map(|group| self.cuts_in(group, bucket, id))).await?;
        // Read last, so that a concurrent deletion is not reported as a loss.
        if self.bucket_snapshots(bucket).await?.by_id(id).is_none() {
            return Err(SnapshotError::NotFound);
        }
        let cut_of = |vshard| {
            found
                .iter()
                .flatten()
                .find_map(|cuts| cuts::of_shard(cuts, VShard(vshard)))
        };
        (0..=u8::MAX)
            .map(|vshard| cut_of(vshard).ok_or(SnapshotError::Incomplete))
            .collect()
    }

    async fn cuts_in(
        &self,
        group: Arc<Group>,
        bucket: BucketId,
        id: u64,
    ) -> Result<Option<Cuts>, KvError> {
        let look = |view: &dyn View| {
            Ok((
                cuts::of_snapshot(view, bucket, id)?,
                cuts::closed_by(view, bucket)?,
            ))
        };
        match group.query(look).await? {
            // The commit may not have reached this group yet.
            (None, Some(txn)) => {
                resolver::resolve_after_wait(self.router(), &group, &txn).await?;
                Ok(group.query(look).await?.0)
            }
            (cuts, _) => Ok(cuts),
        }
    }
}
