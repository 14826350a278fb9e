//! Commits a command exactly once and returns its result.
//!
//! ```text
//!   enough disk space? ── wait for a permit ── session, sequence ── openraft ── applied ── answer
//!                                                         └── several replicas: to the leader (`forward`)
//! ```
//! Always true:
//! * backpressure comes from the permits taken here. Nothing inside openraft or the log waits for
//!   capacity;
//! * a permit for this node's log is held only while this node proposes, never during a request to
//!   another node. Otherwise two nodes with full logs would wait for each other. Commands waiting
//!   for other nodes are bounded by a separate window;
//! * a leader without capacity rejects a command promptly and before proposing it, so it is safe to
//!   resend;
//! * a command is proposed under one session. Another session is used only if the command was
//!   definitely not committed under the first;
//! * a single node sends a put or a delete once, and nothing can duplicate it. Such a command
//!   therefore uses no session, which would account for half of the rows that it writes;
//! * if the outcome cannot be determined, the error is `Unknown`, and the command is not proposed
//!   again.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::clock;
use minikv_base::steps::{self, WaitStep};
use minikv_base::types::KvError;
use minikv_state::apply_result::{ApplyResult, Done, TryAgain};
use minikv_state::entry::Body;
use minikv_state::identity;
use minikv_storage::log::{Permit, Stream, WriteKind};

use super::command::Proposal;
use super::session::{Sequence, Session};
use super::{Group, MemberStatus};
use crate::raft::RaftError;
use crate::replica::peers::PeerFailure;

/// How long a command may take to find a leader.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a command that is waiting for its result checks whether the disk is stalled.
const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Delay between two attempts while there is no leader.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How long the leader of several replicas waits for capacity in its log. Shorter than its peers'
/// response timeout.
const LOG_ROOM_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long to allow for another node to become leader after this node's disk fills up.
const HANDED_OVER_WITHIN: Duration = Duration::from_secs(2);
pub(crate) const DISK_STALLED: &str = "the disk is stalled: fsync is not completing";

/// A sequence number in this process's session, reserved before the command is built because the
/// command contains it.
pub(crate) struct Ticket {
    sequence: Sequence,
}

impl Ticket {
    pub(crate) fn session(&self) -> u64 {
        self.sequence.session().id
    }

    pub fn number(&self) -> u64 {
        self.sequence.number()
    }
}

/// Whether the command depends on a revision that only grows. Once one attempt is stale, a delayed
/// earlier one is too. The revision of another opaque row returns to 0 when the row is deleted.
fn stays_stale(body: &Body) -> bool {
    match body {
        Body::PutOpaque(put) => put.table == u32::from(identity::TABLE),
        Body::ChangeBucket(_) | Body::PutTenant(_) => true,
        _ => false,
    }
}

impl Group {
    /// Commits a command of this node and returns its result.
    pub fn propose<'a>(
        &'a self,
        body: Body,
        payload: &'a [u8],
        kind: WriteKind,
    ) -> BoxFuture<'a, Result<ApplyResult, KvError>> {
        Box::pin(async move {
            let is_sent_once =
                self.peers.is_none() && matches!(body, Body::Put(_) | Body::Delete(_));
            let stays_stale = stays_stale(&body);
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
                let only_once = sent.only_once;
                match self.settled(sent, &session)? {
                    Some(stale @ ApplyResult::TryAgain(TryAgain::StaleEpoch(_))) if stays_stale => {
                        return Ok(stale);
                    }
                    // This result is not stored in the session, so a delayed earlier attempt can still be
                    // applied. A retry under a new sequence would then apply the command twice.
                    Some(ApplyResult::TryAgain(why)) if !only_once => {
                        return Err(KvError::Unknown(format!(
                            "{}: an earlier attempt may still be applied, and the retry returned: {}",
                            self.id,
                            ApplyResult::TryAgain(why)
                        )));
                    }
                    Some(answer) => return Ok(answer),
                    // The command was sent only once, after the session had ended, so it was not
                    // applied and never will be. Retrying with a new session is safe.
                    None => drop(sequence),
                }
            }
            Err(KvError::Unavailable(format!(
                "{}: the session ended repeatedly before the command was applied",
                self.id
            )))
        })
    }

    /// See `Ticket`.
    pub(crate) async fn ticket(&self) -> Result<Ticket, KvError> {
        let session = self.session().await?;
        Ok(Ticket {
            sequence: session.take().await,
        })
    }

    /// Like `propose`, with a reserved sequence number. After a `TryAgain` result, the ticket may
    /// be reused.
    pub(crate) async fn propose_with_ticket(
        &self,
        ticket: &Ticket,
        body: Body,
        payload: &[u8],
        kind: WriteKind,
    ) -> Result<ApplyResult, KvError> {
        let mut proposal = Proposal::new(body, payload)?;
        let _permit = self.admit(kind, proposal.len()).await?;
        let sent = self
            .send(&mut proposal, Some(&ticket.sequence), kind)
            .await?;
        let answer = self.settled(sent, ticket.sequence.session())?;
        answer.ok_or_else(|| KvError::Unavailable(format!("{}: the session ended", self.id)))
    }

    /// The result, or `None` if the session has ended and the command was definitely not applied.
    fn settled(&self, sent: Sent, session: &Arc<Session>) -> Result<Option<ApplyResult>, KvError> {
        if sent.answer != ApplyResult::TryAgain(TryAgain::SessionGone) {
            return Ok(Some(sent.answer));
        }
        self.forget_session(session);
        match sent.only_once {
            true => Ok(None),
            false => Err(KvError::Unknown(format!(
                "{}: the session ended while the command was in progress",
                self.id
            ))),
        }
    }

    /// Commits an idempotent command, which needs no session.
    pub fn propose_idempotent(&self, body: Body) -> BoxFuture<'_, Result<ApplyResult, KvError>> {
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
        let bypasses_disk = self.bypasses_stalled_disk();
        if !bypasses_disk {
            self.may_propose()?;
        }
        if self.peers.is_none() {
            self.check_room(kind)?;
        }
        let admitted = async {
            if !bypasses_disk {
                self.pressure.wait().await;
            }
            match &self.peers {
                None => self.log.admit(Stream::Meta, bytes).await,
                Some(_) => self.log.admit_command(bytes).await,
            }
        };
        let permit = steps::waits(WaitStep::Room, Some(self.id), admitted).await;
        permit.map_err(|error| KvError::Unavailable(error.to_string()))
    }

    /// On the leader of several replicas: waits until its log has capacity for a command that is
    /// about to be proposed. On error, the command was not proposed and may be resent.
    pub(crate) async fn admit_to_log(&self, bytes: usize) -> Result<Permit, KvError> {
        let admitted = async {
            self.pressure.wait().await;
            self.log.admit(Stream::Meta, bytes).await
        };
        match clock::timeout(LOG_ROOM_TIMEOUT, admitted).await {
            Ok(permit) => permit.map_err(|error| KvError::Unavailable(error.to_string())),
            Err(_) => Err(KvError::SlowDown(
                PeerFailure::LogBusy.to_wire(self.replica.node),
            )),
        }
    }

    /// Whether this node's disk is stalled, and the other replicas can serve its clients without it.
    pub(crate) fn bypasses_stalled_disk(&self) -> bool {
        self.peers.is_some()
            && self.log.is_stalled()
            && (self.is_remote()
                || (matches!(self.status(), MemberStatus::Serving { .. })
                    && self.raft().is_some_and(|raft| raft.status().voters > 2)))
    }

    /// Waits for work that may depend on this node's disk. `None`: `bypasses_stalled_disk` became true first.
    pub(crate) async fn unless_disk_is_bypassed<F: Future>(&self, work: F) -> Option<F::Output> {
        let mut work = std::pin::pin!(work);
        while !self.bypasses_stalled_disk() {
            if let Ok(output) = clock::timeout(DISK_CHECK_INTERVAL, &mut work).await {
                return Some(output);
            }
        }
        None
    }

    /// Whether commands may be proposed now.
    pub(crate) fn may_propose(&self) -> Result<(), KvError> {
        match self.status() {
            // The other replicas continue while this one is repaired.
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

    /// Checks that this node's disk, and those of a majority, have space for a command of this
    /// kind. The leader decides, so a replica whose disk is full can still forward to a leader that
    /// has space. `Unavailable` means that another node, which might have space, could become
    /// leader or respond shortly.
    pub fn check_room(&self, kind: WriteKind) -> Result<(), KvError> {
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
                "the leader's disk is nearly full, and leadership is moving to another node"
                    .to_owned(),
            )),
            false => Err(KvError::NoRoom(
                "the disk is nearly full; delete data or enlarge the disk".to_owned(),
            )),
        }
    }

    /// Records whether the disk has free space. Returns how long it has been full.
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

    /// Proposes on a single node. While the node is not leader, retries for `repeat_for`.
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
            let now_ms = match self.confirmed_ms() {
                Some(now_ms) => now_ms,
                None => match self.unconfirmed_time(proposal.body()).await {
                    Err(error) if sent_before => return Err(KvError::Unknown(error.to_string())),
                    time => time?,
                },
            };
            let command = proposal.stamp(now_ms, sequence.map(Sequence::command));
            let mut write = std::pin::pin!(raft.write(command));
            let committing = steps::begin(WaitStep::Commit, Some(self.id));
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
                    committing.then(WaitStep::Apply, answer.applied_from);
                    let Some(answer) = answer.answer else {
                        return Err(KvError::Unknown(format!(
                            "{}: the command returned no result",
                            self.id
                        )));
                    };
                    return Ok(Sent {
                        answer,
                        only_once: !sent_before,
                    });
                }
                Err(RaftError::NotLeader) => {
                    // The command may have been proposed before this node stepped down. The
                    // sequence ensures that it is applied only once.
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

    /// This process's session in the group, which is opened on first use.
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
                    // If a session was opened after all, it simply goes unused.
                    KvError::Unknown(why) => KvError::Unavailable(why),
                    other => other,
                })?;
            match opened.answer {
                ApplyResult::Done(Done::Session(id)) => {
                    let session = Arc::new(Session::new(id));
                    *self.session.write() = Some(session.clone());
                    Ok(session)
                }
                other => Err(KvError::Unavailable(format!(
                    "{}: could not open a session: {other}",
                    self.id
                ))),
            }
        })
    }

    /// Id of this process's session.
    pub fn own_session(&self) -> Option<u64> {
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

/// A command that received a result.
pub(crate) struct Sent {
    pub answer: ApplyResult,
    /// Whether it is certain that the command was not proposed before the attempt that returned the
    /// result.
    pub only_once: bool,
}
