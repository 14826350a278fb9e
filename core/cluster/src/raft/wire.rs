//! Encodes and decodes openraft's messages, and handles those from other members.
//!
//! Always true:
//! * a message that cannot be decoded is an error on both sides, never an empty response. Only
//!   openraft produces a response that can count as a grant;
//! * a heartbeat does not wait for the disk. It checks that this member follows the leader, and
//!   that its log reaches an entry that it acknowledged earlier. Later entries might not be durable
//!   yet. (By default, openraft would respond only after their fsync. Reads wait for a round of
//!   heartbeats, so they would be as slow as writes.)

use std::io;
use std::pin::pin;

use futures::future::{Either, select};
use minikv_proto::peer::{self, ask, reply};
use minikv_storage::log::{LogEntry, LogId};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest, VoteResponse,
};

use super::RaftError;
use super::handle::RaftHandle;
use super::log::RaftLog;
use super::pace::LeaderLatency;
use super::runtime::paced;
use super::state_machine::received_snapshot;
use super::types::{
    RaftEntry, RaftLogId, RaftVote, Types, from_log, log_id, raft_vote, term_of, to_log,
};
use crate::replica::snapshot_receiver::ReceivedSnapshot;

fn lacks(what: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("malformed message: missing {what}"),
    )
}

// ---- parts ----

pub(super) fn id_out(id: &RaftLogId) -> peer::LogId {
    peer::LogId {
        term: term_of(id),
        index: id.index,
    }
}

fn id_in(id: Option<peer::LogId>) -> Option<RaftLogId> {
    id.map(|id| log_id(id.term, id.index))
}

pub(crate) fn vote_out(vote: &RaftVote) -> peer::RaftVote {
    peer::RaftVote {
        term: vote.leader_id.term,
        node: vote.leader_id.voted_for,
        committed: vote.committed,
    }
}

pub(crate) fn vote_in(vote: Option<peer::RaftVote>) -> io::Result<RaftVote> {
    let vote = vote.ok_or_else(|| lacks("vote"))?;
    Ok(raft_vote(vote.term, vote.node, vote.committed))
}

fn entry_out(entry: RaftEntry) -> peer::LogEntry {
    let entry = to_log(entry);
    peer::LogEntry {
        id: Some(peer::LogId {
            term: entry.id.term,
            index: entry.id.index,
        }),
        data: entry.bytes,
        payload_len: entry.payload_len,
    }
}

fn entry_in(entry: peer::LogEntry) -> io::Result<RaftEntry> {
    let id = entry.id.ok_or_else(|| lacks("the id of an entry"))?;
    if entry.payload_len as usize > entry.data.len() {
        return Err(lacks("the whole payload of an entry"));
    }
    from_log(LogEntry {
        id: LogId {
            term: id.term,
            node: 0,
            index: id.index,
        },
        bytes: entry.data,
        payload_len: entry.payload_len,
        payload_damaged: false,
    })
}

// ---- append ----

/// Encodes an append request. `latency` is for the receiver's `pace`.
pub(crate) fn append_out(
    request: AppendEntriesRequest<Types>,
    latency: LeaderLatency,
) -> ask::What {
    ask::What::Append(peer::Append {
        fsync_ms: latency.fsync_ms,
        round_trip_ms: latency.round_trip_ms,
        vote: Some(vote_out(&request.vote)),
        previous: request.prev_log_id.as_ref().map(id_out),
        entries: request.entries.into_iter().map(entry_out).collect(),
        committed: request.leader_commit.as_ref().map(id_out),
        previous_acknowledged: false,
    })
}

/// A heartbeat that tells a follower that it has acknowledged this entry. See `reversion`.
pub(super) fn reminder_out(
    vote: &RaftVote,
    acknowledged: &RaftLogId,
    latency: LeaderLatency,
) -> ask::What {
    ask::What::Append(peer::Append {
        fsync_ms: latency.fsync_ms,
        round_trip_ms: latency.round_trip_ms,
        vote: Some(vote_out(vote)),
        previous: Some(id_out(acknowledged)),
        previous_acknowledged: true,
        ..peer::Append::default()
    })
}

fn append_in(append: peer::Append) -> io::Result<AppendEntriesRequest<Types>> {
    let entries: io::Result<Vec<RaftEntry>> = append.entries.into_iter().map(entry_in).collect();
    Ok(AppendEntriesRequest {
        vote: vote_in(append.vote)?,
        prev_log_id: id_in(append.previous),
        entries: entries?,
        leader_commit: id_in(append.committed),
    })
}

fn appended_out(
    response: AppendEntriesResponse<Types>,
    fsync_ms: u32,
    disk_full: bool,
) -> reply::What {
    use peer::appended::Outcome;
    let mut appended = peer::Appended {
        fsync_ms,
        disk_full,
        ..peer::Appended::default()
    };
    let outcome = match response {
        AppendEntriesResponse::Success => Outcome::All,
        AppendEntriesResponse::PartialSuccess(upto) => {
            appended.upto = upto.as_ref().map(id_out);
            Outcome::Some
        }
        AppendEntriesResponse::Conflict => Outcome::Conflict,
        AppendEntriesResponse::HigherVote(vote) => {
            appended.vote = Some(vote_out(&vote));
            Outcome::Higher
        }
    };
    appended.set_outcome(outcome);
    reply::What::Appended(appended)
}

pub(crate) fn appended_in(what: reply::What) -> io::Result<AppendEntriesResponse<Types>> {
    use peer::appended::Outcome;
    let reply::What::Appended(appended) = what else {
        return Err(lacks("the append response"));
    };
    Ok(match appended.outcome() {
        Outcome::All => AppendEntriesResponse::Success,
        Outcome::Some => AppendEntriesResponse::PartialSuccess(id_in(appended.upto)),
        Outcome::Conflict => AppendEntriesResponse::Conflict,
        Outcome::Higher => AppendEntriesResponse::HigherVote(vote_in(appended.vote)?),
        Outcome::Unknown => return Err(lacks("an outcome")),
    })
}

// ---- votes ----

pub(crate) fn vote_request_out(request: VoteRequest<Types>, pre: bool) -> ask::What {
    let vote = peer::Vote {
        vote: Some(vote_out(&request.vote)),
        last: request.last_log_id.as_ref().map(id_out),
        transfer: request.leadership_transfer,
    };
    match pre {
        true => ask::What::PreVote(vote),
        false => ask::What::Vote(vote),
    }
}

fn vote_request_in(vote: peer::Vote) -> io::Result<VoteRequest<Types>> {
    let last = minikv_base::planted!(
        "vote-for-a-shorter-log",
        vote.vote.map(|asks| log_id(asks.term, u64::MAX / 2)),
        id_in(vote.last)
    );
    let mut request = VoteRequest::new(vote_in(vote.vote)?, last);
    request.leadership_transfer = vote.transfer;
    Ok(request)
}

fn voted_out(response: VoteResponse<Types>, fsync_ms: u32) -> reply::What {
    reply::What::Voted(peer::Voted {
        fsync_ms,
        vote: Some(vote_out(&response.vote)),
        last: response.last_log_id.as_ref().map(id_out),
        granted: response.vote_granted,
    })
}

pub(crate) fn voted_in(what: reply::What) -> io::Result<VoteResponse<Types>> {
    let reply::What::Voted(voted) = what else {
        return Err(lacks("the vote response"));
    };
    Ok(VoteResponse::new(
        vote_in(voted.vote)?,
        id_in(voted.last),
        voted.granted,
    ))
}

// ---- leadership transfer ----

pub(crate) fn transfer_out(request: &TransferLeaderRequest<Types>) -> ask::What {
    ask::What::Transfer(peer::Transfer {
        from: Some(vote_out(request.from_leader())),
        to: *request.to_node_id(),
        last: request.last_log_id().map(id_out),
    })
}

fn transfer_in(transfer: peer::Transfer) -> io::Result<TransferLeaderRequest<Types>> {
    Ok(TransferLeaderRequest::new(
        vote_in(transfer.from)?,
        transfer.to,
        id_in(transfer.last),
    ))
}

impl RaftHandle {
    /// Handles an openraft message from another member. Returns `None` for any other kind of
    /// message.
    pub async fn answer_peer(&self, what: ask::What) -> Option<Result<reply::What, RaftError>> {
        match what {
            _ if self.has_lost_entries() => Some(Err(RaftError::LostEntries)),
            ask::What::Append(append) => Some(self.append(append).await),
            ask::What::Vote(vote) => Some(self.vote(vote).await),
            ask::What::PreVote(vote) => Some(self.pre_vote(vote).await),
            ask::What::Transfer(transfer) => Some(self.transfer(transfer).await),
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
        let response = match &self.among {
            Some(among) if request.entries.is_empty() && !among.log.is_settled() => {
                self.heartbeat(&among.log, request).await?
            }
            _ => self.raft().append_entries(request).await?,
        };
        if was_acknowledged && response == AppendEntriesResponse::Conflict {
            self.note_lost_entries();
        }
        Ok(appended_out(response, self.fsync_ms(), self.is_disk_full()))
    }

    /// See the file header.
    async fn heartbeat(
        &self,
        log: &RaftLog,
        request: AppendEntriesRequest<Types>,
    ) -> Result<AppendEntriesResponse<Types>, RaftError> {
        let (vote, previous) = (request.vote, request.prev_log_id);
        let appended = pin!(self.raft().append_entries(request));
        // openraft handles its queue in order, so this call returns after it has processed the
        // leader's message.
        let vote_then = pin!(self.raft().with_raft_state(|state| *state.vote_ref()));
        match select(appended, vote_then).await {
            Either::Left((appended, _)) => Ok(appended?),
            Either::Right((vote_then, appended)) => {
                match vote_then? == vote && log.has_durably(&vote, previous.as_ref()) {
                    true => Ok(AppendEntriesResponse::Success),
                    false => Ok(appended.await?),
                }
            }
        }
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
        let response = self.raft().vote(vote_request_in(vote)?).await?;
        Ok(voted_out(response, self.fsync_ms()))
    }

    async fn pre_vote(&self, vote: peer::Vote) -> Result<reply::What, RaftError> {
        // A sleeping follower's lease does not expire.
        self.wake_if_needed();
        let response = self.raft().pre_vote(vote_request_in(vote)?).await?;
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
        minikv_base::planted!("refused-state-is-installed" => return Ok(vote_out(&now)));
        match now == from {
            true => Ok(vote_out(&now)),
            false => Err(RaftError::NewerVote { from, now }),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use bytes::Bytes;
    use openraft::EntryPayload;

    use super::*;
    use crate::raft::types::Command;

    /// Messages survive encoding and decoding unchanged.
    #[test]
    fn messages_arrive_as_they_were_sent() {
        let command = Command {
            bytes: Bytes::from_static(b"\x03entry and payload"),
            payload_len: 7,
        };
        let request = AppendEntriesRequest {
            vote: raft_vote(7, 2, true),
            prev_log_id: Some(log_id(6, 40)),
            entries: vec![
                openraft::Entry {
                    log_id: log_id(7, 41),
                    payload: EntryPayload::Blank,
                },
                openraft::Entry {
                    log_id: log_id(7, 42),
                    payload: EntryPayload::Normal(command),
                },
            ],
            leader_commit: None,
        };
        let ask::What::Append(sent) = append_out(
            request.clone(),
            LeaderLatency {
                fsync_ms: 3,
                round_trip_ms: 1,
            },
        ) else {
            panic!("an append");
        };
        assert_eq!(
            format!("{:?}", append_in(sent).unwrap()),
            format!("{request:?}")
        );
        for response in [
            AppendEntriesResponse::Success,
            AppendEntriesResponse::PartialSuccess(Some(log_id(1, 2))),
            AppendEntriesResponse::Conflict,
            AppendEntriesResponse::HigherVote(raft_vote(9, 3, false)),
        ] {
            assert_eq!(
                appended_in(appended_out(response.clone(), 3, false)).unwrap(),
                response
            );
        }
        let vote = VoteResponse::new(raft_vote(9, 3, false), Some(log_id(8, 1)), true);
        assert_eq!(voted_in(voted_out(vote.clone(), 3)).unwrap(), vote);
    }

    /// An empty response is a failure, never a grant or a success.
    #[test]
    fn empty_response_grants_nothing() {
        let empty = reply::What::Appended(peer::Appended::default());
        assert!(appended_in(empty).is_err());
        let empty = reply::What::Voted(peer::Voted::default());
        assert!(voted_in(empty).is_err());
        let other = reply::What::Transferred(peer::Transferred {});
        assert!(voted_in(other).is_err());
    }
}
