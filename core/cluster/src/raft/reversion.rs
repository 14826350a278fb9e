//! A follower whose log has gone backwards: it lacks an entry that it acknowledged to the current leader.
//!
//! A node detects lost segments by itself. Only the leader can detect that the node's disk lied
//! about an fsync, or that its directory was rolled back without a change of its boot number.
//!
//! ```text
//!   leader: conflict at or before the acknowledged entry ──> heartbeat "you acknowledged this" ──> follower: conflict again
//!     ──> both log it; the follower stops voting, marks its log as damaged, and is repaired (`repair::member`)
//! ```
//! Always true: openraft never sees such a conflict. If it did, it would panic or stop sending
//! entries to that follower.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use minikv_base::ids::{GroupId, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;

use super::types::{RaftLogId, RaftVote, Types};

/// The entries that followers have acknowledged to this member as their leader.
#[derive(Default)]
pub(super) struct Acknowledgements {
    metrics: OnceLock<WatchReceiverOf<Types, RaftMetrics<Types>>>,
    /// The last term in which each follower was reported.
    reported: Mutex<BTreeMap<NodeId, u64>>,
}

impl Acknowledgements {
    pub(super) fn watch(&self, metrics: WatchReceiverOf<Types, RaftMetrics<Types>>) {
        self.metrics.get_or_init(|| metrics);
    }

    /// The newest entry that a follower has acknowledged to the leader with this vote.
    pub(super) fn newest(&self, follower: NodeId, vote: &RaftVote) -> Option<RaftLogId> {
        let metrics = self.metrics.get()?.borrow_watched();
        let matching = metrics.replication.as_ref()?.get(&follower.0)?;
        matching.filter(|_| metrics.vote == *vote)
    }

    /// Logs a follower that has lost `entry`, once per term.
    pub(super) fn report(&self, group: GroupId, follower: NodeId, vote: &RaftVote, entry: u64) {
        let term = vote.leader_id.term;
        if self.reported.lock().insert(follower, term) != Some(term) {
            tracing::error!(
                %group,
                node = follower.0,
                entry,
                "a follower has lost log entries that it acknowledged; it is treated as damaged and will be repaired"
            );
        }
    }
}
