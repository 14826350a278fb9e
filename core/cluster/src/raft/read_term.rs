//! A member's contribution to confirming a read: its vote and, on the leader, the commit index.
//!
//! Always true:
//! * the vote comes from the log, where it is recorded before any other member can learn of it;
//! * the index is at or above everything that this leader has committed, and belongs to its term.
//!   openraft's metrics may lag, so they are used only if they cover the whole log.
//!
//! Elsewhere: deciding whether the votes confirm the index (`group::confirm`).

use std::collections::BTreeSet;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_proto::peer;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;

use super::handle::RaftHandle;
use super::types::{RaftLogId, RaftVote, term_of};
use super::wire::vote_out;

/// openraft does not respond while it waits for the disk, and other groups share the response.
const STATE_TIMEOUT: Duration = Duration::from_millis(20);

type Committed = (RaftLogId, Vec<peer::Voters>);

fn voters_out(sets: &[BTreeSet<u64>]) -> Vec<peer::Voters> {
    let to_wire = |set: &BTreeSet<u64>| peer::Voters {
        nodes: set.iter().copied().collect(),
    };
    sets.iter().map(to_wire).collect()
}

impl RaftHandle {
    /// `None` if this member neither leads nor follows a leader.
    pub(crate) async fn read_term(&self, group: GroupId) -> Option<peer::GroupTerm> {
        let (vote, last) = self.among.as_ref()?.log.vote_and_last()?;
        if !vote.committed || self.has_lost_entries() {
            return None;
        }
        let mut term = peer::GroupTerm {
            group: u32::from(group.0),
            vote: Some(vote_out(&vote)),
            ..peer::GroupTerm::default()
        };
        if vote.leader_id.voted_for != *self.raft().node_id() {
            return Some(term);
        }
        let (committed, voters) = match self.committed_if_all_applied(vote, last) {
            Some(committed) => committed,
            None => Box::pin(self.committed_now(vote)).await?,
        };
        if term_of(&committed) == vote.leader_id.term {
            (term.committed, term.voters) = (committed.index, voters);
        }
        Some(term)
    }

    fn committed_if_all_applied(&self, vote: RaftVote, last: RaftLogId) -> Option<Committed> {
        let watched = self.raft().metrics();
        let metrics = watched.borrow_watched();
        let is_current = metrics.running_state.is_ok()
            && metrics.state == ServerState::Leader
            && metrics.vote == vote
            && metrics.last_applied == Some(last);
        is_current.then(|| {
            (
                last,
                voters_out(metrics.membership_config.get_joint_config()),
            )
        })
    }

    async fn committed_now(&self, vote: RaftVote) -> Option<Committed> {
        let state = self.read_state(move |state| {
            let leads = state.server_state == ServerState::Leader && *state.vote_ref() == vote;
            let committed = state.cluster_committed().max(state.local_committed());
            let voters = voters_out(state.membership_state.effective().get_joint_config());
            Some((*committed.filter(|_| leads)?, voters))
        });
        clock::timeout(STATE_TIMEOUT, state).await.ok()?.ok()?
    }
}
