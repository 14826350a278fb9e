//! Determines which groups a starting node hosts, and starts them.
//!
//! Elsewhere: the order of startup, and what holds for damaged groups (`start`).

use std::sync::Arc;

use futures::future::join_all;
use minikv_base::ids::NodeId;
use minikv_cluster::group::registry::Registry;
use minikv_cluster::group::{Group, MemberStatus, damaged_log};

use super::boot::diverged;
use super::boot::identity::Identity;
use super::cluster::group_data;
use super::cluster::hosted_file::{HostedGroups, Hosting, LogEnd};
use super::storage::Storage;
use super::{Cluster, NodeOptions, StartError};

/// Returns the groups that this node hosts, and whether they are still its initial ones. Deletes
/// the remaining data of groups that are leaving.
pub(super) async fn hosted_groups(
    storage: &Storage,
    identity: &Identity,
    options: &NodeOptions,
) -> Result<(HostedGroups, bool), StartError> {
    let dir = &options.data_dir;
    let read = HostedGroups::read(&*storage.disk, dir).await?;
    let Some(mut listed) = read else {
        let first = match &options.cluster {
            Some(Cluster::Join(_)) => HostedGroups::default(),
            _ => HostedGroups::of_founder(identity.data_groups),
        };
        return Ok((first, true));
    };
    listed.check_logs(&*storage.disk, dir, |id| {
        let last = storage.log.log_state(id).last?;
        // A damaged log may show entries that were truncated.
        storage.log.group_damage(id).is_whole().then_some(LogEnd {
            term: last.term,
            index: last.index,
        })
    })?;
    let mut any_left = false;
    for (id, hosting) in &mut listed.0 {
        if let Hosting::Leaving { vote, acknowledged } = hosting {
            group_data::delete(storage, dir, *id, vote.clone()).await?;
            *hosting = Hosting::Left(*acknowledged);
            any_left = true;
        }
    }
    if any_left {
        let written = listed.write(&*storage.disk, dir).await;
        written.map_err(StartError::io("write hosted groups", dir))?;
    }
    Ok((listed, false))
}

/// Starts all groups. Returns how many entries they apply from the log.
pub(super) async fn start_groups(
    registry: &Registry,
    storage: &Storage,
    voters: &[NodeId],
) -> Result<u64, StartError> {
    let mut replayed = 0;
    for group in registry.all() {
        let last = storage
            .log
            .log_state(group.id)
            .last
            .map_or(0, |at| at.index);
        replayed += last.saturating_sub(group.replica.applied());
    }
    let groups: Vec<_> = registry.all().collect();
    let groups = groups.iter().map(|group| start_group(group, voters));
    let started: Result<Vec<()>, StartError> = join_all(groups).await.into_iter().collect();
    started?;
    tracing::debug!(
        replayed,
        scanned = storage.recovered.scanned,
        "groups started"
    );
    Ok(replayed)
}

/// Starts a group: it replays its log and elects itself, or participates with its peers. `voters`
/// is used only if the group has never had voters.
pub(super) async fn start_group(group: &Arc<Group>, voters: &[NodeId]) -> Result<(), StartError> {
    if diverged::is_stopped(group) {
        return Ok(());
    }
    if let Some(why) = damaged_log::reason_not_to_vote(group) {
        if group.peers.is_some() {
            // Nothing is replayed: the leader sends everything (`repair::member`).
            group.set_status(group.status_when_damaged(&why));
            return Ok(());
        }
        // Errors can be ignored: the status below depends on how far the replay got.
        let _ = damaged_log::apply_undamaged_entries(group).await;
        let stop = format!(
            "{why}; stop the server and run `minikv recover --group {}` to see what would be lost",
            group.id.0
        );
        group.set_status(group.status_when_damaged(&stop));
        return Ok(());
    }
    let raft = match group.start_raft().await {
        // The node's other groups serve while this replica is repaired.
        Err(error) if group.peers.is_some() => {
            group.set_status(group.status_when_damaged(error));
            return Ok(());
        }
        raft => raft.map_err(StartError::group(group.id))?,
    };
    if voters.first() == Some(&group.replica.node) {
        let formed = raft.initialize(voters).await;
        formed.map_err(StartError::group(group.id))?;
    }
    group.set_raft(Some(raft.clone()));
    if group.peers.is_some() {
        // The guards in `boot` read the voters, which Raft publishes before it handles a request.
        if let Err(error) = raft.members().await {
            tracing::warn!(group = %group.id, %error, "Raft stopped while it was starting");
        }
        // Do not wait for a leader here: that needs a quorum.
        group.set_status(MemberStatus::Serving {
            single_voter: false,
        });
        return Ok(());
    }
    let asked = raft.campaign().await;
    asked.map_err(StartError::group(group.id))?;
    if let Err(error) = raft.wait_until_leader(damaged_log::START_TIMEOUT).await {
        // An entry cannot be applied, for example because an SSTable is damaged. The group stays
        // readable.
        let why = group.replica.stop_reason();
        let why = why.unwrap_or_else(|| error.to_string());
        raft.stop().await;
        group.set_raft(None);
        group.set_status(group.status_when_damaged(&why));
        return Ok(());
    }
    let term = raft.status().term;
    group.memory.begin_term(term, group.replica.applied());
    group.set_status(MemberStatus::Serving {
        single_voter: raft.status().voters == 1,
    });
    Ok(())
}
