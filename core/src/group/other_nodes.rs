//! Which other node to ask for a group when this one cannot answer itself.
//!
//! ```text
//!   this node has no member, or lets go of it ──> others only
//!   its member does not keep up ────────────────> others, until it has caught up
//!   its member knows no leader that answers ────> others, after a moment
//! ```
//! Always true:
//! * a request that is under way when this node lets go of its member goes on through the others. Its client notices nothing;
//! * nobody waits long for a node that is dead: others are asked meanwhile.
//!
//! Elsewhere: reading through others (`remote`), proposing through them (`forward`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use minikv_proto::peer::{self, ask, reply};
use parking_lot::Mutex;

use super::Group;
use super::cluster_cache::ClusterCache;
use crate::env::clock::{self, Instant};
use crate::ids::{GroupId, NodeId};
use crate::raft::handle::RaftHandle;
use crate::replica::peers::{PeerError, Peers};

/// A member that did not keep up is tried again after this time at the latest.
const BEHIND_FOR: Duration = Duration::from_secs(5);
/// A command looks for a leader among all nodes once its own member has not known a useful one for this long. An election takes
/// less.
const LEADER_KNOWN_WITHIN: Duration = Duration::from_millis(1_500);
/// While a command waits for a leader's answer, this is how often it looks whether another node leads by now.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// For other nodes to say who leads.
const FIND_TIMEOUT: Duration = Duration::from_millis(500);

/// See the head of this file.
pub(crate) struct OtherNodes {
    cluster_cache: Arc<ClusterCache>,
    /// To be asked while the cluster cache is empty.
    first: Vec<NodeId>,
    this: NodeId,
    /// The node that answered last, or that another one named as leader. 0: none.
    hint: AtomicU64,
    /// Which of the nodes comes next while there is no hint.
    turn: AtomicU64,
    /// This node has no member of the group, or lets go of it.
    only: AtomicBool,
    /// An entry that this node's member did not apply in time for a read, and when that was noticed.
    behind: Mutex<Option<(u64, Instant)>>,
    /// The newest entry that an answer of another node may show.
    seen: AtomicU64,
}

impl OtherNodes {
    pub(crate) fn new(
        cluster_cache: Arc<ClusterCache>,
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
        }
    }

    /// Nodes that may have members of the group, those where it should lie first.
    pub(crate) fn nodes(&self, group: GroupId) -> Vec<NodeId> {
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

    pub(super) fn is_placed_on(&self, group: GroupId, node: NodeId) -> bool {
        self.cluster_cache
            .with(|known| known.wanted(group).unwrap_or_default().contains(&node.0))
    }

    /// See `ClusterCache::now_ms`.
    pub(super) fn now_ms(&self) -> u64 {
        self.cluster_cache.now_ms()
    }

    /// The node to ask next.
    pub(crate) fn next(&self, group: GroupId) -> Option<NodeId> {
        self.next_besides(group, &BTreeSet::new())
    }

    /// The node to ask next, besides those that were asked.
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

    /// Another node has answered with what this entry brought.
    pub(crate) fn note_seen(&self, applied: u64) {
        self.seen.fetch_max(applied, Ordering::Relaxed);
    }

    /// This node did not help: another one is next.
    pub(crate) fn turn_from(&self, node: NodeId) {
        let was = node.0;
        _ = self
            .hint
            .compare_exchange(was, 0, Ordering::Relaxed, Ordering::Relaxed);
        self.turn.fetch_add(1, Ordering::Relaxed);
    }

    /// This node helped, or was named as leader: it is next.
    pub(crate) fn turn_to(&self, node: u64) {
        if node != self.this.0 {
            self.hint.store(node, Ordering::Relaxed);
        }
    }
}

impl Group {
    /// The other nodes. `None`: this node is the whole cluster.
    pub(crate) fn others(&self) -> Option<&OtherNodes> {
        self.others.get()
    }

    /// From now on this node can ask others.
    pub(crate) fn set_others(&self, others: OtherNodes) {
        _ = self.others.set(others);
    }

    /// Whether this node has no member of the group, or lets go of it.
    pub(crate) fn is_remote(&self) -> bool {
        let others = self.others.get();
        others.is_some_and(|others| others.only.load(Ordering::Acquire))
    }

    /// From now on requests go to other nodes only, those under way included.
    pub(crate) fn set_remote(&self) {
        if let Some(others) = self.others.get() {
            others.only.store(true, Ordering::Release);
        }
    }

    /// Whether requests here may have seen rows of other nodes that this node's copy does not have yet. Then it must not be read
    /// beside them: what a row names may be missing.
    pub(crate) fn is_older_than_answers(&self) -> bool {
        let others = self.others.get();
        others.is_some_and(|others| {
            let seen = others.seen.load(Ordering::Relaxed);
            others.only.load(Ordering::Acquire) || self.replica.applied() < seen
        })
    }

    /// A read waits for this entry, and this node's member does not apply it in time.
    pub(super) fn note_behind(&self, index: u64) {
        if let Some(others) = self.others.get() {
            *others.behind.lock() = Some((index, clock::now()));
        }
    }

    /// Whether this node's member did not keep up lately, and still has not caught up.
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

    /// The node to propose a command to. `asked`: the one that did not help at the last attempt. `since`: when the first one was.
    pub(super) async fn leader_to_ask(
        &self,
        peers: &dyn Peers,
        asked: Option<NodeId>,
        since: Instant,
    ) -> Option<NodeId> {
        let raft = self.raft().filter(|_| !self.is_remote());
        let known = raft.as_ref().and_then(RaftHandle::leader);
        // A member that was removed names an old leader for ever.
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
        found.filter(|leader| *leader != self.replica.node)
    }

    /// Waits for the answer of a leader, but not longer than it leads. A command that it may have committed is then sent to the next
    /// one.
    pub(super) async fn while_it_leads<T>(
        &self,
        peers: &dyn Peers,
        leader: NodeId,
        answer: impl Future<Output = Result<T, PeerError>>,
    ) -> Result<T, PeerError> {
        let mut answer = std::pin::pin!(answer);
        loop {
            if let Ok(answer) = clock::timeout(LEADER_CHECK_INTERVAL, &mut answer).await {
                return answer;
            }
            let leads = match self.raft().filter(|_| !self.is_remote()) {
                Some(raft) => raft.leader(),
                None => self.find_leader(peers).await,
            };
            if leads.is_some_and(|leads| leads != leader) {
                let why = "another node leads by now".to_owned();
                return Err(PeerError { node: leader, why });
            }
        }
    }

    /// Asks all other nodes at once who leads. The answer of the latest term counts.
    async fn find_leader(&self, peers: &dyn Peers) -> Option<NodeId> {
        let others = self.others.get()?;
        let asked = others.nodes(self.id).into_iter().map(|node| {
            // It names nothing that is in use, so it only asks.
            let what = ask::What::Touch(peer::Touch::default());
            let answer = peers.ask(node, self.id, what, FIND_TIMEOUT);
            async move { (node, answer.await) }
        });
        let mut asked: FuturesUnordered<_> = asked.collect();
        let mut best = None;
        while let Some((node, answer)) = asked.next().await {
            let Ok(reply::What::Touched(said)) = answer else {
                continue;
            };
            if said.leader != 0 {
                best = best.max(Some((said.term, said.leader)));
            }
            if said.leader == node.0 && best == Some((said.term, said.leader)) {
                break;
            }
        }
        let leader = best.map(|(_, leader)| leader)?;
        others.turn_to(leader);
        Some(NodeId(leader))
    }
}
