//! Lets a leader that has lost its quorum resume as soon as the quorum returns.
//!
//! Such a leader alternates between quiet periods, in which the others can replace it, and periods with
//! heartbeats. A voter that has restarted may be unable to campaign, so the group would wait for the end of
//! the quiet period, which is up to 9 s on slow disks.
//!
//! Always true: the probe is a pre-vote, which renews no lease and changes nothing on the receiver.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use minikv_base::env::task;
use minikv_base::ids::{GroupId, NodeId};
use minikv_proto::peer::reply;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::VoteRequest;

use super::handle::RaftHandle;
use super::timeouts::{ELECTION_TIMEOUT, LEADER_LEASE, QUIET_PERIOD};
use super::types::raft_vote;
use super::wire::vote_request_out;

/// The rest of the current quiet period, if the last quorum responded this long ago.
fn quiet_time_left(since_quorum: Duration) -> Option<Duration> {
    let since_loss = since_quorum.checked_sub(LEADER_LEASE)?.as_millis();
    let in_cycle = u64::try_from(since_loss % (2 * QUIET_PERIOD).as_millis()).ok()?;
    QUIET_PERIOD.checked_sub(Duration::from_millis(in_cycle))
}

impl RaftHandle {
    /// On a quiet leader, starts a probe that ends the quiet period if a quorum responds.
    pub(crate) fn probe_quorum(&self, group: GroupId) {
        let Some(among) = &self.among else { return };
        if self.quiet_time_left().is_none() || among.is_probing.swap(true, Ordering::AcqRel) {
            return;
        }
        let (raft, among) = (self.clone(), among.clone());
        task::spawn(async move {
            if raft.quorum_responds(group).await
                && let Some(left) = raft.quiet_time_left()
            {
                let slowdown = &among.pace.slowdown;
                slowdown.resume(slowdown.stretched(left));
            }
            among.is_probing.store(false, Ordering::Release);
        });
    }

    /// On this member's clock. `None` unless it leads and is quiet.
    fn quiet_time_left(&self) -> Option<Duration> {
        let acknowledged = self.raft().metrics().borrow_watched().last_quorum_acked?;
        quiet_time_left(self.among.as_ref()?.pace.slowdown.elapsed(*acknowledged))
    }

    async fn quorum_responds(&self, group: GroupId) -> bool {
        let Some(among) = &self.among else {
            return false;
        };
        let Some((vote, last)) = among.log.vote_and_last() else {
            return false;
        };
        let (this, sets) = (NodeId(*self.raft().node_id()), self.voters());
        let candidate = raft_vote(vote.leader_id.term, this.0, false);
        let probe = &vote_request_out(VoteRequest::new(candidate, Some(last)), true);
        let timeout = among.pace.slowdown.stretched(ELECTION_TIMEOUT);
        let others: BTreeSet<NodeId> = sets.iter().flatten().copied().collect();
        let mut responses: FuturesUnordered<_> = (others.into_iter())
            .filter(|node| *node != this)
            .map(|node| async move {
                let response = among.peers.ask(node, group, probe.clone(), timeout).await;
                matches!(response, Ok(reply::What::Voted(_))).then_some(node)
            })
            .collect();
        let mut reached = BTreeSet::from([this]);
        while let Some(response) = responses.next().await {
            reached.extend(response);
            if (sets.iter()).all(|set| 2 * set.intersection(&reached).count() > set.len()) {
                return true;
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_periods_begin_when_the_lease_ends_and_alternate_with_heartbeats() {
        let left = |ms| quiet_time_left(Duration::from_millis(ms)).map(|left| left.as_millis());
        assert_eq!(
            [500, 600, 2_000, 2_200, 3_500, 3_700].map(left),
            [None, Some(1_500), Some(100), None, None, Some(1_400)]
        );
    }
}
