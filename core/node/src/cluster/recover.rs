//! Executes the plan from `lost_majority`: the survivors permanently reject the lost nodes, then
//! continue without them.
//!
//! ```text
//!   survivor 1, called by the operator         every survivor                            the node that takes over a group
//!   survey ───────────────────────────────────> reports its copies, and which lost nodes respond
//!   plan, confirmed by the operator
//!   continue without these nodes ─────────────> rejects them, durably
//!   take over group 0, then the others ──────────────────────────────────────────────────> appends the entry and the voters, campaigns
//! ```
//! Always true:
//! * the new incarnation is on every survivor's disk before any node campaigns under it;
//! * each attempt has its own incarnation, and a node acts only on its latest one. Messages from
//!   earlier attempts are ignored;
//! * a group that has a majority is never taken over, so the same command can be repeated after a
//!   crash at any point;
//! * no log entry is discarded: uncommitted entries become committed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::future::{join_all, try_join_all};
use minikv_base::env::{clock, task};
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::types::KvError;
use minikv_cluster::group::cluster_cache::ClusterState;
use minikv_cluster::group::command::Proposal;
use minikv_cluster::group::{Group, MemberStatus, damaged_log};
use minikv_cluster::raft::types::{decode_vote, entries_of_survivors, vote_in_unused_term};
use minikv_cluster::repair::member;
use minikv_cluster::replica::peers::PeerError;
use minikv_proto::entry as wire;
use minikv_proto::peer::{self, peer_request, reply};
use minikv_proto::row::{self, NodeState};
use minikv_state::apply_result::ApplyResult;
use minikv_state::entry::{self, Body};
use minikv_state::read;
use minikv_storage::log::EntryPart;

use super::drain_and_remove::change_state;
use super::hosting::GroupHost;
use super::lost_majority::{RecoveryPlan, RecoveryRefused, best_copies, is_majority, list, plan};
use super::unreadable::{self, COUNT_TIME, UnreadableObjects};
use super::{HostError, RecoveredGroup};
use crate::Node;
use crate::boot::exchange::BootExchange;
use crate::boot::recovered::Recovered;

/// The timeout for probing a lost node. A live node responds immediately.
const LOST_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The timeout for a survivor's response to a survey. The survivor first probes the lost nodes.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(4);
/// The time allowed for the other survivors of a group to vote, and for the first entry to be
/// committed.
const LEAD_TIMEOUT: Duration = Duration::from_secs(20);
const GO_ON_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How many entries at the end of a log to search for a command. Its timestamp shows how recent the
/// log is.
const LAST_ENTRIES: [u64; 3] = [1, 16, 256];

impl Node {
    /// Whether a recovery continued without this node, whose disks may then have writes that the cluster lacks.
    pub fn was_declared_lost(&self, node: u64) -> bool {
        let transport = self.transport.as_ref();
        transport.is_some_and(|transport| transport.boots().refuses(NodeId(node)))
    }

    /// Previews the effect of declaring these nodes lost. Changes nothing.
    pub fn plan_recovery<'a>(
        &'a self,
        lost: &'a [u64],
    ) -> BoxFuture<'a, Result<RecoveryPlan, RecoveryRefused>> {
        Box::pin(async move {
            let (mut plan, surveys) = plan_for(&self.host, lost).await?;
            let unreadable = count_unreadable(&self.host, &surveys).await;
            plan.unreadable =
                Some(unreadable).filter(|found| found.objects > 0 || found.is_partial);
            Ok(plan)
        })
    }

    /// All other known nodes, except those that were removed or declared lost.
    pub fn other_nodes(&self) -> Vec<u64> {
        let all = present(&self.host).into_iter();
        all.filter(|node| *node != self.id()).collect()
    }

    /// Permanently declares these nodes lost, provided that a fresh plan still has the
    /// `incarnation` returned by `plan_recovery`. Returns when the cluster is serving again.
    pub fn give_up_nodes<'a>(
        &'a self,
        lost: &'a [u64],
        incarnation: u64,
    ) -> BoxFuture<'a, Result<RecoveryPlan, RecoveryRefused>> {
        Box::pin(async move {
            let (host, lost) = (self.host.clone(), lost.to_vec());
            // Run in a separate task, so that it continues if the caller stops waiting.
            let done = task::spawn(async move {
                let _alone = host.recovering.lock().await;
                let (plan, _) = plan_for(&host, &lost).await?;
                if plan.incarnation != incarnation {
                    return Err(RecoveryRefused::Changed);
                }
                let carried_out = carry_out(&host, &plan).await;
                carried_out.map_err(|error| RecoveryRefused::Failed(error.to_string()))?;
                Ok(plan)
            });
            let done = done.await;
            done.unwrap_or_else(|error| Err(RecoveryRefused::Failed(error.to_string())))
        })
    }

    /// Makes this node the only member of each group of which it has a usable replica, and returns the
    /// other groups. The result is no working store, so the node's disk must be a copy in memory.
    pub fn take_over_own_groups(&self) -> BoxFuture<'_, Result<Vec<GroupId>, RecoveryRefused>> {
        Box::pin(async move {
            let (host, this) = (&self.host, self.id());
            let is_usable = |id: &GroupId| {
                let group = host.router.groups.find(*id);
                group.is_some_and(|group| trouble(&group).is_none())
            };
            let all = (0..=host.identity.data_groups).map(GroupId);
            let (usable, missing): (Vec<_>, Vec<_>) = all.partition(is_usable);
            let entry = wire::GiveUpNodes {
                members: vec![this],
                nodes: vec![this],
                ..wire::GiveUpNodes::default()
            };
            let failed = |error: HostError| RecoveryRefused::Failed(error.to_string());
            let recovered = Recovered {
                incarnation: boots(host).map_err(failed)?.recovered().incarnation + 1,
                survivors: [NodeId(this)].into(),
                next_node: u64::MAX,
            };
            let groups = usable.iter().map(|id| take_over_with(id.0, entry.clone()));
            let request = peer::GoOn {
                recovered: recovered.to_wire(),
                groups: groups.collect(),
            };
            go_on(host, request).await.map_err(failed)?;
            // Requests to an unusable replica would wait for a leader.
            missing.iter().for_each(|id| host.router.groups.remove(*id));
            Ok(missing)
        })
    }
}

fn boots(host: &GroupHost) -> Result<&Arc<BootExchange>, HostError> {
    let boots = host.boots.as_ref();
    boots.ok_or_else(|| HostError::NotRecovered("this node is not part of a cluster".to_owned()))
}

/// Known nodes that were neither removed nor declared lost.
fn present(host: &GroupHost) -> BTreeSet<u64> {
    let known = host.router.cluster_cache.known();
    let heard = host.boots.iter().flat_map(|boots| boots.known_nodes());
    let mut all: BTreeSet<NodeId> = known.present().chain(heard).collect();
    let recovered = host.boots.as_ref().map(|boots| boots.recovered());
    let recovered = recovered.unwrap_or_default();
    all.retain(|node| !known.is_gone(*node) && !recovered.refuses(*node));
    all.insert(host.identity.node);
    all.into_iter().map(|node| node.0).collect()
}

/// Surveys all nodes that are not listed as lost. Returns the plan, and their responses.
async fn plan_for(
    host: &Arc<GroupHost>,
    lost: &[u64],
) -> Result<(RecoveryPlan, BTreeMap<u64, peer::Surveyed>), RecoveryRefused> {
    let this = host.identity.node.0;
    let lost: BTreeSet<u64> = lost.iter().copied().collect();
    let mut said: BTreeMap<u64, peer::Surveyed> = BTreeMap::new();
    if host.identity.node.is_gateway() {
        return Err(RecoveryRefused::IsGateway);
    }
    if lost.contains(&this) {
        return Err(RecoveryRefused::AsksItself(this));
    }
    let request = peer::Survey {
        lost: lost.iter().copied().collect(),
        count: None,
    };
    said.insert(this, survey(host, request.clone()).await);
    loop {
        let known = said.values().flat_map(|survey| &survey.nodes).copied();
        let known: BTreeSet<u64> = known.collect();
        let ever = host.router.cluster_cache.known().nodes;
        // An earlier attempt may already have declared a listed node lost.
        let refused = |node: &u64| boots(host).is_ok_and(|boots| boots.refuses(NodeId(*node)));
        let is_known =
            |node: &u64| known.contains(node) || ever.contains_key(node) || refused(node);
        if let Some(node) = lost.iter().find(|node| !is_known(node)) {
            return Err(RecoveryRefused::NoSuchNode {
                node: *node,
                known: known.into_iter().collect(),
            });
        }
        let unasked = known
            .into_iter()
            .filter(|node| !lost.contains(node) && !said.contains_key(node));
        let asked = unasked.map(|node| {
            let answer = ask(
                host,
                node,
                peer_request::What::Survey(request.clone()),
                SURVEY_TIMEOUT,
            );
            async move { (node, answer.await) }
        });
        let answers = join_all(asked).await;
        if answers.is_empty() {
            return Ok((plan(this, &lost, host.identity.data_groups, &said)?, said));
        }
        for (node, answer) in answers {
            let why = match answer {
                Ok(reply::What::Surveyed(surveyed)) => {
                    said.insert(node, surveyed);
                    continue;
                }
                Ok(_) => "it sent an unexpected response".to_owned(),
                Err(error) => error.why,
            };
            return Err(RecoveryRefused::Silent { node, why });
        }
    }
}

/// Has each data group's most advanced copy count what the survivors' drives cannot supply.
async fn count_unreadable(
    host: &GroupHost,
    surveys: &BTreeMap<u64, peer::Surveyed>,
) -> UnreadableObjects {
    let drives: Vec<u64> = surveys
        .values()
        .flat_map(|survey| &survey.drives)
        .copied()
        .collect();
    let best = best_copies(host.identity.data_groups, surveys).into_iter();
    let counts = best.map(|(node, groups)| {
        let drives = drives.clone();
        let count = peer::CountUnreadable { groups, drives };
        async move {
            if node == host.identity.node.0 {
                return unreadable::count(host, count).await;
            }
            let request = peer_request::What::Survey(peer::Survey {
                lost: Vec::new(),
                count: Some(count),
            });
            match ask(host, node, request, 2 * COUNT_TIME).await {
                // A build that does not count cannot be in a cluster with drives.
                Ok(reply::What::Surveyed(said)) => {
                    UnreadableObjects::of_wire(said.unreadable.unwrap_or_default())
                }
                _ => UnreadableObjects::UNKNOWN,
            }
        }
    });
    let counts = join_all(counts).await.into_iter();
    counts.fold(UnreadableObjects::default(), UnreadableObjects::and)
}

async fn ask(
    host: &GroupHost,
    node: u64,
    what: peer_request::What,
    timeout: Duration,
) -> Result<reply::What, PeerError> {
    let node = NodeId(node);
    match &host.peers {
        Some(peers) => peers.ask(node, GroupId::DIRECTORY, what, timeout).await,
        None => Err(PeerError::no_peers(node)),
    }
}

/// This node's state for each group, its drives, and which of the lost nodes respond to it.
pub(crate) async fn survey(host: &Arc<GroupHost>, request: peer::Survey) -> peer::Surveyed {
    let asked = request.lost.iter().map(|node| async move {
        let question = peer_request::What::Directory(peer::Directory::default());
        let answer = ask(host, *node, question, LOST_TIMEOUT).await;
        answer.is_ok().then_some(*node)
    });
    let answering = join_all(asked).await.into_iter().flatten().collect();
    let mut copies = Vec::new();
    for group in host.router.groups.all() {
        copies.push(copy_of(&group).await);
    }
    let drives = match host.drives.get() {
        Some(drives) => drives.online_drives().await,
        None => Vec::new(),
    };
    let unreadable = match request.count {
        Some(count) => Some(unreadable::count(host, count).await.to_wire()),
        None => None,
    };
    peer::Surveyed {
        drives: drives.into_iter().map(|drive| drive.0).collect(),
        unreadable,
        answering,
        copies,
        incarnation: match &host.boots {
            Some(boots) => boots.recovered().incarnation,
            None => 0,
        },
        nodes: present(host).into_iter().collect(),
    }
}

async fn copy_of(group: &Group) -> peer::GroupCopy {
    let last = group.log.log_state(group.id).last;
    let view = group.replica.view();
    let missing = read::missing_count(&*view, group.replica.node.0);
    drop(view);
    peer::GroupCopy {
        group: u32::from(group.id.0),
        last: last.map(|last| peer::LogId {
            term: last.term,
            index: last.index,
        }),
        voters: voters(group),
        trouble: trouble(group).unwrap_or_default(),
        newest_write_ms: newest_write_ms(group).await,
        missing: missing.unwrap_or(0),
    }
}

fn voters(group: &Group) -> Vec<peer::Voters> {
    let sets = group.raft().map(|raft| raft.recent_members().voters);
    let sets = sets.unwrap_or_default().into_iter();
    sets.map(|set| peer::Voters {
        nodes: set.into_iter().collect(),
    })
    .collect()
}

/// Why the group cannot be recovered from this copy.
fn trouble(group: &Group) -> Option<String> {
    // Check the log, not the rows: after a restart without a majority, the rows end at the last
    // checkpoint.
    if group.log.log_state(group.id).last.is_none() {
        return Some("it had not received any log entries yet".to_owned());
    }
    if group.floor() > 0 {
        return Some("it had not caught up with the others".to_owned());
    }
    if let Some(why) = damaged_log::reason_not_to_vote(group) {
        return Some(why);
    }
    match group.status() {
        MemberStatus::Serving { .. } if group.has_unreadable_rows() => {
            Some("some of its rows are damaged".to_owned())
        }
        MemberStatus::Serving { .. } => None,
        MemberStatus::Starting => Some("it is still starting; try again in a moment".to_owned()),
        MemberStatus::ReadOnly(why)
        | MemberStatus::OutOfService(why)
        | MemberStatus::Refused(why) => Some(why),
    }
}

/// The timestamp of the latest command in the log, or 0 if the last entries contain no command.
async fn newest_write_ms(group: &Group) -> u64 {
    let Some(last) = group.log.log_state(group.id).last else {
        return 0;
    };
    for count in LAST_ENTRIES {
        let range = (last.index + 1).saturating_sub(count)..last.index + 1;
        let read = group.log.entries(group.id, range, 4 << 20, EntryPart::Head);
        let times = read.await.unwrap_or_default().into_iter();
        let times = times.filter_map(|one| Some(entry::decode(&one.bytes).ok()?.entry.now_ms));
        if let Some(newest) = times.max().filter(|newest| *newest > 0) {
            return newest;
        }
    }
    0
}

async fn carry_out(host: &Arc<GroupHost>, plan: &RecoveryPlan) -> Result<(), HostError> {
    let recovered = Recovered {
        incarnation: plan.incarnation,
        survivors: plan.survivors.iter().copied().map(NodeId).collect(),
        next_node: plan.next_node,
    };
    let take_over_at = |node: u64, groups: Vec<peer::TakeOver>| {
        let asked = peer::GoOn {
            recovered: recovered.to_wire(),
            groups,
        };
        async move {
            if node == host.identity.node.0 {
                return go_on(host, asked).await;
            }
            let answer = ask(host, node, peer_request::What::GoOn(asked), GO_ON_TIMEOUT);
            answer.await.map(drop).map_err(HostError::from)
        }
    };
    let sent = plan
        .survivors
        .iter()
        .map(|node| take_over_at(*node, Vec::new()));
    try_join_all(sent).await?;

    let (directory, data): (Vec<_>, Vec<_>) = plan
        .groups
        .iter()
        .partition(|one| one.group == GroupId::DIRECTORY.0);
    let left_on = |one: &RecoveredGroup| wire::LeftOn {
        group: u32::from(one.group),
        nodes: one.members.clone(),
    };
    match directory.first() {
        Some(one) => {
            let entry = wire::GiveUpNodes {
                members: one.members.clone(),
                nodes: plan.survivors.clone(),
                next_node: plan.next_node,
                groups: plan.groups.iter().map(left_on).collect(),
            };
            take_over_at(one.node, vec![take_over_with(one.group, entry)]).await?;
        }
        None => change_directory(host, plan).await?,
    }
    learn_directory(host).await?;
    let taken = data.iter().map(|one| {
        let entry = wire::GiveUpNodes {
            members: one.members.clone(),
            ..wire::GiveUpNodes::default()
        };
        take_over_at(one.node, vec![take_over_with(one.group, entry)])
    });
    try_join_all(taken).await?;
    tracing::warn!(
        lost = %list(&plan.lost),
        incarnation = plan.incarnation,
        "the cluster was recovered and continues without the lost nodes"
    );
    Ok(())
}

fn take_over_with(group: u16, entry: wire::GiveUpNodes) -> peer::TakeOver {
    peer::TakeOver {
        group: u32::from(group),
        entry: Some(entry),
    }
}

/// Removes the lost nodes from the directory and updates the placements. Used when group 0 still
/// has a majority, or an earlier attempt has restored it.
async fn change_directory(host: &Arc<GroupHost>, plan: &RecoveryPlan) -> Result<(), HostError> {
    let failed = |error: super::ClusterError| HostError::NotRecovered(error.to_string());
    for node in &plan.lost {
        let removed = change_state(&host.router, *node, NodeState::Gone, true).await;
        removed.map_err(failed)?;
    }
    let directory = host.router.directory()?;
    let known = directory.query(ClusterState::read).await?;
    for one in &plan.groups {
        let placed = known.placements.get(&GroupId(one.group));
        let placed = placed.cloned().unwrap_or_default();
        if placed.nodes == one.members {
            continue;
        }
        let placement = row::Placement {
            nodes: one.members.clone(),
            epoch: placed.epoch + 1,
        };
        let body = Body::PutPlacement(wire::PutPlacement {
            group: u32::from(one.group),
            placement: Some(placement),
        });
        match directory.propose_idempotent(body).await? {
            ApplyResult::Done(_) => {}
            other => return Err(KvError::Unavailable(format!("group 0: {other}")).into()),
        }
    }
    Ok(())
}

/// Refreshes the cached directory, so that no recovered group requests replicas on lost nodes.
async fn learn_directory(host: &GroupHost) -> Result<(), HostError> {
    let deadline = clock::now() + LEAD_TIMEOUT;
    loop {
        match host.router.directory()?.query(ClusterState::read).await {
            Ok(known) => {
                host.router.cluster_cache.learn(known);
                return Ok(());
            }
            Err(error) if clock::now() >= deadline => return Err(error.into()),
            Err(_) => clock::sleep(RETRY_DELAY).await,
        }
    }
}

/// Rejects the lost nodes from now on, and takes over these groups.
pub(crate) async fn go_on(host: &Arc<GroupHost>, asked: peer::GoOn) -> Result<(), HostError> {
    let recovered = Recovered::of_wire(asked.recovered.as_ref());
    // While this is held, no replica is added or removed, and no other attempt takes over a group.
    let _alone = host.listed.lock().await;
    let sent = boots(host)?.give_up(&recovered).await;
    sent.map_err(|error| HostError::NotRecovered(error.to_string()))?;
    let left = recovered.survivors.iter().map(|node| node.0).collect();
    for one in asked.groups {
        let group = u16::try_from(one.group).map(GroupId).ok();
        let group = group.and_then(|group| host.router.groups.find(group));
        if let (Some(group), Some(entry)) = (group, one.entry) {
            take_over(&group, entry, &left).await?;
        }
    }
    Ok(())
}

async fn take_over(
    group: &Arc<Group>,
    entry: wire::GiveUpNodes,
    left: &BTreeSet<u64>,
) -> Result<(), HostError> {
    if is_majority(&voters(group), left) {
        // An earlier attempt took the group over. Its members elect a leader by themselves.
        return Ok(());
    }
    member::stop(group).await;
    let appended = append(group, entry).await;
    // Restart even after an error: its log is no worse than before.
    member::start(group).await?;
    appended?;
    let failed = |cause: minikv_cluster::raft::RaftError| HostError::Raft {
        group: group.id,
        cause: cause.into(),
    };
    let raft = group.raft().ok_or(HostError::NotLeader(group.id))?;
    raft.campaign().await.map_err(failed)?;
    raft.wait_until_leader(LEAD_TIMEOUT).await.map_err(failed)
}

/// See `entries_of_survivors`. Durable when it returns.
async fn append(group: &Group, entry: wire::GiveUpNodes) -> Result<(), HostError> {
    let (id, log) = (group.id, &group.log);
    let members = entry.members.iter().copied().collect();
    let command = Proposal::new(Body::GiveUpNodes(entry), &[])?.stamp(clock::wall_ms(), None);
    let state = log.log_state(id);
    let failed = |cause: std::io::Error| HostError::Raft {
        group: id,
        cause: cause.into(),
    };
    let last = state.last.map_or(0, |last| last.index);
    let vote = vote_in_unused_term(state.vote, state.last, group.replica.node).map_err(failed)?;
    let term = decode_vote(vote.clone()).map_err(failed)?.leader_id.term;
    let entries = entries_of_survivors(term, last, command, &members).map_err(failed)?;
    // Save the vote first: a log must not end in a later term than the vote.
    member::until_written(|ack| log.save_vote(id, vote, ack)).await?;
    member::until_written(|ack| log.append(id, entries, ack)).await?;
    Ok(log.sync().await?)
}
