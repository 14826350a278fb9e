//! Starts an election early when the leader's process is known to be gone.
//!
//! Always true: a follower ends only its own lease, and campaigns with a pre-vote. If it is mistaken,
//! the other members still hear the leader and reject the pre-vote.

use std::sync::atomic::Ordering;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::{GroupId, NodeId};
use openraft::async_runtime::watch::WatchReceiver;

use super::handle::RaftHandle;
use super::timeouts::LEADER_LEASE;

/// Time for the other followers to notice, too.
const FIRST_DELAY: Duration = Duration::from_millis(10);
/// Followers campaign in turn, this far apart in addition to the round trip, so that they do not split the vote.
const TURN: Duration = Duration::from_millis(40);
/// After this many turns of each follower, the usual election timeout applies.
const ROUNDS: u32 = 3;

impl RaftHandle {
    /// Campaigns if `gone` is this member's leader.
    pub async fn replace_leader(&self, group: GroupId, gone: NodeId) {
        let Some(among) = &self.among else { return };
        let current_vote = || self.raft().metrics().borrow_watched().vote;
        let vote = current_vote();
        if !vote.committed || vote.leader_id.voted_for != gone.0 {
            return;
        }
        self.wake();
        let slowdown = &among.pace.slowdown;
        slowdown.resume(slowdown.stretched(LEADER_LEASE + FIRST_DELAY));

        let this = NodeId(*self.raft().node_id());
        let mut voters = self.voters().pop().unwrap_or_default();
        voters.remove(&gone);
        let Some(position) = voters.iter().position(|voter| *voter == this) else {
            return;
        };
        // The order depends on the group, so that one node does not take over all groups.
        let turn = (position + usize::from(group.0)) % voters.len();
        let gap = slowdown.stretched(TURN) + among.pace.round_trip();
        let mut delay = slowdown.stretched(FIRST_DELAY) + gap * turn as u32;
        for _ in 0..ROUNDS {
            clock::sleep(delay).await;
            if current_vote() != vote || !among.may_campaign.load(Ordering::Acquire) {
                return;
            }
            if let Err(error) = self.raft().trigger().elect(true).await {
                return tracing::debug!(%group, %error, "could not start an election");
            }
            delay = gap * voters.len() as u32;
        }
    }
}
