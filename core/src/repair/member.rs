//! Repairing a member that damage put out of service, with a snapshot of the group's leader.
//!
//! ```text
//!   damaged                                     repair
//!   its log: the vote, the newest entries or    install a snapshot, empty the log up to it, vote for itself in an unused term,
//!     one that is not applied are lost            take part again
//!   its log went backwards, as its leader found  mark the log as damaged, then as above
//!   its rows: a block that no copy of a run     give the leadership away, install a snapshot, take part again; log and vote stay
//!     has
//!   stopped or not started: something could     purge damaged entries that are applied, take part again; if one that is not
//!     not be read                                 applied is damaged: as above for the log
//! ```
//! A member that lost a part of its log has promised more than it knows. It may have voted in a term that it does not
//! remember, and the leader counts entries that it acknowledged. So before it votes or acknowledges again:
//! * it holds everything up to the newest entry of a leader that knew of this run of the member. Before that,
//!   acknowledgements of an earlier run might still reach the leader. A majority confirmed that leader afterwards, and was
//!   found without this member: so no other leader was elected by a vote that is forgotten here;
//! * it has voted for itself in a term in which it cannot have voted before (`vote_in_unused_term`). The leader hears of that
//!   term, steps down, and counts acknowledgements anew.
//!
//! Always true:
//! * while its log is repaired, the log is marked as doubtful: after a crash the member takes no part, and the repair begins
//!   again;
//! * the snapshot is the answer to a question of this run, never a late message;
//! * its rows never go back: a snapshot that is older than they are is not installed;
//! * a member that stopped for another reason than what it could not read stays stopped: it would only stop again.
//!
//! Without this repair a damaged voter would stay out of service for ever, and the next failure would cost the group its
//! majority.
//!
//! Elsewhere: the repair of a group without other members (`node::recover`), receiving and installing a snapshot
//! (`replica::snapshot_receiver`, `group::install`).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use minikv_proto::peer::{self, ask, reply};
use tokio::sync::oneshot;

use crate::engine::EngineError;
use crate::env::clock::{self, Instant};
use crate::env::task;
use crate::group::install::{self, LeaderCheckpoint};
use crate::group::{Group, MemberStatus, checkpoint, damaged_log};
use crate::ids::NodeId;
use crate::log::{Ack, Item, LogError};
use crate::raft::RaftError;
use crate::raft::handle::RaftHandle;
use crate::raft::types::{decode_vote, encode_vote, vote_in_unused_term, voters_of};
use crate::raft::wire::{vote_in, vote_out};
use crate::replica::SnapshotError;
use crate::replica::snapshot_receiver::{ReceivedSnapshot, mark_of, receive};
use crate::state::read;
use crate::types::KvError;

/// Between two looks for damage, and two attempts to repair it.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Between two warnings that a member is still not repaired.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// For a leader to make a checkpoint and answer. If it needs longer, the next question finds the checkpoint nearly done.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(4);
/// For a leader to be confirmed by a majority, and to apply its newest entry.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// Bytes of the log that are verified together.
const VERIFY_BYTES: u64 = 1 << 20;

/// Why a member could not be repaired now, or a leader not help. It is tried again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RepairError {
    /// Nobody who answered leads the group. The last answer says more.
    #[error("no leader gave a snapshot: {0}")]
    NoLeader(String),
    /// The leader's snapshot is older than the rows here. A later one will not be.
    #[error("a snapshot at {snapshot} came, and {applied} is applied")]
    OldSnapshot { snapshot: u64, applied: u64 },
    /// The leader's newest checkpoint lacks entries that this member may have acknowledged.
    #[error("the checkpoint ends at {checkpoint}, before {last}")]
    OldCheckpoint { checkpoint: u64, last: u64 },
    /// A part is missing that every member must have.
    #[error("{0}")]
    Incomplete(&'static str),
    #[error("the group does not run here")]
    NotRunning,
    /// This node must not take part at all.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Raft(#[from] RaftError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    Kv(#[from] KvError),
    /// A vote or an applied mark cannot be decoded, or the snapshot was not installed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// What must be repaired.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Fault {
    Log,
    /// The leader has found that the log lacks entries that this member acknowledged.
    LogWentBackwards,
    Rows,
    /// openraft has ended, for this reason.
    Stopped(String),
}

impl Fault {
    /// For the list of repairs in `minikv status`.
    fn repaired(&self) -> String {
        match self {
            Fault::Log | Fault::LogWentBackwards => {
                "its log was damaged; repaired with a snapshot of its leader".to_owned()
            }
            Fault::Rows => "its rows were damaged; replaced by those of its leader".to_owned(),
            Fault::Stopped(why) => format!("{why}; started again"),
        }
    }
}

/// Repairs this node's member of a group that has others. Runs until dropped.
pub(crate) async fn run(group: Arc<Group>) {
    let mut warned_at = None;
    loop {
        clock::sleep(CHECK_INTERVAL).await;
        let Some(fault) = fault_of(&group) else {
            warned_at = None;
            continue;
        };
        match repair(&group, &fault).await {
            Ok(()) => {
                tracing::warn!(group = %group.id, ?fault, "takes part again");
                let store = &group.replica.store;
                store
                    .damage
                    .note_repaired(format!("{}: {}", group.id, fault.repaired()));
            }
            Err(error) if warned_at.is_none_or(|at: Instant| at.elapsed() >= WARNING_INTERVAL) => {
                warned_at = Some(clock::now());
                tracing::warn!(group = %group.id, ?fault, %error, "not repaired yet");
            }
            Err(error) => tracing::debug!(group = %group.id, ?fault, %error, "not repaired yet"),
        }
    }
}

fn fault_of(group: &Group) -> Option<Fault> {
    match group.status() {
        // With damaged rows it would only stop again. The repair of a damaged log replaces the rows, too.
        MemberStatus::OutOfService(_)
            if group.has_unreadable_rows() && damaged_log::reason_not_to_vote(group).is_none() =>
        {
            return Some(Fault::Rows);
        }
        MemberStatus::OutOfService(_) => return Some(Fault::Log),
        MemberStatus::Refused(_) | MemberStatus::Starting | MemberStatus::ReadOnly(_) => {
            return None;
        }
        MemberStatus::Serving { .. } => {}
    }
    if group.raft().is_some_and(|raft| raft.has_lost_entries()) {
        return Some(Fault::LogWentBackwards);
    }
    if group.has_unreadable_rows() {
        return Some(Fault::Rows);
    }
    let why = group.raft()?.stop_reason()?;
    // A log that has failed ends the process. A member that would only stop again stays stopped.
    let stays = group.log.has_failed() || group.replica.is_stopped_for_good();
    (!stays).then_some(Fault::Stopped(why))
}

async fn repair(group: &Arc<Group>, fault: &Fault) -> Result<(), RepairError> {
    match fault {
        Fault::Log if damaged_log::reason_not_to_vote(group).is_some() => repair_log(group).await,
        Fault::LogWentBackwards => {
            let what = "its log lacks entries that it acknowledged";
            tracing::error!(group = %group.id, what, "damage");
            until_written(|ack| group.log.declare_tail_lost(group.id, ack)).await?;
            stop(group).await;
            group.set_status(group.status_when_damaged(what));
            repair_log(group).await
        }
        Fault::Rows => {
            give_leadership_away(group).await;
            let alone = group.installer.lock_directory().await;
            let (received, _) = leader_snapshot(group).await?;
            stop(group).await;
            let installed = install(group, received, false).await;
            drop(alone);
            // In any case: its log and its vote are undamaged.
            let started = start(group).await;
            installed.and(started)
        }
        // Without a snapshot, because nothing is lost. Two such members would wait for each other to lead.
        Fault::Log | Fault::Stopped(_) => {
            stop(group).await;
            let damaged = damaged_entries(group).await;
            if is_any_unapplied(&damaged, group.replica.mark().at.map(|at| at.index)) {
                let what = "an entry that was not applied is damaged";
                group.set_status(group.status_when_damaged(what));
                return repair_log(group).await;
            }
            if let Some(worst) = damaged.last()
                && let Err(error) = checkpoint::purge_damaged_while_stopped(group, *worst).await
            {
                tracing::warn!(group = %group.id, %error, "damaged entries stay for now");
            }
            start(group).await
        }
    }
}

/// Whether one of these entries is not applied. `applied` is the last one that is. `None`: not even the first entry, whose
/// index is 0.
fn is_any_unapplied(damaged: &[u64], applied: Option<u64>) -> bool {
    damaged.iter().any(|index| Some(*index) > applied)
}

/// See the head of this file.
async fn repair_log(group: &Arc<Group>) -> Result<(), RepairError> {
    let alone = group.installer.lock_directory().await;
    let (received, leader_vote) = leader_snapshot(group).await?;
    let (id, log) = (group.id, &group.log);
    until_written(|ack| log.declare_tail_lost(id, ack)).await?;
    install(group, received, true).await?;
    drop(alone);
    let leader_vote = vote_in(Some(leader_vote))?;
    let own_vote = log.log_state(id).vote.map(decode_vote).transpose()?;
    let highest = match own_vote {
        Some(own) if own.leader_id.term > leader_vote.leader_id.term => own,
        _ => leader_vote,
    };
    let last = log.log_state(id).last;
    let vote = crate::planted!(
        "brought-back-with-the-old-vote",
        encode_vote(&leader_vote),
        vote_in_unused_term(Some(encode_vote(&highest)), last, group.replica.node)?
    );
    until_written(|ack| log.save_vote(id, vote, ack)).await?;
    until_written(|ack| log.declare_repaired(id, ack)).await?;
    log.sync().await?;
    start(group).await
}

/// A leader whose rows are damaged lets another node lead, and then gets a snapshot from it.
async fn give_leadership_away(group: &Group) {
    let Some(raft) = group.raft() else { return };
    if !raft.status().leads {
        return;
    }
    if let Some(to) = raft.transfer_target() {
        let asked = clock::timeout(TRANSFER_TIMEOUT, raft.request_transfer(to)).await;
        tracing::debug!(group = %group.id, to = to.0, ?asked, "gives its leadership away");
    }
    let deadline = clock::now() + TRANSFER_TIMEOUT;
    while raft.status().leads && clock::now() < deadline {
        clock::sleep(TRANSFER_TIMEOUT / 20).await;
    }
}

/// A snapshot of the leader with everything that is committed, received here; and the leader's vote.
async fn leader_snapshot(
    group: &Arc<Group>,
) -> Result<(ReceivedSnapshot, peer::RaftVote), RepairError> {
    let peers = group.peers.clone();
    let peers = peers.ok_or(RepairError::Incomplete("there are no peers"))?;
    let mut why = "nobody else is a member".to_owned();
    // All at once: those that do not lead say so, and one that cannot be reached delays nobody.
    let asked = others(group).into_iter().map(|node| {
        let what = ask::What::BringBack(peer::BringBack {});
        let answer = peers.ask(node, group.id, what, CHECKPOINT_TIMEOUT);
        async move { (node, answer.await) }
    });
    let mut asked: FuturesUnordered<_> = asked.collect();
    while let Some((node, answer)) = asked.next().await {
        let offer = match answer {
            Ok(reply::What::Brought(offer)) => offer,
            Ok(_) => {
                why = format!("node {}: no answer to the question", node.0);
                continue;
            }
            Err(error) => {
                why = error.to_string();
                continue;
            }
        };
        let vote = offer.vote;
        let vote = vote.ok_or(RepairError::Incomplete("a snapshot without a vote"))?;
        let source = LeaderCheckpoint {
            peers: peers.clone(),
            from: node,
            group: group.id,
            checkpoint: offer.checkpoint,
        };
        let received = receive(&group.replica, &source, &offer.manifest).await?;
        return Ok((received, vote));
    }
    Err(RepairError::NoLeader(why))
}

/// Nodes that may lead. The members and voters that this copy knows come first. There may be others by now, and its rows may be
/// damaged: so all known nodes follow.
fn others(group: &Group) -> Vec<NodeId> {
    let mut nodes: Vec<NodeId> = Vec::new();
    let members = read::members(&*group.replica.view()).unwrap_or_default();
    let voters = voters_of(&group.replica.mark()).unwrap_or_default();
    let known = group.peers.iter().flat_map(|peers| peers.nodes());
    let all = members.into_iter().map(|member| NodeId(member.node));
    for node in all.chain(voters.into_iter().flatten()).chain(known) {
        if node != group.replica.node && !nodes.contains(&node) {
            nodes.push(node);
        }
    }
    nodes
}

/// Ends openraft on this member, and whatever it was about to apply.
pub(crate) async fn stop(group: &Group) {
    group.set_status(MemberStatus::Starting);
    let raft = group.raft();
    group.set_raft(None);
    if let Some(raft) = raft {
        raft.stop().await;
    }
    // It may still be about to apply an entry.
    group.replica.new_driver();
}

/// Installs a snapshot while openraft does not run, and lets the log begin after it. `is_doubtful`: no entry in the log is
/// certain.
async fn install(
    group: &Arc<Group>,
    received: ReceivedSnapshot,
    is_doubtful: bool,
) -> Result<(), RepairError> {
    let replica = &group.replica;
    let at = mark_of(&received)?.at;
    let at = at.ok_or(RepairError::Incomplete("a snapshot without an index"))?;
    let applied = replica.applied();
    if at.index < applied {
        return Err(RepairError::OldSnapshot {
            snapshot: at.index,
            applied,
        });
    }
    let (id, log) = (group.id, &group.log);
    // Later entries may have been acknowledged. They stay if the log is certain and has the snapshot's last entry.
    let follows = !is_doubtful && log.entry_id(id, at.index) == Some(at);
    if !follows {
        // Otherwise they were never committed, or are not certain, and the leader sends them again. They are truncated before
        // the installation, because openraft does not start on a log that has other entries than the rows. The snapshot's own
        // last entry stays: its payload may be one that the rows name.
        let before = match log.entry_id(id, at.index) == Some(at) {
            true => Some(at.index),
            false => at.index.checked_sub(1),
        };
        let mut removed = Ok(());
        until_written(|ack| {
            // At once: a checkpoint of the table of places would otherwise be called complete with them.
            let mut dropped = log
                .truncate_after(id, before, ack)?
                .into_iter()
                .map(Item::Payload);
            removed = dropped.try_for_each(|item| replica.store.places.remove(&item).map(drop));
            Ok(())
        })
        .await?;
        removed?;
    }
    replica.install(received).await?;
    until_written(|ack| log.purge(id, at, ack)).await?;
    log.sync().await?;
    install::clean_up_later(replica, group.installer.clone());
    Ok(())
}

/// Starts openraft on this member again.
pub(crate) async fn start(group: &Group) -> Result<(), RepairError> {
    if let MemberStatus::Refused(why) = group.status() {
        return Err(RepairError::Refused(why));
    }
    // openraft takes the entries in its log for durable and acknowledges them, so they must be.
    let durable = group.log.sync().await;
    group.replica.resume();
    if let Err(error) = durable {
        group.set_status(group.status_when_damaged(&error));
        return Err(error.into());
    }
    match group.start_raft().await {
        Ok(raft) => {
            group.set_raft(Some(raft));
            group.set_status(MemberStatus::Serving {
                single_voter: false,
            });
            Ok(())
        }
        Err(error) => {
            // It takes no part, and the next round looks at it again.
            group.set_status(group.status_when_damaged(&error));
            Err(error.into())
        }
    }
}

/// Entries that are damaged on this disk, ascending.
async fn damaged_entries(group: &Group) -> Vec<u64> {
    let (mut damaged, mut from) = (Vec::new(), 0);
    loop {
        let mut seen = group.log.scrub_entries(group.id, from, VERIFY_BYTES).await;
        damaged.append(&mut seen.damaged);
        match seen.next {
            Some(next) => from = next,
            None => return damaged,
        }
    }
}

/// Queues something for the log and waits until it is written.
pub(crate) async fn until_written(
    queue: impl FnOnce(Ack) -> Result<(), LogError>,
) -> Result<(), LogError> {
    let (told, done) = oneshot::channel();
    queue(Box::new(move |settled| drop(told.send(settled))))?;
    done.await.unwrap_or(Err(LogError::Closed))
}

/// The leader's side.
impl Group {
    /// Offers a checkpoint with everything up to this leader's newest entry, and keeps it for the member that asked. Messages
    /// of an earlier run of that member must not be heard any more: the caller makes sure of that.
    pub(crate) async fn snapshot_for_repair(
        self: &Arc<Self>,
    ) -> Result<peer::Install, RepairError> {
        let raft = self.raft().ok_or(RepairError::NotRunning)?;
        if !raft.status().leads {
            return Err(RaftError::NotLeader.into());
        }
        let last = self.log.log_state(self.id).last.map_or(0, |at| at.index);
        crate::planted!("brought-back-to-any-checkpoint" => return self.offer_checkpoint());
        self.confirm_leader(&raft, last).await?;
        checkpoint::make(self).await?;
        let checkpoint = self.replica.checkpoint_index();
        if checkpoint < last {
            return Err(RepairError::OldCheckpoint { checkpoint, last });
        }
        self.offer_checkpoint()
    }

    fn offer_checkpoint(&self) -> Result<peer::Install, RepairError> {
        let vote = self.log.log_state(self.id).vote;
        let vote = decode_vote(vote.ok_or(RepairError::Incomplete("no vote"))?)?;
        let snapshot = self.replica.outgoing_snapshot();
        let offer = snapshot.offer(vote_out(&vote));
        task::spawn(snapshot.hold());
        Ok(offer)
    }

    /// Waits until a majority has confirmed this leader after this call, and it has applied everything up to `last`.
    async fn confirm_leader(&self, raft: &RaftHandle, last: u64) -> Result<(), RepairError> {
        let index = clock::timeout(CONFIRM_TIMEOUT, raft.read_index()).await;
        let index = index.map_err(|_| RaftError::Timeout("no majority in time"))??;
        let applied = raft.wait_until_applied(index.max(last), CONFIRM_TIMEOUT);
        Ok(applied.await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first entry of a log has index 0, and a member that has applied nothing has not applied that one either.
    #[test]
    fn a_damaged_first_entry_is_not_taken_for_applied() {
        assert!(is_any_unapplied(&[0], None));
        assert!(!is_any_unapplied(&[0], Some(0)));
        assert!(is_any_unapplied(&[0, 3], Some(2)));
        assert!(!is_any_unapplied(&[], None));
    }
}
