//! Maintains the row of `state::group_time`: ends the untrusted period once time is trusted. If a single
//! node proves to have started with a clock that was behind, that period begins at its start. If a trusted
//! time is far before the floor, writes age from the floor.
//!
//! Always true: the rows of an idle group are not read again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::jobs::{Job, JobError};
use minikv_base::types::KvError;
use minikv_state::apply_result::ApplyResult;
use minikv_state::entry::Body;
use minikv_state::group_time::UntrustedPeriods;
use minikv_storage::engine::unreadable;

use crate::group::Group;
use crate::group::cluster_cache::ClusterCache;
use crate::shard::router::Router;

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until dropped.
pub async fn run(router: Arc<Router>, job: Job) {
    let cache = &router.cluster_cache;
    let mut updated = BTreeMap::new();
    loop {
        let mut result = Ok(());
        for group in router.groups.data() {
            let now_ms = group.trusted_ms();
            let is_behind = now_ms.map(|now_ms| cache.clock().floor_far_after(now_ms).is_some());
            let state = (group.replica.applied(), is_behind);
            if (updated.get(&group.id) == Some(&state) && group.unrecorded_since_ms().is_none())
                || !group.leads()
                || group.has_unreadable_rows()
            {
                continue;
            }
            match update(&group, cache, now_ms).await {
                Ok(()) => _ = updated.insert(group.id, state),
                Err(error) => result = Err(JobError::from(error)),
            }
        }
        job.report(result);
        clock::next_poll(INTERVAL).await;
    }
}

async fn update(group: &Group, cache: &ClusterCache, now_ms: Option<u64>) -> Result<(), KvError> {
    let periods = UntrustedPeriods::read(&*group.replica.view()).map_err(unreadable)?;
    if let Some(since_ms) = group.unrecorded_since_ms() {
        match periods.open(since_ms) {
            None => group.note_start_recorded(),
            open => commit(group, open).await?,
        }
    } else if periods.are_recorded() {
        let close = |now_ms| periods.close(now_ms, cache.clock().floor_far_after(now_ms));
        commit(group, now_ms.and_then(close)).await?;
    }
    Ok(())
}

/// Creates the row, unless it exists.
pub async fn enable(group: &Group) -> Result<(), KvError> {
    let periods = UntrustedPeriods::read(&*group.replica.view()).map_err(unreadable)?;
    commit(group, periods.create()).await
}

async fn commit(group: &Group, body: Option<Body>) -> Result<(), KvError> {
    let Some(body) = body else { return Ok(()) };
    match group.propose_idempotent(body).await? {
        ApplyResult::Refused(refusal) => Err(refusal.into()),
        // If the row has changed in the meantime, the next round reads it again.
        ApplyResult::Done(_) | ApplyResult::TryAgain(_) => Ok(()),
    }
}
