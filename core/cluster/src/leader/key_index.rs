//! Builds the key index of groups that predate it, once the cluster version allows that.
//!
//! Always true: the build never raises the cluster version, and it pauses while the disk is nearly
//! full. Listings work without the index.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::jobs::JobProgress;
use minikv_base::types::KvError;
use minikv_state::apply_result::{ApplyResult, Done};
use minikv_state::cluster_version::KEY_INDEX;
use minikv_state::command;
use minikv_state::key_index;
use minikv_storage::engine::unreadable;
use minikv_storage::log::WriteKind;

use crate::group::Group;
use crate::shard::router::Router;

pub const INTERVAL: Duration = Duration::from_secs(5);
/// Between two entries of a group, so that clients keep most of the node.
const PAUSE: Duration = Duration::from_millis(50);

/// Commits one step in each unfinished group that this node leads.
pub async fn round(router: &Router) -> Result<JobProgress, KvError> {
    if router.cluster_cache.version() < KEY_INDEX {
        return Ok(JobProgress::Idle);
    }
    let may_build = |group: &Arc<Group>| {
        group.leads()
            && !group.has_unreadable_rows()
            && group.check_room(WriteKind::Ordinary).is_ok()
    };
    let groups: Vec<_> = router.groups.data().filter(may_build).collect();
    let mut progress = JobProgress::Idle;
    for has_more in join_all(groups.iter().map(|group| step(group))).await {
        if has_more? {
            progress = JobProgress::Busy;
        }
    }
    if progress == JobProgress::Busy {
        clock::sleep(PAUSE).await;
    }
    Ok(progress)
}

/// Returns whether keys remain. The cluster version must allow the index.
pub async fn step(group: &Group) -> Result<bool, KvError> {
    if key_index::is_complete(&*group.replica.view()).map_err(unreadable)? {
        return Ok(false);
    }
    match group.propose_idempotent(command::build_key_index()).await? {
        ApplyResult::Done(Done::More(has_more)) => Ok(has_more),
        other => Err(KvError::Unavailable(format!("{}: {other}", group.id))),
    }
}
