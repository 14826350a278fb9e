//! Executes the steps that `membership` decides, on a group's leader.
//!
//! Always true:
//! * only the leader acts. Its rows include an entry from its own term, and it reads openraft's
//!   latest membership before each step;
//! * a step that fails or times out is decided again from the state at that time;
//! * learner confirmations are known only to this leader and are discarded when its term ends;
//! * before a learner is admitted, the leader checks that the directory still wants that node.
//!   Removing a node from the cluster first inspects the members of all groups, so either the
//!   removal finds the learner, or the leader finds that the directory no longer wants the node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::env::task::race;
use minikv_base::ids::{GroupId, NodeId, StageId};
use minikv_base::jobs::{JobError, Jobs};
use minikv_base::types::KvError;
use minikv_proto::entry as wire;
use minikv_proto::peer::{self, peer_request, reply};
use minikv_proto::row::{self, MemberRole};
use minikv_state::apply_result::ApplyResult;
use minikv_state::entry::Body;
use minikv_state::read;
use minikv_storage::engine::unreadable;

use super::membership::{MembershipStep, ObservedMembership, next};
use crate::group::Group;
use crate::group::cluster_cache::{ClusterCache, ClusterState};
use crate::group::registry::Registry;
use crate::raft::RaftError;
use crate::raft::handle::{RaftHandle, RaftMembers};
use crate::replica::peers::{PeerError, Peers};

/// The minimum interval between checks for a new change.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The polling interval while a change is in progress.
const CHANGE_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum number of steps without a pause.
const MAX_STEPS: usize = 32;
/// Timeout for a node to start hosting the group or report whether it has caught up. It responds
/// immediately with its current state.
const LEARNER_ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for this leader to apply its own latest entry.
const APPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for openraft to change its membership, which takes two entries.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);
/// Items per read of the missing-copies list.
const PAGE: usize = 256;

/// Why a membership change made no progress. The step is retried.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error(transparent)]
    Raft(#[from] RaftError),
    /// The learner did not respond.
    #[error(transparent)]
    Learner(#[from] PeerError),
    /// Reading a group or directory row, or committing an entry, failed.
    #[error(transparent)]
    Kv(#[from] KvError),
    /// The group's state does not allow the step, at least not now.
    #[error("{0}")]
    Refused(Box<ApplyResult>),
    #[error("node {0} is no longer assigned to this group")]
    NotWanted(u64),
    #[error("node {0} has not reported its log since this node started")]
    NoReport(u64),
    /// A learner must catch up fully before it is admitted. There is no deadline for that.
    #[error("node {node} is still missing {what}")]
    Incomplete { node: u64, what: String },
}

impl StepError {
    /// The error to report to the background job, or `None` if the change is only waiting. Waiting
    /// has no deadline, and `Group::change_waits_for` reports it.
    fn for_job(&self) -> Option<JobError> {
        match self {
            StepError::Raft(RaftError::NotLeader)
            | StepError::Refused(_)
            | StepError::NotWanted(_)
            | StepError::NoReport(_)
            | StepError::Incomplete { .. } => None,
            StepError::Raft(_) | StepError::Learner(_) => Some(JobError::transient(self)),
            StepError::Kv(error) => Some(error.clone().into()),
        }
    }
}

/// Learner state tracked by this leader during its term.
#[derive(Default)]
struct Learners {
    term: u64,
    confirmed: BTreeMap<u64, u64>,
    /// The number of steps attempted for learners so far.
    turn: u64,
    /// For each learner, the value of `turn` at its last step.
    turns: BTreeMap<u64, u64>,
}

/// Runs until dropped.
pub async fn run(
    group: Arc<Group>,
    cluster_cache: Arc<ClusterCache>,
    groups: Arc<Registry>,
    jobs: Jobs,
) {
    let job = jobs.register_for("membership", group.id);
    let mut learners = Learners::default();
    loop {
        let round = round(&group, &cluster_cache, &groups, &mut learners).await;
        group.note_change_waits_for(round.as_ref().err().map(ToString::to_string));
        match round.as_ref().err().and_then(StepError::for_job) {
            Some(error) => job.failed(error),
            None => job.succeeded(),
        }
        if matches!(round, Ok(false)) {
            wait_while_idle(&group, &cluster_cache).await;
            clock::next_poll(CHECK_INTERVAL).await;
        } else {
            clock::sleep(CHANGE_INTERVAL).await;
        }
    }
}

/// Returns when there may be something to do.
async fn wait_while_idle(group: &Group, cluster_cache: &ClusterCache) {
    let (state, activity) = (group.next_state_change(), group.next_activity());
    let placement = cluster_cache.next_change();
    let Some(raft) = group.raft().filter(|_| group.leads()) else {
        return state.await;
    };
    // If this check fails, return now, so that the next round reports the error.
    if is_settled(group, &raft, cluster_cache).unwrap_or(false) {
        race(activity, placement).await;
    }
}

/// Executes steps until none are left. Returns whether a change is in progress.
async fn round(
    group: &Group,
    cluster_cache: &ClusterCache,
    groups: &Registry,
    learners: &mut Learners,
) -> Result<bool, StepError> {
    let (Some(raft), Some(peers)) = (group.raft(), group.peers.clone()) else {
        return Ok(false);
    };
    if !group.leads() || is_settled(group, &raft, cluster_cache)? {
        return Ok(false);
    }
    let term = raft.status().term;
    if learners.term != term {
        *learners = Learners {
            term,
            ..Learners::default()
        };
    }
    // After `confirm_read`, the rows include everything committed before this leader's term.
    group.confirm_read().await?;
    for _ in 0..MAX_STEPS {
        // Wait until the whole log is applied. An entry that this leader proposed and stopped
        // waiting for can still be committed, which would change the next step.
        raft.members().await?;
        let last = group.log.log_state(group.id).last;
        let last = last.map_or(0, |at| at.index);
        group.wait_until_applied(last, APPLY_TIMEOUT).await?;
        let status = raft.status();
        if !status.leads || status.term != term {
            return Ok(true);
        }
        let observed = observe(group, &raft, cluster_cache, learners).await?;
        let step = next(&observed);
        tracing::debug!(group = %group.id, ?step, "membership change step");
        let driver = Driver {
            group,
            raft: &raft,
            peers: &*peers,
            cluster_cache,
            groups,
            term,
        };
        if let MembershipStep::AddLearner(node)
        | MembershipStep::Confirm(node)
        | MembershipStep::Admit { node, .. } = &step
        {
            learners.turn += 1;
            learners.turns.insert(*node, learners.turn);
        }
        match driver.take(&observed, step, learners).await? {
            Progress::Done => {}
            Progress::Waiting => return Ok(true),
            Progress::NothingToDo => {
                driver.forget_copies_of_strangers(&observed).await?;
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Whether there is nothing to do. Must be cheap, because busy groups call it constantly.
fn is_settled(
    group: &Group,
    raft: &RaftHandle,
    cluster_cache: &ClusterCache,
) -> Result<bool, StepError> {
    let view = group.replica.view();
    let members = read::members(&*view).map_err(unreadable)?;
    let are_members = members
        .iter()
        .all(|member| member.role == MemberRole::Member as i32);
    let nodes: BTreeSet<u64> = members.iter().map(|member| member.node).collect();
    let wanted = cluster_cache.with(|known| known.wanted(group.id));
    let lately = raft.recent_members();
    let as_they_are = lately
        == RaftMembers {
            voters: vec![nodes.clone()],
            learners: BTreeSet::new(),
            is_committed: true,
        };
    if members.is_empty() {
        return Ok(true);
    }
    if !are_members || !as_they_are || wanted.is_some_and(|wanted| wanted != nodes) {
        return Ok(false);
    }
    Ok(strangers(&*view, &nodes)?.is_empty())
}

/// The items of the missing-copies list that refer to nodes outside `nodes`.
fn strangers(
    view: &dyn minikv_storage::engine::View,
    nodes: &BTreeSet<u64>,
) -> Result<Vec<(StageId, u32, u64)>, KvError> {
    let mut found = Vec::new();
    for item in read::missing_copies(view).take(PAGE) {
        let (stage, first, short) = item.map_err(unreadable)?;
        let strange = short.missing.iter().filter(|node| !nodes.contains(node));
        found.extend(strange.map(|node| (stage, first, *node)));
    }
    Ok(found)
}

async fn observe(
    group: &Group,
    raft: &RaftHandle,
    cluster_cache: &ClusterCache,
    learners: &Learners,
) -> Result<ObservedMembership, StepError> {
    // Read openraft's membership first: anything newer in the rows was then proposed by this
    // leader.
    let of_raft = raft.members().await?;
    let members = read::members(&*group.replica.view());
    let members: Vec<row::Member> = members.map_err(unreadable)?;
    let since = |node: &u64| {
        let member = members.iter().find(|member| member.node == *node);
        member.map_or(u64::MAX, |member| member.since_index)
    };
    let confirmed = learners.confirmed.iter();
    let confirmed = confirmed.filter(|(node, index)| **index >= since(node));
    Ok(ObservedMembership {
        this: group.replica.node.0,
        confirmed: confirmed.map(|(node, index)| (*node, *index)).collect(),
        members,
        turns: learners.turns.clone(),
        voters: of_raft.voters,
        learners: of_raft.learners,
        is_committed: of_raft.is_committed,
        wanted: cluster_cache.with(|known| known.wanted(group.id)),
    })
}

/// How a step ended.
enum Progress {
    Done,
    Waiting,
    NothingToDo,
}

struct Driver<'a> {
    group: &'a Group,
    raft: &'a RaftHandle,
    peers: &'a dyn Peers,
    cluster_cache: &'a ClusterCache,
    groups: &'a Registry,
    term: u64,
}

impl Driver<'_> {
    /// A restored disk may hold an old admission. Resuming it could overwrite that node's newer log.
    async fn change_voters(&self, to: &BTreeSet<u64>) -> Result<(), StepError> {
        let is_awaited = |node: &&u64| self.peers.awaits_report(NodeId(**node), self.group.id);
        if let Some(node) = to.iter().find(is_awaited) {
            return Err(StepError::NoReport(*node));
        }
        within(self.raft.change_voters(to)).await?;
        Ok(())
    }

    async fn take(
        &self,
        observed: &ObservedMembership,
        step: MembershipStep,
        learners: &mut Learners,
    ) -> Result<Progress, StepError> {
        let term = self.term;
        match step {
            MembershipStep::Rest if observed.is_committed => return Ok(Progress::NothingToDo),
            MembershipStep::Rest => return Ok(Progress::Waiting),
            MembershipStep::Learner(node) => {
                self.commit(Body::Learner(wire::Learner { node })).await?
            }
            MembershipStep::AddLearner(node) => {
                self.host(node, observed).await?;
                within(self.raft.add_learner(node)).await?;
            }
            MembershipStep::Confirm(node) => {
                let answer = match self
                    .ask(node, peer_request::What::Confirm(peer::Confirm {}))
                    .await
                {
                    Ok(answer) => answer,
                    Err(error) => {
                        // The node may have crashed before recording that it hosts the group, or
                        // restarted without knowing the voters.
                        self.host(node, observed).await?;
                        return Err(error.into());
                    }
                };
                let peer::Confirmed { index, lacks } = match answer {
                    reply::What::Confirmed(confirmed) => confirmed,
                    _ => peer::Confirmed::default(),
                };
                learners.confirmed.insert(node, index);
                let member = observed.members.iter().find(|member| member.node == node);
                if member.is_none_or(|member| index < member.since_index) {
                    let what = match lacks.is_empty() {
                        true => "the entry that made it a learner".to_owned(),
                        false => lacks,
                    };
                    return Err(StepError::Incomplete { node, what });
                }
            }
            MembershipStep::Admit {
                node,
                retire,
                confirmed,
            } => {
                self.is_still_wanted(node).await?;
                let admit = wire::Admit {
                    node,
                    retire,
                    confirmed_index: confirmed,
                };
                // If admission is rejected, the learner has fallen behind again and must reconfirm.
                learners.confirmed.remove(&node);
                self.commit(Body::Admit(admit)).await?;
            }
            MembershipStep::TransferLeadership(to) => {
                if self.raft.transfer_leadership(&to, TRANSFER_TIMEOUT).await {
                    return Ok(Progress::Waiting);
                }
                // No other node took over. openraft keeps this leader until the others have
                // committed the change that removes it.
                self.change_voters(&after(observed)).await?;
            }
            MembershipStep::ChangeVoters(to) => self.change_voters(&to).await?,
            MembershipStep::Retired(node) => {
                self.commit(Body::Retired(wire::Retired { node, term }))
                    .await?;
            }
            MembershipStep::Cancel(node) => {
                learners.confirmed.remove(&node);
                self.commit(Body::CancelAdmit(wire::CancelAdmit { node, term }))
                    .await?;
            }
            MembershipStep::RemoveLearner(node) => within(self.raft.remove_learner(node)).await?,
        }
        Ok(Progress::Done)
    }

    /// Queries the directory directly, because the cluster cache may be stale.
    async fn is_still_wanted(&self, node: u64) -> Result<(), StepError> {
        let directory = self.groups.get(GroupId::DIRECTORY)?;
        let cluster = directory.query(ClusterState::read).await?;
        let wanted = cluster.wanted(self.group.id).unwrap_or_default();
        let is_wanted = wanted.contains(&node) && !cluster.is_gone(NodeId(node));
        self.cluster_cache.learn(cluster);
        match is_wanted {
            true => Ok(()),
            false => Err(StepError::NotWanted(node)),
        }
    }

    async fn commit(&self, body: Body) -> Result<(), StepError> {
        match self.group.propose_idempotent(body).await? {
            ApplyResult::Done(_) => Ok(()),
            other => Err(StepError::Refused(Box::new(other))),
        }
    }

    /// Tells a node to host a replica of the group. Does nothing if it already does.
    async fn host(&self, node: u64, observed: &ObservedMembership) -> Result<(), StepError> {
        let host = peer::Host {
            // This index is read after a majority confirmed this term, so it covers everything that
            // the node may have acknowledged earlier.
            floor: self.group.replica.applied(),
            term: self.term,
            voters: observed.voters.iter().flatten().copied().collect(),
        };
        self.ask(node, peer_request::What::Host(host)).await?;
        Ok(())
    }

    async fn ask(&self, node: u64, what: peer_request::What) -> Result<reply::What, PeerError> {
        let (node, group) = (NodeId(node), self.group.id);
        let asked = self.peers.ask(node, group, what, LEARNER_ANSWER_TIMEOUT);
        asked.await
    }

    /// Removes former members from the missing-copies list.
    async fn forget_copies_of_strangers(
        &self,
        observed: &ObservedMembership,
    ) -> Result<(), StepError> {
        let nodes = observed.members.iter().map(|member| member.node).collect();
        let strangers = strangers(&*self.group.replica.view(), &nodes)?;
        for (stage, first, node) in strangers {
            let done = wire::ShortDone {
                stage: Some(stage.to_row()),
                first,
                node,
                gone: true,
                since_index: 0,
            };
            self.commit(Body::ShortDone(done)).await?;
        }
        Ok(())
    }
}

/// The members after the change completes.
fn after(observed: &ObservedMembership) -> BTreeSet<u64> {
    let stays = |member: &&row::Member| {
        [MemberRole::Member as i32, MemberRole::Admitted as i32].contains(&member.role)
    };
    let members = observed.members.iter().filter(stays);
    members.map(|member| member.node).collect()
}

async fn within(change: impl Future<Output = Result<(), RaftError>>) -> Result<(), RaftError> {
    let changed = clock::timeout(CHANGE_TIMEOUT, change).await;
    changed.unwrap_or(Err(RaftError::Timeout(
        "timed out waiting for the Raft membership change",
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_a_learner_or_losing_leadership_is_not_a_job_error() {
        let what = "3 copies".to_owned();
        assert_eq!(StepError::Incomplete { node: 4, what }.for_job(), None);
        assert_eq!(StepError::NotWanted(4).for_job(), None);
        assert_eq!(StepError::Raft(RaftError::NotLeader).for_job(), None);
    }

    #[test]
    fn timeout_is_a_transient_job_error_and_corruption_a_persistent_one() {
        let timeout = StepError::Raft(RaftError::Timeout("timed out"));
        assert_eq!(timeout.for_job(), Some(JobError::transient("timed out")));
        let damaged = StepError::Kv(KvError::Damaged("rows".to_owned()));
        assert_eq!(
            damaged.for_job(),
            Some(JobError::persistent("damaged: rows"))
        );
    }
}
