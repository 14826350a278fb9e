//! Committing a command once, and returning its answer.
//!
//! ```text
//!   room on the disk? ── wait for a permit ── session, sequence ── openraft ── applied ── answer
//!                                                         └── several members: to the leader (`forward`)
//! ```
//! Always true:
//! * back-pressure is the permits that are taken here. Inside openraft and the log nothing waits for room;
//! * a permit for this node's log is held only while this node proposes, never while another node is asked. Otherwise two nodes
//!   whose logs are full would wait for each other. What waits for other nodes is bounded by a window of its own;
//! * a leader without room refuses a command in time, before it was proposed, so that it is safe to send again;
//! * a command is proposed under one session. Another session is used only if the command certainly was not committed under the
//!   first;
//! * a node that is alone sends a put or a delete once, and nothing can double it. It needs no session, which would be half of its rows;
//! * if the outcome cannot be learned, the error is `Unknown`, and the command is not proposed again.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

use super::command::Proposal;
use super::session::{Sequence, Session};
use super::{Group, MemberStatus};
use crate::env::clock;
use crate::log::{Permit, Stream, WriteKind};
use crate::raft::RaftError;
use crate::state::answer::{Answer, Done, TryAgain};
use crate::state::entry::Body;
use crate::steps::{self, Step};
use crate::types::KvError;

/// For a command to find a leader.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// While a command waits for its answer, this is how often it looks whether the disk is stalled.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Between two attempts without a leader.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// For a leader of several members to have room in its log. Shorter than its peers wait for an answer.
const LOG_ROOM_TIMEOUT: Duration = Duration::from_millis(1_500);
/// For another node to lead, after this one's disk became full.
const HANDED_OVER_WITHIN: Duration = Duration::from_secs(2);
const DISK_STALLED: &str = "the disk does not finish its fsyncs";

/// A place in this process's session that is taken before the command is made, because the command contains it.
pub(crate) struct Ticket {
    sequence: Sequence,
}

impl Ticket {
    pub(crate) fn session(&self) -> u64 {
        self.sequence.session().id
    }

    pub(crate) fn number(&self) -> u64 {
        self.sequence.number()
    }
}

impl Group {
    /// Commits a command of this node and returns its answer.
    pub(crate) async fn propose(
        &self,
        body: Body,
        payload: &[u8],
        kind: WriteKind,
    ) -> Result<Answer, KvError> {
        let is_sent_once = self.peers.is_none() && matches!(body, Body::Put(_) | Body::Delete(_));
        let mut proposal = Proposal::new(body, payload)?;
        let _permit = self.admit(kind, proposal.len()).await?;
        if is_sent_once {
            let sent = self.send_here(&mut proposal, None, Duration::ZERO).await?;
            return Ok(sent.answer);
        }
        for _ in 0..2 {
            let session = self.session().await?;
            let sequence = session.take().await;
            let sent = self.send(&mut proposal, Some(&sequence), kind).await?;
            match self.settled(sent, &session)? {
                Some(answer) => return Ok(answer),
                // It was sent once, after the session had ended: it was not done, and never will be. A new session is safe.
                None => drop(sequence),
            }
        }
        Err(KvError::Unavailable(format!(
            "{}: sessions end too fast",
            self.id
        )))
    }

    /// See `Ticket`.
    pub(crate) async fn ticket(&self) -> Result<Ticket, KvError> {
        let session = self.session().await?;
        Ok(Ticket {
            sequence: session.take().await,
        })
    }

    /// As `propose`, at a place that was taken before. After the answer `TryAgain` the ticket may be used again.
    pub(crate) async fn propose_with_ticket(
        &self,
        ticket: &Ticket,
        body: Body,
        payload: &[u8],
        kind: WriteKind,
    ) -> Result<Answer, KvError> {
        let mut proposal = Proposal::new(body, payload)?;
        let _permit = self.admit(kind, proposal.len()).await?;
        let sent = self
            .send(&mut proposal, Some(&ticket.sequence), kind)
            .await?;
        let answer = self.settled(sent, ticket.sequence.session())?;
        answer.ok_or_else(|| KvError::Unavailable(format!("{}: the session ended", self.id)))
    }

    /// The answer. `None`: the session has ended, and the command certainly was not done.
    fn settled(&self, sent: Sent, session: &Arc<Session>) -> Result<Option<Answer>, KvError> {
        if sent.answer != Answer::TryAgain(TryAgain::SessionGone) {
            return Ok(Some(sent.answer));
        }
        self.forget_session(session);
        match sent.only_once {
            true => Ok(None),
            false => Err(KvError::Unknown(format!(
                "{}: the session ended while the command was under way",
                self.id
            ))),
        }
    }

    /// Commits a command that has no session, because doing it twice changes nothing more.
    pub(crate) fn propose_idempotent(&self, body: Body) -> BoxFuture<'_, Result<Answer, KvError>> {
        Box::pin(async move {
            let mut proposal = Proposal::new(body, &[])?;
            let kind = WriteKind::Releasing;
            let _permit = self.admit(kind, proposal.len()).await?;
            let sent = self.send(&mut proposal, None, kind).await?;
            Ok(sent.answer)
        })
    }

    /// Decides whether a command of this node may be proposed, and waits for its permit.
    async fn admit(&self, kind: WriteKind, bytes: usize) -> Result<Permit, KvError> {
        self.may_propose()?;
        if self.peers.is_none() {
            self.check_room(kind)?;
        }
        let admitted = async {
            self.pressure.wait().await;
            match &self.peers {
                None => self.log.admit(Stream::Meta, bytes).await,
                Some(_) => self.log.admit_command(bytes).await,
            }
        };
        let permit = steps::waits(Step::Room, Some(self.id), admitted).await;
        permit.map_err(|error| KvError::Unavailable(error.to_string()))
    }

    /// On the leader of several members: waits until its log has room for a command that is about to be proposed. An error: it
    /// was not proposed, and may be sent again.
    pub(crate) async fn admit_to_log(&self, bytes: usize) -> Result<Permit, KvError> {
        let admitted = async {
            self.pressure.wait().await;
            self.log.admit(Stream::Meta, bytes).await
        };
        match clock::timeout(LOG_ROOM_TIMEOUT, admitted).await {
            Ok(permit) => permit.map_err(|error| KvError::Unavailable(error.to_string())),
            Err(_) => Err(KvError::Unavailable(
                "the leader's disk is behind with earlier writes; try again".to_owned(),
            )),
        }
    }

    /// Whether commands may be proposed now.
    pub(crate) fn may_propose(&self) -> Result<(), KvError> {
        match self.status() {
            // The other members go on, and this one is repaired.
            MemberStatus::OutOfService(why) if self.peers.is_some() => {
                return Err(KvError::Unavailable(why));
            }
            MemberStatus::ReadOnly(why) | MemberStatus::OutOfService(why) => {
                return Err(KvError::Damaged(why));
            }
            _ => {}
        }
        if let MemberStatus::Refused(why) = self.status() {
            return Err(KvError::Unavailable(why));
        }
        if self.log.is_stalled() {
            return Err(KvError::Unavailable(DISK_STALLED.to_owned()));
        }
        Ok(())
    }

    /// Whether this node's disk, and those of a majority, take a command of this kind. The leader decides: a member whose disk is full
    /// may forward to one whose disk is not. `Unavailable`: another node may lead or answer in a moment, and its disk may have room.
    pub(crate) fn check_room(&self, kind: WriteKind) -> Result<(), KvError> {
        if self.log.room().admits(kind) {
            let needs_others = kind == WriteKind::Ordinary && self.peers.is_some();
            let raft = needs_others.then(|| self.raft()).flatten();
            return raft.map_or(Ok(()), |raft| raft.check_room_of_others());
        }
        let has_others = || {
            self.raft()
                .and_then(|raft| raft.transfer_target())
                .is_some()
        };
        let is_new = self.note_room(false) < HANDED_OVER_WITHIN;
        match self.peers.is_some() && is_new && has_others() {
            true => Err(KvError::Unavailable(
                "the leader's disk is nearly full, and another node is to lead".to_owned(),
            )),
            false => Err(KvError::NoRoom(
                "the disk is nearly full; delete something or make it larger".to_owned(),
            )),
        }
    }

    /// Notes whether the disk has room. How long it has had none.
    pub(crate) fn note_room(&self, has_room: bool) -> Duration {
        let mut full_since = self.full_since.lock();
        if has_room {
            *full_since = None;
            return Duration::ZERO;
        }
        full_since.get_or_insert_with(clock::now).elapsed()
    }

    async fn send(
        &self,
        proposal: &mut Proposal<'_>,
        sequence: Option<&Sequence>,
        kind: WriteKind,
    ) -> Result<Sent, KvError> {
        if let Some(peers) = &self.peers {
            return self
                .send_to_leader(&**peers, proposal, sequence, kind)
                .await;
        }
        self.send_here(proposal, sequence, LEADER_TIMEOUT).await
    }

    /// On a node that is alone. If it does not lead, the command is sent again for so long.
    async fn send_here(
        &self,
        proposal: &mut Proposal<'_>,
        sequence: Option<&Sequence>,
        repeat_for: Duration,
    ) -> Result<Sent, KvError> {
        let deadline = clock::now() + repeat_for;
        let mut sent_before = false;
        loop {
            let Some(raft) = self.raft() else {
                return Err(KvError::Unavailable(format!(
                    "{} is not running here",
                    self.id
                )));
            };
            let command = proposal.stamp(clock::wall_ms(), sequence.map(Sequence::command));
            let mut write = std::pin::pin!(raft.write(command));
            let committing = steps::begin(Step::Commit, Some(self.id));
            let written = loop {
                match clock::timeout(DISK_CHECK_INTERVAL, &mut write).await {
                    Ok(written) => break written,
                    Err(_) if self.log.is_stalled() => {
                        return Err(KvError::Unknown(DISK_STALLED.to_owned()));
                    }
                    Err(_) => {}
                }
            };
            match written {
                Ok(answer) => {
                    committing.then(Step::Apply, answer.applied_from);
                    let Some(answer) = answer.answer else {
                        return Err(KvError::Unknown(format!("{}: no answer", self.id)));
                    };
                    return Ok(Sent {
                        answer,
                        only_once: !sent_before,
                    });
                }
                Err(RaftError::NotLeader) => {
                    // It may have been proposed before this node stepped down. The sequence makes sure that it is done once.
                    sent_before = true;
                    if clock::now() >= deadline {
                        return Err(KvError::Unknown(format!("{} has no leader here", self.id)));
                    }
                    clock::sleep(RETRY_DELAY).await;
                }
                Err(error) => {
                    let why = self.replica.stop_reason();
                    let why = why.unwrap_or_else(|| error.to_string());
                    return Err(KvError::Unknown(format!("{}: {why}", self.id)));
                }
            }
        }
    }

    /// This process's session in the group. Opens one if there is none.
    async fn session(&self) -> Result<Arc<Session>, KvError> {
        if let Some(session) = self.session.read().clone() {
            return Ok(session);
        }
        self.open_session().await
    }

    fn open_session(&self) -> BoxFuture<'_, Result<Arc<Session>, KvError>> {
        Box::pin(async move {
            let _opening = self.opening_session.lock().await;
            if let Some(session) = self.session.read().clone() {
                return Ok(session);
            }
            let body = Body::OpenSession(minikv_proto::entry::OpenSession {
                gateway: format!("node-{}", self.replica.node.0),
            });
            let mut proposal = Proposal::new(body, &[])?;
            let opened = self
                .send(&mut proposal, None, WriteKind::Releasing)
                .await
                .map_err(|error| match error {
                    // If one was opened all the same, nobody uses it.
                    KvError::Unknown(why) => KvError::Unavailable(why),
                    other => other,
                })?;
            match opened.answer {
                Answer::Done(Done::Session(id)) => {
                    let session = Arc::new(Session::new(id));
                    *self.session.write() = Some(session.clone());
                    Ok(session)
                }
                other => Err(KvError::Unavailable(format!(
                    "{}: no session: {other:?}",
                    self.id
                ))),
            }
        })
    }

    /// Id of this process's session.
    pub(crate) fn own_session(&self) -> Option<u64> {
        self.session.read().as_ref().map(|session| session.id)
    }

    fn forget_session(&self, gone: &Arc<Session>) {
        let mut session = self.session.write();
        if session
            .as_ref()
            .is_some_and(|current| Arc::ptr_eq(current, gone))
        {
            *session = None;
        }
    }
}

/// A command that was answered.
pub(crate) struct Sent {
    pub answer: Answer,
    /// It cannot have been proposed before the attempt that was answered.
    pub only_once: bool,
}
