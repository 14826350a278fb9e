//! What an operator asks for through any node: list the cluster's nodes, drain one, remove one.
//!
//! Always true:
//! * a node is removed only when no group has a member there. By force it is removed anyway: that is for a node that is lost, and
//!   data that only this node held is lost with it;
//! * every refusal says what to do instead.

use std::collections::{BTreeMap, BTreeSet};

use minikv_proto::entry as wire;
use minikv_proto::row::{self, MemberRole, NodeState};

use super::lost_majority::list;
use super::upgrade;
use crate::engine::EngineError;
use crate::group::cluster_cache::{ClusterState, node_state};
use crate::ids::GroupId;
use crate::node::Node;
use crate::shard::router::Router;
use crate::state::answer::{Answer, TryAgain};
use crate::state::cluster_version::ClusterVersion;
use crate::state::entry::Body;
use crate::state::read;
use crate::state::replicas::Replicas;
use crate::types::{KvError, Refusal};

/// The node's row may change between reading and writing it.
const MAX_TRIES: usize = 16;

/// A node as the directory has it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterNode {
    pub id: u64,
    pub state: NodeState,
    /// May be empty.
    pub zone: String,
    /// Share of the groups that the node takes, relative to the others.
    pub weight: u32,
    /// The groups that are to lie on it.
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
    #[error("there is no node {0} in this cluster; look at its status for those there are")]
    NoSuchNode(u64),
    #[error("node {0} was removed before; an empty disk joins under a new id")]
    Gone(u64),
    /// Groups still have members there.
    #[error(
        "node {node} still has members of groups {}; drain it and wait until it has none, or, if it is lost for \
         good, remove it by force", list(.groups)
    )]
    StillHolds { node: u64, groups: Vec<u16> },
    /// Its groups could not move to other nodes.
    #[error(
        "{left} active nodes would stay and groups need {needed}; let another node join first, or, if this one is lost for \
         good, remove it by force"
    )]
    TooFew {
        /// Active nodes without this one.
        left: usize,
        /// Members of a group.
        needed: usize,
    },
    /// Not all nodes run the newest build.
    #[error(
        "node {node} runs a minikv that reads cluster version {reads}, and others read {newest}; start the newer minikv there, then \
         upgrade again"
    )]
    OldBuild {
        node: u64,
        reads: ClusterVersion,
        /// Of any node.
        newest: ClusterVersion,
    },
    #[error(
        "the gateway at {address} runs a minikv that reads cluster version {reads}, and others read {newest}; start the newer minikv \
         there, then upgrade again"
    )]
    OldGateway {
        address: String,
        reads: ClusterVersion,
        /// Of any node.
        newest: ClusterVersion,
    },
    /// Without an answer of every node nothing is upgraded: it may run an older build.
    #[error(
        "node {node} does not say which cluster version it reads ({why}); start it, or, if it is lost for good, remove it by \
         force, then upgrade again"
    )]
    NoVersion { node: u64, why: String },
    #[error("a cluster keeps 3 or 5 copies of everything, and not {0}")]
    NoReplicas(usize),
    /// Copies are not deleted.
    #[error(
        "everything has {has} copies already, and minikv does not delete any to have {wanted}; leave the number as it is"
    )]
    MoreCopies { has: usize, wanted: usize },
    /// Group 0 refused the change.
    #[error("{0}")]
    Refused(String),
    /// Group 0 did not answer, or the outcome is unknown.
    #[error(transparent)]
    Kv(#[from] KvError),
}

/// Whether enough active nodes are left for every group without this one.
fn enough_without(known: &ClusterState, node: u64) -> Result<(), ClusterError> {
    let active = known.nodes.values();
    let active = active.filter(|other| node_state(other) == NodeState::Active && other.id != node);
    let left = active.count();
    let copies = known.placements.values().map(|placed| placed.nodes.len());
    let needed = copies.max().unwrap_or(0).max(Replicas::LEAST);
    match left >= needed {
        true => Ok(()),
        false => Err(ClusterError::TooFew { left, needed }),
    }
}

impl Node {
    /// The nodes of the cluster.
    pub async fn cluster(&self) -> Result<Vec<ClusterNode>, KvError> {
        Ok(ClusterNode::all(&self.directory_now().await?))
    }

    /// Moves all groups of a node to others. The node serves meanwhile. Returns when that is decided, not when it is done.
    pub async fn drain(&self, node: u64) -> Result<(), ClusterError> {
        enough_without(&self.directory_now().await?, node)?;
        self.change(node, NodeState::Draining, false).await
    }

    /// Cancels a drain.
    pub async fn undrain(&self, node: u64) -> Result<(), ClusterError> {
        self.change(node, NodeState::Active, false).await
    }

    /// Removes a node from the cluster for ever. `forced`: also one that groups have members on, because it is lost.
    pub async fn remove(&self, node: u64, forced: bool) -> Result<(), ClusterError> {
        if !forced {
            let known = self.directory_now().await?;
            enough_without(&known, node)?;
            // First where groups are to lie, then where they do. A leader that adds a member looks in the other order, so that
            // one of the two notices the other.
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
        }
        self.change(node, NodeState::Gone, forced).await
    }

    /// This node's id.
    pub fn id(&self) -> u64 {
        self.identity.node.0
    }

    /// The leader of each group that has a member here, as far as it knows.
    pub fn leaders(&self) -> BTreeMap<u16, u64> {
        let groups = self.router.groups.all();
        let led = groups.filter_map(|group| Some((group.id.0, group.raft()?.leader()?.0)));
        led.collect()
    }

    /// Lets all nodes write what the newest build that each of them runs can read. Older builds are refused from then on. Returns the
    /// cluster version after that.
    pub async fn upgrade_cluster(&self) -> Result<ClusterVersion, ClusterError> {
        let version = upgrade::raise(&self.host, None).await?;
        if let Err(error) = upgrade::upgrade_feeds(&self.host, self.router.data_groups()?).await {
            tracing::warn!(%error, "the leader of the group will retry within a minute");
        }
        Ok(version)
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

    /// The voters of each group that has a member here and changes none at this moment, as far as that member knows.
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

    /// The members of each group that has one here, as this node's replica names them.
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

    /// How many runs of chunks each node still has to fetch, by group, as this node's replicas know it. An error: this node cannot read
    /// its rows, and does not know.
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

    /// Who or what holds up changes of members, a line for each group that this node leads.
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

    async fn change(&self, node: u64, to: NodeState, forced: bool) -> Result<(), ClusterError> {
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
            Answer::Done(_) => return Ok(()),
            Answer::TryAgain(TryAgain::StaleEpoch(_)) => {}
            Answer::Refused(Refusal::Unsupported(why)) => {
                return Err(ClusterError::Refused(why));
            }
            other => {
                return Err(KvError::Unavailable(format!("group 0: {other}")).into());
            }
        }
    }
    Err(KvError::Unavailable("the node changes too fast".to_owned()).into())
}
