//! Repairs a replica that is out of service because of damage, using a snapshot from the group's
//! leader.
//!
//! ```text
//!   damaged                                     repair
//!   its log: the vote, the newest entries or    install a snapshot, empty the log up to it, vote for itself in an unused term,
//!     one that is not applied are lost            rejoin
//!   its log went backwards, as its leader found  mark the log as damaged, then as above
//!   its rows: a block is damaged in both        transfer the leadership, install a snapshot, rejoin; log and vote stay
//!     copies of an SSTable
//!   stopped or not started: something could     purge damaged entries that are applied, rejoin; if one that is not
//!     not be read                                 applied is damaged: as above for the log
//! ```
//! A replica that lost part of its log has made promises that it no longer knows of. It may have
//! voted in a term that it has forgotten, and the leader still counts entries that it acknowledged.
//! So before it votes or acknowledges again:
//! * it must hold everything up to the newest entry of a leader that knew of the replica's current
//!   boot. Until the leader knows of that boot, acknowledgments from an earlier boot might still
//!   reach it. A majority that excludes this replica must confirm that leader afterward, which
//!   proves that no other leader was elected with a forgotten vote;
//! * it must have voted for itself in a term in which it cannot have voted before
//!   (`vote_in_unused_term`). The leader learns of that term, steps down, and resets its count of
//!   acknowledgments.
//!
//! Always true:
//! * during a log repair, the log is marked as doubtful: after a crash the replica does not
//!   participate, and the repair restarts;
//! * the snapshot is the response to a request of this boot, never a delayed message;
//! * its rows never go backward: a snapshot that is older than the rows is not installed;
//! * a replica that stopped for any reason other than unreadable data stays stopped, because it
//!   would only stop again.
//!
//! Without this repair, a damaged voter would stay out of service forever, and the next failure
//! would cost the group its quorum.
//!
//! Elsewhere: repairing a group without other replicas (`node::recover`), receiving and installing
//! a snapshot (`replica::snapshot_receiver`, `group::install`).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use minikv_base::ids::NodeId;
use minikv_base::jobs::{JobError, Jobs};
use minikv_base::types::KvError;
use minikv_proto::peer::{self, peer_request, reply};
use minikv_state::read;
use minikv_storage::engine::EngineError;
use minikv_storage::log::{Ack, LogError, LogItem};
use tokio::sync::oneshot;

use crate::group::leader_checkpoint::LeaderCheckpoint;
use crate::group::{Group, MemberStatus, checkpoint, damaged_log, install};
use crate::raft::RaftError;
use crate::raft::handle::RaftHandle;
use crate::raft::types::{decode_vote, encode_vote, vote_in_unused_term, voters_of};
use crate::raft::wire::{vote_in, vote_out};
use crate::replica::SnapshotError;
use crate::replica::snapshot_receiver::{ReceivedSnapshot, mark_of, receive};

/// The minimum interval between damage checks, and between repair attempts.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The interval between warnings that a replica is still not repaired.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The time for a leader to write a checkpoint and respond. If it needs longer, the next request
/// finds the checkpoint nearly done.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(4);
/// The time for a leader to be confirmed by a majority and to apply its newest entry.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);
/// Bytes of the log that are verified together.
const VERIFY_BYTES: u64 = 1 << 20;

/// Why a repair attempt failed, on the replica or on the leader. It is retried.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// No node that responded is the leader. Holds the last response.
    #[error("no leader provided a snapshot: {0}")]
    NoLeader(String),
    /// The leader's snapshot is older than the rows here. A later one will not be.
    #[error("the snapshot at index {snapshot} is older than the applied index {applied}")]
    OldSnapshot { snapshot: u64, applied: u64 },
    /// The leader's newest checkpoint lacks entries that this member may have acknowledged.
    #[error("the leader's checkpoint ends at index {checkpoint}, before its last entry {last}")]
    OldCheckpoint { checkpoint: u64, last: u64 },
    /// A required part is missing.
    #[error("{0}")]
    Incomplete(&'static str),
    #[error("the group is not running on this node")]
    NotRunning,
    /// This node is excluded from the cluster.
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

impl RepairError {
    /// Classifies the error for the job runner. Most attempts fail only because the group has no
    /// leader yet, but a full disk needs an operator.
    fn for_job(&self) -> JobError {
        match self {
            RepairError::Snapshot(SnapshotError::NoRoom { .. })
            | RepairError::Log(LogError::Full) => JobError::persistent(self),
            _ => JobError::transient(self),
        }
    }
}

/// The kind of fault to repair.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
enum Fault {
    #[error("the log is damaged")]
    Log,
    /// The leader has found that the log lacks entries that this member acknowledged.
    #[error("the log lacks acknowledged entries")]
    LogWentBackwards,
    #[error("the rows are damaged")]
    Rows,
    /// openraft has stopped, for this reason.
    #[error("{0}")]
    Stopped(String),
}

impl Fault {
    /// Describes the completed repair, for the list of repairs in `minikv status`.
    fn repaired(&self) -> String {
        match self {
            Fault::Log | Fault::LogWentBackwards => {
                "its log was damaged; repaired with a snapshot from its leader".to_owned()
            }
            Fault::Rows => "its rows were damaged; replaced with its leader's rows".to_owned(),
            Fault::Stopped(why) => format!("{why}; restarted"),
        }
    }
}

/// Repairs this node's replica of a replicated group. Runs until dropped.
pub async fn run(group: Arc<Group>, jobs: Jobs) {
    let job = jobs.register_for("replica-repair", group.id);
    let mut warned_at = None;
    loop {
        clock::next_poll(CHECK_INTERVAL).await;
        let changed = group.next_state_change();
        let Some(fault) = fault_of(&group) else {
            warned_at = None;
            job.succeeded();
            changed.await;
            continue;
        };
        let repaired = repair(&group, &fault).await;
        job.report(repaired.as_ref().map_err(RepairError::for_job));
        match repaired {
            Ok(()) => {
                tracing::warn!(group = %group.id, %fault, "the replica was repaired and has rejoined its group");
                let store = &group.replica.store;
                store
                    .damage
                    .note_repaired(format!("{}: {}", group.id, fault.repaired()));
            }
            Err(error) if warned_at.is_none_or(|at: Instant| at.elapsed() >= WARNING_INTERVAL) => {
                warned_at = Some(clock::now());
                tracing::warn!(group = %group.id, %fault, %error, "the replica is not repaired yet");
            }
            Err(error) => {
                tracing::debug!(group = %group.id, %fault, %error, "the replica is not repaired yet")
            }
        }
    }
}

fn fault_of(group: &Group) -> Option<Fault> {
    match group.status() {
        // A replica with damaged rows would only stop again if restarted. If its log is damaged
        // too, the log repair also replaces the rows.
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
    // No repair is attempted if the log has failed, which ends the process, or if the member would
    // only stop again.
    let stays = group.log.has_failed() || group.replica.is_stopped_for_good();
    (!stays).then_some(Fault::Stopped(why))
}

async fn repair(group: &Arc<Group>, fault: &Fault) -> Result<(), RepairError> {
    match fault {
        Fault::Log if damaged_log::reason_not_to_vote(group).is_some() => repair_log(group).await,
        Fault::LogWentBackwards => {
            let what = "its log lacks entries that it acknowledged";
            tracing::error!(group = %group.id, what, "the replica is damaged");
            until_written(|ack| group.log.declare_tail_lost(group.id, ack)).await?;
            stop(group).await;
            group.set_status_unless_refused(group.status_when_damaged(what));
            repair_log(group).await
        }
        Fault::Rows => {
            give_leadership_away(group).await;
            let alone = group.installer.lock_directory().await;
            let (received, _) = leader_snapshot(group).await?;
            stop(group).await;
            let installed = install(group, received, false).await;
            drop(alone);
            // Restart even if the installation failed: the log and the vote are intact.
            let started = start(group).await;
            installed.and(started)
        }
        // Restart without a snapshot, because nothing is lost. If a snapshot were required, two
        // members in this state would wait for each other to lead.
        Fault::Log | Fault::Stopped(_) => {
            stop(group).await;
            let damaged = damaged_entries(group).await;
            if is_any_unapplied(&damaged, group.replica.mark().at.map(|at| at.index)) {
                let what = "an entry that was not applied is damaged";
                group.set_status_unless_refused(group.status_when_damaged(what));
                return repair_log(group).await;
            }
            if let Some(worst) = damaged.last()
                && let Err(error) = checkpoint::purge_damaged_while_stopped(group, *worst).await
            {
                tracing::warn!(group = %group.id, %error, "could not purge damaged entries yet");
            }
            start(group).await
        }
    }
}

/// Whether any of the `damaged` entries is not applied yet. `applied` is the index of the last
/// applied entry, or `None` if not even entry 0 is applied.
fn is_any_unapplied(damaged: &[u64], applied: Option<u64>) -> bool {
    damaged.iter().any(|index| Some(*index) > applied)
}

/// See the file header.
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
    let vote = minikv_base::planted!(
        "brought-back-with-the-old-vote",
        encode_vote(&leader_vote),
        vote_in_unused_term(Some(encode_vote(&highest)), last, group.replica.node)?
    );
    until_written(|ack| log.save_vote(id, vote, ack)).await?;
    until_written(|ack| log.declare_repaired(id, ack)).await?;
    log.sync().await?;
    start(group).await
}

/// If this node leads, transfers the leadership, so that it can get a snapshot from the new leader
/// to replace its damaged rows.
async fn give_leadership_away(group: &Group) {
    let Some(raft) = group.raft() else { return };
    if !raft.status().leads {
        return;
    }
    if let Some(to) = raft.transfer_target() {
        let asked = clock::timeout(TRANSFER_TIMEOUT, raft.request_transfer(to)).await;
        tracing::debug!(group = %group.id, to = to.0, ?asked, "transferring the leadership");
    }
    let deadline = clock::now() + TRANSFER_TIMEOUT;
    while raft.status().leads && clock::now() < deadline {
        clock::sleep(TRANSFER_TIMEOUT / 20).await;
    }
}

/// Receives a snapshot with all committed entries from the leader, and returns it with the leader's
/// vote.
async fn leader_snapshot(
    group: &Arc<Group>,
) -> Result<(ReceivedSnapshot, peer::RaftVote), RepairError> {
    let peers = group.peers.clone();
    let peers = peers.ok_or(RepairError::Incomplete("there are no peers"))?;
    let mut why = "the group has no other replicas".to_owned();
    // Contact all nodes concurrently: followers say that they do not lead, and an unreachable node
    // causes no delay.
    let asked = others(group).into_iter().map(|node| {
        let what = peer_request::What::BringBack(peer::BringBack {});
        let answer = peers.ask(node, group.id, what, CHECKPOINT_TIMEOUT);
        async move { (node, answer.await) }
    });
    let mut asked: FuturesUnordered<_> = asked.collect();
    while let Some((node, answer)) = asked.next().await {
        let offer = match answer {
            Ok(reply::What::Brought(offer)) => offer,
            Ok(_) => {
                why = format!("node {}: unexpected response type", node.0);
                continue;
            }
            Err(error) => {
                why = error.to_string();
                continue;
            }
        };
        let vote = offer.vote;
        let vote = vote.ok_or(RepairError::Incomplete("a snapshot without a vote"))?;
        let source = LeaderCheckpoint::new(peers.clone(), node, group.id, offer.checkpoint);
        let received = receive(&group.replica, &source, &offer.manifest).await?;
        check_not_refused(group)?;
        return Ok((received, vote));
    }
    Err(RepairError::NoLeader(why))
}

/// Nodes that may be the leader. The members and voters known to this replica come first. All other
/// known nodes follow, because the membership may have changed and the rows may be damaged.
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

/// Stops openraft on this replica, and cancels any pending apply.
pub async fn stop(group: &Group) {
    group.set_status_unless_refused(MemberStatus::Starting);
    let raft = group.raft();
    group.set_raft(None);
    if let Some(raft) = raft {
        raft.stop().await;
    }
    // The old state machine may still be about to apply an entry.
    group.replica.new_driver();
}

/// Installs a snapshot while openraft is stopped, and purges the log up to it. With `is_doubtful`,
/// no log entry can be trusted.
async fn install(
    group: &Arc<Group>,
    received: ReceivedSnapshot,
    is_doubtful: bool,
) -> Result<(), RepairError> {
    check_not_refused(group)?;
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
    // Later entries may have been acknowledged. Keep them if the log is trusted and has the
    // snapshot's last entry.
    let follows = !is_doubtful && log.entry_id(id, at.index) == Some(at);
    if !follows {
        // Otherwise they are uncommitted or untrusted, and the leader resends them. Truncate before
        // installing, because openraft does not start on a log that conflicts with the rows. Keep
        // the snapshot's own last entry: the rows may reference its payload.
        let before = match log.entry_id(id, at.index) == Some(at) {
            true => Some(at.index),
            false => at.index.checked_sub(1),
        };
        let mut removed = Ok(());
        until_written(|ack| {
            // Remove the locations of the truncated payloads at once. Otherwise a checkpoint of the
            // location index could be marked complete while it contains them.
            let mut dropped = log
                .truncate_after(id, before, ack)?
                .into_iter()
                .map(LogItem::Payload);
            removed = dropped.try_for_each(|item| replica.store.locations.remove(&item).map(drop));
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

/// A refused replica may hold the last copy of acknowledged writes.
fn check_not_refused(group: &Group) -> Result<(), RepairError> {
    match group.status() {
        MemberStatus::Refused(why) => Err(RepairError::Refused(why)),
        _ => Ok(()),
    }
}

/// Starts openraft on this member again.
pub async fn start(group: &Group) -> Result<(), RepairError> {
    check_not_refused(group)?;
    // openraft assumes that the entries in its log are durable and acknowledges them, so sync
    // first.
    let durable = group.log.sync().await;
    group.replica.resume();
    if let Err(error) = durable {
        group.set_status_unless_refused(group.status_when_damaged(&error));
        return Err(error.into());
    }
    match group.start_raft().await {
        Ok(raft) => {
            group.set_raft(Some(raft));
            if let Err(error) = check_not_refused(group) {
                stop(group).await;
                return Err(error);
            }
            group.set_status_unless_refused(MemberStatus::Serving {
                single_voter: false,
            });
            Ok(())
        }
        Err(error) => {
            // The replica stays out of service, and the next round retries.
            group.set_status_unless_refused(group.status_when_damaged(&error));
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

/// Calls `queue` to submit a write to the log, and waits until that write completes.
pub async fn until_written(
    queue: impl FnOnce(Ack) -> Result<(), LogError>,
) -> Result<(), LogError> {
    let (sender, done) = oneshot::channel();
    queue(Box::new(move |settled| drop(sender.send(settled))))?;
    done.await.unwrap_or(Err(LogError::Closed))
}

/// The leader's side.
impl Group {
    /// Offers a checkpoint that includes this leader's newest entry, and holds it for the
    /// requesting replica. The caller must ensure that messages from that replica's earlier boots
    /// are already rejected.
    pub async fn snapshot_for_repair(self: &Arc<Self>) -> Result<peer::Install, RepairError> {
        let raft = self.raft().ok_or(RepairError::NotRunning)?;
        if !raft.status().leads {
            return Err(RaftError::NotLeader.into());
        }
        let last = self.log.log_state(self.id).last.map_or(0, |at| at.index);
        minikv_base::planted!("brought-back-to-any-checkpoint" => return self.offer_checkpoint());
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

    /// Waits until a majority has confirmed this leader since the call began, and the leader has
    /// applied everything up to `last`.
    async fn confirm_leader(&self, raft: &RaftHandle, last: u64) -> Result<(), RepairError> {
        let index = clock::timeout(CONFIRM_TIMEOUT, raft.read_index()).await;
        let index =
            index.map_err(|_| RaftError::Timeout("a majority did not respond in time"))??;
        let applied = raft.wait_until_applied(index.max(last), CONFIRM_TIMEOUT);
        Ok(applied.await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first entry of a log has index 0, and a member that has applied nothing has not applied that one either.
    #[test]
    fn damaged_first_entry_is_not_treated_as_applied() {
        assert!(is_any_unapplied(&[0], None));
        assert!(!is_any_unapplied(&[0], Some(0)));
        assert!(is_any_unapplied(&[0, 3], Some(2)));
        assert!(!is_any_unapplied(&[], None));
    }
}
