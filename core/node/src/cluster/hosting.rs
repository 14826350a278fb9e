//! Adds and removes this node's replicas at run time. A replica is created when the group's leader
//! requests it, and removed once the group's membership no longer includes this node.
//!
//! ```text
//!   Host ── listed, durable ── engine, log, openraft ── serves peers ── its tasks run
//!
//!   directory assigns other nodes ── leader: not a member ── replica silenced ── leader again: not a member ── data deleted
//! ```
//! Always true:
//! * only a leader's request creates a replica. It starts with this node's last vote in the group;
//! * a new replica votes and campaigns only after applying every entry that was committed when it
//!   joined (the *floor*). This node may have acknowledged some of them as an earlier replica, and
//!   a candidate that has been offline since may still count on its vote;
//! * data is deleted only after a leader has reported that this node is not a member, and a
//!   majority confirmed that leader after the replica was silenced. Nothing then depends on the
//!   replica's acknowledgments. A replica that has diverged from that leader is kept;
//! * a host request is accepted only if its leader had committed at least as much as this node
//!   acknowledged earlier. Other requests are stale;
//! * work that a crash interrupts is finished later, by this run or at the next startup
//!   (`hosted_file`).
//!
//! Elsewhere: group placement (`shard::planner`), membership changes (`leader::membership_driver`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use minikv_base::env::clock;
use minikv_base::env::task::{self, JoinHandle};
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::jobs::{Job, JobError};
use minikv_cluster::group::checkpoint::Backpressure;
use minikv_cluster::group::cluster_cache::ClusterCache;
use minikv_cluster::group::other_nodes::OtherNodes;
use minikv_cluster::group::registry::Registry;
use minikv_cluster::group::remote::NoLocalRows;
use minikv_cluster::group::term_requests::TermRequests;
use minikv_cluster::group::{Group, damaged_log};
use minikv_cluster::leader::{membership_driver, timers};
use minikv_cluster::raft::types::vote_in_unused_term;
use minikv_cluster::repair::{copies, member};
use minikv_cluster::replica::Replica;
use minikv_cluster::replica::peers::Peers;
use minikv_cluster::replica::snapshot_receiver::SnapshotDir;
use minikv_cluster::shard::router::Router;
use minikv_drives::DriveManager;
use minikv_proto::backup::{Answer as BackupAnswer, BackupRequest};
use minikv_proto::drive;
use minikv_proto::peer::{self, peer_request, reply};
use minikv_proto::row;
use minikv_proto::standby::{Compare, Difference};
use minikv_state::cluster_version::ClusterVersion;
use minikv_state::read;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::hosted_file::{HostedGroups, Hosting, LogEnd};
use super::{HostError, group_data, recover, report, upgrade};
use crate::backup::{self, Holds};
use crate::boot::diverged;
use crate::boot::exchange::BootExchange;
use crate::boot::identity::Identity;
use crate::gateways::Gateways;
use crate::owner_mark::DirectoryOwner;
use crate::peer_requests::NodeService;
use crate::start_groups::start_group;
use crate::storage::{Storage, checkpoint_limits};
use crate::{NodeOptions, StartError};

const MEMBERS_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time allowed for the readers and writers of a leaving replica to finish.
const USERS_TIMEOUT: Duration = Duration::from_secs(5);

/// The groups on this node, and everything needed to open one.
pub(crate) struct GroupHost {
    pub storage: Arc<Storage>,
    pub identity: Identity,
    pub options: NodeOptions,
    /// Woken when a group's log has grown enough for a checkpoint.
    pub grown: Arc<Notify>,
    pub pressure: Arc<Backpressure>,
    pub peers: Option<Arc<dyn Peers>>,
    /// `None` on a standalone node.
    pub boots: Option<Arc<BootExchange>>,
    pub router: Arc<Router>,
    pub gateways: Arc<Gateways>,
    /// The contents of the `hosted` file; changed by one task at a time.
    pub listed: tokio::sync::Mutex<HostedGroups>,
    /// The tasks that work for each group.
    pub tasks: Mutex<BTreeMap<GroupId, Vec<JoinHandle<()>>>>,
    /// Set when the node is stopping. No replicas are added or removed after that.
    pub closed: AtomicBool,
    /// Held by an operator's `recover`, so that only one recovery runs at a time.
    pub recovering: tokio::sync::Mutex<()>,
    /// The state that this node holds for backups.
    pub holds: Arc<Holds>,
    pub term_requests: Arc<TermRequests>,
    /// Set at the end of startup.
    pub drives: std::sync::OnceLock<Arc<DriveManager>>,
    pub node: std::sync::OnceLock<std::sync::Weak<crate::Node>>,
}

impl GroupHost {
    fn registry(&self) -> &Registry {
        &self.router.groups
    }

    fn cluster_cache(&self) -> &Arc<ClusterCache> {
        &self.router.cluster_cache
    }

    fn node(&self) -> NodeId {
        self.identity.node
    }

    fn other_nodes(&self) -> Vec<NodeId> {
        let is_other = |node: &NodeId| *node != self.node();
        self.cluster_cache()
            .with(|known| known.present().filter(is_other).collect())
    }

    fn is_unknown(&self, id: GroupId) -> bool {
        id.0 > self.cluster_cache().with(|known| known.data_groups)
    }

    /// A handle for local requests to a group that is hosted on other nodes. `None`: no such group.
    pub(crate) fn remote_group(&self, id: GroupId) -> Option<Arc<Group>> {
        if self.is_unknown(id) {
            return None;
        }
        let arrivals = SnapshotDir {
            disk: self.storage.disk.clone(),
            dir: self.options.data_dir.join("incoming").join(id.to_string()),
        };
        let replica = Replica::new(
            id,
            self.node(),
            Arc::new(NoLocalRows),
            self.storage.store.clone(),
            arrivals,
            checkpoint_limits(&self.options),
            self.grown.clone(),
        );
        let log = self.storage.log.clone();
        let peers = self.peers.clone();
        let replica = Arc::new(replica.ok()?);
        let memory = self.storage.leader_memory(id);
        let group = Group::new(replica, log, self.pressure.clone(), peers, memory);
        group.set_others(self.others());
        group.set_remote();
        Some(Arc::new(group))
    }

    /// The nodes that serve requests which this node cannot serve itself.
    pub(crate) fn others(&self) -> OtherNodes {
        let first = self.options.first_peers();
        OtherNodes::new(
            self.cluster_cache().clone(),
            self.term_requests.clone(),
            first,
            self.node(),
        )
    }

    /// Starts a group's tasks: repair of copies and of the replica, and membership changes while it
    /// leads.
    pub(crate) fn start_tasks(&self, group: &Arc<Group>) {
        let mut tasks = Vec::new();
        let jobs = &self.router.jobs;
        group.report_clean_ups_to(jobs);
        if group.id != GroupId::DIRECTORY {
            tasks.push(task::spawn(copies::run(group.clone(), jobs.clone())));
            if !self.router.is_trial {
                let timers = timers::run(Arc::downgrade(&self.router), group.clone(), jobs.clone());
                tasks.push(task::spawn(timers));
            }
        }
        if group.peers.is_some() {
            tasks.push(task::spawn(group.clone().follow_raft()));
            tasks.push(task::spawn(member::run(group.clone(), jobs.clone())));
            let groups = self.router.groups.clone();
            let driver = membership_driver::run(
                group.clone(),
                self.cluster_cache().clone(),
                groups,
                jobs.clone(),
            );
            tasks.push(task::spawn(driver));
        }
        self.tasks.lock().insert(group.id, tasks);
    }

    /// Stops the tasks of all groups. No replica is added or removed after this.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks.values().flatten() {
            task.abort();
        }
    }

    fn stop_tasks(&self, group: GroupId) {
        for task in self.tasks.lock().remove(&group).into_iter().flatten() {
            task.abort();
        }
    }

    /// Creates a local replica of a group, unless one exists.
    async fn host_group(&self, id: GroupId, asked: peer::Host) -> Result<(), HostError> {
        let voters = asked.voters.iter().copied().map(NodeId).collect();
        if let Some(group) = self.registry().find(id) {
            group.note_voters(asked.term, voters);
            return Ok(());
        }
        if self.is_unknown(id) {
            return Err(HostError::UnknownGroup(id));
        }
        if self
            .cluster_cache()
            .with(|known| known.is_gone(self.node()))
        {
            return Err(HostError::NodeRemoved(self.node().0));
        }
        let mut listed = self.listed.lock().await;
        if self.closed.load(Ordering::Acquire) {
            return Err(HostError::Stopping);
        }
        if let Some(group) = self.registry().find(id) {
            group.note_voters(asked.term, voters);
            return Ok(());
        }
        let acknowledged = match listed.0.get(&id).cloned() {
            Some(Hosting::Leaving { vote, acknowledged }) => {
                // Make the `hosted` file durable before deleting anything, as in `delete_data`.
                self.write(&listed).await?;
                group_data::delete(&self.storage, &self.options.data_dir, id, vote).await?;
                acknowledged
            }
            Some(Hosting::Left(acknowledged) | Hosting::Hosted { acknowledged, .. }) => {
                acknowledged
            }
            None => LogEnd::default(),
        };
        // Every committed entry that this node acknowledged must be at or below the floor. That
        // holds if the request comes from a leader of a later term, or has at least the same index
        // in the same term. Otherwise the request is rejected, and its sender retries if it still
        // leads.
        let floor = asked.floor;
        let asked = LogEnd {
            term: asked.term,
            index: floor,
        };
        if asked < acknowledged {
            return Err(HostError::Outdated(id));
        }
        let acknowledged = acknowledged.max(asked);
        let hosted = Hosting::Hosted {
            floor,
            acknowledged,
        };
        listed.0.insert(id, hosted);
        self.write(&listed).await?;
        let (options, peers) = (&self.options, self.peers.clone());
        let group = self.storage.open_group(
            (id, Some(floor)),
            &self.identity,
            options,
            &self.grown,
            &self.pressure,
            peers,
        );
        let group = group.await?;
        group.set_others(self.others());
        group.set_floor(floor);
        group.note_voters(asked.term, voters);
        start_group(&group, &[]).await?;
        tracing::info!(group = %id, "this node now hosts a replica of the group");
        self.start_tasks(&group);
        self.registry().insert(group);
        Ok(())
    }

    /// Allows a replica to vote once it has applied its floor. Durable on return.
    async fn note_caught_up(&self, id: GroupId) -> Result<(), HostError> {
        let Some(group) = self.registry().find(id) else {
            return Ok(());
        };
        if group.floor() == 0 || group.replica.applied() < group.floor() {
            return Ok(());
        }
        let mut listed = self.listed.lock().await;
        let Some(Hosting::Hosted { floor, .. }) = listed.0.get_mut(&id) else {
            return Ok(());
        };
        let before = std::mem::take(floor);
        if let Err(error) = self.write(&listed).await {
            if let Some(Hosting::Hosted { floor, .. }) = listed.0.get_mut(&id) {
                *floor = before;
            }
            return Err(error);
        }
        group.set_floor(0);
        if let Some(raft) = group.raft().filter(|_| !group.log.is_stalled()) {
            raft.set_may_lead(true, true);
        }
        Ok(())
    }

    async fn write(&self, listed: &HostedGroups) -> Result<(), HostError> {
        let (disk, dir) = (&*self.storage.disk, &self.options.data_dir);
        let unmarked = listed.unmark_leaving(disk, dir, DirectoryOwner::from(&self.identity));
        unmarked.await.map_err(HostError::ListNotWritten)?;
        let written = listed.write(disk, dir);
        written.await.map_err(HostError::ListNotWritten)
    }

    /// Leaves the groups that are assigned to other nodes, and deletes leftovers from earlier
    /// removals.
    pub(crate) async fn leave_groups(&self, removal: &Job) {
        for group in self.registry().all() {
            let wanted = self.cluster_cache().with(|known| known.wanted(group.id));
            if wanted.is_none_or(|wanted| wanted.contains(&self.node().0))
                || diverged::is_stopped(&group)
            {
                continue;
            }
            if let Err(error) = self.leave(&group).await {
                tracing::debug!(group = %group.id, %error, "keeping this node's replica for now");
            }
        }
        let listed = &mut *self.listed.lock().await;
        let leaving = |(id, hosting): (&GroupId, &Hosting)| {
            let is_leaving = matches!(hosting, Hosting::Leaving { .. });
            is_leaving.then_some(*id)
        };
        let leaving: Vec<GroupId> = listed.0.iter().filter_map(leaving).collect();
        let mut deleted = Ok(());
        for id in leaving {
            if let Err(error) = self.delete_data(id, listed).await {
                tracing::warn!(group = %id, %error, "failed to delete a removed replica's data; will retry");
                deleted = Err(JobError::transient(format!("{id}: {error}")));
            }
        }
        removal.report(deleted);
    }

    async fn leave(&self, group: &Arc<Group>) -> Result<(), HostError> {
        let id = group.id;
        if self.is_member(id).await? {
            return Err(HostError::IsMember(id));
        }
        if let (Some(peers), Some(boots)) = (&self.peers, &self.boots)
            && !diverged::may_delete(group, &**peers, self.other_nodes(), boots).await
        {
            let why = "no leader has confirmed that it has this replica's entries".to_owned();
            return Err(HostError::MembersUnknown { group: id, why });
        }
        let mut listed = self.listed.lock().await;
        if self.closed.load(Ordering::Acquire) {
            return Ok(());
        }
        // From here on the replica acknowledges nothing. If the leader re-added it in the meantime,
        // the second response shows that.
        self.registry().remove(id);
        match self.is_member(id).await {
            Ok(false) => {}
            other => {
                self.registry().insert(group.clone());
                return Err(other.err().unwrap_or(HostError::IsMember(id)));
            }
        }
        self.stop_tasks(id);
        // Mark the group as remote before its Raft stops, so that in-flight requests continue
        // through other nodes.
        group.set_remote();
        let raft = group.raft();
        group.set_raft(None);
        if let Some(raft) = raft {
            raft.stop().await;
        }
        // No snapshot or upload frame may arrive after the deletion.
        let _arrivals = group.stop_installing().await;
        group.replica.stage_watches.close();
        let log = self.storage.log.log_state(id);
        let vote = match damaged_log::reason_not_to_vote(group) {
            // The replica may have voted in a term that the damaged log no longer shows.
            Some(_) => vote_in_unused_term(log.vote, log.last, self.node()),
            None => Ok(log.vote.unwrap_or_default()),
        };
        let vote = vote.map_err(StartError::group(id))?;
        let end = log.last.map_or(LogEnd::default(), |at| LogEnd {
            term: at.term,
            index: at.index,
        });
        let acknowledged = match listed.0.get(&id) {
            Some(Hosting::Hosted { acknowledged, .. }) => end.max(*acknowledged),
            _ => end,
        };
        listed.0.insert(id, Hosting::Leaving { vote, acknowledged });
        // Every reader and writer of the replica holds a reference to it.
        let deadline = clock::now() + USERS_TIMEOUT;
        let is_used = || Arc::strong_count(group) > 1 || Arc::strong_count(&group.replica) > 1;
        while is_used() && clock::now() < deadline {
            clock::sleep(Duration::from_millis(50)).await;
        }
        self.delete_data(id, &mut listed).await
    }

    /// Deletes the data of a group that is leaving. Idempotent.
    async fn delete_data(&self, id: GroupId, listed: &mut HostedGroups) -> Result<(), HostError> {
        let Some(Hosting::Leaving { vote, acknowledged }) = listed.0.get(&id).cloned() else {
            return Ok(());
        };
        // Make this durable before deleting anything, so that startup never opens a half-deleted
        // group.
        self.write(listed).await?;
        group_data::delete(&self.storage, &self.options.data_dir, id, vote).await?;
        listed.0.insert(id, Hosting::Left(acknowledged));
        self.write(listed).await?;
        tracing::info!(group = %id, "this node no longer hosts a replica of the group");
        Ok(())
    }

    /// Whether the group's leader on another node names this node as a member.
    async fn is_member(&self, id: GroupId) -> Result<bool, HostError> {
        minikv_base::planted!("data-removed-without-asking" => return Ok(false));
        Ok(self.ask_members(id).await?.contains(&self.node().0))
    }

    /// A group's members according to its leader, on this or another node. A majority confirmed the
    /// leader after this call began.
    pub(crate) async fn members(&self, id: GroupId) -> Result<Vec<u64>, HostError> {
        match self.members_as_leader(id).await {
            Ok(members) => Ok(members),
            Err(_) => self.ask_members(id).await,
        }
    }

    /// The members according to a leader on another node.
    async fn ask_members(&self, group: GroupId) -> Result<Vec<u64>, HostError> {
        let unknown = |why: String| HostError::MembersUnknown { group, why };
        let peers = self.peers.as_ref();
        let peers = peers.ok_or_else(|| unknown("this node has no peers".to_owned()))?;
        let mut nodes: Vec<NodeId> = self.cluster_cache().with(|known| {
            let wanted = known.wanted(group).unwrap_or_default();
            let others = known.present().filter(|node| !wanted.contains(&node.0));
            wanted.iter().copied().map(NodeId).chain(others).collect()
        });
        nodes.retain(|node| *node != self.node());
        let mut why = "there is no other node".to_owned();
        // Query all nodes at once: non-leaders say so, and a dead node causes no delay.
        let asked = nodes.into_iter().map(|node| {
            let question = peer_request::What::Members(peer::Members {});
            peers.ask(node, group, question, MEMBERS_ANSWER_TIMEOUT)
        });
        let mut asked: FuturesUnordered<_> = asked.collect();
        while let Some(answer) = asked.next().await {
            match answer {
                Ok(reply::What::Members(are)) if are.refused.is_empty() => return Ok(are.nodes),
                Ok(reply::What::Members(are)) => why = are.refused,
                Ok(_) => why = "the peer sent an unexpected response".to_owned(),
                Err(error) => why = error.to_string(),
            }
        }
        Err(unknown(why))
    }

    /// The members according to the local replica, if it is the leader.
    async fn members_as_leader(&self, id: GroupId) -> Result<Vec<u64>, HostError> {
        let group = self.registry().get(id)?;
        let raft = group.raft().ok_or(HostError::NotLeader(id))?;
        if !group.leads() {
            return Err(HostError::NotLeader(id));
        }
        let view = group.read().await?;
        let members = read::members(&*view).map_err(minikv_storage::engine::unreadable)?;
        let of_raft = raft.members().await.map_err(|error| HostError::Raft {
            group: id,
            cause: error.into(),
        })?;
        if !raft.status().leads {
            return Err(HostError::NotLeader(id));
        }
        let mut nodes = of_raft.nodes();
        nodes.extend(members.iter().map(|member| member.node));
        Ok(nodes.into_iter().collect())
    }
}

/// Implemented on a weak reference, because the node owns the transport, which holds this service.
impl NodeService for Weak<GroupHost> {
    fn drive(&self, asked: drive::DriveRequest) -> BoxFuture<'_, Result<drive::Answer, HostError>> {
        let drives = self.drives();
        Box::pin(async move { Ok(drives.ok_or(HostError::NotRunning)?.answer(asked).await) })
    }

    fn drives(&self) -> Option<Arc<DriveManager>> {
        self.upgrade()?.drives.get().cloned()
    }

    fn backup(&self, asked: BackupRequest) -> BoxFuture<'_, Result<BackupAnswer, HostError>> {
        let host = self.upgrade();
        Box::pin(async move {
            let host = host.ok_or(HostError::Stopping)?;
            Ok(backup::answer(&host, asked).await?)
        })
    }

    fn compare(&self, request: Compare) -> BoxFuture<'_, Result<Difference, HostError>> {
        let host = self.upgrade();
        Box::pin(async move {
            let host = host.ok_or(HostError::Stopping)?;
            Ok(backup::compare(&host, request).await?)
        })
    }

    fn host(&self, group: GroupId, asked: peer::Host) -> BoxFuture<'_, Result<(), HostError>> {
        let host = self.upgrade();
        Box::pin(async move {
            let host = host.ok_or(HostError::Stopping)?;
            // Run on a dedicated thread, because hosting a group opens files.
            let hosted = async move { host.host_group(group, asked).await };
            task::spawn_thread("host", hosted).await?
        })
    }

    fn note_caught_up(&self, group: GroupId) -> BoxFuture<'_, Result<(), HostError>> {
        let host = self.upgrade();
        Box::pin(async move {
            let host = host.ok_or(HostError::Stopping)?;
            host.note_caught_up(group).await
        })
    }

    fn members(&self, group: GroupId) -> BoxFuture<'_, peer::MembersResponse> {
        let host = self.upgrade();
        Box::pin(async move {
            let members = match host {
                Some(host) => host.members_as_leader(group).await,
                None => Err(HostError::Stopping),
            };
            match members {
                Ok(nodes) => peer::MembersResponse {
                    nodes,
                    refused: String::new(),
                },
                Err(error) => peer::MembersResponse {
                    nodes: Vec::new(),
                    refused: error.to_string(),
                },
            }
        })
    }

    fn versions(
        &self,
        asked: peer::Versions,
    ) -> BoxFuture<'_, Result<peer::VersionsResponse, HostError>> {
        let host = self.upgrade();
        Box::pin(async move {
            let host = host.ok_or(HostError::Stopping)?;
            let newest = upgrade::keep(&host, ClusterVersion(asked.keep)).await?;
            Ok(peer::VersionsResponse { newest: newest.0 })
        })
    }

    fn report(&self) -> Result<peer::NodeReport, HostError> {
        let host = self.upgrade().ok_or(HostError::Stopping)?;
        Ok(report::of_this_node(&host))
    }

    fn condition(&self) -> Option<minikv_proto::control::Condition> {
        Some(self.upgrade()?.node.get()?.upgrade()?.condition())
    }

    fn admit(&self, node: row::Node) -> BoxFuture<'_, Result<peer::Joined, HostError>> {
        let host = self.upgrade();
        Box::pin(async move {
            let host = host.ok_or(HostError::Stopping)?;
            upgrade::admit(&host, node).await
        })
    }

    fn survey(&self, asked: peer::Survey) -> BoxFuture<'_, Result<peer::Surveyed, HostError>> {
        let host = self.upgrade();
        Box::pin(async move {
            let host = host.ok_or(HostError::Stopping)?;
            Ok(recover::survey(&host, asked).await)
        })
    }

    fn go_on(&self, asked: peer::GoOn) -> BoxFuture<'_, Result<(), HostError>> {
        let host = self.upgrade();
        Box::pin(async move {
            let host = host.ok_or(HostError::Stopping)?;
            recover::go_on(&host, asked).await
        })
    }
}
