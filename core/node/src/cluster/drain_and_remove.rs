//! Operator commands, available through any node: list the cluster's nodes, drain a node, remove a
//! node.
//!
//! Always true:
//! * a node is removed only when it hosts no replicas, unless removal is forced. Forcing is meant
//!   for a lost node, and loses any data that only that node held. It is rejected if the node is
//!   running and objects need it;
//! * every rejection says what to do instead.

use std::collections::{BTreeMap, BTreeSet};

use minikv_base::ids::GroupId;
use minikv_base::types::{KvError, Refusal};
use minikv_cluster::group::cluster_cache::{ClusterState, node_state};
use minikv_cluster::shard::router::Router;
use minikv_proto::entry as wire;
use minikv_proto::row::{self, MemberRole, NodeState};
use minikv_state::apply_result::{ApplyResult, TryAgain};
use minikv_state::cluster_version::ClusterVersion;
use minikv_state::entry::Body;
use minikv_state::read;
use minikv_state::replicas::Replicas;
use minikv_storage::engine::EngineError;

use super::lost_majority::list;
use super::upgrade;
use crate::Node;

/// The maximum number of attempts to update the node's row, which may change between the read and
/// the write.
const MAX_TRIES: usize = 16;

/// A node as recorded in the directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterNode {
    pub id: u64,
    pub state: NodeState,
    /// The node's zone, which can be empty.
    pub zone: String,
    /// Share of the groups that the node takes, relative to the others.
    pub weight: u32,
    /// The groups assigned to it.
    pub groups: Vec<u16>,
}

impl ClusterNode {
    pub(super) fn all(known: &ClusterState) -> Vec<ClusterNode> {
        let groups_of = |node: u64| {
            let placed = known.placements.iter();
            let here = placed.filter(|(_, placed)| placed.nodes.contains(&node));
            here.map(|(group, _)| group.0).collect()
        };
        let nodes = known.nodes.values().map(|node| ClusterNode {
            id: node.id,
            state: node_state(node),
            zone: node.zone.clone(),
            weight: node.weight,
            groups: groups_of(node.id),
        });
        nodes.collect()
    }
}

/// Why the cluster was not changed. Each message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error("there is no node {0} in this cluster; check the cluster's status for its nodes")]
    NoSuchNode(u64),
    #[error("node {0} has already been removed; an empty disk can join with a new ID")]
    Gone(u64),
    /// The node still hosts replicas.
    #[error(
        "node {node} still has replicas of groups {}; drain it and wait until it has none, or, if it is \
         permanently lost, remove it by force", list(.groups)
    )]
    StillHolds { node: u64, groups: Vec<u16> },
    /// Its groups could not move to other nodes.
    #[error(
        "only {left} active nodes would remain, but groups need {needed}; let another node join first, or, if this one is permanently lost, remove it by force"
    )]
    TooFew {
        /// The number of active nodes, excluding this one.
        left: usize,
        /// The number of members that a group needs.
        needed: usize,
    },
    /// Not all nodes run the newest build.
    #[error(
        "node {node} runs a minikv that reads cluster version {reads}, but other nodes read {newest}; start the newer minikv there, then upgrade again"
    )]
    OldBuild {
        node: u64,
        reads: ClusterVersion,
        /// The newest version that any node supports.
        newest: ClusterVersion,
    },
    #[error(
        "the gateway at {address} runs a minikv that reads cluster version {reads}, but other nodes read {newest}; start the newer minikv there, then upgrade again"
    )]
    OldGateway {
        address: String,
        reads: ClusterVersion,
        /// The newest version that any node supports.
        newest: ClusterVersion,
    },
    /// An upgrade needs a response from every node, because a silent one may run an older build.
    #[error(
        "node {node} did not report which cluster version it reads ({why}); start it, or, if it is permanently lost, remove it by force, then upgrade again"
    )]
    NoVersion { node: u64, why: String },
    #[error("the replica count must be 3 or 5, not {0}")]
    NoReplicas(usize),
    /// The replica count cannot be reduced, because existing copies are never deleted.
    #[error(
        "cannot reduce the replica count to {wanted}: groups already have {has} copies, and minikv does not delete any"
    )]
    MoreCopies { has: usize, wanted: usize },
    /// Group 0 rejected the change.
    #[error("{0}")]
    Refused(String),
    /// Group 0 did not respond, or the outcome is unknown.
    #[error(transparent)]
    Kv(#[from] KvError),
}

/// Whether enough active nodes are left for every group without this one.
fn enough_without(known: &ClusterState, node: u64) -> Result<(), ClusterError> {
    let active = known.nodes.values();
    let active = active.filter(|other| node_state(other) == NodeState::Active && other.id != node);
    let left = active.count();
    let copies = known.placements.values().map(|placed| placed.nodes.len());
    let copies = copies.max().unwrap_or(0);
    let needed = copies.max(Replicas::LEAST);
    if left >= needed {
        Ok(())
    } else if copies == 1 {
        require_other_replicas(known, node)
    } else {
        Err(ClusterError::TooFew { left, needed })
    }
}

/// A group moves only by growing to three replicas.
fn require_other_replicas(known: &ClusterState, node: u64) -> Result<(), ClusterError> {
    if known
        .placements
        .values()
        .any(|placed| placed.nodes == [node])
    {
        return Err(ClusterError::Refused(format!(
            "node {node} has the only replica of the data; it can be drained once three other nodes have joined"
        )));
    }
    Ok(())
}

impl Node {
    /// The nodes of the cluster.
    pub async fn cluster(&self) -> Result<Vec<ClusterNode>, KvError> {
        Ok(ClusterNode::all(&self.directory_now().await?))
    }

    /// Moves all of a node's groups to other nodes while it keeps serving. Returns once the drain
    /// is committed, not when it completes.
    pub async fn drain(&self, node: u64) -> Result<(), ClusterError> {
        enough_without(&self.directory_now().await?, node)?;
        self.change(node, NodeState::Draining, false).await
    }

    /// Cancels a drain.
    pub async fn undrain(&self, node: u64) -> Result<(), ClusterError> {
        self.change(node, NodeState::Active, false).await
    }

    /// Permanently removes a node from the cluster. `forced`: remove it even if it still hosts
    /// replicas, because it is lost.
    pub async fn remove(&self, node: u64, forced: bool) -> Result<(), ClusterError> {
        let known = self.directory_now().await?;
        if forced {
            require_other_replicas(&known, node)?;
            let bytes = self.drives.bytes_needing_running_node(node).await?;
            if bytes > 0 {
                return Err(ClusterError::Refused(format!(
                    "node {node} is running, and {bytes} bytes of objects cannot be read without it; run `minikv cluster drain {node}`, and remove it when it is empty"
                )));
            }
        } else {
            enough_without(&known, node)?;
            // Check planned placement first, then actual membership. A leader that adds a member
            // checks in the opposite order, so one of the two always notices the other.
            let placed = known.placements.iter();
            let placed = placed.filter(|(_, placed)| placed.nodes.contains(&node));
            let mut groups: Vec<u16> = placed.map(|(group, _)| group.0).collect();
            if !groups.is_empty() {
                return Err(ClusterError::StillHolds { node, groups });
            }
            for group in (0..=known.data_groups).map(GroupId) {
                if self.members_of(group).await?.contains(&node) {
                    groups.push(group.0);
                }
            }
            if !groups.is_empty() {
                return Err(ClusterError::StillHolds { node, groups });
            }
            let drives = self.drives.drives_in_use_on(node).await?;
            if let Some(drive) = drives.first() {
                return Err(ClusterError::Refused(format!(
                    "drive {drive} of node {node} still holds fragments; drain the node and wait until `minikv drive ls` shows its drives as drained"
                )));
            }
        }
        self.change(node, NodeState::Gone, forced).await
    }

    /// This node's id.
    pub fn id(&self) -> u64 {
        self.identity.node.0
    }

    /// Raises the cluster version to the newest one that all nodes support. Older builds are
    /// rejected from then on. Returns the new cluster version.
    pub async fn upgrade_cluster(&self) -> Result<ClusterVersion, ClusterError> {
        upgrade::raise(&self.host, None).await
    }

    /// The cluster version, as far as this node knows.
    pub fn cluster_version(&self) -> ClusterVersion {
        self.router.cluster_cache.version()
    }

    /// The nodes whose clocks are wrong, and by how many milliseconds each is ahead of the majority's, as far as this node knows.
    pub fn clock_errors(&self) -> BTreeMap<u64, i64> {
        let errors = self.router.cluster_cache.clock_errors(self.identity.node);
        errors
            .into_iter()
            .map(|(node, error)| (node.0, error))
            .collect()
    }

    /// The voters of each locally hosted group with no membership change in progress, as known to
    /// the local replica.
    pub fn settled_voters(&self) -> BTreeMap<u16, Vec<u64>> {
        let mut all = BTreeMap::new();
        for group in self.router.groups.all() {
            let Some(members) = group.raft().map(|raft| raft.recent_members()) else {
                continue;
            };
            if let [voters] = &members.voters[..]
                && members.is_committed
            {
                all.insert(group.id.0, voters.iter().copied().collect());
            }
        }
        all
    }

    /// The members of each locally hosted group, according to the local replica.
    pub fn members(&self) -> BTreeMap<u16, Vec<(u64, MemberRole)>> {
        let mut all = BTreeMap::new();
        for group in self.router.groups.all() {
            let members = read::members(&*group.replica.view()).unwrap_or_default();
            let role = |member: &row::Member| {
                let role = MemberRole::try_from(member.role).unwrap_or(MemberRole::Learner);
                (member.node, role)
            };
            all.insert(group.id.0, members.iter().map(role).collect());
        }
        all
    }

    /// For each group, how many chunk runs each node still has to fetch, according to the local
    /// replica. An error means that this node cannot read the group's rows.
    pub fn missing_copies(&self) -> BTreeMap<u16, Result<BTreeMap<u64, u64>, EngineError>> {
        let mut all = BTreeMap::new();
        for group in self.router.groups.all() {
            let mut missing = read::missing_copies_by_node(&*group.replica.view());
            if let Ok(missing) = &mut missing {
                missing.retain(|_, runs| *runs > 0);
            }
            all.insert(group.id.0, missing);
        }
        all
    }

    /// The cause of each blocked membership change, one message per group that this node leads.
    pub fn waiting_changes(&self) -> Vec<String> {
        let groups = self.router.groups.all();
        let waiting = groups.filter_map(|group| {
            let what = group.change_waits_for()?;
            Some(format!("{}: {what}", group.id))
        });
        waiting.collect()
    }

    async fn members_of(&self, group: GroupId) -> Result<BTreeSet<u64>, KvError> {
        let members = self.host.members(group).await;
        let members = members.map_err(|error| KvError::Unavailable(format!("{group}: {error}")))?;
        Ok(members.into_iter().collect())
    }

    pub(super) async fn directory_now(&self) -> Result<ClusterState, KvError> {
        self.router.directory()?.query(ClusterState::read).await
    }

    pub(super) async fn change(
        &self,
        node: u64,
        to: NodeState,
        forced: bool,
    ) -> Result<(), ClusterError> {
        change_state(&self.router, node, to, forced).await
    }
}

/// Changes the state of a node in group 0.
pub(crate) async fn change_state(
    router: &Router,
    node: u64,
    to: NodeState,
    forced: bool,
) -> Result<(), ClusterError> {
    let directory = router.directory()?;
    for _ in 0..MAX_TRIES {
        let known = directory.query(ClusterState::read).await?;
        let row = known.nodes.get(&node);
        let row = row.ok_or(ClusterError::NoSuchNode(node))?;
        match node_state(row) {
            state if state == to => return Ok(()),
            NodeState::Gone => return Err(ClusterError::Gone(node)),
            NodeState::Joining if to == NodeState::Draining => {
                return Err(ClusterError::Refused(format!(
                    "node {node} has not finished joining and holds no data; remove it instead: minikv cluster remove {node}"
                )));
            }
            _ => {}
        }
        let body = Body::SetNodeState(wire::SetNodeState {
            node,
            revision: row.revision,
            state: to as i32,
            forced,
        });
        match directory.propose_idempotent(body).await? {
            ApplyResult::Done(_) => return Ok(()),
            ApplyResult::TryAgain(TryAgain::StaleEpoch(_)) => {}
            ApplyResult::Refused(Refusal::Unsupported(why)) => {
                return Err(ClusterError::Refused(why));
            }
            other => {
                return Err(KvError::Unavailable(format!("group 0: {other}")).into());
            }
        }
    }
    Err(KvError::Unavailable("the node's state is changing too quickly".to_owned()).into())
}
