//! One Raft group as the rest of the core sees it: commands go in, results and rows come out.
//!
//! ```text
//!   command ──> propose ── this node leads ────> raft ──> replica (the rows on this node)
//!                  └────── another one does ───> forward ──> its replica ──> raft
//!   read ─────> read ── confirm the index ─────> wait until it is applied here ──> a view of the rows
//!               remote ── none here, or slow ──> read_views of a replica ──> remote_rows
//! ```
//! A node has a `Group` for each group that it sends requests to. Usually it holds a replica of the
//! group. A *remote group* has replicas only on other nodes.
//!
//! | files | |
//! |---|---|
//! | `command`, `session`, `propose`, `forward` | a command is committed once, whichever node is leader |
//! | `read`, `confirm`, `term_requests` | linearizable reads on any replica |
//! | `remote`, `remote_rows`, `read_views` | reads through another node, and the replica that serves them |
//! | `remote_feed` | following the change feed of a remote group |
//! | `list` | pages of listings, computed on a replica |
//! | `other_nodes` | which node to use when this one cannot serve a request |
//! | `checkpoint`, `install`, `leader_checkpoint`, `damaged_log` | checkpoints and purges, snapshots from a leader, starting with a damaged log |
//! | `entry_time` | the time of an entry, also while time is untrusted |
//! | `events` | what wakes the group's background jobs |
//! | `laggards` | replicas whose disks cannot keep up with uploads |
//! | `leader_memory`, `keepalive` | which stages and chunks are in use, as the leader knows it |
//! | `registry`, `cluster_cache`, `clock_skew` | the groups of this node, and its view of the cluster and of the other clocks |
//!
//! Belongs here: everything that any caller of a group needs, regardless of what its entries do.
//!
//! Elsewhere: openraft (`raft`), rows and snapshots (`replica`), large object data (`chunk`),
//! leader-only work (`leader`), repair from other replicas (`repair`), which group holds a key
//! (`shard`), which groups a node hosts (`node::cluster::hosting`).

pub mod checkpoint;
mod clock_skew;
pub mod cluster_cache;
pub mod command;
pub(crate) mod confirm;
pub mod damaged_log;
mod entry_time;
mod events;
pub(crate) mod forward;
pub mod install;
#[cfg(all(test, feature = "interleave"))]
mod interleaved;
pub mod keepalive;
pub(crate) mod laggards;
pub(crate) mod leader_checkpoint;
pub mod leader_memory;
mod leader_rounds;
mod leader_search;
mod list;
pub mod log_end;
pub mod other_nodes;
pub mod propose;
pub mod read;
mod read_views;
pub mod registry;
pub mod remote;
pub(crate) mod remote_feed;
mod remote_rows;
pub(crate) mod session;
pub mod term_requests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use minikv_base::env::clock::Instant;
use minikv_base::ids::{BucketId, GroupId, NodeId};
use minikv_base::types::KvError;
use minikv_storage::log::Log;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use self::checkpoint::Backpressure;
use self::install::Installer;
use self::laggards::WaitPolicy;
use self::leader_memory::LeaderMemory;
use self::other_nodes::OtherNodes;
use self::read::Rounds;
use self::read_views::HeldViews;
use self::session::Session;
use crate::raft::RaftError;
use crate::raft::handle::RaftHandle;
use crate::raft::log::RaftLog;
use crate::raft::state_machine::StateMachine;
use crate::replica::Replica;
use crate::replica::peers::{Peers, UnresponsivePeers};
use crate::time::NodeClock;

/// What a replica can currently do.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberStatus {
    /// It is replaying its log or waiting for an election, and serves nothing.
    Starting,
    /// It serves reads and writes.
    Serving {
        /// Whether this replica is the only voter. If so, reads need no confirmation.
        single_voter: bool,
    },
    /// It is damaged, but its rows hold everything that it acknowledged. It serves reads but
    /// commits nothing. The message says what to do.
    ReadOnly(String),
    /// It is damaged, and its rows may lack entries that it acknowledged. It serves nothing,
    /// because any key may have a newer value. The message says what to do.
    OutOfService(String),
    /// This node must not participate: its peers reject it, or it was removed. The message says why
    /// and what to do.
    Refused(String),
}

/// A Raft group, and this node's replica of it if there is one. Callers write with `propose` and read with `query`,
/// and need not know which node leads. Here, node 2 proposes a put while the leader changes:
///
/// | Step                                          | Raft log                       | Effect                        |
/// |-----------------------------------------------|--------------------------------|-------------------------------|
/// | node 2 forwards the put to node 1, the leader | 41: put, session 5, sequence 9 | writes, and stores the result |
/// | node 1 fails before it responds               |                                | the outcome is unknown        |
/// | node 3 is elected                             | 42: blank                      |                               |
/// | node 2 resends the put to node 3              | 43: put, session 5, sequence 9 | returns the stored result     |
///
/// The put is in the log twice, but takes effect once. The caller sees one call and one result, and a `query` that
/// starts afterwards sees the put on any node.
pub struct Group {
    pub id: GroupId,
    pub replica: Arc<Replica>,
    pub log: Arc<Log>,
    pub pressure: Arc<Backpressure>,
    /// Shared by all `Group`s that this node has had for the group, because a request may have
    /// started before a replica was added or removed.
    pub memory: Arc<LeaderMemory>,
    /// `None` if this node is the whole cluster.
    pub peers: Option<Arc<dyn Peers>>,
    others: OnceLock<OtherNodes>,
    clock: OnceLock<Arc<NodeClock>>,
    /// See `unrecorded_since_ms`.
    has_recorded_start: AtomicBool,
    first_led_index: OnceLock<u64>,
    /// Views held for nodes that have no replica.
    read_views: Arc<HeldViews>,
    pub(crate) unresponsive: UnresponsivePeers,
    /// Lower bounds on the epochs of the bucket states that this group has committed.
    pub(crate) bucket_epochs: RwLock<BTreeMap<BucketId, u64>>,
    /// On the leader: what a membership change is waiting for.
    change_waits_for: Mutex<Option<String>>,
    /// When the disk was first seen to be full. `None` if it had free space at the last check.
    full_since: Mutex<Option<Instant>>,
    floor: AtomicU64,
    /// The voters reported by the leader that asked this node to host a replica, and that leader's
    /// term.
    voters_by_leader: Mutex<(u64, BTreeSet<NodeId>)>,
    pub(crate) installer: Arc<Installer>,
    rounds: Arc<Rounds>,
    status: RwLock<MemberStatus>,
    /// Whether the replica was stopped because its leader lacks entries that it has committed.
    pub diverged: AtomicBool,
    raft: RwLock<Option<RaftHandle>>,
    raft_replaced: Notify,
    state_changed: Notify,
    session: RwLock<Option<Arc<Session>>>,
    opening_session: tokio::sync::Mutex<()>,
}

impl Group {
    pub fn new(
        replica: Arc<Replica>,
        log: Arc<Log>,
        pressure: Arc<Backpressure>,
        peers: Option<Arc<dyn Peers>>,
        memory: Arc<LeaderMemory>,
    ) -> Group {
        if peers.is_some() {
            replica.repair_queue.enable();
        }
        Group {
            id: replica.id,
            replica,
            log,
            pressure,
            memory,
            peers,
            others: OnceLock::new(),
            clock: OnceLock::new(),
            first_led_index: OnceLock::new(),
            has_recorded_start: AtomicBool::new(false),
            read_views: Arc::default(),
            unresponsive: UnresponsivePeers::default(),
            bucket_epochs: RwLock::default(),
            change_waits_for: Mutex::default(),
            full_since: Mutex::default(),
            floor: AtomicU64::new(0),
            voters_by_leader: Mutex::default(),
            installer: Arc::default(),
            rounds: Arc::default(),
            status: RwLock::new(MemberStatus::Starting),
            diverged: AtomicBool::new(false),
            raft: RwLock::new(None),
            raft_replaced: Notify::new(),
            state_changed: Notify::new(),
            session: RwLock::new(None),
            opening_session: tokio::sync::Mutex::new(()),
        }
    }

    /// Whether this replica is allowed to vote and campaign. If this node removed its replica
    /// earlier, it has forgotten what it acknowledged. An old candidate whose membership still
    /// lists this node must not win with this node's vote.
    pub fn may_vote(&self) -> bool {
        minikv_base::planted!("rehosted-votes-at-once", true, self.floor() == 0)
    }

    /// The entry that this replica must apply before it may vote, or 0 if it may vote.
    pub fn floor(&self) -> u64 {
        self.floor.load(Ordering::Acquire)
    }

    pub fn set_floor(&self, floor: u64) {
        self.floor.store(floor, Ordering::Release);
    }

    /// Records the voters that the leader of `term` reported when it asked this node to host a
    /// replica.
    pub fn note_voters(&self, term: u64, voters: BTreeSet<NodeId>) {
        let mut known = self.voters_by_leader.lock();
        if term >= known.0 {
            *known = (term, voters);
        }
    }

    /// The voters that a leader reported, for use until this replica has caught up, because its own
    /// log might list old voters. Empty if no leader has reported any since startup. `None` once
    /// this replica has caught up.
    pub fn voters_until_caught_up(&self) -> Option<BTreeSet<NodeId>> {
        (self.floor() > 0).then(|| self.voters_by_leader.lock().1.clone())
    }

    pub fn status(&self) -> MemberStatus {
        let status = self.status.read().clone();
        match (status, self.replica.stop_reason()) {
            // A single voter that stopped applying has acknowledged nothing that its rows lack.
            (MemberStatus::Serving { single_voter: true }, Some(why)) => {
                MemberStatus::ReadOnly(why)
            }
            (status, _) => status,
        }
    }

    /// What this replica can still do after the damage described by `what`.
    pub fn status_when_damaged(&self, what: impl std::fmt::Display) -> MemberStatus {
        if self.peers.is_some() {
            // The other replicas continue without it, so its rows may be stale.
            return MemberStatus::OutOfService(format!("not participating: {what}"));
        }
        let last = self.log.log_state(self.id).last.map_or(0, |at| at.index);
        match self.replica.applied() >= last && !self.log.group_damage(self.id).tail_lost {
            true => MemberStatus::ReadOnly(format!("read-only: {what}")),
            false => MemberStatus::OutOfService(format!("neither reads nor writes: {what}")),
        }
    }

    /// Whether rows of this replica were lost to damage. Until they are repaired, nothing is
    /// abandoned or released, because those rows may reference data that looks like garbage.
    pub fn has_unreadable_rows(&self) -> bool {
        let damage = self.replica.engine.damage();
        damage.iter().any(|one| !one.repairable)
    }

    /// Whether this node must not participate at all.
    fn is_excluded(&self) -> bool {
        matches!(*self.status.read(), MemberStatus::Refused(_))
    }

    pub fn set_status(&self, status: MemberStatus) {
        *self.status.write() = status;
        self.state_changed.notify_waiters();
    }

    /// For a repair, during which the replica may be refused at any time.
    pub(crate) fn set_status_unless_refused(&self, status: MemberStatus) {
        let mut current = self.status.write();
        if !matches!(*current, MemberStatus::Refused(_)) {
            *current = status;
        }
        drop(current);
        self.state_changed.notify_waiters();
    }

    /// What a membership change is waiting for, if this replica is the leader.
    pub fn change_waits_for(&self) -> Option<String> {
        let waits_for = self.change_waits_for.lock().clone();
        waits_for.filter(|_| self.leads())
    }

    pub(crate) fn note_change_waits_for(&self, what: Option<String>) {
        let mut known = self.change_waits_for.lock();
        if *known != what {
            if let Some(what) = &what {
                tracing::debug!(group = %self.id, what, "a membership change is waiting");
            }
            *known = what;
        }
    }

    /// Whether this replica is the leader, in the term that `memory` belongs to.
    pub fn leads(&self) -> bool {
        self.raft().is_some_and(|raft| {
            let status = raft.status();
            status.leads && self.memory.is_of_term(status.term)
        })
    }

    fn unavailable(&self, why: impl std::fmt::Display) -> KvError {
        KvError::Unavailable(format!("{}: {why}", self.id))
    }

    /// How long an upload waits for a replica that is behind the majority.
    pub(crate) fn patience(&self, member: NodeId) -> WaitPolicy {
        self.pressure.laggards.patience(self.id, member)
    }

    /// Starts openraft on this replica's log and rows.
    pub fn start_raft(&self) -> BoxFuture<'_, Result<RaftHandle, RaftError>> {
        Box::pin(async move {
            let log = RaftLog::new(&self.replica);
            let state = StateMachine::new(self.replica.clone());
            let (node, peers) = (self.replica.node, self.peers.clone());
            RaftHandle::start(node, self.id, log, state, peers, self.may_vote()).await
        })
    }

    pub fn raft(&self) -> Option<RaftHandle> {
        self.raft.read().clone()
    }

    pub fn set_raft(&self, raft: Option<RaftHandle>) {
        *self.raft.write() = raft;
        self.raft_replaced.notify_waiters();
        self.state_changed.notify_waiters();
    }
}
