//! Forwards a command to the leader of its group, on whichever node that is.
//!
//! ```text
//!   this node leads ─────> openraft ────────────────────────────> result
//!   another node leads ──> Propose (session, sequence) ─────────> result
//!                             └── no response: the outcome is unknown. It is resent to the current leader with the same
//!                                 session and sequence, so it is applied only once
//!   no leader ───────────> wait and retry
//! ```
//! Always true:
//! * a command that might already have been proposed is resent only with its original session and
//!   sequence. Commands without a session are idempotent;
//! * an entry has the time of the leader that proposes it (`entry_time`), not of the node that received
//!   the request. Everything else is unchanged;
//! * a leader proposes nothing that it cannot decode, such as a command from a newer build. Every
//!   replica would halt on such an entry;
//! * nothing is proposed that needs a newer cluster version;
//! * the leader checks that its disk has free space before it proposes.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::clock;
use minikv_base::ids::NodeId;
use minikv_base::steps::{self, WaitStep};
use minikv_base::types::{KvError, Refusal};
use minikv_proto::peer::{self, peer_request, proposed, reply};
use minikv_state::apply_result::ApplyResult;
use minikv_state::cluster_version::ClusterVersion;
use minikv_state::entry;
use minikv_storage::log::{Permit, WriteKind};

use super::Group;
use super::command::{self, Proposal};
use super::leader_rounds::COMMIT_TIMEOUT;
use super::propose::{LEADER_TIMEOUT, Sent};
use super::session::Sequence;
use crate::raft::RaftError;
use crate::raft::handle::RaftHandle;
use crate::raft::types::Command;
use crate::replica::peers::{PeerFailure, Peers};

/// Delay between two attempts, unless a new leader is elected.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The outcome of one attempt.
enum Attempt {
    Answered(ApplyResult),
    /// The command was definitely not proposed.
    NotProposed(String),
    /// The same, because the leader is overloaded.
    Busy(String),
    /// The command might have been proposed.
    Unknown(String),
    NoRoom(String),
}

impl Group {
    pub(crate) fn send_to_leader<'a>(
        &'a self,
        peers: &'a dyn Peers,
        proposal: &'a mut Proposal<'_>,
        sequence: Option<&'a Sequence>,
        kind: WriteKind,
    ) -> BoxFuture<'a, Result<Sent, KvError>> {
        Box::pin(async move {
            let needs = proposal.needs();
            if !peers.may_write(needs) {
                return Err(Refusal::Unsupported(too_new(needs)).into());
            }
            let began = clock::now();
            let mut deadline = began + LEADER_TIMEOUT;
            let mut only_once = true;
            let mut asked = None;
            loop {
                let known = self.known_leader();
                // This node may drop its replica in the meantime. The command then continues
                // through the other replicas.
                let leader = self.leader_to_ask(peers, asked, began).await;
                asked = leader;
                let raft = self.raft().filter(|_| !self.is_remote());
                if raft.is_none() && self.others().is_none() {
                    let why = format!("{} is not running here", self.id);
                    return Err(not_done(only_once, why));
                }
                let numbered = sequence.map(Sequence::command);
                let command = minikv_base::planted!(
                    "retry-without-session",
                    numbered.filter(|_| only_once),
                    numbered
                );
                let attempt_began = clock::now();
                let attempt = match (leader, &raft) {
                    (None, _) => Attempt::NotProposed("no leader is known".to_owned()),
                    (Some(leader), Some(raft)) if leader == self.replica.node => {
                        match self.admit_on_leader(kind, proposal.len()).await {
                            Ok(_permit) => {
                                let time = match self.confirmed_ms() {
                                    Some(now_ms) => Ok(now_ms),
                                    None => self.unconfirmed_time(proposal.body()).await,
                                };
                                match time {
                                    Ok(now_ms) => {
                                        let command = proposal.stamp(now_ms, command);
                                        propose(self, leader, raft, command).await
                                    }
                                    Err(error) => Attempt::NotProposed(error.to_string()),
                                }
                            }
                            Err(attempt) => attempt,
                        }
                    }
                    (Some(leader), _) => {
                        // The leader sets its own time.
                        let command = proposal.stamp(0, command);
                        let asked = self.ask_leader(peers, leader, command.bytes, kind);
                        steps::waits(WaitStep::Leader, Some(self.id), asked).await
                    }
                };
                let is_busy = matches!(attempt, Attempt::Busy(_));
                let why = match attempt {
                    Attempt::Answered(answer) => return Ok(Sent { answer, only_once }),
                    Attempt::NoRoom(why) if only_once => return Err(KvError::NoRoom(why)),
                    Attempt::NoRoom(why) | Attempt::NotProposed(why) | Attempt::Busy(why) => why,
                    Attempt::Unknown(why) => {
                        only_once = false;
                        why
                    }
                };
                // An attempt takes longer than its timeout only while a link is busy.
                deadline += attempt_began.elapsed().saturating_sub(COMMIT_TIMEOUT);
                if clock::now() >= deadline {
                    let why = format!("{}: {why}", self.id);
                    return Err(if is_busy && only_once {
                        KvError::SlowDown(why)
                    } else {
                        not_done(only_once, why)
                    });
                }
                Box::pin(self.until_new_leader(known, clock::sleep(RETRY_DELAY))).await;
            }
        })
    }

    async fn ask_leader(
        &self,
        peers: &dyn Peers,
        leader: NodeId,
        entry: Bytes,
        kind: WriteKind,
    ) -> Attempt {
        use proposed::Outcome;
        let propose = peer_request::What::Propose(peer::Propose {
            entry,
            releasing: kind != WriteKind::Ordinary,
            // The transport fills this in.
            to_boot: 0,
        });
        let answer = peers.ask(leader, self.id, propose, COMMIT_TIMEOUT);
        let asked = self.while_it_leads(peers, leader, answer).await;
        if let Some(others) = self.others() {
            match &asked {
                Ok(reply::What::Proposed(proposed)) if is_refused(proposed) => {
                    others.turn_from(leader);
                    if proposed.leader != 0 {
                        others.turn_to(proposed.leader);
                    }
                }
                Ok(reply::What::Proposed(_)) => others.turn_to(leader.0),
                Err(error) if error.is_busy() => {}
                _ => others.turn_from(leader),
            }
        }
        let outcome = match asked {
            Ok(reply::What::Proposed(proposed)) => proposed.outcome,
            Ok(_) => None,
            Err(error) if error.is_busy() => return Attempt::Busy(error.why),
            Err(error) => {
                minikv_base::planted!("unknown-is-not-done" => return Attempt::NotProposed(error.to_string()));
                return Attempt::Unknown(error.to_string());
            }
        };
        match outcome {
            Some(Outcome::Answer(answer)) => match ApplyResult::of_wire(answer) {
                Ok(answer) => Attempt::Answered(answer),
                Err(error) => Attempt::Unknown(error.to_string()),
            },
            Some(Outcome::Refused(why)) => match PeerFailure::from_wire(&why) {
                PeerFailure::LogBusy => Attempt::Busy(why),
                _ => Attempt::NotProposed(why),
            },
            Some(Outcome::Unknown(why)) => Attempt::Unknown(why),
            Some(Outcome::NoRoom(why)) => Attempt::NoRoom(why),
            None => Attempt::Unknown("could not decode the leader's response".to_owned()),
        }
    }

    /// On the leader: proposes a command forwarded by another node.
    pub async fn propose_for_peer(&self, from: NodeId, asked: peer::Propose) -> peer::Proposed {
        use proposed::Outcome;
        let outcome = match self.propose_encoded(from, asked).await {
            Attempt::Answered(answer) => Outcome::Answer(answer.to_wire()),
            Attempt::NotProposed(why) | Attempt::Busy(why) => Outcome::Refused(why),
            Attempt::Unknown(why) => Outcome::Unknown(why),
            Attempt::NoRoom(why) => Outcome::NoRoom(why),
        };
        let leader = self.raft().and_then(|raft| raft.leader());
        peer::Proposed {
            outcome: Some(outcome),
            leader: leader.map_or(0, |leader| leader.0),
        }
    }

    /// Admission control on the leader: whether it accepts a command now.
    #[allow(
        clippy::result_large_err,
        reason = "the caller returns it as the outcome"
    )]
    async fn admit_on_leader(&self, kind: WriteKind, bytes: usize) -> Result<Permit, Attempt> {
        let may_propose = self.may_propose().and_then(|()| self.check_room(kind));
        may_propose.map_err(|error| match error {
            KvError::NoRoom(why) => Attempt::NoRoom(why),
            error => Attempt::NotProposed(error.to_string()),
        })?;
        self.admit_to_log(bytes).await.map_err(|error| match error {
            KvError::SlowDown(_) => Attempt::Busy(error.to_string()),
            error => Attempt::NotProposed(error.to_string()),
        })
    }

    async fn propose_encoded(&self, from: NodeId, asked: peer::Propose) -> Attempt {
        let raft = match self.raft() {
            Some(raft) if raft.leader() == Some(self.replica.node) => raft,
            _ => return Attempt::NotProposed("the node is not the leader".to_owned()),
        };
        let kind = match asked.releasing {
            true => WriteKind::Releasing,
            false => WriteKind::Ordinary,
        };
        let _permit = match self.admit_on_leader(kind, asked.entry.len()).await {
            Ok(permit) => permit,
            Err(attempt) => return attempt,
        };
        let may_write = |version| {
            let peers = self.peers.as_ref();
            peers.is_none_or(|peers| peers.may_write(version))
        };
        let now_ms = match self.confirmed_ms() {
            Some(now_ms) => now_ms,
            None => {
                let body = entry::decode(&asked.entry)
                    .ok()
                    .and_then(|decoded| decoded.entry.body)
                    .map(Box::new);
                match self.unconfirmed_time(body.as_deref()).await {
                    Ok(now_ms) => now_ms,
                    Err(error) => return Attempt::NotProposed(error.to_string()),
                }
            }
        };
        match command::of_peer(&asked.entry, now_ms) {
            // This node may learn of a new version later than the sender does.
            Ok((_, needs)) if !may_write(needs) => Attempt::NotProposed(too_new(needs)),
            Ok((command, _)) => propose(self, from, &raft, command).await,
            Err(error) => Attempt::NotProposed(format!("node {}: {error}", self.replica.node.0)),
        }
    }
}

/// The error message for a cluster version that is too low.
fn too_new(needs: ClusterVersion) -> String {
    format!(
        "this operation needs cluster version {needs}, which this cluster does not have yet: once all nodes run the newer minikv, raise it with `minikv cluster upgrade`"
    )
}

fn is_refused(proposed: &peer::Proposed) -> bool {
    matches!(proposed.outcome, Some(proposed::Outcome::Refused(_)))
}

/// Proposes a command of the node `from` on this node, which is the leader.
async fn propose(group: &Group, from: NodeId, raft: &RaftHandle, command: Command) -> Attempt {
    let committing = steps::begin(WaitStep::Commit, Some(group.id));
    match group.pressure.rounds.write(from, raft, command).await {
        Some(Ok(answer)) => {
            committing.then(WaitStep::Apply, answer.applied_from);
            match answer.answer {
                Some(answer) => Attempt::Answered(answer),
                None => Attempt::Unknown("the command returned no result".to_owned()),
            }
        }
        // This also covers a command that was in progress when this node stepped down.
        Some(Err(RaftError::NotLeader)) => Attempt::Unknown("the node lost leadership".to_owned()),
        Some(Err(error)) => Attempt::Unknown(error.to_string()),
        None => Attempt::Unknown("timed out waiting for a majority".to_owned()),
    }
}

fn not_done(only_once: bool, why: String) -> KvError {
    if only_once {
        KvError::Unavailable(why)
    } else {
        KvError::Unknown(why)
    }
}
