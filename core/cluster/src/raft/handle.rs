//! One group's consensus as the rest of the core sees it: write, confirm a read, checkpoint, purge, change members, stop.
//!
//! openraft's settings are here, with their reasons.
//!
//! Elsewhere: leadership transfer (`transfer`), idle groups (`sleep`), replacing a dead leader
//! (`failover`), the votes that confirm a read (`read_term`).

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, Either};
use minikv_base::env::clock::{self, Elapsed, Instant};
use minikv_base::env::task::race;
use minikv_base::env::transit;
use minikv_base::erased::Erased;
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::types::KvError;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::impls::BasicNode;
use openraft::metrics::WaitError;
use openraft::{ChangeMembers, Config, RaftState, ReadPolicy, ServerState, SnapshotPolicy};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use super::RaftError;
use super::disk_space::MemberDiskSpace;
use super::log::RaftLog;
use super::network::RaftNetwork;
use super::pace::Pace;
use super::reversion::Acknowledgements;
use super::runtime::paced;
use super::sleep_state::SleepState;
use super::state_machine::StateMachine;
use super::timeouts::{ELECTION_TIMEOUT, HEARTBEAT_INTERVAL, LEADER_LEASE, QUIET_PERIOD};
use super::types::{Command, RaftResponse, Types, term_of};
use crate::replica::peers::{LinkDelay, NoPeers, Peers};

/// A group's status as reported by openraft.
#[derive(Clone, Debug)]
pub struct RaftStatus {
    pub leads: bool,
    pub term: u64,
    /// Index of the newest checkpoint known to openraft.
    pub snapshot: u64,
    pub voters: usize,
    /// Other nodes that get the log, learners included.
    pub others: usize,
}

/// A group's membership in openraft, according to the newest membership entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RaftMembers {
    /// Two sets during a joint membership change.
    pub voters: Vec<BTreeSet<u64>>,
    pub learners: BTreeSet<u64>,
    pub is_committed: bool,
}

impl RaftMembers {
    /// Voters and learners.
    pub fn nodes(&self) -> BTreeSet<u64> {
        let voters = self.voters.iter().flatten();
        voters.chain(&self.learners).copied().collect()
    }
}

/// A running member of a group.
#[derive(Clone)]
pub struct RaftHandle {
    raft: Erased<openraft::Raft<Types, StateMachine>>,
    /// `None`: this node is the whole cluster.
    pub(super) among: Option<Arc<ReplicatedGroupState>>,
}

/// State that a member needs only if it has peers.
pub(super) struct ReplicatedGroupState {
    pub log: RaftLog,
    pub peers: Arc<dyn Peers>,
    pub pace: Arc<Pace>,
    /// The term and time of this member's last transfer request.
    pub last_transfer: Mutex<Option<(u64, Instant)>>,
    pub sleep: SleepState,
    /// See `held_commits`.
    pub watched_at: Mutex<Option<Instant>>,
    pub may_campaign: AtomicBool,
    /// See `quorum_return`.
    pub is_probing: AtomicBool,
    room: Arc<MemberDiskSpace>,
    /// See `reversion`.
    has_lost_entries: AtomicBool,
    entries_lost: Notify,
    /// Notified by `follow_state`.
    pub state_changed: Notify,
}

/// Converts a wait error and replaces openraft's message, which includes all its metrics. The
/// metrics contain real clock times, which differ between simulated runs.
fn not_reached(error: WaitError, what: &'static str) -> RaftError {
    match error {
        WaitError::Timeout(..) => RaftError::Timeout(what),
        WaitError::ShuttingDown => Fatal::Stopped.into(),
    }
}

fn config(group: GroupId, may_campaign: bool) -> Config {
    Config {
        cluster_name: group.to_string(),
        heartbeat_interval: HEARTBEAT_INTERVAL.as_millis() as u64,
        election_timeout_min: ELECTION_TIMEOUT.as_millis() as u64,
        election_timeout_max: LEADER_LEASE.as_millis() as u64,
        quorum_loss_probe_interval: Some(QUIET_PERIOD.as_millis() as u64),
        // A node that was cut off comes back without forcing an election.
        enable_pre_vote: Some(true),
        // Otherwise a former leader campaigns at its start, even if `enable_elect` forbids that.
        enable_leader_restore: Some(false),
        // Checkpoints are triggered by log and memtable size, not by the number of entries
        // (`group::checkpoint`).
        snapshot_policy: SnapshotPolicy::Never,
        // We also control the purge ourselves: the log is purged up to the durable checkpoint,
        // except for bytes kept for lagging members.
        max_in_snapshot_log_to_keep: u64::MAX,
        install_snapshot_timeout: 600_000,
        // The log of a returning member may start with old memberships in which it is the only
        // voter.
        enable_elect: may_campaign,
        ..Config::default()
    }
}

impl RaftHandle {
    /// Recovers this member's Raft state from its log and its rows, and starts the member. `peers`
    /// is `None` if this node is the whole cluster. `may_campaign` has the same meaning as in
    /// `set_may_lead`.
    pub async fn start(
        node: NodeId,
        group: GroupId,
        log: RaftLog,
        state: StateMachine,
        peers: Option<Arc<dyn Peers>>,
        may_campaign: bool,
    ) -> Result<RaftHandle, RaftError> {
        let config = Config {
            // A node without peers campaigns on request and sends no heartbeats.
            enable_tick: peers.is_some(),
            ..config(group, may_campaign && peers.is_some())
        };
        let config = config.validate().map_err(Arc::new)?;
        let pace = Pace::new(log.of_node());
        let room = Arc::<MemberDiskSpace>::default();
        let among = peers.clone().map(|peers| {
            Arc::new(ReplicatedGroupState {
                log: log.clone(),
                peers,
                pace: pace.clone(),
                last_transfer: Mutex::default(),
                sleep: SleepState::new(pace.clone()),
                watched_at: Mutex::default(),
                may_campaign: AtomicBool::new(may_campaign),
                is_probing: AtomicBool::new(false),
                room: room.clone(),
                has_lost_entries: AtomicBool::new(false),
                entries_lost: Notify::new(),
                state_changed: Notify::new(),
            })
        });
        let acknowledgements = Arc::<Acknowledgements>::default();
        let network = RaftNetwork {
            group,
            peers: peers.unwrap_or_else(|| Arc::new(NoPeers)),
            log: log.clone(),
            pace,
            room,
            acknowledgements: acknowledgements.clone(),
        };
        let slowdown = among.as_ref().map(|among| among.pace.slowdown.clone());
        let started = openraft::Raft::new(node.0, Arc::new(config), network, log, state);
        let raft = paced(slowdown, started).await?;
        acknowledgements.watch(raft.metrics());
        Ok(RaftHandle {
            raft: Erased::new(raft),
            among,
        })
    }

    /// Whether a leader has found that this member lacks entries that it acknowledged. It then neither votes nor campaigns.
    pub(crate) fn has_lost_entries(&self) -> bool {
        let among = self.among.as_ref();
        among.is_some_and(|among| among.has_lost_entries.load(Ordering::Acquire))
    }

    pub(super) fn note_lost_entries(&self) {
        if let Some(among) = &self.among {
            among.has_lost_entries.store(true, Ordering::Release);
            among.may_campaign.store(false, Ordering::Release);
            self.raft.runtime_config().elect(false);
            among.entries_lost.notify_waiters();
        }
    }

    /// Makes these nodes the voters of a group that has never had any. Does nothing if it has members already.
    pub async fn initialize(&self, voters: &[NodeId]) -> Result<(), RaftError> {
        if self.raft.is_initialized().await? {
            return Ok(());
        }
        // Members are recorded without addresses, because the network knows the addresses and they
        // can change without a log entry.
        let members = voters.iter().map(|node| (node.0, BasicNode::new("")));
        let members: BTreeMap<u64, BasicNode> = members.collect();
        Ok(self.raft.initialize(members).await?)
    }

    /// Campaigns now instead of after an election timeout. Intended for a single voter, whose
    /// campaign disturbs no other node.
    pub async fn campaign(&self) -> Result<(), RaftError> {
        self.wake();
        Ok(self.raft.trigger().elect(false).await?)
    }

    /// Waits until this node leads and has applied an entry of its own term.
    pub async fn wait_until_leader(&self, timeout: Duration) -> Result<(), RaftError> {
        let wait = self.raft.wait(Some(timeout));
        let led = wait.metrics(
            |metrics| {
                metrics.running_state.is_err()
                    || (metrics.state == ServerState::Leader
                        && metrics
                            .last_applied
                            .as_ref()
                            .is_some_and(|at| term_of(at) == metrics.current_term))
            },
            "leads and applied an entry of its term",
        );
        let metrics = led
            .await
            .map_err(|error| not_reached(error, "this node did not become the leader in time"))?;
        Ok(metrics.running_state?)
    }

    /// Commits a command and applies it on this node. `NotLeader` means that this node proposed
    /// nothing, or that it stepped down while the command was in flight. After any other error the
    /// command may or may not have been committed.
    pub async fn write(&self, command: Command) -> Result<RaftResponse, RaftError> {
        let _awake = self.keep_awake();
        Ok(self.raft.client_write(command).await?.data)
    }

    /// For work that begins now and depends on the other voters.
    pub(crate) fn link_delay(&self) -> LinkDelay {
        let peers = self.among.as_ref().map(|among| among.peers.clone());
        LinkDelay::new(peers, self.voters().into_iter().flatten())
    }

    /// Like `clock::timeout`, but does not count the time in which a link to another voter is busy.
    pub(crate) async fn unless_silent<F: Future + Unpin>(
        &self,
        timeout: Duration,
        mut work: F,
    ) -> Result<F::Output, Elapsed> {
        let deadline = clock::now() + timeout;
        // Most work ends before the links are worth a look.
        if let Ok(output) = clock::timeout(timeout / 4, &mut work).await {
            return Ok(output);
        }
        let delay = self.link_delay();
        Box::pin(transit::timeout_at(deadline, || delay.get(), work)).await
    }

    /// ReadIndex: returns an index at or above everything that was committed before this call. The
    /// index is taken first. A majority then confirms this node as leader, in a round that begins
    /// after the index was taken.
    pub(crate) async fn read_index(&self) -> Result<u64, RaftError> {
        let _awake = self.keep_awake();
        let read = self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await?;
        Ok(read.read_log_id().index())
    }

    /// Waits until everything up to `index` has been applied here.
    pub(crate) fn wait_until_applied(
        &self,
        index: u64,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<(), RaftError>> {
        Box::pin(async move {
            // openraft's own `wait` would copy all metrics whenever one of them changes.
            let mut watched = self.raft.metrics();
            let applied = async {
                loop {
                    {
                        let metrics = watched.borrow_and_update();
                        metrics.running_state.clone()?;
                        if metrics.last_applied.is_some_and(|at| at.index >= index) {
                            return Ok(());
                        }
                    }
                    watched.changed().await.map_err(|_| Fatal::Stopped)?;
                }
            };
            let late = RaftError::Timeout("committed entries are not applied on this node yet");
            clock::timeout(timeout, applied).await.unwrap_or(Err(late))
        })
    }

    /// Calls `on_change` now, whenever the role, vote or membership changes, when entries are found to be
    /// lost, and when openraft stops. Then it returns.
    pub(crate) async fn follow_state(&self, mut on_change: impl FnMut()) {
        let Some(among) = &self.among else { return };
        // Callers read `all`, which changes several times for every entry. openraft updates it after `server`.
        let (mut server, mut all) = (self.raft.server_metrics(), self.raft.metrics());
        let mut reported = None;
        loop {
            let lost = pin!(among.entries_lost.notified());
            let mut newest = server.borrow_and_update().clone();
            // On a follower, this changes with every append.
            newest.last_leader_contact = None;
            let is_published = {
                let all = all.borrow_and_update();
                (all.vote, all.state) == (newest.vote, newest.state)
                    && all.membership_config == newest.membership_config
                    && all.committed_membership_config == newest.committed_membership_config
            };
            let state = Some((newest, self.has_lost_entries()));
            if reported != state || !is_published {
                on_change();
                among.state_changed.notify_waiters();
                reported = state.filter(|_| is_published);
            }
            let changed = async {
                if is_published {
                    server.changed().await
                } else {
                    all.changed().await
                }
            };
            if let Either::Left(Err(_)) = race(changed, lost).await {
                return on_change();
            }
        }
    }

    /// Why openraft has stopped on this node, if it has.
    pub fn stop_reason(&self) -> Option<String> {
        let watched = self.raft.metrics();
        let metrics = watched.borrow_watched();
        metrics
            .running_state
            .as_ref()
            .err()
            .map(ToString::to_string)
    }

    /// Sets whether this member campaigns when there is no leader, and whether it sends heartbeats
    /// as leader. Without heartbeats, the others elect a new leader.
    pub fn set_may_lead(&self, may_campaign: bool, may_send_heartbeats: bool) {
        let settings = self.raft.runtime_config();
        let may_campaign = may_campaign && !self.has_lost_entries();
        if let Some(among) = &self.among {
            among.may_campaign.store(may_campaign, Ordering::Release);
        }
        self.wake();
        settings.elect(may_campaign);
        settings.heartbeat(may_send_heartbeats);
    }

    /// When this member last heard from a leader. `None`: not since it started.
    pub(crate) fn led_at(&self) -> Option<Instant> {
        self.among.as_ref()?.pace.led_at()
    }

    /// Adapts the timeouts to the longest round trip from this node to a voter.
    pub(crate) fn set_round_trip(&self, longest: Duration) {
        if let Some(among) = &self.among {
            among.pace.set_round_trip(longest);
        }
    }

    /// On a leader whose own disk has free space: checks that enough other members do, too.
    pub(crate) fn check_room_of_others(&self) -> Result<(), KvError> {
        let among = self.among.as_ref();
        among.map_or(Ok(()), |among| among.room.check(|| self.voters()))
    }

    /// On the leader: whether another member reports a full disk.
    pub fn has_full_member(&self) -> bool {
        self.among.as_ref().is_some_and(|it| it.room.any_full())
    }

    /// On the leader: whether another member has not confirmed the entry at `index` yet.
    pub(crate) fn has_member_behind(&self, index: u64) -> bool {
        let watched = self.raft.metrics();
        let metrics = watched.borrow_watched();
        let mut members = metrics.replication.iter().flatten();
        members.any(|(_, matched)| matched.as_ref().is_none_or(|at| at.index < index))
    }

    /// The leader, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        let watched = self.raft.metrics();
        watched.borrow_watched().current_leader.map(NodeId)
    }

    pub fn raft(&self) -> &openraft::Raft<Types, StateMachine> {
        &self.raft
    }

    /// Requests a checkpoint; the state machine's builder writes it.
    pub async fn checkpoint(&self) -> Result<(), RaftError> {
        Ok(self.raft.trigger().snapshot().await?)
    }

    /// Removes entries from the log, up to `index`, as far as a durable checkpoint covers them.
    pub async fn purge(&self, index: u64) -> Result<(), RaftError> {
        Ok(self.raft.trigger().purge_log(index).await?)
    }

    pub fn status(&self) -> RaftStatus {
        let watched = self.raft.metrics();
        let metrics = watched.borrow_watched();
        let membership = metrics.membership_config.membership();
        RaftStatus {
            leads: metrics.state == ServerState::Leader,
            term: metrics.current_term,
            snapshot: metrics.snapshot.as_ref().map_or(0, |at| at.index),
            voters: membership.voter_ids().count(),
            others: membership.nodes().count().saturating_sub(1),
        }
    }

    /// Like openraft's `with_raft_state`, but logs no error if the caller stops waiting.
    pub(super) async fn read_state<T: Send + 'static>(
        &self,
        read: impl FnOnce(&RaftState<Types>) -> T + Send + 'static,
    ) -> Result<T, RaftError> {
        let (sender, result) = oneshot::channel();
        let request = |state: &RaftState<Types>| _ = sender.send(read(state));
        self.raft.external_request(request).await?;
        result.await.map_err(|_| Fatal::Stopped.into())
    }

    /// The membership after all earlier calls to this member have been processed.
    pub async fn members(&self) -> Result<RaftMembers, RaftError> {
        let members = self.raft.with_raft_state(|state| {
            let newest = state.membership_state.effective();
            let committed = state.membership_state.committed();
            RaftMembers {
                voters: newest.get_joint_config().clone(),
                learners: newest.membership().non_write_voter_ids().collect(),
                is_committed: newest.log_id() == committed.log_id(),
            }
        });
        Ok(members.await?)
    }

    /// The membership, possibly slightly stale. Unlike `members`, it does not wait for openraft.
    pub fn recent_members(&self) -> RaftMembers {
        let watched = self.raft.metrics();
        let metrics = watched.borrow_watched();
        let newest = &metrics.membership_config;
        RaftMembers {
            voters: newest.get_joint_config().clone(),
            learners: newest.membership().non_write_voter_ids().collect(),
            is_committed: newest.log_id() == metrics.committed_membership_config.log_id(),
        }
    }

    /// Starts replicating the log to a node. The membership change is committed when this returns.
    pub(crate) async fn add_learner(&self, node: u64) -> Result<(), RaftError> {
        let _awake = self.keep_awake();
        let added = self.raft.add_learner(node, BasicNode::new(""), false);
        Ok(added.await.map(drop)?)
    }

    /// Stops replicating the log to a learner.
    pub(crate) async fn remove_learner(&self, node: u64) -> Result<(), RaftError> {
        let _awake = self.keep_awake();
        let change = ChangeMembers::RemoveNodes([node].into());
        let changed = self.raft.change_membership(change, false);
        Ok(changed.await.map(drop)?)
    }

    /// Makes these nodes the voters, by a joint membership change. Former voters do not stay as
    /// learners. Also completes a change that another leader began.
    pub(crate) async fn change_voters(&self, voters: &BTreeSet<u64>) -> Result<(), RaftError> {
        let _awake = self.keep_awake();
        let change = ChangeMembers::ReplaceAllVoters(voters.clone());
        let changed = self.raft.change_membership(change, false);
        Ok(changed.await.map(drop)?)
    }

    /// The voters as this member knows them: two sets during a joint membership change, none before it knows of any.
    pub fn voters(&self) -> Vec<BTreeSet<NodeId>> {
        let watched = self.raft.metrics();
        let metrics = watched.borrow_watched();
        let sets = metrics.membership_config.membership().get_joint_config();
        let nodes = |set: &BTreeSet<u64>| set.iter().copied().map(NodeId).collect();
        sets.iter().map(nodes).collect()
    }

    /// Stops openraft. Commands in flight may or may not have been committed.
    pub async fn stop(&self) {
        let _awake = self.keep_awake();
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "a group did not stop cleanly");
        }
    }
}
