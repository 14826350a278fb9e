//! Packs the contents of given rows at once, for a node whose background jobs do not run.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::{TryStreamExt, stream};
use minikv_base::env::task::{Outputs, read_ahead_unordered};
use minikv_base::ids::VShard;
use minikv_base::types::KvError;
use minikv_proto::entry::{Backfill, Nothing, change_packs::Change};
use minikv_state::packs::MAX_BACKFILLED;
use minikv_state::read::{self, InlineRow};
use minikv_storage::engine::{EngineError, View, unreadable};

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
        read_ahead_unordered(
            stream::iter(shards),
            CONCURRENT_SHARDS,
            Outputs::try_collect::<()>,
        )
        .await?;
        for group in self.node.led_groups() {
            while self.release_in(&group, true).await? {}
        }
        Ok(())
    }

    async fn pack_rows_of(&self, vshard: VShard, mut keys: Vec<Bytes>) -> Result<(), KvError> {
        let group = self.node.group_of(vshard)?;
        change_packs(&group, vshard, None, Change::StartPacking(Nothing {})).await?;
        let inline = movable_rows(&*group.replica.view(), &keys, self.node.min_packed_len());
        let inline = inline.map_err(unreadable)?;
        self.pack_inline(&group, vshard, &inline, false).await?;
        let packed: BTreeSet<Bytes> = inline.into_iter().map(|row| row.key).collect();
        keys.retain(|key| !packed.contains(key));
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

fn movable_rows(
    view: &dyn View,
    keys: &[Bytes],
    min_len: u32,
) -> Result<Vec<InlineRow>, EngineError> {
    let mut movable = Vec::new();
    for key in keys {
        if let Some(row) = view.get(key)? {
            movable.extend(read::movable_inline(view, (key.clone(), row), min_len)?);
        }
    }
    Ok(movable)
}
