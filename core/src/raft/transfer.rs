//! Giving the leadership to another voter.
//!
//! openraft sends the request once and never takes it back: from then on this leader takes no writes and sends no heartbeats. If
//! the request is lost, or its receiver lags, the group waits for an election timeout, which slow disks make seconds long. So the
//! request is repeated until another node leads.
//!
//! Always true: this only asks. An election decides who leads.
//!
//! Elsewhere: why a leader gives way (`leader`).

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;

use super::RaftError;
use super::handle::RaftHandle;
use crate::env::clock::{self, Instant};
use crate::ids::NodeId;

/// A node that was asked to lead has this long before the next request, on disks that are not slow.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(500);

/// In which term, and when, this member last asked another one to lead.
#[derive(Default)]
pub(super) struct LastTransfer(Mutex<Option<(u64, Instant)>>);

impl RaftHandle {
    /// The voter that should lead next. `None`: this node does not lead, or is the only voter.
    pub(crate) fn transfer_target(&self) -> Option<NodeId> {
        let voters = self.voters().into_iter().flatten();
        self.best_last(voters.map(|node| node.0)).pop()
    }

    /// Those of these nodes that this leader sends its log to. The last one has most of it, and of equals it answered last.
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

    /// Asks another voter to lead, if this one does. Does not wait until it does.
    pub(crate) async fn request_transfer(&self, to: NodeId) -> Result<(), RaftError> {
        let status = self.status();
        let Some(among) = self.among.as_ref().filter(|_| status.leads) else {
            return Ok(());
        };
        *among.last_transfer.0.lock() = Some((status.term, clock::now()));
        Ok(self.raft().trigger().transfer_leader(to.0).await?)
    }

    /// Whom to ask now, if this leader has asked for a successor and nobody has taken over in time.
    pub(crate) fn overdue_transfer(&self) -> Option<NodeId> {
        let (term, asked) = (*self.among.as_ref()?.last_transfer.0.lock())?;
        let is_overdue = term == self.status().term && asked.elapsed() > self.attempt_timeout();
        is_overdue.then(|| self.transfer_target()).flatten()
    }

    /// Asks these nodes to lead, one after the other, those with most of the log first, until one does. False: this node still
    /// leads.
    pub(crate) async fn transfer_leadership(&self, to: &BTreeSet<u64>, timeout: Duration) -> bool {
        let deadline = clock::now() + timeout;
        let mut left = self.best_last(to.iter().copied());
        while let Some(node) = left.pop() {
            if let Err(error) = self.request_transfer(node).await {
                tracing::debug!(%error, node = node.0, "leadership was not transferred");
                return false;
            }
            // It wins an election, and this node hears of it.
            let until = deadline.min(clock::now() + self.attempt_timeout());
            while clock::now() < until {
                if !self.status().leads {
                    return true;
                }
                clock::sleep(Duration::from_millis(10)).await;
            }
            if clock::now() >= deadline {
                break;
            }
        }
        !self.status().leads
    }

    fn attempt_timeout(&self) -> Duration {
        match &self.among {
            Some(among) => among.pace.slowdown.stretched(ATTEMPT_TIMEOUT),
            None => ATTEMPT_TIMEOUT,
        }
    }
}
