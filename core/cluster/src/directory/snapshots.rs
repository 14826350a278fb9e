//! Lists, deletes and schedules bucket snapshots in group 0.
//!
//! Always true: cuts are dropped only after the deletion of their record is committed.
//!
//! Elsewhere: creating one (`snapshot_creation`), cuts that a deletion leaves behind
//! (`leader::bucket_snapshots`).

use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use minikv_base::ids::BucketId;
use minikv_base::types::KvError;
use minikv_proto::bucket_snapshot::{CutList, SetSchedule, SnapshotSchedule, command::What};
use minikv_state::apply_result::Done;
use minikv_state::bucket_snapshots::catalog::{BucketSnapshots, SnapshotError, is_valid_schedule};
use minikv_state::command::bucket_snapshot;
use minikv_storage::engine::EngineError;
use minikv_storage::log::WriteKind;

use super::identity::IdentityView;
use super::{Outcome, unexpected};
use crate::shard::router::Router;

impl IdentityView<'_> {
    pub fn bucket_snapshots(&self, bucket: BucketId) -> Result<BucketSnapshots, EngineError> {
        BucketSnapshots::read(self.view, bucket)
    }
}

impl Router {
    pub(crate) fn bucket_snapshots(
        &self,
        bucket: BucketId,
    ) -> BoxFuture<'_, Result<BucketSnapshots, KvError>> {
        Box::pin(async move {
            self.directory()?
                .query(|view| BucketSnapshots::read(view, bucket))
                .await
        })
    }

    pub(crate) async fn delete_snapshot(
        self: &Arc<Self>,
        bucket: BucketId,
        name: &str,
    ) -> Result<(), SnapshotError> {
        if self.bucket_snapshots(bucket).await?.by_name(name).is_none() {
            return Err(SnapshotError::NotFound);
        }
        let groups = self.data_groups()?;
        let delete = bucket_snapshot(bucket, What::Delete(name.to_owned()));
        let ids = match self.directory_command(delete, WriteKind::Releasing).await? {
            Outcome::Done(Done::Number(id)) => vec![id],
            other => return Err(unexpected(&other).into()),
        };
        let drop_cuts = bucket_snapshot(bucket, What::DropCuts(CutList { ids }));
        let results = join_all(
            groups
                .iter()
                .map(|group| group.propose_idempotent(drop_cuts.clone())),
        )
        .await;
        for error in results.into_iter().filter_map(Result::err) {
            tracing::debug!(%error, "could not drop the cuts of a snapshot; leaving them to the sweeper");
        }
        Ok(())
    }

    pub(crate) async fn set_snapshot_schedule(
        self: &Arc<Self>,
        bucket: BucketId,
        schedule: Option<SnapshotSchedule>,
    ) -> Result<(), SnapshotError> {
        if !schedule.iter().all(is_valid_schedule) {
            return Err(SnapshotError::InvalidSchedule);
        }
        if self.bucket_snapshots(bucket).await?.schedule == schedule {
            return Ok(());
        }
        let set = bucket_snapshot(bucket, What::SetSchedule(SetSchedule { schedule }));
        self.directory_command(set, WriteKind::Releasing).await?;
        Ok(())
    }
}
