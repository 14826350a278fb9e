//! Encodes and decodes openraft's messages.
//!
//! Always true: a message that cannot be decoded is an error on both sides, never an empty response.
//! Only openraft produces a response that can count as a grant.

use std::io;

use minikv_proto::peer::{self, peer_request, reply};
use minikv_storage::log::{LogEntry, LogId};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};

use super::pace::LeaderLatency;
use super::types::{
    RaftEntry, RaftLogId, RaftVote, Types, from_log, log_id, raft_vote, term_of, to_log,
};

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
) -> peer_request::What {
    peer_request::What::Append(peer::Append {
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
) -> peer_request::What {
    peer_request::What::Append(peer::Append {
        fsync_ms: latency.fsync_ms,
        round_trip_ms: latency.round_trip_ms,
        vote: Some(vote_out(vote)),
        previous: Some(id_out(acknowledged)),
        previous_acknowledged: true,
        ..peer::Append::default()
    })
}

pub(super) fn append_in(append: peer::Append) -> io::Result<AppendEntriesRequest<Types>> {
    let entries: io::Result<Vec<RaftEntry>> = append.entries.into_iter().map(entry_in).collect();
    Ok(AppendEntriesRequest {
        vote: vote_in(append.vote)?,
        prev_log_id: id_in(append.previous),
        entries: entries?,
        leader_commit: id_in(append.committed),
    })
}

/// Adds the outcome to `appended`, which has the member's status.
pub(super) fn appended_out(
    response: AppendResult<Types>,
    mut appended: peer::Appended,
) -> reply::What {
    use peer::appended::Outcome;
    let outcome = match response {
        // openraft accepts all entries of a request or none.
        Ok(_) => Outcome::All,
        Err(AppendError::Conflict { .. }) => Outcome::Conflict,
        Err(AppendError::HigherVote(vote)) => {
            appended.vote = Some(vote_out(&vote));
            Outcome::Higher
        }
    };
    appended.set_outcome(outcome);
    reply::What::Appended(appended)
}

/// Decodes the response to an append of the entries after `previous`, up to `last`.
pub(super) fn appended_in(
    what: reply::What,
    previous: Option<RaftLogId>,
    last: Option<RaftLogId>,
) -> io::Result<AppendResult<Types>> {
    use peer::appended::Outcome;
    let reply::What::Appended(appended) = what else {
        return Err(lacks("the append response"));
    };
    Ok(match appended.outcome() {
        Outcome::All => Ok(last),
        Outcome::Some => Ok(id_in(appended.upto)),
        Outcome::Conflict => Err(AppendError::Conflict {
            log_id: previous.ok_or_else(|| lacks("the entry that conflicts"))?,
            hint: None,
        }),
        Outcome::Higher => Err(AppendError::HigherVote(vote_in(appended.vote)?)),
        Outcome::Unknown => return Err(lacks("an outcome")),
    })
}

// ---- votes ----

pub(crate) fn vote_request_out(request: VoteRequest<Types>, pre: bool) -> peer_request::What {
    let vote = peer::Vote {
        vote: Some(vote_out(&request.vote)),
        last: request.last_log_id.as_ref().map(id_out),
        transfer: request.leadership_transfer_from.is_some(),
    };
    match pre {
        true => peer_request::What::PreVote(vote),
        false => peer_request::What::Vote(vote),
    }
}

/// `own` is the receiver's vote. A request says only that a leader has transferred its leadership.
/// That is the leader of the previous term, so the lease of any other leader still holds.
pub(super) fn vote_request_in(
    vote: peer::Vote,
    own: Option<RaftVote>,
) -> io::Result<VoteRequest<Types>> {
    let mut request = VoteRequest::<Types>::new(vote_in(vote.vote)?, id_in(vote.last));
    let previous_term = request.vote.leader_id.term.checked_sub(1);
    request.leadership_transfer_from = own
        .filter(|own| vote.transfer && own.committed && Some(own.leader_id.term) == previous_term);
    Ok(request)
}

pub(super) fn voted_out(response: VoteResponse<Types>, fsync_ms: u32) -> reply::What {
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

pub(crate) fn transfer_out(request: &TransferLeaderRequest<Types>) -> peer_request::What {
    peer_request::What::Transfer(peer::Transfer {
        from: Some(vote_out(request.from_leader())),
        to: *request.to_node_id(),
        last: request.last_log_id().map(id_out),
    })
}

pub(super) fn transfer_in(transfer: peer::Transfer) -> io::Result<TransferLeaderRequest<Types>> {
    Ok(TransferLeaderRequest::new(
        vote_in(transfer.from)?,
        transfer.to,
        id_in(transfer.last),
    ))
}

/// Decodes one of openraft's requests and encodes it again, for the fuzzer. `None` if it is invalid,
/// or another kind of request.
pub fn reencode_request(what: peer_request::What) -> Option<peer_request::What> {
    let latency = LeaderLatency {
        fsync_ms: 0,
        round_trip_ms: 0,
    };
    Some(match what {
        peer_request::What::Append(append) => append_out(append_in(append).ok()?, latency),
        peer_request::What::Vote(vote) => {
            vote_request_out(vote_request_in(vote, None).ok()?, false)
        }
        peer_request::What::Transfer(transfer) => transfer_out(&transfer_in(transfer).ok()?),
        _ => return None,
    })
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
        let peer_request::What::Append(sent) = append_out(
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
        let (previous, last) = (request.prev_log_id, request.last_log_id());
        for response in [
            Ok(last),
            Err(AppendError::Conflict {
                log_id: log_id(6, 40),
                hint: None,
            }),
            Err(AppendError::HigherVote(raft_vote(9, 3, false))),
        ] {
            assert_eq!(
                appended_in(
                    appended_out(response.clone(), peer::Appended::default()),
                    previous,
                    last
                )
                .unwrap(),
                response
            );
        }
        let vote = VoteResponse::new(raft_vote(9, 3, false), Some(log_id(8, 1)), true);
        assert_eq!(voted_in(voted_out(vote.clone(), 3)).unwrap(), vote);
    }

    #[test]
    fn transfer_overrides_only_the_lease_of_the_previous_term() {
        let overrides = |transfer, own_term| {
            let vote = Some(vote_out(&raft_vote(8, 3, false)));
            let own = Some(raft_vote(own_term, 1, true));
            let request = vote_request_in(
                peer::Vote {
                    vote,
                    last: None,
                    transfer,
                },
                own,
            );
            request.unwrap().leadership_transfer_from == own
        };
        assert!(overrides(true, 7));
        assert!(!overrides(false, 7) && !overrides(true, 6) && !overrides(true, 8));
    }

    /// An empty response is a failure, never a grant or a success.
    #[test]
    fn empty_response_grants_nothing() {
        let empty = reply::What::Appended(peer::Appended::default());
        assert!(appended_in(empty, None, None).is_err());
        let empty = reply::What::Voted(peer::Voted::default());
        assert!(voted_in(empty).is_err());
        let other = reply::What::Transferred(peer::Transferred {});
        assert!(voted_in(other).is_err());
    }
}
