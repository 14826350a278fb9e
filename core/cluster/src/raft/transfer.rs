//! Transfers the leadership to another voter.
//!
//! openraft sends the request once. From then on, this leader accepts no writes and sends no
//! heartbeats. If no node takes over within an election timeout, it campaigns again. A leader with
//! a stalled disk must not campaign and would wait indefinitely, so the request is also repeated.
//!
//! Always true: this only requests a transfer. An election decides the leader.
//!
//! Elsewhere: when a leader steps down (`leader`).

use std::collections::BTreeSet;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::NodeId;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;

use super::RaftError;
use super::handle::RaftHandle;

/// How long the target has to take over before the next request, on fast disks.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);
/// A member that lacks more entries than this would keep writers waiting during a transfer.
const MAX_LAG: u64 = 1_000;

impl RaftHandle {
    /// The voter that should lead next. `None`: this node does not lead, or is the only voter.
    pub(crate) fn transfer_target(&self) -> Option<NodeId> {
        let voters = self.voters().into_iter().flatten();
        self.best_last(voters.map(|node| node.0)).pop()
    }

    /// Ranks those of `nodes` that this leader replicates to, best last: by matched log index, then
    /// by most recent response.
    fn best_last(&self, nodes: impl Iterator<Item = u64>) -> Vec<NodeId> {
        let watched = self.raft().metrics();
        let metrics = watched.borrow_watched();
        let rank = |node: u64| {
            let matched = metrics.replication.as_ref()?.get(&node)?;
            let answered = metrics.heartbeat.as_ref()?.get(&node).copied().flatten();
            Some((matched.as_ref().map(|at| at.index), answered, node))
        };
        let others = nodes.filter(|node| *node != metrics.id);
        let ranked: BTreeSet<_> = others.filter_map(rank).collect();
        ranked.into_iter().map(|(.., node)| NodeId(node)).collect()
    }

    /// On the leader: the other members that have responded recently and are at most `MAX_LAG` entries
    /// behind.
    pub(crate) fn caught_up(&self) -> Vec<u64> {
        let Some(among) = &self.among else {
            return Vec::new();
        };
        let watched = self.raft().metrics();
        let metrics = watched.borrow_watched();
        let needed = metrics.last_log_index.unwrap_or(0).saturating_sub(MAX_LAG);
        let members = metrics.replication.iter().flatten();
        let members = members.filter(|(node, matched)| {
            let answered = metrics.heartbeat.as_ref().and_then(|all| *all.get(node)?);
            **node != metrics.id
                && answered.is_some_and(|at| among.pace.slowdown.elapsed(*at) < ATTEMPT_TIMEOUT)
                && matched.as_ref().is_some_and(|at| at.index >= needed)
        });
        members.map(|(node, _)| *node).collect()
    }

    /// Whether timeouts are currently stretched because of slow fsyncs.
    pub(crate) fn is_slowed_down(&self) -> bool {
        self.among
            .as_ref()
            .is_some_and(|among| among.pace.has_slow_disks())
    }

    /// If this node leads, asks another voter to take over. Does not wait for the result.
    pub(crate) async fn request_transfer(&self, to: NodeId) -> Result<(), RaftError> {
        let status = self.status();
        let Some(among) = self.among.as_ref().filter(|_| status.leads) else {
            return Ok(());
        };
        self.wake();
        *among.last_transfer.lock() = Some((status.term, clock::now()));
        Ok(self.raft().trigger().transfer_leader(to.0).await?)
    }

    /// The node to try next, if this leader has requested a transfer and no node has taken over in
    /// time.
    pub(crate) fn overdue_transfer(&self) -> Option<NodeId> {
        let (term, asked) = (*self.among.as_ref()?.last_transfer.lock())?;
        let is_overdue = term == self.status().term && asked.elapsed() > self.attempt_timeout();
        is_overdue.then(|| self.transfer_target()).flatten()
    }

    /// Tries these nodes in turn, most up to date first, until one takes over. Returns false if
    /// this node still leads, or campaigns to lead again.
    pub async fn transfer_leadership(&self, to: &BTreeSet<u64>, timeout: Duration) -> bool {
        let deadline = clock::now() + timeout;
        let mut left = self.best_last(to.iter().copied());
        while let Some(node) = left.pop() {
            if let Err(error) = self.request_transfer(node).await {
                tracing::debug!(%error, node = node.0, "leadership was not transferred");
                return false;
            }
            // Wait until the target wins an election and this node learns of it.
            let until = deadline.min(clock::now() + self.attempt_timeout());
            // If the transfer has expired, this node must win its own election before it can ask again.
            while clock::now() < if self.status().leads { until } else { deadline } {
                if self.has_stepped_down() {
                    return true;
                }
                clock::sleep(Duration::from_millis(10)).await;
            }
            if clock::now() >= deadline {
                break;
            }
        }
        self.has_stepped_down()
    }

    /// A leader whose transfer has expired becomes a candidate, and will probably lead again.
    pub(crate) fn has_stepped_down(&self) -> bool {
        let state = self.raft().metrics().borrow_watched().state;
        !matches!(state, ServerState::Leader | ServerState::Candidate)
    }

    fn attempt_timeout(&self) -> Duration {
        match &self.among {
            Some(among) => among.pace.slowdown.stretched(ATTEMPT_TIMEOUT),
            None => ATTEMPT_TIMEOUT,
        }
    }
}
