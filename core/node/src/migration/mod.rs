//! Brings a store of an older release to cluster version 19 (`ClusterVersion::OLDEST`), which release
//! 0.6 can still open.
//!
//! | Step | Who | When |
//! |---|---|---|
//! | Check that no peer is running below that version (`peers`) | each node | before it changes anything |
//! | Raise the format of the `identity` file | each node | before it writes or receives an entry |
//! | Commit the version | the leader of group 0 | in the background |
//! | Upgrade the change feed, create the time row, build the key index | each group's leader | in the background |
//!
//! After the second step, no older release can read what the node writes, so it uses every feature. A
//! node that was down takes the same steps when it returns. If it returns with an older release, it is
//! kept out (`boot::builds`).
//!
//! Always true:
//! * every step checks whether it is done, so a crash, a restore or a promotion can come at any point;
//! * no request waits for the background steps. They need only a majority, and pause while a disk is
//!   nearly full or a group is damaged;
//! * rows change only through the log;
//! * `initial` is never changed, because it decides what old policies mean and whether snapshots
//!   include the master keys.

mod peers;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::env::disk::Disk;
use minikv_base::ids::GroupId;
use minikv_base::jobs::JobProgress;
use minikv_base::types::KvError;
use minikv_cluster::group::Group;
use minikv_cluster::kv::changes::upgrade_feed;
use minikv_cluster::leader::group_time;
use minikv_proto::row;
use minikv_state::apply_result::{ApplyResult, Done};
use minikv_state::cluster_version::ClusterVersion;
use minikv_state::{command, key_index};
use minikv_storage::engine::unreadable;
use minikv_storage::log::WriteKind;

pub(crate) use self::peers::{NO_BOOT, check_directory, check_peers};
use crate::boot::identity;
use crate::cluster::hosting::GroupHost;
use crate::cluster::upgrade;
use crate::{NodeOptions, StartError};

pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
/// Between two entries of a group's key index, so that clients keep most of the node.
const PAUSE: Duration = Duration::from_millis(50);

pub(crate) async fn lock_out_older_releases(
    disk: &dyn Disk,
    options: &NodeOptions,
) -> Result<(), StartError> {
    identity::raise_format(disk, &options.data_dir, options.oldest_version()).await
}

/// Takes the next steps in the groups that this node leads.
pub(crate) async fn round(host: &Arc<GroupHost>) -> Result<JobProgress, KvError> {
    // Tests create old stores with an older build, and a command that reads a stopped node keeps its
    // changes in memory.
    let options = &host.options;
    if options.newest_version < ClusterVersion::OLDEST || options.drives.read_only.is_some() {
        return Ok(JobProgress::Idle);
    }
    let may_change = |group: &Arc<Group>| {
        group.leads()
            && !group.has_unreadable_rows()
            && group.check_room(WriteKind::Ordinary).is_ok()
    };
    // Until the cluster is founded, its founder creates these rows and sets the version.
    if host.peers.is_some()
        && host
            .router
            .cluster_cache
            .with(|known| known.data_groups == 0)
    {
        return Ok(JobProgress::Idle);
    }
    let groups: Vec<_> = host.router.groups.all().filter(may_change).collect();
    let steps = groups.iter().map(|group| async move {
        if group.id == GroupId::DIRECTORY {
            commit_version(host).await.map(|()| false)
        } else {
            migrate_group(group).await
        }
    });
    let has_more: Result<Vec<bool>, KvError> = join_all(steps).await.into_iter().collect();
    if !has_more?.contains(&true) {
        return Ok(JobProgress::Idle);
    }
    clock::sleep(PAUSE).await;
    Ok(JobProgress::Busy)
}

async fn commit_version(host: &Arc<GroupHost>) -> Result<(), KvError> {
    let (cache, oldest) = (&host.router.cluster_cache, ClusterVersion::OLDEST);
    if cache.version() >= oldest {
        return Ok(());
    }
    let (known, _) = upgrade::read(host).await?;
    cache.learn_version(known.version());
    if known.version() >= oldest {
        return Ok(());
    }
    let migrated = row::ClusterVersion {
        version: oldest.0,
        initial: known.row.initial,
        ..row::ClusterVersion::default()
    };
    // After a concurrent change, the next round tries again.
    if upgrade::write(host, migrated, known.revision).await? {
        tracing::info!(
            from = known.version().0,
            "migrated the store to cluster version {oldest}"
        );
        cache.learn_version(oldest);
    }
    Ok(())
}

/// Creates the rows that a data group of a new or older store lacks. Returns whether keys remain to be
/// indexed. Listings work without the index.
pub(crate) async fn migrate_group(group: &Group) -> Result<bool, KvError> {
    upgrade_feed(group).await?;
    group_time::enable(group).await?;
    if key_index::is_complete(&*group.replica.view()).map_err(unreadable)? {
        return Ok(false);
    }
    match group.propose_idempotent(command::build_key_index()).await? {
        ApplyResult::Done(Done::More(has_more)) => Ok(has_more),
        other => Err(KvError::Unavailable(format!("{}: {other}", group.id))),
    }
}
