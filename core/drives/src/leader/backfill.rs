//! Starts packing in each shard, and queues the runs that were stored before that. Also starts each
//! group's record of who places fragments.
//!
//! Always true: a shard counts as backfilled only after one view of all its rows had no run that is
//! neither loose nor packed. A reference can move between rows, so several views would not prove it.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use minikv_base::env::task;
use minikv_base::ids::VShard;
use minikv_base::jobs::JobProgress;
use minikv_base::types::KvError;
use minikv_base::types::content::Content;
use minikv_cluster::group::Group;
use minikv_proto::entry::{Backfill, Nothing, change_packs::Change};
use minikv_proto::packs::{RecordPlacers, command::What};
use minikv_state::command;
use minikv_state::packs::MAX_BACKFILLED;
use minikv_state::{keys, read};
use minikv_storage::engine::{EngineError, View, unreadable};

use super::Packer;
use crate::node::{change_packs, commit};

/// The most rows that are scanned without yielding.
const MAX_ROWS: usize = 4096;
/// Shards of one group that are scanned at once, so that their entries share fsyncs.
const CONCURRENT_SHARDS: usize = 8;

impl Packer {
    pub(crate) async fn backfill(&self) -> Result<JobProgress, KvError> {
        let groups = self.node.led_groups();
        let results = join_all(groups.iter().map(|group| async {
            Self::record_placers(group).await?;
            backfill_some(group).await
        }));
        let results = results.await;
        if results.iter().any(|result| matches!(result, Ok(true))) {
            self.wake.pack.notify_one();
            return Ok(JobProgress::Busy);
        }
        results
            .into_iter()
            .try_for_each(|result| result.map(drop))?;
        Ok(JobProgress::Idle)
    }

    async fn record_placers(group: &Group) -> Result<(), KvError> {
        if !read::records_placers(&*group.replica.view()).map_err(unreadable)? {
            commit(group, command::pack(What::RecordPlacers(RecordPlacers {}))).await?;
        }
        Ok(())
    }
}

/// The shards of a group that are not backfilled yet.
pub(super) fn unfinished_shards(view: &dyn View) -> Result<Vec<VShard>, EngineError> {
    let mut unfinished = Vec::new();
    for owned in read::vshards(view)? {
        if !read::packing(view, owned.vshard)?.is_some_and(|packing| packing.backfilled) {
            unfinished.push(owned.vshard);
        }
    }
    Ok(unfinished)
}

/// Returns whether there was work.
async fn backfill_some(group: &Group) -> Result<bool, KvError> {
    let unfinished = unfinished_shards(&*group.replica.view()).map_err(unreadable)?;
    let passes = unfinished
        .iter()
        .take(CONCURRENT_SHARDS)
        .map(|vshard| pass(group, *vshard));
    Ok(!try_join_all(passes).await?.is_empty())
}

async fn pass(group: &Group, vshard: VShard) -> Result<(), KvError> {
    if read::packing(&*group.replica.view(), vshard)
        .map_err(unreadable)?
        .is_none()
    {
        change_packs(group, vshard, None, Change::StartPacking(Nothing {})).await?;
    }
    let view: Arc<dyn View> = group.read().await?.into();
    let (mut next, mut complete) = (Some(keys::object_rows(vshard).from), true);
    while let Some(from) = next {
        let view = view.clone();
        let page = task::blocking(move || unqueued(&*view, vshard, from)).await;
        let (rows, rest) = page.map_err(unreadable)?;
        next = rest;
        if !rows.is_empty() {
            complete = false;
            change_packs(
                group,
                vshard,
                None,
                Change::Backfill(Backfill { rows, complete }),
            )
            .await?;
        }
        task::yield_now().await;
    }
    if complete {
        let rows = Vec::new();
        change_packs(
            group,
            vshard,
            None,
            Change::Backfill(Backfill { rows, complete }),
        )
        .await?;
    }
    Ok(())
}

/// The next rows whose run is neither loose nor packed, and where to continue.
fn unqueued(
    view: &dyn View,
    vshard: VShard,
    from: Bytes,
) -> Result<(Vec<Bytes>, Option<Bytes>), EngineError> {
    let mut rows = Vec::new();
    for (scanned, found) in view.scan(&from, &keys::object_rows(vshard).to).enumerate() {
        let (key, row) = found?;
        if let Some(Content::Chunks(run)) = read::final_content_of_row(&key, row)?
            && !read::is_loose(view, &run)?
            && read::extent(view, vshard, run.stage)?.is_none()
        {
            rows.push(key.clone());
        }
        if rows.len() == MAX_BACKFILLED || scanned + 1 == MAX_ROWS {
            return Ok((rows, Some(keys::just_after(&key))));
        }
    }
    Ok((rows, None))
}
