//! openraft's network: its messages, encoded by `wire` and carried by `replica::peers`.
//!
//! Always true:
//! * a transport failure is an error and never a grant. Otherwise a partitioned node would win
//!   pre-votes that were never granted;
//! * responses arrive in request order, because each request waits for the previous response;
//! * committed entries are also durable on the leader, unless its disk stalls: a follower's
//!   acknowledgment counts only after the leader's fsync. This does not slow writes, because the
//!   leader responds after its own fsync anyway. Without this rule, the followers could commit
//!   entries on their own, and a read on the leader would have to wait for the leader to fsync
//!   them.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, Either};
use futures::stream::{BoxStream, Stream};
use minikv_base::env::task::race;
use minikv_base::env::{clock, task};
use minikv_base::ids::{GroupId, NodeId};
use minikv_proto::peer::{peer_request, reply};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::BasicNode;
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tokio::sync::oneshot;

use super::disk_space::MemberDiskSpace;
use super::held_commits::merge_commits;
use super::log::RaftLog;
use super::pace::Pace;
use super::reversion::Acknowledgements;
use super::state_machine::{RaftSnapshot, SnapshotData};
use super::types::{RaftLogId, RaftVote, Types};
use super::wire::{
    append_out, appended_in, reminder_out, transfer_out, vote_request_out, voted_in,
};
use crate::replica::peers::{PeerError, Peers};

/// The timeout for an append with entries, which the follower fsyncs. Extended if its disk is known
/// to be slow.
pub(super) const APPEND_TIMEOUT: Duration = Duration::from_millis(1_000);
/// The timeout for an append without entries, in addition to the known round trip. It allows for a route
/// that has just become longer, and still leaves time for another heartbeat within the lease.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_millis(350);
/// How long to wait for this node's own fsync of entries that a follower has acknowledged.
const OWN_FSYNC_TIMEOUT: Duration = Duration::from_millis(1_000);

type Responses<'s> = BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>;

pub(super) struct RaftNetwork {
    pub group: GroupId,
    pub peers: Arc<dyn Peers>,
    pub log: RaftLog,
    pub pace: Arc<Pace>,
    pub room: Arc<MemberDiskSpace>,
    pub acknowledgements: Arc<Acknowledgements>,
}

/// A connection to one other member.
pub(super) struct Connection {
    pub to: NodeId,
    pub group: GroupId,
    pub peers: Arc<dyn Peers>,
    pub log: RaftLog,
    pace: Arc<Pace>,
    room: Arc<MemberDiskSpace>,
    acknowledgements: Arc<Acknowledgements>,
    /// From the member's last response. See `held_commits`.
    is_watched: Arc<AtomicBool>,
}

impl RaftNetworkFactory<Types> for RaftNetwork {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, _: &BasicNode) -> Connection {
        Connection {
            to: NodeId(target),
            group: self.group,
            peers: self.peers.clone(),
            log: self.log.clone(),
            pace: self.pace.clone(),
            room: self.room.clone(),
            acknowledgements: self.acknowledgements.clone(),
            is_watched: Arc::default(),
        }
    }
}

fn unreachable(error: PeerError) -> RPCError<Types> {
    RPCError::Unreachable(Unreachable::new(&error))
}

impl Connection {
    async fn ask<T>(
        &self,
        what: peer_request::What,
        timeout: Duration,
        decode: impl FnOnce(reply::What) -> io::Result<T>,
    ) -> Result<T, RPCError<Types>> {
        let asked = self.peers.ask(self.to, self.group, what, timeout);
        let answer = asked.await.inspect_err(|_| self.room.not_heard(self.to));
        let answer = answer.map_err(unreachable)?;
        match &answer {
            reply::What::Appended(appended) => {
                self.pace.heard(self.to, appended.fsync_ms);
                self.room.heard(self.to, appended.disk_full);
                self.is_watched.store(appended.watched, Ordering::Relaxed);
            }
            reply::What::Voted(voted) => self.pace.heard(self.to, voted.fsync_ms),
            _ => {}
        }
        decode(answer).map_err(|error| unreachable(self.failed(error)))
    }

    /// Notifies a follower that it has rejected an entry that it acknowledged earlier. Returns the
    /// error to pass to openraft.
    async fn remind(&self, vote: &RaftVote, acknowledged: &RaftLogId) -> RPCError<Types> {
        let reminder = reminder_out(vote, acknowledged, self.pace.lead());
        let decode = |response| appended_in(response, Some(*acknowledged), Some(*acknowledged));
        let response = self.ask(reminder, APPEND_TIMEOUT, decode).await;
        if matches!(response, Ok(Err(AppendError::Conflict { .. }))) {
            (self.acknowledgements).report(self.group, self.to, vote, acknowledged.index);
        }
        unreachable(self.failed("it lacks entries that it acknowledged"))
    }

    pub(super) fn failed(&self, why: impl ToString) -> PeerError {
        PeerError::other(self.to, why)
    }
}

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let last = request.entries.last().map(|entry| entry.log_id.index);
        let usual = last.map_or(HEARTBEAT_TIMEOUT, |_| APPEND_TIMEOUT);
        let timeout = self.pace.fsync_timeout(self.to, usual);
        let (vote, previous, end) = (request.vote, request.prev_log_id, request.last_log_id());
        let decode = |response| appended_in(response, previous, end);
        let append = append_out(request, self.pace.lead());
        let began = clock::now();
        let appended = self.ask(append, timeout, decode).await?;
        if last.is_none() {
            self.pace.note_heartbeat(self.to, began.elapsed());
        }
        if matches!(appended, Err(AppendError::Conflict { .. }))
            && let Some(acknowledged) = self.acknowledgements.newest(self.to, &vote)
            && previous.is_some_and(|previous| previous.index <= acknowledged.index)
        {
            return Err(Box::pin(self.remind(&vote, &acknowledged)).await);
        }
        if let Some(last) = last
            && appended == Ok(end)
        {
            self.log.wait_until_durable(last, OWN_FSYNC_TIMEOUT).await;
        }
        Ok(appended)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<Responses<'s>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        let appends = merge_commits(input, self.is_watched.clone());
        stream_append_sequential(self, appends, option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = vote_request_out(request, false);
        let timeout = self.pace.slowdown.stretched(option.hard_ttl());
        self.ask(request, timeout, voted_in).await
    }

    // openraft's default implementation grants without asking.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = vote_request_out(request, true);
        let timeout = self.pace.slowdown.stretched(option.hard_ttl());
        self.ask(request, timeout, voted_in).await
    }

    async fn full_snapshot(
        &mut self,
        vote: RaftVote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let unreachable = |error: PeerError| StreamingError::Unreachable(Unreachable::new(&error));
        let (SnapshotData::Outgoing(snapshot), Some(last)) =
            (snapshot.snapshot, snapshot.meta.last_log_id)
        else {
            let why = "a received or empty snapshot cannot be sent";
            return Err(unreachable(self.failed(why)));
        };
        // openraft cancels a transfer by dropping this future. The next leader may let the member finish it.
        let (ended, on_end) = oneshot::channel::<()>();
        let held = snapshot.clone();
        task::spawn(async move {
            if on_end.await.is_err() {
                held.hold().await;
            }
        });
        let sent = self.send_snapshot(vote, &snapshot, last);
        match race(cancel, sent).await {
            Either::Left(closed) => Err(StreamingError::Closed(closed)),
            Either::Right(vote) => {
                // The receiver is gone only if the node is stopping.
                let _ = ended.send(());
                vote.map(SnapshotResponse::new).map_err(unreachable)
            }
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let decode = |answer| match answer {
            reply::What::Transferred(_) => Ok(Ok(())),
            _ => Err(io::Error::other(
                "unexpected response type for a leadership transfer",
            )),
        };
        let timeout = self.pace.slowdown.stretched(option.hard_ttl());
        self.ask(transfer_out(&request), timeout, decode).await
    }
}
