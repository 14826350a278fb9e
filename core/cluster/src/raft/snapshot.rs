//! Brings a member up to the last entry of the leader's snapshot, which is all that openraft requires.
//!
//! ```text
//!   offer ──> the member fetches this snapshot ───────────────────────────────────────> done
//!     └─────> it finishes the previous leader's ──> append the entries between the two ──> done
//! ```
//! Always true: those entries are committed, so no later leader can replace them, and the member checks
//! them like any other append.
//!
//! Elsewhere: the transfer (`replica::snapshot_sender`), the member's side (`group::install`).

use std::time::Duration;

use minikv_base::env::clock;
use minikv_proto::control::{CheckHistory, request};
use openraft::network::{RPCOption, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendError};
use openraft::storage::RaftLogReader;

use super::network::{APPEND_TIMEOUT, Connection};
use super::types::{RaftLogId, RaftVote, log_id};
use super::wire::{vote_in, vote_out};
use crate::replica::peers::PeerError;
use crate::replica::snapshot_sender::{MEMBER_TIMEOUT, OutgoingSnapshot, SnapshotSent};

const RETRY_DELAY: Duration = Duration::from_millis(50);

enum NotAppended {
    /// openraft offers the snapshot again, and the member can still continue.
    Unreachable(PeerError),
    NeedsSnapshot(String),
}

impl Connection {
    /// Returns the member's vote. Unless that is newer than `vote`, the member has everything up to
    /// `last`.
    pub(super) async fn send_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: &OutgoingSnapshot,
        last: RaftLogId,
    ) -> Result<RaftVote, PeerError> {
        snapshot.keep_log_after(last.index);
        self.check_history(&vote, &last).await?;
        for may_resume in [true, false] {
            let sent = snapshot.send(&*self.peers, self.to, vote_out(&vote), may_resume);
            let installed = match sent.await? {
                SnapshotSent::Installed(vote) => {
                    return vote_in(Some(vote)).map_err(|error| self.failed(error));
                }
                SnapshotSent::EarlierInstalled(at) => log_id(at.term, at.index),
            };
            match self
                .append_range(vote, snapshot, installed.min(last), last)
                .await
            {
                Ok(vote) => return Ok(vote),
                Err(NotAppended::Unreachable(error)) => return Err(error),
                Err(NotAppended::NeedsSnapshot(why)) => {
                    tracing::info!(group = %self.group, why, "could not continue after an earlier snapshot; sending a new one");
                }
            }
        }
        Err(self.failed("it did not fetch the snapshot that was offered"))
    }

    /// Lets the member verify that the snapshot includes the entries that it has committed.
    async fn check_history(&self, vote: &RaftVote, last: &RaftLogId) -> Result<(), PeerError> {
        let request = request::What::CheckHistory(CheckHistory {
            group: u32::from(self.group.0),
            term: vote.leader_id.term,
            entries: self.log.boundaries(last),
        });
        let began = clock::now();
        loop {
            match self
                .peers
                .control(self.to, request.clone(), APPEND_TIMEOUT)
                .await
            {
                Ok(_) => return Ok(()),
                Err(error) if began.elapsed() > MEMBER_TIMEOUT => return Err(error),
                Err(_) => clock::sleep(2 * RETRY_DELAY).await,
            }
        }
    }

    /// Appends the entries after `previous`, up to `last`.
    async fn append_range(
        &mut self,
        vote: RaftVote,
        snapshot: &OutgoingSnapshot,
        mut previous: RaftLogId,
        last: RaftLogId,
    ) -> Result<RaftVote, NotAppended> {
        let mut last_heard = clock::now();
        loop {
            snapshot.keep_log_after(previous.index);
            let (first, mut entries) = (previous.index + 1, Vec::new());
            if previous < last {
                let read = self
                    .log
                    .limited_get_log_entries(first, last.index + 1)
                    .await;
                entries = read.map_err(|error| NotAppended::NeedsSnapshot(error.to_string()))?;
                if entries
                    .first()
                    .is_none_or(|entry| entry.log_id.index != first)
                {
                    return Err(NotAppended::NeedsSnapshot(format!(
                        "entry {first} was purged"
                    )));
                }
            }
            let end = entries.last().map_or(previous, |entry| entry.log_id);
            let request = AppendEntriesRequest {
                vote,
                prev_log_id: Some(previous),
                entries,
                leader_commit: Some(end),
            };
            match self
                .append_entries(request, RPCOption::new(APPEND_TIMEOUT))
                .await
            {
                Ok(Ok(Some(at))) if at == last => return Ok(vote),
                Ok(Ok(Some(at))) if at == end => (previous, last_heard) = (end, clock::now()),
                Ok(Err(AppendError::HigherVote(higher))) => return Ok(higher),
                Ok(_) => {
                    return Err(NotAppended::NeedsSnapshot(format!(
                        "the member rejected entry {first}"
                    )));
                }
                Err(error) if last_heard.elapsed() > MEMBER_TIMEOUT => {
                    return Err(NotAppended::Unreachable(self.failed(error)));
                }
                Err(_) => clock::sleep(RETRY_DELAY).await,
            }
        }
    }
}
