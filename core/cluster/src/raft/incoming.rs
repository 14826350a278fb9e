//! Handles openraft's messages from other members.

use minikv_base::env::clock;
use minikv_proto::peer::{self, peer_request, reply};
use openraft::raft::{AppendEntriesRequest, AppendError};

use super::RaftError;
use super::handle::RaftHandle;
use super::held_commits::WATCHED_FOR;
use super::pace::LeaderLatency;
use super::runtime::paced;
use super::state_machine::received_snapshot;
use super::types::log_id;
use super::wire::{
    append_in, appended_out, transfer_in, vote_in, vote_out, vote_request_in, voted_out,
};
use crate::replica::snapshot_receiver::ReceivedSnapshot;

impl RaftHandle {
    /// Handles an openraft message from another member. Returns `None` for any other kind of
    /// message.
    pub async fn answer_peer(
        &self,
        what: peer_request::What,
    ) -> Option<Result<reply::What, RaftError>> {
        match what {
            _ if self.has_lost_entries() => Some(Err(RaftError::LostEntries)),
            peer_request::What::Append(append) => Some(self.append(append).await),
            peer_request::What::Vote(vote) => Some(self.vote(vote).await),
            peer_request::What::PreVote(vote) => Some(self.pre_vote(vote).await),
            peer_request::What::Transfer(transfer) => Some(self.transfer(transfer).await),
            _ => None,
        }
    }

    async fn append(&self, append: peer::Append) -> Result<reply::What, RaftError> {
        let latency = LeaderLatency {
            fsync_ms: append.fsync_ms,
            round_trip_ms: append.round_trip_ms,
        };
        let was_acknowledged = append.previous_acknowledged;
        let request = append_in(append)?;
        if let Some(among) = &self.among {
            among
                .sleep
                .on_append(&request.vote, !request.entries.is_empty());
            among.pace.follow(latency);
        }
        let response = self.raft().append_entries(request).await?;
        if was_acknowledged && matches!(response, Err(AppendError::Conflict { .. })) {
            self.note_lost_entries();
        }
        let watched_at = self.among.as_ref().and_then(|it| *it.watched_at.lock());
        let status = peer::Appended {
            fsync_ms: self.fsync_ms(),
            disk_full: self.is_disk_full(),
            watched: watched_at.is_some_and(|at| at.elapsed() < WATCHED_FOR),
            ..peer::Appended::default()
        };
        Ok(appended_out(response, status))
    }

    /// Records that a watch waits for this member to apply entries.
    pub(crate) fn note_watched(&self) {
        if let Some(among) = &self.among {
            *among.watched_at.lock() = Some(clock::now());
        }
    }

    /// Commits an entry that the leader of `term` has proposed and reported as committed, through the
    /// heartbeat that this leader would send. Returns false unless this member is in that term and has
    /// that entry.
    pub(crate) async fn learn_commit(&self, term: u64, index: u64) -> bool {
        let Some(among) = &self.among else {
            return false;
        };
        let Some((vote, _)) = among.log.vote_and_last() else {
            return false;
        };
        let id = log_id(term, index);
        if among.log.is_committed(index) {
            return true;
        }
        let follows = vote.committed
            && vote.leader_id.term == term
            && vote.leader_id.voted_for != *self.raft().node_id();
        if !follows || !among.log.contains(&id) {
            return false;
        }
        among.pace.note_leader_alive();
        let heartbeat = AppendEntriesRequest {
            vote,
            prev_log_id: Some(id),
            entries: Vec::new(),
            leader_commit: Some(id),
        };
        let response = self.raft().append_entries(heartbeat).await;
        response.is_ok_and(|response| response.is_ok())
    }

    /// How long fsyncs take here.
    fn fsync_ms(&self) -> u32 {
        let among = self.among.as_ref();
        among.map_or(0, |among| among.pace.own_ms())
    }

    pub(super) fn is_disk_full(&self) -> bool {
        let among = self.among.as_ref();
        among.is_some_and(|among| !among.log.of_node().room().above_soft_mark())
    }

    async fn vote(&self, vote: peer::Vote) -> Result<reply::What, RaftError> {
        self.wake();
        let own = self
            .among
            .as_ref()
            .and_then(|among| among.log.vote_and_last());
        let request = vote_request_in(vote, own.map(|(vote, _)| vote))?;
        let response = self.raft().vote(request).await?;
        Ok(voted_out(response, self.fsync_ms()))
    }

    async fn pre_vote(&self, vote: peer::Vote) -> Result<reply::What, RaftError> {
        // A sleeping follower's lease does not expire.
        self.wake_if_needed();
        let response = self.raft().pre_vote(vote_request_in(vote, None)?).await?;
        Ok(voted_out(response, self.fsync_ms()))
    }

    async fn transfer(&self, transfer: peer::Transfer) -> Result<reply::What, RaftError> {
        let request = transfer_in(transfer)?;
        let _awake = self.keep_awake();
        // Use the member's slowed clock, because the call waits for the disk for up to the length
        // of an election.
        let slowdown = self.among.as_ref().map(|among| among.pace.slowdown.clone());
        let accepted = paced(slowdown, self.raft().handle_transfer_leader(request)).await?;
        accepted.map_err(Box::new)?;
        Ok(reply::What::Transferred(peer::Transferred {}))
    }

    /// Has openraft install a snapshot of the leader with this vote, and returns the vote that this member then has.
    ///
    /// Returns `NewerVote` if this member has voted for another leader, in which case nothing was
    /// installed. This must be an error: a sender that has since adopted the newer vote would treat
    /// a normal response as a success, and rely on rows that this member does not have.
    pub async fn install(
        &self,
        vote: peer::RaftVote,
        received: ReceivedSnapshot,
    ) -> Result<peer::RaftVote, RaftError> {
        let from = vote_in(Some(vote))?;
        let snapshot = received_snapshot(received)?;
        let _awake = self.keep_awake();
        let installed = self.raft().install_full_snapshot(from, snapshot).await?;
        let now = installed.vote;
        if now != from {
            return Err(RaftError::NewerVote { from, now });
        }
        Ok(vote_out(&now))
    }
}
