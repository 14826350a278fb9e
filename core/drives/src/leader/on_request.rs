//! Packs the runs of given rows at once, for a node whose background jobs do not run.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use minikv_base::ids::VShard;
use minikv_base::types::KvError;
use minikv_proto::entry::{Backfill, Nothing, change_packs::Change};
use minikv_state::packs::MAX_BACKFILLED;

use super::Packer;
use super::pack_loose::PackUrgency;
use crate::node::change_packs;

/// Small packs mostly wait for fsyncs.
const CONCURRENT_SHARDS: usize = 8;

impl Packer {
    /// Returns when the frames are released.
    pub(crate) async fn pack_rows(
        &self,
        rows: BTreeMap<VShard, Vec<Bytes>>,
    ) -> Result<(), KvError> {
        let shards = rows.into_iter();
        let shards: Vec<_> = shards
            .map(|(vshard, keys)| self.pack_rows_of(vshard, keys))
            .collect();
        let packed = stream::iter(shards).buffer_unordered(CONCURRENT_SHARDS);
        packed.try_collect::<()>().await?;
        for group in self.node.led_groups() {
            while self.release_in(&group, true).await? {}
        }
        Ok(())
    }

    async fn pack_rows_of(&self, vshard: VShard, keys: Vec<Bytes>) -> Result<(), KvError> {
        let group = self.node.group_of(vshard)?;
        change_packs(&group, vshard, None, Change::StartPacking(Nothing {})).await?;
        for rows in keys.chunks(MAX_BACKFILLED) {
            let backfill = Backfill {
                rows: rows.to_vec(),
                complete: false,
            };
            change_packs(&group, vshard, None, Change::Backfill(backfill)).await?;
        }
        while self
            .pack_shard(group.clone(), vshard, PackUrgency::Normal)
            .await?
        {}
        Ok(())
    }
}
