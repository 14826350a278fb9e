//! Chooses another node to serve a group's requests when this node cannot.
//!
//! ```text
//!   this node has no replica, or is dropping it ──> other nodes only
//!   its replica is lagging ───────────────────────> other nodes, until it has caught up
//!   its replica knows no responsive leader ───────> other nodes, after a short wait
//! ```
//! Always true:
//! * a request in progress when this node drops its replica continues through other nodes,
//!   transparently to the client;
//! * no request waits long for a dead node, because other nodes are tried in the meantime.
//!
//! Elsewhere: reading through other nodes (`remote`), proposing through them (`forward`).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{GroupId, NodeId};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::Group;
use super::cluster_cache::ClusterCache;
use super::confirm::ConfirmHints;
use super::leader_search::{self, LeaderSearch};
use super::remote_rows::RemoteRows;
use super::term_requests::TermRequests;
use crate::raft::handle::RaftHandle;
use crate::replica::peers::{PeerError, Peers};

/// A lagging replica is tried again after at most this time.
const BEHIND_FOR: Duration = Duration::from_secs(5);
/// Once the local replica has known no usable leader for this long, a command asks all nodes for
/// the leader. An election takes less time than this.
const LEADER_KNOWN_WITHIN: Duration = Duration::from_millis(1_500);
/// How often a command that is waiting for the leader's response checks whether the leader has
/// changed. A local replica reports that at once.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// Reads of one group that may ask a second node at the same time. Without a limit, slow responses
/// would multiply the load that makes them slow.
const MAX_HEDGED_READS: usize = 4;

/// Routing state for a group's requests to other nodes. See the module documentation.
pub struct OtherNodes {
    cluster_cache: Arc<ClusterCache>,
    /// The nodes to try while the cluster cache is empty.
    first: Vec<NodeId>,
    this: NodeId,
    /// The node that responded last, or that another node reported as leader; 0 if none.
    hint: AtomicU64,
    /// Which of the nodes comes next while there is no hint.
    turn: AtomicU64,
    /// This node has no replica of the group, or is dropping it.
    only: AtomicBool,
    /// An entry that the local replica did not apply in time for a read, and when that was noticed.
    behind: Mutex<Option<(u64, Instant)>>,
    /// The newest entry that a response from another node may reflect.
    seen: AtomicU64,
    leader_search: LeaderSearch,
    pub(super) confirm_hints: ConfirmHints,
    pub(super) hedges: Semaphore,
    /// See `remote_feed`.
    pub(super) feed: Mutex<Weak<Mutex<RemoteRows>>>,
}

impl OtherNodes {
    pub fn new(
        cluster_cache: Arc<ClusterCache>,
        term_requests: Arc<TermRequests>,
        first: Vec<NodeId>,
        this: NodeId,
    ) -> OtherNodes {
        OtherNodes {
            cluster_cache,
            first,
            this,
            hint: AtomicU64::new(0),
            turn: AtomicU64::new(0),
            only: AtomicBool::new(false),
            behind: Mutex::default(),
            seen: AtomicU64::new(0),
            leader_search: LeaderSearch::default(),
            confirm_hints: ConfirmHints::new(term_requests),
            hedges: Semaphore::new(MAX_HEDGED_READS),
            feed: Mutex::default(),
        }
    }

    pub(super) fn node_count(&self) -> usize {
        self.cluster_cache.with(|known| known.present().count())
    }

    /// Nodes that may have replicas of the group, starting with those on which it should be placed.
    pub fn nodes(&self, group: GroupId) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.cluster_cache.with(|known| {
            let wanted = known.wanted(group).unwrap_or_default();
            let others = known.present().filter(|node| !wanted.contains(&node.0));
            wanted.iter().copied().map(NodeId).chain(others).collect()
        });
        if nodes.is_empty() {
            nodes = self.first.clone();
        }
        nodes.retain(|node| *node != self.this);
        nodes
    }

    /// The other nodes on which the group should be placed.
    pub(super) fn placed(&self, group: GroupId) -> Vec<NodeId> {
        self.cluster_cache.with(|known| {
            let nodes = known
                .placements
                .get(&group)
                .into_iter()
                .flat_map(|placed| &placed.nodes);
            nodes
                .copied()
                .map(NodeId)
                .filter(|node| *node != self.this)
                .collect()
        })
    }

    pub(super) fn is_placed_on(&self, group: GroupId, node: NodeId) -> bool {
        self.cluster_cache
            .with(|known| known.wanted(group).unwrap_or_default().contains(&node.0))
    }

    /// The node to try next.
    pub fn next(&self, group: GroupId) -> Option<NodeId> {
        self.next_besides(group, &BTreeSet::new())
    }

    /// The node to try next, excluding those in `asked`.
    pub(super) fn next_besides(&self, group: GroupId, asked: &BTreeSet<NodeId>) -> Option<NodeId> {
        let hint = NodeId(self.hint.load(Ordering::Relaxed));
        if hint.0 != 0 && !asked.contains(&hint) {
            return Some(hint);
        }
        let mut nodes = self.nodes(group);
        let turn = self.turn.load(Ordering::Relaxed) % nodes.len().max(1) as u64;
        nodes.rotate_left(turn as usize);
        nodes.into_iter().find(|node| !asked.contains(node))
    }

    /// Records that another node's response reflected this entry.
    pub(crate) fn note_seen(&self, applied: u64) {
        self.seen.fetch_max(applied, Ordering::Relaxed);
    }

    /// Moves on to another node after `node` failed to serve a request.
    pub(crate) fn turn_from(&self, node: NodeId) {
        let was = node.0;
        _ = self
            .hint
            .compare_exchange(was, 0, Ordering::Relaxed, Ordering::Relaxed);
        self.turn.fetch_add(1, Ordering::Relaxed);
    }

    /// Tries `node` next, because it served a request or was reported as leader.
    pub(crate) fn turn_to(&self, node: u64) {
        if node != self.this.0 {
            self.hint.store(node, Ordering::Relaxed);
        }
    }
}

impl Group {
    /// The other nodes, or `None` if this node is the whole cluster.
    pub fn others(&self) -> Option<&OtherNodes> {
        self.others.get()
    }

    /// Enables requests to other nodes.
    pub fn set_others(&self, others: OtherNodes) {
        self.set_clock(others.cluster_cache.clock().clone());
        _ = self.others.set(others);
    }

    /// The nodes that have the group's voting replicas, as far as this node knows.
    pub(crate) fn replica_nodes(&self) -> Vec<NodeId> {
        match (self.raft().filter(|_| !self.is_remote()), self.others()) {
            (Some(raft), _) => raft.voters().pop().into_iter().flatten().collect(),
            (None, Some(others)) => others.placed(self.id),
            (None, None) => Vec::new(),
        }
    }

    /// Whether this node has no replica of the group, or is dropping it.
    pub fn is_remote(&self) -> bool {
        let others = self.others.get();
        others.is_some_and(|others| others.only.load(Ordering::Acquire))
    }

    /// Sends all requests to other nodes from now on, including those in progress.
    pub fn set_remote(&self) {
        if let Some(others) = self.others.get() {
            others.only.store(true, Ordering::Release);
        }
    }

    /// An index that is at least that of every state which `query` has read so far.
    pub fn newest_index_read(&self) -> u64 {
        let remote = self
            .others()
            .map_or(0, |others| others.seen.load(Ordering::Relaxed));
        remote.max(self.replica.applied())
    }

    /// Whether requests on this node may have seen rows from other nodes that the local replica
    /// does not have yet. If so, those rows must not be used together with the local replica,
    /// because it might lack data that they reference.
    pub(crate) fn is_older_than_answers(&self) -> bool {
        let others = self.others.get();
        others.is_some_and(|others| {
            let seen = others.seen.load(Ordering::Relaxed);
            others.only.load(Ordering::Acquire) || self.replica.applied() < seen
        })
    }

    /// Records that the local replica did not apply this entry in time for a read.
    pub(super) fn note_behind(&self, index: u64) {
        if let Some(others) = self.others.get() {
            *others.behind.lock() = Some((index, clock::now()));
        }
    }

    /// Whether the local replica recently fell behind and has not caught up yet.
    pub(super) fn is_behind(&self) -> bool {
        let Some(others) = self.others.get() else {
            return false;
        };
        let mut behind = others.behind.lock();
        let is_behind = |(index, since): (u64, Instant)| {
            self.replica.applied() < index && since.elapsed() < BEHIND_FOR
        };
        *behind = behind.filter(|behind| is_behind(*behind));
        behind.is_some()
    }

    /// The node to propose a command to. `asked` is the node that failed the last attempt, and
    /// `since` is the time of the first attempt.
    pub(crate) async fn leader_to_ask(
        &self,
        peers: &dyn Peers,
        asked: Option<NodeId>,
        since: Instant,
    ) -> Option<NodeId> {
        let raft = self.raft().filter(|_| !self.is_remote());
        let known = raft.as_ref().and_then(RaftHandle::leader);
        // A removed replica keeps reporting an old leader forever.
        if known.is_some() && known != asked {
            return known;
        }
        let Some(others) = self.others.get() else {
            return known;
        };
        let hint = NodeId(others.hint.load(Ordering::Relaxed));
        if hint.0 != 0 && Some(hint) != asked {
            return Some(hint);
        }
        if raft.is_some() && since.elapsed() < LEADER_KNOWN_WITHIN {
            return known;
        }
        let found = self.find_leader(peers).await;
        let is_this = |leader: &NodeId| *leader == self.replica.node;
        // If this node still leads, the caller must get its reason for rejecting the command.
        found
            .filter(|leader| !is_this(leader))
            .or(known.filter(is_this))
    }

    /// Waits for a leader's response, but only while that node remains leader. After a leader
    /// change, the command is resent to the next leader, even though the old one might have
    /// committed it.
    pub(super) async fn while_it_leads<T>(
        &self,
        peers: &dyn Peers,
        leader: NodeId,
        answer: impl Future<Output = Result<T, PeerError>>,
    ) -> Result<T, PeerError> {
        let mut answer = std::pin::pin!(answer);
        let mut known = self.known_leader();
        loop {
            let waiting = clock::timeout(LEADER_CHECK_INTERVAL, &mut answer);
            if let Some(Ok(answer)) = self.until_new_leader(known, waiting).await {
                return answer;
            }
            known = self.known_leader();
            let leads = match self.raft().filter(|_| !self.is_remote()) {
                Some(raft) => raft.leader(),
                None => self.find_leader(peers).await,
            };
            if leads.is_some_and(|leads| leads != leader) {
                return Err(PeerError::other(leader, "another node has become leader"));
            }
        }
    }

    /// The leader according to the local replica, if there is one.
    pub(super) fn known_leader(&self) -> Option<NodeId> {
        self.raft()?.leader()
    }

    /// Runs `work`, unless the local replica learns of a leader other than `known` first.
    pub(super) async fn until_new_leader<T>(
        &self,
        known: Option<NodeId>,
        work: impl Future<Output = T>,
    ) -> Option<T> {
        match self.raft() {
            Some(raft) => raft.until_new_leader(known, work).await,
            None => Some(work.await),
        }
    }

    async fn find_leader(&self, peers: &dyn Peers) -> Option<NodeId> {
        let others = self.others.get()?;
        let search = async {
            let leader = leader_search::query(peers, self.id, others.nodes(self.id)).await?;
            others.turn_to(leader.0);
            Some(leader)
        };
        Box::pin(others.leader_search.share(search)).await
    }
}
